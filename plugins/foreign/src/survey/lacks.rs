//! Finds what a backup lacks, and what a recovery from it can't vouch for.

use std::collections::BTreeSet;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::Survey;
use crate::databases::Engine;
use crate::dates::DAY;
use crate::paths::{file_name, is_in, is_volume, join, place_at, said, usual_path};
use crate::questions::choice;
use crate::stacks::Stack;
use runbook_backup_core::machine::is_among;
use runbook_backup_core::time::is_dated;
use runbook_backup_core::words::list;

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

impl Survey<'_> {
    pub(crate) fn lack(&mut self, what: impl Into<String>, found: impl Into<String>, advice: impl Into<String>) {
        self.lacks.push(Lack { what: what.into(), found: found.into(), advice: advice.into() });
    }

    pub(super) fn find_lacks(&mut self) {
        self.find_sqlite_copies();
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
            for source in Vec::from_iter(
                series
                    .guessed
                    .iter()
                    .filter(|it| self.stacks.iter().any(|stack| is_in(&stack.folder, &series.place_of(it)))),
            ) {
                let (found, advice) =
                    (format!("its place is a guess: {}", said(&series.place_of(source))), "correct it with --into");
                self.lack(format!("{}:{source}", snapshot.series), found, advice);
            }
            if newest - snapshot.time > DAY * 3 / 4
                && snapshot.only.is_empty()
                && self.layout.parts.iter().any(|part| part.series == index)
            {
                let found = format!("it ended {} before the others", time::age(newest - snapshot.time));
                self.lack(&what, found, "if it's no longer wanted, move its paths to `left_out`");
            }
            if crate::catalog::is_increment(snapshot.others.first().unwrap_or(&snapshot.handle)) && !snapshot.is_tree {
                self.lack(&what, "by their names, its archives are increments, and there is no full one", "");
            }
            let is_unread = |it: &&str| {
                is_among(
                    "*.zip *.7z *.rar *.enc *.lz4 *.tar.*.part* *.tar.*.aa *.tar.*.00* *.sql*.gpg *.sql*.age",
                    file_name(it),
                )
            };
            let files = series.tree.files_in("/").map(|it| it.0).filter(|_| snapshot.is_beside_archives);
            let unread = crate::words::list(files.filter(is_unread).filter(|it| !self.is_used(index, it)));
            if !unread.is_empty() {
                let text =
                    format!("These may be newer backups, and have to be unpacked or joined by hand first: {unread}");
                self.questions.ask(
                    format!("unread@{}", snapshot.series),
                    &text,
                    vec![choice("skip", "go on without them")],
                );
                self.lack(&what, text, "");
            }
            for why in &series.tree.unread {
                self.lack(&what, format!("not restored, since it can't be read: {why}"), "");
            }
            if series.tree.is_crowded {
                self.lack(&what, "it has too many databases and Compose files to recognise all", "check the runbook");
            }
            if snapshot.member.as_ref().is_some_and(|it| it.lacks_database) && series.tree.has("/data") {
                self.lack("Home Assistant", "the backup was made without its history", "include the history in future");
            }
        }
        let is_mounted = |place: &str| {
            self.stacks
                .iter()
                .flat_map(Stack::mounts)
                .any(|it| crate::paths::overlap(&it.place, place) && it.place != "/")
        };
        let volumes =
            self.layout.parts.iter().map(|it| it.place.clone()).filter(|it| is_volume(it) && self.may_have(it));
        let databases = self.databases.iter().filter(|it| it.engine != Engine::Sqlite || !it.source.contains("/."));
        let databases = databases
            .filter_map(|it| self.layout.place_of(it.series, &it.source))
            .filter(|it| !is_volume(it) && !self.stacks.is_empty());
        let archives = self.series.iter().enumerate().filter(|it| !it.1.snapshot.is_beside_archives).flat_map(
            |(index, series)| {
                let paths = series.tree.named(|it| {
                    it.contains(".tar")
                        || it.ends_with(".tgz")
                        || it.ends_with(".zip")
                        || it.contains(".sql.") && (it.ends_with(".gpg") || it.ends_with(".age"))
                });
                Vec::from_iter(paths.filter_map(|it| self.layout.place_of(index, it)))
            },
        );
        let (unused, archives) = (
            Vec::from_iter(volumes.chain(databases).filter(|it| !is_mounted(it))),
            Vec::from_iter(archives.filter(|it| !is_mounted(it))),
        );
        if !unused.is_empty() {
            let found = format!("restored, but no stack that starts uses them: {}", list(unused));
            self.lack("volumes and databases", found, "--compose names Compose files that the backup lacks");
        }
        if !archives.is_empty() {
            self.lack(
                "archives",
                format!("restored as files, and not opened: {}", crate::words::list(archives)),
                "inspect their folder afterwards",
            );
        }
    }

    /// Names the copies of SQLite databases whose originals aren't in the backup.
    fn find_sqlite_copies(&mut self) {
        let places = self.series.iter().enumerate().flat_map(|(index, series)| {
            let paths = series
                .tree
                .named(|it| is_among("*.db *.db.* *.db3 *.sqlite *.sqlite3 *.sqlite*.*", it) && !it.contains(".env"));
            Vec::from_iter(paths.filter_map(|it| self.layout.place_of(index, it)))
        });
        let is_copy = |it: &String| is_dated(file_name(it)) || is_among("*.bak* *backup* *.gz dump* *.copy", it);
        let (copies, live): (Vec<_>, Vec<_>) = places.partition(is_copy);
        let has_original = |copy: &String| {
            live.iter().any(|it| match self.mounts().find(|mount| is_in(copy, &mount.2.place)) {
                Some((stack, ..)) => stack.mounts().any(|mount| is_in(it, &mount.place)),
                None => {
                    crate::words::mentions(file_name(copy), &crate::dates::stem(file_name(it)))
                        && !file_name(it).starts_with("db.")
                }
            })
        };
        let orphans = crate::words::list(copies.iter().rev().filter(|it| !has_original(it)));
        if !orphans.is_empty() && !self.stacks.is_empty() {
            let text = format!("These look like copies of SQLite databases, and no stack has the originals: {orphans}");
            let way = "leave them so; --into COPY=FILE would put one where its application expects it";
            self.questions.ask("sqlite@copies".to_owned(), &text, vec![choice("leave", way)]);
            self.lack("SQLite", text, "");
        }
    }

    fn find_lacks_of(&mut self, stack: &Stack) {
        let what = format!("stack {}", stack.project);
        let named = stack.env_files.iter().map(|it| place_at(&join(&usual_path(&stack.folder), it)));
        let named = named.chain(stack.started().flat_map(|it| it.env_files.clone())).map(|it| self.follow_links(&it));
        let files = list(BTreeSet::from_iter(named.filter(|it| !stack.is_on_host && !self.may_have(it))));
        if !stack.has_env && !stack.defaulted.is_empty() {
            self.lack(&what, format!("there is no .env, so these have their defaults: {}", list(&stack.defaulted)), "");
        }
        if !files.is_empty() {
            self.lack(&what, format!("the backup lacks {files}"), "write that again before the stack starts");
        }
        if !files.is_empty() || !stack.unset.is_empty() && !stack.is_env_encrypted {
            let mut choices = vec![choice("later", "you write that once the stack has failed to start, and resume")];
            choices.extend(files.is_empty().then(|| choice("empty", "they had no values before either")));
            let text = format!(
                "{} needs {}, which the backup lacks",
                stack.project,
                if files.is_empty() { list(&stack.unset) } else { files }
            );
            if self.questions.ask(format!("variables@{}", stack.project), text, choices) == "empty" {
                self.without_values.insert(stack.project.clone());
            }
        }
        let shares = list(stack.mounts().filter(|it| it.is_elsewhere && is_volume(&it.place)).map(|it| &it.place));
        if !shares.is_empty() {
            self.lack(&what, format!("the data of {shares} are on a share or another disk, and aren't restored"), "");
        }
        let is_in_part = |place: &&String| {
            self.may_have(place)
                && self.layout.source_of(place).is_none()
                && !self.series.iter().any(|it| it.has_whole(place))
        };
        let parts = list(
            stack
                .started()
                .flat_map(|it| &it.mounts)
                .map(|it| &it.place)
                .filter(|it| !crate::paths::is_of_each_host(it))
                .filter(is_in_part),
        );
        if !parts.is_empty() {
            self.lack(&what, format!("the backup has only some folders of {parts}"), "");
        }
        let idle = list(stack.services.iter().filter(|it| !it.is_started() && !it.makes_backups()).map(|it| &it.name));
        if !idle.is_empty() {
            self.lack(&what, format!("not started, since it was stopped or has a profile: {idle}"), "");
        }
        let added = list(
            stack.mounts().filter(|it| it.is_added && !it.is_elsewhere && stack.record.is_none()).map(|it| &it.target),
        );
        if !added.is_empty() {
            let found = format!("only {} says what is mounted at {added}", crate::outline::ADDED);
            self.lack(&what, found, "move that into its own Compose file");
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
            let text = format!(
                "Only Compose reads `include` and `extends` in {}. Install it on the host, and inspect again",
                stack.folder
            );
            self.questions.ask(
                format!("include@{}", stack.project),
                text,
                vec![choice("unread", "start it without checking those services' data")],
            );
            self.lack(&what, "the files of `include` and `extends` weren't read, so their data aren't checked", "");
        }
    }
}
