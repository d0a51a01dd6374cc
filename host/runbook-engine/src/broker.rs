//! The broker: every capability call of a plugin passes its grant check, mode, journal, backend and redaction.
//!
//! A [`StepBroker`] serves one attempt of one step instance. When applying, it sends a change only after the intent is
//! on disk. In a plan or a check, changes go into an overlay, and reads see that overlay on top of the real state.
//! After a crash, it answers the calls that the journal already has from there.

mod change;
mod deferred;
mod doubt;
mod hidden_names;
mod mounts;
mod notes;
mod planning;
mod quorum_check;
mod receipt_check;
mod result;
mod undo_state;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use async_trait::async_trait;
use runbook_model::call::{
    Answer, Call, CallError, KubeWrite, Outcome, ReadOp, Request, Response, Target, Timing, Verdict, WriteOp,
};
use runbook_model::event::{Event, Instance};
use runbook_model::grant::{Clearance, Grants, NeedsReceipt};
use runbook_model::history::{CallResult, RecordedCall, StackEntry};
use runbook_model::overlay::OverlayRead;
use runbook_model::{contents, delta, redact};
use runbook_traits::plugin::Broker;
use serde_json::Value;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::caller::{CallCounter, Caller, CallerSetup, cancelled};
use crate::clock;
use crate::prefetch::{CallTiming, StepBackend};
use crate::replay::{Replay, Replayed};
use crate::session::SessionContext;
use crate::sync::lock;
use quorum_check::QuorumTurn;

pub(crate) use change::{ChangeRequest, expect_success};
pub(crate) use deferred::DeferredChange;
pub(crate) use hidden_names::secret_in_name;
pub(crate) use result::AttemptResult;
pub(crate) use undo_state::StateDigest;

/// The names of a step's machines, by role of the action.
pub type Roles = Vec<(String, Vec<String>)>;

/// The permissions and restrictions of a step instance.
#[derive(Clone)]
pub struct StepPolicy {
    /// The calls that it may make.
    pub grants: Arc<Grants>,
    /// Its machines.
    pub roles: Roles,
    /// Its cluster.
    pub cluster: Option<String>,
    /// The receipt that must exist before it changes anything.
    pub needs_receipt: Option<NeedsReceipt>,
    /// The user that runs its commands. By default, that is the login user or root.
    pub as_user: Option<String>,
    /// The lost quorum that it helps to restore.
    pub quorum_lost: Option<String>,
    /// True if its `confirm` wasn't asked, so that it must not change anything.
    pub is_unconfirmed: bool,
    /// True if it goes on after a reboot without asking anybody.
    pub restarts_after_reboot: bool,
}

impl StepPolicy {
    /// Returns a policy that restricts nothing beyond the grants.
    pub fn new(grants: Grants, roles: Roles, cluster: Option<String>) -> Self {
        let grants = Arc::new(grants);
        Self {
            grants,
            roles,
            cluster,
            needs_receipt: None,
            as_user: None,
            quorum_lost: None,
            is_unconfirmed: false,
            restarts_after_reboot: false,
        }
    }
}

/// Answers the calls of one attempt of one step instance.
pub struct StepBroker {
    caller: Caller,
    backend: StepBackend,
    policy: StepPolicy,
    /// The recorded part of the attempt, if it continues after a crash.
    replay: Option<Arc<Replay>>,
    result: Mutex<AttemptResult>,
    /// The quorums whose members only this step may take down for now.
    quorum_turns: Mutex<Vec<QuorumTurn>>,
    /// Each change holds a read guard from when it's sent until its result is recorded.
    in_flight: Arc<RwLock<()>>,
    this: Weak<Self>,
}

impl StepBroker {
    /// Creates the broker of an attempt that starts from the beginning.
    pub fn new(caller: CallerSetup, policy: StepPolicy) -> Arc<Self> {
        Self::with_replay(caller, policy, CallTiming::default(), None)
    }

    /// Creates the broker of an attempt that may be partly recorded, and may use or fill the prefetch cache.
    pub(crate) fn with_replay(
        caller: CallerSetup,
        policy: StepPolicy,
        timing: CallTiming,
        replay: Option<Arc<Replay>>,
    ) -> Arc<Self> {
        let backend = caller.session.backend(timing);
        Self::assemble(Caller::new(caller, backend.clone()), backend, policy, replay)
    }

    /// Creates a broker that finishes or undoes a change from the journal, even if the run is cancelled.
    pub(crate) fn for_entry(
        session: &Arc<SessionContext>,
        entry: &StackEntry,
        counter: &Arc<CallCounter>,
    ) -> Arc<Self> {
        let backend = session.backend(CallTiming::default());
        let caller = Caller::for_entry(session, backend.clone(), &entry.instance, Arc::clone(counter));
        let grants = Grants::of_journal(&entry.request.target, entry.jail.clone());
        Self::assemble(caller, backend, StepPolicy::new(grants, Vec::new(), None), None)
    }

    /// Creates a broker for the changes that must follow even a step that failed, was cancelled or timed out.
    pub(crate) fn for_cleanup(&self) -> Arc<Self> {
        // Once the step has changed something, it's finished even if the receipt has become invalid.
        let needs_receipt = self.policy.needs_receipt.clone().filter(|_| !self.caller.counter().has_changed());
        let policy = StepPolicy { needs_receipt, ..self.policy.clone() };

        let cleanup = Self::assemble(self.caller.for_cleanup(), self.backend.clone(), policy, self.replay.clone());
        lock(&cleanup.result).is_uncertain = lock(&self.result).is_uncertain;
        cleanup.take_quorum_turns_of(self);
        cleanup
    }

    fn assemble(caller: Caller, backend: StepBackend, policy: StepPolicy, replay: Option<Arc<Replay>>) -> Arc<Self> {
        let (result, quorum_turns, in_flight) = Default::default();
        Arc::new_cyclic(|this| Self {
            caller,
            backend,
            policy,
            replay,
            result,
            quorum_turns,
            in_flight,
            this: this.clone(),
        })
    }

    /// Takes over the quorum turns of another broker of the same step, so that the step doesn't wait for itself.
    pub(crate) fn take_quorum_turns_of(&self, other: &Self) {
        let turns = std::mem::take(&mut *lock(&other.quorum_turns));
        *lock(&self.quorum_turns) = turns;
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn instance(&self) -> &Instance {
        self.caller.instance()
    }

    /// True if it answers calls from the journal.
    pub(crate) fn replays(&self) -> bool {
        self.replay.is_some()
    }

    /// Returns a summary of the calls so far.
    pub(crate) fn result(&self) -> AttemptResult {
        lock(&self.result).clone()
    }

    /// Checks that the step may make a call, and holds the secrets that it refers to.
    fn check_grant(&self, request: &Request) -> Result<Clearance, CallError> {
        match request.secrets().into_iter().find(|name| !self.caller.holds_secret(name)) {
            Some(name) => Err(CallError::Denied(format!("the step was not given the secret `{name}`"))),
            None => self.policy.grants.check(request).map_err(|denial| CallError::Denied(denial.0)),
        }
    }

    /// Answers a read and records it.
    async fn read(&self, call: u32, target: Target, read: ReadOp, jail: Option<String>) -> Response {
        let started = clock::now();
        let overlay = self.caller.mode().overlay();
        let planned = overlay.map_or(OverlayRead::Through, |overlay| lock(overlay).read(&target, &read));

        let response = match planned {
            OverlayRead::Answer(response) => response,
            planned @ (OverlayRead::Through | OverlayRead::Merge) => {
                let response = self.backend.read(&target, &read, &self.caller.context(call, jail)).await;
                let response = self.caller.redact_read(&read, response).await;
                match (overlay, planned) {
                    (Some(overlay), OverlayRead::Merge) => lock(overlay).merge(&target, &read, response),
                    _ => response,
                }
            }
        };

        lock(&self.result).count_read(&target, &response);
        self.record_read(call, Request { target, call: Call::Read(read) }, &response, started).await?;
        response
    }

    /// Records the answer to a read, or the error of a change that wasn't sent.
    async fn record_read(
        &self,
        call: u32,
        request: Request,
        response: &Response,
        started: Instant,
    ) -> Result<(), CallError> {
        let instance = self.instance().clone();
        let event = match response {
            // A backend can deny a call, too: only the target knows where a symbolic link leads.
            Err(error @ CallError::Denied(reason)) => {
                lock(&self.result).count_denial(&request, reason);
                Event::Denied { instance, call, request, reason: error.to_string() }
            }
            _ => {
                let (kept, response) = (self.encrypt_if_hidden(response)?, response.clone());
                Event::Looked { instance, call, request, response, elapsed_us: clock::micros_since(started), kept }
            }
        };
        self.caller.record(event).await
    }

    /// Encrypts an answer whose values the journal hides. The plugin has seen them, so a replay needs them.
    fn encrypt_if_hidden(&self, response: &Response) -> Result<Option<String>, CallError> {
        let session = self.caller.session();
        let hides = |object: &Value| redact::holds_kubernetes_secret(object) || session.redactor().has_number(object);
        let is_hidden = match response {
            Ok(Answer::Object(Some(object))) => hides(object),
            Ok(Answer::Objects(objects)) => objects.iter().any(hides),
            _ => false,
        };

        let encrypted = (is_hidden && self.caller.mode().is_apply()).then(|| session.vault().store(response));
        encrypted.transpose().map_err(|error| CallError::Failed(format!("an answer cannot be kept: {error}")))
    }

    /// Records that a call is denied, and returns the error.
    async fn deny(&self, call: u32, request: Request, error: CallError) -> Response {
        let reason = match &error {
            CallError::Denied(reason) => {
                lock(&self.result).count_denial(&request, reason);
                reason.clone()
            }
            error => error.to_string(),
        };
        self.caller.record(Event::Denied { instance: self.instance().clone(), call, request, reason }).await?;
        Err(error)
    }

    /// Answers a call from the journal.
    async fn replay_call(&self, call: u32, request: Request, recorded: RecordedCall) -> Response {
        self.caller.counter().set_time(recorded.at);
        let Request { target, call: asked } = request;
        match (recorded.result, asked) {
            (CallResult::Read { response, .. }, _) if contents::is_missing_in(&response) => Err(content_is_missing()),
            (CallResult::Read { response, .. }, _) => {
                self.caller.hold_secrets_of(&response);
                response
            }
            (CallResult::Denied(reason), asked) => {
                lock(&self.result).count_denial(&Request { target, call: asked }, &reason);
                Err(CallError::Denied(reason))
            }
            (CallResult::Changed(response), Call::Change(change)) => {
                self.caller.hold_secrets_of(&response);
                self.count_change(&change, &response);
                response
            }
            (CallResult::Unchanged, Call::Change(change)) => Ok(unchanged_answer(&change.op)),
            (CallResult::Deferred, Call::Change(change)) => Ok(self.queue(DeferredChange { call, target, change })),
            (CallResult::InDoubt, Call::Change(change)) => self.resume_in_doubt(call, target, change).await,
            (
                CallResult::Changed(_) | CallResult::Unchanged | CallResult::Deferred | CallResult::InDoubt,
                Call::Read(_) | Call::Note(_),
            ) => Err(CallError::Failed("internal error: a read was recorded as a change".to_owned())),
        }
    }
}

#[async_trait]
impl Broker for StepBroker {
    async fn call(&self, mut request: Request) -> Response {
        let call = self.caller.counter().next();
        if let Some(user) = &self.policy.as_user {
            request.set_user(user);
        }

        if let Some(replay) = &self.replay {
            match replay.answer(call, &request, self.caller.session().redactor()) {
                Replayed::NotRecorded => {}
                Replayed::Ignored => return Ok(Answer::Unit),
                Replayed::Recorded(recorded) => return Box::pin(self.replay_call(call, request, *recorded)).await,
                Replayed::Diverged(why) => return Err(CallError::Failed(format!("the replay broke off: {why}"))),
            }
        }
        if self.caller.cancel().is_cancelled() {
            return Err(cancelled());
        }

        let jail = match self.check_grant(&request) {
            Ok(clearance) => clearance.jail,
            Err(error) => return self.deny(call, request, error).await,
        };
        if let Err(error) = Box::pin(self.check_login(&request.target, &request.call)).await {
            self.record_read(call, request, &Err(error.clone()), clock::now()).await?;
            return Err(error);
        }

        let Request { target, call: asked } = request;
        match asked {
            Call::Read(read) => {
                let is_of_file = matches!(read, ReadOp::Files(_));
                let response = self.read(call, target.clone(), read, jail).await;
                response.map_err(|error| self.read_error(&target, is_of_file, error))
            }
            Call::Change(change) => match change.effect.timing {
                Timing::Now => self.change(ChangeRequest { call, target, change, jail, undoes: None }).await,
                Timing::StepEnd | Timing::StepEndIfChanged | Timing::BlockEnd => {
                    Box::pin(self.defer(DeferredChange { call, target, change }, jail)).await
                }
            },
            Call::Note(note) => Box::pin(self.note(call, note)).await,
        }
    }

    fn targets(&self, role: &str) -> Vec<String> {
        let found = self.policy.roles.iter().find(|(name, _)| name == role);
        found.map(|(_, hosts)| hosts.clone()).unwrap_or_default()
    }

    fn cluster(&self) -> Option<String> {
        self.policy.cluster.clone()
    }

    fn cancel(&self) -> CancellationToken {
        self.caller.cancel().clone()
    }

    fn now_ms(&self) -> u64 {
        self.caller.counter().now_ms()
    }

    fn seed(&self) -> u64 {
        let digest = delta::sha256(format!("{} {}", self.caller.session().run(), self.instance()).as_bytes());
        u64::from_str_radix(&digest[..16], 16).unwrap_or_default()
    }
}

/// Returns the targets of a step instance: its machines, its cluster and the controller.
pub fn targets(roles: &[(String, Vec<String>)], cluster: Option<&str>) -> BTreeSet<Target> {
    let machines = roles.iter().flat_map(|(_, hosts)| hosts).map(|host| Target::Machine(host.clone()));
    // The controller is always a target. The granted paths decide which of its files the step can reach.
    machines.chain(cluster.map(|name| Target::Cluster(name.to_owned()))).chain([Target::Controller]).collect()
}

/// True if a write runs a process, whose output a plan can't know.
pub(crate) fn is_process(op: &WriteOp) -> bool {
    match op {
        WriteOp::Ssh(_) => true,
        WriteOp::Kube(op) => matches!(op, KubeWrite::Exec { .. }),
        WriteOp::Files(_) => false,
    }
}

/// Returns the answer to a change that isn't needed.
fn unchanged_answer(op: &WriteOp) -> Answer {
    if is_process(op) { Answer::Outcome(Outcome::Already) } else { Answer::Verdict(Verdict::Unchanged) }
}

/// Returns the error of a call that needs a file's content, for which the journal has only a marker.
fn content_is_missing() -> CallError {
    let why = "the content of a file can't be read from the record of the run: it's encrypted with another key, \
               damaged, or was left out";
    CallError::Failed(why.to_owned())
}
