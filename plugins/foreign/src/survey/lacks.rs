//! Finds what a backup lacks, and what a recovery from it can't vouch for.

use std::collections::BTreeSet;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::Survey;
use crate::dates::DAY;
use crate::paths::{is_in, is_of_each_host, is_volume, said};
use crate::stacks::Stack;
use crate::words::list;

/// Something that a backup lacks.
#[derive(Debug, Clone, PartialEq, Eq, Output)]
pub(crate) struct Lack {
    /// The subject, such as "stack photos".
    pub(crate) what: String,
    /// The finding.
    pub(crate) found: String,
    /// The remedy.
    pub(crate) advice: String,
}

/// The volumes and files that a stack needs, and the backup doesn't have.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// Volumes, and paths in the stack's folder, which it could start without.
    pub(crate) own: BTreeSet<String>,
    /// Other paths, which may be on a disk that is still there.
    pub(crate) outside: BTreeSet<String>,
    pub(crate) env_files: BTreeSet<String>,
}

impl Survey<'_> {
    pub(super) fn lack(&mut self, what: impl Into<String>, found: impl Into<String>, advice: impl Into<String>) {
        self.lacks.push(Lack { what: what.into(), found: found.into(), advice: advice.into() });
    }

    pub(crate) fn needs(&self, stack: &Stack) -> Needs {
        let is_on_host = |place: &str| self.on_host.contains(&stack.folder) && is_in(place, &stack.folder);
        let is_missing = |place: &str| !self.may_have(place) && !self.is_replaced(place) && !is_on_host(place);
        let mut needs = Needs::default();
        for service in stack.started() {
            let places = service.mounts.iter().filter(|mount| !mount.is_elsewhere).map(|mount| &mount.place);
            for place in places.filter(|place| is_missing(place)) {
                if is_volume(place) || is_in(place, &stack.folder) {
                    needs.own.insert(place.clone());
                } else if !is_of_each_host(place) {
                    needs.outside.insert(place.clone());
                }
            }
            needs.env_files.extend(service.env_files.iter().filter(|file| is_missing(file)).cloned());
        }
        needs
    }

    pub(super) fn find_lacks(&mut self) {
        for stack in self.stacks.clone() {
            self.find_lacks_of(&stack);
        }
        for files in self.databases.clone().into_iter().filter(|files| files.is_hot) {
            let place = self.layout.place_of(files.series, &files.source).unwrap_or_default();
            if !self.is_replaced(&place) {
                let found = format!("{} was running when it was copied, so it may be damaged", files.engine.name());
                self.lack(said(&place), found, "check its data; in future, save a dump or stop it for the backup");
            }
        }
        let newest = self.series.first().map_or(0, |series| series.snapshot.time);
        for (index, series) in self.series.clone().into_iter().enumerate() {
            let (snapshot, what) = (series.snapshot, format!("series {}", series.snapshot.series));
            for source in &series.guessed {
                let (found, advice) = (
                    format!("its place is a guess: {}", said(&series.place_of(source))),
                    "correct it with --into, or name the stack's folder with --compose",
                );
                self.lack(format!("{}:{source}", snapshot.series), found, advice);
            }
            if newest - snapshot.time > 30 * DAY && self.layout.parts.iter().any(|part| part.series == index) {
                let found = format!("it ended {} before the others", time::age(newest - snapshot.time));
                self.lack(&what, found, "if it's no longer wanted, move its paths to `left_out`");
            }
            if let Some(file) = series.tree.omitted.first() {
                self.lack(&what, format!("it's incremental, and lacks files such as {file}"), crate::history::BY_HAND);
            }
            if series.tree.is_crowded {
                self.lack(&what, "it has too many databases and Compose files to recognise all", "check the runbook");
            }
            if snapshot.member.as_ref().is_some_and(|it| it.lacks_database) && series.tree.has("/data") {
                self.lack("Home Assistant", "the backup was made without its history", "include the history in future");
            }
        }
        let volumes = self.layout.parts.iter().map(|part| part.place.as_str());
        let unnamed: Vec<&str> = volumes
            .filter(|it| it.len() == 64 && it.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .map(|it| &it[..12])
            .collect();
        if !unnamed.is_empty() {
            let found = format!("no new container will use them: {}", list(unnamed));
            self.lack(
                "volumes without a name",
                found,
                "give those that matter a name with --into, and in their Compose file",
            );
        }
    }

    fn find_lacks_of(&mut self, stack: &Stack) {
        let (what, needs) = (format!("stack {}", stack.project), self.needs(stack));
        if !needs.own.is_empty() {
            let found = format!("the backup lacks {}", list(needs.own.iter().map(|place| said(place))));
            self.lack(&what, found, "the runbook asks before it starts the stack without");
        }
        if !needs.outside.is_empty() {
            self.lack(
                &what,
                format!("the backup lacks {}", list(&needs.outside)),
                "mount or make that on the new host first",
            );
        }
        if !needs.env_files.is_empty() {
            self.lack(
                &what,
                format!("the backup lacks {}", list(&needs.env_files)),
                "write that again before the stack starts",
            );
        }
        if stack.is_env_encrypted {
            self.lack(
                &what,
                "its .env is encrypted with sops",
                "write it with core/file, from an input with `from.sops`",
            );
        } else if !stack.unset.is_empty() {
            let cause = if stack.has_env { "its .env lacks" } else { "the backup lacks its .env, with" };
            self.lack(
                &what,
                format!("{cause} {}", list(&stack.unset)),
                "write the values into .env before the stack starts",
            );
        }
        let moving: BTreeSet<&str> =
            stack.started().map(|it| it.image.as_str()).filter(|it| !it.is_empty() && !it.contains('@')).collect();
        if !moving.is_empty() {
            let found = format!("no digest for {}", list(moving));
            self.lack(
                &what,
                found,
                "you get what the tags mean today; to be sure, write IMAGE:TAG@sha256:... in the file",
            );
        }
        let tools: Vec<&str> =
            stack.services.iter().filter(|it| it.makes_backups()).map(|it| it.name.as_str()).collect();
        if !tools.is_empty() {
            let found = format!("not started, since it would write to the backup: {}", list(tools));
            self.lack(&what, found, "start it once you've checked the recovery");
        }
        if stack.names_other_files {
            self.lack(
                &what,
                "the files of `include` and `extends` weren't read",
                "their volumes are checked when it starts",
            );
        }
    }
}
