//! Finds the newest backups in the file of receipts, which outlives the runs that issued them.

use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::digest::{BackupDigest, FaultDigest};
use super::verdict::CLOCK_SKEW;
use crate::{clock, status_store};

/// The part of the file that was read already. Receipts are appended, or else the file is replaced.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ReceiptsCache {
    inode: u64,
    /// The birth of the file, since inodes are used again.
    born: Option<std::time::SystemTime>,
    length: u64,
    pub(super) newest: Vec<BackupDigest>,
    /// The faults that no later receipt has ended, each with its time.
    pub(super) faults: Vec<(FaultDigest, u64)>,
}

/// Returns the newest backup and the newest test restore of each subject.
pub(super) fn newest(path: &Path) -> std::io::Result<ReceiptsCache> {
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(ReceiptsCache::default()),
        file => file?,
    };
    let (found, place) = (file.metadata()?, status_store::path("cache-receipts", path).map_err(std::io::Error::other)?);
    let cached = status_store::read::<ReceiptsCache>(&place).ok().flatten();
    let mut cache = cached
        .filter(|it| (it.inode, it.born) == (found.ino(), found.created().ok()) && it.length <= found.len())
        .unwrap_or_default();
    let (start, latest) = (cache.length, clock::now_ms() + CLOCK_SKEW);
    let (mut reader, mut line) = (BufReader::new(file), Vec::new());
    reader.seek(SeekFrom::Start(start))?;
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        cache.length += line.len() as u64;
        // As in runs, a line that a crash has cut off is no receipt.
        let Ok(receipt) = serde_json::from_slice(&std::mem::take(&mut line)) else { continue };
        if let Some(fault) = FaultDigest::of(&receipt) {
            cache.faults.retain(|(it, _)| (&it.subject, it.is_test) != (&fault.subject, fault.is_test));
            cache.faults.push((fault, receipt.made_at));
        }
        let Some(backup) = BackupDigest::of(&receipt) else { continue };
        cache.faults.retain(|(fault, _)| !fault.is_ended_by(&backup));
        if backup.at > latest {
            continue;
        }
        match cache.newest.iter_mut().find(|it| it.is_test == backup.is_test && it.subject == backup.subject) {
            Some(known) if known.at < backup.at => *known = backup,
            Some(_) => {}
            None => cache.newest.push(backup),
        }
    }
    if cache.length > start {
        (cache.inode, cache.born) = (found.ino(), found.created().ok());
        status_store::write(&place, &cache);
    }
    Ok(cache)
}
