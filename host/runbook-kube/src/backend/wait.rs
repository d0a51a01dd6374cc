//! Waits for conditions by polling. Polling survives restarts of the API server, and works with all its versions.

use std::time::{Duration, Instant};

use runbook_model::call::{Answer, CallError, Condition, ObjectRef, Response, Selector};
use runbook_model::condition::{self, ConditionStatus};
use runbook_traits::backend::CallContext;
use serde_json::Value;

use crate::backend::KubeBackend;
use crate::refusal::{ApiError, TransientCause};
use crate::session::Api;

/// The first and the longest pause between two polls.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// The longest time for which 401 and 403 are retried. A server that has just started doesn't know the permissions yet.
const STARTUP_GRACE: Duration = Duration::from_secs(15);
/// The time for diagnosing a failed wait.
const DIAGNOSIS: Duration = Duration::from_secs(5);

/// The result of one poll.
enum PollResult {
    Met,
    NotYet(PendingState),
    /// The condition can no longer be met.
    Never(String),
}

/// The current state while a condition isn't met, for progress messages.
struct PendingState {
    now: String,
    progress: Option<(u64, u64)>,
}

/// The goal of a wait: an object meets a condition, or no object matches a selector.
pub(crate) enum WaitGoal<'a> {
    Object(&'a ObjectRef, &'a Condition),
    None(&'a Selector),
}

impl WaitGoal<'_> {
    fn described(&self) -> String {
        match self {
            Self::Object(object, condition) => condition::describe_wait(object, condition),
            Self::None(selector) => {
                let mut text = format!("no {}", selector.kind.kind);
                for (word, part) in
                    [("in", &selector.namespace), ("with labels", &selector.labels), ("with", &selector.fields)]
                {
                    if let Some(part) = part {
                        text = format!("{text} {word} {part}");
                    }
                }
                format!("{text} to be left")
            }
        }
    }

    async fn read(&self, api: &Api) -> Result<PollResult, ApiError> {
        match self {
            Self::Object(object, condition) => {
                let live = api.get(object).await?;
                Ok(match condition::evaluate(object, condition, live.as_ref())? {
                    ConditionStatus::Met => PollResult::Met,
                    ConditionStatus::NotYet { now, progress } => PollResult::NotYet(PendingState { now, progress }),
                    ConditionStatus::Never(why) => PollResult::Never(why),
                })
            }
            Self::None(selector) => {
                let left = api.list(selector).await?;
                let Some(first) = left.first() else { return Ok(PollResult::Met) };
                let now = format!(
                    "{} left: {}; of the first: {}",
                    left.len(),
                    names(&left),
                    condition::why_still_present(first)
                );
                Ok(PollResult::NotYet(PendingState { now, progress: None }))
            }
        }
    }

    async fn reasons(&self, api: &Api) -> Vec<String> {
        match self {
            Self::Object(object, _) => api.diagnose(object).await,
            Self::None(_) => Vec::new(),
        }
    }

    /// True if the wait goes on while the cluster doesn't serve the kind, which may be installed later. In a wait for
    /// absence, an unknown kind is more likely a typo.
    fn waits_for_kind(&self) -> bool {
        !matches!(self, Self::None(_) | Self::Object(_, Condition::Absent))
    }
}

fn names(objects: &[Value]) -> String {
    const SHOWN: usize = 8;
    let name = |object: &Value| {
        let text = |key: &str| object["metadata"][key].as_str().map(str::to_owned);
        let name = text("name").unwrap_or_default();
        text("namespace").map_or(name.clone(), |namespace| format!("{namespace}/{name}"))
    };
    let mut shown: Vec<String> = objects.iter().take(SHOWN).map(name).collect();
    if objects.len() > SHOWN {
        shown.push("...".to_owned());
    }
    shown.join(", ")
}

impl KubeBackend {
    /// Waits until the goal is met. In a plan, it polls only once.
    pub(crate) async fn wait(
        &self,
        cluster: &str,
        goal: WaitGoal<'_>,
        timeout: Duration,
        ctx: &CallContext,
    ) -> Response {
        let what = goal.described();
        if ctx.read_only {
            return match self.poll_once(cluster, &goal, ctx).await? {
                PollResult::Met => Ok(Answer::Unit),
                PollResult::NotYet(PendingState { now, .. }) | PollResult::Never(now) => {
                    Err(CallError::Unknown(format!("cluster {cluster}: waits for {what}; now: {now}")))
                }
            };
        }

        // Reserve some of the call's time for the diagnosis.
        let reserved = DIAGNOSIS.min(ctx.deadline.saturating_duration_since(Instant::now()) / 5);
        let end = (Instant::now() + timeout).min(ctx.deadline - reserved);
        let mut short_ctx = ctx.clone();
        short_ctx.deadline = end;
        let mut pause = PAUSES.0;
        let mut last = PendingState { now: "nobody could be asked".to_owned(), progress: None };
        let mut last_error = None;
        let mut denied_since: Option<Instant> = None;

        loop {
            let polled = self.poll_once(cluster, &goal, &short_ctx).await;
            let transient = polled.as_ref().err().and_then(|failure| failure.transient);
            denied_since = match transient {
                Some(TransientCause::AccessDenied) => denied_since.or_else(|| Some(Instant::now())),
                Some(TransientCause::ServerBusy) | None => None,
            };

            match polled.map_err(CallError::from) {
                Ok(PollResult::Met) => return Ok(Answer::Unit),
                Ok(PollResult::Never(why)) => {
                    return Err(CallError::Failed(self.failure_message(cluster, &goal, &what, &why, ctx).await));
                }
                Ok(PollResult::NotYet(pending)) => (last, last_error) = (pending, None),
                Err(error @ CallError::Unreachable(_)) => last_error = Some(error),
                Err(error) if transient == Some(TransientCause::ServerBusy) => last_error = Some(error),
                Err(error) if denied_since.is_some_and(|since| since.elapsed() < STARTUP_GRACE.min(timeout / 3)) => {
                    last_error = Some(error);
                }
                Err(CallError::NotFound(text)) if goal.waits_for_kind() => {
                    (last, last_error) = (PendingState { now: text, progress: None }, None);
                }
                Err(CallError::TimedOut(_)) if Instant::now() >= end => {}
                Err(error) => return Err(error),
            }

            if ctx.cancel.is_cancelled() {
                return Err(CallError::Failed(format!("cluster {cluster}: cancelled while waiting for {what}")));
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }

            let now = last_error.as_ref().map_or(last.now.clone(), ToString::to_string);
            let (done, total) = last.progress.map_or((0, None), |(done, total)| (done, Some(total)));
            ctx.progress.progress(&format!("waiting for {what}: {now}"), done, total, "replicas");
            tokio::select! {
                () = tokio::time::sleep(pause.min(left)) => {}
                () = ctx.cancel.cancelled() => {}
            }
            pause = (pause * 2).min(PAUSES.1);
        }

        match last_error {
            Some(error) => Err(CallError::TimedOut(format!("cluster {cluster}: waited for {what}; at last {error}"))),
            None => Err(CallError::TimedOut(self.failure_message(cluster, &goal, &what, &last.now, ctx).await)),
        }
    }

    /// Polls once. It gets the session again each time, because the connection may have been lost and the kubeconfig
    /// renewed.
    async fn poll_once(&self, cluster: &str, goal: &WaitGoal<'_>, ctx: &CallContext) -> Result<PollResult, ApiError> {
        let api = self.api(cluster, ctx).await?;
        let found = goal.read(&api).await;
        self.release(&api).await;
        found
    }

    /// Builds the message of a failed wait, with all reasons that can be found.
    async fn failure_message(
        &self,
        cluster: &str,
        goal: &WaitGoal<'_>,
        what: &str,
        now: &str,
        ctx: &CallContext,
    ) -> String {
        let mut short_ctx = ctx.clone();
        short_ctx.deadline = ctx.deadline.min(Instant::now() + DIAGNOSIS);
        let reasons = match self.api(cluster, &short_ctx).await {
            Ok(api) => goal.reasons(&api).await,
            Err(_) => Vec::new(),
        };
        let mut text = format!("cluster {cluster}: waited for {what}: {now}");
        for reason in reasons {
            text = format!("{text}\n  {reason}");
        }
        text
    }
}
