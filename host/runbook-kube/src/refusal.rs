//! Parses the error responses of an API server, and maps them to call errors.

use std::time::Duration;

use kube::core::Status;
use runbook_model::call::CallError;
use runbook_model::ownership::is_ours;
use runbook_traits::backend::Secrets;

use crate::truncate::shorten;

/// Limits on the bytes of each message and on the number of causes in an error. Both end up in messages and the
/// journal.
const MAX_TEXT: usize = 16 << 10;
const MAX_CAUSES: usize = 100;
/// The maximum bytes kept of a body that isn't a `Status`, such as the error page of a proxy.
const MAX_FOREIGN: usize = 300;

/// An error response.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// The HTTP status code.
    pub(crate) code: u16,
    /// True if the body was an API server's `Status`, and not the response of a proxy in front of it.
    pub(crate) from_api_server: bool,
    /// The body.
    pub(crate) status: Status,
    /// The delay that the server asked for before a retry.
    pub(crate) retry_after: Option<Duration>,
}

/// The failure of one request.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// The server answered with an error.
    Refused(Box<Refusal>),
    /// No complete response arrived.
    Lost {
        /// True if there was no connection, so nothing was sent.
        unsent: bool,
        /// The reason, for messages.
        text: String,
    },
    /// An error that is passed on to the caller unchanged.
    Call(CallError),
}

impl From<CallError> for RequestError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// A call error, together with the information that a wait needs to decide whether to go on.
#[derive(Debug)]
pub(crate) struct ApiError {
    pub(crate) error: CallError,
    /// Set if the server's response suggests that the error may go away by itself.
    pub(crate) transient: Option<TransientCause>,
}

/// A reason to expect that an error response is temporary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransientCause {
    /// The server is overloaded or has an internal error, as while etcd elects a leader.
    ServerBusy,
    /// The server denied access. Right after its start, it denies everybody.
    AccessDenied,
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        Self { error, transient: None }
    }
}

impl From<ApiError> for CallError {
    fn from(failure: ApiError) -> Self {
        failure.error
    }
}

impl Refusal {
    /// Parses an error response. Long messages are truncated without leaving a part of one of the `secrets`.
    pub(crate) fn read(code: u16, retry_after: Option<&str>, body: &[u8], secrets: &Secrets) -> Self {
        let parsed = serde_json::from_slice::<serde_json::Value>(body)
            .ok()
            .filter(|value| value["kind"] == "Status")
            .and_then(|value| serde_json::from_value::<Status>(value).ok());
        let from_api_server = parsed.is_some();
        let mut status = parsed.unwrap_or_else(|| {
            let mut text = String::from_utf8_lossy(body).trim().to_owned();
            shorten(&mut text, MAX_FOREIGN, secrets);
            Status::failure(if text.is_empty() { "no explanation" } else { &text }, "").with_code(code)
        });
        shorten(&mut status.message, MAX_TEXT, secrets);
        if let Some(details) = &mut status.details {
            details.causes.truncate(MAX_CAUSES);
            details.causes.iter_mut().for_each(|cause| shorten(&mut cause.message, MAX_TEXT, secrets));
        }
        let seconds = retry_after
            .and_then(|text| text.trim().parse().ok())
            .or_else(|| status.details.as_ref().map(|d| u64::from(d.retry_after_seconds)).filter(|s| *s > 0));
        Self { code, from_api_server, status, retry_after: seconds.map(Duration::from_secs) }
    }

    /// True if the server says that this very object doesn't exist.
    pub(crate) fn absent(&self, plural: &str, kind: &str, name: &str) -> bool {
        self.code == 404
            && self.from_api_server
            && self.status.reason == "NotFound"
            && self.status.details.as_ref().is_some_and(|d| {
                d.name == name && (d.kind == plural || d.kind.eq_ignore_ascii_case(kind) || d.kind.is_empty())
            })
    }

    /// True if the server doesn't know the URL path at all, as opposed to a missing object.
    pub(crate) fn unknown_path(&self) -> bool {
        self.code == 404 && (!self.from_api_server || self.status.details.as_ref().is_none_or(|d| d.name.is_empty()))
    }

    /// True if the server reports our invalid input as an internal error. Old servers do so for unknown fields in an
    /// apply.
    pub(crate) fn is_disguised_bad_request(&self) -> bool {
        self.code == 500 && self.status.message.contains("typed patch object")
    }

    /// True if somebody changed the object while the server was processing our write.
    pub(crate) fn raced(&self) -> bool {
        self.code == 409 && self.managers().is_empty() && self.status.message.contains("has been modified")
    }

    /// True if an apply only conflicts with fields that runbook wrote itself, in an undo or in a step of another name.
    pub(crate) fn conflicts_with_ourselves(&self) -> bool {
        let managers = self.managers();
        // A truncated list may have had other managers.
        (1..MAX_CAUSES).contains(&managers.len()) && managers.iter().all(|(_, manager)| is_ours(manager))
    }

    /// True if a quota, Pod Security or a policy refused the object, whoever the user is.
    fn is_admission_denial(&self) -> bool {
        let message = &self.status.message;
        message.contains("denied the request")
            || (message.contains(" is forbidden: ") && !message.contains(" is forbidden: User \""))
    }

    /// Returns the field and its current manager for each conflict of a server-side apply.
    fn managers(&self) -> Vec<(String, String)> {
        let causes = self.status.details.iter().flat_map(|d| &d.causes);
        causes
            .filter(|cause| cause.reason == "FieldManagerConflict")
            .map(|cause| {
                let manager = cause.message.split('"').nth(1).unwrap_or(&cause.message);
                (cause.field.clone(), manager.to_owned())
            })
            .collect()
    }

    /// Returns the reason why this error may be temporary, if there is one.
    pub(crate) fn transient_cause(&self) -> Option<TransientCause> {
        match self.code {
            429 | 500 if !self.is_disguised_bad_request() => Some(TransientCause::ServerBusy),
            401 => Some(TransientCause::AccessDenied),
            403 if !self.is_admission_denial() => Some(TransientCause::AccessDenied),
            _ => None,
        }
    }

    /// Converts the response to a call error. `what` describes the request.
    pub(crate) fn into_error(self, what: &str) -> CallError {
        let mut managers = self.managers();
        if managers.iter().any(|(_, manager)| !is_ours(manager)) {
            managers.retain(|(_, manager)| !is_ours(manager));
        }
        if !managers.is_empty() {
            let fields: Vec<String> = managers.iter().map(|(field, by)| format!("{field} by {by}")).collect();
            return CallError::Conflict(format!(
                "{what}: others manage fields of it: {}; leave these fields out, or take them over with force",
                fields.join(", ")
            ));
        }

        let mut text = format!("{what}: {}", self.status.message.trim());
        for cause in self.status.details.iter().flat_map(|d| &d.causes) {
            if !cause.message.is_empty() && !text.contains(&cause.message) {
                text = format!("{text}; {} {}", cause.field, cause.message);
            }
        }

        match self.code {
            _ if self.is_disguised_bad_request() => CallError::Invalid(text),
            400 | 405 | 406 | 413 | 415 | 422 => CallError::Invalid(text),
            401 => CallError::Failed(format!(
                "{text}: the API server does not accept the credentials of the kubeconfig (401); they may have expired"
            )),
            403 if !self.is_admission_denial() => {
                CallError::Failed(format!("{text} (403: the user of the kubeconfig may not do that)"))
            }
            404 if self.from_api_server && !self.unknown_path() => CallError::NotFound(text),
            404 => CallError::NotFound(format!("{text}: the cluster does not serve this (404)")),
            409 | 410 | 412 => CallError::Conflict(text),
            429 => CallError::Failed(format!("{text} (429: the API server asks for fewer requests)")),
            502..=504 => CallError::Unreachable(format!("{text} ({})", self.code)),
            code => CallError::Failed(format!("{text} ({code})")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(code: u16, retry_after: Option<&str>, body: &[u8]) -> Refusal {
        Refusal::read(code, retry_after, body, &Secrets::default())
    }

    fn refusal(code: u16, body: &serde_json::Value) -> Refusal {
        read(code, None, body.to_string().as_bytes())
    }

    fn keeps_us_out(refusal: &Refusal) -> bool {
        refusal.transient_cause() == Some(TransientCause::AccessDenied)
    }

    #[test]
    fn only_the_server_s_word_on_that_object_means_absent() {
        let status = json!({"kind": "Status", "reason": "NotFound", "details": {"name": "web", "kind": "pods"}});
        assert!(refusal(404, &status).absent("pods", "Pod", "web"));
        assert!(!refusal(404, &status).absent("pods", "Pod", "db"));
        let namespace = json!({"kind": "Status", "reason": "NotFound", "details": {"name": "x", "kind": "namespaces"}});
        assert!(!refusal(404, &namespace).absent("pods", "Pod", "x"));
        for body in ["404 page not found", "<html>gone</html>", "", "{}"] {
            let refusal = read(404, None, body.as_bytes());
            assert!(!refusal.absent("pods", "Pod", "web") && refusal.unknown_path(), "{body}");
        }
    }

    #[test]
    fn a_field_conflict_names_managers_and_fields() {
        let status = json!({"kind": "Status", "reason": "Conflict", "message": "Apply failed with 2 conflicts",
            "details": {"name": "web", "kind": "deployments", "causes": [
                {"reason": "FieldManagerConflict",
                    "message": "conflict with \"argocd\" using apps/v1", "field": ".spec.replicas"},
                {"reason": "FieldManagerConflict", "message": "conflict with \"helm\"", "field": ".spec.paused"}]}});
        let refusal = refusal(409, &status);
        assert!(!refusal.raced());
        let CallError::Conflict(text) = refusal.into_error("apply Deployment d/web") else { panic!("a conflict") };
        for part in ["Deployment d/web", ".spec.replicas by argocd", ".spec.paused by helm", "force"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_refusal_of_admission_does_not_blame_the_user() {
        let said = |message: &str| refusal(403, &json!({"kind": "Status", "message": message}));
        assert!(!keeps_us_out(&said("pods \"p\" is forbidden: violates PodSecurity \"restricted:latest\"")));
        assert!(keeps_us_out(&said("pods \"p\" is forbidden: User \"ann\" cannot create resource \"pods\"")));
    }

    #[test]
    fn an_unknown_field_is_our_mistake() {
        let text = "failed to create typed patch object: .spec.replica: field not declared in schema";
        let error = refusal(500, &json!({"kind": "Status", "message": text})).into_error("apply");
        assert!(matches!(error, CallError::Invalid(text) if text.contains(".spec.replica")));
    }

    #[test]
    fn what_a_server_says_has_an_end() {
        let causes: Vec<_> =
            (0..10_000).map(|n| json!({"reason": "x", "message": format!("cause {n}"), "field": ""})).collect();
        let status = json!({"kind": "Status", "message": "m".repeat(1 << 20), "details": {"causes": causes}});
        let text = refusal(422, &status).into_error("apply").to_string();
        assert!(text.contains("cause 99") && text.len() < 2 * MAX_TEXT, "{}", text.len());
    }

    #[test]
    fn a_cut_leaves_no_half_of_a_secret() {
        let secrets = Secrets([("pw".to_owned(), "correct horse battery".to_owned())].into());
        let said = |before: usize| format!("{}correct horse battery is no port{}", "x".repeat(before), "y".repeat(500));
        let cause = json!({"reason": "x", "message": said(MAX_TEXT - 9), "field": "f"});
        let status = json!({"kind": "Status", "message": said(MAX_TEXT - 5), "details": {"causes": [cause]}});
        for body in [status.to_string(), said(MAX_FOREIGN - 12)] {
            let text = Refusal::read(422, None, body.as_bytes(), &secrets).into_error("apply").to_string();
            assert!(text.contains("xxx") && !text.contains("corr"), "{text}");
        }
    }

    #[test]
    fn trouble_of_the_server_may_pass() {
        for (code, passes) in [(500, true), (429, true), (403, false), (401, false), (422, false)] {
            let error = refusal(code, &json!({"kind": "Status", "message": "x"}));
            assert_eq!(error.transient_cause() == Some(TransientCause::ServerBusy), passes, "{error:?}");
            assert_eq!(keeps_us_out(&error), matches!(code, 401 | 403), "{error:?}");
        }
    }

    #[test]
    fn the_time_to_wait_is_read_from_header_or_body() {
        assert_eq!(read(429, Some("7"), b"{}").retry_after, Some(Duration::from_secs(7)));
        let status = json!({"kind": "Status", "details": {"retryAfterSeconds": 3}});
        assert_eq!(refusal(429, &status).retry_after, Some(Duration::from_secs(3)));
        assert_eq!(read(429, Some("soon"), b"").retry_after, None);
    }
}
