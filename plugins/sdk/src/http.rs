//! HTTP requests that are made from a machine.

use serde::de::DeserializeOwned;

use crate::bindings::runbook::ssh::machines as raw;
use crate::change::Outcome;
use crate::check::{Check, check_methods};
use crate::command::{Exit, Output};
use crate::effect::{Effect, effect_methods};
use crate::{Error, Machine, Result, Text, world};

/// An HTTP request from a machine, made by [`Machine::http`].
///
/// ```no_run
/// # use runbook_sdk::prelude::*;
/// # fn f(machine: &Machine) -> Result<()> {
/// let ready = machine.http("GET", "https://127.0.0.1:16443/readyz").insecure().look()?.status == 200;
/// # Ok(()) }
/// ```
#[must_use = "a request does nothing until `look`, or until its change is run"]
pub struct Http<'a> {
    machine: &'a Machine,
    method: String,
    url: String,
    headers: Vec<(String, Text)>,
    body: Text,
    ca: Option<String>,
    secret_output: Option<String>,
    login: Option<(Text, Text)>,
}

impl<'a> Http<'a> {
    pub(crate) fn new(machine: &'a Machine, method: impl Into<String>, url: impl Into<String>) -> Self {
        Self {
            machine,
            method: method.into(),
            url: url.into(),
            headers: Vec::new(),
            body: Text::default(),
            ca: None,
            secret_output: None,
            login: None,
        }
    }

    /// One more header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Text>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Its body; left out: none.
    pub fn body(mut self, body: impl Into<Text>) -> Self {
        self.body = body.into();
        self
    }

    /// With Basic authentication: the host makes the header, and keeps it out of everything that is shown.
    pub fn login(mut self, user: impl Into<Text>, password: impl Into<Text>) -> Self {
        self.login = Some((user.into(), password.into()));
        self
    }

    /// PEM of the authority to trust instead of the machine's own.
    pub fn authority(mut self, pem: impl Into<String>) -> Self {
        self.ca = Some(pem.into());
        self
    }

    /// Trusts any certificate.
    pub fn insecure(mut self) -> Self {
        self.ca = Some("insecure".to_owned());
        self
    }

    /// The body of the response is a secret, which this step calls `name`: see [`Cmd::secret_output`](crate::Cmd::secret_output).
    pub fn secret_output(mut self, name: impl Into<String>) -> Self {
        self.secret_output = Some(name.into());
        self
    }

    /// Sends it: it only looks (GET or HEAD). Also sent in plans. Any status is an answer.
    ///
    /// # Errors
    ///
    /// [`Kind::Unreachable`](crate::Kind::Unreachable) where nobody answered; what else kept it from being sent.
    pub fn look(self) -> Result<Response> {
        let raw::Response { status, headers, body } = self.ask(|machine| machine.http(&self.to_wit()))?;
        Ok(Response { said: self.said(), status, headers, body })
    }

    /// A change that this request makes; `summary` says it to a person, short and imperative. Only a person can undo it,
    /// unless something else is said.
    pub fn change(self, summary: impl Into<String>) -> HttpChange<'a> {
        HttpChange { http: self, undo: None, check: Check::default(), effect: Effect::new(summary) }
    }

    fn ask<T>(&self, ask: impl FnOnce(&world::Machine) -> T) -> T {
        self.machine.ask(self.secret_output.as_deref(), |machine| match &self.login {
            Some((user, password)) => ask(&machine.with_login(&user.to_wit(), &password.to_wit())),
            None => ask(machine),
        })
    }

    fn said(&self) -> String {
        format!("{} {} from {}", self.method, self.url, self.machine.name())
    }

    fn to_wit(&self) -> raw::Request {
        raw::Request {
            method: self.method.clone(),
            url: self.url.clone(),
            headers: self.headers.iter().map(|(name, value)| (name.clone(), value.to_wit())).collect(),
            body: self.body.to_wit(),
            ca: self.ca.clone(),
        }
    }
}

/// A change that an HTTP request makes, made by [`Http::change`].
#[must_use = "a change does nothing until `run`"]
pub struct HttpChange<'a> {
    http: Http<'a>,
    undo: Option<Undo>,
    check: Check<raw::Request>,
    effect: Effect,
}

enum Undo {
    Request(raw::Request),
    Harmless,
    Irreversible(String),
    ByHand(String),
}

impl HttpChange<'_> {
    /// This request undoes it, from the same machine and with the same login. Then [`HttpChange::send`] sends it.
    pub fn undo(mut self, inverse: &Http<'_>) -> Self {
        self.undo = Some(Undo::Request(inverse.to_wit()));
        self
    }

    /// Leaving it as it is does no harm, and neither does doing it again.
    pub fn harmless(mut self) -> Self {
        self.undo = Some(Undo::Harmless);
        self
    }

    /// It cannot be undone; the consequence in words. The manifest's ask must say `irreversible` too.
    pub fn irreversible(mut self, consequence: impl Into<String>) -> Self {
        self.undo = Some(Undo::Irreversible(consequence.into()));
        self
    }

    /// Only a person can undo it; what to do, in words.
    pub fn undo_by_hand(mut self, what_to_do: impl Into<String>) -> Self {
        self.undo = Some(Undo::ByHand(what_to_do.into()));
        self
    }

    check_methods!(&Http<'_>, Http::to_wit);
    effect_methods!();

    /// Sends it, or plans it. The output's `stdout` is the body of the response.
    ///
    /// # Errors
    ///
    /// A status of 400 or more, with the end of the body; or what kept it from being sent.
    pub fn run(self) -> Result<Outcome> {
        let undo = match self.undo {
            Some(Undo::Harmless) => raw::Undo::Harmless,
            Some(Undo::Irreversible(consequence)) => raw::Undo::Irreversible(consequence),
            Some(Undo::ByHand(what)) => raw::Undo::ByHand(what),
            Some(Undo::Request(_)) => {
                return Err(Error::invalid("a request that another one undoes is sent with `send`, not with `run`"));
            }
            None => raw::Undo::ByHand(by_hand(&self.effect)),
        };
        let request = self.http.to_wit();
        let outcome = self.http.ask(|machine| machine.http_change(&request, &undo, self.effect.to_wit()))?;
        let output = |raw: raw::Output| {
            let exit = match raw.exit {
                raw::Exit::Code(code) => Exit::Code(code),
                raw::Exit::Signal(name) => Exit::Signal(name),
            };
            Output::new(self.http.said(), exit, raw.stdout, raw.stderr)
        };
        Outcome::of(outcome, output).judged()
    }

    /// Sends it, or plans it, and gives the whole response. Any status is an answer.
    ///
    /// # Errors
    ///
    /// What kept it from being sent.
    pub fn send(self) -> Result<Sent> {
        let undo = match self.undo {
            Some(Undo::Request(request)) => raw::HttpUndo::Request(request),
            Some(Undo::Harmless) => raw::HttpUndo::Harmless,
            Some(Undo::Irreversible(consequence)) => raw::HttpUndo::Irreversible(consequence),
            Some(Undo::ByHand(what)) => raw::HttpUndo::ByHand(what),
            None => raw::HttpUndo::ByHand(by_hand(&self.effect)),
        };
        let request = self.http.to_wit();
        let outcome = self.http.ask(|machine| {
            let checked = self.check.of_request(machine)?;
            Ok::<_, Error>(checked.as_ref().unwrap_or(machine).http_send(&request, &undo, self.effect.to_wit())?)
        })?;
        Ok(match outcome {
            raw::HttpOutcome::Done(raw::Response { status, headers, body }) => {
                Sent::Done(Response { said: self.http.said(), status, headers, body })
            }
            raw::HttpOutcome::Unheard => Sent::Unheard,
            raw::HttpOutcome::Planned => Sent::Planned,
            raw::HttpOutcome::Deferred => Sent::Deferred,
        })
    }
}

fn by_hand(effect: &Effect) -> String {
    format!("undo by hand: {}", effect.summary())
}

/// What became of an HTTP request that changes something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sent {
    /// It was answered so.
    Done(Response),
    /// It was carried out; what was answered is not known any more.
    Unheard,
    /// In a plan: it would be sent.
    Planned,
    /// It will be sent at its timing.
    Deferred,
}

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the status has not been looked at: see `ok`"]
pub struct Response {
    said: String,
    /// Status code.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// At most 1 MiB.
    pub body: Vec<u8>,
}

impl Response {
    /// Itself, where the status is 2xx.
    ///
    /// # Errors
    ///
    /// Else [`Kind::Failed`](crate::Kind::Failed), with the request and the beginning of the body.
    pub fn ok(self) -> Result<Self> {
        if (200..300).contains(&self.status) {
            return Ok(self);
        }
        let body: String = self.text().trim().chars().take(500).collect();
        let colon = if body.is_empty() { "" } else { ": " };
        Err(Error::failed(format!("{}: status {}{colon}{body}", self.said, self.status)))
    }

    /// The first header with this name, in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Errors
    ///
    /// What is wrong with it, and the request that it answers.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body).map_err(|error| {
            Error::failed(format!("{}: the body is not the JSON that was expected: {error}", self.said))
        })
    }
}
