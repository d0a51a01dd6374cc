//! `look`: how new the data of a dataset are, and what would be lost with them.

use runbook_sdk::prelude::*;

use crate::dataset::{Snapshot, existing, find};
use crate::gap::Gap;
use crate::time;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The dataset.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    dataset: String,
    /// The dataset on the host `other` to compare it with. By default, the one with the same name.
    #[input(pattern = "^[A-Za-z][A-Za-z0-9_.: /-]*$")]
    other: Option<String>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Seen {
    /// Its newest snapshot. null if it has none.
    snapshot: Option<String>,
    /// When the snapshot was taken.
    created: Option<String>,
    /// How long ago that was, such as "3 h 20 min".
    age: Option<String>,
    /// The newest snapshot that both have.
    common: Option<String>,
    /// True if it has something that the other one lacks.
    ahead: bool,
    /// All of this in one sentence, such as for a question in a `confirm`.
    summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let dataset = existing(&machine, &wanted.dataset)?;
    let newest = dataset.snapshots.last();
    let age = newest.map(|newest| time::ago(newest.created));
    let (place, name) = (machine.name(), &dataset.name);
    let mut summary = match (newest, &age) {
        (Some(newest), Some(age)) => {
            format!(
                "{name} on {place}: the newest snapshot is {} of {}, {age} old.",
                newest.name,
                time::utc(newest.created)
            )
        }
        _ => format!("{name} on {place} has no snapshot."),
    };
    let (mut common, mut ahead) = (None, false);
    if let Some(other) = Machine::optional("other")? {
        let theirs = wanted.other.as_deref().unwrap_or(name);
        // The gap is taken as if the other one were sent here.
        match find(&other, theirs)? {
            Some(found) => {
                let last = found.snapshots.last().cloned();
                let gap = last.as_ref().map(|last| Gap::new(&found, last, Some(&dataset)));
                common = gap.as_ref().and_then(|gap| gap.common).map(|common: &Snapshot| common.name.clone());
                ahead = gap.as_ref().is_none_or(Gap::is_diverged);
                let has = match &gap {
                    Some(gap) if ahead => gap.own_words(),
                    Some(_) => "nothing".into(),
                    None => "everything".into(),
                };
                summary = format!("{summary} {theirs} on {} lacks {has} of it.", other.name());
            }
            None => {
                ahead = true;
                summary = format!("{summary} There is no {theirs} on {}.", other.name());
            }
        }
    }
    warn!("{summary}");
    Ok(Seen {
        snapshot: newest.map(|newest| newest.name.clone()),
        created: newest.map(|newest| time::utc(newest.created)),
        age,
        common,
        ahead,
        summary,
    })
}
