//! The transport for the controller itself. It starts local processes.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use runbook_model::call::{CallError, Exit};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::transport::{OUTPUT_CHUNK, Output, Process, ProcessEnds, Transport, process_queues};

/// The process groups that were started and haven't ended.
type Groups = Arc<Mutex<BTreeSet<i32>>>;

/// A transport to this computer. As over SSH, each process leads its own process group.
#[derive(Default)]
pub struct LocalTransport {
    directory: Option<PathBuf>,
    kill_on_close: bool,
    closed: AtomicBool,
    groups: Groups,
}

impl LocalTransport {
    /// Creates a transport whose processes start in `directory`, or in the current directory for `None`. They keep
    /// running when the transport is closed.
    pub fn new(directory: Option<PathBuf>) -> Self {
        Self { directory, ..Self::default() }
    }

    /// Makes `close` kill the process groups that are still running.
    #[must_use]
    pub fn kill_on_close(mut self) -> Self {
        self.kill_on_close = true;
        self
    }
}

#[async_trait]
impl Transport for LocalTransport {
    async fn start(&self, command_line: &str) -> Result<Process, CallError> {
        if self.is_closed() {
            return Err(CallError::Unreachable("this machine: the transport is closed".to_owned()));
        }
        let mut command = Command::new("sh");
        command.arg("-c").arg(command_line).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        let child =
            command.spawn().map_err(|e| CallError::Unreachable(format!("this machine: cannot start sh: {e}")))?;
        let (process, ends) = process_queues();
        let group = child.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = group {
            self.groups.lock().unwrap_or_else(PoisonError::into_inner).insert(group);
        }
        tokio::spawn(carry(child, ends, Arc::clone(&self.groups), group));
        Ok(process)
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    async fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        if !self.kill_on_close {
            return;
        }
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        for group in groups.iter().filter_map(|g| Pid::from_raw(*g)) {
            // An error only means that the group has just ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Copies input and output until both outputs are closed and the process has ended. The process is always reaped.
async fn carry(mut child: Child, ends: ProcessEnds, groups: Groups, group: Option<i32>) {
    let ProcessEnds { input, out } = ends;
    let feeder = child.stdin.take().map(|stdin| AbortOnDropHandle::new(tokio::spawn(feed(stdin, input))));
    let readers = (child.stdout.take(), child.stderr.take());
    let reading = async {
        let stdout = drain(readers.0, &out, Output::Stdout);
        let stderr = drain(readers.1, &out, Output::Stderr);
        tokio::join!(stdout, stderr);
    };

    // If the caller drops the output, the pipes are closed, and only the exit is awaited.
    tokio::select! {
        () = reading => {}
        () = out.closed() => {}
    }

    let status = child.wait().await;
    drop(feeder);
    if let Some(group) = group {
        groups.lock().unwrap_or_else(PoisonError::into_inner).remove(&group);
    }

    let Ok(status) = status else { return };
    let exit = match (status.code(), status.signal()) {
        (Some(code), _) => Exit::Code(code),
        (None, Some(number)) => Exit::Signal(name(number)),
        (None, None) => return,
    };
    let _ = out.send(Output::Exit(exit)).await;
}

/// Forwards output at the caller's pace. Each process has its own pipes, so no other process is delayed.
async fn drain<R: AsyncRead + Unpin>(from: Option<R>, out: &mpsc::Sender<Output>, wrap: fn(Vec<u8>) -> Output) {
    let Some(mut from) = from else { return };
    loop {
        let mut piece = Vec::with_capacity(OUTPUT_CHUNK);
        match from.read_buf(&mut piece).await {
            Ok(0) | Err(_) => return,
            Ok(_) if out.send(wrap(piece)).await.is_err() => return,
            Ok(_) => {}
        }
    }
}

/// Forwards input, and then closes it. It isn't an error if the process doesn't read it.
async fn feed(mut stdin: ChildStdin, mut input: mpsc::Receiver<Vec<u8>>) {
    while let Some(piece) = input.recv().await {
        if stdin.write_all(&piece).await.is_err() {
            return;
        }
    }
}

fn name(number: i32) -> String {
    let known = [
        (libc::SIGHUP, "HUP"),
        (libc::SIGINT, "INT"),
        (libc::SIGQUIT, "QUIT"),
        (libc::SIGILL, "ILL"),
        (libc::SIGTRAP, "TRAP"),
        (libc::SIGABRT, "ABRT"),
        (libc::SIGBUS, "BUS"),
        (libc::SIGFPE, "FPE"),
        (libc::SIGKILL, "KILL"),
        (libc::SIGUSR1, "USR1"),
        (libc::SIGSEGV, "SEGV"),
        (libc::SIGUSR2, "USR2"),
        (libc::SIGPIPE, "PIPE"),
        (libc::SIGALRM, "ALRM"),
        (libc::SIGTERM, "TERM"),
        (libc::SIGXCPU, "XCPU"),
        (libc::SIGXFSZ, "XFSZ"),
        (libc::SIGSYS, "SYS"),
    ];
    known.iter().find(|(n, _)| *n == number).map_or_else(|| number.to_string(), |(_, name)| (*name).to_owned())
}
