//! Sorts the files of /etc by what a restore does with them, and puts them in place.

use runbook_backup_core::jobs::Job;
use runbook_backup_core::machine::{OWN_UNITS, fstab_place, is_among, stem};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::profile::Profile;
use super::target::{IDENTITIES, Target};
use crate::shell::REBUILD;

/// The settings of the boot, the disks and the network, which are only shown.
const OF_THE_MACHINE: &str = "fstab crypttab default/grub* grub.d kernel* initramfs-tools dracut* mdadm lvm multipath* \
    zfs/zpool.cache hostid iscsi nvme modprobe.d udev/rules.d/*net* network netplan NetworkManager wpa_supplicant \
    systemd/network systemd/networkd.conf* systemd/resolved.conf* dhcp/dhclient* dhcpcd.conf resolv.conf resolvconf* \
    cloud watchdog.conf";

/// The files that an installation generates, or that are merged in another way.
const GENERATED: &str = "passwd passwd- group group- shadow shadow- gshadow gshadow- subuid subuid- subgid subgid- \
    hosts hostname machine-id mtab adjtime .pwd.lock .updated os-release lsb-release debian_version ld.so.cache \
    alternatives ssl/certs/ca-certificates.crt mailcap console-setup fake-hwclock.data apt/sources.list* \
    apt/trusted.gpg* apt/preferences* apt/auth.conf* ssh/ssh_host_* systemd/system/*/runbook-restore.conf \
    systemd/system/*.swap systemd/system/snap[.-]* systemd/system/*/snap[.-]*";

/// The files that only fit their own release. On another, they are shown.
const OF_THE_RELEASE: &str = "pam.d/common-* profile ca-certificates.conf apt/sources.list";

/// Those of an installation's own units whose settings fit any machine.
const UPKEEP: &str = "apt-daily* dpkg-db-backup e2scrub* fstrim fwupd* packagekit smartmontools ModemManager";

/// The settings that can lock the user out, each with their units.
pub(super) const WAYS_IN: [(&str, &str, &str); 3] = [
    ("sudo", "sudoers sudoers.d sudo.conf doas.conf pam.d security nsswitch.conf", "-"),
    ("ssh", "ssh default/ssh hosts.allow hosts.deny systemd/system/ssh.s*.d", "-"),
    (
        "firewall",
        "nftables* ufw default/ufw iptables firewalld shorewall*",
        "nftables ufw netfilter-persistent firewalld shorewall* *firewall* iptables*",
    ),
];

fn in_etc(names: &str) -> impl Iterator<Item = String> {
    names.split(' ').map(|it| format!("/etc/{it}"))
}

/// Returns the patterns of the files that no part of a restore copies.
fn never(target: &Target<'_>, old: &Profile) -> Vec<String> {
    let of_release = in_etc(OF_THE_RELEASE).filter(|_| old.release != target.now.release);
    let others = target.choices.omitted_paths().chain(IDENTITIES.split(' ')).map(str::to_owned);
    in_etc(GENERATED).chain(of_release).chain(others).collect()
}

fn choose(names: &str) -> Job {
    Job::of("choose_settings", [Vec::from_iter(in_etc(names)).join(" ")])
}

/// Puts all settings in place but the ways in, and those of the `rebuilt` database clusters.
pub(super) fn restore(target: &Target<'_>, old: &Profile, rebuilt: Vec<String>) -> Result<()> {
    let own_units = OWN_UNITS.split(' ').filter(|it| !is_among(UPKEEP, it));
    let units = own_units.clone().flat_map(|it| ["", "*/"].map(|folder| format!("/etc/systemd/system/{folder}{it}.*")));
    let mut left_out = Vec::from_iter(never(target, old).into_iter().chain(units).chain(rebuilt));
    left_out.extend(WAYS_IN.iter().map(|it| it.1).chain([OF_THE_MACHINE]).flat_map(in_etc));
    let mut job = choose("*").args(&left_out).then("put_settings").then("remove_defaults").args(&left_out);
    let edited = Vec::from_iter(old.layout.edited.iter().filter(|it| !target.choices.omits(it)));
    let is_same = old.release == target.now.release;
    if !is_same && !edited.is_empty() {
        warn!("your edits to files of the old release stay in {}: {}", target.saved(), list(&edited));
    }
    job.add("apply_settings", edited.iter().filter(|_| is_same));
    job.add("apply_modes", ["/usr/bin", "/usr/sbin"].into_iter().filter(|_| is_same).chain(["/etc"]));
    job.add("disable_units", old.enabled.iter().filter(|it| target.choices.forbids(it)));
    if !target.is_sandbox() {
        let units = String::from_iter(own_units.map(|it| format!(" systemd/system/{it}.*")));
        let of_release = if is_same { String::new() } else { format!(" {OF_THE_RELEASE}") };
        job = job
            .and(choose(&format!("{OF_THE_MACHINE}{units}{of_release}")))
            .then("show_settings")
            .arg(list(&old.addresses));
    }
    target.change("settings", "put the changed and added settings in place", job)?;

    for (field, place) in old.portable_mounts.iter().map(|it| (it, fstab_place(it))) {
        if !target.choices.omits(&place) {
            let function = if target.is_sandbox() { "try_mount" } else { "add_mount" };
            let summary = format!("mount {place}");
            target.change(&summary, &summary, Job::of(function, [field, &place]))?;
        }
    }
    Ok(())
}

/// Changes one way in after the other. The machine reverts each by itself, unless a new login gets root.
pub(super) fn restore_ways_in(target: &Target<'_>, old: &Profile) -> Result<()> {
    for (part, names, units) in WAYS_IN.into_iter().filter(|it| !target.phases.contains(it.0)) {
        if target.choices.omits(part) {
            warn!("the saved settings of {part} aren't applied: they are in {}/etc", target.saved());
            continue;
        }
        let units =
            Vec::from_iter(old.units.keys().filter(|it| is_among(units, stem(it)) && !target.choices.omits(it)));
        let job = choose(names).args(never(target, old)).then("prepare_access").arg(part);
        let differences = target.prepare(&target.site, &format!("compare the settings of {part}"), job)?;
        if differences.is_none_or(|it| !it.is_empty()) || !units.is_empty() {
            let command =
                |function| target.site.change_command(REBUILD, &[target.job(Job::of(function, [part]).args(&units))]);
            let change =
                command("commit_access")?.change(format!("apply the saved settings of {part}, if a new login works"));
            match change.confirmed(command("revert_access")?, Period::minutes(1), [""; 0]).run() {
                Err(error) if error.message().ends_with("the machine reverted it") => fail!(
                    "the saved settings of {part} don't load, or would lock you out, so the machine has reverted them. \
                     Mend them in {}/etc, or add {part:?} to `without`",
                    target.saved()
                ),
                result => drop(result?),
            }
        }
        target.note(part)?;
    }
    Ok(())
}
