//! Judges a backup for `runbook ready`.

pub(crate) use runbook_backup_core::check::Check;
use runbook_backup_core::retention::CLOCK_SKEW;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::Wanted;
use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::shell::Job;
use crate::survey::Contents;
use crate::words::list;

pub(super) fn checks(backup: &Backup<'_>, chosen: &[&Snapshot], wanted: &Wanted) -> Result<Vec<Check>> {
    let (now, mut checks) = (time::now(), Vec::new());
    let contents = Contents::list(backup, &wanted.name, chosen)?;
    let items = wanted.selection.items(chosen)?;
    for snapshot in chosen
        .iter()
        .filter(|it| !it.is_add_on() && (items.is_empty() || items.iter().any(|item| item.snapshot == **it)))
    {
        let age = now - snapshot.time;
        let age_in_words =
            if age < -CLOCK_SKEW { "from the future".to_owned() } else { format!("{} old", time::age(age)) };
        let check = Check::new(format!("series {}", snapshot.series), format!("the last backup is {age_in_words}"), "");
        checks.push(check.of_backup(&wanted.name, age));
        for series in contents.series.iter().filter(|it| it.snapshot == *snapshot) {
            let alarms = wanted.expected.alarms(backup, &wanted.name, series, &|_| true)?.into_iter();
            checks.extend(alarms.map(|it| Check::new("suspect data", it, "restore them, or give the step `accept`")));
        }
    }

    let note = backup.shell.without_keys().look(Job::of("look_state", [crate::prove::note(&wanted.name)]))?;
    let (what, advice) = ("test restore", "run the test restore that `runbook inspect` has written");
    checks.push(match note.trim().parse::<i64>().map(|time| now - time) {
        Ok(age) => {
            Check { test_age: Some(age), ..Check::new(what, format!("of a backup that is {} old", time::age(age)), "") }
        }
        Err(_) if note.trim() == crate::prove::FAILED => Check::missing(what, "the last one has failed", advice),
        Err(_) => Check::new(what, "none on this host yet", advice),
    });

    let again = "write the runbook again, with `runbook inspect`";
    let newer = backup.passed_over(&wanted.name, &wanted.access.snapshot)?;
    checks.extend(newer.map(|newer| Check::new("runbook", format!("it {newer}"), again)));
    match wanted.selection.missed(&contents.series, chosen) {
        Err(error) => checks.push(Check::missing("runbook", error.message(), again)),
        Ok(new) if new.is_empty() || wanted.selection.is_empty() => {}
        Ok(new) => checks.push(Check::new("runbook", format!("it doesn't restore {}", list(new)), again)),
    }
    if backup.catalog.has_key_file && !wanted.access.has_key() {
        let advice = "keep the output of `borg key export` elsewhere, and give it as `key`";
        checks.push(Check::new("key", "it is only on this host, and not in the repository", advice));
    }

    checks.extend(wanted.notes.iter().map(|note| Check::new("backup", note, "")));
    if !wanted.access.by_contents {
        checks.push(Check::new("runbook", "it doesn't check the mounts and logins of its stacks", again));
    }
    Ok(checks)
}
