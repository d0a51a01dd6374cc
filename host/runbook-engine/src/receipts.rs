//! Stores receipts across runs. A receipt proves that a backup exists: last night's lets tonight's migration begin.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use runbook_model::event::Receipt;
use runbook_model::manifest::description::{BACKUP_FAULT, TEST_FAULT};

use crate::sync::lock;

/// The receipts of this installation, in a file of JSON lines.
#[derive(Default)]
pub struct Receipts {
    file: Option<PathBuf>,
    /// The receipts, if there is no file.
    in_memory: Mutex<Vec<Receipt>>,
}

impl Receipts {
    /// Uses the receipts in `file`. The first receipt creates the file.
    pub fn at(file: PathBuf) -> Self {
        Self { file: Some(file), in_memory: Mutex::default() }
    }

    /// Stores a receipt durably.
    ///
    /// # Errors
    ///
    /// The file can't be written.
    pub fn add(&self, receipt: &Receipt) -> std::io::Result<()> {
        use std::os::unix::fs::OpenOptionsExt as _;
        let Some(file) = &self.file else {
            lock(&self.in_memory).push(receipt.clone());
            return Ok(());
        };
        let mut line = serde_json::to_string(receipt).map_err(std::io::Error::other)?;
        line.push('\n');
        let _folder = lock_folder(file)?;
        let mut file = std::fs::OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(file)?;
        if is_cut(&file)? {
            // Otherwise the receipt would continue the broken line, and be lost with it.
            line.insert(0, '\n');
        }
        file.write_all(line.as_bytes())?;
        file.sync_data()
    }

    /// Removes the receipts of data from before a time, if two later ones of their series have newer data.
    ///
    /// # Errors
    ///
    /// The file can't be read or replaced.
    pub fn remove_superseded(&self, before: u64) -> std::io::Result<()> {
        use std::os::unix::fs::OpenOptionsExt as _;
        let Some(file) = self.file.as_ref().filter(|file| file.exists()) else { return Ok(()) };
        let folder = lock_folder(file)?;
        let (text, mut later) = (runbook_files::read_data_to_string(file)?, HashMap::<_, Vec<u64>>::new());
        let is_needed = |line: &&str| {
            let Ok(it) = serde_json::from_str::<Receipt>(line) else { return true };
            // The reason of a fault is in `known_by`, and differs each time.
            let way = it.known_by.filter(|_| ![BACKUP_FAULT, TEST_FAULT].contains(&&*it.kind));
            let times = later.entry((it.kind, it.subject, it.place.target, way)).or_default();
            times.push(it.made_at);
            it.made_at >= before || times.iter().filter(|at| **at >= it.made_at).nth(2).is_none()
        };
        let kept = Vec::from_iter(text.split_inclusive('\n').rev().filter(is_needed));
        let kept = String::from_iter(kept.into_iter().rev());
        // An SD card shouldn't get the whole file every night.
        if kept.len() >= text.len() / 4 * 3 {
            return Ok(());
        }
        let new = file.with_extension("new");
        let mut copy = File::options().create(true).write(true).truncate(true).mode(0o600).open(&new)?;
        copy.write_all(kept.as_bytes())?;
        copy.sync_data()?;
        std::fs::rename(new, file)?;
        folder.sync_all()
    }

    /// Returns the receipts of a kind, and of a subject if one is given, in the order in which they were issued.
    ///
    /// A receipt is left out if a later one found other content in the same place, whatever their timestamps say.
    ///
    /// # Errors
    ///
    /// The file can't be read.
    pub fn of(&self, kind: &str, subject: Option<&str>) -> std::io::Result<Vec<Receipt>> {
        let mut receipts = self.all()?;
        receipts.retain(|receipt| receipt.kind == kind && subject.is_none_or(|s| s == receipt.subject));
        let place = |receipt: &Receipt| (receipt.place.target.clone(), receipt.place.path.clone());
        let digests: HashMap<_, _> = receipts.iter().map(|it| (place(it), it.place.sha256.clone())).collect();
        receipts.retain(|receipt| digests.get(&place(receipt)) == Some(&receipt.place.sha256));
        Ok(receipts)
    }

    /// Returns all receipts in the order in which they were issued.
    ///
    /// # Errors
    ///
    /// The file can't be read.
    pub fn all(&self) -> std::io::Result<Vec<Receipt>> {
        Ok(match &self.file {
            None => lock(&self.in_memory).clone(),
            Some(file) => match runbook_files::read_data_to_string(file) {
                // A line that a crash has cut off is skipped.
                Ok(text) => text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect(),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
                Err(error) => return Err(error),
            },
        })
    }
}

/// Keeps other processes from writing to the file, until the result is dropped.
fn lock_folder(file: &Path) -> std::io::Result<File> {
    let folder = File::open(file.with_file_name("."))?;
    // NFS can't lock folders.
    let _ = folder.lock();
    Ok(folder)
}

/// True if a crash has cut off the last line of a file.
fn is_cut(file: &File) -> std::io::Result<bool> {
    use std::os::unix::fs::FileExt as _;
    let Some(last) = file.metadata()?.len().checked_sub(1) else { return Ok(false) };
    let mut end = [0];
    file.read_exact_at(&mut end, last)?;
    Ok(end != *b"\n")
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{SourceRef, Target};

    use super::*;

    #[test]
    fn receipts_are_found_by_kind_and_subject() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("receipts.jsonl");
        let receipt = |subject: &str, made_at| Receipt {
            kind: "backup".into(),
            subject: subject.into(),
            place: SourceRef { target: Target::Controller, path: "/b".into(), size: 1, sha256: "00".into() },
            made_at,
            known_by: None,
            read: None,
        };
        for one in [receipt("a", 5), receipt("a", 9), receipt("b", 7)] {
            Receipts::at(file.clone()).add(&one).expect("kept");
        }
        let mut cut = std::fs::OpenOptions::new().append(true).open(&file).expect("there");
        cut.write_all(b"{\"kind\":\"backup\",\"subj").expect("written");
        let receipts = Receipts::at(file);
        receipts.add(&receipt("c", 11)).expect("kept");
        let of = |kind, subject| {
            let found = receipts.of(kind, subject).expect("read").into_iter();
            found.map(|receipt| receipt.made_at).collect::<Vec<_>>()
        };
        assert_eq!(of("backup", Some("b")), [7]);
        assert_eq!(of("backup", None), [5, 9, 7, 11], "a line that was cut takes no other one along");
        assert!(of("snapshot", None).is_empty());

        (12..20).for_each(|at| receipts.add(&receipt("a", at)).expect("kept"));
        receipts.remove_superseded(17).expect("replaced");
        assert_eq!(of("backup", None), [7, 11, 17, 18, 19]);
    }

    #[test]
    fn a_later_receipt_for_the_same_place_counts_whatever_the_clock_said() {
        let receipts = Receipts::default();
        for (path, sha256, made_at) in [("/a", "old", 900), ("/b", "other", 500), ("/a", "new", 100)] {
            let place = SourceRef { target: Target::Controller, path: path.into(), size: 1, sha256: sha256.into() };
            let receipt =
                Receipt { kind: "backup".into(), subject: "db".into(), place, made_at, known_by: None, read: None };
            receipts.add(&receipt).expect("kept");
        }
        let found = receipts.of("backup", Some("db")).expect("read");
        assert_eq!(found.iter().map(|receipt| receipt.made_at).collect::<Vec<_>>(), [500, 100]);
        assert_eq!(receipts.all().expect("read").len(), 3);
    }
}
