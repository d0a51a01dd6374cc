//! Finds the newest backups in the file of receipts, which outlives the runs that issued them.

use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::digest::BackupDigest;
use super::verdict::CLOCK_SKEW;
use crate::{clock, status_store};

/// The part of the file that was read already. Receipts are only ever appended.
#[derive(Default, Serialize, Deserialize)]
struct ReceiptsCache {
    inode: u64,
    length: u64,
    newest: Vec<BackupDigest>,
}

/// Returns the newest backup and the newest test restore of each subject.
pub(super) fn newest(path: &Path) -> std::io::Result<Vec<BackupDigest>> {
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?,
    };
    let (found, place) = (file.metadata()?, status_store::path("cache-receipts", path).map_err(std::io::Error::other)?);
    let cached = status_store::read::<ReceiptsCache>(&place).ok().flatten();
    let mut cache = cached.filter(|it| it.inode == found.ino() && it.length <= found.len()).unwrap_or_default();
    let (start, latest) = (cache.length, clock::now_ms() + CLOCK_SKEW);
    let (mut reader, mut line) = (BufReader::new(file), Vec::new());
    reader.seek(SeekFrom::Start(start))?;
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        cache.length += line.len() as u64;
        // As in runs, a line that a crash has cut off is no receipt.
        let backup = serde_json::from_slice(&line).ok().and_then(|receipt| BackupDigest::of(&receipt));
        line.clear();
        let Some(backup) = backup.filter(|backup| backup.at <= latest) else { continue };
        match cache.newest.iter_mut().find(|it| it.is_test == backup.is_test && it.subject == backup.subject) {
            Some(known) if known.at < backup.at => *known = backup,
            Some(_) => {}
            None => cache.newest.push(backup),
        }
    }
    if cache.length > start {
        cache.inode = found.ino();
        status_store::write(&place, &cache);
    }
    Ok(cache.newest)
}
