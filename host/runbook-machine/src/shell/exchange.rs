//! The event loop of one job: it sends text and data to a helper shell, and receives its output.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use runbook_model::call::CallError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::protocol::frame::FrameParser;
use crate::protocol::item::JobItem;
use crate::protocol::worker::block;
use crate::shell::Shell;
use crate::shell::job::Feed;
use crate::shell::reads::{PendingRead, PipelinedReads};
use crate::shell::stop::StopReason;
use crate::transport::Output;

/// The number of output chunks that may wait for a job's sink.
const PASSED_ON: usize = 4;

/// The parts of a job that the event loop needs.
pub(super) struct Exchange<'a> {
    pub(super) items: &'a [Arc<JobItem>],
    pub(super) deadline: Instant,
    /// Cancelled together with the run.
    pub(super) cancel: &'a CancellationToken,
    /// Cancelled when nobody waits for the result any more.
    pub(super) abandoned: &'a CancellationToken,
    pub(super) feed: Option<Feed>,
    /// The exact number of bytes that the item reads from `feed`. `None` if it reads to the end.
    pub(super) part: Option<u64>,
    /// The type of worker block in which data is sent. `None` for a plain shell.
    pub(super) letter: Option<char>,
    pub(super) sink: Option<mpsc::Sender<Vec<u8>>>,
    pub(super) pipelining: Option<Arc<dyn PipelinedReads>>,
}

impl Shell {
    /// Sends the `pending` text and the input data, and parses the output into `frames` until all have ended.
    pub(super) async fn exchange(
        &mut self,
        exchange: Exchange<'_>,
        mut pending: VecDeque<Vec<u8>>,
        frames: &mut FrameParser,
    ) -> Result<(), StopReason> {
        let Exchange { items, deadline, cancel, abandoned, mut feed, part, letter, sink, pipelining } = exchange;
        let mut left = part.unwrap_or(u64::MAX);
        let mut passed_on: VecDeque<Vec<u8>> = VecDeque::new();
        let (mut current, mut since) = (0, Instant::now());
        if let (Some(reads), None) = (&pipelining, &feed) {
            pending.extend(self.followed_by(reads.ready(), frames));
        }

        loop {
            if frames.is_done() && passed_on.is_empty() {
                if self.is_followed() {
                    (self.followers.unsent, self.followers.received) = (pending, frames.rest());
                }
                return Ok(());
            }
            if frames.current() != current {
                (current, since) = (frames.current(), Instant::now());
            }
            let limit = items.get(current).and_then(|item| item.timeout).map_or(deadline, |t| deadline.min(since + t));
            let mut feed_ended = false;
            let mut followers = Vec::new();
            // The worker can take data before the start marker, because it recognises data blocks even if no operation
            // reads them.
            let started = letter == Some('D') || frames.frame(items.len() - 1).is_some_and(|frame| frame.started);
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Err(StopReason::Cancelled),
                () = abandoned.cancelled() => return Err(StopReason::Abandoned),
                () = tokio::time::sleep_until(limit.into()) => return Err(StopReason::TimedOut),
                slot = reserve(sink.as_ref()), if !passed_on.is_empty() => match slot {
                    Some(slot) => slot.send(passed_on.pop_front().unwrap_or_default()),
                    None => return Err(StopReason::Abandoned),
                },
                received = self.output.recv(), if passed_on.len() < PASSED_ON => {
                    match received {
                        Some(Output::Stdout(bytes)) => frames.push(0, &bytes).map_err(StopReason::Frame)?,
                        Some(Output::Stderr(bytes)) => frames.push(1, &bytes).map_err(StopReason::Frame)?,
                        Some(Output::Exit(_)) | None => return Err(StopReason::Ended),
                    }
                    passed_on.extend(frames.passed_on.drain(..));
                },
                slot = reserve(self.stdin.as_ref()), if !pending.is_empty() => match slot {
                    Some(slot) => slot.send(pending.pop_front().unwrap_or_default()),
                    // The shell has ended, but its last output still has to be read.
                    None => pending.clear(),
                },
                // Data is only sent after the shell has read the whole text, so that it never runs data as shell text.
                piece = next(&mut feed), if feed.is_some() && started && pending.is_empty() => match piece {
                    // Never send more than the script reads. The shell would run the rest as text.
                    Some(Ok(bytes)) => match left.checked_sub(bytes.len() as u64) {
                        Some(rest) => {
                            left = rest;
                            pending.push_back(letter.map_or_else(|| bytes.clone(), |letter| block(letter, &bytes)));
                        }
                        None => {
                            let error = CallError::Conflict("there is more of it than before".to_owned());
                            return Err(StopReason::Feed(error));
                        }
                    },
                    Some(Err(error)) => return Err(StopReason::Feed(error)),
                    None => feed_ended = true,
                },
                reads = next_pipelined(pipelining.as_deref()), if feed.is_none() && pending.is_empty() => {
                    followers = reads;
                },
            }
            pending.extend(self.followed_by(followers, frames));
            if feed_ended {
                feed = None;
                if part.is_none() {
                    self.stdin = None;
                } else if left > 0 {
                    return Err(StopReason::Feed(CallError::Conflict(format!("{left} bytes of it are missing"))));
                }
            }
        }
    }
}

async fn next_pipelined(pipelining: Option<&dyn PipelinedReads>) -> Vec<PendingRead> {
    match pipelining {
        Some(reads) => reads.next().await,
        None => std::future::pending().await,
    }
}

async fn reserve<T>(to: Option<&mpsc::Sender<T>>) -> Option<mpsc::Permit<'_, T>> {
    match to {
        Some(to) => to.reserve().await.ok(),
        None => None,
    }
}

async fn next(feed: &mut Option<Feed>) -> Option<Result<Vec<u8>, CallError>> {
    match feed {
        Some(feed) => feed.recv().await,
        None => None,
    }
}
