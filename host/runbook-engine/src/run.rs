//! The entry points of the engine. Each runs one session of a run, from its first event to its last.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use runbook_language::plan::{Runbook, Step};
use runbook_model::call::Target;
use runbook_model::event::{
    BlockEnd, Event, Instance, PluginPin, RunOutcome, StepOutcome, StepSketch, Summary, VERSION, Verb,
};
use runbook_model::overlay::Overlay;
use runbook_traits::plugin::Plugins;
use serde_json::Value;

use crate::blocks::{OpenBlocks, step_paths_at};
use crate::caller::SharedOverlay;
use crate::clock;
use crate::gate::Gate;
use crate::journal::JournalError;
use crate::options::{Actions, Options};
use crate::progress::RunProgress;
use crate::schedule::Scheduler;
use crate::scope::{Inputs, Level};
use crate::session::SessionContext;
use crate::step::{Services, StepRunner};
use crate::undo::{self, UndoScope, UndoSummary};
use crate::unfinished;

/// Runs one session of a run.
pub struct Engine {
    /// The journal, the backend and the other services of the session.
    pub session: Arc<SessionContext>,
    /// Calls the plugins.
    pub plugins: Arc<dyn Plugins>,
    /// The manifests of their actions.
    pub actions: Arc<dyn Actions>,
    /// Asks the user.
    pub gate: Arc<dyn Gate>,
    /// The options of the run.
    pub options: Options,
}

/// The details that the first event of a session records, besides the runbook.
#[derive(Debug, Clone, Default)]
pub struct SessionHeader {
    /// The version of the program.
    pub program: String,
    /// The plugins that the runbook uses.
    pub plugins: Vec<PluginPin>,
    /// The id of this process.
    pub pid: u32,
    /// The boot id of the controller.
    pub boot_id: String,
    /// Descriptions of the edits to the runbook since the last session.
    pub edits: Vec<String>,
    /// True for an undo with `--force`.
    pub force: bool,
    /// The step or block that an undo is limited to.
    pub step: Option<String>,
}

/// The result of a session.
#[derive(Debug, Clone)]
pub struct SessionResult {
    /// The outcome of the run.
    pub outcome: RunOutcome,
    /// The counts of its steps.
    pub summary: Summary,
    /// True if something is unfinished, so that the run keeps its targets locked.
    pub holds_targets: bool,
}

/// The options of an undo.
#[derive(Debug, Clone, Default)]
pub struct UndoRequest {
    /// The step or block to undo. `None` means the whole run.
    pub step: Option<String>,
    /// True if the undo overwrites what others have changed since.
    pub force: bool,
    /// True if an earlier undo is undone.
    pub redo: bool,
}

/// A step that the user has done by hand.
#[derive(Debug, Clone)]
pub struct ByHand {
    /// The id of the step.
    pub step: String,
    /// The user's explanation.
    pub because: String,
}

/// The state of a session between its first event and its last.
struct OpenSession {
    started: Instant,
    progress: RunProgress,
    blocks: OpenBlocks,
}

impl Engine {
    /// Runs or plans a runbook. If the run has earlier sessions, this continues where they ended.
    ///
    /// # Errors
    ///
    /// The journal can't be written. No change was made after that.
    pub async fn run(
        &self,
        runbook: &Runbook,
        inputs: Inputs,
        header: SessionHeader,
    ) -> Result<SessionResult, JournalError> {
        let open = self.begin(runbook, Value::Object(inputs.values.clone()), header).await?;
        let overlay = (self.options.verb == Verb::Plan).then(|| initial_overlay(runbook));
        let level = Level::new(runbook, inputs, &self.session, &self.options);

        Scheduler::new(self.services(&open, overlay.as_ref())).run_level(&level).await?;
        self.end(&open).await
    }

    /// Undoes the run, or one step or block of it with all that this includes.
    ///
    /// # Errors
    ///
    /// The journal can't be read or written.
    pub async fn undo(
        &self,
        runbook: &Runbook,
        options: &UndoRequest,
        header: SessionHeader,
    ) -> Result<(SessionResult, UndoSummary), JournalError> {
        let UndoRequest { step, force, redo } = options;
        let open = self.begin(runbook, Value::Null, SessionHeader { step: step.clone(), ..header }).await?;
        let of_block = step.as_deref().map(|path| step_paths_at(runbook, path)).unwrap_or_default();
        let includes = |instance: &Instance| match step {
            None => true,
            Some(step) => instance.is_of(step) || of_block.iter().any(|inner| instance.is_of(inner)),
        };
        let spares = |instance: &Instance| undo::is_spared(runbook, instance);

        let scope = UndoScope { includes: &includes, spares: &spares, force: *force, redo: *redo };
        let result = undo::undo(&self.session, scope).await?;
        if result.stuck.is_some() {
            open.progress.fail(StepOutcome::Stuck);
        } else if !redo {
            for block in self.session.past().state.blocks().map(str::to_owned).collect::<Vec<_>>() {
                if includes(&Instance { step: block.clone(), host: None, item: None }) {
                    self.session.journal().append(Event::Exited { block, how: BlockEnd::Undone }, false).await?;
                }
            }
        }
        Ok((self.end(&open).await?, result))
    }

    /// Records a step as done by hand if it has nothing left to do. Otherwise, this returns the problems.
    ///
    /// # Errors
    ///
    /// The journal can't be written.
    pub async fn done_by_hand(
        &self,
        runbook: &Runbook,
        inputs: Inputs,
        header: SessionHeader,
        by_hand: &ByHand,
    ) -> Result<(SessionResult, Vec<String>), JournalError> {
        let open = self.begin(runbook, Value::Object(inputs.values.clone()), header).await?;
        let level = Level::new(runbook, inputs, &self.session, &self.options);

        let runner = StepRunner::new(self.services(&open, None));
        let problems = runner.record_done_by_hand(&level, &by_hand.step, &by_hand.because).await?;
        if !problems.is_empty() {
            open.progress.fail(StepOutcome::Failed);
        }
        Ok((self.end(&open).await?, problems))
    }

    /// Makes the deferred changes of a held block. The changes of its steps stay.
    ///
    /// # Errors
    ///
    /// The journal can't be read or written.
    pub async fn release(
        &self,
        runbook: &Runbook,
        block: &str,
        header: SessionHeader,
    ) -> Result<SessionResult, JournalError> {
        let open = self.begin(runbook, Value::Null, header).await?;
        Scheduler::new(self.services(&open, None)).release_block(block).await?;
        self.end(&open).await
    }

    /// Ends an interrupted run as failed, after the changes that it has deferred. Its other changes stay.
    /// It's stuck if one of its commands is still running.
    ///
    /// # Errors
    ///
    /// The journal can't be read or written.
    pub async fn clean_up(&self, runbook: &Runbook, header: SessionHeader) -> Result<SessionResult, JournalError> {
        let open = self.begin(runbook, Value::Null, header).await?;
        open.progress.fail(match unfinished::clean_up(&self.session).await? {
            _ if self.session.is_cancelled() => StepOutcome::Cancelled,
            true => StepOutcome::Failed,
            false => StepOutcome::Stuck,
        });
        self.end(&open).await
    }

    fn services<'a>(&'a self, open: &'a OpenSession, overlay: Option<&'a SharedOverlay>) -> Services<'a> {
        Services {
            session: &self.session,
            plugins: self.plugins.as_ref(),
            actions: self.actions.as_ref(),
            gate: self.gate.as_ref(),
            options: &self.options,
            progress: &open.progress,
            blocks: &open.blocks,
            overlay,
        }
    }

    /// Records the first event of the session.
    async fn begin(
        &self,
        runbook: &Runbook,
        inputs: Value,
        header: SessionHeader,
    ) -> Result<OpenSession, JournalError> {
        let session = &self.session;
        let blocks = OpenBlocks::of(runbook, session.past());
        let open = OpenSession { started: clock::now(), progress: RunProgress::default(), blocks };
        session.journal().encrypt_with(Arc::clone(session.vault()) as _);
        session.follow_ups().load(runbook);
        session.quorums().load(runbook);

        let SessionHeader { program, plugins, pid, boot_id, edits, force, step } = header;
        let (verb, sha256) = (self.options.verb, runbook.sha256.clone());
        let steps = runbook.steps.iter().map(sketch).collect();
        let first = match session.number() {
            1 => Event::RunStarted {
                run: session.run().to_owned(),
                version: VERSION.to_owned(),
                program,
                verb,
                runbook: runbook.name.clone(),
                file: runbook.file.clone(),
                sha256,
                steps,
                plugins,
                inputs,
                pid,
                boot_id,
                rto_ms: runbook.targets.rto_ms,
            },
            session => {
                Event::Reopened { verb, session, program, sha256, steps, plugins, edits, force, step, pid, boot_id }
            }
        };

        open.progress.count(&first);
        session.journal().append(first, true).await?;
        Ok(open)
    }

    /// Records the last event of the session.
    async fn end(&self, open: &OpenSession) -> Result<SessionResult, JournalError> {
        let journal = self.session.journal();
        let (outcome, summary) = (open.progress.outcome(), open.progress.summary());
        let elapsed_ms = clock::millis_since(open.started);
        journal.append(Event::RunFinished { outcome, summary: summary.clone(), elapsed_ms }, true).await?;
        journal.flush().await;

        unfinished::adopt_targets(&self.session).await?;
        Ok(SessionResult { outcome, summary, holds_targets: journal.holds_targets() })
    }
}

/// Returns the overlay at the start of a plan. It knows which machines and clusters a step is yet to create.
fn initial_overlay(runbook: &Runbook) -> SharedOverlay {
    let hosts = runbook.hosts.iter().map(|host| (Target::Machine(host.name.clone()), &host.created_by));
    let clusters = runbook.clusters.iter().map(|cluster| (Target::Cluster(cluster.name.clone()), &cluster.created_by));

    let mut overlay = Overlay::default();
    for (target, step) in hosts.chain(clusters) {
        if let Some(step) = step.as_ref().filter(|step| runbook.step(step).is_some()) {
            overlay.absent_until(&target, step);
        }
    }
    Arc::new(Mutex::new(overlay))
}

fn sketch(step: &Step) -> StepSketch {
    StepSketch {
        id: step.id.clone(),
        uses: step.uses.to_string(),
        hosts: step.hosts(),
        cluster: step.cluster.clone(),
        why: step.why.clone(),
    }
}
