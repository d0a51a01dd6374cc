//! Decides who may ask. No request reaches a route without passing all of these checks.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{self, AsHeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use subtle::ConstantTimeEq as _;
use tower::ServiceExt as _;

/// The most bytes of a form.
const MAX_FORM: usize = 64 << 10;

/// The time for sending a form.
const PATIENCE: Duration = Duration::from_secs(10);

const COOKIE: &str = "runbook";

/// The headers of every response, unless a route has set its own.
const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // With `no-referrer`, browsers would hide the origin of our own forms, too.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The fields of a form that has passed the checks.
#[derive(Clone)]
pub(crate) struct Form(pub(crate) BTreeMap<String, String>);

type Refusal = (StatusCode, &'static str);

/// The secrets and addresses of a server.
pub(crate) struct Guard {
    /// The addresses at which browsers reach it.
    origins: Vec<String>,
    token: String,
    /// The value that each form carries.
    pub(crate) csrf: String,
    /// The random beginning of all paths. Browsers send cookies to every port of a host, so the cookie is bound to a
    /// path that other users of this computer don't know.
    pub(crate) base: String,
    is_read_only: bool,
}

/// Returns random bytes in hex.
pub(crate) fn random<const BYTES: usize>() -> String {
    hex::encode(rand::random::<[u8; BYTES]>())
}

fn is_same(given: &str, secret: &str) -> bool {
    given.as_bytes().ct_eq(secret.as_bytes()).into()
}

/// Returns a header's value. One that isn't text counts as empty.
fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

impl Guard {
    pub(crate) fn new(origins: Vec<String>, is_read_only: bool) -> Self {
        Self { origins, token: random::<16>(), csrf: random::<16>(), base: format!("/{}", random::<8>()), is_read_only }
    }

    pub(crate) fn link(&self) -> String {
        format!("{}/?token={}", self.origins.first().map_or("", String::as_str), self.token)
    }

    /// Answers a request: with a refusal, or with the response of its route.
    pub(crate) async fn answer(&self, request: Request, router: Router) -> Response {
        let mut response = match self.admit(request, router).await {
            Ok(response) => response,
            Err((status, why)) => (status, [(header::CONNECTION, "close")], format!("{why}\n")).into_response(),
        };
        for (name, value) in HEADERS {
            response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
        }
        response
    }

    async fn admit(&self, request: Request, router: Router) -> Result<Response, Refusal> {
        let (mut head, body) = request.into_parts();
        let host = text(&head.headers, header::HOST).unwrap_or_default().to_ascii_lowercase();
        let origin = self.origins.iter().find(|origin| origin.split_once("://").is_some_and(|(_, own)| own == host));
        let origin = origin.ok_or((StatusCode::MISDIRECTED_REQUEST, "This server has another name; see --url."))?;
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let from = text(&head.headers, header::ORIGIN);
        let foreign = (StatusCode::FORBIDDEN, "The request comes from another site.");
        if from.map_or(!is_read, |from| from != origin) {
            return Err(foreign);
        }
        let token = head.uri.query().and_then(|query| query.strip_prefix("token="));
        if is_read && head.uri.path() == "/" && token.is_some_and(|token| is_same(token, &self.token)) {
            return Ok(self.log_in(origin));
        }

        // Other applications on this host name may have set cookies with any bytes.
        let cookies = head.headers.get_all(header::COOKIE).iter().flat_map(|it| it.as_bytes().split(|it| *it == b';'));
        let cookies = Vec::from_iter(cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('=')));
        let has_token = cookies.into_iter().any(|(name, value)| name == COOKIE && is_same(value, &self.token));
        let path = head.uri.path().strip_prefix(&self.base).filter(|path| has_token && path.starts_with('/'));
        head.uri = path
            .and_then(|path| path.parse().ok())
            .ok_or((StatusCode::UNAUTHORIZED, "Paste the link from `runbook serve` into the address bar."))?;
        if text(&head.headers, "sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none")) {
            return Err(foreign);
        }
        if !is_read {
            head.extensions.insert(self.read_form(body).await?);
        }
        let Ok(response) = router.oneshot(Request::from_parts(head, Body::empty())).await;
        Ok(response)
    }

    /// Moves the token into a cookie, and out of the address bar.
    fn log_in(&self, origin: &str) -> Response {
        let Self { token, base, .. } = self;
        let secure = if origin.starts_with("https") { "; Secure" } else { "" };
        let cookie = format!("{COOKIE}={token}; Path={base}/; HttpOnly; SameSite=Strict{secure}");
        ([(header::SET_COOKIE, cookie)], Redirect::to(&format!("{base}/"))).into_response()
    }

    async fn read_form(&self, body: Body) -> Result<Form, Refusal> {
        if self.is_read_only {
            return Err((StatusCode::FORBIDDEN, "This server is read-only."));
        }
        let bytes = tokio::time::timeout(PATIENCE, to_bytes(body, MAX_FORM)).await;
        let bytes = bytes.map_err(|_| (StatusCode::REQUEST_TIMEOUT, "The form came too slowly."))?;
        let bytes = bytes.map_err(|_| (StatusCode::PAYLOAD_TOO_LARGE, "A form may have 64 KiB."))?;
        let fields = form_urlencoded::parse(&bytes).map(|(name, value)| (name.into_owned(), value.into_owned()));
        let form = Form(fields.collect());
        match form.0.get("csrf") {
            Some(given) if is_same(given, &self.csrf) => Ok(form),
            _ => Err((StatusCode::FORBIDDEN, "The form isn't one of this server; load the page again.")),
        }
    }
}
