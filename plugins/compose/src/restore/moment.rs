//! Lays the changes that a night has caught up on over the fetched files.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::Restore;
use crate::catalog::Place;
use crate::jobs::{Job, kit};
use crate::repository::{QUIET_TAG, TORN_TAG, restic_error};
use crate::survey::folder_name;
use crate::words::list;

impl<'a> Restore<'a> {
    pub(super) fn apply_changes(&mut self) -> Result<()> {
        for id in BTreeSet::from_iter(self.missing.iter().map(|place| place.stored.snapshot.as_str())) {
            let Some(night) = self.all.find(id) else { continue };
            let changes = self.all.changes_during(night);
            let torn = list(changes.iter().flat_map(|it| it.values(TORN_TAG)));
            if self.all.was_cut_off(night) || !torn.is_empty() {
                let whose = if torn.is_empty() { "busy containers" } else { &torn };
                warn!(
                    "the files of {whose} may be torn in the backup of {}. Check them, or choose another `night`",
                    night.minute()
                );
            }
            let Some(changes) = changes.filter(|it| !it.has_tag(QUIET_TAG)) else { continue };
            let fetched = |place: &&'a Place| Some((*place, self.outside(self.staging.get(&place.stored)?)));
            let places = Vec::from_iter(self.missing.iter().filter(|it| it.stored.snapshot == id).filter_map(fetched));
            let Some(folder) = self.staging.spare_folder().filter(|_| !places.is_empty()) else { continue };
            let begin = || Job::of("use_folder", [self.outside(&folder)]);
            let apply = |(place, path): &(&Place, String)| {
                begin().then("apply_changes").arg(folder_name(&place.stored.path)).arg(path)
            };
            let jobs = [begin().then("fetch_changes").arg(&changes.id)].into_iter().chain(places.iter().map(apply));
            let summary = "add what was written during the backup";
            let batch = self.repository.site.in_order().change(summary, kit::MOMENT, &Vec::from_iter(jobs))?;
            let batch = batch.with(|change| change.repeats().alters([format!("path:{folder}")]));
            let results = self.make(batch)?;
            for ((place, _), ended) in places.iter().zip(results.iter().skip(1)) {
                let name = self.catalog.describe(&place.path);
                if let Some(failed) = [&results[0], ended].into_iter().find(|it| it.code != 0) {
                    let around = places.iter().filter(|(it, _)| crate::paths::is_in(&place.path, &it.path));
                    around.for_each(|(it, _)| self.staging.fail(&it.stored));
                    let why = restic_error(failed);
                    self.block(
                        &place.stacks,
                        format!("the last changes of {name} can't be restored: {why}. Choose another `night`"),
                    );
                } else if !ended.lines.is_empty() {
                    warn!("{name} had files that the backup lacks, such as {}", list(&ended.lines));
                }
            }
        }
        Ok(())
    }
}
