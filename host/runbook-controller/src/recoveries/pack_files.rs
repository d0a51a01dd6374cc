//! Finds the recoveries among the files of a pack, and the files that each of them needs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use runbook_language::parse::join_path;
use runbook_model::text;
use runbook_packs::config::FileKind;
use runbook_packs::lock::is_lock_path;
use runbook_packs::pack::Pack;
use runbook_packs::secret_files;
use toml::{Table, Value};

/// The keys whose values are names, prose or includes, and never the paths of other files.
const NOT_PATHS: [&str; 10] =
    ["include", "id", "name", "uses", "on", "among", "needs", "tags", "labels", "description"];

/// The files of a pack, with the TOML files parsed.
pub(super) struct PackFiles<'a> {
    pub(super) pack: &'a Pack,
    documents: BTreeMap<&'a str, Table>,
    /// The sources of secrets. They belong to no recovery, so they are neither shown nor copied.
    secrets: BTreeSet<PathBuf>,
}

/// Returns the names of a pack's recoveries: its runbooks that no other one includes.
pub fn names_in_pack(pack: &Pack) -> Vec<String> {
    PackFiles::of(pack).recoveries().into_keys().collect()
}

impl<'a> PackFiles<'a> {
    pub(super) fn of(pack: &'a Pack) -> Self {
        let parse = |path: &'a str| Some((path, text::read(pack.file(path)?).ok()?.parse().ok()?));
        let paths = pack.config.files.iter().map(|file| file.path.as_str());
        // A file of any name can be included.
        Self { pack, documents: paths.filter_map(parse).collect(), secrets: secret_files::declared_in_pack(pack) }
    }

    fn paths(&self) -> impl Iterator<Item = &'a str> {
        self.pack.config.files.iter().map(|file| file.path.as_str()).filter(|path| !is_lock_path(path))
    }

    /// Returns the TOML files that `pack.toml` lists under `runbooks`.
    fn listed(&self) -> impl Iterator<Item = &'a str> {
        let listed = self.pack.config.files.iter().filter(|file| file.kind == FileKind::Runbook);
        listed.map(|file| file.path.as_str()).filter(|path| path.strip_suffix(".toml").is_some())
    }

    pub(super) fn document(&self, path: &str) -> Option<&Table> {
        self.documents.get(path)
    }

    pub(super) fn has_steps(&self, path: &str) -> bool {
        self.document(path).is_some_and(|document| document.contains_key("step"))
    }

    /// Returns the path of each recovery, by its name. That is the name of its file, unless two have the same.
    pub(super) fn recoveries(&self) -> BTreeMap<String, &'a str> {
        let included: BTreeSet<String> = self.paths().flat_map(|path| self.includes(path)).collect();
        let paths = self.listed().filter(|path| self.has_steps(path) && !included.contains(*path));
        let paths: Vec<&str> = paths.collect();
        let name = |path: &str| {
            let is_unique = paths.iter().filter(|other| file_name(other) == file_name(path)).count() == 1;
            let name = if is_unique { file_name(path).to_owned() } else { path.replace('/', "-") };
            name.trim_suffix(".toml").to_owned()
        };
        paths.iter().map(|path| (name(path), *path)).collect()
    }

    /// Returns the files that look like runbooks, but belong to no recovery: they are broken, or include each other.
    pub(super) fn strays(&self) -> Vec<&'a str> {
        let used: BTreeSet<&str> = self.recoveries().into_values().flat_map(|path| self.needed_by(path)).collect();
        let is_runbook = |it: &Table| it.contains_key("step") || it.contains_key("schema") && it.contains_key("name");
        self.listed().filter(|path| !used.contains(path) && self.document(path).is_none_or(is_runbook)).collect()
    }

    /// Returns the files that a runbook includes directly.
    fn includes(&self, path: &str) -> Vec<String> {
        let steps = self.document(path).map(all_steps).unwrap_or_default();
        steps.iter().filter_map(|step| resolve(path, step.get("include")?.as_str()?)).collect()
    }

    /// Returns a runbook and all that it includes, at any depth.
    pub(super) fn with_includes(&self, runbook: &'a str) -> Vec<&'a str> {
        let (mut found, mut next) = (vec![runbook], 0);
        while let Some(path) = found.get(next) {
            let includes = self.includes(path);
            let new = self.paths().filter(|path| includes.iter().any(|it| it == path) && !found.contains(path));
            found.extend(new.collect::<Vec<_>>());
            next += 1;
        }
        found
    }

    /// Returns a runbook, its includes, the files and folders that they name, and the folder of the runbook's name.
    pub(super) fn needed_by(&self, runbook: &'a str) -> BTreeSet<&'a str> {
        let runbooks = self.with_includes(runbook);
        let mut named = BTreeSet::from([runbook.trim_suffix(".toml").to_owned()]);
        for (path, document) in runbooks.iter().filter_map(|path| Some((path, self.document(path)?))) {
            let mut texts = Vec::new();
            possible_paths(document, &mut texts);
            // The host vars of an inventory can name files, too.
            let inventory = document.get("inventory").and_then(|it| self.document(&resolve(path, it.as_str()?)?));
            inventory.into_iter().for_each(|inventory| possible_paths(inventory, &mut texts));
            named.extend(texts.into_iter().filter_map(|text| resolve(path, fixed_part(text))));
        }
        let is_named = |path: &&str| named.iter().any(|name| is_at_or_below(path, name));
        // A runbook that is only mentioned is a recovery of its own.
        let is_part = |path: &&str| !(self.has_steps(path) && named.contains(*path));
        let is_public = |path: &&str| !self.secrets.contains(Path::new(path));
        self.paths().filter(is_named).filter(is_part).filter(is_public).chain(runbooks).collect()
    }

    /// Returns every file that can make something run: runbooks, the files that they need, and scripts.
    pub(super) fn runnable(&self) -> BTreeSet<&'a str> {
        let scripts = self.paths().filter(|path| self.pack.file(path).is_some_and(|bytes| bytes.starts_with(b"#!")));
        let runbooks = self.paths().filter(|path| self.has_steps(path));
        runbooks.flat_map(|path| self.needed_by(path)).chain(scripts).chain(self.strays()).collect()
    }
}

/// Collects the strings of a runbook or inventory that may name a file.
pub(super) fn possible_paths<'t>(table: &'t Table, found: &mut Vec<&'t str>) {
    fn of_value<'t>(value: &'t Value, found: &mut Vec<&'t str>) {
        match value {
            Value::String(text) => found.push(text),
            Value::Array(items) => items.iter().for_each(|item| of_value(item, found)),
            Value::Table(table) => possible_paths(table, found),
            _ => {}
        }
    }
    let values = table.iter().filter(|(key, value)| value.is_table() || !NOT_PATHS.contains(&key.as_str()));
    values.for_each(|(_, value)| of_value(value, found));
}

/// Returns a path, or the folder in front of its first expression.
fn fixed_part(text: &str) -> &str {
    match text.split_once("{{") {
        Some((start, _)) => start.rsplit_once('/').map_or("", |(folder, _)| folder),
        None => text,
    }
}

/// Returns the steps of a runbook, followed by those within its blocks.
pub(super) fn all_steps(document: &Table) -> Vec<&Table> {
    let (mut steps, mut next) = (tables(document, "step").collect::<Vec<_>>(), 0);
    while let Some(step) = steps.get(next).copied() {
        steps.extend(tables(step, "do").chain(tables(step, "rescue")));
        next += 1;
    }
    steps
}

/// Returns the tables in the list under a key.
pub(super) fn tables<'t>(table: &'t Table, key: &str) -> impl Iterator<Item = &'t Table> + use<'t> {
    table.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_table)
}

/// Resolves a path that is written in `file`. `None` if it leads out of the pack, or names the file's own folder.
fn resolve(file: &str, path: &str) -> Option<String> {
    normalise(path).is_none_or(|path| !path.is_empty()).then(|| normalise(&join_path(file, path)))?
}

/// Removes `.` and `..` from a relative path. `None` if it is absolute or leads upwards.
pub(super) fn normalise(path: &str) -> Option<String> {
    if path.starts_with(['/', '~']) {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

pub(super) fn is_at_or_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
