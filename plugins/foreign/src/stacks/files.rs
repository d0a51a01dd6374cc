//! Finds the files that make up each stack, and has Compose resolve them where it's installed.

use std::collections::BTreeMap;
use std::rc::Rc;

use runbook_yaml::Value as Yaml;

use super::FILES;
use super::reader::items;
use crate::paths::{file_name, join, parent, relative};
use crate::records::Record;
use crate::shell::Job;
use crate::variables::Variables;

/// The project's name in Compose's answer.
pub(super) const PROJECT: &str = "runbook0project";

/// True if a file with this name may be needed to understand a stack.
pub(crate) fn is_stack_file(name: &str) -> bool {
    [".env", ".yml", ".yaml"].iter().any(|it| name.ends_with(it))
}

/// The texts that make up a stack.
#[derive(Debug, Clone, Default)]
pub(crate) struct StackFiles {
    /// The folder in which they were found.
    pub(crate) found_in: String,
    pub(crate) paths: Vec<String>,
    pub(crate) env_files: Vec<String>,
    pub(crate) is_default: bool,
    /// All texts of the snapshot, by their paths.
    pub(crate) texts: Rc<BTreeMap<String, String>>,
    /// Compose's answer.
    pub(crate) resolved: Option<String>,
    pub(crate) records: Vec<Record>,
}

/// What a YAML file is to Compose.
#[derive(PartialEq, Eq)]
enum Kind {
    Stack,
    /// It has services, but they need another file.
    Overlay,
    Other,
}

impl Kind {
    /// Judges a file that can't be parsed by its words, so that its stack is reported instead of overlooked.
    fn of(text: &str) -> Self {
        const SOURCES: [&str; 4] = ["image", "build", "extends", "<<"];
        let (has_services, is_whole) = match runbook_yaml::from_str::<Yaml>(text) {
            Ok(document) => {
                let services = Vec::from_iter(document["services"].as_mapping().into_iter().flatten().map(|it| it.1));
                (!services.is_empty(), services.iter().all(|it| SOURCES.iter().any(|key| it.get(key).is_some())))
            }
            Err(_) => (
                text.trim_prefix('\u{feff}').lines().any(|line| line.starts_with("services:")),
                SOURCES.iter().any(|key| text.contains(&format!("{key}:"))),
            ),
        };
        match (has_services, is_whole) {
            (true, true) => Self::Stack,
            (true, false) => Self::Overlay,
            (false, _) => Self::Other,
        }
    }
}

/// Returns the paths that a Compose file names with `include` and `extends`, and with `env_file`.
fn named_in(path: &str, text: &str) -> [Vec<String>; 2] {
    let mut document: Yaml = runbook_yaml::from_str(text).unwrap_or_default();
    let _ = document.apply_merge();
    let services = Vec::from_iter(document["services"].as_mapping().into_iter().flatten().map(|it| it.1));
    let included = items(&document["include"]).into_iter().chain(services.iter().map(|it| &it["extends"]["file"]));
    [Vec::from_iter(included), services.iter().flat_map(|it| items(&it["env_file"])).collect()].map(|all| {
        let names = all.into_iter().flat_map(|it| items(it.get("path").unwrap_or(it))).filter_map(Yaml::as_str);
        names.map(|it| join(parent(path), it)).collect()
    })
}

impl StackFiles {
    /// Finds the stacks among files, which are given by their paths.
    pub(crate) fn find(texts: &Rc<BTreeMap<String, String>>, records: &[Record]) -> Vec<Self> {
        let new = |paths: Vec<String>| Self {
            found_in: parent(&paths[0]).to_owned(),
            paths,
            texts: texts.clone(),
            ..Self::default()
        };
        let mut all = Vec::<Self>::new();
        for record in records {
            let (mut paths, mut env_files) =
                (record.paths("project.config_files"), record.paths("project.environment_file"));
            [&mut paths, &mut env_files].into_iter().for_each(|it| it.retain(|path| texts.contains_key(path)));
            let is_its = |it: &&mut Self| {
                it.records[0].label("project") == record.label("project") && it.paths.first() == paths.first()
            };
            if let Some(known) = all.iter_mut().find(is_its) {
                known.records.push(record.clone());
            } else if !paths.is_empty() && paths == record.paths("project.config_files") {
                let is_default = default_files(texts, parent(&paths[0])) == paths;
                all.push(Self { env_files, is_default, records: vec![record.clone()], ..new(paths) });
            }
        }
        for (path, text) in texts.iter().filter(|it| it.0.ends_with("ml")) {
            let (usual, kind) = (default_files(texts, parent(path)), Kind::of(text));
            let files = match usual.first() {
                _ if all.iter().any(|it| !it.records.is_empty() && it.paths.contains(path)) => continue,
                Some(first) if first == path => Self { is_default: true, ..new(usual) },
                _ if kind == Kind::Other || usual.contains(path) => continue,
                _ if kind == Kind::Stack => new(vec![path.clone()]),
                Some(first) if file_name(path).contains("compose") => new(vec![first.clone(), path.clone()]),
                _ => continue,
            };
            // Portainer keeps the variables there.
            let variables = Some(join(parent(path), "stack.env")).filter(|it| texts.contains_key(it));
            all.push(Self { env_files: Vec::from_iter(variables), ..files });
        }
        let included =
            Vec::from_iter(all.iter().flat_map(|it| it.needed().into_iter().filter(|path| !it.paths.contains(path))));
        all.retain(|it| !it.records.is_empty() || !included.contains(&it.paths[0]));
        all
    }

    /// Returns all files that Compose would read, as far as their names have no variables.
    pub(crate) fn needed(&self) -> Vec<String> {
        let (mut all, mut open) = (self.env_files.clone(), self.paths.clone());
        while let Some(path) = open.pop() {
            if !all.contains(&path) {
                let [included, variables] = named_in(&path, self.texts.get(&path).map_or("", String::as_str));
                open.extend(included);
                all.extend(variables.into_iter().chain([join(parent(&path), ".env"), path]));
            }
        }
        all.sort();
        all.dedup();
        all
    }

    /// Returns the look that prints Compose's answer under a name.
    pub(crate) fn resolving(&self, name: &str) -> Job {
        let option = |key: &'static str| move |path: &String| format!("--{key}={}", relative(path, &self.found_in));
        Job::of("look_resolved", [name, &self.found_in, "--profile=*", "--project-name", PROJECT])
            .args(self.paths.iter().map(option("file")))
            .args(self.env_files.iter().map(option("env-file")))
    }
}

/// Returns the files that Compose finds in a folder by itself.
fn default_files(texts: &BTreeMap<String, String>, folder: &str) -> Vec<String> {
    let there = |name: &str| Some(join(folder, name)).filter(|it| texts.contains_key(it));
    if let Some(names) =
        Variables::parse(texts.get(&join(folder, ".env")).map_or("", String::as_str)).get("COMPOSE_FILE")
    {
        return names.split(':').filter_map(there).collect();
    }
    let Some(first) = FILES.into_iter().find_map(there) else { return Vec::new() };
    [first].into_iter().chain(FILES.into_iter().find_map(|it| there(&it.replace(".y", ".override.y")))).collect()
}
