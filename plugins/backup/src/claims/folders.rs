//! `lost-folders`: the folders of PVCs that a node has to get back before a restored datastore starts their apps.

use runbook_backup_core::claim::item_key;
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::history::{self, Backup};
use super::nodes::Folder;
use crate::repository::seconds_now;
use crate::store::{Login, Store};

/// The inputs of `lost-folders`.
#[derive(Input)]
pub(crate) struct FoldersInput {
    #[input(flatten)]
    login: Login,
    /// The names of all hosts of the recovery. The PVCs of other nodes are named in a warning.
    hosts: Vec<String>,
    /// The output `time` of `datastore/fetch`. The PVCs that the cluster had then count. By default, those of the last night.
    time: Option<i64>,
}

/// The outputs of `lost-folders`.
#[derive(Default, Output)]
pub(crate) struct Lost {
    /// The folders that are missing or empty. Each has `path`, the backup's `name` and `snapshot`, and a `key` for `for_each`.
    folders: Vec<Value>,
}

pub(crate) fn converge(input: FoldersInput) -> Result<Lost> {
    let machine = Machine::target("host")?;
    let store = Store { machine: &machine, login: &input.login };
    let snapshots = store.snapshots()?.0;
    let (saved, mut backups) = (history::of(&snapshots), Vec::new());
    for (key, history) in &saved {
        let good = Vec::from_iter(history::last_good(history).map(|it| it.id.as_str()));
        backups.push(Backup::open(store, key, history, &good)?);
    }
    // A cluster that was made anew may have been saved since, with other PVCs.
    let then = input.time.unwrap_or_else(seconds_now);
    let records = backups.iter().filter_map(|it| Some((it.snapshot.seconds().abs_diff(then), it.record.as_ref()?)));
    let claims = records.min_by_key(|(distance, _)| *distance).map(|(_, it)| it.all_claims.as_slice());

    let (mut lost, mut others) = (Lost::default(), Vec::new());
    for key in claims.unwrap_or_default() {
        let found = backups.iter().find(|it| it.key == key).and_then(|it| Some((it.snapshot, it.record.as_ref()?)));
        let Some((snapshot, record)) = found.filter(|(_, it)| !it.path.is_empty() && input.hosts.contains(&it.node))
        else {
            others.push(key);
            continue;
        };
        let folder = Folder { machine: &machine, path: record.path.clone() };
        if record.node == machine.name() && !(folder.exists()? && folder.has_data()?) {
            let (key, name) = (item_key(&snapshot.host), &snapshot.host);
            lost.folders.push(json!({ "key": key, "path": folder.path, "name": name, "snapshot": snapshot.id }));
        }
    }
    if input.hosts.first() == Some(&machine.name()) && !others.is_empty() {
        warn!(
            "this recovery doesn't restore {}, whose data are on other machines or have no backup. If they are lost, run \
             claims-restore.toml",
            list(others)
        );
    }
    lost.folders.sort_by_key(|folder| folder["path"].as_str().map(str::len));
    Ok(lost)
}
