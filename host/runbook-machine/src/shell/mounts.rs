//! The mount points of a machine. They are listed with its first job, and after each command that changes something.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use super::open::IDENTIFY;
use crate::protocol::item::JobItem;

/// The beginnings of the types of file systems that hold data, and have no device.
const WITHOUT_DEVICE: [&str; 10] =
    ["zfs", "nfs", "cifs", "smb", "ceph", "virtiofs", "autofs", "fuse.mergerfs", "fuse.sshfs", "fuse.rclone"];

/// Mounts in these folders belong to the system, or come and go.
const SYSTEM: [&str; 6] = ["/proc/", "/sys/", "/dev/", "/run/", "/snap/", "/var/lib/snapd/"];

/// Mounts with these parts come and go with containers, snapshots and test restores.
const TRANSIENT: [&str; 10] = [
    "/kubelet/",
    "docker/volumes/",
    "docker/zfs",
    "docker/btrfs",
    "docker/plugins/",
    "/containerd/",
    "/containers/storage/",
    "/storage-pools/",
    "/.zfs/",
    "/runbook-",
];

/// The mount points of a connection. It's empty if they may have changed.
#[derive(Default)]
pub(crate) struct MountCache(Mutex<Option<BTreeSet<String>>>);

impl MountCache {
    pub(crate) fn get(&self) -> Option<BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, points: Option<BTreeSet<String>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = points;
    }
}

/// Returns the item whose answer [`parse`] reads.
pub(crate) fn listing(boot_id_file: &str) -> JobItem {
    JobItem::script("listing the mounts", IDENTIFY, vec![boot_id_file.into()]).or_worker_operation("who")
}

/// Finds the disks, datasets and shares in the answer to [`IDENTIFY`]. Returns `None` if it lists no mount at all.
pub(crate) fn parse(identity: &[u8]) -> Option<BTreeSet<String>> {
    let identity = String::from_utf8_lossy(identity);
    identity.lines().nth(1)?;
    let point = |line: &str| {
        let [source, point, kind, ..] = Vec::from_iter(line.split(' '))[..] else { return None };
        let has_data = source.starts_with("/dev/") || WITHOUT_DEVICE.iter().any(|it| kind.starts_with(it));
        let is_system =
            point == "/" || SYSTEM.iter().any(|it| point.starts_with(it)) && !point.starts_with("/run/media/");
        (has_data && !is_system && !TRANSIENT.iter().any(|it| point.contains(it))).then(|| point.replace("\\040", " "))
    };
    Some(identity.lines().skip(1).filter_map(point).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_lasting_mounts_with_data_count() {
        let said = "7 b1 perl\n/dev/sda1 / ext4\n/dev/sdb1 /mnt/my\\040disk ext4\ntank /tank zfs\ntmpfs /tmp tmpfs\n\
                    systemd-1 /nas autofs\nnfsd /proc/fs/nfsd nfsd\n/dev/loop1 /snap/core/1 squashfs\n\
                    /dev/rbd0 /var/lib/kubelet/pods/a ext4\ntank@a /tank/.zfs/snapshot/a zfs\n\
                    /dev/sdc /var/snap/data xfs rw 0 0\n";
        assert_eq!(
            Vec::from_iter(super::parse(said.as_bytes()).unwrap_or_default()),
            ["/mnt/my disk", "/nas", "/tank", "/var/snap/data"]
        );
    }
}
