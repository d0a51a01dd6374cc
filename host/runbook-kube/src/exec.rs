//! Runs a process in a pod over a WebSocket, with input, output and exit code.
//!
//! API servers before 1.30 speak `v4.channel.k8s.io`, which can't signal the end of the input. There, the input is
//! piped through `head -c LENGTH`, which ends by itself. Newer servers speak `v5`, which has such a signal. The server
//! reports the exit status in a frame of its own. If the connection ends without that frame, the outcome is unknown.
//!
//! `kube` opens the WebSocket, but the frames are handled here instead of by its `AttachedProcess`. That type stops at
//! the first failed write of input, and so loses the exit status of a process that ended early. It also doesn't notice
//! unanswered pings, and `Api::exec` can't mark a request as [`Observed`] for the read-only gate.

use std::time::Duration;

use async_trait::async_trait;
use futures::{SinkExt as _, StreamExt as _};
use http::Request;
use kube::client::Connection;
use kube::core::Status;
use runbook_model::bytes::Bytes;
use runbook_model::call::{CallError, ObjectRef, PodOutput};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_tungstenite::tungstenite::Message;

use crate::gate::Observed;
use crate::refusal::{Refusal, RequestError};
use crate::resource::encode;
use crate::session::{Api, ApiRequest, REQUEST_LIMIT, root_cause, unanswered};
use crate::truncate::whole_lines;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
/// In v5, this frame closes the channel that its next byte names.
const CLOSE: u8 = 255;

/// The size of an input frame in bytes. Kubelets read frame by frame.
const CHUNK: usize = 32 << 10;
/// The maximum number of output bytes that are kept.
pub(crate) const OUTPUT_LIMIT: usize = 4 << 20;
/// The interval between pings. They detect a dead peer, and keep proxies and NAT entries alive.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The connection counts as dead after three pings without any frame.
const SILENCE_LIMIT: Duration = Duration::from_secs(65);

/// A suffix for error messages. Kubernetes doesn't stop a process when its connection closes.
const MAY_STILL_RUN: &str = "; the process in the pod may still be running";

/// A container of a pod.
#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) pod: &'a ObjectRef,
    pub(crate) name: Option<&'a str>,
}

/// The standard input of a process.
pub(crate) struct ProcessInput<'a> {
    /// The source of the input.
    pub(crate) reader: Box<dyn AsyncRead + Send + Unpin + 'a>,
    /// True if the end of the input is signalled to the process.
    pub(crate) close: bool,
}

/// Receives the output of a process.
#[async_trait]
pub(crate) trait OutputSink: Send {
    async fn write(&mut self, data: &[u8]) -> Result<(), CallError>;
}

/// Collects output in memory, up to [`OUTPUT_LIMIT`].
#[derive(Default)]
pub(crate) struct OutputBuffer {
    pub(crate) bytes: Vec<u8>,
    left_out: u64,
    /// True if exceeding the limit is an error. Otherwise the output is truncated.
    pub(crate) strict: bool,
}

#[async_trait]
impl OutputSink for OutputBuffer {
    async fn write(&mut self, data: &[u8]) -> Result<(), CallError> {
        let room = OUTPUT_LIMIT - self.bytes.len();
        let (fits, rest) = data.split_at(data.len().min(room));
        self.bytes.extend_from_slice(fits);
        self.left_out += rest.len() as u64;
        if self.strict && self.left_out > 0 {
            let limit = OUTPUT_LIMIT >> 20;
            return Err(CallError::Failed(format!("it writes more than {limit} MiB; copy a file out instead")));
        }
        Ok(())
    }
}

impl OutputBuffer {
    fn into_bytes(mut self) -> Bytes {
        if self.left_out > 0 {
            let whole = whole_lines(&self.bytes);
            self.left_out += (self.bytes.len() - whole) as u64;
            self.bytes.truncate(whole);
            self.bytes.extend_from_slice(format!("[{} bytes left out by runbook]\n", self.left_out).as_bytes());
        }
        Bytes(self.bytes)
    }
}

impl Api {
    /// Runs a read-only command in a pod.
    pub(crate) async fn observe(&self, container: Container<'_>, argv: &[String]) -> Result<PodOutput, CallError> {
        let mut stdout = OutputBuffer { strict: true, ..OutputBuffer::default() };
        let (exit_code, stderr) = self.process(container, argv, false, None, &mut stdout).await?;
        Ok(PodOutput { exit_code, stdout: stdout.into_bytes(), stderr })
    }

    /// Runs a command in a pod that changes something. No shell interprets `argv`.
    pub(crate) async fn change(
        &self,
        container: Container<'_>,
        argv: &[String],
        stdin: &[u8],
    ) -> Result<PodOutput, CallError> {
        let mut stdout = OutputBuffer::default();
        let (exit_code, stderr) = if stdin.is_empty() {
            self.process(container, argv, true, None, &mut stdout).await?
        } else if self.can_half_close(container).await? {
            let input = ProcessInput { reader: Box::new(stdin), close: true };
            self.process(container, argv, true, Some(input), &mut stdout).await?
        } else {
            let mut wrapped: Vec<String> =
                ["sh", "-c", r#"head -c "$0" | "$@""#, &stdin.len().to_string()].map(str::to_owned).into();
            wrapped.extend_from_slice(argv);
            let input = ProcessInput { reader: Box::new(stdin), close: false };
            self.process(container, &wrapped, true, Some(input), &mut stdout).await.map_err(|error| match error {
                CallError::Failed(text) if text.contains("executable file not found") => CallError::Failed(format!(
                    "{text} (before Kubernetes 1.30 a program in a pod gets its input through sh and head, which the \
                     container must have)"
                )),
                other => other,
            })?
        };
        Ok(PodOutput { exit_code, stdout: stdout.into_bytes(), stderr })
    }

    /// True if the server speaks v5. It finds out by running `true`; the container doesn't need to have that program.
    async fn can_half_close(&self, container: Container<'_>) -> Result<bool, CallError> {
        let probe = || async {
            let connection = self.connect(container, &["true".to_owned()], true, false).await?;
            Ok::<_, CallError>(connection.supports_stream_close())
        };
        self.session.half_close.get_or_try_init(probe).await.copied()
    }

    /// Runs a process to its end, and returns its exit code and stderr.
    pub(crate) async fn process(
        &self,
        container: Container<'_>,
        argv: &[String],
        is_write: bool,
        input: Option<ProcessInput<'_>>,
        stdout: &mut dyn OutputSink,
    ) -> Result<(i32, Bytes), CallError> {
        let what = describe_command(container, argv);
        let connection = self.connect(container, argv, is_write, input.is_some()).await?;
        let mut stderr = OutputBuffer::default();
        let pumped = self.bounded(&what, self.pump(connection, &what, input, stdout, &mut stderr)).await;
        let status = match pumped {
            Ok(done) => done.map_err(|error| self.in_doubt(error, is_write))?,
            Err(CallError::TimedOut(text)) => return Err(CallError::TimedOut(text + MAY_STILL_RUN)),
            Err(CallError::Failed(text)) => return Err(CallError::Failed(text + MAY_STILL_RUN)),
            Err(error) => return Err(error),
        };
        Ok((self.exit_code(&status, &what)?, stderr.into_bytes()))
    }

    async fn connect(
        &self,
        container: Container<'_>,
        argv: &[String],
        is_write: bool,
        stdin: bool,
    ) -> Result<Connection, CallError> {
        if argv.first().is_none_or(String::is_empty) {
            return Err(CallError::Invalid(format!("a command for {} needs a program", container.pod)));
        }
        let place = self.pod(container.pod).await?;
        let command: Vec<String> = argv.iter().map(|arg| format!("command={}", encode(arg))).collect();
        let mut uri = format!("{}/exec?{}&stdin={stdin}&stdout=true&stderr=true", place.path, command.join("&"));
        if let Some(name) = container.name {
            uri = format!("{uri}&container={}", encode(name));
        }

        let request = ApiRequest { is_write, ..ApiRequest::get(uri, describe_command(container, argv)) };
        let mut http_request = Request::get(&request.uri).body(Vec::new()).map_err(|e| {
            CallError::Invalid(format!("{}: no request can be made of it: {e}", self.at(&request.what)))
        })?;
        let client = if is_write { &self.session.clients.write } else { &self.session.clients.read };
        http_request.extensions_mut().insert(Observed);
        let opening = tokio::time::timeout(REQUEST_LIMIT, client.connect(http_request));
        let failure = match self.bounded(&request.what, opening).await? {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(kube::Error::Api(status))) => {
                let from_api_server = !status.reason.is_empty() && status.details.is_some();
                let mut refusal = Refusal { code: status.code, from_api_server, status: *status, retry_after: None };
                if refusal.absent(&place.resource.plural, &place.resource.kind, &container.pod.name) {
                    return Err(self.error(RequestError::Refused(Box::new(refusal)), &request));
                }
                if refusal.code == 404 {
                    // This 404 is the kubelet's own error, for example for a container that isn't running.
                    refusal.code = 500;
                }
                RequestError::Refused(Box::new(refusal))
            }
            Ok(Err(kube::Error::UpgradeConnection(why))) => {
                RequestError::Lost { unsent: true, text: format!("opens no channel to the pod: {}", root_cause(&why)) }
            }
            Ok(Err(error)) => self.lost(&error, &request.what),
            Err(_) => unanswered(),
        };
        Err(self.error(failure, &request))
    }

    /// Sends and receives frames until the server reports the exit status.
    async fn pump(
        &self,
        connection: Connection,
        what: &str,
        input: Option<ProcessInput<'_>>,
        stdout: &mut dyn OutputSink,
        stderr: &mut OutputBuffer,
    ) -> Result<Status, CallError> {
        let half_close = connection.supports_stream_close();
        // A kubelet answers no ping while the process isn't reading its input, so silence proves nothing if there is
        // input.
        let silence_limit = if input.is_some() { None } else { Some(SILENCE_LIMIT) };
        let (mut sink, mut frames) = connection.into_stream().split();
        let lost =
            |why: &str| CallError::Unreachable(format!("{}: {why}: it's unknown how the process ended", self.at(what)));
        let write = async {
            let mut pings = tokio::time::interval(PING_INTERVAL);
            pings.tick().await;
            let (mut reader, close) = match input {
                Some(input) => (Some(input.reader), input.close && half_close),
                None => (None, false),
            };
            let mut chunk = vec![0; CHUNK + 1];
            loop {
                let sent = tokio::select! {
                    _ = pings.tick() => sink.send(Message::Ping(bytes::Bytes::new())).await,
                    read = async {
                        match &mut reader {
                            Some(reader) => reader.read(&mut chunk[1..]).await,
                            None => std::future::pending().await,
                        }
                    } => match read {
                        Ok(0) => {
                            reader = None;
                            if close { sink.send(Message::binary(vec![CLOSE, STDIN])).await } else { Ok(()) }
                        }
                        Ok(read) => {
                            chunk[0] = STDIN;
                            sink.send(Message::binary(chunk[..=read].to_vec())).await
                        }
                        Err(error) => return CallError::Failed(format!("{}: its input: {error}", self.at(what))),
                    },
                };
                if sent.is_err() {
                    // The process may have exited without reading all input. Its exit status is among the remaining
                    // frames.
                    std::future::pending::<()>().await;
                }
            }
        };

        let read = async {
            loop {
                let frame = match silence_limit {
                    Some(limit) => tokio::time::timeout(limit, frames.next())
                        .await
                        .map_err(|_| lost("the connection is silent, not even pings are answered"))?,
                    None => frames.next().await,
                };
                let frame = match frame {
                    Some(Ok(Message::Binary(frame))) => frame,
                    Some(Ok(_)) => continue,
                    Some(Err(error)) => return Err(lost(&format!("the connection broke ({error})"))),
                    None => return Err(lost("the connection was closed too early")),
                };
                // Each channel opens with an empty frame.
                let Some((channel, data)) = frame.split_first().filter(|(_, data)| !data.is_empty()) else { continue };
                match *channel {
                    STDOUT => stdout.write(data).await.map_err(|error| with_context(error, &self.at(what)))?,
                    STDERR => stderr.write(data).await?,
                    STATUS => {
                        return serde_json::from_slice(data).map_err(|_| {
                            lost(&format!("its last word is garbled ({})", String::from_utf8_lossy(data)))
                        });
                    }
                    _ => {}
                }
            }
        };

        tokio::select! {
            status = read => status,
            error = write => Err(error),
        }
    }

    fn exit_code(&self, status: &Status, what: &str) -> Result<i32, CallError> {
        exit_code(status).ok_or_else(|| CallError::Failed(format!("{}: {}", self.at(what), status.message.trim())))
    }
}

/// Returns the exit code in a status, or `None` if the status reports another kind of failure.
pub(crate) fn exit_code(status: &Status) -> Option<i32> {
    if status.is_success() {
        return Some(0);
    }
    let mut causes = status.details.iter().flat_map(|d| &d.causes).filter(|c| c.reason == "ExitCode");
    let code = causes.find_map(|c| c.message.trim().parse().ok());
    code.filter(|_| status.reason == "NonZeroExitCode")
}

/// Describes a command for messages. The arguments are left out, because they may be long.
fn describe_command(container: Container<'_>, argv: &[String]) -> String {
    let program = argv.first().map_or("", String::as_str);
    match container.name {
        Some(name) => format!("run {program} in {} ({name})", container.pod),
        None => format!("run {program} in {}", container.pod),
    }
}

fn with_context(error: CallError, at: &str) -> CallError {
    match error {
        CallError::Failed(text) => CallError::Failed(format!("{at}: {text}")),
        other => other,
    }
}
