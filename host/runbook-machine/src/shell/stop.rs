//! Stops a job early: it kills the job's processes from a second shell, and builds the error for the caller.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::CallError;

use crate::protocol::frame::{Frame, FrameError, FrameParser};
use crate::protocol::item::JobItem;
use crate::protocol::quote::{nonce, quote, tail};
use crate::protocol::worker::block;
use crate::shell::Shell;
use crate::shell::open::{HelperKind, SET_UP};
use crate::transport::Output;

/// The time limit for stopping a command. It covers opening a new shell, SIGTERM and SIGKILL.
const KILL_LIMIT: Duration = Duration::from_secs(12);

/// The most bytes that are read from the script that stops a command.
const LONGEST_ANSWER: usize = 64 << 10;

/// Kills a helper shell and its commands. The shell is suspended first, so that it starts nothing new. Then all its
/// descendants, and all processes in their sessions and process groups, get SIGTERM, and SIGKILL two seconds later.
/// Zombies don't count. `RB_L` lists the survivors.
///
/// One `cat` reads the status of all processes. The shell itself needs a system call for each byte, which is too slow
/// on a busy machine with hundreds of processes.
const KILL: &str = include_str!("../sh/shell-kill.sh");

/// The reason why a running job is stopped early.
pub(super) enum StopReason {
    TimedOut,
    Cancelled,
    Abandoned,
    Ended,
    Feed(CallError),
    Frame(FrameError),
}

/// The reason why the processes of a job may still be running.
#[derive(Debug, thiserror::Error)]
enum KillError {
    #[error("the machine does not answer")]
    NoAnswer,
    #[error("the connection is lost")]
    AlreadyClosed,
    #[error("the connection was lost")]
    ConnectionLost,
    #[error(transparent)]
    NoShell(#[from] CallError),
    #[error("still there after SIGKILL: {0}")]
    Survivors(String),
}

impl Shell {
    /// Stops the running command, and returns an error that says what is known about it.
    pub(super) async fn stop_job(
        &self,
        stop: StopReason,
        items: &[Arc<JobItem>],
        frames: &FrameParser,
        mut leftovers: Vec<String>,
    ) -> CallError {
        let machine = &self.opener.machine;
        let current = frames.current().min(items.len() - 1);
        let what = items.get(current).map_or("", |item| item.what.as_str());
        let running: Vec<&Frame> = (current..items.len()).filter_map(|n| frames.frame(n)).collect();
        let pids: Vec<u32> = running.iter().flat_map(|frame| frame.pids.iter().copied()).collect();
        leftovers.extend(running.iter().filter_map(|frame| frame.folder.clone()));
        let is_secret = items.get(current).is_some_and(|item| item.is_secret);
        let said = running.first().filter(|_| !is_secret).map(|frame| {
            let (out, err) = (tail(frame.stdout.last_lines()), tail(frame.stderr.last_lines()));
            let said = [out, err].into_iter().filter(|t| !t.is_empty()).collect::<Vec<_>>().join("\n");
            if said.is_empty() { said } else { format!("; the last that it said: {said}") }
        });
        let said = said.unwrap_or_default();
        let lost = matches!(stop, StopReason::Ended);
        let killed = match tokio::time::timeout(KILL_LIMIT, self.kill(lost, &pids, &leftovers)).await {
            Ok(result) => result,
            Err(_) => Err(KillError::NoAnswer),
        };

        if lost {
            let how =
                if self.opener.transport.is_closed() { "the connection was lost" } else { "the helper shell ended" };
            return CallError::Unreachable(format!(
                "{how} on {machine} while {what} ran: cannot say what became of it{said}"
            ));
        }

        if let Err(why) = killed {
            return CallError::Unreachable(format!(
                "{what} on {machine} had to be stopped and could not be ({why}): cannot say whether it still runs{said}"
            ));
        }

        match stop {
            StopReason::TimedOut => {
                CallError::TimedOut(format!("{what} on {machine} did not end in time; it was stopped{said}"))
            }
            StopReason::Cancelled | StopReason::Abandoned => {
                CallError::Failed(format!("cancelled while {what} ran on {machine}; it was stopped{said}"))
            }
            StopReason::Feed(error) => error,
            StopReason::Frame(FrameError::TooMuch { limit }) => CallError::Invalid(format!(
                "{what} on {machine} wrote more than {} MiB; it was stopped: let it write less, or to a file",
                limit >> 20
            )),
            StopReason::Frame(FrameError::Spool(error)) => CallError::Failed(format!(
                "cannot keep the output of {what} in the controller's temporary directory: {error}"
            )),
            StopReason::Frame(_) | StopReason::Ended => {
                CallError::Unreachable(format!("the helper shell on {machine} gave a garbled answer while {what} ran"))
            }
        }
    }

    /// Kills the shell, unless it has `ended` by itself, and all its descendants. Then checks that none is left, and
    /// removes `leftovers`.
    async fn kill(&self, ended: bool, pids: &[u32], leftovers: &[String]) -> Result<(), KillError> {
        if self.opener.transport.is_closed() {
            return Err(KillError::AlreadyClosed);
        }
        let mut helper = self.opener.open(Instant::now() + KILL_LIMIT).await?;
        let said = nonce();
        let mut text = format!("{{\n{SET_UP}").into_bytes();
        text.extend_from_slice(
            format!(
                "RB_SHELL={}\nRB_PIDS='",
                self.pid.filter(|_| !ended).map_or("none".to_owned(), |pid| pid.to_string())
            )
            .as_bytes(),
        );

        text.extend(pids.iter().flat_map(|pid| format!("{pid} ").into_bytes()));
        text.extend_from_slice(b"'\n");
        text.extend_from_slice(KILL.as_bytes());
        for path in leftovers {
            text.extend_from_slice(b"rm -rf -- ");
            quote(&mut text, path.as_bytes());
            text.push(b'\n');
        }

        text.extend_from_slice(format!("printf '%s %s.\\n' {said} \"$RB_L\"\nexit\n}}\n").as_bytes());
        if helper.kind == HelperKind::Perl {
            text = block('S', &text);
        }

        if let Some(stdin) = &helper.stdin {
            stdin.send(text).await.map_err(|_| KillError::ConnectionLost)?;
        }
        let mut output = Vec::new();
        loop {
            match helper.output.recv().await {
                Some(Output::Stdout(bytes)) if output.len() < LONGEST_ANSWER => output.extend_from_slice(&bytes),
                Some(Output::Stdout(_) | Output::Stderr(_)) => {}
                Some(Output::Exit(_)) | None => break,
            }
        }

        let output = String::from_utf8_lossy(&output);
        let Some((_, left)) = output.split_once(&format!("{said} ")) else {
            return Err(KillError::ConnectionLost);
        };

        match left.split('.').next().unwrap_or_default().trim() {
            "" => Ok(()),
            left => Err(KillError::Survivors(left.to_owned())),
        }
    }
}
