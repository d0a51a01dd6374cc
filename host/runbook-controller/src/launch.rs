//! Starts and closes a session of the engine, and makes plans.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use runbook_engine::journal::{JournalError, Watcher};
use runbook_engine::run::{ByHand, SessionResult, UndoRequest};
use runbook_engine::undo::UndoSummary;
use runbook_model::event::{Record, Verb};
use runbook_traits::backend::Backend as _;
use tokio::task::JoinHandle;

use crate::engine::{EngineParts, SessionStart};
use crate::error::ControllerError;
use crate::frontend::{Frontend, Prompts};
use crate::gate::{ApprovalGate, Approvals};
use crate::session::Session;

/// The time limit for closing the connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A session that has started. It must be ended with [`ActiveSession::close`].
pub(crate) struct ActiveSession {
    parts: EngineParts,
    prompts: Arc<dyn Prompts>,
    /// The task that cancels the session on an interrupt.
    interrupts: JoinHandle<()>,
}

impl ActiveSession {
    /// Builds the engine, and lets the frontend's interrupts cancel it.
    pub(crate) fn start(setup: SessionStart, session: Session, frontend: &Frontend) -> Result<Self, ControllerError> {
        let parts = setup.build(session, frontend)?;
        let interrupts = frontend.interrupts.forward_to(parts.cancel.clone());
        Ok(Self { parts, prompts: Arc::clone(&frontend.prompts), interrupts })
    }

    /// Runs or plans the selected steps.
    pub(crate) async fn run(&mut self) -> Result<SessionResult, JournalError> {
        let EngineParts { engine, runbook, inputs, header, .. } = &mut self.parts;
        engine.run(runbook, std::mem::take(inputs), header.clone()).await
    }

    /// Undoes changes of earlier sessions.
    pub(crate) async fn undo(&self, what: &UndoRequest) -> Result<(SessionResult, UndoSummary), JournalError> {
        let EngineParts { engine, runbook, header, .. } = &self.parts;
        engine.undo(runbook, what, header.clone()).await
    }

    /// Checks a step that the user did by hand. Also returns what the step would still change.
    pub(crate) async fn done_by_hand(
        &mut self,
        by_hand: &ByHand,
    ) -> Result<(SessionResult, Vec<String>), JournalError> {
        let EngineParts { engine, runbook, inputs, header, .. } = &mut self.parts;
        engine.done_by_hand(runbook, std::mem::take(inputs), header.clone(), by_hand).await
    }

    /// Makes the changes that a held block deferred to its end.
    pub(crate) async fn release(&self, block: &str) -> Result<SessionResult, JournalError> {
        let EngineParts { engine, runbook, header, .. } = &self.parts;
        engine.release(runbook, block, header.clone()).await
    }

    /// Ends an interrupted run after its deferred changes.
    pub(crate) async fn clean_up(&self) -> Result<SessionResult, JournalError> {
        let EngineParts { engine, runbook, header, .. } = &self.parts;
        engine.clean_up(runbook, header.clone()).await
    }

    /// Closes the connections, abandoning those that don't close in time, and then releases the run's lock.
    pub(crate) async fn close(self) {
        if !self.parts.journal.has_ended() {
            self.parts.backends.keep_notes();
        }
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.parts.backends.close()).await;
        self.interrupts.abort();
        self.prompts.session_ended();
    }
}

/// A finished plan.
pub struct PlanResult {
    /// The outcome and the counts of steps.
    pub ended: SessionResult,
    /// All records of the plan, including the planned changes.
    pub records: Vec<Record>,
}

/// Makes a plan against the real targets. Nothing is changed or stored.
pub async fn plan(session: Session, frontend: &Frontend) -> Result<PlanResult, ControllerError> {
    recorded_plan(session, false, frontend).await
}

/// Makes a plan without contacting any host or cluster.
pub(crate) async fn plan_offline(session: Session, frontend: &Frontend) -> Result<PlanResult, ControllerError> {
    recorded_plan(session, true, frontend).await
}

async fn recorded_plan(session: Session, offline: bool, frontend: &Frontend) -> Result<PlanResult, ControllerError> {
    let records = Arc::new(RecordCollector::default());
    let ended = plan_with(session, Arc::clone(&records) as _, offline, frontend).await?;
    Ok(PlanResult { ended, records: records.take() })
}

/// Makes a plan, and passes its records to `watcher` instead of collecting them.
pub async fn plan_with(
    session: Session,
    watcher: Arc<dyn Watcher>,
    offline: bool,
    frontend: &Frontend,
) -> Result<SessionResult, ControllerError> {
    let scratch = ScratchFolder::new();
    let gate = ApprovalGate::new(&Approvals { all: true, steps: Vec::new() }, frontend);
    let mut setup = SessionStart::new(Verb::Plan, "plan".to_owned(), scratch.path().to_owned(), gate, frontend);
    setup.watchers.push(watcher);
    setup.offline = offline;

    let mut active = ActiveSession::start(setup, session, frontend)?;
    let ended = active.run().await;
    active.close().await;
    ended.map_err(ControllerError::internal)
}

/// Collects all records of a session.
#[derive(Default)]
struct RecordCollector(Mutex<Vec<Record>>);

impl RecordCollector {
    /// Takes the records that were collected so far.
    fn take(&self) -> Vec<Record> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

impl Watcher for RecordCollector {
    fn record(&self, record: &Record) {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(record.clone());
    }
}

/// A private temporary folder for the files of a plan, such as copies out of pods. It is deleted on drop.
struct ScratchFolder(PathBuf);

impl ScratchFolder {
    fn new() -> Self {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = std::env::temp_dir().join(format!("runbook-{:016x}", rand::random::<u64>()));
        // Most plans don't need the folder, so a failure is only reported by a step that does.
        let _ = std::fs::DirBuilder::new().mode(0o700).create(&path);
        Self(path)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_folder_of_a_plan_is_private_and_goes_with_it() {
        let scratch = ScratchFolder::new();
        let path = scratch.path().to_owned();
        let mode = path.metadata().expect("it was made").permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", path.display());
        std::fs::create_dir(path.join("artifacts")).expect("it can be written to");
        std::fs::write(path.join("artifacts/dump"), "data").expect("it can be written to");
        drop(scratch);
        assert!(!path.exists(), "{}", path.display());
    }
}
