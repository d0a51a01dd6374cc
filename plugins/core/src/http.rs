//! `http`: a request from a host, which looks or changes something.

use std::collections::BTreeMap;

use runbook_sdk::placeholder::Placeholders;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe as Seen, wait_until};
use runbook_sdk::{Http, Response, Sent};

/// Bytes of a body that later steps can refer to.
const BODY: usize = 64 << 10;

/// What stands under `with`.
#[derive(Input)]
#[input(rules = r#"{ "dependentRequired": { "password": ["user"] } }"#)]
pub(crate) struct Input {
    /// The URL. Redirects aren't followed. Put secrets into `headers`, `user` and `password`, `body` or `json`.
    #[input(pattern = "^https?://")]
    url: String,
    /// GET and HEAD only look, so plans send them, too, unless the step has `unless`, `undo` or `harmless`. All other methods
    /// change something.
    #[input(pattern = "^[A-Z]+$", default = "GET")]
    method: String,
    /// Headers, such as { Authorization = "Bearer {{ inputs.token }}" }.
    #[input(default)]
    headers: BTreeMap<String, Text>,
    /// The body of the request.
    body: Option<Text>,
    /// The body of the request as JSON, instead of `body`. Secrets are inserted as they are: a quote or backslash in one
    /// breaks the JSON.
    #[input(secret)]
    json: Option<Value>,
    /// User for basic authentication.
    user: Option<Text>,
    /// Password for basic authentication.
    password: Option<Text>,
    /// The expected status, or a list of them. By default, any 2xx.
    status: Option<Status>,
    /// PEM file on this computer with the certificate authority to trust. By default, those that the host trusts.
    ca: Option<ControllerPath>,
    /// Accepts any certificate.
    #[input(default = false)]
    insecure: bool,
    /// It does no harm if the request isn't undone, or is sent twice. An undo skips it.
    #[input(default = false)]
    harmless: bool,
    /// How to see that it's already done: by the answer to a GET with the same headers and login. Otherwise, the request is
    /// sent, and this must be true within 30 seconds afterwards.
    unless: Option<Guard>,
    /// The request that undoes it, with the same headers and login. Without one, you have to undo it by hand.
    undo: Option<Undo>,
}

/// What all requests of a step have in common.
struct Way {
    headers: BTreeMap<String, Text>,
    user: Option<Text>,
    password: Option<Text>,
    insecure: bool,
}

#[derive(Debug, Deserialize, Input)]
#[serde(untagged)]
#[input(schema = r#"{ "oneOf": [
    { "type": "integer", "minimum": 100, "maximum": 599 },
    { "type": "array", "minItems": 1, "items": { "type": "integer", "minimum": 100, "maximum": 599 } }
] }"#)]
enum Status {
    One(u16),
    Some(Vec<u16>),
}

/// A look that says whether it is done already.
#[derive(Debug, Input)]
#[input(rules = r#"{ "dependentRequired": { "field": ["equals"], "equals": ["field"] } }"#)]
struct Guard {
    /// URL to check. By default, the same one.
    #[input(pattern = "^https?://")]
    url: Option<String>,
    /// The expected status, or a list of them. By default, any 2xx.
    status: Option<Status>,
    /// Text that the answer must contain.
    #[input(min_length = 1)]
    contains: Option<String>,
    /// JSON pointer to the field of the answer to check, such as "/state".
    #[input(pattern = "^/")]
    field: Option<String>,
    /// The value that `field` should have.
    equals: Option<Value>,
}

#[derive(Input)]
struct Undo {
    /// Its URL. By default, the same one.
    #[input(pattern = "^https?://")]
    url: Option<String>,
    /// Its method, such as "DELETE". By default, the same one.
    #[input(pattern = "^[A-Z]+$")]
    method: Option<String>,
    /// The body of the request.
    body: Option<Text>,
    /// The body of the request as JSON, instead of `body`.
    #[input(secret)]
    json: Option<Value>,
    /// A URL whose answer to a GET shows the state of what the request changes, without times or counters. The undo is sent only if the
    /// answer is the same as right after the request, and must bring back the earlier one. Without it, an undo says "ran, not checked".
    #[input(pattern = "^https?://")]
    state: Option<String>,
}

/// What stands under `outputs`. A guard that held leaves out all but `changed`.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct Outputs {
    changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    json: Option<Value>,
}

pub(crate) fn converge(input: Input) -> Result<Outputs> {
    let machine = Machine::target("host")?;
    let Input { url, method, headers, body, json, user, password, status, ca, insecure, harmless, unless, undo } =
        input;
    let way = Way { headers, user, password, insecure };
    let only_looks = ["GET", "HEAD"].contains(&method.as_str()) && unless.is_none() && undo.is_none() && !harmless;
    let ca = ca.map(|path| Tree::controller().read_text(&path)).transpose()?;
    let request = |method: &str, url: &str, body| way.request(&machine, method, url, body, ca.as_deref());
    let asked = request(&method, &url, content(body, json)?)?;
    if only_looks {
        return Outputs::of(asked.look()?, status.as_ref(), false);
    }

    let look = |guard: &Guard| {
        let seen = request("GET", guard.url.as_deref().unwrap_or(&url), None)?.look()?;
        Ok::<_, Error>(guard.judge(&seen))
    };
    if let Some(guard) = &unless {
        // In a plan of a service that is only about to be installed nobody answers yet: the request is planned.
        if look(guard).if_known()? == Some(Seen::Ready(())) {
            return Ok(Outputs::default());
        }
    }
    let change = asked.change(format!("{method} {url}"));
    let change = if unless.is_some() { change } else { change.repeats() };
    let change = match undo {
        Some(undo) => {
            let method = undo.method.as_deref().unwrap_or(&method);
            let change = match &undo.state {
                Some(state) => change.guarded_by(&request("GET", state, None)?),
                None => change,
            };
            change.undo(&request(method, undo.url.as_deref().unwrap_or(&url), content(undo.body, undo.json)?)?)
        }
        None if harmless => change.harmless(),
        None => change.undo_by_hand(format!("undo what {method} {url} has done")),
    };
    let response = match change.send()? {
        Sent::Done(response) => response,
        Sent::Unheard => return Ok(Outputs { changed: true, ..Outputs::default() }),
        Sent::Planned | Sent::Deferred => {
            return Err(Error::new(Kind::Unknown, "what is answered is not known before the request is sent"));
        }
    };
    let outputs = Outputs::of(response, status.as_ref(), true)?;
    if let Some(guard) = &unless {
        let what = format!("what `unless` looks at, after {method} {url}");
        wait_until(&what, Period::seconds(30), Period::seconds(1), || look(guard))?;
    }
    Ok(outputs)
}

impl Way {
    fn request<'a>(
        &self,
        machine: &'a Machine,
        method: &str,
        url: &str,
        content: Option<Content>,
        ca: Option<&str>,
    ) -> Result<Http<'a>> {
        let mut request = machine.http(method, url);
        for (name, value) in &self.headers {
            request = request.header(name, value.clone());
        }
        if let Some(Content { text, is_json }) = content {
            if is_json && !self.headers.keys().any(|name| name.eq_ignore_ascii_case("content-type")) {
                request = request.header("Content-Type", "application/json");
            }
            request = request.body(text);
        }
        request = match (&self.user, &self.password) {
            (Some(user), password) => request.login(user.clone(), password.clone().unwrap_or_default()),
            (None, None) => request,
            (None, Some(_)) => invalid!("`password` needs a `user`"),
        };
        Ok(match ca {
            Some(pem) => request.authority(pem),
            None if self.insecure => request.insecure(),
            None => request,
        })
    }
}

/// What a request sends.
struct Content {
    text: Text,
    is_json: bool,
}

fn content(body: Option<Text>, json: Option<Value>) -> Result<Option<Content>> {
    Ok(match (body, json) {
        (None, None) => None,
        (Some(text), None) => Some(Content { text, is_json: false }),
        (None, Some(mut value)) => {
            let mut placeholders = Placeholders::default();
            hold(&mut value, &mut placeholders)?;
            Some(Content { text: placeholders.back(&value.to_string())?, is_json: true })
        }
        (Some(_), Some(_)) => invalid!("give `body` or `json`, not both"),
    })
}

/// Puts a placeholder where a secret stands in a JSON value.
fn hold(value: &mut Value, placeholders: &mut Placeholders) -> Result<()> {
    if Text::is_reference(value) {
        let text: Text = serde_json::from_value(value.take())?;
        *value = Value::String(placeholders.put(&text)?);
        return Ok(());
    }
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| hold(item, placeholders)),
        Value::Object(map) => map.values_mut().try_for_each(|item| hold(item, placeholders)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

impl Status {
    /// Left out: any of 2xx.
    fn fits(wanted: Option<&Self>, status: u16) -> bool {
        match wanted {
            None => (200..300).contains(&status),
            Some(Self::One(one)) => *one == status,
            Some(Self::Some(some)) => some.contains(&status),
        }
    }
}

impl Guard {
    fn judge(&self, seen: &Response) -> Seen<()> {
        if !Status::fits(self.status.as_ref(), seen.status) {
            return Seen::NotYet(format!("status {}", seen.status));
        }
        if let Some(text) = self.contains.as_ref().filter(|text| !seen.text().contains(text.as_str())) {
            return Seen::NotYet(format!("the answer does not contain {text:?}"));
        }
        let (Some(field), Some(wanted)) = (&self.field, &self.equals) else { return Seen::Ready(()) };
        let body: Option<Value> = seen.json().ok();
        match body.as_ref().and_then(|body| body.pointer(field)) {
            Some(value) if value == wanted => Seen::Ready(()),
            Some(value) => Seen::NotYet(format!("{field} is {value}")),
            None => Seen::NotYet(format!("the answer has no {field}")),
        }
    }
}

impl Outputs {
    /// Fails where another status was expected.
    fn of(response: Response, wanted: Option<&Status>, changed: bool) -> Result<Self> {
        let status = response.status;
        if !Status::fits(wanted, status) {
            if let Some(place) = response.header("location").filter(|_| (300..400).contains(&status)) {
                fail!("status {status}: it has moved to {place}; use that as `url`, or say `status = {status}`");
            }
            // An unexpected success says nothing else that could be wrong.
            return Err(response.ok().err().unwrap_or_else(|| {
                Error::failed(format!("status {status} was not expected: say `status = {status}` where it is right"))
            }));
        }
        let is_whole = response.body.len() <= BODY;
        let json = if is_whole { serde_json::from_slice(&response.body).ok() } else { None };
        let mut body = response.text();
        body.truncate(body.floor_char_boundary(BODY));
        let headers = response.headers.into_iter().collect();
        Ok(Self { changed, status: Some(status), headers: Some(headers), body: Some(body), json })
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    const USERS: &str = "http://app.lan/api/users/ann";

    #[test]
    fn a_look_gives_what_was_answered() {
        let machine = Machine::new("n1").page(USERS, 200, r#"{"admin": true}"#).page("http://app.lan/gone", 404, "no");
        let mut world = World::new().machine(machine);
        let run = world.converges(converge, json!({ "url": USERS }));
        assert_eq!(run.outputs.unwrap()["json"]["admin"], true);
        let missing = |status: Value| json!({ "url": "http://app.lan/gone", "status": status });
        assert_eq!(world.apply(converge, missing(json!([200, 404]))).outputs.unwrap()["body"], "no");
        let error = world.apply(converge, missing(json!(200))).outputs.unwrap_err();
        assert_eq!(error.message(), "GET http://app.lan/gone from n1: status 404: no");
    }

    #[test]
    fn a_change_is_made_unless_it_is_so() {
        let machine = Machine::new("n1")
            .page(USERS, 404, "")
            .changes(["PUT", USERS], |machine| machine.page(USERS, 200, r#"{"role": "ops"}"#));
        let mut world = World::new().machine(machine);
        let guard = json!({ "field": "/role", "equals": "ops" });
        let inputs = json!({ "url": USERS, "method": "PUT", "json": { "role": "ops" }, "unless": guard });
        let run = world.converges(converge, inputs.clone());
        assert_eq!(run.summaries(), [format!("PUT {USERS}")]);
        assert_eq!(world.apply(converge, inputs).outputs.unwrap(), json!({ "changed": false }));
    }

    #[test]
    fn a_status_that_nobody_expected_fails() {
        let machine = Machine::new("n1").fails(["POST", USERS], 409, "").page("http://a/", 302, "");
        let mut world = World::new().machine(machine);
        let post = |status: Value| json!({ "url": USERS, "method": "POST", "status": status });
        assert!(world.apply(converge, post(Value::Null)).outputs.is_err());
        assert_eq!(world.apply(converge, post(json!(409))).outputs.unwrap()["status"], 409);
        let error = world.apply(converge, json!({ "url": "http://a/" })).outputs.unwrap_err();
        assert!(error.message().contains("status 302"), "{error}");
    }

    #[test]
    fn secrets_stay_references_in_json() {
        let value = json!({ "name": "ann", "password": { "$secret": "pw" }, "n": [1, { "$text": ["x", { "$secret": "pw" }] }] });
        let content = content(None, Some(value)).unwrap().unwrap();
        let wanted = Text::plain(r#"{"name":"ann","password":""#)
            .and(Text::secret("pw"))
            .and(r#"","n":[1,"x"#)
            .and(Text::secret("pw"))
            .and(r#""]}"#);
        assert_eq!(content.text, wanted);
    }
}
