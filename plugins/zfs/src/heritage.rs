//! A clone has no snapshots older than itself: they are its origin's. For the time of a transfer they are lent to it, since only a
//! dataset's own snapshots can be where a transfer to an older copy begins.

use runbook_sdk::prelude::*;

use crate::dataset::{Dataset, existing, facets};

/// A clone and its origin change places, if they haven't.
const PROMOTE: &str = include_str!("../scripts/promote.sh");

/// Lends them to a clone until the end of the step, if its copy has only those. Returns true if it did.
///
/// # Errors
///
/// Fails if its origin can't be read.
pub(crate) fn lend(machine: &Machine, source: &Dataset, copy: Option<&Dataset>) -> Result<bool> {
    let has = |copy: &Dataset, other: &Dataset| {
        copy.snapshots.iter().any(|one| other.snapshots.iter().any(|o| o.guid == one.guid))
    };
    let (Some(copy), Some((parent, _))) = (copy, source.origin.as_deref().and_then(|origin| origin.split_once('@')))
    else {
        return Ok(false);
    };
    if has(copy, source) || !has(copy, &existing(machine, parent)?) {
        return Ok(false);
    }
    lend_from(machine, parent, &source.name)?;
    Ok(true)
}

/// Lends the snapshots of `parent` to its clone until the end of the step.
pub(crate) fn lend_from(machine: &Machine, parent: &str, clone: &str) -> Result<()> {
    let promote =
        |dataset: &str, other: &str| machine.cmd(["sh", "-e", "-c", PROMOTE, "promote", dataset, other]).privileged();
    let both = || facets(clone).into_iter().chain(facets(parent));
    let back = promote(parent, clone).change(format!("give {parent} its snapshots back"));
    back.harmless().repeats().at_step_end().alters(both()).run()?;
    let lend = promote(clone, parent).change(format!("lend the snapshots of {parent} to {clone}"));
    lend.harmless().repeats().alters(both()).run()?;
    Ok(())
}
