//! Finds out what a backup has: stacks, volumes and databases, how they come back, and what they lack.

mod accounts;
mod choosing;
mod contents;
mod lacks;
mod loads;
mod matching;

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

pub(crate) use self::accounts::has_only_archives;
pub(crate) use self::contents::{Contents, read_dumps};
pub(crate) use self::lacks::Lack;
pub(crate) use self::loads::Load;
use crate::catalog::HOME_ASSISTANT;
use crate::databases::{self, Configured, Dump, Files};
use crate::layout::{HOME_ASSISTANT_FOLDER, Layout, Series, is_movable};
use crate::paths::{file_name, is_in, is_of_each_host, is_volume, join};
use crate::questions::Questions;
use crate::stacks::{Mount, Service, Stack, StackFiles};

/// The reason for a path that the user doesn't want.
const UNWANTED: &str = "you have said so";

/// Facts from the user that the backup itself doesn't have.
#[derive(Default, Input)]
pub(crate) struct Hints {
    /// Folders on the host with Compose files that the backup doesn't have.
    #[input(default, item_pattern = "^/")]
    pub(crate) compose: Vec<String>,
    /// Other places for paths in the backup, as in `foreign/restore`.
    #[input(default)]
    pub(crate) into: BTreeMap<String, String>,
    /// The answers to the `questions`, by their IDs.
    #[input(default)]
    pub(crate) answers: BTreeMap<String, String>,
    /// The databases of a borgmatic configuration that the backup doesn't have.
    #[input(default)]
    pub(crate) databases: Vec<Configured>,
}

/// How a backup comes back.
#[derive(Default)]
pub(crate) struct Survey<'a> {
    pub(crate) series: Vec<Series<'a>>,
    pub(crate) layout: Layout,
    pub(crate) stacks: Vec<Stack>,
    pub(crate) databases: Vec<Files>,
    pub(crate) dumps: Vec<Dump>,
    pub(crate) loads: Vec<Load>,
    /// The places of SQLite files, with those of the dumps that replace them.
    pub(crate) sqlite: BTreeMap<String, String>,
    /// The version of a Home Assistant that no stack runs.
    pub(crate) home_assistant: Option<String>,
    pub(crate) lacks: Vec<Lack>,
    pub(crate) questions: Questions,
    /// The mounts that start empty, and those that the host has by itself.
    pub(crate) empty: BTreeSet<String>,
    pub(crate) present: BTreeSet<String>,
    /// The projects and containers that come back, or that need not.
    pub(crate) known: BTreeSet<String>,
    /// True if the user has chosen the night.
    pub(crate) is_fixed: bool,
    /// The projects whose variables may be empty.
    pub(crate) without_values: BTreeSet<String>,
    /// The data folders of the servers that lack a database.
    pub(crate) starved: BTreeSet<String>,
    /// The networks that no stack makes, with their subnets if those matter.
    pub(crate) networks: BTreeMap<String, String>,
    /// The folder of an old disk whose own services come back.
    pub(crate) system: Option<String>,
    /// The paths that the user has given a place, and that these snapshots lack. Earlier ones may have them.
    pub(crate) unfound: BTreeSet<String>,
}

impl<'a> Survey<'a> {
    pub(crate) fn of(mut contents: Contents<'a>, hints: &Hints, questions: Questions) -> Result<Self> {
        let (series, dumps) = (std::mem::take(&mut contents.series), std::mem::take(&mut contents.dumps));
        let mut survey = Self { series, dumps, questions, ..Self::default() };
        survey.guess_places(&contents.locations);
        // A backup tool in a container tells the places of what it has saved, among them those of other stacks.
        for _ in 0..2 {
            survey.apply(hints)?;
            for (index, files) in &contents.stacks {
                if let Ok(stack) = files.read(&survey.folder_of(*index, files), None, "/root") {
                    survey.learn_places(&stack);
                }
            }
        }
        // Each match may move a stack, and so change what it needs.
        let questions = survey.questions.clone();
        for round in (0..50).rev() {
            (survey.questions, survey.lacks, survey.stacks) = (questions.clone(), Vec::new(), Vec::new());
            survey.apply(hints)?;
            survey.lay_out(&contents);
            survey.choose_stacks(&contents);
            survey.lay_out(&contents);
            if round == 0 || !survey.match_paths() && !survey.match_names() {
                break;
            }
        }
        survey.place_home_assistant();
        survey.ask_about_top_folders();
        survey.choose_among_rivals();
        survey.lay_out(&contents);
        survey.plan_loads(&contents.configured);
        let offered = survey.account_for_mounts();
        survey.account_for_sources(&offered, contents.folder.as_deref());
        survey.lay_out(&contents);
        survey.account_for_host(&contents);
        survey.find_lacks();
        Ok(survey)
    }

    /// Lays the series out, with what stacks need of the system's folders.
    fn lay_out(&mut self, contents: &Contents<'_>) {
        for at in 0..self.series.len() {
            let own = self.series[at].snapshot;
            let newest = self.series.iter().find(|it| !own.only.is_empty() && it.snapshot.series == own.job()).cloned();
            for (source, place) in
                newest.iter().flat_map(|it| it.places.iter().filter(|(source, _)| !it.guessed.contains(source)))
            {
                self.series[at].set(source, place);
            }
        }
        self.layout = Layout::of(&self.series);
        let folders = contents.stacks.iter().map(|(index, files)| self.folder_of(*index, files));
        let dumps = self.dumps.iter().filter(|it| it.is_usable()).map(|it| self.series[it.series].place_of(&it.source));
        let needed = BTreeSet::from_iter(folders.chain(dumps).chain(self.mounts().map(|it| it.2.place.clone())));
        for place in needed.iter().filter(|it| !is_volume(it) && !is_of_each_host(it)) {
            self.layout.add(&self.series, place);
        }
        let files = self.series.iter().enumerate().flat_map(|(index, series)| databases::find_files(index, series));
        self.databases = files.filter(|it| self.layout.place_of(it.series, &it.source).is_some()).collect();
    }

    /// Returns the mounts of the started services that need data.
    pub(crate) fn mounts(&self) -> impl Iterator<Item = (&Stack, &Service, &Mount)> {
        let services = self.stacks.iter().flat_map(|stack| stack.started().map(move |it| (stack, it)));
        let all = services.flat_map(|(stack, service)| service.mounts.iter().map(move |it| (stack, service, it)));
        all.filter(|(.., it)| !it.is_elsewhere && !is_of_each_host(&it.place))
    }

    /// Gives paths the places that the user has chosen.
    fn apply(&mut self, hints: &Hints) -> Result<()> {
        let answers = hints
            .answers
            .iter()
            .filter(|(id, _)| !id.split('/').next().unwrap_or_default().trim_start_matches('@').contains('@'));
        let pairs = answers.filter_map(|(id, it)| {
            [(id, it), (it, id)].into_iter().find(|it| it.0.contains(":/")).map(|pair| (id, pair))
        });
        for (id, (from, place)) in pairs.chain(hints.into.iter().map(|pair| (pair.0, pair))) {
            self.questions.given(id);
            let (wanted, source) = crate::selection::split(from)?;
            let place = crate::selection::check_place("into", place)?;
            let fits = |it: &&mut Series<'_>| {
                wanted.is_none_or(|name| it.snapshot.series == name || it.snapshot.job() == name)
            };
            let mut count = 0;
            for series in self.series.iter_mut().filter(fits).filter(|it| it.tree.has(&source)) {
                match place.eq_ignore_ascii_case("skip") {
                    true => drop(series.skipped.insert(source.clone(), UNWANTED)),
                    false => series.set(&source, &place),
                }
                count += 1;
            }
            self.unfound.extend((count == 0).then(|| from.clone()));
        }
        Ok(())
    }

    /// Returns the folder that a stack's files have on the recovered host.
    fn folder_of(&self, index: Option<usize>, files: &StackFiles) -> String {
        index.map_or_else(|| files.found_in.clone(), |index| self.series[index].place_of(&files.found_in))
    }

    fn learn_places(&mut self, stack: &Stack) {
        let tools = stack.services.iter().filter(|service| service.makes_backups());
        for mount in tools.flat_map(|service| &service.mounts).filter(|it| it.target != it.place && !it.is_elsewhere) {
            // The stack's own folder can't tell where it was.
            let is_own = mount.is_relative && is_in(&stack.folder, &mount.place);
            for series in self.series.iter_mut().filter(|series| series.tree.has(&mount.target)) {
                let holds_stack = is_in(&stack.folder, &series.place_of(&mount.target));
                if !(series.snapshot.is_location || is_own && holds_stack) {
                    series.set(&mount.target, &mount.place);
                }
            }
        }
    }

    /// Gives Home Assistant's own backup to the stack that runs it, or notes that there is none.
    fn place_home_assistant(&mut self) {
        let services =
            self.stacks.iter().flat_map(Stack::started).filter(|it| it.image_has(&["homeassistant", "assistant"]));
        let config = services.flat_map(|it| &it.mounts).find(|mount| mount.target == "/config");
        for series in self.series.iter_mut().filter(|series| series.snapshot.series == HOME_ASSISTANT) {
            let Some(member) = &series.snapshot.member else { continue };
            match config {
                _ if series.place_of("/data") != join(HOME_ASSISTANT_FOLDER, "config") => {}
                Some(mount) => series.set("/data", &mount.place),
                None => self.home_assistant = Some(member.version.clone()),
            }
        }
    }

    /// True unless it's certain that no data come back to a place.
    pub(crate) fn may_have(&self, place: &str) -> bool {
        let has = |series: usize, source: &str| {
            let tree = &self.series[series].tree;
            tree.has_data(source) || !tree.has(source) && !tree.lacks(source)
        };
        let restored = self.layout.source_of(place).map(|(series, source)| has(series, &source));
        restored
            .unwrap_or_else(|| self.layout.parts.iter().any(|it| is_in(&it.place, place) && has(it.series, &it.source)))
    }

    /// Returns the paths that stacks mount, as `SERIES:/PATH`. With `or_would`, also where the missing ones would be.
    pub(crate) fn mounted(&self, or_would: bool) -> Vec<String> {
        let mut all = BTreeSet::new();
        let variables = self
            .stacks
            .iter()
            .filter(|it| !it.is_on_host)
            .flat_map(|it| &it.texts)
            .filter(|it| !it.ends_with("ml") && self.may_have(it));
        for place in self.mounts().map(|it| &it.2.place).chain(variables) {
            let is_dumped = self.loads.iter().any(|it| it.data == *place && it.files.is_none());
            match self.layout.source_of(place) {
                _ if is_dumped => {}
                _ if or_would && !self.may_have(place) => {
                    all.extend(self.series.iter().map(|it| it.said(&it.source_for(place))))
                }
                Some((series, source)) if self.may_have(place) => all.extend([self.series[series].said(&source)]),
                _ => {}
            }
        }
        all.extend(
            self.dumps
                .iter()
                .filter(|it| or_would && !it.is_usable())
                .map(|it| self.series[it.series].said(&it.source)),
        );
        // A folder whose place is open may have been the missing one.
        for series in self.series.iter().filter(|_| or_would) {
            for place in self.lacking().iter().filter(|it| !self.is_replaced(it)) {
                let folders = series
                    .tree
                    .all_in("/")
                    .filter(|(path, it)| it.is_folder && is_movable(path) && path.matches('/').count() < 4);
                let paths = folders.map(|it| it.0).take(200).chain(["/"]).map(|it| join(it, file_name(place)));
                all.extend(paths.filter(|it| !series.tree.has_data(it)).map(|it| series.said(&it)));
            }
        }
        for (dump, _) in self.loads.iter().flat_map(|it| it.dumps.values()).filter(|it| it.0.server.is_none()) {
            all.insert(self.series[dump.series].said(dump.source.trim_end_matches("/toc.dat")));
        }
        all.into_iter().collect()
    }
}

#[cfg(test)]
mod tests;
