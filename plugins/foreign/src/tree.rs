//! The summary of a snapshot's files, as `summary.awk` prints it.

use std::collections::BTreeMap;

use runbook_backup_core::measure::Amount;
use runbook_sdk::prelude::*;

use crate::paths::{below, can_be_named, file_name, parent};

/// A file or folder. The figures of a folder include all that is in it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Entry {
    pub(crate) is_folder: bool,
    pub(crate) is_file: bool,
    /// True for a folder that is only on the way to what was saved.
    pub(crate) is_implied: bool,
    /// True for a folder whose entries aren't all known.
    pub(crate) is_partial: bool,
    pub(crate) bytes: u64,
    pub(crate) files: u64,
    /// The time of its last change, in a form that can be sorted.
    pub(crate) time: String,
}

impl Entry {
    pub(crate) fn amount(&self) -> Amount {
        Amount { files: self.files, bytes: self.bytes }
    }
}

/// The shallowest entries of a snapshot, and those with telling names, by their absolute paths.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tree {
    entries: BTreeMap<String, Entry>,
    /// True if there were too many files with telling names to list them all.
    pub(crate) is_crowded: bool,
    /// The first files that an archive of `tar --listed-incremental` lacks, since they were unchanged or excluded.
    pub(crate) omitted: Vec<String>,
}

impl Tree {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (mut tree, mut partial, mut has_ended) = (Self::default(), Vec::new(), false);
        for line in text.split('\n') {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("escapes", path) => fail!("it has a member that leads out of the target: {path}"),
                ("end", "cut") => fail!("the archive is cut short"),
                ("end", _) => has_ended = true,
                ("crowded", _) => tree.is_crowded = true,
                ("omits", path) => tree.omitted.push(path.to_owned()),
                ("partial", path) => partial.push(path),
                (kind @ ("d" | "i" | "f" | "l"), rest) => {
                    let [bytes, files, time, path] = rest.splitn(4, ' ').collect::<Vec<_>>()[..] else { continue };
                    if !can_be_named(path) || !path.starts_with('/') {
                        partial.push(parent(path));
                        continue;
                    }
                    let number = |text: &str| text.parse().ok().context("the list of files can't be read");
                    let entry = Entry {
                        is_folder: matches!(kind, "d" | "i"),
                        is_file: kind == "f",
                        is_implied: kind == "i",
                        is_partial: false,
                        bytes: number(bytes)?,
                        files: number(files)?,
                        time: time.to_owned(),
                    };
                    tree.entries.insert(path.to_owned(), entry);
                }
                _ => {}
            }
        }
        ensure!(has_ended && tree.get("/").is_some(), "the list of files broke off");
        for path in partial {
            tree.entries.entry(path.to_owned()).and_modify(|entry| entry.is_partial = true);
        }
        Ok(tree)
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Entry> {
        self.entries.get(path)
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.entries.contains_key(path)
    }

    /// Returns the entry of a path, or else that of the nearest folder above it.
    pub(crate) fn nearest(&self, path: &str) -> Entry {
        match self.get(path) {
            None if path != "/" => self.nearest(parent(path)),
            entry => entry.cloned().unwrap_or_default(),
        }
    }

    /// True if the snapshot certainly doesn't have this path.
    pub(crate) fn lacks(&self, path: &str) -> bool {
        let nearest = self.nearest(path);
        !self.has(path) && !nearest.is_partial && (nearest.is_folder || nearest.is_file)
    }

    /// Returns all known paths in a folder, at any depth.
    pub(crate) fn all_in<'a>(&'a self, folder: &str) -> impl Iterator<Item = (&'a str, &'a Entry)> + use<'a> {
        let start = format!("{}/", folder.trim_end_matches('/'));
        let from = self.entries.range(start.clone()..).take_while(move |(path, _)| path.starts_with(&start));
        from.filter(|(path, _)| *path != "/").map(|(path, entry)| (path.as_str(), entry))
    }

    pub(crate) fn children(&self, folder: &str) -> Vec<&str> {
        let paths = self.all_in(folder).map(|(path, _)| path);
        paths.filter(|path| below(path, folder).is_some_and(|rest| rest.rfind('/') == Some(0))).collect()
    }

    /// Returns the paths whose last part fits.
    pub(crate) fn named<'a>(&'a self, fits: impl Fn(&str) -> bool + 'a) -> impl Iterator<Item = &'a str> {
        self.all_in("/").map(|(path, _)| path).filter(move |path| fits(file_name(path)))
    }
}

#[cfg(test)]
impl Tree {
    /// Runs `summary.awk` on the listing of a tar.
    pub(crate) fn of_listing(awk: &[&str], listing: &str) -> Result<Self> {
        use std::io::Write as _;
        use std::process::{Command, Stdio};
        let mut command = Command::new(awk[0]);
        command.args(&awk[1..]).args(["-v", "tool=tar", include_str!("../scripts/summary.awk")]).env("LC_ALL", "C");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(listing.as_bytes()).unwrap();
        Self::parse(&String::from_utf8_lossy(&child.wait_with_output().unwrap().stdout))
    }

    /// Makes the tree of a tar with these members. Folders end with a slash, and each file has ten bytes.
    pub(crate) fn of(members: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::of_listing(&["awk"], &Self::listing(members)).unwrap()
    }

    fn listing(members: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        let line = |path: &str| {
            let mode = if path.ends_with('/') { "drwxr-xr-x" } else { "-rw-r--r--" };
            format!("block 1: {mode} 0/0    10 2026-12-27 20:50:55 {path}\n")
        };
        members.into_iter().map(|path| line(path.as_ref())).collect::<String>() + "block 9: ** Block of NULs **\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapshot_has_a_small_summary_with_exact_sums() {
        let photos = (0..60_000).map(|n| format!("./srv/photos/{}/{}/{n}.jpg", n % 150, n % 149));
        let deep = ["var/lib/docker/volumes/db/_data/18/docker/PG_VERSION", "/srv/a b/compose.yaml"].map(str::to_owned);
        let listing = Tree::listing(photos.chain(deep));
        for awk in ["awk", "mawk"] {
            let tree = Tree::of_listing(&[awk], &listing).unwrap();
            assert!(tree.entries.len() < 21_000, "{}", tree.entries.len());
            let sums = |path| tree.get(path).map(|entry| (entry.files, entry.bytes));
            assert_eq!([sums("/"), sums("/srv/photos")], [Some((60_002, 600_020)), Some((60_000, 600_000))]);
            assert_eq!(sums("/var/lib/docker/volumes/db/_data"), Some((1, 10)));
            assert!(tree.has("/srv/a b/compose.yaml") && tree.lacks("/srv/a b/.env") && tree.lacks("/opt/x"));
            assert!(!tree.lacks("/srv/photos/0/0/0.jpg"));
        }
    }

    #[test]
    fn an_archive_that_escapes_or_breaks_off_is_refused() {
        let why = |listing: &str| Tree::of_listing(&["awk"], listing).unwrap_err().message().to_owned();
        assert!(why(&Tree::listing(["a/../../etc/passwd"])).contains("leads out of the target: a/../../etc/passwd"));
        assert_eq!(why("block 0: -rw-r--r-- 0/0 1 2026-12-27 20:50:55 a\n"), "the archive is cut short");
    }
}
