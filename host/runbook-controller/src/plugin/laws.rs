//! Checks that a plugin keeps the laws in its test cases.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runbook_engine::options::Actions;
use runbook_language::parse::{Component, Mentions};
use runbook_laws::{Case, CaseError, Harness, Judgement, Law};
use runbook_model::consent::Consent;
use runbook_model::manifest::{Action, Manifest};

use super::project::PluginProject;
use super::read_component;
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::standard;

/// The largest file of a case in bytes.
const MAX_CASE: u64 = runbook_laws::LARGEST_CASE as u64;

/// Selects the plugin, cases and laws to check.
#[derive(Debug, Default)]
pub struct LawOptions {
    /// A project's folder, a standard plugin, or the path of a component.
    pub plugin: String,
    /// The folder of the cases. The default is `cases` in the project, or next to the component.
    pub cases: Option<PathBuf>,
    /// Checks only the case of this name.
    pub case: Option<String>,
    /// The numbers of the laws to check. Empty means all.
    pub laws: Vec<usize>,
    /// Runs only this trial, as a [`runbook_laws::Breach`] names it.
    pub trial: Option<String>,
}

/// The judgements of all cases.
pub struct LawResults {
    /// The laws that were checked.
    pub laws: Vec<Law>,
    /// The name of each case, with a judgement for each law.
    pub rows: Vec<(String, Vec<(Law, Judgement)>)>,
    /// The folder of the cases.
    pub cases: PathBuf,
    /// The plugin's actions that none of the checked cases uses.
    pub uncovered: Vec<String>,
}

/// The plugin under test, and the folder of its cases.
struct PluginUnderTest {
    name: String,
    catalog: Arc<GrantedCatalog>,
    cases: PathBuf,
}

/// Judges the laws in all cases, several at a time. `progress` gets each judgement with its case as soon as it is made.
pub async fn verify(
    options: &LawOptions,
    frontend: &Frontend,
    progress: fn(&str, Law, &Judgement),
) -> Result<LawResults, ControllerError> {
    let subject = PluginUnderTest::find(options, frontend)?;
    let laws = laws(options)?;
    let cases = subject.read(options, frontend)?;
    for plugin in used_plugins(&cases).into_iter().filter(|name| subject.catalog.0.loaded(name).is_some()) {
        subject.catalog.0.host().prepare(&plugin).await.map_err(ControllerError::refused)?;
    }
    let actions = Arc::clone(&subject.catalog) as Arc<dyn Actions>;
    let harness = Harness::new(subject.catalog.0.plugins(), actions, options.trial.clone());
    let harness = Arc::new(harness.about(subject.name.clone()));
    let uncovered = subject.uncovered(&cases);

    let mut rows: Vec<_> = cases.iter().map(|case| (case.name.clone(), Vec::new())).collect();
    let (mut running, mut waiting) = (tokio::task::JoinSet::new(), cases.into_iter().enumerate());
    let at_once = std::thread::available_parallelism().map_or(1, usize::from);
    loop {
        while running.len() < at_once
            && let Some((number, case)) = waiting.next()
        {
            let (harness, laws) = (Arc::clone(&harness), laws.clone());
            running.spawn(async move {
                let report = |law: Law, judgement: &Judgement| progress(&case.name, law, judgement);
                (number, harness.judge(&case, &laws, &report).await)
            });
        }
        match running.join_next().await {
            None => break,
            Some(Ok((number, judged))) => rows[number].1 = judged,
            Some(Err(error)) => return Err(ControllerError::internal(format!("a case: {error}"))),
        }
    }
    Ok(LawResults { laws, rows, cases: subject.cases, uncovered })
}

impl PluginUnderTest {
    fn find(options: &LawOptions, frontend: &Frontend) -> Result<Self, ControllerError> {
        let plugins = standard::all().iter().map(|plugin| plugin.name.to_owned()).collect();
        let mut mentions = Mentions { plugins, ..Mentions::default() };
        let path = Path::new(&options.plugin);
        let (name, folder) = if path.join("plugin.toml").is_file() {
            let project = PluginProject::open(path)?;
            let component = project.component();
            if component.exists() || standard::find(&project.name).is_none() {
                mentions.components.insert(component_of(&project.name, &component));
            }
            (project.name.clone(), Some(project.dir))
        } else if options.plugin.ends_with(".wasm") || path.is_file() {
            let name = read_component(path)?.manifest.name;
            mentions.components.insert(component_of(&name, path));
            (name, path.parent().map(Path::to_path_buf))
        } else {
            (options.plugin.clone(), None)
        };

        let catalog = Catalog::of_project(&mentions, frontend)?;
        if catalog.loaded(&name).is_none() {
            return Err(ControllerError::usage(format!("there is no plugin `{name}`"))
                .hint("give a plugin of the program, the folder of a project, or the path of a component"));
        }
        let cases = options.cases.clone().or_else(|| folder.map(|folder| folder.join("cases"))).ok_or_else(|| {
            ControllerError::usage(format!("where are the cases of `{name}`?"))
                .hint("--cases DIR names the folder of its cases; in a project it is cases/")
        })?;
        Ok(Self { name, catalog: Arc::new(GrantedCatalog(catalog)), cases })
    }

    /// Reads the cases. Each is a runbook `NAME.toml` with its simulated world in `NAME.world.toml`.
    fn read(&self, options: &LawOptions, frontend: &Frontend) -> Result<Vec<Case>, ControllerError> {
        let folder = self.cases.display();
        let listed = std::fs::read_dir(&self.cases).map_err(|error| {
            ControllerError::usage(format!("{folder}: {error}")).hint(
                "a case is a runbook, cases/NAME.toml, and the world that it runs in, cases/NAME.world.toml: see \
                 plugins/README.md",
            )
        })?;
        let mut names: Vec<String> = listed
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter_map(|name| name.strip_suffix(".toml").filter(|name| !name.ends_with(".world")).map(str::to_owned))
            .filter(|name| options.case.as_ref().is_none_or(|case| case == name))
            .collect();
        names.sort();
        if names.is_empty() {
            let what = options.case.as_ref().map_or("no cases".to_owned(), |case| format!("no case `{case}`"));
            return Err(ControllerError::usage(format!("{folder} has {what}")));
        }
        names.iter().map(|name| self.case(name, frontend)).collect()
    }

    fn case(&self, name: &str, frontend: &Frontend) -> Result<Case, ControllerError> {
        let file = self.cases.join(format!("{name}.toml"));
        let world_file = self.cases.join(format!("{name}.world.toml"));
        let (runbook, world) = (text(&file)?, text(&world_file)?);
        let shown = file.display().to_string();
        Case::read(name, &shown, &runbook, &world, self.catalog.as_ref()).map_err(|error| match error {
            CaseError::Runbook(diagnostics) => {
                frontend.notices.diagnostics(&diagnostics);
                ControllerError::mistakes(&shown, diagnostics.len())
            }
            CaseError::World(error) => ControllerError::invalid(format!("{}: {error}", world_file.display())),
            error => ControllerError::invalid(format!("{shown}: {error}")),
        })
    }

    /// Returns the plugin's actions that no case uses.
    fn uncovered(&self, cases: &[Case]) -> Vec<String> {
        let covered: BTreeSet<String> = cases.iter().flat_map(Case::actions).collect();
        let actions = self.catalog.0.loaded(&self.name).map(|loaded| &loaded.manifest.actions);
        let names = actions.into_iter().flatten().map(|action| format!("{}/{}", self.name, action.name));
        names.filter(|name| !covered.contains(name)).collect()
    }
}

fn component_of(name: &str, path: &Path) -> Component {
    Component { name: name.to_owned(), path: path.to_string_lossy().into_owned() }
}

fn text(path: &Path) -> Result<String, ControllerError> {
    let shown = path.display();
    let size = std::fs::metadata(path).map(|file| file.len());
    let text = size.and_then(|size| match size > MAX_CASE {
        true => Err(std::io::Error::other(format!("it is larger than {} KiB", MAX_CASE >> 10))),
        false => runbook_files::read_to_string(path),
    });
    text.map_err(|error| ControllerError::usage(format!("{shown}: {error}")))
}

fn laws(options: &LawOptions) -> Result<Vec<Law>, ControllerError> {
    if options.laws.is_empty() {
        return Ok(Law::ALL.to_vec());
    }
    let law = |number: &usize| {
        Law::numbered(*number)
            .ok_or_else(|| ControllerError::usage(format!("there is no law {number}: they are 1 to 8")))
    };
    options.laws.iter().map(law).collect()
}

fn used_plugins(cases: &[Case]) -> BTreeSet<String> {
    let actions = cases.iter().flat_map(Case::actions);
    actions.filter_map(|action| action.split_once('/').map(|(plugin, _)| plugin.to_owned())).collect()
}

/// A catalog in which every ask counts as granted, because the laws test what a plugin does with its permissions.
struct GrantedCatalog(Catalog);

impl Actions for GrantedCatalog {
    fn action(&self, plugin: &str, action: &str) -> Option<(&Action, Consent)> {
        self.0.action(plugin, action).map(|(action, _)| (action, Consent::Implied))
    }
}

impl runbook_language::parse::Catalog for GrantedCatalog {
    fn manifest(&self, plugin: &str) -> Option<&Manifest> {
        self.0.manifest(plugin)
    }

    fn names(&self) -> Vec<String> {
        self.0.names().map(str::to_owned).collect()
    }

    fn is_builtin(&self, plugin: &str) -> bool {
        self.0.loaded(plugin).is_some()
    }
}

#[cfg(test)]
mod compositions;
