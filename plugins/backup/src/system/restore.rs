//! `restore-system`: fills a fresh installation. Its units stay held for `start-system`.

use runbook_backup_core::coverage::SYSTEM;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::machine::{is_among, stem};
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::accounts::Accounts;
use super::data::{SavedHost, Transfer};
use super::profile::Profile;
use super::target::{Choices, IDENTITIES, Target};
use super::{packages, settings, start};
use crate::repository::Backups;

/// The services that containers rely on, and that have no data in theirs.
const EARLY: &str = "docker containerd mosquitto redis* valkey* dnsmasq unbound named";

/// The last phase of this action.
pub(super) const RESTORED: &str = "restored";

runbook_backup_core::wanted_with_key! {
    /// The backup to restore, such as "2026-12-24" or a snapshot's ID. If empty, the newest one.
    #[input(default = "")]
    night: String,
    /// Items that are taken as that night has them, although they are suspect.
    #[input(default = [])]
    accept: Vec<String>,
    /// Also restores onto a machine that is in use, and onto the saved host's own disks. Their files are moved aside.
    #[input(default = false)]
    replace: bool,
    #[input(flatten)]
    choices: Choices,
}

/// The outputs of `restore-system`.
#[derive(Output)]
pub(crate) struct RestoredSystem {
    /// ID of the snapshot.
    snapshot: String,
    /// True if the repository also has the host's containers.
    has_containers: bool,
    /// The date of their backup, or empty for the newest.
    night: String,
    /// True if only the folders have come back, or `without` names something.
    partial: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<RestoredSystem> {
    let (machine, name) = (Machine::target("host")?, &wanted.name);
    let backups = Backups::new(&machine, wanted.key(), &[]);
    let of_containers = name.trim_prefix(SYSTEM);
    let [listed] = backups.site.look_at([backups.list_job().arg(of_containers)])?;
    let (all, mut target) = (backups.snapshots(&listed)?, Target::new(&machine, name, &wanted.choices, None)?);

    // A restore that has changed the machine goes on with its night.
    let begun = target.phases.iter().find_map(|it| all.find(it.strip_prefix("night ")?));
    let begun = begun.filter(|_| target.phases.contains("held"));
    let night = match begun.filter(|_| wanted.night.is_empty() && !wanted.replace) {
        Some(night) => night,
        None => SavedHost::find(&all, name, &wanted.night)?,
    };
    let saved = SavedHost::open(&backups, &all, night, &wanted.accept)?;
    let has_ended = target.phases.contains("ended") || target.phases.contains("host keys");
    if !wanted.choices.without.is_empty() {
        warn!("it comes back without {}", list(&wanted.choices.without));
    }
    if !saved.profile.gaps.is_empty() {
        warn!("the backup doesn't bring these back: {}", list(&saved.profile.gaps));
    }
    if has_ended && !wanted.replace {
        warn!("this machine was restored already, so its data stay as they are: `replace` restores them again");
    }
    if begun.is_none_or(|it| it.id != saved.night.id) || has_ended && wanted.replace {
        refuse_used_machine(&target, &saved.profile, wanted.replace)?;
        target.phases.clear();
    }
    if !target.phases.contains(RESTORED) {
        let transfer = Transfer::new(&target, &backups, &saved, wanted.replace);
        fill(&mut target, &transfer)?;
    } else {
        // One that has gone without the keys or a way in can still get them.
        finish(&target, &saved.profile)?;
    }

    let mut theirs = all.0.iter().filter(|it| it.host == of_containers && it.has_tag("compose"));
    let nearest = theirs.clone().min_by_key(|it| it.seconds().abs_diff(saved.night.seconds()));
    Ok(RestoredSystem {
        has_containers: theirs.next().is_some() && !wanted.choices.omits("containers"),
        night: nearest.filter(|_| !wanted.night.is_empty()).map(|it| it.minute()).unwrap_or_default(),
        partial: !saved.profile.is_rebuildable || !wanted.choices.without.is_empty(),
        snapshot: saved.night.id,
    })
}

fn refuse_used_machine(target: &Target<'_>, old: &Profile, replaces: bool) -> Result<()> {
    let serves = |name: &str| !is_among("avahi* chrony* ntp* rpc* cups* exim4 postfix* pve* spiceproxy", stem(name));
    let busy = list(target.now.units.iter().filter(|(name, it)| !it.ports.is_empty() && serves(name)).map(|it| it.0));
    let why = match busy.is_empty() {
        _ if replaces => return Ok(()),
        _ if target.now.machine == old.machine => "this is the saved installation itself".to_owned(),
        _ if target.phases.contains("held") => "another night was restored here".to_owned(),
        false => format!("this is no fresh installation: it runs {busy}"),
        true => return Ok(()),
    };
    fail!(
        "{why}. Nothing was changed. `runbook restore` brings back single things, and the input `replace` all of them"
    )
}

/// Fails if the saved host is said to be gone, and still answers.
fn check_old_host(target: &Target<'_>, old: &Profile) -> Result<()> {
    let plain = |it: &Profile| {
        Vec::from_iter(it.addresses.iter().filter_map(|it| it.split([' ', '/']).nth(1)).map(str::to_owned))
    };
    let others = Vec::from_iter(plain(old).into_iter().filter(|it| !plain(&target.now).contains(it)));
    if target.choices.old_host_is_gone && !target.is_sandbox() && !others.is_empty() {
        let facts = target.facts(Job::of("look_old_host", others))?;
        ensure!(
            !facts.has("alive"),
            "the saved host still answers at {}: switch it off, or leave out `old_host_is_gone`",
            facts.one("alive")
        );
    }
    Ok(())
}

/// Makes all checks, and then all changes, that a recovery and a test restore share.
pub(super) fn fill(target: &mut Target<'_>, transfer: &Transfer<'_>) -> Result<()> {
    let (saved, old) = (transfer.saved, &transfer.saved.profile);
    if old.is_rebuildable {
        packages::check_release(target, old)?;
    }
    if target.phases.is_empty() {
        if !target.is_sandbox() {
            transfer.check_disks(target)?;
        }
        transfer.fetch_settings(target)?;
        check_old_host(target, old)?;
    }
    let installs = old.is_rebuildable && !target.phases.contains("packages");
    let installation = if installs { packages::choose(target, old)? } else { Default::default() };
    if target.phases.is_empty() {
        transfer.fetch_folders(target)?;
        transfer.check_kept(target)?;
    }

    let held = start::held_units(old).filter(|_| old.is_rebuildable);
    let job = Job::of("note_phase", [format!("night {}", saved.night.id)]).then("hold_units").args(held);
    target.change("held", "hold the services and timers until their data are there", job)?;
    if old.is_rebuildable {
        let Accounts { job, changes, renumbered } = Accounts::merge(old, &target.now);
        if !renumbered.is_empty() {
            warn!("these users can't keep their numbers here, and their files follow them: {}", list(renumbered));
        }
        target.change("users", "add the users and groups", job.then("finish_accounts"))?;
        target.change("packages", &installation.summary, installation.job)?;
        target.look()?;
        transfer.place(target, &changes)?;
        let clusters = transfer.servers().map(|it| format!("/etc/postgresql/{}/{}", it.version, it.name));
        settings::restore(target, old, clusters.collect())?;
        transfer.load_databases(target)?;
    } else {
        warn!("of {}, only the folders come back. Its settings and dumps are in {}", old.release, target.saved());
        transfer.place(target, "")?;
    }
    finish(target, old)?;

    let is_early = |it: &&String| old.is_rebuildable && is_among(EARLY, stem(it)) && !target.choices.forbids(it);
    let early = Vec::from_iter(old.units.keys().filter(is_early).filter(|_| !target.is_sandbox()));
    let job = Job::of("note_items", [&saved.night.id]).args(saved.items.iter().map(|it| &it.name));
    let job =
        if early.is_empty() { job } else { job.then("release_units").args(&early).then("start_units").args(&early) };
    target.change(RESTORED, "start what containers may need", job).map(drop)
}

/// Applies the ways in, and the saved host's name and keys.
fn finish(target: &Target<'_>, old: &Profile) -> Result<()> {
    if target.is_sandbox() || !old.is_rebuildable {
        return Ok(());
    }
    settings::restore_ways_in(target, old)?;
    if !target.choices.old_host_is_gone {
        warn!(
            "this machine keeps its own name and keys, and starts no units of users. `old_host_is_gone` takes those of {}",
            old.host_name
        );
    } else if !target.phases.contains("identity") {
        check_old_host(target, old)?;
        let job =
            Job::of("take_host_name", [&old.host_name]).then("choose_settings").arg(IDENTITIES).then("put_settings");
        let job = job
            .then("enable_units")
            .args(old.enabled.iter().filter(|it| Choices::default().forbids(it) && !target.choices.omits(it)));
        target.change("identity", &format!("take the name and the VPN keys of {}", old.host_name), job)?;
    }
    Ok(())
}
