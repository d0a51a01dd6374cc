//! Lays the changes that a night has caught up on over the fetched files.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::Restore;
use crate::catalog::{Place, Server, Stored};
use crate::jobs::{Ended, Job, kit};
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

    /// Brings fetched folders, files and dumps to their night's moment.
    pub(super) fn apply_changes(&mut self, fetched: &[&'a Stored]) -> Result<()> {
        for id in BTreeSet::from_iter(fetched.iter().map(|stored| &stored.snapshot)) {
            let changes = self.all.find(id).and_then(|night| self.all.changes_during(night));
            let Some(changes) = changes.filter(|it| !it.has_tag(QUIET_TAG)) else { continue };
            let own = fetched.iter().filter(|stored| stored.snapshot == *id);
            let own = Vec::from_iter(
                own.filter_map(|it| Some((*it, folder_name(&it.path), self.outside(self.staging.get(it)?)))),
            );
            let Some(folder) = self.staging.spare_folder().filter(|_| !own.is_empty()) else { continue };
            let call = |function| Job::of("use_folder", [self.outside(&folder)]).then(function);
            let includes = own.iter().map(|(_, key, _)| format!("--include=/moment/{key}"));
            let mut jobs = vec![call("fetch_changes").arg(&changes.id).args(includes)];
            jobs.extend(own.iter().map(|(_, key, path)| call("apply_changes").args([key, path])));
            let summary = "add what was written during the backup";
            let batch = self.repository.site.in_order().change(summary, kit::MOMENT, &jobs)?;
            let results = self.make(batch.with(|change| change.repeats().alters([format!("path:{folder}")])))?;
            for ((stored, ..), ended) in own.iter().zip(results.iter().skip(1)) {
                self.judge_changes(stored, if results[0].code == 0 { ended } else { &results[0] });
            }
        }
        Ok(())
    }

    /// Gives up what hasn't got its changes, or still lacks files that it had in the pause.
    fn judge_changes(&mut self, stored: &Stored, ended: &Ended) {
        let catalog = self.catalog;
        let failure = |name: &str| {
            format!("the last changes of {name} can't be restored: {}. Choose another `night`", restic_error(ended))
        };
        for (stack, server, database) in catalog.databases().filter(|(.., it)| ended.code != 0 && it.dump == *stored) {
            self.staging.fail(stored);
            self.block([&stack.name], failure(&server.url(database)));
        }
        let Some(place) = catalog.places.iter().find(|it| it.stored == *stored) else { return };
        let name = catalog.describe(&place.path);
        let lacking = list(ended.lines.iter().filter(|it| !self.is_apart(place, &join(&place.path, it))).take(5));
        let lack = format!("{name} had files that the backup lacks, such as {lacking}");
        let problem = match ended.code {
            0 if lacking.is_empty() => return,
            0 if catalog.expected(place).is_none() => return warn!("{lack}"),
            0 => format!("{lack}. Choose another `night`, or name it in `accept`"),
            _ => failure(&name),
        };
        let around = self.missing.iter().filter(|it| is_in(&place.path, &it.path));
        around.for_each(|it| self.staging.fail(&it.stored));
        self.block(&place.stacks, problem);
    }
}
