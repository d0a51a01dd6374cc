//! A test case: a runbook and the simulated world that it runs in.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_engine::scope::Inputs;
use runbook_language::diagnostic::Diagnostic;
use runbook_language::expr::Scope;
use runbook_language::parse::{self, Catalog};
use runbook_language::plan::{InputType, Runbook};
use runbook_language::{inputs, resolve};
use runbook_model::delta;
use runbook_world::State;
use runbook_world::file::{self, FileError, Sabotage};

/// The folder of a case's runbook, as plugins see it.
pub(crate) const FOLDER: &str = "/case";

/// A runbook and the simulated world that it runs in.
pub struct Case {
    /// The name of the case.
    pub name: String,
    pub(crate) runbook: Runbook,
    pub(crate) world: State,
    pub(crate) sabotage: Vec<Sabotage>,
    /// Sabotage that needn't be noticed, with the reason.
    pub(crate) unnoticed: BTreeMap<String, String>,
    pub(crate) inputs: Inputs,
    /// The generated values of the secret inputs.
    pub(crate) secrets: BTreeMap<String, String>,
}

/// The reason why a case can't be used.
#[derive(Debug, thiserror::Error)]
pub enum CaseError {
    /// The runbook has mistakes.
    #[error("the runbook of the case has mistakes")]
    Runbook(Vec<Diagnostic>),
    /// The description of the world has mistakes.
    #[error("the world of the case: {0}")]
    World(#[from] FileError),
    /// An expression in the inventory can't be evaluated.
    #[error("the inventory of the case: {0}")]
    Inventory(String),
}

/// Refuses to read other files, because a case is one file.
struct NoFiles;

impl parse::Files for NoFiles {
    fn read(&self, path: &str) -> std::io::Result<String> {
        Err(std::io::Error::other(format!("a case is one file, and cannot read {path}")))
    }
}

impl Case {
    /// Parses a case. Inputs get their defaults, and secrets get generated values.
    ///
    /// # Errors
    ///
    /// Returns the mistakes in the runbook or the world.
    pub fn read(name: &str, file: &str, runbook: &str, world: &str, catalog: &dyn Catalog) -> Result<Self, CaseError> {
        let (loaded, diagnostics) = parse::load(file, runbook, &NoFiles, catalog);
        Self::of(name, loaded.ok_or(CaseError::Runbook(diagnostics))?, world)
    }

    /// Makes a case of a runbook that is already loaded, and so may consist of several files.
    ///
    /// # Errors
    ///
    /// Returns the mistakes in the runbook's inputs or the world.
    pub fn of(name: &str, runbook: runbook_language::plan::Runbook, world: &str) -> Result<Self, CaseError> {
        let file::Read { state: world, sabotage, unnoticed } = file::read(world)?;
        let made_up = |def: &&runbook_language::plan::InputDef| def.kind == InputType::Secret;
        let read = runbook.inputs.iter().filter(made_up).map(|def| (def.name.clone(), Ok(secret(&def.name))));
        let resolved = inputs::resolve(&runbook.inputs, &BTreeMap::new(), &read.collect());
        let resolved = resolved.map_err(CaseError::Runbook)?;
        let mut scope = Scope { inputs: resolved.values, ..Scope::default() };
        let wrong = |error: runbook_language::expr::ExprError| CaseError::Inventory(error.to_string());
        resolve::vars(&runbook, &mut scope).map_err(wrong)?;
        let hosts = runbook.hosts.iter().map(|host| Ok(resolve::view(&resolve::host(host, &scope)?, None)));
        let hosts = hosts.collect::<Result<_, _>>().map_err(wrong)?;
        let inputs = Inputs { values: scope.inputs, vars: scope.vars, hosts: Arc::new(hosts), ..Inputs::default() };
        Ok(Self { name: name.to_owned(), runbook, world, sabotage, unnoticed, inputs, secrets: resolved.secrets })
    }

    /// Returns the actions that the case uses, as "plugin/action".
    pub fn actions(&self) -> Vec<String> {
        let steps = self.runbook.steps.iter().filter_map(|step| match &step.uses {
            runbook_language::plan::Uses::Action { plugin, action } => Some(format!("{plugin}/{action}")),
            runbook_language::plan::Uses::Include { .. } | runbook_language::plan::Uses::None => None,
        });
        steps.collect()
    }
}

/// Generates a secret value that won't occur anywhere by chance.
fn secret(name: &str) -> String {
    format!("Mxq{}", &delta::sha256(name.as_bytes())[..20])
}
