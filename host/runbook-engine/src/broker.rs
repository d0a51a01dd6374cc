//! The one road that every capability call takes: grant, mode, journal, backend, redaction.
//!
//! A [`StepBroker`] stands for one attempt of one instance of a step. In apply, observations and changes go to the world, a change
//! only after its intent is durable. In a plan or a check of convergence, observations go to the world through the overlay,
//! and changes go into the overlay. What the journal already knows of an attempt is answered from there.

mod planning;
mod pulse;
mod record;
mod secrets;
mod tally;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_model::call::{
    Answer, Call, CallError, FilesWrite, Outcome, ReadOp, Request, Response, Target, Timing, Verdict, WriteOp,
};
use runbook_model::event::Instance;
use runbook_model::grant::NeedsReceipt;
use runbook_model::grant::{Clearance, Denial, Grants};
use runbook_model::history::{CallResult, RecordedCall};
use runbook_model::overlay::{Overlay, OverlayRead};
use runbook_model::{contents, delta};
use runbook_traits::backend::{Backend, CallContext, CallOrigin, ChangeMark};
use runbook_traits::plugin::Broker;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::prefetch::{Role, StepBackend};
use crate::quorum;
use crate::resume::{Replay, Replayed};
use crate::shared::{Shared, lock};
use record::Reporter;
use secrets::Held;

pub use crate::deferred::Deferred;
pub use pulse::Pulse;
pub(crate) use record::micros;
pub use tally::{Planned, Tally};

/// How long the changes may take that are carried out after their step: to start a workload again, to resume GitOps.
const AFTERWARDS: Duration = Duration::from_secs(15 * 60);

/// What a road does with changes.
#[derive(Clone)]
pub enum Mode {
    /// Carries them out.
    Apply,
    /// Puts them into the overlay of the plan.
    Plan(Arc<Mutex<Overlay>>),
    /// The same, for a check of convergence: nothing of it is shown or kept.
    Check(Arc<Mutex<Overlay>>),
}

/// One attempt of one instance of a step.
pub struct StepBroker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) world: StepBackend,
    pub(crate) instance: Instance,
    grants: Arc<Grants>,
    secrets: Mutex<Held>,
    pub(crate) roles: Vec<(String, Vec<String>)>,
    cluster: Option<String>,
    pub(crate) mode: Mode,
    pub(crate) deadline: Instant,
    pub(crate) cancel: CancellationToken,
    pulse: Arc<Pulse>,
    replay: Option<Arc<Replay>>,
    pub(crate) tally: Mutex<Tally>,
    /// The receipt without which nothing is changed.
    pub(crate) needs_receipt: Option<NeedsReceipt>,
    /// The step's `confirm` wasn't asked, so it must not change anything.
    pub(crate) is_unconfirmed: bool,
    as_user: Option<String>,
    /// The quorum that is lost, and that the step helps to bring back.
    pub(crate) quorum_lost: Option<String>,
    /// The members of quorums that the step takes away.
    pub(crate) turns: Mutex<Vec<quorum::Held>>,
    /// Read by each change that has left the process and not come back.
    pub(crate) in_flight: Arc<RwLock<()>>,
    pub(crate) this: std::sync::Weak<Self>,
}

/// Everything that a broker is made of.
pub struct Setup {
    /// What the run shares.
    pub shared: Arc<Shared>,
    /// Who answers: the run's backend, or what stands before it.
    pub world: Arc<dyn Backend>,
    /// Whose calls these are.
    pub instance: Instance,
    /// What they may do.
    pub grants: Arc<Grants>,
    /// Names of the secrets in its inputs.
    pub secrets: BTreeSet<String>,
    /// The machines, by role.
    pub roles: Vec<(String, Vec<String>)>,
    /// The cluster.
    pub cluster: Option<String>,
    /// What becomes of changes.
    pub mode: Mode,
    /// When the attempt must be over.
    pub deadline: Instant,
    /// The count of the instance's calls.
    pub pulse: Arc<Pulse>,
    /// The receipt without which nothing is changed.
    pub needs_receipt: Option<NeedsReceipt>,
    /// The user that acts there; none: the one that logs in, or root.
    pub as_user: Option<String>,
    /// The quorum that is lost, and that the step helps to bring back.
    pub quorum_lost: Option<String>,
}

impl StepBroker {
    /// A road for one attempt.
    pub fn new(setup: Setup) -> Arc<Self> {
        Self::going_on(setup, None)
    }

    /// A road for an attempt of which the journal knows a part.
    pub(crate) fn going_on(setup: Setup, replay: Option<Arc<Replay>>) -> Arc<Self> {
        Self::in_role(setup, replay, Role::default(), false)
    }

    /// Creates the broker of a call that prefetches reads, or may use prefetched ones.
    pub(crate) fn in_role(setup: Setup, replay: Option<Arc<Replay>>, role: Role, is_unconfirmed: bool) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            world: StepBackend::new(setup.world, Arc::clone(&setup.shared.prefetch), role),
            instance: setup.instance,
            grants: setup.grants,
            secrets: Mutex::new(Held::new(setup.secrets, &setup.shared.secrets.all())),
            roles: setup.roles,
            cluster: setup.cluster,
            mode: setup.mode,
            deadline: setup.deadline,
            cancel: setup.shared.cancel.clone(),
            shared: setup.shared,
            pulse: setup.pulse,
            replay,
            tally: Mutex::new(Tally::default()),
            needs_receipt: setup.needs_receipt,
            is_unconfirmed,
            as_user: setup.as_user,
            quorum_lost: setup.quorum_lost,
            turns: Mutex::default(),
            in_flight: Arc::default(),
            this: this.clone(),
        })
    }

    /// A road for requests that stand in the journal. It goes on although the run was cancelled.
    pub(crate) fn of_journal(
        shared: &Arc<Shared>,
        instance: &Instance,
        target: &Target,
        jail: Option<String>,
        pulse: Arc<Pulse>,
    ) -> Arc<Self> {
        Self::new(Setup {
            shared: Arc::clone(shared),
            world: Arc::clone(&shared.backend),
            instance: instance.clone(),
            grants: Arc::new(Grants::of_journal(target, jail)),
            secrets: shared.secrets.all().0.keys().cloned().collect(),
            roles: Vec::new(),
            cluster: None,
            mode: Mode::Apply,
            deadline: clock::now() + AFTERWARDS,
            pulse,
            needs_receipt: None,
            as_user: None,
            quorum_lost: None,
        })
        .afterwards()
    }

    /// The same road for what must be carried out although the step failed, was cancelled or used up its time.
    pub fn afterwards(&self) -> Arc<Self> {
        // What was changed before is brought to its end whatever became of the proof since.
        let needs_receipt = self.needs_receipt.clone().filter(|_| !self.acts());
        let tally = Tally { perhaps: lock(&self.tally).perhaps, ..Tally::default() };
        Arc::new_cyclic(|this| Self {
            shared: Arc::clone(&self.shared),
            world: self.world.clone(),
            instance: self.instance.clone(),
            grants: Arc::clone(&self.grants),
            secrets: Mutex::new(lock(&self.secrets).clone()),
            roles: self.roles.clone(),
            cluster: self.cluster.clone(),
            mode: self.mode.clone(),
            deadline: clock::now() + AFTERWARDS,
            cancel: CancellationToken::new(),
            pulse: Arc::clone(&self.pulse),
            replay: self.replay.clone(),
            tally: Mutex::new(tally),
            needs_receipt,
            is_unconfirmed: self.is_unconfirmed,
            as_user: self.as_user.clone(),
            quorum_lost: self.quorum_lost.clone(),
            turns: Mutex::new(std::mem::take(&mut lock(&self.turns))),
            in_flight: Arc::default(),
            this: this.clone(),
        })
    }

    /// Whose calls these are.
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// The number of a call that nobody has made yet.
    pub(crate) fn next_call(&self) -> u32 {
        self.pulse.next()
    }

    /// What the journal knows of the attempt.
    pub(crate) fn replay(&self) -> Option<&Replay> {
        self.replay.as_deref()
    }

    /// Whether the attempt has changed something.
    pub(crate) fn acts(&self) -> bool {
        self.pulse.acts.load(Ordering::Relaxed)
    }

    pub(crate) fn passes(&self, request: &Request) -> Result<Clearance, CallError> {
        let strange = request.secrets().into_iter().find(|name| !lock(&self.secrets).names.contains(name));
        let checked = match strange {
            Some(name) => Err(Denial(format!("the step was not given the secret `{name}`"))),
            None => self.grants.check(request),
        };
        checked.map_err(|refused| CallError::Denied(refused.0))
    }

    /// The circumstances of a call. `change`: it is a change whose intent is this record.
    pub(crate) fn context(&self, jail: Option<String>, call: u32, change: Option<u64>) -> CallContext {
        CallContext {
            deadline: self.deadline,
            cancel: self.cancel.clone(),
            read_only: !matches!(self.mode, Mode::Apply),
            secrets: self.held(),
            passwords: self.shared.secrets.all(),
            progress: Arc::new(Reporter { journal: self.shared.journal.clone(), instance: self.instance.clone() }),
            artifacts: self.shared.artifacts.clone(),
            jail,
            field_manager: format!("runbook-{}", self.instance.step.replace('/', "-")),
            mark: change.map(|record| ChangeMark {
                run: self.shared.run.clone(),
                session: self.shared.session(),
                record,
                recorded_in: self.shared.past.session_of(record),
                owner: self.shared.owner.clone(),
                due: self.shared.dues.after(&self.instance),
            }),
            origin: Some(CallOrigin { instance: self.instance.clone(), call, is_undo: false }),
            runs: Arc::clone(&self.shared.runs),
            after_changes: false,
            checks_last_change: false,
        }
    }

    async fn read(&self, call: u32, target: Target, read: ReadOp, jail: Option<String>) -> Response {
        let started = clock::now();
        let seen = match &self.mode {
            Mode::Apply => OverlayRead::Through,
            Mode::Plan(overlay) | Mode::Check(overlay) => lock(overlay).read(&target, &read),
        };
        let response = match seen {
            OverlayRead::Answer(response) => response,
            seen @ (OverlayRead::Through | OverlayRead::Merge) => {
                let response = self.world.read(&target, &read, &self.context(jail, call, None)).await;
                let response = self.secrets_of_look(&read, response).await;
                let response = self.redact(response);
                match (&self.mode, seen) {
                    (Mode::Plan(overlay) | Mode::Check(overlay), OverlayRead::Merge) => {
                        lock(overlay).merge(&target, &read, response)
                    }
                    _ => response,
                }
            }
        };
        self.count_answer(&target, &response);
        self.looked(call, Request { target, call: Call::Read(read) }, &response, started).await?;
        response
    }

    /// Answers a call as it was answered before.
    async fn again(&self, call: u32, request: Request, recorded: RecordedCall) -> Response {
        self.pulse.now_ms.store(recorded.at, Ordering::Relaxed);
        match (recorded.what, request.call) {
            (CallResult::Looked { response, .. }, _) if contents::is_missing_in(&response) => Err(content_is_missing()),
            (CallResult::Looked { response, .. }, _) => {
                self.hold_again(&response);
                response
            }
            (CallResult::Denied(reason), what) => {
                self.was_denied(&Request { target: request.target, call: what }, &reason);
                Err(CallError::Denied(reason))
            }
            (CallResult::Changed(response), Call::Change(change)) => {
                self.hold_again(&response);
                self.count(&change, &response);
                response
            }
            (CallResult::Unchanged, Call::Change(change)) => Ok(already(&change.op)),
            (CallResult::Deferred, Call::Change(change)) => {
                let answer = deferred(&change.op);
                lock(&self.tally).deferred.push(Deferred { call, target: request.target, change });
                Ok(answer)
            }
            (CallResult::InDoubt, Call::Change(change)) => self.find_outcome(call, request.target, change).await,
            (
                CallResult::Changed(_) | CallResult::Unchanged | CallResult::Deferred | CallResult::InDoubt,
                Call::Read(_) | Call::Note(_),
            ) => Err(CallError::Failed("internal error: a look was recorded as a change".to_owned())),
        }
    }
}

#[async_trait]
impl Broker for StepBroker {
    async fn call(&self, mut request: Request) -> Response {
        let call = self.pulse.next();
        if let Some(user) = &self.as_user {
            request.set_user(user);
        }
        if let Some(replay) = &self.replay {
            match replay.answer(call, &request, &self.shared.redactor) {
                Replayed::Live => {}
                Replayed::Said => return Ok(Answer::Unit),
                Replayed::Heard(recorded) => return Box::pin(self.again(call, request, *recorded)).await,
                Replayed::Diverged(why) => return Err(CallError::Failed(format!("the replay broke off: {why}"))),
            }
        }
        if self.cancel.is_cancelled() {
            return Err(CallError::Failed("the run was cancelled".to_owned()));
        }
        let jail = match self.passes(&request) {
            Ok(passed) => passed.jail,
            Err(error) => return self.deny(call, request, error).await,
        };
        if let Err(error) = Box::pin(self.check_login(&request.target, &request.call)).await {
            self.looked(call, request, &Err(error.clone()), clock::now()).await?;
            return Err(error);
        }
        let Request { target, call: what } = request;
        match what {
            Call::Read(read) => {
                let (asked, of_file) = (target.clone(), matches!(read, ReadOp::Files(_)));
                match self.read(call, target, read, jail).await {
                    Ok(answer) => Ok(answer),
                    // What is planned at a path answers for itself: this is what lies there, and stays.
                    Err(error @ CallError::Invalid(_)) if of_file => Err(error),
                    // Absence is an answer; everything else may only be so because an earlier step has not run yet.
                    Err(error @ CallError::NotFound(_)) => Err(error),
                    Err(error) => {
                        let error = self.before_its_time(&asked, error);
                        if let CallError::Unknown(why) = &error {
                            let mut tally = lock(&self.tally);
                            tally.perhaps = true;
                            tally.unknown.get_or_insert_with(|| why.clone());
                        }
                        Err(error)
                    }
                }
            }
            Call::Change(change) => match change.effect.timing {
                Timing::Now => self.change(call, target, change, jail).await,
                Timing::StepEnd | Timing::StepEndIfChanged | Timing::BlockEnd => {
                    Box::pin(self.defer(call, target, change, jail)).await
                }
            },
            Call::Note(note) => Box::pin(self.word(call, note)).await,
        }
    }

    fn targets(&self, role: &str) -> Vec<String> {
        self.roles.iter().find(|(name, _)| name == role).map(|(_, hosts)| hosts.clone()).unwrap_or_default()
    }

    fn cluster(&self) -> Option<String> {
        self.cluster.clone()
    }

    fn cancel(&self) -> CancellationToken {
        self.cancel.clone()
    }

    fn now_ms(&self) -> u64 {
        self.pulse.now_ms.load(Ordering::Relaxed)
    }

    fn seed(&self) -> u64 {
        let digest = delta::sha256(format!("{} {}", self.shared.run, self.instance).as_bytes());
        u64::from_str_radix(&digest[..16], 16).unwrap_or_default()
    }
}

/// The targets of an instance: its machines, its cluster, and the controller's files.
pub fn targets(roles: &[(String, Vec<String>)], cluster: Option<&str>) -> BTreeSet<Target> {
    let machines = roles.iter().flat_map(|(_, hosts)| hosts).map(|host| Target::Machine(host.clone()));
    // What of the controller may be read is for the path patterns to say.
    machines.chain(cluster.map(|name| Target::Cluster(name.to_owned()))).chain([Target::Controller]).collect()
}

/// The error of a call that needs a content which the journal has only as a marker.
pub(crate) fn content_is_missing() -> CallError {
    CallError::Failed(
        "the content of a file can't be read from the record of the run: it's encrypted with another key, damaged, or was left out".to_owned(),
    )
}

/// Whether a change is a process, whose output nobody knows before.
pub(crate) fn is_process(op: &WriteOp) -> bool {
    match op {
        WriteOp::Ssh(_) => true,
        WriteOp::Kube(op) => matches!(op, runbook_model::call::KubeWrite::Exec { .. }),
        WriteOp::Files(FilesWrite { .. }) => false,
    }
}

/// What a change that is so already answers.
pub(crate) fn already(op: &WriteOp) -> Answer {
    if is_process(op) { Answer::Outcome(Outcome::Already) } else { Answer::Verdict(Verdict::Unchanged) }
}

pub(crate) fn deferred(op: &WriteOp) -> Answer {
    if is_process(op) { Answer::Outcome(Outcome::Deferred) } else { Answer::Verdict(Verdict::Deferred) }
}
