//! Lays the changes that a night has caught up on over the fetched files.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::Restore;
use crate::catalog::{Place, Server};
use crate::jobs::{Job, kit};
use crate::paths::{is_below, is_in, join};
use crate::repository::{QUIET_TAG, Snapshot, TORN_TAG, backups, restic_error};
use crate::survey::folder_name;
use crate::words::list;

impl<'a> Restore<'a> {
    /// Leaves the stacks alone whose files a night couldn't bring to one moment, unless the user accepts them.
    pub(super) fn refuse_torn_files(&mut self) {
        for stack in &self.catalog.stacks {
            let is_torn = |night: &&Snapshot| {
                let mut torn = self.all.changes_during(night).into_iter().flat_map(|it| it.values(TORN_TAG));
                let is_busy = stack.containers.iter().any(|it| it.runs);
                self.all.was_cut_off(night) && is_busy
                    || torn.any(|name| stack.containers.iter().any(|it| it.name == name))
            };
            let own = self.missing.iter().filter(|it| it.stacks.contains(&stack.name) && !it.mounts.is_empty());
            let Some(night) = own.filter_map(|it| self.all.find(&it.stored.snapshot)).find(is_torn) else { continue };
            let (name, time) = (&stack.name, night.minute());
            if self.choice.accept.contains(name) {
                warn!("the files of {name} may be torn in the backup of {time}");
                continue;
            }
            let whole = backups(self.all, &night.host).rfind(|it| !is_torn(it)).map(|it| {
                format!(
                    " For the whole ones of {}: --var night={:.8} --var 'only={}'.",
                    it.minute(),
                    it.id,
                    json!([name])
                )
            });
            let accept = json!([&self.choice.accept[..], std::slice::from_ref(name)].concat());
            let problem = format!(
                "the files of {name} may be torn in the backup of {time}.{} To take them as they are: --var 'accept={accept}'",
                whole.unwrap_or_default()
            );
            self.leave_alone(stack, problem);
        }
    }

    /// True if a path inside a place is restored by itself, or not at all.
    fn is_apart(&self, place: &Place, path: &str) -> bool {
        let others = self.catalog.places.iter().map(|it| &it.path).chain(&self.catalog.unfetched);
        let mut others = others.chain(self.catalog.all_servers().flat_map(Server::files));
        others.any(|other| is_below(other, &place.path) && is_in(path, other))
    }

    pub(super) fn apply_changes(&mut self) -> Result<()> {
        for id in BTreeSet::from_iter(self.missing.iter().map(|place| place.stored.snapshot.as_str())) {
            let Some(night) = self.all.find(id) else { continue };
            let Some(changes) = self.all.changes_during(night).filter(|it| !it.has_tag(QUIET_TAG)) else { continue };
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
                let lacking =
                    list(ended.lines.iter().filter(|it| !self.is_apart(place, &join(&place.path, it))).take(5));
                let problem = match [&results[0], ended].into_iter().find(|it| it.code != 0) {
                    Some(failed) => {
                        format!(
                            "the last changes of {name} can't be restored: {}. Choose another `night`",
                            restic_error(failed)
                        )
                    }
                    None if lacking.is_empty() => continue,
                    None if self.catalog.expected(place).is_none() => {
                        warn!("{name} had files that the backup lacks, such as {lacking}");
                        continue;
                    }
                    None => format!(
                        "{name} had files that the backup lacks, such as {lacking}. Choose another `night`, or name it in `accept`"
                    ),
                };
                let around = places.iter().filter(|(it, _)| is_in(&place.path, &it.path));
                around.for_each(|(it, _)| self.staging.fail(&it.stored));
                self.block(&place.stacks, problem);
            }
        }
        Ok(())
    }
}
