//! Facts about the files and file systems of a host.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::jobs::{Ended, Job, NOTES, Site};
use crate::paths::{is_below, is_in};

/// The beginnings of the types of file systems whose data are on another machine.
const SHARES: [&str; 12] = [
    "9p",
    "afs",
    "ceph",
    "cifs",
    "davfs",
    "fuse.ceph",
    "fuse.glusterfs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.sshfs",
    "nfs",
    "smb",
];

/// The types of file systems that hold nobody's data.
const VIRTUAL: [&str; 9] = ["autofs", "cgroup", "cgroup2", "devpts", "devtmpfs", "nsfs", "proc", "squashfs", "sysfs"];

/// The mounted file systems: the type of each, by its mount point.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mounts(BTreeMap<String, String>);

impl Mounts {
    pub(crate) fn job() -> Job {
        Job::new("look_mounts")
    }

    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let lines = ended.ok().context("listing the mounted file systems")?;
        Ok(Self::of(lines.iter().filter_map(|line| line.split_once(' '))))
    }

    /// Takes types and mount points as the kernel writes them. A later mount hides an earlier one.
    pub(crate) fn of<'t>(mounts: impl IntoIterator<Item = (&'t str, &'t str)>) -> Self {
        let unescaped = |point: &str| point.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\134", "\\");
        Self(mounts.into_iter().map(|(kind, point)| (unescaped(point), kind.to_owned())).collect())
    }

    /// Returns the mount point of the file system that a real path is on.
    pub(crate) fn point_of(&self, path: &str) -> &str {
        self.0.keys().rev().find(|point| is_in(path, point)).map_or("/", String::as_str)
    }

    /// Returns a folder of this name on the same disk as `path`, for data that are moved aside.
    pub(crate) fn aside(&self, path: &str, name: &str) -> String {
        match self.point_of(path) {
            disk if disk == self.point_of(NOTES) => format!("{NOTES}/{name}"),
            disk => crate::paths::join(disk, &format!(".runbook-{name}")),
        }
    }

    pub(crate) fn has(&self, point: &str) -> bool {
        point == "/" || self.0.contains_key(point)
    }

    /// Returns the type of the network share that a path is on.
    pub(crate) fn share_of(&self, path: &str) -> Option<&str> {
        let kind = self.0.get(self.point_of(path))?;
        SHARES.iter().any(|share| kind.starts_with(share)).then_some(kind)
    }

    pub(crate) fn is_virtual(&self, point: &str) -> bool {
        self.0.get(point).is_some_and(|kind| VIRTUAL.contains(&kind.as_str()))
    }

    /// Returns the mount points below a folder.
    pub(crate) fn below<'m>(&'m self, folder: &'m str) -> impl Iterator<Item = &'m str> {
        self.0.keys().map(String::as_str).filter(move |point| is_below(point, folder))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Folder,
    File,
    Link,
    /// A socket, a pipe or a device.
    Special,
}

/// An entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) kind: FileKind,
    pub(crate) bytes: u64,
    /// The time of its last change, in seconds since 1970.
    pub(crate) modified: i64,
    pub(crate) inode: u64,
    pub(crate) uid: u32,
    pub(crate) owner: String,
}

impl File {
    /// Returns a text that stays the same through a backup and a restore, and changes when the file is edited.
    pub(crate) fn version(&self) -> String {
        format!("{}:{}", self.bytes, self.modified)
    }

    fn parse(line: &str) -> Option<(String, Self)> {
        let [kind, bytes, modified, inode, uid, owner, path] = line.splitn(7, '\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        let kind = match kind {
            "directory" => FileKind::Folder,
            "regular file" | "regular empty file" => FileKind::File,
            "symbolic link" => FileKind::Link,
            _ => FileKind::Special,
        };
        let (bytes, modified, inode) = (bytes.parse().ok()?, modified.parse().ok()?, inode.parse().ok()?);
        Some((path.to_owned(), Self { kind, bytes, modified, inode, uid: uid.parse().ok()?, owner: owner.to_owned() }))
    }
}

/// Describes those of the paths that exist.
pub(crate) fn describe(site: &Site<'_>, paths: &[impl AsRef<str>]) -> Result<BTreeMap<String, File>> {
    if paths.is_empty() {
        return Ok(BTreeMap::new());
    }
    let lines = site.lines(Job::new("look_files").args(paths)).context("looking at files")?;
    lines.iter().map(|line| File::parse(line).context(format!("`stat` says {line:?}"))).collect()
}

/// Returns the real path of each path, whether it exists or not.
pub(crate) fn resolve(site: &Site<'_>, paths: &[impl AsRef<str>]) -> Result<BTreeMap<String, String>> {
    if paths.is_empty() {
        return Ok(BTreeMap::new());
    }
    let real = site.lines(Job::new("look_real_paths").args(paths)).context("following links")?;
    ensure!(real.len() == paths.len(), "following links: a link leads to a name with a line break");
    Ok(paths.iter().map(|path| path.as_ref().to_owned()).zip(real).collect())
}

/// How much there is in a folder, from least to most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Contents {
    Empty,
    /// Only folders, such as those that Docker makes for mounts.
    Folders,
    #[default]
    Files,
}

impl Contents {
    /// Reads the answer of `look_contents`.
    pub(crate) fn read(ended: Ended) -> Result<Self> {
        match ended.ok()?.concat().as_str() {
            "empty" => Ok(Self::Empty),
            "folders" => Ok(Self::Folders),
            "files" => Ok(Self::Files),
            other => fail!("`find` says {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_on_the_innermost_mount() {
        let mounts = Mounts::of([("ext4", "/"), ("autofs", "/mnt/a"), ("nfs4", "/mnt/a"), ("xfs", r"/mnt/a\040b")]);
        assert_eq!(
            ["/mnt/a/x", "/mnt/a b/x", "/mnt/ab"].map(|path| mounts.point_of(path)),
            ["/mnt/a", "/mnt/a b", "/"]
        );
        assert_eq!((mounts.share_of("/mnt/a/x"), mounts.share_of("/mnt/a b")), (Some("nfs4"), None));
    }
}
