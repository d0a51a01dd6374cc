//! Compares data that have gone back to an earlier night with that night. Otherwise, a rollback would look like a loss.

use runbook_backup_core::ledger::{Item, Ledger};
use runbook_backup_core::measure::Source;
use runbook_sdk::prelude::*;

use crate::repository::{Repository, Snapshots, backups, read_catalog};

/// Gives each item that was restored since its good copy the record of the night that it came from. The later copy is kept.
pub(super) fn follow(repository: &Repository<'_>, all: &Snapshots, items: &[Item], ledger: &mut Ledger) -> Result<()> {
    // A new machine may have got an older night by accident, as from a second copy that lags.
    let is_restored = |item: &&Item| {
        let (now, Some(record)) = (&item.origin, ledger.items.get(&item.name)) else { return false };
        let before = &record.measure.origin;
        now.machine == before.machine
            && now.restored != before.restored
            && !before.former_restores.contains(&now.restored)
    };
    let restored = Vec::from_iter(items.iter().filter(is_restored));
    for night in backups(all, &repository.key.name) {
        let is_from_it = |item: &Item| snapshot_of(item).is_some_and(|id| night.is(id));
        // The note of a server names no night. It goes back with its stack.
        let is_with_its_stack = |item: &Item| {
            matches!(item.source, Source::Database(..))
                && snapshot_of(item).is_none()
                && restored.iter().any(|it| is_from_it(it) && !it.groups.is_disjoint(&item.groups))
        };
        let own = restored.iter().filter(|it| is_from_it(it) || is_with_its_stack(it));
        let own = own.filter_map(|it| Some((&it.name, all.find(ledger.items.get(&it.name)?.good.as_ref()?)?)));
        let own = Vec::from_iter(own.filter(|(_, good)| good.id != night.id));
        if own.is_empty() {
            continue;
        }
        let mut earlier = match read_catalog(repository, night, all) {
            Err(error) if error.kind() == Kind::Failed => continue,
            read => read?.ledger.inherited(night, all),
        };
        for (name, good) in own {
            let record = earlier.items.remove(name).filter(|it| it.good.as_deref() == Some(night.lasting_id()));
            let Some((mut record, later)) = record.zip(ledger.items.get_mut(name)) else { continue };
            (record.measure.origin, record.suspect_copies) =
                (later.measure.origin.clone(), later.suspect_copies.clone());
            record.go_back_from(std::mem::take(later), good);
            *later = record;
        }
    }
    Ok(())
}

/// Returns the snapshot in the stamp of a restored place: "LINE:SNAPSHOT:INODE:TIME".
fn snapshot_of(item: &Item) -> Option<&str> {
    let (_, stamp) = item.origin.restored.split_once(':')?;
    stamp.split_once(':').map(|(id, _)| id).filter(|id| !id.is_empty())
}
