//! `prune`: removes the old backups of a Docker host, with the snapshots that only they need.

use std::collections::BTreeSet;

use runbook_backup_core::retention::{Moment, Policy, spent_markers};
use runbook_sdk::prelude::*;

use crate::catalog::Catalog;
use crate::jobs::{Job, Site, kit};
use crate::repository::{
    CATALOG, CHANGES_TAG, PART_TAG, Repository, Snapshot, Snapshots, backups, choose, has_catalog, restic_error,
    seconds_now, wanted_with_key,
};
use crate::words::{count, list};

/// The number of catalogs that are read side by side. Each restic holds the repository's index in memory.
const AT_A_TIME: usize = 4;

wanted_with_key! {
    /// The backups to keep, such as "7 daily, 4 weekly, 12 monthly". There are also last, hourly and yearly.
    keep: String,
    /// Removes nothing unless the repository's disk is full, as is wise after a failed backup.
    #[input(default = false)]
    only_if_full: bool,
}

/// The outputs of the step.
#[derive(Default, Output)]
pub(crate) struct Pruned {
    /// The times of the backups that were removed.
    removed: Vec<String>,
    /// The times of the backups that are left.
    kept: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Pruned> {
    let mut policy: Policy = wanted.keep.parse().map_err(|why| Error::invalid(format!("keep: {why}")))?;
    let machine = Machine::target("host")?;
    let (host, is_outdated) = Site::even_in_a_plan(&machine, kit::RESTIC)?;
    let repository = Repository::new(&host, wanted.key());
    let name = &wanted.name;
    if wanted.only_if_full && !repository.is_full()? {
        return Ok(Pruned::default());
    }
    if repository.may_be_on_sftp() && !wanted.only_if_full {
        policy.keep_a_spare();
    }
    let expects_backup = repository.is_about_to_change()?;
    let [listed] = repository.site.look_with(kit::RESTIC, [Repository::snapshots_job()])?;
    if expects_backup && repository.snapshots_if_any(&listed)?.is_none() {
        return Err(Error::unknown("the repository doesn't exist yet"));
    }
    let all = repository.snapshots(&listed)?;
    if !expects_backup {
        // A misspelt name must not look like a tidy repository.
        choose(&all, name, "")?;
    }

    let own: Vec<&Snapshot> = backups(&all, name).filter(|it| has_catalog(it)).collect();
    let markers = all.markers(name);
    let mut expired = policy.removable(&own, &own, &markers, Moment { now: seconds_now(), expects_backup });
    if let Some(newest) = own.last().filter(|it| expired.contains(it.id.as_str())) {
        // Only in a plan: the backup that is to come needs the same earlier nights as the one that it replaces.
        let needed = references(&repository, &[*newest])?.pop().and_then(Result::ok).unwrap_or_default();
        expired.retain(|id| *id == newest.id || !needed.iter().any(|it| all.find(it).is_some_and(|it| it.id == *id)));
    }
    let Removal { backups: old, parts } =
        Removal::find(&all, name, &expired, |backups| references(&repository, backups))?;
    for backup in own.iter().filter(|it| !old.contains(it)) {
        if expired.contains(backup.id.as_str()) {
            info!("the backup of {} stays: a later one takes data from it", backup.minute());
        }
    }

    let removed: Vec<String> = old.iter().map(|it| it.minute()).collect();
    let kept = backups(&all, name).filter(|it| !old.contains(it)).map(Snapshot::minute).collect();
    if old.is_empty() {
        return match is_outdated {
            true => Err(Error::unknown("no backup has expired today, but earlier steps change the host")),
            false => Ok(Pruned { removed, kept }),
        };
    }
    // Its backups may lack volumes that the earlier ones have.
    if !runbook_backup_core::is_current(
        &machine.cmd(["restic", "version"]).privileged().reads(["elsewhere"]).observe()?.ok()?.text(),
    ) {
        warn!("nothing is removed, since {}", runbook_backup_core::TOO_OLD);
        return Ok(Pruned { removed: Vec::new(), kept: backups(&all, name).map(Snapshot::minute).collect() });
    }
    let mut ids: Vec<&str> = old.iter().chain(&parts).map(|it| it.id.as_str()).collect();
    let remaining: Vec<&str> = all.0.iter().map(|it| it.id.as_str()).filter(|id| !ids.contains(id)).collect();
    ids.extend(spent_markers(&markers, &remaining));
    repository.forget(format!("remove {} of {name}: {}", count(old.len(), "backup"), list(&removed)), &ids)?;
    Ok(Pruned { removed, kept })
}

/// The ids of the snapshots that a catalog refers to. Older versions of restic have given short ones.
type References = BTreeSet<String>;

/// Returns a result for each backup. The last one's catalog is always read, so that damage stops the pruning.
fn references(repository: &Repository<'_>, backups: &[&Snapshot]) -> Result<Vec<Result<References>>> {
    let mut all = Vec::from_iter(backups.iter().map(|it| Ok(it.needs().unwrap_or_default())));
    let unknown = backups.iter().enumerate().filter(|(at, it)| it.needs().is_none() || at + 1 == backups.len());
    for some in Vec::from_iter(unknown).chunks(AT_A_TIME) {
        let jobs: Vec<Job> = some.iter().map(|(_, backup)| repository.file_job(&backup.id, CATALOG)).collect();
        for ((at, backup), ended) in some.iter().zip(repository.site.look(kit::RESTIC, &jobs)?) {
            let catalog = match ended.code {
                0 => Catalog::parse(&ended.lines.join("\n"), &backup.id),
                _ => Err(Error::failed(restic_error(&ended))),
            };
            all[*at] = catalog.map(|mut it| it.stored_mut().map(|stored| stored.snapshot.clone()).collect());
        }
    }
    Ok(all)
}

/// The snapshots to remove.
#[derive(Debug, Default)]
struct Removal<'s> {
    backups: Vec<&'s Snapshot>,
    parts: Vec<&'s Snapshot>,
}

impl<'s> Removal<'s> {
    /// Finds the expired backups that no remaining one needs, and the parts that only they need.
    fn find(
        all: &'s Snapshots,
        name: &'s str,
        expired: &BTreeSet<&str>,
        read: impl Fn(&[&Snapshot]) -> Result<Vec<Result<References>>>,
    ) -> Result<Self> {
        let is_in = |snapshot: &Snapshot, ids: &References| ids.iter().any(|id| snapshot.is(id));
        let own = backups(all, name).filter(|it| has_catalog(it));
        let (mut old, mut unread): (Vec<_>, Vec<_>) = own.partition(|it| expired.contains(it.id.as_str()));
        let mut needed = References::new();
        while !old.is_empty() && !unread.is_empty() {
            for (backup, ids) in unread.iter().zip(read(&unread)?) {
                let doing = format!("nothing is removed, since the backup of {} can't be read", backup.minute());
                needed.extend(ids.context(doing)?);
            }
            (unread, old) = old.into_iter().partition(|it| is_in(it, &needed));
        }

        let mut released = References::new();
        for (backup, ids) in old.iter().zip(read(&old)?) {
            match ids {
                Ok(ids) => released.extend(ids),
                Err(error) => {
                    warn!("the backup of {} can't be read, so its parts stay: {}", backup.minute(), error.message());
                }
            }
        }
        let prefix = format!("{name}.");
        let parts = all.0.iter().filter(|it| it.has_tag(PART_TAG) && it.host.starts_with(&prefix));
        let is_spent = |part: &&Snapshot| match part.values(CHANGES_TAG).next() {
            Some(night) => old.iter().any(|it| it.is(night)),
            None => is_in(part, &released) && !is_in(part, &needed),
        };
        Ok(Self { parts: parts.filter(is_spent).collect(), backups: old })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::TAGS;

    /// Returns the ids that are removed. Each catalog refers to the ids after its name, or is damaged if it has none.
    fn removed(catalogs: &[&str], expired: &[&str]) -> Result<String> {
        let backups = ["n1", "n2", "n3", "n4", "n5"].map(|id| Snapshot::of(id, "", "nas", &TAGS));
        let parts = ["p1-long", "p2-long", "p3-long", "p4-long"].map(|id| Snapshot::of(id, "", "nas.db", &[PART_TAG]));
        let others = [Snapshot::of("x1", "", "attic.db", &[PART_TAG]), Snapshot::of("x2", "", "nas.db", &["runbook"])];
        let all = Snapshots([&backups[..], &parts[..], &others[..]].concat());
        let catalog = |backup: &&Snapshot| {
            let line = catalogs.iter().find(|line| line.starts_with(&backup.id)).context("damaged")?;
            Ok(line.split(' ').map(str::to_owned).collect())
        };
        let expired = expired.iter().copied().collect();
        let removal = Removal::find(&all, "nas", &expired, |backups| Ok(backups.iter().map(catalog).collect()))?;
        Ok(list(removal.backups.iter().chain(&removal.parts).map(|it| &it.id)))
    }

    #[test]
    fn only_what_no_kept_catalog_needs_is_removed() {
        // No catalog has p4: the backup that it belongs to may be under way.
        let catalogs = ["n1 p1 p2 x1 x2", "n2 p2", "n3 n2", "n4 p3", "n5 n3"];
        assert_eq!(removed(&catalogs, &["n1", "n2", "n3", "n4"]).unwrap(), "n1, n4, p1-long, p3-long");
    }

    #[test]
    fn nothing_is_removed_if_a_kept_catalog_is_damaged() {
        let error = removed(&["n1", "n2", "n4", "n5 n3"], &["n1", "n2", "n3"]).unwrap_err();
        assert!(error.message().contains("nothing is removed"), "{error}");
        assert_eq!(removed(&[], &[]).unwrap(), "");
    }
}
