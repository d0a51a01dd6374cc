//! The backups of Docker hosts in a repository.

use std::collections::BTreeSet;

pub(crate) use runbook_backup_core::repository::{Key, Repository, restic_error};
pub(crate) use runbook_backup_core::snapshots::{
    CATCHES_UP_TAG, CHANGES_TAG, INCOMPLETE_TAG, QUIET_TAG, Snapshot, Snapshots, changes_host,
};
pub(crate) use runbook_backup_core::time::now as seconds_now;
pub(crate) use runbook_backup_core::wanted_with_key;
use runbook_backup_core::{STACK_LIST, proof};
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, LeftOut, data_folder, legacy};
use crate::jobs::{Job, kit};
use crate::words::list;

/// The tags of a snapshot with a catalog.
pub(crate) const TAGS: [&str; 2] = ["runbook", "compose"];

/// The name of the catalog's file.
pub(crate) const CATALOG: &str = "catalog.json";

/// The tag of a snapshot that belongs to a night: with the data of a stopped stack, an image, or late changes.
pub(crate) const PART_TAG: &str = "compose-part";

/// The start of a tag of a night's changes, which names a container whose files couldn't be caught up on.
pub(crate) const TORN_TAG: &str = "torn=";

pub(crate) fn has_catalog(snapshot: &Snapshot) -> bool {
    TAGS.iter().all(|tag| snapshot.has_tag(tag))
}

/// True if a Docker host can be restored from it.
fn is_backup(snapshot: &Snapshot) -> bool {
    has_catalog(snapshot) || snapshot.paths == [STACK_LIST] && snapshot.has_tag(TAGS[0])
}

/// Returns the backups of a Docker host, the oldest first.
pub(crate) fn backups<'s>(all: &'s Snapshots, name: &'s str) -> impl DoubleEndedIterator<Item = &'s Snapshot> {
    all.0.iter().filter(move |snapshot| snapshot.host == name && is_backup(snapshot))
}

/// Returns the last backup whose time or id begins with `night`.
pub(crate) fn choose<'s>(all: &'s Snapshots, name: &'s str, night: &str) -> Result<&'s Snapshot> {
    let night = night.trim().to_ascii_lowercase();
    let time = night.replace([' ', 't'], "T");
    let is_meant = |it: &&Snapshot| match night.contains('-') {
        true => it.time.starts_with(&time),
        false => it.is(&night),
    };
    if let Some(last) = backups(all, name).next_back().filter(|it| night.is_empty() && all.was_cut_off(it))
        && let Some(before) = backups(all, name).rfind(|it| !all.was_cut_off(it))
    {
        warn!(
            "the backup of {} was cut off, so its files may be torn. It's only taken if `night` names it",
            last.minute()
        );
        return Ok(before);
    }
    if let Some(found) = backups(all, name).rfind(is_meant) {
        return Ok(found);
    }
    let nights: Vec<String> = backups(all, name).rev().take(10).map(Snapshot::minute).collect();
    ensure!(nights.is_empty(), "{name} has no backup of {night}. Its latest ones are of {}", list(&nights));
    let hosts: BTreeSet<&str> = all.0.iter().filter(|it| is_backup(it)).map(|it| it.host.as_str()).collect();
    ensure!(
        hosts.is_empty(),
        "the repository has no backup of {name}, but of {}. If the host had another name, give that as `saved_as`",
        list(hosts)
    );
    let others = all.0.iter().filter(|snapshot| !snapshot.has_tag(proof::TAG));
    let others: BTreeSet<&str> = others.map(|snapshot| snapshot.host.as_str()).collect();
    ensure!(!others.is_empty(), "the repository is empty: compose-save has never saved {name} there");
    fail!(
        "the repository has snapshots of {}, but compose-save didn't make them, so they don't say which stacks there \
             were. `runbook inspect REPOSITORY` shows what is in them, and writes a runbook that brings it back",
        list(others)
    )
}

/// Reads the catalog of a backup.
pub(crate) fn read_catalog(repository: &Repository<'_>, backup: &Snapshot, all: &Snapshots) -> Result<Catalog> {
    let list = || Job::new("look_in_snapshot").arg(&backup.id).arg(legacy::LIST);
    let text =
        repository.site.lines(if has_catalog(backup) { repository.file_job(&backup.id, CATALOG) } else { list() });
    let text = text.context(format!("reading the backup of {}", backup.minute()))?.join("\n");
    if has_catalog(backup) { Catalog::parse(&text, &backup.id) } else { old_catalog(repository, &text, backup, all) }
}

fn old_catalog(repository: &Repository<'_>, list: &str, backup: &Snapshot, all: &Snapshots) -> Result<Catalog> {
    let stacks: Vec<legacy::Listed> = serde_json::from_str(list).context("reading the list of stacks")?;
    // The list was saved after its stacks. A later run may have saved some of them, and then broken off.
    let is_latest = backups(all, &backup.host).rfind(|it| !has_catalog(it)) == Some(backup);
    let until_then = all.0.iter().take_while(|snapshot| is_latest || snapshot.id != backup.id);
    let mut catalog = legacy::empty_catalog();
    let mut saved = Vec::new();
    for stack in &stacks {
        let name = format!("{}.{}", repository.key.name, stack.project);
        match until_then.clone().filter(|it| it.host == name && it.has_tag(TAGS[0])).last() {
            Some(snapshot) => saved.push((stack, snapshot, format!("{}/manifest", data_folder(&name)))),
            None => {
                let what = format!("the stack {}", stack.project);
                catalog.left_out.push(LeftOut::lost(what, "it's in the list, but has no snapshot", &stack.project));
            }
        }
    }
    let jobs = saved.iter().map(|(_, snapshot, path)| Job::new("look_in_snapshot").arg(&snapshot.id).arg(path));
    for ((stack, snapshot, _), manifest) in saved.iter().zip(repository.site.look(kit::DOCKER, &Vec::from_iter(jobs))?)
    {
        let manifest = manifest.ok().context(format!("reading the backup of {}", stack.project))?;
        legacy::add_stack(&mut catalog, stack, &snapshot.id, &manifest);
    }
    catalog.check()?;
    Ok(catalog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::run_here;

    fn snapshots(all: &[(&str, &str, &str, &[&str])]) -> Snapshots {
        // A path may look like anything.
        let snapshot = |(id, time, host, tags): &(&str, &str, &str, &[&str])| json!({ "time": time, "paths": ["/\"id\":\"x\""], "hostname": host, "tags": tags, "id": id, "short_id": "0" });
        let restic = format!("restic() {{ printf '%s\\n' '{}'; }}", Value::from_iter(all.iter().map(snapshot)));
        Snapshots::parse(&run_here("look", &restic, &[Repository::snapshots_job()]).remove(0).ok().unwrap(), 0).unwrap()
    }

    #[test]
    fn a_night_is_a_date_a_time_or_an_id() {
        let all = snapshots(&[
            ("cc", "2026-12-24T22:00:00+01:00", "nas", &TAGS),
            ("aa", "2026-12-23T03:00:00+01:00", "nas", &TAGS),
            ("bb", "2026-12-24T03:00:00+01:00", "nas", &TAGS),
            ("dd", "2026-12-25T03:00:00+01:00", "nas", &["runbook"]),
        ]);
        let chosen = |night| choose(&all, "nas", night).map(|snapshot| snapshot.id.clone());
        assert_eq!(
            ["", "2026-12-24", " 2026-12-24 03:00", "2026-12-24t03", "AA"].map(|it| chosen(it).unwrap()),
            ["cc", "cc", "bb", "bb", "aa"]
        );
        assert!(
            chosen("2026-12-25")
                .unwrap_err()
                .message()
                .ends_with("2026-12-24 22:00, 2026-12-24 03:00, 2026-12-23 03:00")
        );
        assert!(choose(&all, "new", "").unwrap_err().message().contains("but of nas"));
    }

    #[test]
    fn the_snapshots_of_others_are_named_as_such() {
        let all = snapshots(&[("aa", "2026-12-23T03:00:00Z", "nas", &[])]);
        let error = choose(&all, "new", "").unwrap_err();
        for part in ["snapshots of nas", "compose-save didn't make them", "`runbook inspect REPOSITORY`"] {
            assert!(error.message().contains(part), "{error:?}");
        }
        assert!(choose(&snapshots(&[]), "nas", "").unwrap_err().message().contains("is empty"));
    }
}
