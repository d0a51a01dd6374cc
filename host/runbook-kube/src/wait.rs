//! Waits for conditions by polling. Polling survives restarts of the API server, and works with all its versions.

use std::time::{Duration, Instant};

use runbook_model::call::{Answer, CallError, Condition, ObjectRef, Response, Selector};
use runbook_model::condition::{self, ConditionStatus};
use runbook_traits::backend::CallContext;
use serde_json::Value;

use crate::backend::KubeBackend;
use crate::refusal::{keeps_us_out, may_pass};
use crate::session::Api;

/// The first and the longest pause between two polls.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// The longest time for which 401 and 403 are retried. A server that has just started doesn't know the permissions yet.
const DAZED: Duration = Duration::from_secs(15);
/// The time for diagnosing a failed wait.
const DIAGNOSIS: Duration = Duration::from_secs(5);

/// The result of one poll.
enum ReadOp {
    Met,
    NotYet(Pending),
    /// The condition can no longer be met.
    Never(String),
}

/// The current state while a condition isn't met, for progress messages.
struct Pending {
    now: String,
    progress: Option<(u64, u64)>,
}

/// The goal of a wait: an object meets a condition, or no object matches a selector.
pub(crate) enum Goal<'a> {
    Object(&'a ObjectRef, &'a Condition),
    None(&'a Selector),
}

impl Goal<'_> {
    fn described(&self) -> String {
        match self {
            Self::Object(object, condition) => condition::described(object, condition),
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

    async fn read(&self, api: &Api) -> Result<ReadOp, CallError> {
        match self {
            Self::Object(object, condition) => {
                let live = api.get(object).await?;
                Ok(match condition::standing(object, condition, live.as_ref())? {
                    ConditionStatus::Met => ReadOp::Met,
                    ConditionStatus::NotYet { now, progress } => ReadOp::NotYet(Pending { now, progress }),
                    ConditionStatus::Never(why) => ReadOp::Never(why),
                })
            }
            Self::None(selector) => {
                let left = api.list(selector).await?;
                let Some(first) = left.first() else { return Ok(ReadOp::Met) };
                let now = format!("{} left: {}; of the first: {}", left.len(), names(&left), condition::leaving(first));
                Ok(ReadOp::NotYet(Pending { now, progress: None }))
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
    fn may_come(&self) -> bool {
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
    pub(crate) async fn wait(&self, cluster: &str, goal: Goal<'_>, timeout: Duration, ctx: &CallContext) -> Response {
        let what = goal.described();
        if ctx.read_only {
            return match self.look_once(cluster, &goal, ctx).await? {
                ReadOp::Met => Ok(Answer::Unit),
                ReadOp::NotYet(Pending { now, .. }) | ReadOp::Never(now) => {
                    Err(CallError::Unknown(format!("cluster {cluster}: waits for {what}; now: {now}")))
                }
            };
        }
        // Reserve some of the call's time for the diagnosis.
        let kept = DIAGNOSIS.min(ctx.deadline.saturating_duration_since(Instant::now()) / 5);
        let end = (Instant::now() + timeout).min(ctx.deadline - kept);
        let mut hurried = ctx.clone();
        hurried.deadline = end;
        let mut pause = PAUSES.0;
        let mut last = Pending { now: "nobody could be asked".to_owned(), progress: None };
        let mut silent = None;
        let mut kept_out: Option<Instant> = None;
        loop {
            let looked = self.look_once(cluster, &goal, &hurried).await;
            kept_out = match &looked {
                Err(error) if keeps_us_out(error) => kept_out.or_else(|| Some(Instant::now())),
                _ => None,
            };
            match looked {
                Ok(ReadOp::Met) => return Ok(Answer::Unit),
                Ok(ReadOp::Never(why)) => {
                    return Err(CallError::Failed(self.explained(cluster, &goal, &what, &why, ctx).await));
                }
                Ok(ReadOp::NotYet(pending)) => (last, silent) = (pending, None),
                Err(error @ CallError::Unreachable(_)) => silent = Some(error),
                Err(error) if may_pass(&error) => silent = Some(error),
                Err(error) if kept_out.is_some_and(|since| since.elapsed() < DAZED.min(timeout / 3)) => {
                    silent = Some(error);
                }
                Err(CallError::NotFound(text)) if goal.may_come() => {
                    (last, silent) = (Pending { now: text, progress: None }, None);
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
            let now = silent.as_ref().map_or(last.now.clone(), ToString::to_string);
            let (done, total) = last.progress.map_or((0, None), |(done, total)| (done, Some(total)));
            ctx.progress.progress(&format!("waiting for {what}: {now}"), done, total, "replicas");
            tokio::select! {
                () = tokio::time::sleep(pause.min(left)) => {}
                () = ctx.cancel.cancelled() => {}
            }
            pause = (pause * 2).min(PAUSES.1);
        }
        match silent {
            Some(error) => Err(CallError::TimedOut(format!("cluster {cluster}: waited for {what}; at last {error}"))),
            None => Err(CallError::TimedOut(self.explained(cluster, &goal, &what, &last.now, ctx).await)),
        }
    }

    /// Polls once. It gets the session again each time, because the connection may have been lost and the kubeconfig
    /// renewed.
    async fn look_once(&self, cluster: &str, goal: &Goal<'_>, ctx: &CallContext) -> Result<ReadOp, CallError> {
        let api = self.api(cluster, ctx).await?;
        let found = goal.read(&api).await;
        self.release(&api).await;
        found
    }

    /// Builds the message of a failed wait, with all reasons that can be found.
    async fn explained(&self, cluster: &str, goal: &Goal<'_>, what: &str, now: &str, ctx: &CallContext) -> String {
        let mut hurried = ctx.clone();
        hurried.deadline = ctx.deadline.min(Instant::now() + DIAGNOSIS);
        let reasons = match self.api(cluster, &hurried).await {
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
