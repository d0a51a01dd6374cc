//! `save-disk`: one night of a dead host, which runs once more from a copy of its disk.

use runbook_backup_core::jobs::{Job, Site};
use runbook_backup_core::snapshots::INCOMPLETE_TAG;
use runbook_sdk::prelude::*;

use super::profile::{Profile, Unit};
use super::save;
use super::target::enter;
use crate::repository::{Backups, is_own};
use crate::shell::{REBUILD, SAVE_SYSTEM, call};

runbook_backup_core::wanted_with_key! {
    /// The folder at which the disk is mounted. Its processor must be of this host's kind.
    disk: TargetPath,
    /// Paths of the dead host to leave out.
    #[input(default = [])]
    exclude: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, name) = (Machine::target("host")?, &wanted.name);
    let mut backups = Backups::new(&machine, wanted.key(), &[]);
    let repository = backups.folder().context("the repository has to be a folder of this host")?.to_owned();
    let all = backups.snapshots_if_any(&backups.list()?)?.unwrap_or_default();
    if all.0.iter().any(|it| is_own(it, name) && !it.has_tag(INCOMPLETE_TAG)) {
        return Ok(());
    }

    let (host, folder) = (Site::new(&machine, REBUILD), format!("/var/lib/runbook-backup/disk-{name}"));
    let removal = host.change("remove the copy of the old system", REBUILD, &[Job::of("remove_machine", [&folder])])?;
    removal.with(|it| it.repeats().at_step_end()).run()?;
    let job = call(name, "boot_disk").args([&folder, &*wanted.disk, &repository]);
    let boot =
        host.long_change(format!("boot a copy of {} without a network, and save it", &*wanted.disk), REBUILD, &[job])?;
    let Some(ended) = boot.with(|it| it.repeats()).run()?.and_then(|mut all| all.pop()) else { return Ok(()) };
    let lines = ended.ok().context("the old system doesn't boot here")?;
    let inner = lines.iter().filter_map(|it| it.strip_prefix("inner\t")).map(str::to_owned);
    let inner = inner.filter(|it| !wanted.exclude.iter().any(|path| runbook_backup_core::paths::is_in(it, path)));

    // Services open their ports a moment after their start.
    run::pause(Period::seconds(10))?;
    backups.repository.site.sandbox = Some(enter(&folder, "offline"));
    let old = Site { sandbox: backups.site.sandbox.clone(), ..host };
    let failed = old.lines(Job::new("look_failed_units"))?;
    let amend = |profile: &mut Profile| {
        // They may need the network or a device, so the new machine has to run them.
        let due = failed.into_iter().filter(|it| profile.enabled.contains(it));
        profile.units.extend(due.map(|it| (it, Unit::default())));
        profile.gaps.retain(|it| !wanted.exclude.contains(it));
    };
    let night = save::Wanted::of(wanted.key(), inner.collect(), wanted.exclude.clone());
    save::night(&backups, &Site { kit: SAVE_SYSTEM, ..old }, &night, amend).map(drop)
}
