//! The summary of a snapshot's files, as `summary.awk` prints it.

use std::collections::BTreeMap;

use runbook_backup_core::measure::Amount;
use runbook_sdk::prelude::*;

use crate::paths::{below, can_be_named, file_name, is_in, overlap, parent};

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
    /// The target of a symbolic link.
    pub(crate) link: Option<String>,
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
    /// The complaints about folders that can't be listed.
    pub(crate) unread: Vec<String>,
    /// The paths that were looked for in vain, or taken out.
    absent: Vec<String>,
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
                ("unread", why) => tree.unread.push(why.to_owned()),
                ("absent", path) => tree.absent.push(path.to_owned()),
                ("link", rest) => {
                    let (path, target) = rest.split_once('\t').unwrap_or_default();
                    tree.entries.entry(path.to_owned()).and_modify(|it| it.link = Some(target.to_owned()));
                }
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
                        link: None,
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
        !self.has(path)
            && (!nearest.is_partial || self.absent.iter().any(|it| is_in(path, it)))
            && (nearest.is_folder || nearest.is_file)
    }

    /// True if a path has more than the files with which git and sync tools mark an empty folder.
    pub(crate) fn has_data(&self, path: &str) -> bool {
        let marks = [".gitkeep", ".keep", ".gitignore", ".DS_Store", ".stfolder", ".immich", "CACHEDIR.TAG"];
        let is_mark = |(path, entry): &(&str, &Entry)| entry.is_file && marks.contains(&file_name(path));
        self.get(path).is_some_and(|it| it.files > 99 || it.files > self.all_in(path).filter(is_mark).count() as u64)
    }

    /// Returns the known files in a folder, at any depth.
    pub(crate) fn files_in<'a>(&'a self, folder: &str) -> impl Iterator<Item = (&'a str, &'a Entry)> + use<'a> {
        self.all_in(folder).filter(|it| it.1.is_file)
    }

    /// Returns the outermost paths that were saved, and aren't only on the way to others.
    pub(crate) fn roots(&self) -> Vec<&str> {
        let saved = self.all_in("/").filter(|(path, it)| !it.is_implied && !path.contains("borgmatic"));
        runbook_backup_core::paths::outermost(saved.map(|it| it.0))
    }

    /// Takes a path out, with all that is in it.
    pub(crate) fn remove(&mut self, path: &str) {
        let Amount { files, bytes } = self.get(path).map(Entry::amount).unwrap_or_default();
        self.entries.retain(|it, _| !is_in(it, path));
        self.absent.push(path.to_owned());
        for (_, above) in self.entries.iter_mut().filter(|it| is_in(path, it.0)) {
            (above.files, above.bytes) = (above.files.saturating_sub(files), above.bytes.saturating_sub(bytes));
        }
    }

    /// Takes out all but these paths, and the way to them.
    pub(crate) fn keep(&mut self, paths: &[String]) {
        self.entries.retain(|it, entry| {
            entry.is_partial &= paths.iter().any(|path| is_in(it, path));
            paths.iter().any(|path| overlap(it, path))
        });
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
