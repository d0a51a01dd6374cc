//! `look`: checks that a backup opens, and that each series is new enough.

use runbook_backup_core::check::require_age;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::history::{self, Expected};
use crate::layout::Series;
use crate::shell::Job;
use crate::words::list;

/// The inputs of `look`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The backup, as the host reaches it: a repository of restic or borg, an archive, or a folder of archives.
    repository: Text,
    #[input(flatten)]
    access: Access,
    /// The saved host. Archives don't name theirs, so any name will do for them.
    name: String,
    /// Only these series. By default, all of them.
    #[input(default)]
    series: Vec<String>,
    /// Fails if the newest snapshot of a series is older, such as "2d", or if it has lost data.
    max_age: Option<Period>,
    #[input(flatten)]
    expected: Expected,
}

/// The outputs. With several series, the one with the oldest last snapshot counts.
#[derive(Output)]
pub(crate) struct Seen {
    /// ID of the snapshot, or name of the archive.
    snapshot: String,
    /// When it was made.
    time: String,
    /// How old it is, such as "2 days".
    age: String,
    /// How old it is, in hours.
    hours: u64,
    /// The names of the series.
    series: Vec<String>,
    /// True if the host has Docker and Compose.
    has_docker: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let backup = Backup::open(&machine, &wanted.repository, &wanted.access)?.sorted(
        &wanted.name,
        &wanted.access,
        &wanted.expected.mounted,
    )?;
    let mut chosen = backup.newest(&wanted.name, &wanted.access.snapshot)?;
    if let Some(unknown) = wanted.series.iter().find(|name| !chosen.iter().any(|it| it.is_of(name))) {
        fail!("the backup has no series {unknown}, only {}", list(chosen.iter().map(|it| &it.series)));
    }
    chosen.retain(|snapshot| wanted.series.is_empty() || wanted.series.iter().any(|name| snapshot.is_of(name)));
    let (now, name, mut alarms) = (time::now(), &wanted.name, Vec::new());
    for snapshot in &chosen {
        backup.try_key(snapshot)?;
        if !snapshot.is_add_on() && (snapshot.is_tree || !wanted.expected.earlier(&backup, name, snapshot)?.is_empty())
        {
            let series = Series::new(backup.catalog.tool, name, snapshot, backup.tree(snapshot)?);
            alarms.extend(wanted.expected.alarms(&backup, name, &series, &|_| true)?);
        }
        require_age(&snapshot.series, now - snapshot.time, wanted.max_age)?;
    }
    let oldest = chosen.last().context("there is no snapshot")?;
    let (evidence, time) = (backup.evidence(oldest)?, time::format(oldest.time));
    if alarms.is_empty() {
        evidence.prove("backup", name, &time, "by the time of the snapshot")?;
    } else {
        evidence.prove(run::BACKUP_FAULT, name, &now.to_string(), &alarms.join("; "))?;
        ensure!(wanted.max_age.is_none(), "{}", history::explain(&alarms, &time));
        warn!("{}", alarms.join("; "));
    }
    Ok(Seen {
        snapshot: oldest.handle.clone(),
        time,
        age: time::age(now - oldest.time),
        hours: u64::try_from((now - oldest.time) / 3600).unwrap_or_default(),
        series: chosen.iter().map(|snapshot| snapshot.series.clone()).collect(),
        has_docker: backup.shell.without_keys().look(Job::new("look_docker"))?.trim() == "yes",
    })
}
