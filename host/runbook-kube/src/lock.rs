//! Locks a cluster against other controllers while a run changes it. The lock is a Kubernetes Lease that a background
//! task renews.
//!
//! The rules are more specific than those of a general leader election, so no crate is used. A later session of the
//! same run takes the lease over at once, and so does a run that knows from its own disk that the holder is over.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use http::Method;
use runbook_model::call::CallError;
use runbook_traits::backend::{CallContext, NoProgress, RunLiveness};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::lease::{self, DURATION_SECONDS, LeaseHolder, LeaseStatus, NAME, UNLOCK_COMMAND};
use crate::refusal::RequestError;
use crate::session::{Api, ApiRequest, Session};

const COLLECTION: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// The interval between renewals. Two renewals may fail before the lease expires.
const RENEWAL: Duration = Duration::from_secs(DURATION_SECONDS as u64 / 3);
/// If the last renewal is older than this, a write checks the lease first. The background task has failed, or the
/// machine has slept.
const STALE: Duration = Duration::from_secs(DURATION_SECONDS as u64 / 2);
/// The timeout for one renewal or release.
const LIMIT: Duration = Duration::from_secs(15);
/// The number of attempts if others write to the lease at the same time.
const MAX_RACES: u32 = 5;

/// The leases of a backend, by cluster.
#[derive(Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Arc<Mutex<LockState>>>>);

#[derive(Default)]
enum LockState {
    #[default]
    Free,
    Held(Box<HeldLease>),
    /// The cluster doesn't allow us a lease. The warning has been logged.
    Without,
}

struct HeldLease {
    session: Arc<Session>,
    /// The context of the write that took the lease, without its secrets.
    ctx: CallContext,
    /// The last renewal. `None` if the lease may be lost, so that the next write checks it.
    renewed: Option<RenewalTime>,
    task: JoinHandle<()>,
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A time on both clocks. The monotonic clock stops while a laptop sleeps, and the wall clock can be set.
struct RenewalTime(Instant, SystemTime);

impl RenewalTime {
    fn now() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    fn elapsed(&self) -> Duration {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default())
    }
}

impl Locks {
    /// Makes sure that the run holds the cluster's lease. Reads don't need it.
    pub(crate) async fn hold(&self, api: &Api) -> Result<(), CallError> {
        if api.ctx.mark.is_none() {
            return Ok(());
        }
        let cell = Arc::clone(self.0.lock().await.entry(api.session.cluster.clone()).or_default());
        let mut state = api.bounded("wait for the lease of this run to be renewed", cell.lock()).await?;
        match &mut *state {
            LockState::Without => return Ok(()),
            LockState::Held(held) if held.renewed.as_ref().is_some_and(|at| at.elapsed() < STALE) => {
                held.session = Arc::clone(&api.session);
                return Ok(());
            }
            LockState::Held(_) | LockState::Free => {}
        }

        *state = match take(api).await? {
            true => LockState::Held(Box::new(HeldLease {
                session: Arc::clone(&api.session),
                ctx: CallContext {
                    cancel: CancellationToken::new(),
                    secrets: Arc::default(),
                    passwords: Arc::default(),
                    progress: Arc::new(NoProgress),
                    ..api.ctx.clone()
                },
                renewed: Some(RenewalTime::now()),
                task: tokio::spawn(renew(Arc::downgrade(&cell))),
            })),
            false => LockState::Without,
        };
        Ok(())
    }

    /// Uses this session for renewal and release from now on. The previous one may have lost its connection, or have
    /// expired credentials.
    pub(crate) async fn follow(&self, session: &Arc<Session>) {
        let Some(cell) = self.0.lock().await.get(&session.cluster).cloned() else { return };
        // If the state is locked, a request is using the old session. The next write then installs the new one.
        if let Ok(mut state) = cell.try_lock()
            && let LockState::Held(held) = &mut *state
        {
            held.session = Arc::clone(session);
        }
    }

    /// Releases all leases that the run still holds.
    pub(crate) async fn release(&self) {
        for (cluster, cell) in self.0.lock().await.drain() {
            let state = std::mem::take(&mut *cell.lock().await);
            let LockState::Held(held) = state else { continue };
            if let Err(error) = release_lease(&held.api()).await {
                tracing::warn!(
                    "cluster {cluster}: the lease of this run stays for up to {} minutes: {error}; to free the \
                     cluster now: {UNLOCK_COMMAND}",
                    DURATION_SECONDS / 60
                );
            }
        }
    }
}

impl HeldLease {
    /// Returns an API for renewal and release, with a fresh deadline.
    fn api(&self) -> Api {
        let ctx = CallContext { deadline: Instant::now() + LIMIT, ..self.ctx.clone() };
        Api { session: Arc::clone(&self.session), ctx }
    }
}

/// Renews the lease periodically until it is released or lost.
async fn renew(cell: Weak<Mutex<LockState>>) {
    loop {
        tokio::time::sleep(RENEWAL).await;
        let Some(cell) = cell.upgrade() else { return };
        let mut state = cell.lock().await;
        let LockState::Held(held) = &mut *state else { return };
        held.renewed = match take(&held.api()).await {
            Ok(true) => Some(RenewalTime::now()),
            Ok(false) => None,
            Err(error) => {
                tracing::warn!("the lease of this run could not be renewed: {error}");
                None
            }
        };
    }
}

/// Takes or renews the lease. Returns false if the cluster doesn't allow us one.
async fn take(api: &Api) -> Result<bool, CallError> {
    const WHAT: &str = "take the lease of this cluster";
    let Some(mark) = &api.ctx.mark else { return Ok(false) };
    for _ in 0..MAX_RACES {
        let existing = match read(api, WHAT).await? {
            LeaseLookup::Lease(lease) => Some(lease),
            LeaseLookup::Nothing => None,
            LeaseLookup::NoLeases(why) => return Ok(warn_no_lease(api, &why)),
        };

        let mut over = None;
        if let Some(lease) = &existing {
            match lease::status(lease, mark, api.session.now()) {
                LeaseStatus::Ours | LeaseStatus::Free => {}
                // The cluster only names the holder. Our own records decide whether that run is over.
                LeaseStatus::Held(LeaseHolder { run, session, description }) => {
                    let liveness = |session| (api.ctx.runs.liveness(&run, session), session);
                    match session.map(liveness) {
                        Some((RunLiveness::Over, session)) => over = Some((run, session)),
                        liveness => {
                            return Err(lease_conflict(
                                api,
                                WHAT,
                                &description,
                                &run,
                                liveness.map(|(liveness, _)| liveness),
                            ));
                        }
                    }
                }
                LeaseStatus::Superseded(session) => {
                    return Err(CallError::Conflict(format!(
                        "{}: session {session} of this run is in charge now, and this is session {}: stop this one",
                        api.at(WHAT),
                        mark.session
                    )));
                }
            }
        }

        let lease = lease::wanted(existing.as_ref(), mark, api.session.now());
        let write = ApiRequest {
            method: if existing.is_some() { Method::PUT } else { Method::POST },
            uri: if existing.is_some() { format!("{COLLECTION}/{NAME}") } else { COLLECTION.to_owned() },
            body: Some(("application/json", lease.to_string().into_bytes())),
            is_write: true,
            what: WHAT.to_owned(),
        };

        match api.json(&write).await {
            Ok(_) => {
                if let Some((run, session)) = over {
                    api.ctx.progress.took_over(&api.session.cluster, &run, session);
                }
                return Ok(true);
            }
            // Somebody else wrote first, or the lease was deleted meanwhile. Try again.
            Err(RequestError::Refused(refusal))
                if matches!(refusal.code, 409) || (refusal.code == 404 && existing.is_some()) => {}
            Err(RequestError::Refused(refusal)) if matches!(refusal.code, 403 | 404) => {
                return Ok(warn_no_lease(api, &refusal.status.message));
            }
            Err(failure) => return Err(api.error(failure, &write)),
        }
    }
    Err(CallError::Conflict(format!("{}: others keep changing it: try again", api.at(WHAT))))
}

fn lease_conflict(api: &Api, what: &str, description: &str, run: &str, liveness: Option<RunLiveness>) -> CallError {
    let run = lease::sanitize(run);
    let help = match liveness {
        Some(RunLiveness::Running) => {
            "it's still running on this computer: wait until it's done, or stop it with Ctrl-C".to_owned()
        }
        Some(RunLiveness::Unfinished) => format!(
            "it was interrupted: `runbook next {run}` shows what's left to do, `runbook resume {run}` continues it, \
             and `runbook undo {run}` reverses what it did"
        ),
        Some(RunLiveness::Foreign | RunLiveness::Over) | None => {
            format!("wait until it's done; if it no longer runs anywhere, free the cluster: {UNLOCK_COMMAND}")
        }
    };
    CallError::Conflict(format!("{}: {description}; {help}", api.at(what)))
}

/// The result of reading the lease.
enum LeaseLookup {
    Lease(Value),
    Nothing,
    /// The cluster doesn't serve leases, or not to this user. The string is the reason.
    NoLeases(String),
}

async fn read(api: &Api, what: &str) -> Result<LeaseLookup, CallError> {
    let request = ApiRequest::get(format!("{COLLECTION}/{NAME}"), what);
    match api.json(&request).await {
        Ok(lease) => Ok(LeaseLookup::Lease(lease)),
        Err(RequestError::Refused(refusal)) if refusal.absent("leases", "Lease", NAME) => Ok(LeaseLookup::Nothing),
        Err(RequestError::Refused(refusal)) if matches!(refusal.code, 403 | 404) => {
            Ok(LeaseLookup::NoLeases(refusal.status.message.clone()))
        }
        Err(failure) => Err(api.error(failure, &request)),
    }
}

fn warn_no_lease(api: &Api, why: &str) -> bool {
    let cluster = &api.session.cluster;
    tracing::warn!("cluster {cluster}: other runs aren't kept away from it, since it gives this user no lease: {why}");
    false
}

/// Deletes the lease if this session still holds it.
async fn release_lease(api: &Api) -> Result<(), CallError> {
    const WHAT: &str = "give the lease of this cluster back";
    let Some(mark) = &api.ctx.mark else { return Ok(()) };
    for _ in 0..MAX_RACES {
        let LeaseLookup::Lease(lease) = read(api, WHAT).await? else { return Ok(()) };
        if lease["spec"]["holderIdentity"] != lease::holder(mark).as_str() {
            return Ok(());
        }
        let metadata = &lease["metadata"];
        let preconditions = json!({"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]});
        let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
        let delete = ApiRequest {
            method: Method::DELETE,
            uri: format!("{COLLECTION}/{NAME}"),
            body: Some(("application/json", body.to_string().into_bytes())),
            is_write: true,
            what: WHAT.to_owned(),
        };
        match api.json(&delete).await {
            Ok(_) => return Ok(()),
            // The lease has changed meanwhile. Read it again.
            Err(RequestError::Refused(refusal)) if matches!(refusal.code, 404 | 409) => {}
            Err(failure) => return Err(api.error(failure, &delete)),
        }
    }
    Ok(())
}
