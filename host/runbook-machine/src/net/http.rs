//! Makes HTTP requests from a machine.
//!
//! Requests are formatted and responses parsed by hand, because the exchange runs through a tool on the machine. The
//! controller only has that tool's input and output, and no socket for an HTTP client to use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_model::call::{CallError, Command, Exit, HttpRequest, HttpResponse, Input, Output, Text};
use runbook_traits::backend::CallContext;

use crate::machine::Machine;
use crate::machine::commands::SourceOpener;
use crate::net::{NetworkTools, host_and_port, tools};
use crate::protocol::lines::last_end;
use crate::protocol::mark_spec::MarkSpec;
use crate::protocol::quote::tail;
use crate::protocol::secrets::materialise_text;
use crate::shell::pool::Lane;

/// The largest response body in bytes.
const MAX_BODY: usize = 1 << 20;

/// The time limit for one HTTP exchange.
const HTTP_LIMIT: Duration = Duration::from_secs(60);

const PYTHON_HTTP: &str = r#"
import sys, json, ssl, http.client as h
from urllib.parse import urlsplit
r = json.load(sys.stdin)
u = urlsplit(r["url"])
try:
    if u.scheme == "https":
        c = ssl._create_unverified_context() if r["ca"] == "insecure" else ssl.create_default_context(cadata=r["ca"])
        k = h.HTTPSConnection(u.hostname, u.port, timeout=r["timeout"], context=c)
    else:
        k = h.HTTPConnection(u.hostname, u.port, timeout=r["timeout"])
    k.putrequest(r["method"], (u.path or "/") + ("?" + u.query if u.query else ""), skip_accept_encoding=True)
    b = r["body"].encode()
    if b or r["method"] in ("POST", "PUT", "PATCH"): k.putheader("Content-Length", str(len(b)))
    for n, v in r["headers"]: k.putheader(n, v.encode())
    k.endheaders(b or None)
    a = k.getresponse()
    o = sys.stdout.buffer
    o.write(b"HTTP/1.1 %d x\r\n" % a.status)
    for n, v in a.getheaders(): o.write(("%s: %s\r\n" % (n, v)).encode())
    o.write(b"\r\n" + a.read(1048577))
except Exception as e:
    sys.exit("%s: %s" % (type(e).__name__, e))
"#;

/// Makes an HTTP request from a machine. Redirects aren't followed.
pub(crate) async fn request(
    machine: &Arc<Machine>,
    request: &HttpRequest,
    lane: Lane,
    marked: Option<&MarkSpec>,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<HttpResponse, CallError> {
    let secret_output = request.secret_output.clone();
    let request = PreparedRequest::new(request, ctx)?;
    let tools = tools(machine, ctx).await?;
    let what = format!("{} {} from {}", request.method, request.url, machine.name);
    let command = match request.command(&tools, lane) {
        // An earlier step may have installed one.
        None => request.command(&super::find_tools(machine, ctx).await.map(NetworkTools)?, lane),
        found => found,
    };
    let command =
        command.ok_or_else(|| CallError::Failed(format!("{what}: no program there can do it; install curl")))?;

    let wget = command.argv.first().is_some_and(|program| program == "wget");
    let command = Command { secret_output, ..command };
    let output = machine.run_pipeline(&[command], lane, marked, sources, ctx).await?;
    let stderr = tail(&output.stderr.0);

    // openssl fails if the server hangs up without ending TLS, as many small ones do.
    let is_whole = output.exit == Exit::Code(1) && has_announced_length(&output.stdout.0);
    if !output.exit.success() && !wget && !is_whole {
        return Err(match output.exit {
            Exit::Code(28 | 124) => CallError::TimedOut(format!("{what}: no answer in time")),
            Exit::Code(63) => too_large(&what),
            _ => CallError::Unreachable(format!(
                "{what}: {}",
                if stderr.is_empty() { output.exit.to_string() } else { stderr }
            )),
        });
    }

    let response = if wget { wget_response(&output) } else { response(&output.stdout.0) };
    let response =
        response.ok_or_else(|| CallError::Unreachable(format!("{what}: the answer is not HTTP: {stderr}")))?;
    match lane {
        _ if response.body.0.len() <= MAX_BODY => Ok(response),
        // The write has happened, so it must not fail just because its response is large.
        Lane::Write => Ok(shortened(response)),
        Lane::Read => Err(too_large(&what)),
    }
}

/// True if a response has as many bytes as its `Content-Length` says.
fn has_announced_length(bytes: &[u8]) -> bool {
    response(bytes).is_some_and(|it| it.headers.contains(&("content-length".to_owned(), it.body.0.len().to_string())))
}

/// Converts the saved output of an HTTP tool into the outcome of the write. `None` if it holds no response.
pub(crate) fn saved_outcome(output: Output) -> Option<Output> {
    let response = response(&output.stdout.0).or_else(|| wget_response(&output))?;
    Some(Output::of_http(if response.body.0.len() <= MAX_BODY { response } else { shortened(response) }))
}

/// Cuts a response's body to the size limit, at a line end.
fn shortened(mut response: HttpResponse) -> HttpResponse {
    let body = &mut response.body.0;
    let size = body.len();
    body.truncate(MAX_BODY);
    body.truncate(last_end(body).unwrap_or(0));
    let left_out = size - body.len();
    body.extend_from_slice(format!("\n[runbook: {left_out} bytes left out here]\n").as_bytes());
    response
}

fn too_large(what: &str) -> CallError {
    CallError::Invalid(format!("{what}: the body is larger than {MAX_BODY} bytes"))
}

/// A validated HTTP request with its secrets filled in.
struct PreparedRequest {
    method: String,
    url: String,
    https: bool,
    host: String,
    port: u16,
    target: String,
    headers: Vec<(String, String)>,
    body: String,
    ca: Option<String>,
    timeout: u64,
}

impl PreparedRequest {
    fn new(request: &HttpRequest, ctx: &CallContext) -> Result<Self, CallError> {
        let invalid = |text: String| CallError::Invalid(text);
        let url = &request.url;
        if request.method.is_empty() || !request.method.bytes().all(|c| c.is_ascii_uppercase()) {
            return Err(invalid(format!("`{}` is no HTTP method", request.method)));
        }

        let bad_url = || invalid(format!("`{url}` is no http:// or https:// address"));
        let (https, rest) = match (url.strip_prefix("http://"), url.strip_prefix("https://")) {
            (Some(rest), _) => (false, rest),
            (_, Some(rest)) => (true, rest),
            _ => return Err(bad_url()),
        };

        if url.chars().any(|c| c.is_control() || c.is_whitespace()) {
            return Err(bad_url());
        }
        let at = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, target) = rest.split_at(at);
        let target = target.split('#').next().unwrap_or_default();
        let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        let (host, port) = host_and_port(authority, if https { 443 } else { 80 }).ok_or_else(bad_url)?;
        let text = |text: &Text| {
            let text = String::from_utf8_lossy(&materialise_text(text, &ctx.secrets)?).into_owned();
            if text.contains('\0') { Err(invalid("a NUL byte in an HTTP request".to_owned())) } else { Ok(text) }
        };

        let mut headers = Vec::new();
        for (name, value) in &request.headers {
            let token = |c: u8| c.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&c);
            let value = text(value)?;
            if name.is_empty() || !name.bytes().all(token) || value.contains(['\r', '\n']) {
                return Err(invalid(format!("the HTTP header `{name}` has a bad name or a line end in its value")));
            }
            headers.push((name.clone(), value));
        }

        if let Some(login) = &request.login {
            let (user, password) = (text(&login.user)?, text(&login.password)?);
            if user.contains(':') {
                return Err(invalid(
                    "a user name with a colon in it cannot be sent with Basic authentication".to_owned(),
                ));
            }
            if headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) {
                return Err(invalid("give either a header `Authorization` or a user, not both".to_owned()));
            }
            headers
                .push(("Authorization".to_owned(), format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))));
        }

        let left = ctx.deadline.saturating_duration_since(Instant::now()).min(HTTP_LIMIT);
        Ok(Self {
            method: request.method.clone(),
            url: url.clone(),
            https,
            host,
            port,
            target,
            headers,
            body: text(&request.body)?,
            ca: request.ca.clone().filter(|_| https),
            timeout: left.as_secs().max(1),
        })
    }

    fn has_header(&self, name: &str) -> bool {
        self.headers.iter().any(|(is, _)| is.eq_ignore_ascii_case(name))
    }

    fn insecure(&self) -> bool {
        self.ca.as_deref() == Some("insecure")
    }

    /// Returns the PEM of the certificate authority as a temporary file, if the request has one.
    fn ca_file(&self) -> Vec<(String, Text)> {
        self.ca.iter().filter(|_| !self.insecure()).map(|pem| ("ca".to_owned(), Text::plain(pem))).collect()
    }

    fn command(&self, tools: &NetworkTools, lane: Lane) -> Option<Command> {
        let command = |argv: &[&str], stdin: String| Command {
            argv: argv.iter().map(|&word| word.to_owned()).collect(),
            stdin: Input::Text(Text::plain(stdin)),
            files: self.ca_file(),
            ..Command::default()
        };

        let (host, port, timeout) = (self.host.as_str(), self.port.to_string(), self.timeout.to_string());
        let mut limited: Vec<&str> = if tools.has("timeout") { vec!["timeout", &timeout] } else { Vec::new() };
        if tools.has("curl") {
            let mut argv = vec!["curl", "-q", "-sS", "-i", "-g", "-K", "-"];
            if self.insecure() {
                argv.push("-k");
            } else if self.ca.is_some() {
                argv.extend(["--cacert", "{ca}"]);
            }
            return Some(command(&argv, self.curl(lane)));
        }

        if tools.has("python3") {
            let data = serde_json::json!({
                "method": self.method, "url": self.url, "headers": self.headers, "body": self.body, "ca": self.ca,
                "timeout": self.timeout,
            });
            return Some(Command { files: Vec::new(), ..command(&["python3", "-c", PYTHON_HTTP], data.to_string()) });
        }

        if self.https && tools.has("openssl") {
            let address = format!("{host}:{port}");
            limited.extend(["openssl", "s_client", "-quiet", "-connect", &address, "-servername", host]);
            if !self.insecure() {
                let verify = if host.parse::<std::net::IpAddr>().is_ok() { "-verify_ip" } else { "-verify_hostname" };
                limited.extend(["-verify_return_error", verify, host]);
            }
            if self.ca.is_some() && !self.insecure() {
                limited.extend(["-CAfile", "{ca}"]);
            }
            return Some(command(&limited, self.raw()));
        }

        if !self.https && tools.has("bash") {
            let script = "exec 3<>\"/dev/tcp/$0/$1\" || exit 7; cat >&3; exec cat <&3";
            limited.extend(["bash", "-c", script, host, &port]);
            return Some(command(&limited, self.raw()));
        }

        if !self.https && tools.has("nc") {
            limited.extend(["nc", "-w", &timeout, host, &port]);
            return Some(command(&limited, self.raw()));
        }

        // wget only takes headers as arguments, and busybox's wget doesn't check certificates.
        let plain = self.method == "GET" && self.headers.is_empty() && self.body.is_empty() && self.ca.is_none();
        let plain = plain && (!self.https || !self.url.is_empty() && self.insecure());
        (plain && tools.has("wget"))
            .then(|| command(&["wget", "-S", "-O", "-", "-T", &timeout, &self.url], String::new()))
    }

    /// Formats the request as a configuration file for curl.
    fn curl(&self, lane: Lane) -> String {
        let mut lines = vec![
            format!("url = {}", curl_quoted(&self.url)),
            format!("max-time = {}", self.timeout),
            "suppress-connect-headers".to_owned(),
        ];

        if lane == Lane::Read {
            lines.push(format!("max-filesize = {MAX_BODY}"));
        }
        if self.method == "HEAD" {
            lines.push("head".to_owned());
        } else {
            lines.push(format!("request = {}", curl_quoted(&self.method)));
        }

        if !self.body.is_empty() {
            lines.push(format!("data-raw = {}", curl_quoted(&self.body)));
            // Suppress the headers that curl would add by itself.
            for name in ["Content-Type", "Expect"] {
                if !self.has_header(name) {
                    lines.push(format!("header = \"{name}:\""));
                }
            }
        }

        for (name, value) in &self.headers {
            let header = if value.is_empty() { format!("{name};") } else { format!("{name}: {value}") };
            lines.push(format!("header = {}", curl_quoted(&header)));
        }
        lines.join("\n") + "\n"
    }

    /// Formats the request for a raw connection. It uses HTTP 1.0, so the response isn't chunked and ends with the
    /// connection.
    fn raw(&self) -> String {
        let mut lines = vec![format!("{} {} HTTP/1.0", self.method, self.target)];
        if !self.has_header("host") {
            let default = self.port == if self.https { 443 } else { 80 };
            let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
            lines.push(if default { format!("Host: {host}") } else { format!("Host: {host}:{}", self.port) });
        }
        lines.push("Connection: close".to_owned());
        if !self.body.is_empty() || matches!(self.method.as_str(), "POST" | "PUT" | "PATCH") {
            lines.push(format!("Content-Length: {}", self.body.len()));
        }
        lines.extend(self.headers.iter().map(|(name, value)| format!("{name}: {value}")));
        format!("{}\r\n\r\n{}", lines.join("\r\n"), self.body)
    }
}

fn curl_quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{b}' => out.push_str("\\v"),
            c => out.push(c),
        }
    }
    out + "\""
}

/// Parses the status, headers and body of a response. Interim responses are skipped.
pub(crate) fn response(bytes: &[u8]) -> Option<HttpResponse> {
    let mut rest = bytes;
    loop {
        let (end, length) = memchr::memmem::find(rest, b"\r\n\r\n")
            .map(|at| (at, 4))
            .or_else(|| memchr::memmem::find(rest, b"\n\n").map(|at| (at, 2)))
            .unwrap_or((rest.len(), 0));
        let head = String::from_utf8_lossy(&rest[..end]).into_owned();
        rest = &rest[end + length..];
        let (status, headers) = head_of(&mut head.lines())?;
        if !(100..200).contains(&status) || status == 101 || rest.is_empty() {
            return Some(HttpResponse { status, headers, body: rest.to_vec().into() });
        }
    }
}

fn head_of<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<(u16, Vec<(String, String)>)> {
    let status = lines.next()?.strip_prefix("HTTP/")?.split(' ').nth(1)?.trim().parse().ok()?;
    let headers = lines.filter_map(|line| line.split_once(':'));
    let headers = headers.map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().to_owned()));
    Some((status, headers.collect()))
}

/// Parses wget's output. It prints the response head on standard error, among its own messages. An error response has
/// no body.
pub(crate) fn wget_response(output: &Output) -> Option<HttpResponse> {
    let stderr = output.stderr.lossy();
    let lines: Vec<&str> = stderr.lines().map(str::trim).collect();
    let start = lines.iter().rposition(|line| line.starts_with("HTTP/"));
    let (status, headers) = match start {
        Some(start) => head_of(&mut lines[start..].iter().copied().filter(|line| !line.contains("://")))?,
        None => {
            let error = lines.iter().find_map(|line| line.split_once("server returned error: "))?;
            head_of(&mut std::iter::once(error.1))?
        }
    };
    Some(HttpResponse { status, headers, body: output.stdout.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_answers_as_curl_shows_them() {
        let bytes =
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/2 404 \r\nContent-Type: text/plain\r\nX: a: b\r\n\r\nbody\r\n\r\nmore";
        let response = response(bytes).expect("it is HTTP");
        assert_eq!(response.status, 404);
        assert_eq!(response.headers[1], ("x".to_owned(), "a: b".to_owned()));
        assert_eq!(response.body.0, b"body\r\n\r\nmore");
    }

    #[test]
    fn only_its_length_shows_that_an_answer_is_whole() {
        let ends = ["Content-Length: 2\r\n\r\nok", "Content-Length: 3\r\n\r\nok", "\r\nok"];
        let judged = ends.map(|end| has_announced_length(format!("HTTP/1.0 200 OK\r\n{end}").as_bytes()));
        assert_eq!(judged, [true, false, false]);
    }

    #[test]
    fn a_long_answer_is_cut_at_the_end_of_a_line() {
        let body = format!("first\n{}", "hunter2".repeat(MAX_BODY / 7 + 1));
        let response = HttpResponse { status: 200, headers: Vec::new(), body: body.as_str().into() };
        let left_out = body.len() - "first\n".len();
        let expected = format!("first\n\n[runbook: {left_out} bytes left out here]\n");
        assert_eq!(shortened(response).body.lossy(), expected);
    }

    #[test]
    fn quotes_cannot_be_left_in_a_curl_configuration() {
        assert_eq!(curl_quoted("a\"\nurl = \"b\\"), "\"a\\\"\\nurl = \\\"b\\\\\"");
    }
}
