//! Describes a PVC to the backup core, which compares it with its last good copy.

use runbook_backup_core::claim::{COPIES, RESTORED_AT};
use runbook_backup_core::jobs::Site;
use runbook_backup_core::ledger::{Item, Record};
use runbook_backup_core::measure::{self, Origin, Source, is_transient};
use runbook_backup_core::paths::is_below;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::history;
use super::record::{self, text};
use crate::repository::Snapshot;
use crate::shell::{USERS, call};
use crate::store::Store;

/// True for the copy of a PVC, whose files are made anew each night.
pub(super) fn is_copy(folder: &str) -> bool {
    is_below(folder, COPIES)
}

/// Returns the PVC with the time at which its folder was last restored. A cluster's recovery does that before it could
/// mark the PVC.
pub(super) fn with_last_restore(machine: &Machine, live: &Value, folder: &str) -> Result<Value> {
    let stamp = call(&record::key(live).replace('/', "."), "look_restore_stamp").arg(folder);
    let stamp = Site { reads: vec!["backup".to_owned()], ..Site::new(machine, USERS) }.lines(stamp).if_known()?;
    let time = stamp.unwrap_or_default().concat().rsplit(':').next().and_then(|time| time.parse::<i64>().ok());
    let mut live = live.clone();
    if let Some(time) = time.max(record::restored_at(&live)) {
        live["metadata"]["annotations"][RESTORED_AT] = json!(time.to_string());
    }
    Ok(live)
}

/// Returns the item for a PVC whose data are in `folder`.
pub(super) fn item(live: &Value, folder: &str) -> Item {
    let restored = format!("{} {}", text(live, "/metadata/uid"), record::restored_at(live).unwrap_or_default());
    Item {
        name: record::key(live),
        groups: [].into(),
        source: Source::Files(folder.to_owned(), Vec::new()),
        is_transient: is_transient(record::name(live).trim_end_matches("-pvc")),
        origin: Origin { is_volume: !is_copy(folder), restored, ..Origin::default() },
    }
}

/// Makes a comparison ignore the machine and the disk, which say nothing about a copy or a recovered node.
pub(super) fn forget_place(record: &mut Record) {
    let Origin { is_volume, restored, former_restores, .. } = std::mem::take(&mut record.measure.origin);
    record.measure.origin = Origin { is_volume, restored, former_restores, ..Origin::default() };
}

/// Returns the record of a snapshot's own files, for a comparison with the PVC `live`.
pub(super) fn record_of(store: Store<'_>, snapshot: &Snapshot, live: &Value) -> Result<Record> {
    let (backups, folder) = (store.backups(&snapshot.host), history::folder(snapshot).context("it has no folder")?);
    let mut record = match backups.ledger(snapshot)?.items.remove(folder) {
        Some(record) if record.good.is_none() && !snapshot.may_lack_data() => record,
        other => {
            let measure = measure::of_snapshot(&backups.site, snapshot, &[folder])?.pop().unwrap_or_default();
            Record { measure, good: None, suspect: None, ..other.unwrap_or_default() }
        }
    };
    if !record.measure.origin.is_volume {
        forget_place(&mut record);
    }
    // A restore and a migration make all files anew, and so do some apps when they are stopped for the copy.
    let filled = time::parse(text(live, "/metadata/creationTimestamp")).max(record::restored_at(live));
    let born_by = filled.max((snapshot.age() >= 0).then(|| snapshot.seconds())).unwrap_or_default();
    record.measure.sample.iter_mut().for_each(|file| file.birth = file.birth.max(born_by));
    Ok(record)
}
