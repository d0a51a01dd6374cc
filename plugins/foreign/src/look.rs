//! `look`: checks that a backup opens, and that each series is new enough.

use runbook_backup_core::retention::CLOCK_SKEW;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::dates;
use crate::shell::Calls;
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
    /// Fails if the newest snapshot of a series is older, such as "2d".
    max_age: Option<Period>,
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
    let backup = Backup::open(&machine, &wanted.repository, &wanted.access)?;
    let mut chosen = backup.catalog.choose(&wanted.name, &wanted.access.snapshot)?;
    if let Some(unknown) = wanted.series.iter().find(|name| !chosen.iter().any(|it| it.series == **name)) {
        fail!("the backup has no series {unknown}, only {}", list(chosen.iter().map(|it| &it.series)));
    }
    chosen.retain(|snapshot| wanted.series.is_empty() || wanted.series.contains(&snapshot.series));
    let now = dates::now();
    for snapshot in &chosen {
        backup.try_key(snapshot)?;
        let Some(most) = wanted.max_age.map(|most| i64::try_from(most.duration().as_secs()).unwrap_or(i64::MAX)) else {
            continue;
        };
        let (series, age) = (&snapshot.series, now - snapshot.time);
        ensure!(age >= -CLOCK_SKEW, "the newest backup of {series} is from the future, so its age is unknown");
        ensure!(
            age <= most,
            "the newest backup of {series} is {} old, and may be {} old",
            time::age(age),
            time::age(most)
        );
    }
    let oldest = chosen.last().context("there is no snapshot")?;
    backup.evidence(oldest).prove("backup", &wanted.name, &dates::write(oldest.time), "by the time of the snapshot")?;
    Ok(Seen {
        snapshot: oldest.handle.clone(),
        time: dates::write(oldest.time),
        age: time::age(now - oldest.time),
        hours: u64::try_from((now - oldest.time) / 3600).unwrap_or_default(),
        series: chosen.iter().map(|snapshot| snapshot.series.clone()).collect(),
        has_docker: backup.shell.without_keys().look(Calls::bare("look_docker"))?.trim() == "yes",
    })
}
