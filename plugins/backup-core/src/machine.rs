//! The disks, units and listening programs of a machine.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::jobs::Kit;
use crate::paths::{is_in, matches};

/// The kit with `look_machine`.
pub const KIT: Kit = &[include_str!("../scripts/machine.sh")];

/// The units that belong to an installation or its hardware, and not to what it serves.
pub const OWN_UNITS: &str = "systemd-* dbus dbus-* *getty* user@* user-runtime-dir@* ssh sshd sshd-* ssh@* networking \
    ifup* NetworkManager* networkd-* netplan* wpa_supplicant* ModemManager dhcpcd* dhclient* *resolvconf* cloud-init* \
    cloud-config cloud-final runbook-* kmod* modprobe@* ldconfig apparmor console-setup keyboard-setup setvtrgb \
    plymouth* grub* lvm2-* dm-event blk-availability mdmon* mdcheck* multipathd zfs-import* zfs-load* zfs-mount \
    zfs-share zfs-volume* zfs-zed e2scrub* fstrim udisks2 upower polkit packagekit fwupd* thermald irqbalance \
    smartmontools lm-sensors qemu-guest-agent open-vm-tools vgauth snapd snapd.* rpi-eeprom* raspi-config fake-hwclock \
    dphys-swapfile hciuart bthelper@* alsa-restore alsa-state watchdog apt-daily* dpkg-db-backup";

/// The first port that the kernel gives to programs that ask for any.
const FIRST_RANDOM_PORT: u16 = 32768;

/// True if a name or a path matches one of some patterns, which have spaces between them.
pub fn is_among(patterns: &str, name: &str) -> bool {
    patterns.split(' ').any(|pattern| matches(pattern, name))
}

/// Returns the name of a unit without its kind.
pub fn stem(unit: &str) -> &str {
    unit.rsplit_once('.').filter(|it| is_among("service socket timer path", it.1)).map_or(unit, |it| it.0)
}

/// True for a unit that each installation has in its own way.
pub fn is_own_unit(unit: &str) -> bool {
    is_among(OWN_UNITS, stem(unit))
}

/// A mounted file system.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// Its place.
    pub point: String,
    /// Its type.
    pub kind: String,
    /// Its UUID or its source, and the folder of it that is mounted.
    pub id: String,
    /// True if it stores files on this machine, and isn't another view of a second mount.
    pub is_disk: bool,
    /// True if it's a folder of a disk that isn't mounted here, as in a container. Its sizes are those of that disk.
    pub is_lent: bool,
    /// True if /etc/fstab or a unit names it.
    pub is_declared: bool,
    /// Its used bytes.
    pub used: u64,
    /// Its free bytes.
    pub free: u64,
}

impl Mount {
    /// True if its files are on another machine.
    pub fn is_share(&self) -> bool {
        is_among("nfs nfs4 cifs smb3 ceph 9p virtiofs fuse.sshfs fuse.rclone fuse.glusterfs", &self.kind)
    }

    /// True if its place says that it has no data of the user's, or those of a guest.
    pub fn is_of_the_system(&self) -> bool {
        let places = "/boot /efi /tmp /var/tmp /var/log /var/cache /snap /run/user /var/lib/runbook* \
                      /var/lib/docker/* /var/lib/containerd .zfs .snapshots subvol-*-disk-* basevol-*-disk-*";
        is_among(places, &self.point)
    }
}

/// The answer of `look_machine`, and of other looks of its form.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<String, Vec<String>>);

/// A program that listens.
#[derive(Debug, Default)]
pub struct Listener {
    /// Its lasting ports, such as "tcp 80".
    pub ports: BTreeSet<String>,
    /// True if other machines can reach it.
    pub is_public: bool,
}

impl Facts {
    /// Fails unless the lines have that of the end.
    pub fn parse(lines: impl IntoIterator<Item = String>) -> Result<Self> {
        let mut facts = Self::default();
        for line in lines {
            let (kind, values) = line.split_once('\t').unwrap_or((&line, ""));
            facts.0.entry(kind.to_owned()).or_default().push(values.to_owned());
        }
        ensure!(facts.has("end"), "the host doesn't say what it has");
        Ok(facts)
    }

    /// True if there is a line of this kind.
    pub fn has(&self, kind: &str) -> bool {
        self.0.contains_key(kind)
    }

    /// Returns the rest of each line of a kind.
    pub fn all<'f>(&'f self, kind: &str) -> impl Iterator<Item = &'f str> + use<'f> {
        self.0.get(kind).into_iter().flatten().map(String::as_str)
    }

    /// Returns the rest of the first line of a kind, or an empty string.
    pub fn one(&self, kind: &str) -> &str {
        self.all(kind).next().unwrap_or_default()
    }

    /// Returns the values of each line of a kind. Missing ones are empty.
    pub fn rows<'f, const N: usize>(&'f self, kind: &str) -> impl Iterator<Item = [&'f str; N]> + use<'f, N> {
        self.all(kind).map(|line| {
            let mut values = line.split('\t');
            std::array::from_fn(|_| values.next().unwrap_or_default())
        })
    }

    /// Returns the mounts, outer ones first.
    pub fn mounts(&self) -> Vec<Mount> {
        let (rows, mut all) = (Vec::from_iter(self.rows("mount")), BTreeMap::new());
        for (at, [point, kind, device, root, id, blocks]) in rows.iter().copied().enumerate() {
            let numbers = Vec::from_iter(blocks.split(' ').filter_map(|it| it.parse::<u64>().ok()));
            let [block, total, unused, free] = numbers.first_chunk().copied().unwrap_or_default();
            let shows_it = |(index, it): (usize, &[&str; 6])| {
                let is_subvolume = kind == "btrfs" && it[3] == "/" && it[0] != "/" && root != "/";
                it[0] != point
                    && it[2] == device
                    && is_in(root, it[3])
                    && (root != it[3] || index < at)
                    && !is_subvolume
            };
            let mount = Mount {
                point: point.to_owned(),
                kind: kind.to_owned(),
                id: format!("{id} {root}"),
                is_disk: point == "/" || block > 0 && !rows.iter().enumerate().any(shows_it),
                is_lent: root != "/" && kind != "btrfs" || kind == "overlay",
                is_declared: self.rows("fstab").any(|[it]| fstab_place(it) == point),
                used: total.saturating_sub(unused).saturating_mul(block),
                free: free.saturating_mul(block),
            };
            all.insert(point, mount);
        }
        all.into_values().collect()
    }

    /// Returns the properties of the active units, by their names.
    pub fn units(&self) -> BTreeMap<&str, BTreeMap<&str, &str>> {
        let units = self.all("unit").map(|line| {
            BTreeMap::from_iter(line.split('\t').filter_map(|it| it.split_once('=')).filter(|it| !it.1.is_empty()))
        });
        units.filter_map(|it| Some((*it.get("Id")?, it))).collect()
    }

    /// Returns what listens outside of containers, by the name of its service or else of its program.
    pub fn listeners(&self) -> BTreeMap<&str, Listener> {
        let mut all = BTreeMap::<_, Listener>::new();
        for [protocol, address, program, group] in self.rows("port") {
            let unit = group.rsplit('/').find(|it| stem(it) != *it);
            let is_contained = is_among("docker docker-*.scope libpod* kubepods* lxc* runbook-*", group);
            let is_basic = is_among("systemd sshd* dhclient dhcpcd dockerd docker-proxy containerd", program);
            let Some((host, port)) = address.rsplit_once(':') else { continue };
            if !is_contained && !is_basic && !unit.is_some_and(is_own_unit) {
                let own = all.entry(unit.unwrap_or(program)).or_default();
                let is_lasting = port.parse().is_ok_and(|it: u16| it < FIRST_RANDOM_PORT);
                own.ports.extend(is_lasting.then(|| format!("{protocol} {port}")));
                own.is_public |= !host.trim_start_matches("[::ffff:").starts_with("127.")
                    && host != "[::1]"
                    && (is_lasting || protocol == "tcp");
            }
        }
        all.retain(|name, it| it.is_public || stem(name) != *name && !it.ports.is_empty());
        all
    }
}

/// Reads a mount point as /etc/fstab writes it.
pub fn fstab_place(field: &str) -> String {
    crate::paths::join("/", &field.replace("\\040", " "))
}

/// Returns the innermost of some mounts that a path is on.
pub fn mount_of<'m>(mounts: &'m [Mount], path: &str) -> Option<&'m Mount> {
    mounts.iter().rfind(|it| is_in(path, &it.point))
}
