//! The connection to one cluster: its clients, its discovery cache, and the code that sends and retries requests.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::{Method, Request};
use http_body_util::BodyExt as _;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use kube::client::Body;
use runbook_model::call::{CallError, ResourceKind};
use runbook_traits::backend::CallContext;
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::connect::Clients;
use crate::gate::Refused;
use crate::lease::ClusterTime;
use crate::refusal::{ApiError, Refusal, RequestError};
use crate::resource::{self, Resource};
use crate::truncate::shorten;

/// The timeout of one request. API servers time out after 60 s; we wait a little longer to get their error.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(65);
/// The maximum size of a response in bytes. A page of 500 objects of etcd's maximum size would exceed it, but no
/// homelab has that.
pub(crate) const ANSWER_LIMIT: usize = 64 << 20;
/// The maximum number of attempts of a request.
const MAX_ATTEMPTS: u32 = 4;
/// The longest pause between two attempts.
const PAUSE_LIMIT: Duration = Duration::from_secs(10);

/// An open connection to a cluster.
pub(crate) struct Session {
    /// The cluster's name in the inventory.
    pub(crate) cluster: String,
    /// The URL of the API server.
    pub(crate) server: String,
    /// The namespace for objects that name none: that of the kubeconfig's context, or else `default`.
    pub(crate) namespace: String,
    /// The read-only and the read-write client.
    pub(crate) clients: Clients,
    /// True if the server can signal the end of an exec's input. It is set at the first exec with input.
    pub(crate) half_close: OnceCell<bool>,
    /// The warnings that were shown, each with the field manager of its step.
    pub(crate) warned: Mutex<HashSet<(String, String)>>,
    /// True if the server or its credentials may have changed. The next call then opens a new session.
    stale: AtomicBool,
    kinds: Mutex<HashMap<ResourceKind, Arc<Resource>>>,
    /// The server's time in its last response, and the moment at which that arrived.
    clock: Mutex<Option<(Timestamp, Instant)>>,
}

impl Session {
    pub(crate) fn new(cluster: &str, server: String, namespace: String, clients: Clients) -> Self {
        Self {
            cluster: cluster.to_owned(),
            server,
            namespace,
            clients,
            half_close: OnceCell::new(),
            warned: Mutex::default(),
            stale: AtomicBool::new(false),
            kinds: Mutex::new(HashMap::new()),
            clock: Mutex::new(None),
        }
    }

    /// Returns the server's time, based on the `Date` header of its last response. Falls back to the local clock.
    pub(crate) fn now(&self) -> ClusterTime {
        let said = *self.clock.lock().unwrap_or_else(PoisonError::into_inner);
        let passed = |at: Instant| SignedDuration::try_from(at.elapsed()).ok();
        match said.and_then(|(time, at)| time.checked_add(passed(at)?).ok()) {
            Some(time) => ClusterTime { time, from_server: true },
            None => ClusterTime { time: Timestamp::now(), from_server: false },
        }
    }

    fn note_time(&self, headers: &http::HeaderMap) {
        let date = headers.get(http::header::DATE).and_then(|value| value.to_str().ok());
        if let Some(time) = date.and_then(|date| DateTimeParser::new().parse_timestamp(date).ok()) {
            *self.clock.lock().unwrap_or_else(PoisonError::into_inner) = Some((time, Instant::now()));
        }
    }

    /// True if the next call should open a new session. A reinstalled cluster, for example, has new certificates.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    fn mark_stale(&self) {
        self.stale.store(true, Ordering::Relaxed);
    }
}

/// A session together with the context of one call.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) session: Arc<Session>,
    pub(crate) ctx: CallContext,
}

/// A request to the API server.
#[derive(Debug, Clone)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    /// The path and query.
    pub(crate) uri: String,
    /// The media type and body.
    pub(crate) body: Option<(&'static str, Vec<u8>)>,
    /// True if the request is sent through the read-write client.
    pub(crate) is_write: bool,
    /// A description for messages, such as "get Pod d/web".
    pub(crate) what: String,
}

impl ApiRequest {
    /// Creates a `GET` request.
    pub(crate) fn get(uri: impl Into<String>, what: impl Into<String>) -> Self {
        Self { method: Method::GET, uri: uri.into(), body: None, is_write: false, what: what.into() }
    }
}

impl Api {
    /// Sends a request, and parses the response as a JSON object.
    pub(crate) async fn json(&self, request: &ApiRequest) -> Result<Value, RequestError> {
        let bytes = self.bytes(request).await?;
        serde_json::from_slice::<Value>(&bytes).ok().filter(Value::is_object).ok_or_else(|| {
            self.session.mark_stale();
            let mut start = String::from_utf8_lossy(&bytes).into_owned();
            shorten(&mut start, 80, &self.ctx.passwords);
            RequestError::Call(CallError::Unreachable(format!(
                "{}: what answers at {} is not a Kubernetes API server, or broken: {start:?}",
                self.at(&request.what),
                self.session.server
            )))
        })
    }

    /// Sends a request, and returns the response body. Reads are retried where that may help. Writes are only retried
    /// if the server says that it didn't begin (429).
    pub(crate) async fn bytes(&self, request: &ApiRequest) -> Result<Vec<u8>, RequestError> {
        let mut tries = 1;
        loop {
            let failure = match self.once(request).await {
                Ok(bytes) => return Ok(bytes),
                Err(failure) => failure,
            };
            let Some(pause) = pause_before_retry(&failure, request.is_write, tries) else { return Err(failure) };
            tries += 1;
            self.sleep(pause, &request.what).await?;
        }
    }

    /// Like [`Api::json`], but converts every failure to an [`ApiError`].
    pub(crate) async fn fetch(&self, request: &ApiRequest) -> Result<Value, ApiError> {
        self.json(request).await.map_err(|failure| self.api_error(failure, request))
    }

    /// Sends a request without retries.
    pub(crate) async fn once(&self, request: &ApiRequest) -> Result<Vec<u8>, RequestError> {
        let mut http_request = Request::builder().method(request.method.clone()).uri(&request.uri);
        http_request = http_request.header(http::header::ACCEPT, "application/json, */*;q=0.5");
        if let Some((media_type, _)) = &request.body {
            http_request = http_request.header(http::header::CONTENT_TYPE, *media_type);
        }

        let body = request.body.as_ref().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        let http_request = http_request.body(Body::from(body)).map_err(|e| {
            CallError::Invalid(format!("{}: no request can be made of it: {e}", self.at(&request.what)))
        })?;
        let client = if request.is_write { &self.session.clients.write } else { &self.session.clients.read };
        let exchange = async {
            let answer = client.send(http_request).await.map_err(|e| self.lost(&e, &request.what))?;
            let code = answer.status().as_u16();
            self.session.note_time(answer.headers());
            if request.method != Method::GET {
                self.show_warnings(&request.what, answer.headers());
            }
            let retry_after = answer.headers().get(http::header::RETRY_AFTER);
            let retry_after = retry_after.and_then(|value| value.to_str().ok()).map(str::to_owned);
            let body = self.collect(answer.into_body(), request).await?;
            if code >= 400 {
                let refusal = Refusal::read(code, retry_after.as_deref(), &body, &self.ctx.passwords);
                return Err(RequestError::Refused(Box::new(refusal)));
            }
            Ok(body)
        };

        match tokio::time::timeout(REQUEST_LIMIT, self.bounded(&request.what, exchange)).await {
            Ok(Ok(done)) => done,
            Ok(Err(error)) => Err(self.in_doubt(error, request.is_write).into()),
            Err(_) => Err(unanswered()),
        }
    }

    async fn collect(&self, mut body: Body, request: &ApiRequest) -> Result<Vec<u8>, RequestError> {
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| self.lost(&e, &request.what))?;
            if let Ok(data) = frame.into_data() {
                if bytes.len() + data.len() > ANSWER_LIMIT {
                    return Err(RequestError::Call(CallError::Failed(format!(
                        "{}: the answer is larger than {} MiB; narrow it with a selector",
                        self.at(&request.what),
                        ANSWER_LIMIT >> 20
                    ))));
                }
                bytes.extend_from_slice(&data);
            }
        }
        Ok(bytes)
    }

    /// Classifies an error of the HTTP client.
    pub(crate) fn lost(&self, error: &kube::Error, what: &str) -> RequestError {
        if let kube::Error::Service(inner) = error
            && let Some(refused) = inner.downcast_ref::<Refused>()
        {
            return RequestError::Call(CallError::Denied(format!("{}: {refused}", self.at(what))));
        }
        if let kube::Error::Auth(_) = error {
            return RequestError::Call(CallError::Failed(format!(
                "{}: no credentials: {}",
                self.at(what),
                root_cause(error)
            )));
        }
        let unsent = matches!(error, kube::Error::Service(inner)
            if inner.downcast_ref::<hyper_util::client::legacy::Error>().is_some_and(|e| e.is_connect()));
        let verb = if unsent { "cannot be connected to" } else { "broke off" };
        RequestError::Lost { unsent, text: format!("{verb}: {}", root_cause(error)) }
    }

    /// Converts the failure of a request to a call error. Marks the session as stale if it should be reopened.
    pub(crate) fn error(&self, failure: RequestError, request: &ApiRequest) -> CallError {
        match failure {
            RequestError::Refused(refusal) => {
                if refusal.code == 401 {
                    self.session.mark_stale();
                }
                let error = refusal.into_error(&self.at(&request.what));
                match error {
                    CallError::Unreachable(_) => self.in_doubt(error, request.is_write),
                    other => other,
                }
            }
            RequestError::Lost { unsent, text } => {
                self.session.mark_stale();
                let text = format!("{}: the API server {} {text}", self.at(&request.what), self.session.server);
                self.in_doubt(CallError::Unreachable(text), request.is_write && !unsent)
            }
            RequestError::Call(error) => error,
        }
    }

    /// Like [`Api::error`], but also records whether the failure may be temporary.
    pub(crate) fn api_error(&self, failure: RequestError, request: &ApiRequest) -> ApiError {
        let transient = match &failure {
            RequestError::Refused(refusal) => refusal.transient_cause(),
            RequestError::Lost { .. } | RequestError::Call(_) => None,
        };
        ApiError { error: self.error(failure, request), transient }
    }

    /// Adds to the error of a write that the write may have happened anyway.
    pub(crate) fn in_doubt(&self, error: CallError, is_write: bool) -> CallError {
        const DOUBT: &str = "; it's unknown whether the change was made";
        match error {
            error if !is_write => error,
            CallError::Unreachable(text) => CallError::Unreachable(text + DOUBT),
            CallError::TimedOut(text) => CallError::TimedOut(text + DOUBT),
            other => other,
        }
    }

    /// Prefixes a description with the cluster: "cluster home: get Pod d/web".
    pub(crate) fn at(&self, what: &str) -> String {
        format!("cluster {}: {what}", self.session.cluster)
    }

    /// Awaits `work`, but fails at the call's deadline or cancellation.
    pub(crate) async fn bounded<T>(&self, what: &str, work: impl Future<Output = T>) -> Result<T, CallError> {
        tokio::select! {
            done = work => Ok(done),
            () = self.ctx.cancel.cancelled() => Err(CallError::Failed(format!("{}: cancelled", self.at(what)))),
            () = tokio::time::sleep_until(self.ctx.deadline.into()) => {
                Err(CallError::TimedOut(format!("{}: the time of the call is over", self.at(what))))
            }
        }
    }

    /// Sleeps, but fails at the call's deadline or cancellation.
    pub(crate) async fn sleep(&self, time: Duration, what: &str) -> Result<(), CallError> {
        self.bounded(what, tokio::time::sleep(time)).await
    }

    /// Finds the API resource of a kind, and caches it. It queries only the kind's own group, which works with every
    /// Kubernetes version.
    ///
    /// # Errors
    ///
    /// Fails with `not_found` if the cluster doesn't serve the kind.
    pub(crate) async fn resource(&self, kind: &ResourceKind) -> Result<Arc<Resource>, ApiError> {
        if let Some(found) = self.session.kinds.lock().unwrap_or_else(PoisonError::into_inner).get(kind) {
            return Ok(Arc::clone(found));
        }
        resource::check_kind(kind)?;
        let what = format!("look kind {} up", kind.kind);
        let served = if kind.group.is_empty() {
            vec!["v1".to_owned()]
        } else {
            match self.discover(&format!("/apis/{}", kind.group), &what).await? {
                Some(group) => resource::versions(&group),
                None => return Err(self.unserved(kind, &format!("it has no API group {}", kind.group)).into()),
            }
        };

        let mut hint = None;
        let mut elsewhere = Vec::new();
        for version in &served {
            let path = resource::group_version_path(&kind.group, version);
            let Some(list) = self.discover(&path, &what).await? else { continue };
            if let Some(found) = resource::find(&list, &kind.group, version, &kind.kind) {
                if kind.version.is_empty() || kind.version == *version {
                    let found = Arc::new(found);
                    let mut kinds = self.session.kinds.lock().unwrap_or_else(PoisonError::into_inner);
                    kinds.insert(kind.clone(), Arc::clone(&found));
                    return Ok(found);
                }
                elsewhere.push(version.clone());
            }
            hint = hint.or_else(|| resource::similar(&list, &kind.kind));
        }

        let why = match (elsewhere.is_empty(), hint) {
            (false, _) => format!("it serves {} there", elsewhere.join(", ")),
            (true, Some(hint)) => format!("is {hint} meant?"),
            (true, None) => "perhaps what defines it is not installed".to_owned(),
        };
        Err(self.unserved(kind, &why).into())
    }

    /// Removes a kind from the cache, after the server didn't know its path.
    pub(crate) fn forget(&self, kind: &ResourceKind) {
        self.session.kinds.lock().unwrap_or_else(PoisonError::into_inner).remove(kind);
    }

    async fn discover(&self, path: &str, what: &str) -> Result<Option<Value>, ApiError> {
        let request = ApiRequest::get(path, what);
        match self.json(&request).await {
            Ok(list) => Ok(Some(list)),
            Err(RequestError::Refused(refusal)) if refusal.unknown_path() => Ok(None),
            Err(failure) => Err(self.api_error(failure, &request)),
        }
    }

    fn unserved(&self, kind: &ResourceKind, why: &str) -> CallError {
        let at: Vec<&str> =
            [kind.group.as_str(), kind.version.as_str()].into_iter().filter(|p| !p.is_empty()).collect();
        let at = if at.is_empty() { String::new() } else { format!(" of {}", at.join("/")) };
        CallError::NotFound(format!(
            "cluster {} does not serve the kind {}{at}: {why}",
            self.session.cluster, kind.kind
        ))
    }

    /// Returns the UID of the kube-system namespace, which identifies the cluster.
    pub(crate) async fn uid(&self) -> Result<String, ApiError> {
        let request = ApiRequest::get(
            "/api/v1/namespaces/kube-system",
            "read the identity of the cluster (namespace kube-system)",
        );
        let namespace = self.fetch(&request).await?;
        match (namespace["metadata"]["name"].as_str(), namespace["metadata"]["uid"].as_str()) {
            (Some("kube-system"), Some(uid)) if !uid.is_empty() => Ok(uid.to_owned()),
            _ => Err(CallError::Unreachable(format!(
                "{}: what {} answered is not that namespace",
                self.at(&request.what),
                self.session.server
            ))
            .into()),
        }
    }
}

/// Returns the error for a request that exceeded [`REQUEST_LIMIT`].
pub(crate) fn unanswered() -> RequestError {
    RequestError::Lost { unsent: false, text: format!("gives no answer within {} s", REQUEST_LIMIT.as_secs()) }
}

/// Returns the pause before the next attempt, or `None` if a retry is useless or unsafe.
fn pause_before_retry(failure: &RequestError, is_write: bool, tries: u32) -> Option<Duration> {
    if tries >= MAX_ATTEMPTS {
        return None;
    }
    let usual = Duration::from_millis(250 << tries);
    match failure {
        RequestError::Refused(refusal) if refusal.code == 429 => {
            Some(refusal.retry_after.unwrap_or(usual).min(PAUSE_LIMIT))
        }
        RequestError::Refused(refusal) if refusal.is_disguised_bad_request() => None,
        RequestError::Refused(refusal) if !is_write && matches!(refusal.code, 500 | 502..=504) => Some(usual),
        RequestError::Lost { unsent: false, .. } if !is_write && tries == 1 => Some(usual),
        _ => None,
    }
}

/// Returns the message of the innermost cause, which is the most informative one.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
