//! The trait that carries out calls on machines and clusters, and the context of one call.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use runbook_model::call::{CallError, ChangeOutcome, Mounts, Prior, ReadOp, Response, Target, WriteOp};
use runbook_model::event::Instance;
use tokio_util::sync::CancellationToken;

/// Carries out calls for the broker. A backend holds connections; it knows nothing of grants, modes or journals.
///
/// A backend must end every call by `ctx.deadline`, or soon after `ctx.cancel` is cancelled, with an error that says
/// what it was waiting for. It never guesses: it only reports something as missing if a reliable source said so.
///
/// No method has a default, so a wrapper that forgets to forward one doesn't compile.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Answers a read. Changes nothing.
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response;

    /// Reads the state that a write would replace. Changes nothing.
    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError>;

    /// Carries out a write. Refuses if `ctx.read_only` is set.
    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response;

    /// Returns the mounts of the machine on which `op` is about to be carried out, or `None` if the target has no
    /// disks. Unless `anew` is set, the answer may be as old as the last write that could have changed them.
    async fn mounts(
        &self,
        _target: &Target,
        _op: &WriteOp,
        _anew: bool,
        _ctx: &CallContext,
    ) -> Result<Option<Mounts>, CallError> {
        Ok(None)
    }

    /// True if the target answers a read with [`CallContext::after_changes`] only after the write that is under way.
    /// [`Backend::write`] must then register its write when it is first polled.
    fn keeps_order(&self, target: &Target) -> bool;

    /// Finds out whether a write whose answer was lost has happened.
    ///
    /// It first makes sure that the earlier session can do nothing more on the target. Apart from that it only reads,
    /// and waits for commands that are still running.
    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError>;

    /// Takes over a target that an earlier session of this run changed with `op`, so that [`Backend::close`] removes
    /// the lock and the notes which that session left there.
    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError>;

    /// Reads the note that says a step is due on a target. A write with [`ChangeMark::due`] leaves it, in any run.
    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError>;

    /// Removes such a note after the step has succeeded, unless a newer write has replaced it.
    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError>;

    /// Closes connections, and removes the locks and notes that the run no longer needs.
    async fn close(&self);
}

/// The deadline, secrets and other context of one call.
#[derive(Clone)]
pub struct CallContext {
    /// The time by which the call must end.
    pub deadline: Instant,
    /// Cancelled together with the run.
    pub cancel: CancellationToken,
    /// True in a plan or a convergence check. The backend then refuses every write, in its transport if it can.
    pub read_only: bool,
    /// The secrets that the step was given. Its calls may refer to these by name.
    pub secrets: Arc<Secrets>,
    /// All secrets of the run, for SSH and sudo passwords. A call can't refer to these.
    pub passwords: Arc<Secrets>,
    /// Receives progress messages.
    pub progress: Arc<dyn Progress>,
    /// The directory on the controller into which files are copied out of pods.
    pub artifacts: PathBuf,
    /// The granted path that allows this call. After links are resolved, the call's path must be at or below it.
    pub jail: Option<String>,
    /// The Kubernetes field manager for the call.
    pub field_manager: String,
    /// Identifies a write on its target. `None` for reads.
    pub mark: Option<ChangeMark>,
    /// The step that makes the call. `None` if the program itself does.
    pub origin: Option<CallOrigin>,
    /// Tells whether a run whose lock is found on a target is still alive.
    pub runs: Arc<dyn RunRegistry>,
    /// True if the read must be answered after all writes that began before it on its machine have ended.
    pub after_changes: bool,
    /// True if the read checks the step's last write, and the step has neither run a command nor waited since. The
    /// backend may then use an answer that it fetched together with that write.
    pub checks_last_change: bool,
    /// The facets that a write alters, which a machine flushes to its disks. If there are none, it may alter anything.
    pub alters: Vec<String>,
    /// A refused login is only tried again for a call with a higher number, such as one after a retry or a wait.
    pub login_round: u64,
}

impl CallContext {
    /// Marks the call as part of an undo, if it is one.
    ///
    /// An undo applies objects under a field manager of its own. Otherwise, the step's next apply would remove the
    /// fields that its manifest doesn't have.
    #[must_use]
    pub fn of_undo(mut self, is_undo: bool) -> Self {
        if is_undo {
            self.field_manager.push_str("-undo");
        }
        self.origin.iter_mut().for_each(|origin| origin.is_undo = is_undo);
        self
    }
}

/// The step instance that makes a call. Drills use it to choose where to inject faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallOrigin {
    /// The step instance.
    pub instance: Instance,
    /// The number of the call within the instance.
    pub call: u32,
    /// True if the call undoes an earlier one.
    pub is_undo: bool,
}

/// Identifies a write on its target. It lets a later session find the outcome after a crash, and names the holder of
/// the target's lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeMark {
    /// The name of the run.
    pub run: String,
    /// The number of the session, from 1. A session takes the lock over from one with a lower number.
    pub session: u32,
    /// The number of the write's `Intended` record in the journal.
    pub record: u64,
    /// The session that wrote that record.
    pub recorded_in: u32,
    /// The user and process, for messages: "ann@laptop, pid 4711".
    pub owner: String,
    /// The steps that the write makes necessary. The target notes them before it is changed.
    pub due: Vec<FollowUp>,
}

/// A step that a write makes necessary, because its `after_change_of` names the writing step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowUp {
    /// The name of the step's note: a plain file name that is the same in every run of the runbook.
    pub step: String,
    /// The step that makes the write.
    pub after: String,
    /// The machines on which a write counts.
    pub on: BTreeSet<String>,
}

impl FollowUp {
    /// True if a write on this target makes the step necessary.
    pub fn is_at(&self, target: &Target) -> bool {
        matches!(target, Target::Machine(name) if self.on.contains(name))
    }
}

/// A note on a machine that a step is due there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueNote {
    /// See [`FollowUp::step`].
    pub step: String,
    /// See [`FollowUp::after`].
    pub after: String,
    /// The run that made the write.
    pub run: String,
    /// The number of the write's `Intended` record in that run's journal.
    pub record: u64,
}

/// The runs of this controller. It answers from the controller's own disk, never from what a target says.
pub trait RunRegistry: Send + Sync {
    /// Looks up the run that holds a lock. Both arguments come from the target, so they are untrusted.
    fn liveness(&self, run: &str, session: u32) -> RunLiveness;
}

/// The state of a run whose lock was found on a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunLiveness {
    /// This controller doesn't know the run, or not this session of it.
    Foreign,
    /// A process on this controller is running it.
    Running,
    /// No process is running it, but it has unfinished changes.
    Unfinished,
    /// No process is running it and nothing is unfinished, so its lock may be taken over.
    Over,
}

/// A registry without any runs.
pub struct NoRuns;

impl RunRegistry for NoRuns {
    fn liveness(&self, _: &str, _: u32) -> RunLiveness {
        RunLiveness::Foreign
    }
}

/// The values of secrets, by name.
#[derive(Default)]
pub struct Secrets(pub BTreeMap<String, String>);

/// Receives the progress of a call.
pub trait Progress: Send + Sync {
    /// Reports what the call is doing and how far it is.
    fn progress(&self, message: &str, done: u64, total: Option<u64>, unit: &str);
    /// Reports a line of output of a command with `follow`.
    fn line(&self, line: &str);
    /// Reports that the lock of a target was taken over from a run that is over.
    fn took_over(&self, target: &str, run: &str, session: u32);
    /// Reports a warning for the user.
    fn warning(&self, message: &str) {
        self.line(message);
    }
}

/// Discards all progress.
pub struct NoProgress;

impl Progress for NoProgress {
    fn progress(&self, _: &str, _: u64, _: Option<u64>, _: &str) {}
    fn line(&self, _: &str) {}
    fn took_over(&self, _: &str, _: &str, _: u32) {}
}
