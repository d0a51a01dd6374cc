//! One run of a runbook, from the first event of a session to its last: carried out, planned, taken back, or gone on with.

mod block;
mod gate;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use runbook_language::plan::{Runbook, Step, UndoMode};
use runbook_model::call::Target;
use runbook_model::consent::Consent;
use runbook_model::event::{
    BlockEnd, Event, Instance, PluginPin, RunOutcome, StepOutcome, StepSketch, Summary, VERSION, Verb,
};
use runbook_model::manifest::Action;
use runbook_model::overlay::Overlay;
use runbook_model::summary::Counter;
use runbook_traits::plugin::Plugins;
use serde_json::Value;

use crate::clock;
use crate::deferred::Later;
use crate::journal::JournalError;
use crate::scope::{Inputs, Level};
use crate::shared::{Shared, lock};
use crate::undo::{self, Scope};
use block::members;

pub use crate::undo::Unwound;
pub use gate::{Choice, Gate, Picked, Verdict};

/// The actions that steps can use.
pub trait Actions: Send + Sync {
    /// What an action is, and whether the owner agreed to what it asks for.
    fn action(&self, plugin: &str, action: &str) -> Option<(&Action, Consent)>;
}

/// What is to be done with a runbook.
#[derive(Debug, Clone)]
pub struct Options {
    /// Plan or exec.
    pub verb: Verb,
    /// Only these steps; empty: all.
    pub only: BTreeSet<String>,
    /// Not before this step.
    pub from: Option<String>,
    /// Hosts of one step at once, where it does not say `serial`.
    pub hosts_at_once: usize,
    /// The user's home, for paths that begin with `~/`.
    pub home: String,
    /// Absolute path of the runbook's folder.
    pub folder: String,
}

/// What the first event of a session says besides the steps.
#[derive(Debug, Clone, Default)]
pub struct Header {
    /// Version of the program.
    pub program: String,
    /// The plugins that are used.
    pub plugins: Vec<PluginPin>,
    /// Process id.
    pub pid: u32,
    /// Boot id of the controller.
    pub boot_id: String,
    /// What became different in the runbook since the last session.
    pub edits: Vec<String>,
    /// Conflicts do not keep an undo from going on.
    pub force: bool,
    /// The step or block that an undo is for; none: the whole run.
    pub step: Option<String>,
}

/// Carries runs out.
pub struct Engine {
    /// What all steps share.
    pub shared: Arc<Shared>,
    /// The plugins.
    pub plugins: Arc<dyn Plugins>,
    /// Their actions.
    pub actions: Arc<dyn Actions>,
    /// Who is asked.
    pub gate: Arc<dyn Gate>,
    /// What is to be done.
    pub options: Options,
    /// Blocks that were entered and not left.
    pub entered: Entered,
}

/// Blocks, with the paths of their steps.
pub type Entered = Mutex<BTreeMap<String, Vec<String>>>;

/// How a run ended.
#[derive(Debug, Clone)]
pub struct Ended {
    /// In a word.
    pub outcome: RunOutcome,
    /// The counts.
    pub summary: Summary,
    /// Something is still open, so nobody else may use its targets.
    pub holds_targets: bool,
}

/// What the steps of a plan have planned so far.
pub(crate) type SharedOverlay = Arc<Mutex<Overlay>>;

/// What an undo is for.
#[derive(Debug, Clone, Default)]
pub struct Undo {
    /// This step or block alone.
    pub step: Option<String>,
    /// Conflicts do not keep it from going on.
    pub force: bool,
    /// What an undo did is taken back.
    pub redo: bool,
}

/// What a person did in place of a step.
#[derive(Debug, Clone)]
pub struct ByHand {
    /// The step.
    pub step: String,
    /// In their words.
    pub because: String,
}

impl Engine {
    /// Runs a runbook from the first event of the session to its last; goes on where earlier sessions ended.
    ///
    /// # Errors
    ///
    /// The journal cannot be written; nothing was done after it broke.
    pub async fn run(&self, runbook: &Runbook, inputs: Inputs, header: Header) -> Result<Ended, JournalError> {
        let started = clock::now();
        let overlay = (self.options.verb == Verb::Plan).then(|| Arc::new(Mutex::new(Overlay::default())));
        let progress = self.begin(runbook, Value::Object(inputs.visible()), header).await?;
        if let Some(overlay) = &overlay {
            self.cover_what_is_created(runbook, overlay);
        }
        let level = Level::new(runbook, inputs, &self.shared, &self.options.folder);
        self.level(&level, overlay.as_ref(), &progress, true).await?;
        self.end(&progress, started).await
    }

    /// Takes back what the run did, or a step of it (with what is included or stands in it).
    ///
    /// # Errors
    ///
    /// The journal cannot be read or written.
    pub async fn undo(&self, runbook: &Runbook, what: &Undo, header: Header) -> Result<(Ended, Unwound), JournalError> {
        let started = clock::now();
        let progress = self.begin(runbook, Value::Null, Header { step: what.step.clone(), ..header }).await?;
        let block = what.step.as_deref().and_then(|step| runbook.block(step));
        let of_block = block.map(|block| &runbook.steps[block.first..block.end]).unwrap_or_default();
        let includes = |instance: &Instance| match &what.step {
            None => true,
            Some(step) => instance.is_of(step) || of_block.iter().any(|inner| instance.is_of(&inner.id)),
        };
        let scope = Scope { includes: &includes, spares: &|i| spares(runbook, i), force: what.force, redo: what.redo };
        let unwound = undo::unwind(&self.shared, scope).await?;
        if unwound.stuck.is_some() {
            progress.worse(StepOutcome::Stuck);
        } else {
            for block in self.shared.past.state.blocks().map(str::to_owned).collect::<Vec<_>>() {
                let is_undone = what.step.as_ref().is_none_or(|step| *step == block);
                if is_undone && !what.redo {
                    self.shared.journal.append(Event::Exited { block, how: BlockEnd::Undone }, false).await?;
                }
            }
        }
        Ok((self.end(&progress, started).await?, unwound))
    }

    /// Records what a person did in place of a step, where the step agrees: then it has nothing left to do. Else: what is wrong.
    ///
    /// # Errors
    ///
    /// The journal cannot be written.
    pub async fn done_by_hand(
        &self,
        runbook: &Runbook,
        inputs: Inputs,
        header: Header,
        by_hand: &ByHand,
    ) -> Result<(Ended, Vec<String>), JournalError> {
        let started = clock::now();
        let progress = self.begin(runbook, Value::Object(inputs.visible()), header).await?;
        let level = Level::new(runbook, inputs, &self.shared, &self.options.folder);
        let wrong = self.judge(&level, &progress, by_hand).await?;
        if !wrong.is_empty() {
            progress.worse(StepOutcome::Failed);
        }
        Ok((self.end(&progress, started).await?, wrong))
    }

    /// Carries out what a held block deferred to its end; what its steps did stays.
    ///
    /// # Errors
    ///
    /// The journal cannot be read or written.
    pub async fn release(&self, runbook: &Runbook, block: &str, header: Header) -> Result<Ended, JournalError> {
        let started = clock::now();
        let progress = self.begin(runbook, Value::Null, header).await?;
        let inner = lock(&self.entered).remove(block).unwrap_or_default();
        let of_block = |instance: &Instance| inner.iter().any(|step| instance.is_of(step));
        if self.carry_out_later(Later::default(), &of_block, false, &progress).await? {
            let event = Event::Exited { block: block.to_owned(), how: BlockEnd::Released };
            self.shared.journal.append(event, false).await?;
        }
        self.end(&progress, started).await
    }

    async fn begin(&self, runbook: &Runbook, inputs: Value, header: Header) -> Result<Progress, JournalError> {
        let steps = runbook.steps.iter().map(sketch).collect();
        self.shared.journal.encrypt_with(Arc::clone(&self.shared.vault) as _);
        self.shared.dues.learn(runbook);
        self.shared.quorums.learn(runbook);
        let past = &self.shared.past;
        let first = match past.state.sessions() {
            0 => Event::RunStarted {
                run: self.shared.run.clone(),
                version: VERSION.to_owned(),
                program: header.program,
                verb: self.options.verb,
                runbook: runbook.name.clone(),
                file: runbook.file.clone(),
                sha256: runbook.sha256.clone(),
                steps,
                plugins: header.plugins,
                inputs,
                pid: header.pid,
                boot_id: header.boot_id,
                rto_ms: runbook.targets.rto_ms,
            },
            _ => Event::Reopened {
                verb: self.options.verb,
                session: self.shared.session(),
                program: header.program,
                sha256: runbook.sha256.clone(),
                steps,
                plugins: header.plugins,
                edits: header.edits,
                force: header.force,
                step: header.step,
                pid: header.pid,
                boot_id: header.boot_id,
            },
        };
        let progress = Progress { counter: Mutex::new(Counter::default()), worst: Mutex::new(None) };
        lock(&progress.counter).read(&first);
        self.shared.journal.append(first, true).await?;
        let open = past.state.blocks().map(|block| (block.to_owned(), members(runbook, block)));
        lock(&self.entered).extend(open);
        Ok(progress)
    }

    async fn end(&self, progress: &Progress, started: Instant) -> Result<Ended, JournalError> {
        let outcome = match *lock(&progress.worst) {
            None => RunOutcome::Succeeded,
            Some(StepOutcome::Stuck) => RunOutcome::Stuck,
            Some(StepOutcome::Cancelled) => RunOutcome::Cancelled,
            Some(_) => RunOutcome::Failed,
        };
        let summary = lock(&progress.counter).summary();
        let last = Event::RunFinished { outcome, summary: summary.clone(), elapsed_ms: millis(started) };
        self.shared.journal.append(last, true).await?;
        self.shared.journal.seen().await;
        undo::adopt(&self.shared).await?;
        Ok(Ended { outcome, summary, holds_targets: self.shared.journal.holds_targets() })
    }

    /// Machines and clusters that do not exist before a step of this run.
    fn cover_what_is_created(&self, runbook: &Runbook, overlay: &SharedOverlay) {
        let hosts = runbook.hosts.iter().map(|h| (Target::Machine(h.name.clone()), &h.created_by));
        let clusters = runbook.clusters.iter().map(|c| (Target::Cluster(c.name.clone()), &c.created_by));
        for (target, step) in hosts.chain(clusters) {
            if let Some(step) = step.as_ref().filter(|step| runbook.step(step).is_some()) {
                lock(overlay).absent_until(&target, step);
            }
        }
    }

    async fn unwind(
        &self,
        level: &Level<'_>,
        includes: &(dyn Fn(&Instance) -> bool + Sync),
        progress: &Progress,
    ) -> Result<Unwound, JournalError> {
        let spares = |instance: &Instance| {
            let inner = instance.step.strip_prefix(&level.prefix).unwrap_or(&instance.step);
            spares(level.runbook, &Instance { step: inner.to_owned(), ..instance.clone() })
        };
        let scope = Scope { includes, spares: &spares, force: false, redo: false };
        let unwound = undo::unwind(&self.shared, scope).await?;
        if unwound.stuck.is_some() {
            progress.worse(StepOutcome::Stuck);
        }
        Ok(unwound)
    }
}

/// Whether an undo leaves what this instance did.
fn spares(runbook: &Runbook, instance: &Instance) -> bool {
    let trail = runbook.trail(&instance.step);
    trail.is_some_and(|steps| steps.iter().any(|step| step.undo == UndoMode::None))
}

/// How the run is going.
pub(crate) struct Progress {
    pub(crate) counter: Mutex<Counter>,
    worst: Mutex<Option<StepOutcome>>,
}

impl Progress {
    pub(crate) fn worse(&self, outcome: StepOutcome) {
        let mut worst = lock(&self.worst);
        *worst = Some(worst.map_or(outcome, |known| known.max(outcome)));
    }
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

pub(crate) fn millis(since: Instant) -> u64 {
    clock::whole_ms(clock::since(since))
}
