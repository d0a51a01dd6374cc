//! `look`: whether a backup is there, opens, and is new enough.

use runbook_restic::time;
use runbook_sdk::prelude::*;

use crate::inputs::Look;
use crate::repository::Repository;

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Seen {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// How old it is, such as "2 days".
    age: String,
    /// How old it is, in hours.
    hours: u64,
    /// The folders and files in it.
    paths: Vec<String>,
    /// The volumes in it.
    volumes: Vec<String>,
    /// The databases in it.
    databases: Vec<String>,
}

pub(crate) fn converge(input: Look) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let repository = Repository { machine: &machine, key: input.key() };
    let chosen = Some(input.snapshot.as_str()).filter(|id| !id.is_empty());
    let found = repository.snapshot(chosen, &[])?;
    let items = repository.items(&found)?;
    let (name, age) = (&input.name, found.age());
    if let Some(most) = input.max_age {
        let most = i64::try_from(most.duration().as_secs()).unwrap_or(i64::MAX);
        ensure!(
            age <= most,
            "the newest backup of {name} is {} old, and may be {} old",
            time::age(age),
            time::age(most)
        );
    }
    repository.receipt(&found, "by the time of the snapshot")?;
    let of = |kind: &str| items.iter().filter(|item| item.kind == kind).map(|item| item.name.clone()).collect();
    Ok(Seen {
        age: time::age(age),
        hours: u64::try_from(age / 3600).unwrap_or_default(),
        paths: of("path"),
        volumes: of("volume"),
        databases: of("database"),
        snapshot: found.id,
        time: found.time,
    })
}
