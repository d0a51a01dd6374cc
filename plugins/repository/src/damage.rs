//! The data that snapshots lack, and the price of going on without them.

use std::collections::BTreeSet;

use runbook_backup_core::jobs::Job;
use runbook_backup_core::snapshots::{NUMBER_TAG, Snapshot, Snapshots};
use runbook_backup_core::words::{count, list};
use runbook_sdk::prelude::*;

use crate::check::given_up;
use crate::store::{Store, nights_with, owed};

/// The damage of one snapshot.
pub(crate) struct Damage<'s> {
    pub(crate) snapshot: &'s Snapshot,
    paths: usize,
    examples: Vec<String>,
    /// True if the snapshot can stay without those paths.
    pub(crate) is_of_files: bool,
}

impl<'s> Damage<'s> {
    /// Finds the snapshots that need data which the index lacks.
    pub(crate) fn find(store: &Store<'_>, all: &'s Snapshots) -> Result<Vec<Self>> {
        let lines = store.0.site.lines(Job::new("look_damage")).context("listing the damage")?;
        let of = |snapshot: &'s Snapshot| {
            let start = format!("{:.8} ", snapshot.id);
            let own = lines.iter().filter_map(|line| line.strip_prefix(&start)?.split_once(' '));
            let (total, paths): (Vec<_>, Vec<_>) = own.partition(|(kind, _)| *kind == "count");
            // Rewriting a copied snapshot would drop the id that other nights know it by. And a night is useless without
            // its catalog, as is an image without its only file.
            let is_of_files = snapshot.original.is_none()
                && snapshot.number(NUMBER_TAG) > 0
                && paths
                    .iter()
                    .all(|(kind, path)| *kind == "file" && !path.ends_with("/data/catalog.json") && *path != "/proof");
            let examples = paths.iter().map(|(_, path)| (*path).to_owned()).collect();
            let paths = total.first().and_then(|(_, number)| number.parse().ok());
            let paths = paths.context(format!("restic hasn't examined the snapshot {:.8}: try again", snapshot.id))?;
            Ok(Self { snapshot, paths, examples, is_of_files })
        };
        let mut found: Vec<Self> = all.0.iter().map(of).collect::<Result<_>>()?;
        found.retain(|it| it.paths > 0);
        Ok(found)
    }

    fn describe(&self) -> String {
        let Self { snapshot: it, paths, examples, is_of_files } = self;
        let such = if *paths > examples.len() { format!("{}, such as ", count(*paths, "path")) } else { String::new() };
        let price = if *is_of_files { "The rest would stay" } else { "All of it would be removed" };
        format!("{} of {} ({:.8}) lacks {such}{}. {price}", it.host, it.minute(), it.id, list(examples))
    }
}

/// All that a repository lacks, and that the user hasn't given up yet.
pub(crate) struct Loss<'s> {
    pub(crate) damage: Vec<Damage<'s>>,
    /// The ids of the snapshots that can't be read.
    pub(crate) unreadable: Vec<String>,
    /// The parts of nights and the snapshots of the last pull that are gone, or that would go with the damage.
    pub(crate) parts: BTreeSet<String>,
    /// What the user is told. It's empty if nothing is lost.
    pub(crate) text: String,
}

impl<'s> Loss<'s> {
    pub(crate) fn new(all: &Snapshots, damage: Vec<Damage<'s>>, unreadable: Vec<String>) -> Self {
        let mut rest = all.clone();
        rest.0.retain(|it| !damage.iter().any(|own| !own.is_of_files && own.snapshot == it));
        let parts = &owed(&rest) - &given_up(all);
        let mut lines = Vec::from_iter(damage.iter().map(Damage::describe));
        lines.extend(unreadable.iter().map(|id| {
            format!("the snapshot {id:.8} can't be read, so it's unknown whether a copy has it. It would be set aside")
        }));
        lines.extend(parts.iter().filter_map(|id| match nights_with(&rest, &BTreeSet::from([id.clone()])) {
            nights if nights.is_empty() => {
                all.find(id).is_none().then(|| format!("the snapshot {id} of the last pull is in neither repository"))
            }
            nights => Some(format!("these nights would stay without their images or other data in {id}: {nights}")),
        }));
        Self { damage, unreadable, parts, text: lines.join("\n") }
    }

    /// Returns the word with which the user agrees to exactly this loss.
    pub(crate) fn code(&self) -> String {
        format!(
            "loss-{:08x}",
            self.text.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()))
        )
    }
}
