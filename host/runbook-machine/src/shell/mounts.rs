//! The mount points of a machine. Its first helper shell reports them, so knowing them costs no round trip.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The beginnings of the types of file systems that hold data, and have no device.
const WITHOUT_DEVICE: [&str; 10] =
    ["zfs", "nfs", "cifs", "smb", "ceph", "virtiofs", "autofs", "fuse.mergerfs", "fuse.sshfs", "fuse.rclone"];

/// Mounts in these folders belong to the system, or come and go.
const SYSTEM: [&str; 7] = ["/proc/", "/sys/", "/dev/", "/run/", "/snap/", "/var/snap/", "/var/lib/snapd/"];

/// Mounts with these parts come and go with containers, snapshots and test restores.
const TRANSIENT: [&str; 10] = [
    "/kubelet/",
    "/docker/volumes/",
    "/docker/zfs",
    "/docker/btrfs",
    "/docker/plugins/",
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

/// Finds the disks, datasets and shares in the answer to [`IDENTIFY`](super::open::IDENTIFY).
pub(crate) fn parse(identity: &str) -> BTreeSet<String> {
    let point = |line: &str| {
        let [source, point, kind] = Vec::from_iter(line.split(' '))[..] else { return None };
        let has_data = source.starts_with("/dev/") || WITHOUT_DEVICE.iter().any(|it| kind.starts_with(it));
        let is_system =
            point == "/" || SYSTEM.iter().any(|it| point.starts_with(it)) && !point.starts_with("/run/media/");
        (has_data && !is_system && !TRANSIENT.iter().any(|it| point.contains(it))).then(|| point.replace("\\040", " "))
    };
    identity.lines().skip(1).filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_lasting_mounts_with_data_count() {
        let said = "7 b1 perl\n/dev/sda1 / ext4\n/dev/sdb1 /mnt/my\\040disk ext4\ntank /tank zfs\ntmpfs /tmp tmpfs\n\
                    systemd-1 /nas autofs\nnfsd /proc/fs/nfsd nfsd\n/dev/loop1 /snap/core/1 squashfs\n\
                    /dev/rbd0 /var/lib/kubelet/pods/a ext4\ntank@a /tank/.zfs/snapshot/a zfs\n";
        assert_eq!(Vec::from_iter(super::parse(said)), ["/mnt/my disk", "/nas", "/tank"]);
    }
}
