//! Chooses the packages of a restore, and tries them before anything is changed.

use runbook_backup_core::jobs::Job;
use runbook_backup_core::machine::{Facts, is_among};
use runbook_backup_core::words::{count, list};
use runbook_sdk::prelude::*;

use super::profile::{Package, Profile, Reason};
use super::target::Target;

/// The packages for the kernel, the boot, the hardware and the network, which are each machine's own.
const OF_THE_MACHINE: &str = "linux-* grub* shim* efibootmgr os-prober u-boot* flash-kernel firmware-* *-firmware \
    *-microcode *initramfs* dracut* systemd-boot* *-dkms nvidia-* libnvidia* raspi* rpi-* raspberrypi* libraspberrypi* \
    pi-bluetooth userconf-pi dphys-swapfile fake-hwclock cloud-init* cloud-guest-utils network-manager* *netplan* \
    ifupdown* dhcpcd* isc-dhcp-client resolvconf openresolv systemd-resolved wpasupplicant modemmanager ubuntu-* \
    qemu-guest-agent open-vm-tools watchdog";

/// Fails if the saved host's packages and programs can't run on the new one.
pub(super) fn check_release(target: &Target<'_>, old: &Profile) -> Result<()> {
    let (from, to) = (&old.release, &target.now.release);
    let [before, now] = [from, to].map(|it| it.version.parse().unwrap_or(f64::MAX));
    ensure!(
        target.now.is_rebuildable && (from.system == "ubuntu") == (to.system == "ubuntu") && now >= before,
        "the backup is of {from}, and this is {to}. Install that release or a later one, with systemd. Nothing was changed"
    );
    let local = old.units.iter().filter(|(name, it)| it.has_local_program && !target.choices.omits(name));
    let local = list(local.map(|it| it.0));
    ensure!(
        from.architecture == to.architecture || local.is_empty(),
        "the programs of {local} are built for {}. Add these units to `without`, and replace their programs afterwards. \
         Nothing was changed",
        from.architecture
    );
    if from != to {
        warn!(
            "the backup is of {from}, and this is {to}: packages get their versions of today, with your old settings"
        );
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Installation {
    pub(super) summary: String,
    pub(super) job: Job,
}

/// Returns the name of a package of PostgreSQL for another version.
fn for_postgres(name: &str, version: u32) -> Option<String> {
    let old = name.strip_prefix("postgresql-")?.split('-').find(|it| it.parse().is_ok_and(|it: u32| it < version))?;
    Some(name.replacen(&format!("-{old}"), &format!("-{version}"), 1))
}

pub(super) fn choose(target: &Target<'_>, old: &Profile) -> Result<Installation> {
    let (new, is_same) = (&target.now, old.release == target.now.release);
    let is_wanted = |(name, it): &(&String, &Package)| {
        let is_due = it.is_held || !new.packages.contains_key(*name) && (is_same || it.reason != Reason::Library);
        is_due && !is_among(OF_THE_MACHINE, name) && !target.choices.omits(name)
    };
    let wanted = Vec::from_iter(old.packages.iter().filter(is_wanted));
    let chosen = list(wanted.iter().filter(|it| it.1.reason == Reason::Chosen).map(|it| it.0));
    let summary = format!("install {}: {chosen}", count(wanted.len(), "package"));

    let sources = [&*old.release.code_name, if is_same { "" } else { &new.release.code_name }];
    let sources = Vec::from_iter(sources.into_iter().chain(target.choices.omitted_paths()));
    let job = Job::of("try_sources", &sources).then("list_offers").arg("apt").args(wanted.iter().map(|it| it.0));
    let own = wanted.iter().filter(|it| it.1.reason == Reason::Chosen).map(|it| it.0);
    let job = if is_same { job } else { job.then("list_parts").args(own) };
    let Some(lines) = target.prepare(&target.online, "ask the saved package sources", job)? else {
        return Ok(Installation { summary, job: Job::default() });
    };
    let offers = Facts::parse(lines)?;
    let postgres = offers.all("postgres").filter_map(|it| it.strip_prefix("postgresql-")?.parse().ok()).max();
    let [mut install, mut automatic, mut held, mut missing, mut dropped] = [const { Vec::new() }; 5];
    for (name, package) in wanted {
        let versions = Vec::from_iter(offers.rows("offer").filter(|[it, _]| it == name).map(|it| it[1]));
        let successor =
            postgres.and_then(|it| for_postgres(name, it)).filter(|it| offers.all("postgres").any(|own| own == it));
        let name = match successor {
            _ if !versions.is_empty() || new.packages.contains_key(name) => name.clone(),
            Some(successor) => {
                warn!("{successor} takes the place of {name}");
                successor
            }
            None => {
                // A service may have come as the dependency of a package without a version in its name.
                let is_needed = package.reason == Reason::Chosen || old.units.contains_key(&format!("{name}.service"));
                if is_needed { &mut missing } else { &mut dropped }.push(name.clone());
                continue;
            }
        };
        let is_exact = package.is_held && versions.contains(&&*package.version);
        if package.is_held && !is_exact && new.packages.get(&name).is_none_or(|it| it.version != package.version) {
            warn!("{name} was held at {}, which no source has: it's held at today's version", package.version);
        }
        install.push(if is_exact { format!("{name}={}", package.version) } else { name.clone() });
        held.extend(package.is_held.then(|| name.clone()));
        automatic.extend(matches!(package.reason, Reason::Dependency | Reason::Library).then_some(name));
    }
    let parts = offers.all("part").filter(|it| !is_among(OF_THE_MACHINE, it) && !target.choices.omits(it));
    install.extend(parts.map(str::to_owned));
    let complaints = String::from_iter(offers.all("complaint").take(3).map(|it| format!("\n{it}")));
    let advice = match target.is_sandbox() {
        true => "A recovery would stop there. If you would install them by hand, add them to `data_only`",
        false => "Nothing was changed. Install them by hand, or add them to `without`",
    };
    ensure!(missing.is_empty(), "no source has the packages {}. {advice}{complaints}", list(&missing));
    if !dropped.is_empty() {
        warn!("no source has these parts of the old installation any more: {}", list(&dropped));
    }
    if target.phases.contains("users") {
        target.prepare(&target.site, "finish the installation that was cut off", Job::new("repair_packages"))?;
    }
    let removed = target.prepare(&target.online, "download the packages", Job::of("try_packages", &install))?;
    let vital = list(
        removed.iter().flatten().filter(|it| is_among(OF_THE_MACHINE, it) || is_among("openssh-server sudo*", it)),
    );
    ensure!(
        vital.is_empty(),
        "the saved packages would remove {vital}. Nothing was changed: add their rivals to `without`"
    );

    let mut job = Job::of("install_packages", install).then("write_sources").arg("/etc/apt").args(sources);
    let manual =
        old.packages.iter().filter(|(name, it)| it.reason == Reason::Chosen && new.packages.contains_key(*name));
    for (mark, names) in [("manual", manual.map(|it| it.0.clone()).collect()), ("auto", automatic), ("hold", held)] {
        job = job.then("mark_packages").arg(mark).args(names);
    }
    Ok(Installation { summary, job })
}
