//! `clone`: a dataset with the data of a snapshot, in the place of an older one.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, existing, find, is_within};
use crate::{place, time};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The snapshot, such as "backup/db@monday". Without "@", the newest one of that dataset.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*(@[A-Za-z0-9_.: -]+)?$")]
    snapshot: String,
    /// The dataset to replace, in the same pool. If it exists, it's moved aside, and its settings are kept.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.: -]+)+$")]
    dataset: String,
    /// Settings for the new dataset, such as { mountpoint = "legacy", quota = "10G" }.
    #[input(default)]
    properties: BTreeMap<String, String>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Cloned {
    /// The snapshot.
    pub(crate) snapshot: String,
    /// When the snapshot was taken. Later data aren't in it.
    pub(crate) created: String,
    /// Where the old dataset is now. null if none was moved.
    pub(crate) moved: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Cloned> {
    put(&Machine::target("host")?, &wanted.snapshot, &wanted.dataset, &wanted.properties)
}

/// Puts a clone of a snapshot in the place of a dataset, unless it's there.
pub(crate) fn put(
    machine: &Machine,
    snapshot: &str,
    dataset: &str,
    properties: &BTreeMap<String, String>,
) -> Result<Cloned> {
    let (source, name) = snapshot.split_once('@').map_or((snapshot, None), |(source, name)| (source, Some(name)));
    if is_within(source, dataset) {
        invalid!("{source} would be moved aside with {dataset}: a clone of it cannot take its place");
    }
    if source.split('/').next() != dataset.split('/').next() {
        invalid!(
            "{source} and {dataset} are in different pools, and a clone shares its data with the snapshot: use zfs/replicate"
        );
    }
    let source = existing(machine, source)?;
    let found = source.snapshot(name, &machine.name())?;
    let snapshot = format!("{}@{}", source.name, found.name);
    let old = find(machine, dataset)?;
    let mut moved = None;
    if old.as_ref().and_then(|old| old.origin.as_deref()) != Some(&snapshot) {
        if old.as_ref().is_some_and(Dataset::is_active) {
            conflict!(
                "the standby has taken over, and {dataset} on {} has the newest data: run dr-site-failback.toml first",
                machine.name()
            );
        }
        let clone = place::Clone { snapshot: Some(&snapshot), dataset, properties, takes_snapshots: false };
        moved = clone.put(machine, old.as_ref(), &found.name)?;
    }
    Ok(Cloned { created: time::utc(found.created), snapshot, moved })
}
