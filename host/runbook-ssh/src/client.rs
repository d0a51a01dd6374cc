//! An established SSH connection: the callbacks for russh, and [`RusshTransport`] on top of them.

mod channel;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt as _;
use runbook_machine::transport::{Process, ProcessEnds, Transport, process_queues};
use runbook_model::call::CallError;
use russh::client::{self, ChannelOpenHandle, DisconnectReason, Handle, Msg, Session};
use russh::keys::PublicKeyOrCertificate;
use russh::{Channel, ChannelMsg, ChannelOpenFailure, ChannelStream, Disconnect};
use tokio::net::UnixStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::host_key::{HostKeyError, HostKeyPolicy, fingerprint};

/// The most channels that are open at once. This is below sshd's default `MaxSessions` of 10, because sshd still counts
/// a session that has just ended.
const MAX_CHANNELS: usize = 8;
/// The time for which a new process waits while all channels are in use.
const CHANNEL_WAIT: Duration = Duration::from_secs(60);
/// The time for which opening a channel is retried while the server has too many sessions. Retrying is safe, because a
/// refused channel has started nothing.
const OPEN_WAIT: Duration = Duration::from_secs(10);
/// The time limit for the server's answer to a channel request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for sending the disconnect message.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The facts about a connection that the russh callbacks record.
#[derive(Default)]
pub(crate) struct SessionEvents {
    host_key: Mutex<Option<String>>,
    refusal: Mutex<Option<HostKeyError>>,
    lost: Mutex<Option<String>>,
    /// True once a banner has shown a link. The server may then wait until somebody has opened it.
    pub(crate) has_shown_link: AtomicBool,
}

impl SessionEvents {
    /// Returns the fingerprint of the accepted host key.
    fn host_key(&self) -> Option<String> {
        self.host_key.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes the reason why the host key was refused, if it was.
    pub(crate) fn refusal(&self) -> Option<HostKeyError> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn lost(&self) -> String {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_else(|| "it was closed".to_owned())
    }
}

/// The callbacks for russh. They refuse every channel that the server opens, except for agent forwarding if that is
/// configured. By default, russh would accept them.
pub(crate) struct ClientHandler {
    pub(crate) expected: Arc<HostKeyPolicy>,
    pub(crate) events: Arc<SessionEvents>,
    /// The socket of the agent that the server may use (`ForwardAgent`).
    pub(crate) agent: Option<PathBuf>,
    pub(crate) show_banner: Box<dyn Fn(&str) + Send>,
    /// The number of characters of banners that may still be shown.
    pub(crate) banner_room: usize,
}

impl client::Handler for ClientHandler {
    type Error = russh::Error;

    async fn check_server_key(&mut self, shown: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        match self.expected.check(shown) {
            Ok(()) => {
                let fingerprint = fingerprint(shown);
                *self.events.host_key.lock().unwrap_or_else(PoisonError::into_inner) = Some(fingerprint);
                Ok(true)
            }
            Err(refusal) => {
                *self.events.refusal.lock().unwrap_or_else(PoisonError::into_inner) = Some(refusal);
                Ok(false)
            }
        }
    }

    async fn auth_banner(&mut self, banner: &str, _: &mut Session) -> Result<(), Self::Error> {
        let shown = banner.chars().filter(|c| *c == '\n' || !c.is_control());
        let text: String = shown.take(self.banner_room).collect();
        self.banner_room -= text.chars().count();
        if !text.trim().is_empty() {
            self.events.has_shown_link.fetch_or(text.contains("://"), Ordering::Relaxed);
            (self.show_banner)(text.trim_end());
        }
        Ok(())
    }

    async fn disconnected(&mut self, reason: DisconnectReason<Self::Error>) -> Result<(), Self::Error> {
        let (description, result) = match reason {
            DisconnectReason::ReceivedDisconnect(info) => {
                let message: String = info.message.chars().filter(|c| !c.is_control()).take(200).collect();
                (format!("the server ended it: {message}"), Ok(()))
            }
            DisconnectReason::Error(e) => (e.to_string(), Err(e)),
        };
        *self.events.lost.lock().unwrap_or_else(PoisonError::into_inner) = Some(description);
        result
    }

    async fn server_channel_open_forwarded_tcpip(
        &mut self,
        _: Channel<Msg>,
        _: &str,
        _: u32,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }

    async fn server_channel_open_forwarded_streamlocal(
        &mut self,
        _: Channel<Msg>,
        _: &str,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }

    async fn server_channel_open_agent_forward(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        let Some(agent) = self.agent.clone() else { return refuse(reply).await };
        tokio::spawn(async move {
            match UnixStream::connect(&agent).await {
                Ok(mut agent) => {
                    reply.accept().await;
                    let _ = tokio::io::copy_bidirectional(&mut channel.into_stream(), &mut agent).await;
                }
                Err(_) => reply.reject(ChannelOpenFailure::ConnectFailed).await,
            }
        });
        Ok(())
    }

    async fn server_channel_open_session(
        &mut self,
        _: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }

    async fn server_channel_open_direct_tcpip(
        &mut self,
        _: Channel<Msg>,
        _: &str,
        _: u32,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }

    async fn server_channel_open_direct_streamlocal(
        &mut self,
        _: Channel<Msg>,
        _: &str,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }

    async fn server_channel_open_x11(
        &mut self,
        _: Channel<Msg>,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        refuse(reply).await
    }
}

async fn refuse(reply: ChannelOpenHandle) -> Result<(), russh::Error> {
    reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
    Ok(())
}

/// A logged-in SSH connection, with the connection to its jump host.
pub(crate) struct SshConnection {
    pub(crate) handle: Handle<ClientHandler>,
    pub(crate) events: Arc<SessionEvents>,
    /// A description for messages, such as "node1 (ubuntu@10.0.0.1:22)".
    pub(crate) label: String,
    /// The address that answered.
    pub(crate) address: String,
    /// The connection to the jump host, which stays open as long as this one.
    pub(crate) via: Option<Arc<SshConnection>>,
    /// The variables to set for every command (`SetEnv`), as far as the server allows.
    pub(crate) environment: Vec<(String, String)>,
    /// True if commands may use the controller's agent.
    pub(crate) forwards_agent: bool,
}

impl SshConnection {
    async fn close(&self) {
        let mut link = Some(self);
        while let Some(l) = link {
            let goodbye = l.handle.disconnect(Disconnect::ByApplication, "", "");
            let _ = timeout(DISCONNECT_TIMEOUT, goodbye).await;
            link = l.via.as_deref();
        }
    }
}

/// An SSH connection on which up to eight processes run at once. Further processes wait for a free channel.
///
/// As with ssh, a process only ends for the caller when everything that holds its standard output or error has ended.
/// If the connection is lost, its output ends without an exit status.
pub struct RusshTransport {
    link: Arc<SshConnection>,
    channels: Arc<Semaphore>,
    freed: Arc<Notify>,
}

/// The permit for one channel. Dropping it wakes the tasks that wait for the server to free a session.
struct ChannelPermit {
    _permit: OwnedSemaphorePermit,
    freed: Arc<Notify>,
}

impl Drop for ChannelPermit {
    fn drop(&mut self) {
        self.freed.notify_waiters();
    }
}

impl RusshTransport {
    pub(crate) fn new(link: Arc<SshConnection>) -> Self {
        Self { link, channels: Arc::new(Semaphore::new(MAX_CHANNELS)), freed: Arc::new(Notify::new()) }
    }

    /// Returns the address that answered, as the inventory spells it.
    pub fn address(&self) -> &str {
        &self.link.address
    }

    /// Returns a description for messages, with the host's name, login name, address and port.
    pub fn label(&self) -> &str {
        &self.link.label
    }

    /// Opens a TCP connection from the machine to `host`, whose name is resolved there. It lives as long as this
    /// transport.
    ///
    /// # Errors
    ///
    /// Fails if the machine can't reach the host, or if its sshd forbids forwarding.
    pub async fn dial(&self, host: &str, port: u16) -> std::io::Result<ChannelStream<Msg>> {
        let opened = self.link.handle.channel_open_direct_tcpip(host, port.into(), "127.0.0.1", 0).await;
        let channel = opened.map_err(|error| {
            std::io::Error::other(format!("{}: no connection to {host}:{port} from there: {error}", self.link.label))
        })?;
        Ok(channel.into_stream())
    }
}

#[async_trait]
impl Transport for RusshTransport {
    async fn start(&self, command_line: &str) -> Result<Process, CallError> {
        if self.is_closed() {
            return Err(lost(&self.link));
        }
        let waiting = timeout(CHANNEL_WAIT, Arc::clone(&self.channels).acquire_owned()).await;
        let Ok(Ok(permit)) = waiting else {
            let text = format!("{}: all {MAX_CHANNELS} channels stayed in use for {CHANNEL_WAIT:?}", self.link.label);
            return Err(CallError::Unreachable(text));
        };
        let slot = ChannelPermit { _permit: permit, freed: Arc::clone(&self.freed) };
        let (reply, started) = oneshot::channel();
        // A separate task makes sure that the channel is closed if the caller gives up while it is being opened.
        tokio::spawn(run(Arc::clone(&self.link), command_line.to_owned(), slot, reply));
        started.await.unwrap_or_else(|_| Err(lost(&self.link)))
    }

    fn is_closed(&self) -> bool {
        self.link.handle.is_closed()
    }

    fn host_key(&self) -> Option<String> {
        self.link.events.host_key()
    }

    fn address(&self) -> Option<&str> {
        Some(&self.link.address)
    }

    async fn close(&self) {
        self.link.close().await;
    }
}

fn lost(link: &SshConnection) -> CallError {
    CallError::Unreachable(format!("{}: the connection is lost: {}", link.label, link.events.lost()))
}

/// Opens a channel, starts the process, sends it to the caller, and then copies its input and output.
async fn run(
    link: Arc<SshConnection>,
    command_line: String,
    slot: ChannelPermit,
    reply: oneshot::Sender<Result<Process, CallError>>,
) {
    let mut channel = match open(&link, &slot.freed).await {
        Ok(channel) => channel,
        Err(e) => {
            let _ = reply.send(Err(e));
            return;
        }
    };

    if reply.is_closed() {
        let _ = channel.close().await;
        return;
    }

    // These requests ask for no reply, so they cost no round trip.
    if link.forwards_agent {
        let _ = channel.agent_forward(false).await;
    }

    for (name, value) in &link.environment {
        let _ = channel.set_env(false, name, value).await;
    }
    if channel.exec(true, command_line).await.is_err() {
        let _ = reply.send(Err(lost(&link)));
        return;
    }

    // From here on, the process may be running. So only a clear refusal is an error. Anything else is treated as a
    // process that ends without an exit status.
    let refused = loop {
        match timeout(ANSWER_TIMEOUT, channel.wait()).await {
            Ok(Some(ChannelMsg::Failure)) => break true,
            // Window adjustments may arrive before the reply.
            Ok(Some(ChannelMsg::WindowAdjusted { .. })) => {}
            _ => break false,
        }
    };

    if refused {
        let _ = channel.close().await;
        let text = format!("{}: the server does not run commands for this user", link.label);
        let _ = reply.send(Err(CallError::Unreachable(text)));
        return;
    }

    let (process, ends): (Process, ProcessEnds) = process_queues();
    let (read, write) = channel.split();
    // If the caller is gone, this drops the process, and `carry` closes the channel at once.
    let _ = reply.send(Ok(process));
    channel::carry(read, write, ends, slot).await;
}

/// Opens a session channel, and retries while the server says that it has too many.
async fn open(link: &SshConnection, freed: &Notify) -> Result<Channel<Msg>, CallError> {
    let deadline = Instant::now() + OPEN_WAIT;
    let mut pause = Duration::from_millis(10);
    loop {
        let error = match timeout(ANSWER_TIMEOUT, link.handle.channel_open_session()).await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(e)) => e,
            Err(_) => {
                let text = format!("{}: no answer to the opening of a channel for {ANSWER_TIMEOUT:?}", link.label);
                return Err(CallError::Unreachable(text));
            }
        };
        let retry = matches!(
            error,
            russh::Error::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed | ChannelOpenFailure::ResourceShortage)
        );
        if !retry {
            if link.handle.is_closed() {
                return Err(lost(link));
            }
            return Err(CallError::Unreachable(format!("{}: the server opens no channel: {error}", link.label)));
        }
        if Instant::now() + pause > deadline {
            let text = format!(
                "{}: the server opened no further session for {OPEN_WAIT:?}: raise MaxSessions in its sshd_config",
                link.label
            );
            return Err(CallError::Unreachable(text));
        }
        // The server frees a session shortly after its end, so pause briefly even if a channel has just been released.
        let jitter = rand::rng().random_range(0..=pause.as_millis() as u64 / 2);
        sleep(Duration::from_millis(5 + jitter)).await;
        let _ = timeout_at(Instant::now() + pause, freed.notified()).await;
        pause = (pause * 2).min(Duration::from_millis(250));
    }
}
