//! `prune`: removes the old snapshots that `save` has made.

use runbook_restic::claim::SUSPECT_TAG;
use runbook_restic::proof::{self, Marker};
use runbook_restic::retention::{Backup, CONSEQUENCE, Moment, Policy, spent_markers};
use runbook_restic::{STACK_LIST, Trouble};
use runbook_sdk::prelude::*;

use crate::holds;
use crate::inputs::Prune;
use crate::repository::{self, Repository, Snapshot, data_folder, seconds_now};

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Pruned {
    /// The times of the backups that were removed.
    removed: Vec<String>,
    /// The times of the backups that are left.
    kept: Vec<String>,
}

pub(crate) fn converge(input: Prune) -> Result<Pruned> {
    let policy: Policy = input.keep.parse().map_err(|why| Error::invalid(format!("keep: {why}")))?;
    let machine = Machine::target("host")?;
    let repository = Repository { machine: &machine, key: input.key() };
    let name = &input.name;
    let expects_backup = repository.is_about_to_change()?;
    let all = list(&repository)?;
    if let Some(host) = old_docker_host(&all, name) {
        warn!("nothing is removed: {name} may be a stack in the backups that an old compose-save has made of {host}");
        let kept = all.iter().filter(|it| it.hostname == *name).map(Snapshot::minute).collect();
        return Ok(Pruned { removed: Vec::new(), kept });
    }
    let own: Vec<&Snapshot> = all.iter().filter(|it| is_own(it, name, repository.key.tags)).collect();
    ensure!(expects_backup || !own.is_empty(), "backup/save has made no snapshot of {name}: look at `name` and `tags`");

    let backups = Vec::from_iter(own.iter().map(|it| Backup {
        id: &it.id,
        time: &it.time,
        is_complete: !it.has_tag(SUSPECT_TAG),
    }));
    let markers = all.iter().filter(|it| it.hostname == proof::host(name));
    let markers: Vec<Marker> = markers.filter_map(|it| Marker::read(&it.id, &it.time, &it.tags)).collect();
    let mut expired = policy.expired(&backups, &markers, Moment { now: seconds_now(), expects_backup });
    for backup in own.iter().filter(|it| expired.proven.contains(it.id.as_str())) {
        info!("the backup of {} stays: it has the last test restore", backup.minute());
    }
    for (backup, reason) in holds::of(&own) {
        if expired.removable.remove(backup.id.as_str()) {
            info!("the backup of {} stays: it {reason}", backup.minute());
        }
    }
    let times = |is_removed: bool| -> Vec<String> {
        own.iter().filter(|it| expired.removable.contains(it.id.as_str()) == is_removed).map(|it| it.minute()).collect()
    };
    let pruned = Pruned { removed: times(true), kept: times(false) };
    if pruned.removed.is_empty() {
        return match expects_backup {
            true => Err(Error::unknown("no backup has expired today, but earlier steps change the repository")),
            false => Ok(pruned),
        };
    }

    let remaining = Vec::from_iter(all.iter().map(|it| it.id.as_str()).filter(|id| !expired.removable.contains(id)));
    let ids: Vec<&str> = expired.removable.iter().copied().chain(spent_markers(&markers, &remaining)).collect();
    let are_gone = repository.snapshots_script("are-gone").args(ids.iter().copied()).reads(["elsewhere"]);
    let backups = if pruned.removed.len() == 1 { "backup" } else { "backups" };
    let summary = format!("remove {} {backups} of {name}: {}", pruned.removed.len(), pruned.removed.join(", "));
    let forget = repository.snapshots_script("forget").args(ids).follow().change(summary).done_when(are_gone);
    if let Outcome::Done(output) = forget.irreversible(CONSEQUENCE).alters([repository.facet()]).run_unjudged()? {
        repository::check(&output, &format!("removing old backups of {name}"))?;
    }
    Ok(pruned)
}

/// Lists today's snapshots of the name, of its markers, and of the Docker hosts whose stack it could be.
fn list(repository: &Repository<'_>) -> Result<Vec<Snapshot>> {
    let name = repository.key.name;
    let prefixes = name.match_indices('.').map(|(at, _)| name[..at].to_owned());
    let hosts = prefixes.chain([name.to_owned(), proof::host(name)]).map(|host| format!("--host={host}"));
    let look = repository.snapshots_script("list").args(hosts).reads(["elsewhere"]).timeout(Period::minutes(10));
    let output = look.observe()?;
    if !output.success() {
        let said = output.stderr_text();
        let trouble = Trouble::of(output.code(), &said);
        if (trouble == Trouble::Missing || output.code() == Some(127)) && repository.is_about_to_change()? {
            return Err(Error::unknown("the repository doesn't open yet"));
        }
        fail!("{}", trouble.explain(&repository.machine.name(), &said));
    }
    Snapshot::parse_all(&output)
}

/// True if `save` has made it under this name. `compose/save` uses the same folder, and so did its first version.
fn is_own(snapshot: &Snapshot, name: &str, tags: &[String]) -> bool {
    let is_of_compose = snapshot.has_tag("compose") || snapshot.paths.iter().any(|path| path == STACK_LIST);
    let has_tags = tags.iter().all(|tag| snapshot.has_tag(tag));
    snapshot.hostname == name && has_tags && snapshot.paths.contains(&data_folder(name)) && !is_of_compose
}

/// Returns the Docker host whose old backups may refer to the snapshots of `name`, which they call HOST.STACK.
fn old_docker_host<'s>(all: &'s [Snapshot], name: &str) -> Option<&'s str> {
    let mut hosts =
        all.iter().filter(|it| it.paths.iter().any(|path| path == STACK_LIST)).map(|it| it.hostname.as_str());
    hosts.find(|host| name.strip_prefix(host).is_some_and(|rest| rest.starts_with('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(host: &str, tags: &[&str], paths: &[&str]) -> Snapshot {
        serde_json::from_value(json!({ "id": "a", "time": "", "hostname": host, "tags": tags, "paths": paths }))
            .unwrap()
    }

    #[test]
    fn only_the_snapshots_of_save_are_ours() {
        let data = data_folder("nas");
        let is_own = |host, tags, paths| is_own(&snapshot(host, tags, paths), "nas", &["runbook".to_owned()]);
        let (ours, old) = (["/srv", data.as_str()], [STACK_LIST, data.as_str()]);
        assert!(is_own("nas", &["runbook"], &ours));
        assert!(!is_own("attic", &["runbook"], &ours) && !is_own("nas", &[], &ours));
        assert!(!is_own("nas", &["runbook"], &["/srv"]) && !is_own("nas", &["runbook"], &old));
        assert!(!is_own("nas", &["runbook", "compose"], &ours));
    }

    #[test]
    fn the_stacks_of_old_compose_backups_are_recognised() {
        let all = [snapshot("nas", &["runbook"], &[STACK_LIST]), snapshot("media", &["runbook"], &["/srv"])];
        assert_eq!(
            ["nas.photos", "nas2.a", "media.photos"].map(|it| old_docker_host(&all, it)),
            [Some("nas"), None, None]
        );
    }
}
