//! `look`: whether a backup is there, opens, and is new enough.

use runbook_backup_core::check::require_age;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::inputs::Look;
use crate::repository::Backups;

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
    let repository = Backups::new(&machine, input.key(), &input.tags);
    let chosen = Some(input.snapshot.as_str()).filter(|id| !id.is_empty());
    let all = repository.all()?;
    let found = repository.snapshot(&all, chosen, &[])?;
    let items = repository.items(&found)?;
    let (name, age) = (&input.name, found.age());
    require_age(name, age, input.max_age)?;
    if found.may_lack_data() {
        let mut alarms = repository.ledger(&found)?.alarms(&all);
        alarms.insert(0, format!("the snapshot of {} may lack data", found.minute()));
        repository.report_suspect(&alarms)?;
        ensure!(input.max_age.is_none(), "{}", alarms.join("\n"));
        warn!("{}", alarms.join("; "));
    } else {
        repository.receipt(&found.id, &found.time)?;
    }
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
