//! `prune`: removes the old snapshots that `save` has made.

use runbook_backup_core::STACK_LIST;
use runbook_backup_core::retention::{Moment, Policy, spent_markers};
use runbook_backup_core::words::{count, list};
use runbook_sdk::prelude::*;

use crate::holds;
use crate::inputs::Prune;
use crate::repository::{Backups, Snapshot, is_own, seconds_now};

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Pruned {
    /// The times of the backups that were removed.
    removed: Vec<String>,
    /// The times of the backups that are left.
    kept: Vec<String>,
}

pub(crate) fn converge(input: Prune) -> Result<Pruned> {
    let mut policy: Policy = input.keep.parse().map_err(|why| Error::invalid(format!("keep: {why}")))?;
    let machine = Machine::target("host")?;
    let mut repository = Backups::new(&machine, input.key(), &input.tags);
    repository.repository.site.reads = vec!["elsewhere".to_owned()];
    if input.only_if_full && !repository.is_full()? {
        return Ok(Pruned { removed: Vec::new(), kept: Vec::new() });
    }
    let name = &input.name;
    if repository.may_be_on_sftp() && !input.only_if_full {
        policy.keep_a_spare();
    }
    let expects_backup = repository.is_about_to_change()?;
    // It may be the name of a Docker host's stack.
    let [listed] =
        repository.site.look_at([repository.list_job().args(name.match_indices('.').map(|(at, _)| &name[..at]))])?;
    ensure!(expects_backup || listed.code != 127, "restic is missing on {}", machine.name());
    if expects_backup && repository.snapshots_if_any(&listed)?.is_none() {
        return Err(Error::unknown("the repository doesn't open yet"));
    }
    let snapshots = repository.snapshots(&listed)?;
    let (markers, all) = (snapshots.markers(name), snapshots.0);
    if let Some(host) = old_docker_host(&all, name) {
        warn!("nothing is removed: {name} may be a stack in the backups that an old compose-save has made of {host}");
        let kept = all.iter().filter(|it| it.host == *name).map(Snapshot::minute).collect();
        return Ok(Pruned { removed: Vec::new(), kept });
    }
    let nights = Vec::from_iter(all.iter().filter(|it| is_own(it, name)));
    let own = Vec::from_iter(nights.iter().copied().filter(|it| repository.has_tags(it)));
    ensure!(expects_backup || !own.is_empty(), "backup/save has made no snapshot of {name}: look at `name` and `tags`");

    let mut expired = policy.removable(&own, &nights, &markers, Moment { now: seconds_now(), expects_backup });
    for (backup, reason) in holds::of(&own) {
        if expired.remove(backup.id.as_str()) {
            info!("the backup of {} stays: it {reason}", backup.minute());
        }
    }
    let times = |is_removed: bool| -> Vec<String> {
        own.iter().filter(|it| expired.contains(it.id.as_str()) == is_removed).map(|it| it.minute()).collect()
    };
    let pruned = Pruned { removed: times(true), kept: times(false) };
    if pruned.removed.is_empty() {
        return match expects_backup {
            true => Err(Error::unknown("no backup has expired today, but earlier steps change the repository")),
            false => Ok(pruned),
        };
    }

    let remaining = Vec::from_iter(all.iter().map(|it| it.id.as_str()).filter(|id| !expired.contains(id)));
    let ids: Vec<&str> = expired.iter().copied().chain(spent_markers(&markers, &remaining)).collect();
    repository
        .forget(format!("remove {} of {name}: {}", count(expired.len(), "backup"), list(&pruned.removed)), &ids)?;
    Ok(pruned)
}

/// Returns the Docker host whose old backups may refer to the snapshots of `name`, which they call HOST.STACK.
fn old_docker_host<'s>(all: &'s [Snapshot], name: &str) -> Option<&'s str> {
    let mut hosts = all.iter().filter(|it| it.paths.iter().any(|path| path == STACK_LIST)).map(|it| it.host.as_str());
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
        let data = crate::repository::data_folder("nas");
        let is_own = |host, tags, paths| is_own(&snapshot(host, tags, paths), "nas");
        let (ours, old) = (["/srv", data.as_str()], [STACK_LIST, data.as_str()]);
        assert!(is_own("nas", &["runbook"], &ours));
        assert!(!is_own("attic", &["runbook"], &ours));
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
