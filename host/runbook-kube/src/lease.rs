//! The content of the Lease object that locks a cluster for a run, and the rules for who may take it. [`crate::lock`]
//! sends the requests.

use jiff::{SignedDuration, Timestamp};
use runbook_traits::backend::ChangeMark;
use serde_json::{Value, json};

/// The name of the lease.
pub(crate) const NAME: &str = "runbook";
/// The namespace of the lease. Every cluster has it.
pub(crate) const NAMESPACE: &str = "kube-system";
/// The lifetime of a lease without renewal. It outlasts a restart of all API servers or a laptop's short sleep, but is
/// short enough to wait for after a run has crashed.
pub(crate) const DURATION_SECONDS: u32 = 900;
/// The annotation that names the user and process of the run, for messages.
const OWNER: &str = "runbook/owner";
/// The command that removes the lease by hand.
pub(crate) const UNLOCK_COMMAND: &str = "kubectl --namespace kube-system delete lease runbook";
/// The longest duration that is accepted from a lease, in seconds. Nobody can lock others out for more than a day.
const MAX_DURATION_SECONDS: i64 = 86_400;
/// The allowance for clock skew if the time comes from the controller instead of the server.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(10);

/// The current time, and the clock that it comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterTime {
    pub(crate) time: Timestamp,
    /// True if the time comes from the API server.
    pub(crate) from_server: bool,
}

/// The status of a lease from the point of view of one session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    /// This session already holds the lease.
    Ours,
    /// The lease may be taken: it has no holder, has expired, or belongs to an earlier session of this run.
    Free,
    /// Another run holds the lease.
    Held(LeaseHolder),
    /// This later session of the same run holds the lease.
    Superseded(u32),
}

/// The holder that a lease names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LeaseHolder {
    pub(crate) run: String,
    /// `None` if the holder's identity isn't in our format.
    pub(crate) session: Option<u32>,
    /// The holder and the expiry time, for messages.
    pub(crate) description: String,
}

/// Returns the holder identity of a session: "RUN/SESSION".
pub(crate) fn holder(mark: &ChangeMark) -> String {
    format!("{}/{}", mark.run, mark.session)
}

/// Decides whether a session may take an existing lease.
pub(crate) fn status(lease: &Value, mark: &ChangeMark, now: ClusterTime) -> LeaseStatus {
    let text = |pointer: &str| lease.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
    let Some(identity) = text("/spec/holderIdentity") else { return LeaseStatus::Free };
    let (run, session) = identity.rsplit_once('/').unwrap_or((identity, ""));
    let session = session.parse::<u32>().ok();
    if run == mark.run {
        return match session {
            Some(session) if session == mark.session => LeaseStatus::Ours,
            Some(session) if session > mark.session => LeaseStatus::Superseded(session),
            Some(_) | None => LeaseStatus::Free,
        };
    }

    let renewed = ["/spec/renewTime", "/spec/acquireTime", "/metadata/creationTimestamp"];
    let renewed = renewed.iter().find_map(|pointer| text(pointer)?.parse::<Timestamp>().ok());
    let seconds =
        lease.pointer("/spec/leaseDurationSeconds").and_then(Value::as_i64).unwrap_or(i64::from(DURATION_SECONDS));
    let lasts = SignedDuration::from_secs(seconds.clamp(1, MAX_DURATION_SECONDS));
    let expires = renewed.and_then(|renewed| renewed.checked_add(lasts).ok());
    let slack = if now.from_server { SignedDuration::ZERO } else { CLOCK_SKEW };
    let is_over = expires.and_then(|end| end.checked_add(slack).ok()).is_some_and(|end| end < now.time);
    if is_over {
        return LeaseStatus::Free;
    }

    let owner = lease["metadata"]["annotations"][OWNER].as_str();
    let owner = owner.map(|owner| format!(" of {}", sanitize(owner))).unwrap_or_default();
    let until = expires.map_or_else(|| "with no end in sight".to_owned(), |end| format!("until {end:.0} or longer"));
    let clock = if now.from_server { "" } else { " (by this computer's clock: the server doesn't tell the time)" };
    let description = format!("run {}{owner} is changing this cluster, {until}{clock}", sanitize(identity));
    LeaseStatus::Held(LeaseHolder { run: run.to_owned(), session, description })
}

/// Makes a string from the cluster safe for one line of a message.
pub(crate) fn sanitize(text: &str) -> String {
    text.chars().take(120).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Builds the lease that this session wants, from the existing one if there is one.
pub(crate) fn wanted(there: Option<&Value>, mark: &ChangeMark, now: ClusterTime) -> Value {
    let time = format!("{:.6}", now.time);
    let mut lease = there.cloned().unwrap_or_else(|| {
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": NAME, "namespace": NAMESPACE}})
    });

    if !lease["metadata"].is_object() {
        lease["metadata"] = json!({"name": NAME, "namespace": NAMESPACE});
    }
    let identity = holder(mark);
    let is_ours = lease["spec"]["holderIdentity"] == identity.as_str();
    if !lease["spec"].is_object() {
        lease["spec"] = json!({});
    }

    if !is_ours {
        lease["spec"]["acquireTime"] = json!(time);
        if there.is_some() {
            let before = lease["spec"]["leaseTransitions"].as_i64().unwrap_or(0);
            lease["spec"]["leaseTransitions"] = json!(before.saturating_add(1));
        }
    }

    lease["spec"]["holderIdentity"] = json!(identity);
    lease["spec"]["leaseDurationSeconds"] = json!(DURATION_SECONDS);
    lease["spec"]["renewTime"] = json!(time);
    if !lease["metadata"]["annotations"].is_object() {
        lease["metadata"]["annotations"] = json!({});
    }
    lease["metadata"]["annotations"][OWNER] = json!(mark.owner);
    lease
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(run: &str, session: u32) -> ChangeMark {
        ChangeMark {
            run: run.to_owned(),
            session,
            record: 7,
            recorded_in: 1,
            owner: "ann@laptop, pid 4711".to_owned(),
            due: Vec::new(),
        }
    }

    fn at(time: &str) -> ClusterTime {
        ClusterTime { time: time.parse().expect("is a time"), from_server: true }
    }

    #[test]
    fn who_may_have_it() {
        let lease = wanted(None, &mark("r1", 2), at("2026-01-01T12:00:00Z"));
        assert_eq!(lease["spec"]["renewTime"], "2026-01-01T12:00:00.000000Z");
        let status = |mark: &ChangeMark, now: &str| status(&lease, mark, at(now));
        assert_eq!(status(&mark("r1", 2), "2026-01-01T12:01:00Z"), LeaseStatus::Ours);
        assert_eq!(status(&mark("r1", 3), "2026-01-01T12:01:00Z"), LeaseStatus::Free);
        assert_eq!(status(&mark("r1", 1), "2026-01-01T18:00:00Z"), LeaseStatus::Superseded(2));
        let LeaseStatus::Held(LeaseHolder { description: why, run, session }) =
            status(&mark("r2", 9), "2026-01-01T12:15:00Z")
        else {
            panic!("another run")
        };
        for part in ["r1/2", "ann@laptop, pid 4711", "until 2026-01-01T12:15:00Z"] {
            assert!(why.contains(part), "{why}");
        }
        assert_eq!((run.as_str(), session), ("r1", Some(2)));
        assert_eq!(status(&mark("r2", 9), "2026-01-01T12:15:01Z"), LeaseStatus::Free);
        // This clock is slow.
        assert!(matches!(status(&mark("r2", 9), "2025-01-01T12:00:00Z"), LeaseStatus::Held(_)));
    }

    #[test]
    fn without_the_server_s_clock_there_is_slack() {
        let lease = wanted(None, &mark("r1", 1), at("2026-01-01T12:00:00Z"));
        let own = |time: &str| ClusterTime { from_server: false, ..at(time) };
        let LeaseStatus::Held(LeaseHolder { description: why, .. }) =
            status(&lease, &mark("r2", 1), own("2026-01-01T12:25:00Z"))
        else {
            panic!("slack")
        };
        assert!(why.contains("by this computer's clock"), "{why}");
        assert_eq!(status(&lease, &mark("r2", 1), own("2026-01-01T12:25:01Z")), LeaseStatus::Free);
    }

    #[test]
    fn what_others_wrote_is_read_with_care() {
        let (us, now) = (mark("r2", 1), at("2026-01-01T12:00:00Z"));
        let held = |lease: Value| matches!(status(&lease, &us, now), LeaseStatus::Held(_));
        assert!(!held(json!({})));
        assert!(!held(json!({"spec": {"holderIdentity": ""}})));
        assert!(held(json!({"spec": {"holderIdentity": "x"}})), "nobody knows how long");
        assert!(held(json!({"spec": {"holderIdentity": "x", "renewTime": "soon"}})));
        let lasting = |seconds: i64| {
            json!({"spec": {"holderIdentity": "x/\u{1b}[2J", "renewTime": "2025-12-31T11:00:00Z",
                "leaseDurationSeconds": seconds}})
        };
        assert!(!held(lasting(-5)));
        assert!(!held(lasting(i64::MAX)), "not longer than a day");
        let mut strange = lasting(86_400);
        strange["spec"]["renewTime"] = json!("2026-01-01T11:00:00Z");
        assert!(
            matches!(status(&strange, &us, now), LeaseStatus::Held(holder) if !holder.description.contains('\u{1b}'))
        );
        let ours = wanted(Some(&json!({"metadata": "x", "spec": 5})), &us, now);
        assert_eq!((&ours["metadata"]["name"], &ours["spec"]["holderIdentity"]), (&json!(NAME), &json!("r2/1")));
    }

    #[test]
    fn a_take_over_counts_and_keeps_what_others_put_there() {
        let mut there = wanted(None, &mark("r1", 1), at("2026-01-01T12:00:00Z"));
        there["metadata"]["resourceVersion"] = json!("5");
        there["metadata"]["labels"] = json!({"theirs": "x"});
        let renewed = wanted(Some(&there), &mark("r1", 1), at("2026-01-01T12:05:00Z"));
        assert_eq!(renewed["spec"]["acquireTime"], there["spec"]["acquireTime"]);
        assert_eq!(renewed["spec"]["leaseTransitions"], Value::Null);
        let taken = wanted(Some(&there), &mark("r1", 2), at("2026-01-01T12:05:00Z"));
        assert_eq!(taken["spec"]["holderIdentity"], "r1/2");
        assert_eq!(taken["spec"]["leaseTransitions"], 1);
        assert_eq!(taken["spec"]["acquireTime"], "2026-01-01T12:05:00.000000Z");
        assert_eq!(taken["metadata"]["resourceVersion"], "5");
        assert_eq!(taken["metadata"]["labels"], json!({"theirs": "x"}));
    }
}
