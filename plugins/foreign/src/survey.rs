//! Finds out what a backup has: stacks, volumes and databases, how they come back, and what they lack.

mod lacks;
mod loads;

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

pub(crate) use self::lacks::{Lack, Needs};
pub(crate) use self::loads::Load;
use crate::backup::Backup;
use crate::catalog::{HOME_ASSISTANT, Snapshot};
use crate::databases::{self, Configured, Dump, Engine, Files};
use crate::layout::{HOME_ASSISTANT_FOLDER, Layout, Series};
use crate::paths::{file_name, is_in, is_of_each_host, is_volume, join, parent};
use crate::shell::Job;
use crate::stacks::{Stack, StackFiles, is_stack_file};
use crate::words::plain;

/// The most series of a host that are listed.
const MOST_SERIES: usize = 200;
/// The most files of a snapshot that are read to see whether they're dumps.
const MOST_DUMPS: usize = 30;

/// Facts from the user that the backup itself doesn't have.
#[derive(Default, Input)]
pub(crate) struct Hints {
    /// Folders on the host with Compose files that the backup doesn't have.
    #[input(default, item_pattern = "^/")]
    pub(crate) compose: Vec<String>,
    /// Other places for paths in the backup, as in `foreign/restore`.
    #[input(default)]
    pub(crate) into: BTreeMap<String, String>,
    /// The databases of a borgmatic configuration that the backup doesn't have.
    #[input(default)]
    pub(crate) databases: Vec<Configured>,
}

/// The listings and files that have been read of a backup.
#[derive(Default)]
pub(crate) struct Contents<'a> {
    /// The newest comes first.
    pub(crate) series: Vec<Series<'a>>,
    /// The files of each stack, with the index of their series. Those on the host have none.
    pub(crate) stacks: Vec<(Option<usize>, StackFiles)>,
    pub(crate) dumps: Vec<Dump>,
    pub(crate) configured: Vec<Configured>,
}

impl<'a> Contents<'a> {
    /// Lists the files of snapshots.
    pub(crate) fn list(backup: &Backup<'_>, name: &str, chosen: &[&'a Snapshot]) -> Result<Self> {
        ensure!(
            chosen.len() <= MOST_SERIES,
            "{name} has {} series, and at most {MOST_SERIES} can be read",
            chosen.len()
        );
        let series =
            |snapshot: &&'a Snapshot| Ok(Series::new(backup.catalog.tool, name, snapshot, backup.tree(snapshot)?));
        let series = chosen.iter().filter(|snapshot| !snapshot.is_add_on()).map(series).collect::<Result<_>>()?;
        Ok(Self { series, ..Self::default() })
    }

    /// Reads the Compose files, borgmatic's configuration, and the beginnings of dumps.
    pub(crate) fn read(mut self, backup: &Backup<'_>, hints: &Hints) -> Result<Self> {
        self.configured.clone_from(&hints.databases);
        for (index, Series { snapshot, tree, .. }) in self.series.iter().enumerate() {
            let is_wanted = |path: &&str| {
                let is_borgmatic = path.contains("borgmatic")
                    && [".yaml", ".yml", "manifest.json"].iter().any(|it| path.ends_with(it));
                let is_of_stack = is_stack_file(file_name(path))
                    && tree.children(parent(path)).iter().any(|it| file_name(it).contains("compose."));
                let is_example =
                    path.split('/').any(|it| ["node_modules", "vendor", "examples", ".devcontainer"].contains(&it));
                let entry = tree.nearest(path);
                (is_borgmatic || is_of_stack) && !is_example && entry.is_file && entry.bytes <= 1 << 18
            };
            let wanted: Vec<&str> =
                tree.named(|name| is_stack_file(name) || name.contains('.')).filter(is_wanted).take(1000).collect();
            let mut texts = backup.texts(snapshot, &wanted)?;

            let manifests = texts.iter().filter(|(path, _)| path.ends_with("/bootstrap/manifest.json"));
            let manifests: Vec<Value> = manifests.filter_map(|(_, text)| serde_json::from_str(text).ok()).collect();
            let named = manifests.iter().flat_map(|it| it["config_paths"].as_array().into_iter().flatten());
            let named: Vec<&str> = named.filter_map(Value::as_str).filter(|path| tree.has(path)).collect();
            let unread: Vec<&str> = named.iter().copied().filter(|path| !texts.contains_key(*path)).collect();
            texts.extend(backup.texts(snapshot, &unread)?);
            let configurations =
                texts.iter().filter(|(path, _)| path.contains("borgmatic") || named.contains(&path.as_str()));
            self.configured.extend(configurations.flat_map(|(_, text)| Configured::read(text)));
            self.stacks.extend(StackFiles::find(&texts).into_iter().map(|files| (Some(index), files)));
            self.dumps.extend(identify(backup, snapshot, databases::find_dumps(index, &self.series[index]))?);
        }
        self.stacks
            .extend(StackFiles::find(&backup.host_texts(&hints.compose)?).into_iter().map(|files| (None, files)));
        Ok(self)
    }
}

/// Keeps the files that are dumps, and notes their engines.
fn identify(backup: &Backup<'_>, snapshot: &Snapshot, found: Vec<Dump>) -> Result<Vec<Dump>> {
    let (mut dumps, mut others): (Vec<Dump>, Vec<Dump>) = found.into_iter().partition(|dump| dump.server.is_some());
    // Applications have many migrations, but those are old.
    others.sort_by(|a, b| b.time.cmp(&a.time));
    others.truncate(MOST_DUMPS);
    if others.is_empty() {
        return Ok(dumps);
    }
    let mut calls = Job::default();
    others.iter().for_each(|dump| calls.add("look_dump_kind", [&dump.source]));
    let kinds = backup.look_into(snapshot, calls)?;
    ensure!(kinds.lines().count() == others.len(), "the dumps in {} can't be read", snapshot.handle);
    for (dump, line) in others.into_iter().zip(kinds.lines()) {
        let engine = match line.split(' ').next() {
            Some("custom" | "postgres") => Engine::Postgres,
            Some("mysql") => Engine::MySql,
            _ => continue,
        };
        dumps.push(Dump { engine: Some(engine), ..dump });
    }
    Ok(dumps)
}

/// How a backup comes back.
#[derive(Default)]
pub(crate) struct Survey<'a> {
    pub(crate) series: Vec<Series<'a>>,
    pub(crate) layout: Layout,
    pub(crate) stacks: Vec<Stack>,
    /// The folders of the stacks whose files are on the host, and not in the backup.
    pub(crate) on_host: Vec<String>,
    pub(crate) databases: Vec<Files>,
    pub(crate) dumps: Vec<Dump>,
    pub(crate) loads: Vec<Load>,
    /// The places of SQLite files, with those of the dumps that replace them.
    pub(crate) sqlite: BTreeMap<String, String>,
    /// The version of a Home Assistant that no stack runs.
    pub(crate) home_assistant: Option<String>,
    pub(crate) lacks: Vec<Lack>,
}

impl<'a> Survey<'a> {
    pub(crate) fn of(contents: Contents<'a>, hints: &Hints) -> Result<Self> {
        let Contents { series, stacks, dumps, configured } = contents;
        let mut survey = Self { series, dumps, ..Self::default() };
        // A backup tool in a container tells the places of what it has saved, among them those of other stacks.
        for _ in 0..2 {
            survey.apply(&hints.into)?;
            for (index, files) in &stacks {
                if let Ok(stack) = files.read(&survey.folder_of(*index, files), None) {
                    survey.learn_places(&stack);
                }
            }
        }
        survey.apply(&hints.into)?;
        survey.layout = Layout::of(&survey.series);
        survey.add_stacks(&stacks);
        survey.match_guesses();
        survey.place_home_assistant();
        survey.layout = Layout::of(&survey.series);

        let mounts = survey.stacks.iter().flat_map(Stack::started).flat_map(|service| &service.mounts);
        for mount in mounts.filter(|mount| !is_volume(&mount.place) && !is_of_each_host(&mount.place)) {
            survey.layout.add(&survey.series, &mount.place);
        }
        let files = survey.series.iter().enumerate().flat_map(|(index, series)| databases::find_files(index, series));
        survey.databases = files.filter(|it| survey.layout.place_of(it.series, &it.source).is_some()).collect();
        survey.plan_loads(&configured);
        survey.find_lacks();
        Ok(survey)
    }

    fn apply(&mut self, into: &BTreeMap<String, String>) -> Result<()> {
        for (from, place) in into {
            let (wanted, source) = crate::selection::split(from)?;
            let place = crate::selection::check_place("into", place)?;
            let fits =
                |it: &&mut Series<'_>| wanted.is_none_or(|name| it.snapshot.series == name) && it.tree.has(&source);
            let count = self.series.iter_mut().filter(fits).map(|series| series.set(&source, &place)).count();
            ensure!(count > 0, "the backup has no {from}");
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

    fn add_stacks(&mut self, all: &[(Option<usize>, StackFiles)]) {
        // Files on the host come first, then outer folders.
        let mut all: Vec<_> = all.iter().map(|(index, files)| (index, self.folder_of(*index, files), files)).collect();
        all.sort_by_key(|(index, folder, _)| (index.is_some(), folder.matches('/').count(), **index));
        for (index, folder, files) in all {
            let is_restored =
                index.is_none() || self.layout.parts.iter().any(|it| crate::paths::overlap(&it.place, &folder));
            if !is_restored || self.stacks.iter().any(|stack| stack.folder == folder) {
                continue;
            }
            let holds = |stack: &&Stack| {
                let mut own = stack.mounts().filter(|it| it.place != stack.folder && is_in(&it.place, &stack.folder));
                own.any(|mount| is_in(&folder, &mount.place))
            };
            let stack = match files.read(&folder, None) {
                _ if is_volume(&folder) => {
                    Err("it is in a volume, where tools such as Portainer keep stacks".to_owned())
                }
                _ if self.stacks.iter().any(|stack| holds(&stack)) => {
                    Err("it is among another stack's data".to_owned())
                }
                Ok(stack) if self.stacks.iter().any(|it| it.project == stack.project) => {
                    Err(format!("another stack is named {}, too", stack.project))
                }
                Ok(stack) => Ok(self.with_saved_name(files, stack)),
                Err(why) => Err(why),
            };
            match stack {
                Ok(stack) => {
                    self.on_host.extend(index.is_none().then_some(folder));
                    self.stacks.push(stack);
                }
                Err(why) => {
                    self.lack(format!("Compose file in {folder}"), format!("not started: {why}"), "start it yourself")
                }
            }
        }
    }

    /// A stack that was started with `--project-name` has left that name in those of its volumes.
    fn with_saved_name(&self, files: &StackFiles, stack: Stack) -> Stack {
        let prefix = format!("{}_", stack.project);
        let keys: Vec<&str> = stack.mounts().filter_map(|it| it.place.strip_prefix(&prefix)).collect();
        let has = |project: &str, key: &&str| self.layout.source_of(&format!("{project}_{key}")).is_some();
        let Some(first) = keys.first().filter(|_| !keys.iter().any(|key| has(&stack.project, key))) else {
            return stack;
        };
        let names = self.layout.parts.iter().filter_map(|part| part.place.strip_suffix(first)?.strip_suffix('_'));
        let is_related =
            |name: &&str| !name.starts_with('/') && (name.contains(&stack.project) || stack.project.contains(name));
        match names.filter(is_related).filter(|name| keys.iter().all(|key| has(name, key))).collect::<Vec<_>>()[..] {
            [name] => files.read(&stack.folder, Some(name)).unwrap_or(stack),
            _ => stack,
        }
    }

    /// Takes a volume whose name was guessed for the only one of a stack that ends like it.
    fn match_guesses(&mut self) {
        let mounts = self.stacks.iter().flat_map(Stack::mounts).map(|mount| mount.place.as_str());
        let mut volumes: Vec<&str> = mounts.filter(|place| is_volume(place)).collect();
        volumes.sort_unstable();
        volumes.dedup();
        for series in &mut self.series {
            for source in series.guessed.clone() {
                let guess = series.place_of(&source);
                let ending = format!("_{}", plain(&guess, "_"));
                let fits = |name: &&&str| is_volume(&guess) && format!("_{}", plain(name, "_")).ends_with(&ending);
                if let [only] = volumes.iter().filter(fits).collect::<Vec<_>>()[..] {
                    series.set(&source, only);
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

    /// True unless it's certain that nothing comes back to a place.
    pub(crate) fn may_have(&self, place: &str) -> bool {
        let restored = self.layout.source_of(place).map(|(series, source)| !self.series[series].tree.lacks(&source));
        restored.unwrap_or_else(|| self.layout.parts.iter().any(|part| is_in(&part.place, place)))
    }
}

#[cfg(test)]
mod tests;
