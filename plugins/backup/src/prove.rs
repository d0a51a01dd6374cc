//! `prove`: makes a test restore of a backup.

use runbook_restic::proof::Proof;
use runbook_restic::time;
use runbook_sdk::Outcome;
use runbook_sdk::prelude::*;

use crate::inputs::Prove;
use crate::repository::{self, COMMON, DATABASES, Repository, check_databases};
use crate::save::{Part, check, parts};

/// Restores into scratch places, counts, removes them.
pub(crate) const PROVE: &str = include_str!("../scripts/prove.sh");

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Proven {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// How old the data are, such as "2 days".
    age: String,
    /// What was restored.
    parts: Vec<Part>,
}

pub(crate) fn converge(input: Prove) -> Result<Proven> {
    let machine = Machine::target("host")?;
    check("paths", &input.paths)?;
    check_databases(&input.databases)?;
    let repository = Repository { machine: &machine, key: input.key() };
    let snapshot = repository.snapshot(input.snapshot.as_deref(), &input.paths)?;
    let items = repository.some(&snapshot, &input.paths, &input.volumes, &input.databases)?;
    let cmd =
        machine.cmd(["sh", "-e", "-c", PROVE, "prove", COMMON, DATABASES, &input.name, &input.scratch, &snapshot.id]);
    let cmd = cmd.args(items.into_iter().flat_map(|item| [item.kind, item.place, item.name]));
    let summary = format!("make a test restore of {}, from {}", input.name, snapshot.said());
    // It leaves nothing behind, and finds no work of its own.
    let change = repository.with_key(cmd).follow().change(summary).harmless().repeats().alters([repository.facet()]);
    let is_whole = input.paths.is_empty() && input.volumes.is_empty() && input.databases.is_empty();
    let proof = Proof { of: snapshot.id.clone(), is_whole, ..Proof::default() };
    let Outcome::Done(output) = change.run_unjudged()? else {
        repository.record(&proof)?;
        repository.receipt_to_come()?;
        return Ok(Proven::default());
    };
    repository::check(&output, &format!("test restore of {}", input.name))?;
    repository.record(&proof)?;
    repository.receipt(&snapshot, runbook_sdk::run::TEST_RESTORE)?;
    Ok(Proven {
        age: time::age(snapshot.age()),
        parts: parts(&output.text()),
        snapshot: snapshot.id,
        time: snapshot.time,
    })
}
