//! Reads a runbook file, checks it, and loads its plugins.

mod stamps;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runbook_language::diagnostic::{Diagnostic, has_errors};
use runbook_language::expr::syntax;
use runbook_language::parse::{self, Component, Document, Mentions, PackMention};
use runbook_language::plan::{InputType, Runbook};
use runbook_model::text;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::run_folders::RunSettings;
use crate::steps::used_plugins;
use crate::{dirs, files};

pub use stamps::FileStamps;

/// A checked runbook with its plugins.
pub struct LoadedRunbook {
    /// The runbook.
    pub runbook: Runbook,
    /// The plugins that it uses.
    pub catalog: Catalog,
    /// The absolute path of the runbook's folder.
    pub(crate) folder: String,
    /// The user's home folder.
    pub(crate) home: String,
    /// The local files and folders that the runbook names. Relative paths start at the current folder.
    pub(crate) files: BTreeSet<String>,
}

impl LoadedRunbook {
    /// Wraps a runbook whose files aren't written yet. It has no folder, so it can be granted but not run.
    pub(crate) fn unstored(runbook: Runbook, catalog: Catalog) -> Self {
        Self { runbook, catalog, folder: String::new(), home: dirs::home(), files: BTreeSet::new() }
    }
}

/// Reads inventories and included runbooks for the parser.
struct LocalFiles {
    file_check: FileCheck,
    /// The paths that were read or found to exist.
    found: RefCell<BTreeSet<String>>,
}

/// Says how to check the local files that steps name, such as sources, templates and manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileCheck {
    /// The files aren't checked.
    Skip,
    /// Each file must exist, unless an earlier step may create it.
    Exists,
    /// Each file must exist, unless an earlier step declares that it creates it.
    Strict,
}

impl parse::Files for LocalFiles {
    fn read(&self, path: &str) -> std::io::Result<String> {
        let text = files::read_text(Path::new(path)).map_err(std::io::Error::other)?;
        self.found.borrow_mut().insert(path.to_owned());
        Ok(text)
    }

    fn read_template(&self, path: &str) -> Option<std::io::Result<String>> {
        let path = Some(Path::new(path)).filter(|path| self.file_check != FileCheck::Skip && path.is_file())?;
        Some(files::read_text(path).map_err(|error| std::io::Error::other(error.to_string())))
    }

    fn check_exists(&self, path: &str) -> std::io::Result<()> {
        if self.file_check == FileCheck::Skip {
            return Ok(());
        }
        let named = path;
        let path = match path.strip_prefix("~/") {
            Some(rest) => Path::new(&dirs::home()).join(rest),
            None => PathBuf::from(path),
        };
        let found = path.metadata().and_then(|found| {
            // Only regular files are opened, because opening a pipe or a device can block.
            if found.is_file() { std::fs::File::open(&path).map(drop) } else { Ok(()) }
        });
        found.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => std::io::Error::other("no such file"),
            _ => error,
        })?;
        self.found.borrow_mut().insert(named.to_owned());
        Ok(())
    }

    fn is_strict(&self) -> bool {
        self.file_check == FileCheck::Strict
    }
}

/// Reads and checks a runbook. Its warnings and mistakes go to the frontend.
pub fn load(file: &Path, file_check: FileCheck, frontend: &Frontend) -> Result<LoadedRunbook, ControllerError> {
    accept(file, check(file, file_check, frontend)?, frontend)
}

/// Checks a runbook that isn't stored, as if it were this file in the current folder.
pub(crate) fn of_text(file: &Path, text: String, frontend: &Frontend) -> Result<LoadedRunbook, ControllerError> {
    let folder = std::env::current_dir().map_err(ControllerError::internal)?;
    accept(file, check_text(file, text, &folder, FileCheck::Exists, frontend)?, frontend)
}

fn accept(
    file: &Path,
    (loaded, mut diagnostics): (Option<LoadedRunbook>, Vec<Diagnostic>),
    frontend: &Frontend,
) -> Result<LoadedRunbook, ControllerError> {
    // Only `validate` gives advice on scripts, so that a nightly `drift` that finds nothing prints nothing.
    diagnostics.retain(|diagnostic| diagnostic.code != parse::HIDDEN_EXIT_CODE);
    frontend.notices.diagnostics(&diagnostics);
    match loaded {
        Some(loaded) if !has_errors(&diagnostics) => Ok(loaded),
        _ => Err(ControllerError::mistakes(&file.display().to_string(), diagnostics.len())),
    }
}

/// Reads and checks a runbook, and returns its diagnostics instead of showing them.
pub fn check(
    file: &Path,
    file_check: FileCheck,
    frontend: &Frontend,
) -> Result<(Option<LoadedRunbook>, Vec<Diagnostic>), ControllerError> {
    let bytes = runbook_files::read(file).map_err(|error| {
        let error = ControllerError::usage(format!("{}: {error}", file.display()));
        if file.exists() { error } else { error.hint("give the path of a runbook, such as runbooks/quickstart.toml") }
    })?;
    let text = text::read(&bytes).map_err(|why| ControllerError::invalid(format!("{}: {why}", file.display())))?;
    let folder = file
        .canonicalize()
        .ok()
        .and_then(|path| path.parent().map(Path::to_path_buf))
        .ok_or_else(|| ControllerError::usage(format!("{} has no folder", file.display())))?;
    check_text(file, text, &folder, file_check, frontend)
}

fn check_text(
    file: &Path,
    text: String,
    folder: &Path,
    file_check: FileCheck,
    frontend: &Frontend,
) -> Result<(Option<LoadedRunbook>, Vec<Diagnostic>), ControllerError> {
    let home = dirs::home();
    let document = Document::parse(&file.to_string_lossy(), text);
    let disk = LocalFiles { file_check, found: RefCell::default() };
    let catalog = Catalog::of(&document.mentions(&disk), file, frontend)?;
    let (runbook, diagnostics) = document.load(&disk, &catalog);
    let (folder, files) = (folder.to_string_lossy().into_owned(), disk.found.into_inner());
    Ok((runbook.map(|runbook| LoadedRunbook { runbook, catalog, folder, home, files }), diagnostics))
}

/// Loads the plugins for the runbook that an earlier run saved. The runbook was checked when that run started.
pub(crate) fn saved(settings: &RunSettings, frontend: &Frontend) -> Result<LoadedRunbook, ControllerError> {
    let mut mentions = Mentions { plugins: used_plugins(&settings.runbook), ..Mentions::default() };
    for level in settings.runbook.with_includes() {
        for (name, path) in &level.plugins {
            let path = parse::join_path(&settings.path.to_string_lossy(), path);
            mentions.components.insert(Component { name: name.clone(), path });
        }
        for (name, source) in &level.packs {
            let source = parse::join_source(&settings.path.to_string_lossy(), source);
            let rename = level.renamed.get(name).cloned().unwrap_or_default();
            mentions.packs.insert(PackMention { name: name.clone(), source, rename });
        }
    }
    let catalog = Catalog::of(&mentions, &settings.path, frontend)?;
    let (folder, home) = (settings.folder.clone(), settings.home.clone());
    Ok(LoadedRunbook { runbook: settings.runbook.clone(), catalog, folder, home, files: BTreeSet::new() })
}

/// Returns the runbook that an earlier run saved, without plugins. An undo needs none, and third-party plugins may have
/// been deleted since.
pub(crate) fn saved_without_plugins(
    settings: &RunSettings,
    frontend: &Frontend,
) -> Result<LoadedRunbook, ControllerError> {
    let (mut runbook, folder, home) = (settings.runbook.clone(), settings.folder.clone(), settings.home.clone());
    // No step will run, so only the secrets of logins are required. An undo that needs another secret reports that.
    let logins = secrets_of_logins(&runbook)?;
    let secrets = runbook.inputs.iter_mut().filter(|input| input.kind == InputType::Secret);
    for input in secrets.filter(|input| !logins.contains(&input.name)) {
        input.default = Some(String::new().into());
    }
    Ok(LoadedRunbook { runbook, catalog: Catalog::empty(frontend)?, folder, home, files: BTreeSet::new() })
}

/// Returns the secret inputs that logins to hosts and clusters use, directly or through a var.
pub(crate) fn secrets_of_logins(runbook: &Runbook) -> Result<BTreeSet<String>, ControllerError> {
    let levels: Vec<_> = runbook.with_includes().into_iter().map(|level| (&level.hosts, &level.clusters)).collect();
    let logins = serde_json::to_value((levels, &runbook.vars)).map_err(ControllerError::internal)?;
    let secrets = runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    Ok(secrets.map(|input| &input.name).filter(|name| refers_to_input(&logins, name)).cloned().collect())
}

/// True if a template anywhere in the value refers to this input, in any syntax.
fn refers_to_input(value: &Value, input: &str) -> bool {
    match value {
        Value::String(text) => syntax::uses(text).is_ok_and(|pieces| {
            let mut references = pieces.iter().flat_map(|(piece, _)| &piece.references);
            references.any(|used| used.root == "inputs" && used.key(0).is_none_or(|name| name == input))
        }),
        Value::Array(items) => items.iter().any(|item| refers_to_input(item, input)),
        Value::Object(map) => map.values().any(|item| refers_to_input(item, input)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_login_names_its_secrets_in_many_ways() {
        let uses = |password: &str| refers_to_input(&json!([{ "name": "h1", "vars": { "a": [password] } }]), "pw");
        for password in
            ["{{ inputs.pw }}", "{{ inputs['pw'] }}", "a{{ inputs [\"pw\"] | trim }}b", "{{ inputs[item] }}"]
        {
            assert!(uses(password), "{password}");
        }
        for password in ["", "inputs.pw", "{{ inputs.pw2 }}", "{{ vars.pw }}", "{{ inputs.other }}"] {
            assert!(!uses(password), "{password}");
        }
    }

    #[test]
    fn a_secret_of_a_step_is_none_of_a_login() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("runbook.toml");
        let input = |name: &str| format!("[inputs.{name}]\ntype = \"secret\"\nfrom = {{ prompt = \"{name}\" }}\n");
        let inputs: String = ["pw", "pw2", "root"].map(input).concat();
        let text = r#"[vars]
sudo = "{{ inputs.root }}"
[hosts.nas]
address = "nas.lan"
password = "{{ inputs['pw'] }}"
become = { method = "sudo", password = "{{ vars.sudo }}" }
[[step]]
id = "db"
uses = "core/file"
on = "nas"
with = { path = "/etc/db", content = "{{ inputs.pw2 }}", mode = "0600" }
"#;
        std::fs::write(&file, format!("schema = 1\nname = \"x\"\n{inputs}{text}")).expect("it is ours");
        let runbook = load(&file, FileCheck::Skip, &Frontend::unattended()).expect("it has no mistakes").runbook;
        let logins = secrets_of_logins(&runbook).expect("it can be told");
        assert_eq!(logins.iter().collect::<Vec<_>>(), ["pw", "root"]);
    }
}
