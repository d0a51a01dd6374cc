//! A clone takes the place of a dataset. The old one is moved aside, and nothing is destroyed.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, facets};

/// Moves a dataset aside and clones a snapshot in its place, with the settings that it had.
const PLACE: &str = include_str!("../scripts/place.sh");

/// Checks that the clone is in its place.
const PLACED: &str = include_str!("../scripts/placed.sh");

/// Puts back what was moved aside. A clone that was written to is moved aside in its turn.
const BACK: &str = include_str!("../scripts/back.sh");

/// The infix in the name of a dataset that was moved aside. The name of the snapshot that took its place follows.
pub(crate) const ASIDE: &str = ".before-";

/// The infix in the name of a clone that an undo took away.
pub(crate) const AFTER: &str = ".after-";

/// How long an unmount may take: Kubernetes needs up to a minute after the last pod.
const UNMOUNTED: Period = Period::minutes(3);

/// A clone that takes a dataset's place.
pub(crate) struct Clone<'a> {
    /// The snapshot; none: the place stays empty.
    pub(crate) snapshot: Option<&'a str>,
    pub(crate) dataset: &'a str,
    /// More settings than the old dataset had, or others.
    pub(crate) properties: &'a BTreeMap<String, String>,
    /// The snapshot is one of the old dataset, and the new one gets all up to it.
    pub(crate) takes_snapshots: bool,
}

impl Clone<'_> {
    /// Puts it there. Gives the name that the old dataset has now.
    ///
    /// # Errors
    ///
    /// Fails if the old one is in use.
    pub(crate) fn put(&self, machine: &Machine, old: Option<&Dataset>, word: &str) -> Result<Option<String>> {
        let Self { dataset, takes_snapshots, .. } = *self;
        if let Some(old) = old.filter(|old| !old.below.is_empty()) {
            conflict!(
                "{dataset} on {} has datasets below it, which would be moved aside with it, out of sight of what uses them: {}. Move them to \
                 another place first, with `zfs rename`",
                machine.name(),
                old.below.join(", ")
            );
        }
        let aside = aside(machine, dataset, word, old.is_some())?;
        if let Some(old) = old.filter(|old| old.mounted && old.mountpoint == "legacy") {
            unmounted(machine, &old.name)?;
        }
        let to = aside.as_deref().unwrap_or_default();
        let snapshot = match self.snapshot {
            Some(name) if takes_snapshots => format!("{to}@{name}"),
            name => name.unwrap_or_default().to_owned(),
        };
        let own = if takes_snapshots { "own" } else { "" };
        let placed = machine.cmd(["sh", "-c", PLACED, "placed", &snapshot, dataset, to, own]).privileged();
        let summary = match (aside.as_deref(), snapshot.as_str()) {
            (Some(aside), "") => format!("move {dataset} aside, to {aside}"),
            (Some(aside), _) if takes_snapshots => {
                format!("move {dataset} aside, to {aside}, and go back to {}", self.snapshot.unwrap_or_default())
            }
            (Some(aside), _) => format!("move {dataset} aside, to {aside}, and clone {snapshot} in its place"),
            (None, _) => format!("clone {snapshot} to {dataset}"),
        };
        let place = machine.cmd(["sh", "-e", "-c", PLACE, "place", &snapshot, dataset, to, own]);
        let place =
            place.args(self.properties.iter().flat_map(|(name, value)| ["-o".to_owned(), format!("{name}={value}")]));
        let back = machine.cmd(["sh", "-e", "-c", BACK, "back", dataset, to, &format!("{dataset}{AFTER}{word}")]);
        let place = place.privileged().change(summary).done_when(placed.reads(facets(dataset)));
        // A dataset keeps its GUID when it's renamed.
        let guid = machine.cmd(["zfs", "get", "-H", "-o", "value", "guid", dataset]).privileged();
        place.undo(back.privileged()).checked_by(guid).alters(facets(dataset)).run()?;
        Ok(aside)
    }
}

/// Returns the old dataset's new name: a free one, or that of an interrupted try. None if there is nothing to move.
pub(crate) fn aside(machine: &Machine, dataset: &str, word: &str, is_there: bool) -> Result<Option<String>> {
    let Some((parent, _)) = dataset.rsplit_once('/') else {
        invalid!("{dataset} is a whole pool: nothing can take its place");
    };
    let taken = machine.cmd(["zfs", "get", "-H", "-d", "1", "-o", "name,value", "runbook:moved", parent]);
    let taken = taken.privileged().reads(facets(dataset)).observe()?.ok()?;
    Ok(free(&taken.lines(), dataset, word, is_there))
}

fn free(taken: &[String], dataset: &str, word: &str, is_there: bool) -> Option<String> {
    let marks: BTreeMap<&str, &str> = taken.iter().filter_map(|line| line.split_once('\t')).collect();
    let name = |number: usize| match number {
        1 => format!("{dataset}{ASIDE}{word}"),
        _ => format!("{dataset}{ASIDE}{word}.{number}"),
    };
    let free = (1..).map(name).find(|name| marks.get(name.as_str()).is_none_or(|mark| *mark == "-"))?;
    (is_there || marks.contains_key(free.as_str())).then_some(free)
}

/// Waits until nothing has it mounted; a plan does not wait.
pub(crate) fn unmounted(machine: &Machine, dataset: &str) -> Result<()> {
    let look =
        || machine.cmd(["zfs", "get", "-H", "-o", "value", "mounted", dataset]).privileged().reads(facets(dataset));
    run::wait_until(&format!("{dataset} to be unmounted"), UNMOUNTED, Period::seconds(2), || {
        let is_mounted = look().observe()?.ok()?.text() == "yes";
        Ok(if is_mounted {
            run::Probe::NotYet("it's mounted: stop what uses it".into())
        } else {
            run::Probe::Ready(())
        })
    })
    .if_known()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_moved_aside_gets_a_free_name() {
        let free = |taken: &[&str], is_there| {
            let taken: Vec<String> = taken.iter().map(|&line| line.to_owned()).collect();
            free(&taken, "t/a", "mon", is_there)
        };
        assert_eq!(free(&["t\t-", "t/a\t-"], true).as_deref(), Some("t/a.before-mon"));
        assert_eq!(free(&["t/a\t-", "t/a.before-mon\t17"], true).as_deref(), Some("t/a.before-mon.2"));
        // Where a try broke off, the same is gone on with.
        assert_eq!(free(&["t/a.before-mon\t-"], false).as_deref(), Some("t/a.before-mon"));
        assert_eq!(free(&["t\t-", "t/a.before-mon\t17"], false), None);
    }
}
