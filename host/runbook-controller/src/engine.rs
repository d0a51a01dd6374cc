//! The only place that constructs the engine and its session: for real sessions, and for replays.

use std::path::PathBuf;
use std::sync::Arc;

use runbook_engine::compare::{self, Comparison};
use runbook_engine::drill::{Drill, Faults};
use runbook_engine::journal::{Journal, Start, Watcher};
use runbook_engine::keyring::Keyring;
use runbook_engine::offline::{NoBackend, OfflineBackend};
use runbook_engine::options::Options;
use runbook_engine::receipts::Receipts;
use runbook_engine::run::{Engine, SessionHeader};
use runbook_engine::scope::Inputs;
use runbook_engine::session::{SessionContext, SessionSetup};
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::event::Verb;
use runbook_model::history::{History, RecordedAttempt};
use runbook_model::redact::Redactor;
use runbook_traits::plugin::Plugins;
use tokio_util::sync::CancellationToken;

use crate::backends::Backends;
use crate::catalog::Catalog;
use crate::dirs;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::ApprovalGate;
use crate::locks::{LocalRuns, RunLock};
use crate::session::Session;

/// The number of hosts on which a step runs at once, unless it sets `serial`.
const HOSTS_AT_ONCE: usize = 50;

/// Describes a session that is about to start.
pub(crate) struct SessionStart {
    pub(crate) verb: Verb,
    /// The name of the run.
    pub(crate) run: String,
    /// The run's folder, or a temporary one for a plan.
    pub(crate) folder: PathBuf,
    /// The path and open file of the journal. `None` for a plan, which isn't stored.
    pub(crate) file: Option<(PathBuf, std::fs::File)>,
    /// The history of the run's earlier sessions.
    pub(crate) past: History,
    pub(crate) watchers: Vec<Arc<dyn Watcher>>,
    pub(crate) gate: ApprovalGate,
    /// Descriptions of the runbook's changes since the run started.
    pub(crate) edits: Vec<String>,
    /// True if an undo overwrites conflicting changes.
    pub(crate) force: bool,
    pub(crate) faults: Faults,
    /// The lock of the run. `None` for a plan.
    pub(crate) run_lock: Option<RunLock>,
    /// True if no host or cluster is contacted, as in the plan for a printed sheet.
    pub(crate) offline: bool,
}

/// An engine that is ready to run, with the parts that its session has to close or pass to it.
pub(crate) struct EngineParts {
    pub(crate) engine: Engine,
    pub(crate) runbook: Runbook,
    pub(crate) inputs: Inputs,
    pub(crate) header: SessionHeader,
    pub(crate) journal: Journal,
    pub(crate) backends: Arc<Backends>,
    pub(crate) cancel: CancellationToken,
    /// This is the last field, so that the run stays locked until the journal and the connections are dropped.
    _run_lock: Option<RunLock>,
}

impl SessionStart {
    /// Describes a session that has no journal file and no history, and shows its progress on the frontend.
    pub(crate) fn new(verb: Verb, run: String, folder: PathBuf, gate: ApprovalGate, frontend: &Frontend) -> Self {
        Self {
            verb,
            run,
            folder,
            file: None,
            past: History::default(),
            watchers: frontend.watcher.iter().cloned().collect(),
            gate,
            edits: Vec::new(),
            force: false,
            faults: Faults::default(),
            run_lock: None,
            offline: false,
        }
    }

    /// Builds the engine, with its vault, backends and journal.
    pub(crate) fn build(mut self, mut session: Session, frontend: &Frontend) -> Result<EngineParts, ControllerError> {
        session.inventory.add_changed_addresses(&self.past);
        let header = SessionHeader { edits: self.edits, force: self.force, ..session.header() };
        let redactor = Redactor::new(&session.hidden_secrets());
        let options = Options {
            verb: self.verb,
            only: session.only.clone(),
            from: session.from.clone(),
            hosts_at_once: HOSTS_AT_ONCE,
            home: session.inventory.home.clone(),
            folder: session.inventory.folder.clone(),
            // A printed sheet fills them into the instructions of actions.
            records_inputs: self.offline,
        };

        let vault = match &self.file {
            Some(_) => Vault::open(&dirs::key()?, self.folder.join("blobs")),
            None => Vault::ephemeral(),
        };
        let vault = vault.map_err(|error| {
            ControllerError::internal(format!("the key of this installation: {error}"))
                .hint("it encrypts what an undo needs; XDG_STATE_HOME sets where it is kept")
        })?;
        let secrets = Keyring::of_session(session.secrets, &self.past, &vault, &redactor);

        let cancel = CancellationToken::new();
        let backends = Arc::new(Backends::new(session.inventory, frontend, cancel.clone()));
        let start = Start::after(&self.past);
        self.watchers.extend(self.faults.watcher());
        let journal = Journal::new(self.file, start, redactor.clone(), self.watchers);
        let backend: Arc<dyn runbook_traits::backend::Backend> = match self.faults.is_empty() {
            true if self.offline => Arc::new(OfflineBackend { local: Arc::clone(&backends) as _ }),
            true => Arc::clone(&backends) as _,
            false => Arc::new(Drill::new(Arc::clone(&backends) as _, journal.clone(), self.faults)),
        };

        let setup = SessionSetup {
            backend,
            journal: journal.clone(),
            redactor,
            secrets: Arc::new(secrets),
            vault: Arc::new(vault),
            receipts: Arc::new(Receipts::at(dirs::receipts()?)),
            artifacts: self.folder.join("artifacts"),
            cancel: cancel.clone(),
            run: self.run,
            owner: owner(),
            runs: Arc::new(LocalRuns),
            past: self.past,
            shows_private: session.shows_private,
        };
        let engine = Engine {
            session: SessionContext::new(setup),
            plugins: session.catalog.plugins(),
            actions: session.catalog,
            gate: Arc::new(self.gate.until(cancel.clone())),
            options,
        };

        let (runbook, inputs) = (session.runbook, session.inputs);
        Ok(EngineParts { engine, runbook, inputs, header, journal, backends, cancel, _run_lock: self.run_lock })
    }
}

/// Describes this user and process for the locks on targets: "ann@laptop, process 4711".
fn owner() -> String {
    let user = std::env::var("USER").unwrap_or_else(|_| "somebody".to_owned());
    let host = runbook_files::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{user}@{}, process {}", host.trim(), std::process::id())
}

/// Runs plugins against recorded answers. It has no backend and stores nothing.
pub(crate) struct Replayer {
    session: Arc<SessionContext>,
    plugins: Arc<dyn Plugins>,
}

impl Replayer {
    pub(crate) fn new(run: &str, past: History, vault: Vault, artifacts: PathBuf, catalog: &Catalog) -> Self {
        let journal = Journal::new(None, Start::default(), Redactor::default(), Vec::new());
        let setup = SessionSetup { past, ..SessionSetup::new(run, Arc::new(NoBackend), journal, vault, artifacts) };
        Self { session: SessionContext::new(setup), plugins: catalog.plugins() }
    }

    /// Replays an attempt of a step of this runbook.
    pub(crate) async fn replay_step(
        &self,
        catalog: &Catalog,
        runbook: &Runbook,
        attempt: &RecordedAttempt,
    ) -> Comparison {
        compare::compare(&self.session, &self.plugins, catalog, runbook, attempt).await
    }

    /// Replays an attempt of an action without a runbook, as a cassette has it.
    pub(crate) async fn replay_action(
        &self,
        catalog: &Catalog,
        used: compare::ActionUse<'_>,
        attempt: &RecordedAttempt,
    ) -> Comparison {
        compare::compare_use(&self.session, &self.plugins, catalog, used, attempt).await
    }
}
