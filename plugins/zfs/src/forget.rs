//! `forget`: destroys the datasets that were moved aside long enough ago.

use std::time::SystemTime;

use runbook_sdk::prelude::*;

use crate::dataset::{TAG, facets, let_go};
use crate::time;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The dataset whose old versions are destroyed.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.: -]+)+$")]
    dataset: String,
    /// Only those that were moved aside longer ago than this.
    #[input(pattern = "^([0-9]+(ms|s|m|h|d))+$", default = "30d")]
    older_than: Period,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Forgotten {
    /// The destroyed datasets.
    destroyed: Vec<String>,
}

/// Checks that a dataset is gone. Any other error of `zfs` fails the check.
const GONE: &str = include_str!("../scripts/gone.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Forgotten> {
    let machine = Machine::target("host")?;
    let Wanted { dataset, older_than } = &wanted;
    let parent = dataset.rsplit_once('/').map_or(dataset.as_str(), |(parent, _)| parent);
    let all = machine.cmd(["zfs", "get", "-H", "-d", "1", "-s", "local", "-o", "name,value", "runbook:moved", parent]);
    let all = all.privileged().reads(facets(dataset)).observe()?.ok()?;
    let now = run::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let (lines, mut expired) = (all.lines(), Vec::new());
    for line in &lines {
        let Some((name, moved)) = line.split_once('\t') else { continue };
        let rest = name.strip_prefix(dataset.as_str()).unwrap_or_default();
        let is_ours = [crate::place::ASIDE, crate::place::AFTER].iter().any(|word| rest.starts_with(word));
        let Some(moved) = moved.parse::<u64>().ok().filter(|_| is_ours && !rest.contains('@')) else { continue };
        if now.saturating_sub(moved) >= older_than.duration().as_secs() {
            expired.push((moved, name));
        }
    }
    // The oldest goes first, since it may be a clone of the dataset that took its place.
    expired.sort_unstable();
    let mut destroyed = Vec::new();
    for (moved, name) in expired {
        // Transfers have left their holds on it.
        let holds = machine.cmd(["zfs", "get", "-H", "-r", "-o", "name,value", "userrefs", name]);
        for line in holds.privileged().reads(facets(name)).observe()?.ok()?.lines() {
            if let Some((snapshot, _)) = line.split_once('\t').filter(|(_, count)| !matches!(*count, "0" | "-")) {
                let_go(&machine, TAG, snapshot)?;
            }
        }
        let gone = machine.cmd(["sh", "-c", GONE, "gone", name]).privileged().reads(facets(dataset));
        // With its snapshots. Where a clone needs one of them, zfs refuses.
        let destroy = machine.cmd(["zfs", "destroy", "-r", name]).privileged();
        let destroy = destroy.change(format!("destroy {name}, moved aside {}", time::utc(moved))).done_when(gone);
        destroy.irreversible("The earlier data are lost.").alters(facets(dataset)).run()?;
        destroyed.push(name.to_owned());
    }
    Ok(Forgotten { destroyed })
}
