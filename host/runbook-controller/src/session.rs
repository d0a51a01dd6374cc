//! Prepares a session: a checked runbook with its plugins compiled, its inputs read and its inventory rendered.
//!
//! Nothing here connects to a target.

mod foresight;
mod hidden;
mod repositories;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runbook_engine::run::SessionHeader;
use runbook_engine::scope::Inputs;
use runbook_language::expr::{ExprError, Scope};
use runbook_language::plan::{InputType, On, Runbook, Step, Uses};
use runbook_model::event::PluginPin;
use runbook_traits::backend::Secrets;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::consent;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::{self, InputValues};
use crate::inventory::{self, Inventory};
use crate::job_host::JobHost;
use crate::load::{self, FileCheck, LoadedRunbook};
use crate::locks::{self, UsedTargets};
use crate::run_folders::RunSettings;
use crate::steps::walk;

pub use selection::StepFilter;
pub(crate) use selection::StepSelection;

/// A runbook file, with values for its inputs and a choice of steps.
#[derive(Debug, Clone, Default)]
pub struct SessionRequest {
    /// The runbook.
    pub file: PathBuf,
    /// Values of inputs, as names and values.
    pub vars: Vec<(String, String)>,
    /// The steps to run.
    pub filter: StepFilter,
}

/// Everything that a run or plan needs before it connects to a target.
pub struct Session {
    pub(crate) runbook: Runbook,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) inputs: Inputs,
    pub(crate) secrets: Secrets,
    pub(crate) inventory: Inventory,
    /// True if diffs also show the text of files that only their owner can read.
    pub shows_private: bool,
    /// The ids of the selected steps. Empty means all.
    pub(crate) only: BTreeSet<String>,
    /// The step to start at.
    pub(crate) from: Option<String>,
}

/// Loads a runbook, and reads and checks everything that can be checked without a target.
pub async fn prepare(request: &SessionRequest, frontend: &Frontend) -> Result<Session, ControllerError> {
    // A step that isn't selected may name a missing file.
    let file_check = if request.filter.is_empty() { FileCheck::Exists } else { FileCheck::Skip };
    let loaded = load::load(&request.file, file_check, frontend)?;
    let selection = request.filter.select(&loaded.runbook)?;
    let values = InputValues { given: request.vars.iter().cloned().collect(), ..InputValues::default() };
    prepare_loaded(loaded, &values, selection, &request.file, frontend).await
}

/// Prepares a session that only has the secrets of logins.
pub(crate) async fn prepare_logins(
    file: &Path,
    vars: &[(String, String)],
    frontend: &Frontend,
) -> Result<Session, ControllerError> {
    let (mut loaded, mut given) = (load::load(file, FileCheck::Skip, frontend)?, vars.iter().cloned().collect());
    loaded.runbook.use_repositories(&mut given);
    let logins = load::secrets_of_logins(&loaded.runbook)?;
    let secrets = loaded.runbook.inputs.iter().filter(|it| it.kind == InputType::Secret && !logins.contains(&it.name));
    let secrets = secrets.map(|input| (input.name.clone(), inputs::placeholder(&input.name))).collect();
    let values = InputValues { given, secrets };
    prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await
}

/// Prepares a session with placeholders for all secrets, so that none is read or asked for.
pub(crate) async fn prepare_without_secrets(
    file: &Path,
    vars: &[(String, String)],
    frontend: &Frontend,
) -> Result<Session, ControllerError> {
    let (mut loaded, mut given) = (load::load(file, FileCheck::Exists, frontend)?, vars.iter().cloned().collect());
    loaded.runbook.use_repositories(&mut given);
    let secrets = loaded.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    let secrets = secrets.map(|input| (input.name.clone(), inputs::placeholder(&input.name))).collect();
    let values = InputValues { given, secrets };
    prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await
}

/// Prepares a later session of a run, with the input values that its journal `recorded`. `vars` overrides them.
pub(crate) async fn prepare_again(
    loaded: LoadedRunbook,
    recorded: &Value,
    vars: &[(String, String)],
    selection: StepSelection,
    frontend: &Frontend,
) -> Result<Session, ControllerError> {
    let mut given: BTreeMap<String, String> = BTreeMap::new();
    for input in loaded.runbook.inputs.iter().filter(|input| input.kind != InputType::Secret) {
        if let Some(value) = recorded.get(&input.name) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            given.insert(input.name.clone(), text);
        }
    }
    given.extend(vars.iter().cloned());
    let file = loaded.runbook.file.clone();
    prepare_loaded(loaded, &InputValues { given, ..InputValues::default() }, selection, Path::new(&file), frontend)
        .await
}

/// Prepares a session for a runbook that is loaded already. `file` names it in messages.
pub(crate) async fn prepare_loaded(
    loaded: LoadedRunbook,
    values: &InputValues,
    selection: StepSelection,
    file: &Path,
    frontend: &Frontend,
) -> Result<Session, ControllerError> {
    let (LoadedRunbook { mut runbook, mut catalog, folder, home, .. }, values) = (loaded, &mut values.clone());
    runbook.use_repositories(&mut values.given);
    // Grants are checked first, so that nobody types a secret for a run that is then refused.
    consent::require(&runbook, &mut catalog, frontend)?;
    let read = inputs::read(&runbook, values, &folder, &home, frontend);
    let resolved = runbook_language::inputs::resolve(&runbook.inputs, &values.given, &read).map_err(|diagnostics| {
        frontend.notices.diagnostics(&diagnostics);
        ControllerError::mistakes(&file.display().to_string(), diagnostics.len())
    })?;
    if !catalog.is_empty() {
        catalog.prepare(&catalog.plugins_of(&runbook)).await?;
    }

    let mut secrets = resolved.secrets;
    inputs::sops::add_single_values(&runbook.inputs, &mut secrets);
    let (inputs, mut inventory) =
        inventory::build(&runbook, resolved.values, &mut secrets, folder, home).map_err(|error| invalid(&error))?;
    if let Some(job) = JobHost::from_env()? {
        job.adapt(&mut inventory);
    }
    inventory.add_root_passwords(inputs::supplied_secrets(), &mut secrets);
    let session = Session {
        runbook,
        catalog: Arc::new(catalog),
        inputs,
        secrets: Secrets(secrets),
        shows_private: false,
        inventory,
        only: selection.only,
        from: selection.from,
    };
    session.warn_of_visible_secrets();
    Ok(session)
}

fn invalid(error: &ExprError) -> ControllerError {
    let converted = ControllerError::invalid(error.to_string());
    match &error.help {
        Some(help) => converted.hint(help.clone()),
        None => converted,
    }
}

impl Session {
    /// Returns the details of program, plugins and process for the session's first journal record.
    pub(crate) fn header(&self) -> SessionHeader {
        SessionHeader {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            plugins: self
                .catalog
                .plugins_of(&self.runbook)
                .iter()
                .filter_map(|name| self.catalog.pin(name))
                .collect::<Vec<PluginPin>>(),
            pid: std::process::id(),
            boot_id: locks::boot_id(),
            ..SessionHeader::default()
        }
    }

    /// Returns the hosts and clusters that the selected steps may use.
    pub(crate) fn used_targets(&self) -> UsedTargets {
        let mut used = UsedTargets::default();
        let mut visit = |step: &Step| {
            used.hosts.extend(step.hosts());
            used.clusters.extend(step.cluster.clone());
        };
        for (_, step) in self.selected_steps() {
            visit(step);
            if let Uses::Include { runbook, .. } = &step.uses {
                walk(runbook, &mut visit);
            }
        }
        used
    }

    /// Copies the session, so that it can be planned first and run afterwards.
    pub fn copy(&self) -> Self {
        Self { from: self.from.clone(), ..self.restricted_to(self.only.clone()) }
    }

    /// Lets all steps run on this host alone, if each of them has it among its hosts.
    pub fn only_on(mut self, host: &str) -> Self {
        let has_it = |step: &Step| matches!(&step.on[..], [role] if role.on.candidates().iter().any(|it| it == host));
        if self.runbook.steps.iter().all(has_it) {
            self.runbook.steps.iter_mut().for_each(|step| step.on[0].on = On::Static(vec![host.to_owned()]));
        }
        self
    }

    /// Copies the session, with only these steps selected.
    pub(crate) fn restricted_to(&self, only: BTreeSet<String>) -> Self {
        Self {
            runbook: self.runbook.clone(),
            catalog: Arc::clone(&self.catalog),
            inputs: self.inputs.clone(),
            secrets: Secrets(self.secrets.0.clone()),
            inventory: self.inventory.clone(),
            only,
            from: None,
            shows_private: false,
        }
    }

    /// Returns the settings to save for later sessions. `path` is the absolute path of the runbook.
    pub(crate) fn settings(&self, path: PathBuf, run_folder: &Path) -> RunSettings {
        RunSettings {
            runbook: self.runbook.clone(),
            path,
            folder: self.inventory.folder.clone(),
            home: self.inventory.home.clone(),
            only: self.only.clone(),
            from: self.from.clone(),
            yes: false,
            approve: Vec::new(),
            artifacts: Some(run_folder.join("artifacts").to_string_lossy().into_owned()),
            key_id: None,
            earlier: self.inputs.earlier.clone(),
            is_encrypted: self.makes_secrets(),
        }
    }

    /// True if a step may switch on an input that makes one of its outputs a secret.
    fn makes_secrets(&self) -> bool {
        let mut makes = false;
        walk(&self.runbook, &mut |step| {
            let Uses::Action { plugin, action } = &step.uses else { return };
            let outputs = self.catalog.find(plugin, action).and_then(|it| it.outputs.get("properties")?.as_object());
            let switches = outputs.into_iter().flatten().filter_map(|(_, schema)| schema.get("x-secret")?.as_str());
            // Earlier versions went by this name alone, and plugins from others may rely on that.
            let by_name = self.catalog.is_third_party(plugin).then_some("secret_output");
            let is_on = |name: &str| step.with.get(name).is_some_and(|value| *value != Value::Bool(false));
            makes |= switches.chain(by_name).any(is_on);
        });
        makes
    }

    /// Returns a scope for templates, with the values that are known before any step has run.
    pub(crate) fn scope(&self) -> Scope {
        // These names get their values during the run. If they were merely missing, `| default(...)` would apply.
        let mut unknown = BTreeMap::from([("item".to_owned(), String::new())]);
        walk(&self.runbook, &mut |step| {
            let lets = step.lets.keys().filter(|name| !self.inputs.vars.contains_key(*name));
            unknown.extend(lets.map(|name| (format!("vars.{name}"), step.id.clone())));
        });

        Scope {
            unknown,
            inputs: self.inputs.values.clone(),
            vars: self.inputs.vars.clone(),
            hosts: Arc::clone(&self.inputs.hosts),
            ..Scope::default()
        }
    }

    /// Returns the selected steps, each with its index in the runbook.
    fn selected_steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        let steps = &self.runbook.steps;
        let first = self.from.as_ref().and_then(|from| steps.iter().position(|step| step.id == *from)).unwrap_or(0);
        steps.iter().enumerate().skip(first).filter(|(_, step)| self.only.is_empty() || self.only.contains(&step.id))
    }
}
