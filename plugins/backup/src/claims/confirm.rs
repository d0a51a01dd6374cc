//! `confirm-claims`: ends a night by asking the repository whether each PVC has a backup that can be trusted.

use runbook_sdk::prelude::*;

use super::history;
use super::record::text;
use crate::repository::Snapshot;
use crate::store::{Login, Store};

/// The inputs of `confirm-claims`.
#[derive(Input)]
pub(crate) struct ConfirmInput {
    #[input(flatten)]
    login: Login,
    /// The PVCs of all nodes, from `volume/locate`.
    claims: Vec<Value>,
}

pub(crate) fn converge(input: ConfirmInput) -> Result<()> {
    let store = Store { machine: &Machine::target("host")?, login: &input.login };
    // A plan doesn't have tonight's backups.
    if store.look(&["nothing"]).reads(["backup"]).observe().if_known()?.is_none() {
        return Ok(());
    }
    let keys = input.claims.iter().map(|it| format!("{}/{}", text(it, "/namespace"), text(it, "/name")));
    judge(&store.list()?.0, keys)
}

fn judge(snapshots: &[Snapshot], keys: impl Iterator<Item = String>) -> Result<()> {
    let saved = history::of(snapshots);
    let (mut faults, mut suspects) = (Vec::new(), Vec::new());
    for key in keys {
        match saved.get(&key).and_then(|all| all.last()) {
            None => faults.push(format!("{key} has no backup")),
            Some(last) if last.may_lack_data() => suspects.push(key),
            Some(_) => {}
        }
    }
    if !suspects.is_empty() {
        faults.push(format!(
            "{} may have lost data. The last good backup stays. Restore that, or, if all is right, save with \
             --var 'accept={}'",
            suspects.join(", "),
            json!(suspects)
        ));
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}
