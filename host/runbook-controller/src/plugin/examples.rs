//! Collects the plugin and the example runbooks for a plugin's reference page.

use std::fs;
use std::path::{Path, PathBuf};

use runbook_language::diagnostic::has_errors;
use runbook_language::plan::Runbook;
use runbook_plugins::Loaded;

use super::project::PluginProject;
use super::{load_component, read_component};
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::transport;

/// The largest example in bytes. A page is meant to be read.
const MAX_EXAMPLE: u64 = 64 << 10;

/// A validated runbook that shows how a plugin is used.
pub struct PluginExample {
    /// The name of its file.
    pub name: String,
    /// The runbook's description.
    pub description: String,
    /// The runbook's text.
    pub text: String,
    /// True if it can be planned on this computer alone, without asking for inputs.
    pub can_plan: bool,
}

/// Finds the plugin to document, and its project's folder of examples. `asked` is a project's folder, a component or a
/// standard plugin. A project is built first, so that the page matches its sources.
pub async fn find_documented(asked: &str, frontend: &Frontend) -> Result<(Loaded, Option<PathBuf>), ControllerError> {
    let path = Path::new(asked);
    if path.is_dir() {
        let project = PluginProject::open(path)?;
        let component = project.build()?;
        let (loaded, _) = load_component(&project.name, &component, frontend).await?;
        let examples = Some(project.dir.join("examples")).filter(|folder| folder.is_dir());
        return Ok(((*loaded).clone(), examples));
    }
    if path.is_file() {
        return Ok((read_component(path)?, None));
    }
    let catalog = Catalog::standard(frontend)?;
    let Some(loaded) = catalog.loaded(asked) else {
        let known = catalog.names().collect::<Vec<_>>().join(", ");
        return Err(ControllerError::usage(format!("there is no plugin `{}`", asked.escape_debug()))
            .hint(format!("give a project's folder, the path of a component, or one of {known}")));
    };
    Ok((loaded.clone(), None))
}

/// Lists the runbooks in a folder, sorted by name.
pub fn example_files(folder: Option<&Path>) -> Result<Vec<PathBuf>, ControllerError> {
    let Some(folder) = folder else { return Ok(Vec::new()) };
    let wrong = |error: std::io::Error| ControllerError::usage(format!("{}: {error}", folder.display()));
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(wrong)? {
        let path = entry.map_err(wrong)?.path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Reads and validates an example.
pub fn read_example(file: &Path, frontend: &Frontend) -> Result<PluginExample, ControllerError> {
    let wrong = |error: std::io::Error| ControllerError::usage(format!("{}: {error}", file.display()));
    if fs::metadata(file).map_err(wrong)?.len() > MAX_EXAMPLE {
        return Err(ControllerError::invalid(format!("{} is too large for an example", file.display())));
    }
    let text = runbook_files::read_to_string(file).map_err(wrong)?;
    let (loaded, diagnostics) = load::check(file, FileCheck::Skip, frontend)?;
    frontend.notices.diagnostics(&diagnostics);
    let Some(loaded) = loaded.filter(|_| !has_errors(&diagnostics)) else {
        return Err(ControllerError::mistakes(&file.display().to_string(), diagnostics.len()));
    };
    let can_plan = is_self_contained(&loaded.runbook);
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(PluginExample { name, description: loaded.runbook.description.unwrap_or_default(), text, can_plan })
}

/// True if the runbook needs no other machine and no input.
fn is_self_contained(runbook: &Runbook) -> bool {
    runbook.clusters.is_empty()
        && runbook.hosts.iter().all(transport::is_local)
        && runbook.inputs.iter().all(|input| input.default.is_some())
}
