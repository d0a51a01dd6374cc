//! The step instance on whose behalf calls are made: its deadline, its secrets, and its records in the journal.
//!
//! The broker uses a [`Caller`] for a plugin's calls. The engine uses one for its own reads, which all go through
//! [`Caller::inspect`].

mod counter;
mod inspector;
mod progress;
mod secrets;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use runbook_model::call::{CallError, Level, Target, WriteOp};
use runbook_model::event::{Event, Instance};
use runbook_model::overlay::Overlay;
use runbook_traits::backend::{CallContext, CallOrigin, DueNote};
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::journal::Position;
use crate::prefetch::{Activity, CallTiming, StepBackend};
use crate::session::SessionContext;
use crate::sync::lock;
use progress::JournalProgress;
use secrets::HeldSecrets;

pub use counter::CallCounter;
pub(crate) use inspector::Inspector;

/// The time for changes that are made after their step has ended, such as restarting a workload.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The changes that the steps of a plan have planned so far.
pub type SharedOverlay = Arc<Mutex<Overlay>>;

/// Says whether changes are made or only planned.
#[derive(Clone)]
pub enum Mode {
    /// Changes are made.
    Apply,
    /// Changes go into the plan's overlay, and are shown.
    Plan(SharedOverlay),
    /// Changes go into an overlay, and nothing is recorded or shown. This checks that a step has nothing left to do.
    Check(SharedOverlay),
}

impl Mode {
    /// Returns a check with an empty overlay.
    pub(crate) fn check() -> Self {
        Self::Check(Arc::default())
    }

    pub(crate) fn is_apply(&self) -> bool {
        matches!(self, Self::Apply)
    }

    pub(crate) fn is_plan(&self) -> bool {
        matches!(self, Self::Plan(_))
    }

    /// Returns the overlay of a plan or a check.
    pub(crate) fn overlay(&self) -> Option<&SharedOverlay> {
        match self {
            Self::Apply => None,
            Self::Plan(overlay) | Self::Check(overlay) => Some(overlay),
        }
    }
}

/// The parts of a [`Caller`].
pub struct CallerSetup {
    /// The session.
    pub session: Arc<SessionContext>,
    /// The step instance.
    pub instance: Instance,
    /// Says whether changes are made or only planned.
    pub mode: Mode,
    /// The time by which the attempt must end.
    pub deadline: Instant,
    /// Numbers the instance's calls.
    pub counter: Arc<CallCounter>,
    /// The names of the secrets in the step's inputs.
    pub secrets: BTreeSet<String>,
}

/// One attempt of a step instance, as backend and journal see it.
pub(crate) struct Caller {
    session: Arc<SessionContext>,
    backend: StepBackend,
    instance: Instance,
    mode: Mode,
    deadline: Instant,
    cancel: CancellationToken,
    counter: Arc<CallCounter>,
    secrets: Mutex<HeldSecrets>,
}

impl Caller {
    pub(crate) fn new(setup: CallerSetup, backend: StepBackend) -> Self {
        let CallerSetup { session, instance, mode, deadline, counter, secrets } = setup;
        let secrets = Mutex::new(HeldSecrets::new(secrets, &session.keyring().all()));
        Self { cancel: session.cancel().clone(), session, backend, instance, mode, deadline, counter, secrets }
    }

    /// Returns a caller for the engine's own work on an instance. It has all secrets, and ignores cancellation.
    pub(crate) fn for_engine(session: &Arc<SessionContext>, instance: &Instance) -> Self {
        let counter = CallCounter::after(None, session.now_ms());
        Self::for_entry(session, session.backend(CallTiming::default()), instance, counter)
    }

    /// Like [`Caller::for_engine`], for a broker that continues the numbering of the instance's calls.
    pub(crate) fn for_entry(
        session: &Arc<SessionContext>,
        backend: StepBackend,
        instance: &Instance,
        counter: Arc<CallCounter>,
    ) -> Self {
        let setup = CallerSetup {
            session: Arc::clone(session),
            instance: instance.clone(),
            mode: Mode::Apply,
            deadline: clock::now() + CLEANUP_TIMEOUT,
            counter,
            secrets: session.keyring().all().0.keys().cloned().collect(),
        };
        Self { cancel: CancellationToken::new(), ..Self::new(setup, backend) }
    }

    /// Returns a copy with a new deadline that ignores cancellation, for changes that must follow even a failed step.
    pub(crate) fn for_cleanup(&self) -> Self {
        Self {
            session: Arc::clone(&self.session),
            backend: self.backend.clone(),
            instance: self.instance.clone(),
            mode: self.mode.clone(),
            deadline: clock::now() + CLEANUP_TIMEOUT,
            cancel: CancellationToken::new(),
            counter: Arc::clone(&self.counter),
            secrets: Mutex::new(lock(&self.secrets).clone()),
        }
    }

    pub(crate) fn session(&self) -> &SessionContext {
        &self.session
    }

    pub(crate) fn instance(&self) -> &Instance {
        &self.instance
    }

    pub(crate) fn mode(&self) -> &Mode {
        &self.mode
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(crate) fn cancel(&self) -> &CancellationToken {
        &self.cancel
    }

    pub(crate) fn counter(&self) -> &CallCounter {
        &self.counter
    }

    /// Returns the context of a read. `jail` is the granted path that the call must stay within.
    pub(crate) fn context(&self, call: u32, jail: Option<String>) -> CallContext {
        let session = &self.session;
        CallContext {
            deadline: self.deadline,
            cancel: self.cancel.clone(),
            read_only: !self.mode.is_apply(),
            secrets: self.held_secrets(),
            passwords: session.keyring().all(),
            progress: Arc::new(JournalProgress { journal: session.journal().clone(), instance: self.instance.clone() }),
            artifacts: session.artifacts().to_owned(),
            jail,
            field_manager: format!("runbook-{}", self.instance.step.replace('/', "-")),
            mark: None,
            origin: Some(CallOrigin { instance: self.instance.clone(), call, is_undo: false }),
            runs: Arc::clone(session.runs()),
            after_changes: false,
            checks_last_change: false,
            alters: Vec::new(),
            login_round: session.login_round(),
        }
    }

    /// Returns the context of a write whose `Intended` record has the number `record`.
    pub(crate) fn write_context(&self, call: u32, jail: Option<String>, record: u64) -> CallContext {
        CallContext { mark: Some(self.session.change_mark(&self.instance, record)), ..self.context(call, jail) }
    }

    /// Starts a read that the engine makes for itself. `call` is the plugin's call that it serves, or 0.
    pub(crate) fn inspect(&self, call: u32) -> Inspector<'_> {
        Inspector::new(&self.backend, self.session.redactor(), self.context(call, None))
    }

    /// Takes the lock of a target for this session. See [`runbook_traits::backend::Backend::adopt`].
    pub(crate) async fn adopt(&self, target: &Target, op: &WriteOp, context: &CallContext) -> Result<(), CallError> {
        self.backend.adopt(target, op, context).await.map_err(|error| self.session.redactor().error(error))
    }

    /// Removes the note that says a step is due on a target.
    pub(crate) async fn clear_due(&self, target: &Target, note: &DueNote) -> Result<(), CallError> {
        self.backend.clear_due(target, note, &self.context(0, None)).await
    }

    /// Tells the prefetch cache that the step is waiting, until the guard is dropped.
    pub(crate) fn begin_wait(&self) -> Activity {
        self.session.allow_new_logins();
        self.backend.begin_wait()
    }

    /// Appends an event to the journal, without waiting for the disk. A check records nothing.
    pub(crate) async fn record(&self, event: Event) -> Result<(), CallError> {
        self.append(event, false).await.map(drop)
    }

    /// Appends an event to the journal and waits until it's on disk. Returns the number of its record.
    pub(crate) async fn record_durably(&self, event: Event) -> Result<u64, CallError> {
        Ok(self.append(event, true).await?.seq)
    }

    /// Records a message for the user.
    pub(crate) async fn log(&self, level: Level, message: String) -> Result<(), CallError> {
        self.record(Event::Log { instance: self.instance.clone(), level, message }).await
    }

    async fn append(&self, event: Event, durable: bool) -> Result<Position, CallError> {
        if matches!(self.mode, Mode::Check(_)) {
            return Ok(Position { seq: 0, at: self.counter.now_ms() });
        }

        let is_answer = !matches!(event, Event::Log { .. } | Event::Progress { .. });
        let position = self.session.journal().append(event, durable).await?;
        // Only answers advance the plugin's clock, because a replay has no times for messages.
        if is_answer {
            self.counter.set_time(position.at);
        }
        Ok(position)
    }
}

/// The error of a call that is interrupted because the run was cancelled.
pub(crate) fn cancelled() -> CallError {
    CallError::Failed("the run was cancelled".to_owned())
}
