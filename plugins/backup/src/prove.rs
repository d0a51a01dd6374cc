//! `prove`: makes a test restore of a backup.

use runbook_backup_core::jobs::{Ended, Job, Site};
use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::measure::{Amount, Measure, read_tables};
use runbook_backup_core::proof::{Finding, Findings, Proof};
use runbook_backup_core::repository::restic_error;
use runbook_backup_core::snapshots::INCOMPLETE_TAG;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::inputs::Prove;
use crate::repository::{Backups, Item, check_databases, select};
use crate::save::{Part, check};
use crate::shell::{PROVE, call};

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
    let mut backups = Backups::new(&machine, input.key(), &input.tags);
    backups.repository =
        backups.repository.in_turn(input.copy_repository.as_ref().filter(|_| input.snapshot.is_none()))?;
    let mut cold = backups.clone();
    cold.repository = cold.repository.without_cache();
    let all = cold.all()?;
    let snapshot = cold.snapshot(&all, input.snapshot.as_deref(), &input.paths)?;
    if input.snapshot.is_none() {
        cold.refuse_if_suspect(&snapshot)?;
    }
    let mut proof = Proof::default();
    let mut parts = Vec::new();
    let findings = match cold.items(&snapshot) {
        Ok(_) if snapshot.has_tag(INCOMPLETE_TAG) => Err(Error::failed("that night's backup failed in part")),
        Ok(everything) => {
            let mut items = select(everything.clone(), &input.paths, &input.volumes, &input.databases)?;
            proof.is_whole = everything.iter().all(|it| items.iter().any(|own| own.name == it.name));
            cold.locate(&all, &snapshot, &mut items, &[])
                .and_then(|()| try_all(&cold, &input.scratch, &input.data_only, &items, &mut parts))
        }
        Err(error) => Err(error),
    };
    let Some(findings) = findings.transpose() else {
        return backups.plan_test(&all, &snapshot, proof).map(|()| Proven::default());
    };
    backups.conclude_test(&all, &snapshot, proof, findings.context(format!("test restore of {}", input.name)))?;
    Ok(Proven { age: time::age(snapshot.age()), parts, snapshot: snapshot.id, time: snapshot.time })
}

/// Tries one item after the other, so that only one needs room. Returns `None` in a plan.
pub(crate) fn try_all(
    backups: &Backups<'_>,
    scratch: &str,
    data_only: &[String],
    items: &[Item],
    parts: &mut Vec<Part>,
) -> Result<Option<Findings>> {
    let host = Site { kit: PROVE, reads: vec!["elsewhere".to_owned()], ..backups.host() };
    let free = host.lines(call(&backups.key.name, "look_free").arg(scratch))?.concat().parse::<u64>();
    let free = free.ok().context("the free room can't be read")?;
    let (mut jobs, mut due) = (Vec::new(), Vec::new());
    for (item, saved) in items.iter().zip(backups.saved_amounts(items)?) {
        let is_loaded = item.kind == "database" && !data_only.contains(&item.name);
        let fits = saved.room().saturating_mul(if is_loaded { 3 } else { 1 }) <= free - free / 10;
        let job = if fits {
            call(&backups.key.name, "try_files").arg(scratch)
        } else {
            call(&backups.key.name, "read_through")
        };
        let load = if fits && is_loaded { Job::new("try_database").arg(&item.name) } else { Job::default() };
        jobs.push(job.arg(&item.snapshot.id).arg(&item.place).and(load));
        due.push((item, saved, fits, is_loaded));
    }
    let night = items
        .iter()
        .map(|item| &item.snapshot)
        .min_by_key(|it| it.seconds())
        .context("the backup has nothing in it")?;
    let batch = backups.site.in_order().long_change(
        format!("make a test restore of {}, from {}", backups.key.name, night.said()),
        PROVE,
        &jobs,
    )?;
    let Some(results) = batch.with(|change| change.repeats().alters([backups.facet()])).run()? else { return Ok(None) };

    let mut findings = Findings::new();
    for ((item, saved, fits, is_loaded), ended) in due.into_iter().zip(results) {
        ensure!(ended.code == 0, "{}: {}", item.said(), restic_error(&ended));
        if fits {
            let arrived = Amount::parse_all(ended.lines.get(..1).unwrap_or_default(), 1)?[0];
            ensure!(arrived == saved, "of {}, {arrived} came back, and the snapshot has {saved}", item.said());
        }
        let (finding, inside) = match (fits, is_loaded) {
            (true, true) => loaded(item, &ended)?,
            (false, true) => {
                (Finding::Skipped("`scratch` lacks the room. Name another, or add it to `data_only`".to_owned()), None)
            }
            (false, false) => (Finding::FilesOnly("`scratch` lacks the room, so they were only read".to_owned()), None),
            _ if item.kind == "database" => {
                (Finding::FilesOnly("`data_only` says so".to_owned()), Some("not loaded".to_owned()))
            }
            _ => (Finding::Verified, None),
        };
        findings.push((item.said(), finding));
        parts.push(Part { name: item.name.clone(), size: saved.bytes, files: saved.files, inside });
    }
    Ok(Some(findings))
}

/// Reads the result of `try_database`.
fn loaded(item: &Item, ended: &Ended) -> Result<(Finding, Option<String>)> {
    let lines = &ended.lines[1..];
    if let Some(why) = lines.iter().find_map(|line| line.strip_prefix("skipped ")) {
        let why = format!("no server for a test starts here ({why}). Install one, or add it to `data_only`");
        return Ok((Finding::Skipped(why), None));
    }
    let found = Measure { tables: read_tables(lines)?, ..Measure::default() };
    if let Some(Verdict::Suspect(why)) = item.expected.as_ref().map(|saved| loss::of_rows(saved, &found)) {
        fail!("the copy of {} {why}", item.said());
    }
    let tables = found.tables;
    let rows = tables.values().fold(0, |sum: u64, rows| sum.saturating_add(*rows));
    let inside = match item.name.split(':').next() {
        Some("redis") => format!("{rows} keys read"),
        Some("sqlite") => format!("{} tables with {rows} rows", tables.len()),
        _ => format!("{} tables with {rows} rows, loaded", tables.len()),
    };
    Ok((Finding::Verified, Some(inside)))
}
