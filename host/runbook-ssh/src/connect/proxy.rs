//! Runs a `ProxyCommand`, whose standard input and output are the connection.

use std::io;
use std::pin::Pin;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The number of bytes of the command's error output that are kept.
const MAX_STDERR: usize = 2000;
/// The time to wait for the end of the command's error output.
const STDERR_WAIT: Duration = Duration::from_secs(1);

/// Starts the command in the user's shell. It ignores Ctrl-C, because the run needs this very connection to stop
/// cleanly.
const START: &str = r#"trap '' INT QUIT HUP; exec "$0" -c "$1""#;

/// The stream through a running proxy command. The command is killed once this and its [`ProxyStderr`] are both
/// dropped.
pub(crate) struct ProxyStream {
    _child: Arc<Child>,
    stdin: ChildStdin,
    stdout: ChildStdout,
}

/// The standard error of a proxy command.
pub(crate) struct ProxyStderr {
    bytes: Arc<Mutex<Vec<u8>>>,
    /// Cancelled when the command has closed its standard error.
    ended: CancellationToken,
    _child: Arc<Child>,
}

impl ProxyStderr {
    /// Returns the error output on one line. It waits a moment first, because the connection can fail before the
    /// message arrives.
    pub(crate) async fn text(&self) -> String {
        let _ = timeout(STDERR_WAIT, self.ended.cancelled()).await;
        let bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

/// Starts a proxy command.
pub(crate) fn start(command: &str) -> io::Result<(ProxyStream, ProxyStderr)> {
    let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty()).unwrap_or_else(|| "/bin/sh".into());
    let mut starting = Command::new("/bin/sh");
    starting.args(["-c", START]).arg(shell).arg(format!("exec {command}"));
    starting.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = starting.spawn()?;
    let (Some(stdin), Some(stdout), Some(mut stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("it has no pipes"));
    };

    let child = Arc::new(child);
    let said = ProxyStderr { bytes: Arc::default(), ended: CancellationToken::new(), _child: Arc::clone(&child) };
    let (kept, ended) = (Arc::clone(&said.bytes), said.ended.clone());
    // Standard error is read to its end, because a full pipe would block the command.
    tokio::spawn(async move {
        let mut piece = [0; 512];
        while let Ok(size @ 1..) = stderr.read(&mut piece).await {
            let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
            let room = MAX_STDERR.saturating_sub(kept.len()).min(size);
            kept.extend_from_slice(&piece[..room]);
        }
        ended.cancel();
    });
    Ok((ProxyStream { _child: child, stdin, stdout }, said))
}

impl AsyncRead for ProxyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stdout).poll_read(context, buffer)
    }
}

impl AsyncWrite for ProxyStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stdin).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stdin).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stdin).poll_shutdown(context)
    }
}
