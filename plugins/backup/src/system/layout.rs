//! Chooses the folders of a host's backup, and accounts for those that stay out.

use std::collections::BTreeSet;

use runbook_backup_core::coverage::{Covered, Protection};
use runbook_backup_core::machine::{Facts, Mount, is_among, mount_of};
use runbook_backup_core::measure::is_spare;
use runbook_backup_core::paths::{file_name, is_below, is_in, is_usable, join, matches, parent};
use runbook_backup_core::words::size;
use runbook_sdk::prelude::*;

use super::profile::Profile;

/// The folders of which each entry is an item.
pub(super) const PARENTS: [&str; 10] =
    ["/", "/home", "/media", "/mnt", "/opt", "/srv", "/var", "/var/lib", "/var/lib/private", "/var/spool"];

/// The folders of the system in which people keep data, too.
pub(super) const INNER: [&str; 3] = ["/usr/local", "/usr/share/nginx/html", "/var/cache/bind"];

/// Further paths that a restore needs, or shows.
pub(super) const ATTACHED: [&str; 5] =
    ["/usr/share/keyrings", "/var/lib/systemd/linger", "/boot/config.txt", "/boot/firmware/config.txt", CREDENTIALS];

/// The key of `systemd-creds`, which only works with the id of its machine.
const CREDENTIALS: &str = "/var/lib/systemd/credential.secret";

/// The entries that each installation makes for itself.
const OF_THE_SYSTEM: &str = "/bin /boot /dev /efi /lib /lib32 /lib64 /libx32 /proc /run /sbin /snap /sys /tmp /usr \
    /.snapshots /.zfs /.cache /.dockerenv /.autorelabel \
    /*.usr-is-merged /vmlinuz* /initrd.img* /swap* /var/swap /var/cache /var/crash /var/lock /var/log /var/run /var/tmp \
    /var/.updated /var/spool/postfix /var/spool/cups /var/spool/mail /opt/containerd lost+found .runbook* \
    /var/lib/private/systemd";

/// The same in /var/lib.
const STATE_OF_THE_SYSTEM: &str = "AccountsService NetworkManager PackageKit alsa apport apt aptitude aspell binfmts cloud \
    command-not-found containerd dbus dhcpcd* dictionaries-common dkms dnf dpkg emacsen-common fwupd ghostscript grub \
    initramfs-tools ispell landscape lastlog logrotate lxcfs man-db *locate nginx ntp* chrony os-prober pacman pam \
    plymouth polkit-1 python rpm rrdcached runbook* sgml-base shells.state smartmontools snapd sudo swcatalog systemd \
    tex-common texmf tpm ubuntu-* ucf udisks2 unattended-upgrades update-* upower usbutils usb_modeswitch \
    vim vz wtmpdb xkb xml-core";

/// The folders that a copy of their files wouldn't bring back.
const OF_OTHER_ENGINES: &str = "/var/lib/docker /var/lib/containers /var/lib/libvirt /var/lib/lxc /var/lib/lxd \
    /var/lib/incus /var/lib/machines /var/lib/rancher /var/lib/kubelet /var/lib/etcd /var/lib/ceph /var/snap";

/// The kinds of mounts that have no files of their own.
const VIRTUAL: &str = "*tmpfs ramfs proc sysfs overlay squashfs iso9660 autofs nsfs rpc_pipefs devpts cgroup* \
    fuse.mergerfs fuse.lxcfs fuse.portal fuse.gvfsd-fuse";

/// The used bytes from which the user is asked about a disk, and about the data on the system's own.
const LARGE: u64 = 10_000_000_000;
const LARGE_SYSTEM: u64 = 100_000_000_000;

/// The number of entries above which their folder is one item.
const MANY: usize = 40;

#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    /// The user's lasting answers.
    pub(super) include: BTreeSet<String>,
    pub(super) exclude: BTreeSet<String>,
    /// The disks that are saved, and the folders on a large system disk that wait for an answer.
    disks: BTreeSet<String>,
    unanswered: BTreeSet<String>,
    /// The paths that are items.
    pub(super) folders: BTreeSet<String>,
    /// Links, empty folders, and the files in /usr that differ from the packages.
    pub(super) attached: BTreeSet<String>,
    /// Those of them that a package has brought, and that were changed since.
    pub(super) edited: BTreeSet<String>,
    /// The SQLite databases that are dumped, and those that can't be.
    pub(super) sqlite: BTreeSet<String>,
    pub(super) locked: BTreeSet<String>,
    /// The paths that stay out.
    pub(super) skipped: BTreeSet<String>,
    /// The paths that the backup of the containers has, if there is one.
    pub(super) of_containers: Option<BTreeSet<String>>,
}

impl Layout {
    /// Takes an answer, in place of the earlier ones about that path and what is in it.
    pub(super) fn answer(&mut self, path: String, is_saved: bool) {
        [&mut self.include, &mut self.exclude].into_iter().for_each(|all| all.retain(|it| !is_in(it, &path)));
        let is_pattern = path.contains('*');
        if is_saved { self.include.extend((!is_pattern).then_some(path)) } else { self.exclude.extend([path]) }
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &String> {
        self.exclude.iter().filter(|it| it.contains('*'))
    }

    /// True if a path stays out on purpose.
    pub(super) fn leaves_out(&self, path: &str) -> bool {
        let innermost = |all: &BTreeSet<String>| all.iter().filter(|it| is_in(path, it)).map(String::len).max();
        self.patterns().any(|it| matches(it, path))
            || innermost(&self.skipped).is_some_and(|skipped| Some(skipped) >= innermost(&self.include))
    }

    pub(super) fn saves(&self, path: &str) -> bool {
        self.folders.iter().any(|it| is_in(path, it)) && !self.leaves_out(path)
    }

    /// Turns the layout of the last night into tonight's, and accounts for the disks and for what stays out.
    pub(super) fn renew(&mut self, facts: &Facts, host: &Profile, repository: Option<&str>) -> Vec<Covered> {
        self.skipped = self.exclude.iter().filter(|it| !it.contains('*')).cloned().collect();
        self.skipped.extend(facts.all("idle_docker").chain(repository).map(str::to_owned));
        self.skipped.extend(facts.all("docker_root").filter(|_| self.of_containers.is_some()).map(str::to_owned));
        self.skipped.extend(host.servers.iter().flat_map(|it| it.dumped.clone()));
        // A fresh machine has files in these places, so the containers' recovery would leave them alone.
        let is_apart = |path: &&String| !is_in(path, "/etc") && !host.users.values().any(|it| is_in(&it.home, path));
        self.skipped.extend(self.of_containers.iter().flatten().filter(is_apart).cloned());

        let mut lines = Vec::from_iter(self.exclude.iter().map(|it| Protection::Waived.of(it, "excluded")));
        let mounts = facts.mounts();
        lines.extend(mounts.iter().filter_map(|mount| self.choose_disk(mount)));
        lines.retain(|it| {
            it.state != Protection::Unprotected || !facts.rows("entry").any(|row| row == [&it.name, "empty"])
        });
        for path in facts.all("repository").chain(facts.all("docker_root")) {
            let is_repository = facts.all("repository").any(|it| it == path);
            let why = if is_repository { "it's a restic repository" } else { "compose-save.toml saves containers" };
            lines.extend(self.leave_unprotected(path, why));
        }
        lines.extend(
            facts.all("odd").map(|it| {
                Protection::Unprotected.of(format!("{it}/?"), "rename it: its name has a tab or a line break")
            }),
        );
        self.choose_folders(facts, &mounts, &mut lines);

        let others = facts
            .all("unpackaged")
            .chain(facts.all("edited"))
            .chain(ATTACHED)
            .filter(|it| is_usable(it) && !self.saves(it));
        let others = others.filter(|it| !self.leaves_out(it) && !facts.all("missing").any(|gone| gone == *it));
        self.attached.extend(Vec::from_iter(others.map(str::to_owned)));
        self.edited = facts.all("edited").filter(|it| self.attached.contains(*it)).map(str::to_owned).collect();
        let can_be_dumped = |it: &&str| {
            self.saves(it) && !self.folders.contains(*it) && !is_spare(it) && !it.contains(['"', '\'', '`', '\\', '$'])
        };
        self.sqlite = facts.all("sqlite").filter(can_be_dumped).map(str::to_owned).collect();
        self.locked = facts.all("locked").filter(|it| self.saves(it) && !is_spare(it)).map(str::to_owned).collect();
        lines.extend(self.locked.iter().map(|it| {
            Protection::Unprotected
                .of(file_name(it), format!("{it} doesn't open, so its copy may be torn: see `stop_services`"))
        }));
        lines.extend(self.other_gaps(facts));
        lines
    }

    fn other_gaps(&self, facts: &Facts) -> Vec<Covered> {
        let closed =
            facts.rows("closed").map(|[it]| Protection::Unprotected.of(it, "the database allows no connections"));
        let mut lines = Vec::from_iter(closed);
        lines.extend(facts.all("versioned").map(|it| {
            Protection::Unprotected.of(format!("{it}-history"), "a dump lacks the earlier rows of versioned tables")
        }));
        lines.extend(
            facts
                .rows("slot")
                .map(|[it]| Protection::Unprotected.of(format!("slot-{it}"), "a dump has no replication slots")),
        );
        if self.attached.contains(CREDENTIALS) {
            lines.push(
                Protection::Unprotected.of("systemd-creds", "what it has encrypted only opens on this installation"),
            );
        }
        lines.extend(
            facts
                .all("floats")
                .map(|it| Protection::Waived.of(format!("{it}-floats"), "a dump rounds FLOAT to six digits")),
        );
        let strays = facts.all("stray").map(|it| join("/", it)).filter(|it| !self.saves(it));
        lines.extend(strays.map(|it| Protection::Unprotected.of(it, "it's in the folder of a database server")));
        let links = facts.rows("link").filter(|it| self.attached.contains(it[0]));
        for [link, target] in BTreeSet::from_iter(links.chain(facts.rows("works"))) {
            let target = join(&parent(link), target);
            if is_among("/tmp/* /var/tmp/* /var/cache/* /var/log/* /boot/*", &target)
                && !self.saves(&target)
                && !self.exclude.contains(&target)
            {
                lines.push(Protection::Unprotected.of(target, format!("{link} uses it")));
            }
        }
        lines
    }

    fn leave_unprotected(&mut self, path: &str, why: &str) -> Option<Covered> {
        let is_settled = self.leaves_out(path) || self.include.contains(path);
        (!is_settled && self.skipped.insert(path.to_owned())).then(|| Protection::Unprotected.of(path, why))
    }

    fn choose_disk(&mut self, mount: &Mount) -> Option<Covered> {
        let point = &mount.point;
        let used = if mount.is_lent {
            "a folder of another disk".to_owned()
        } else {
            format!("a disk with {}", size(mount.used))
        };
        let is_needed = ["/usr", "/var/lib"].iter().any(|it| is_in(it, point)) || is_in(point, "/etc");
        if is_needed || self.include.contains(point) {
            return (mount.is_disk && !self.leaves_out(point))
                .then(|| Protection::Saved.of(point, if point == "/" { "the system's disk" } else { &used }));
        }
        let has_nothing = mount.is_share() || is_among(VIRTUAL, &mount.kind) || !mount.is_disk && mount.used > 0;
        if has_nothing || mount.is_of_the_system() || is_in(point, "/run") && !is_in(point, "/run/media") {
            self.skipped.insert(point.clone());
            return None;
        }
        if self.of_containers.iter().flatten().any(|it| is_in(point, it)) && self.leaves_out(point) {
            return Some(Protection::Saved.of(point, "with the containers"));
        }
        let is_chosen = self.disks.contains(point)
            || self.include.iter().any(|it| is_in(point, it))
            || self.folders.iter().any(|it| is_in(it, point) && !self.include.contains(it))
            || self.folders.is_empty() && mount.is_disk && mount.used < LARGE;
        if !is_chosen || self.leaves_out(point) || is_among(OF_THE_SYSTEM, point) && !is_in(point, "/usr/local") {
            return self.leave_unprotected(point, &used);
        }
        self.disks.insert(point.clone());
        Some(Protection::Saved.of(point, used))
    }

    fn choose_folders(&mut self, facts: &Facts, mounts: &[Mount], lines: &mut Vec<Covered>) {
        let (earlier, entries) = (std::mem::take(&mut self.folders), Vec::from_iter(facts.rows("entry")));
        let is_there = |path: &&str| !facts.all("missing").any(|it| it == *path);
        self.attached.clear();
        for [mut path, mut kind] in entries.iter().copied().chain(INNER.into_iter().filter(is_there).map(|it| [it, ""]))
        {
            let above = parent(path);
            let is_own =
                is_among(OF_THE_SYSTEM, path) || above == "/var/lib" && is_among(STATE_OF_THE_SYSTEM, file_name(path));
            if is_own && !INNER.contains(&path) || PARENTS.contains(&path) && kind != "link" || self.leaves_out(path) {
                continue;
            }
            let has_many = || entries.iter().filter(|it| is_below(it[0], &above)).nth(MANY).is_some();
            if PARENTS[1..6].contains(&&*above) && (earlier.contains(&above) || !is_usable(path) || has_many()) {
                (path, kind) = (&path[..above.len()], "folder");
            }
            let is_large =
                mount_of(mounts, path).is_some_and(|it| it.point == "/" && it.used > LARGE_SYSTEM && !it.is_lent);
            if earlier.is_empty() && is_large && kind == "folder" && !is_among("/etc /opt /root /var", path) {
                self.unanswered.insert(path.to_owned());
            }
            if kind == "link" || kind == "empty" && !earlier.contains(path) {
                self.attached.insert(path.to_owned());
            } else if is_among(OF_OTHER_ENGINES, path) {
                lines.extend(
                    self.leave_unprotected(path, "its guests or containers need a backup of their own")
                        .filter(|_| !facts.has("guests")),
                );
            } else if self.unanswered.contains(path) && !self.include.iter().any(|it| is_in(path, it)) {
                lines.extend(self.leave_unprotected(path, "a folder on a large disk"));
            } else if is_usable(path) {
                self.folders.insert(path.to_owned());
            } else {
                lines.push(Protection::Unprotected.of(path, "rename it: its name isn't UTF-8"));
            }
        }
        for path in self.include.clone().iter().map(String::as_str).filter(is_there) {
            let is_covered =
                self.folders.iter().any(|it| is_in(path, it)) && !self.skipped.iter().any(|it| is_in(path, it));
            if !is_covered && !PARENTS.contains(&path) && !self.leaves_out(path) {
                self.folders.insert(path.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use runbook_backup_core::words::list;

    use super::*;

    /// Returns what is unprotected.
    fn night(layout: &mut Layout, more: &str) -> String {
        let host = format!(
            "end\nmissing|{CREDENTIALS}\nmount|/|ext4|1|/|a|1 9 1 1\nentry|/etc|folder\nentry|/var/lib/dpkg|folder\n{more}"
        );
        let facts = Facts::parse(host.lines().map(|it| it.replace('|', "\t"))).unwrap();
        let lines = layout.renew(&facts, &Profile::default(), None);
        list(lines.iter().filter(|it| it.state == Protection::Unprotected).map(|it| &it.name))
    }

    fn disk(name: &str, gigabytes: u32) -> String {
        format!("mount|/mnt/{name}|ext4|{name}|/|{name}|1000000000 {gigabytes} 0 0\nentry|/mnt/{name}|folder\n")
    }

    #[test]
    fn large_and_later_disks_wait_for_an_answer_and_a_saved_one_may_grow() {
        let mut layout = Layout::default();
        assert_eq!(night(&mut layout, &(disk("small", 1) + &disk("large", 900))), "/mnt/large");
        let later = disk("small", 50) + &disk("large", 900) + &disk("stick", 1);
        assert_eq!(night(&mut layout, &later), "/mnt/large, /mnt/stick");

        layout.answer("/mnt/large".to_owned(), false);
        layout.answer("/mnt/large/photos".to_owned(), true);
        for _ in 0..2 {
            assert_eq!(night(&mut layout, &later), "/mnt/stick");
            let paths = ["/mnt/small/a", "/mnt/large/photos/a", "/mnt/large/a", "/mnt/stick/a", "/var/lib/dpkg"];
            assert_eq!(paths.map(|it| layout.saves(it)), [true, true, false, false, false]);
        }
    }

    #[test]
    fn a_number_in_its_path_makes_no_database_a_spare_copy() {
        let (mut layout, folder) = (Layout::default(), "/srv/dev-disk-by-uuid-4f7a1234-2011-4c3d-9e5f-0a1b2c345678");
        let files = format!("sqlite|{folder}/app.db\nsqlite|{folder}/app-2026-12-24.db\nlocked|/srv/2026/books.db");
        assert_eq!(night(&mut layout, &format!("entry|{folder}|folder\nentry|/srv/2026|folder\n{files}")), "books.db");
        assert_eq!(Vec::from_iter(layout.sqlite), [format!("{folder}/app.db")]);
    }

    #[test]
    fn the_keys_of_proxmox_are_saved_and_its_guests_disks_are_not() {
        let mut layout = Layout::default();
        let host = "mount|/etc/pve|fuse|2|/|b|\nmount|/tank/subvol-100-disk-0|zfs|3|/|c|1 9 1 1\nentry|/tank|folder";
        assert_eq!(night(&mut layout, host), "");
        assert!(layout.saves("/etc/pve/priv/storage/pbs.enc") && !layout.saves("/tank/subvol-100-disk-0/a"));
    }
}
