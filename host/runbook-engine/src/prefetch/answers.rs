//! The answers that were prefetched for one instance of a step.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use runbook_model::call::{
    Answer, CallError, Content, FileWant, FilesWrite, Prior, ReadOp, Response, Target, TextPart, WriteOp,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock;
use crate::sync::lock;

/// The approximate limit, in bytes, of the answers that are kept for one instance.
const SIZE_LIMIT: usize = 256 << 10;
/// Older answers aren't used, since hosts also change by themselves.
const AGE_LIMIT: Duration = Duration::from_secs(5);

/// The prefetched answers of one instance, in the order of its questions.
pub(crate) struct Answers {
    list: Mutex<VecDeque<(Question, Reply)>>,
    since: Instant,
    dropped: CancellationToken,
    /// Cancelled when no more answers come.
    complete: CancellationToken,
    bytes: AtomicUsize,
    bytes_of_all: Arc<AtomicUsize>,
}

/// A read, with its target and the granted path that it must stay within.
#[derive(Debug, PartialEq)]
pub(super) struct Question {
    pub(super) target: Target,
    pub(super) jail: Option<String>,
    pub(super) kind: QuestionKind,
}

#[derive(Debug, PartialEq)]
pub(super) enum QuestionKind {
    Read(ReadOp),
    Prior(WriteOp),
}

#[derive(Debug)]
pub(super) enum Reply {
    Read(Response),
    Prior(Box<Result<Prior, CallError>>),
}

impl Answers {
    pub(super) fn new(dropped: CancellationToken, bytes_of_all: Arc<AtomicUsize>) -> Self {
        Self {
            list: Mutex::default(),
            since: clock::now(),
            dropped,
            complete: CancellationToken::new(),
            bytes: AtomicUsize::new(0),
            bytes_of_all,
        }
    }

    /// Returns a guard that marks the answers as complete when it goes out of scope.
    pub(super) fn completion(&self) -> DropGuard {
        self.complete.clone().drop_guard()
    }

    /// Waits until all answers are there, or can't be used any more.
    pub(super) async fn wait_until_complete(&self) {
        tokio::select! {
            biased;
            () = self.complete.cancelled() => {}
            () = self.dropped.cancelled() => {}
            () = tokio::time::sleep_until((self.since + AGE_LIMIT).into()) => {}
        }
    }

    pub(super) fn are_valid(&self) -> bool {
        !self.dropped.is_cancelled() && clock::since(self.since) < AGE_LIMIT
    }

    /// Keeps an answer, unless it is an error or too large.
    pub(super) fn keep(&self, question: Question, reply: Reply) {
        let size = question.size() + reply.size();
        if reply.is_certain() && self.bytes.load(Ordering::Relaxed) + size <= SIZE_LIMIT {
            self.bytes.fetch_add(size, Ordering::Relaxed);
            self.bytes_of_all.fetch_add(size, Ordering::Relaxed);
            let mut list = lock(&self.list);
            // Most steps ask one question or two, and there's a list for each step and host.
            list.reserve_exact(1);
            list.push_back((question, reply));
        }
    }

    /// Removes and returns the answer to a question. Earlier answers, which the step didn't ask for, are removed too.
    pub(super) fn take(&self, question: &Question) -> Option<Reply> {
        let mut list = lock(&self.list);
        let place = list.iter().position(|(asked, _)| asked == question).filter(|_| self.are_valid())?;
        list.drain(..=place).next_back().map(|(_, reply)| reply)
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.bytes_of_all.fetch_sub(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Question {
    /// Estimates the size in bytes.
    fn size(&self) -> usize {
        const SMALL: usize = 512;
        let length = |part: &TextPart| match part {
            TextPart::Plain(text) | TextPart::Secret(text) => text.len(),
        };
        SMALL
            + match &self.kind {
                QuestionKind::Prior(WriteOp::Files(FilesWrite { want: FileWant::File { content, .. }, .. })) => {
                    match content {
                        Content::Bytes(bytes) => bytes.0.len(),
                        Content::Text(text) => text.0.iter().map(length).sum(),
                        Content::CopyOf(_) => 0,
                    }
                }
                QuestionKind::Prior(WriteOp::Kube(_)) => 16 * SMALL,
                QuestionKind::Prior(_) | QuestionKind::Read(_) => 0,
            }
    }
}

impl Reply {
    /// True if the target has really answered. After any other error, the step asks again.
    fn is_certain(&self) -> bool {
        match self {
            Self::Read(response) => matches!(response, Ok(_) | Err(CallError::NotFound(_))),
            Self::Prior(prior) => prior.is_ok(),
        }
    }

    /// Estimates the size in bytes.
    fn size(&self) -> usize {
        const SMALL: usize = 256;
        SMALL
            + match self {
                Self::Read(Ok(Answer::Bytes(bytes))) => bytes.0.len(),
                Self::Read(Ok(Answer::Outputs(outputs))) => {
                    outputs.iter().map(|output| output.stdout.0.len() + output.stderr.0.len()).sum()
                }
                Self::Read(Ok(Answer::Entries(entries))) => entries.len() * SMALL,
                Self::Read(Ok(Answer::Object(_))) => 16 * SMALL,
                Self::Read(Ok(Answer::Objects(objects))) => objects.len() * 16 * SMALL,
                Self::Read(_) => 0,
                Self::Prior(prior) => match prior.as_ref() {
                    Ok(Prior::File(file)) => file.content.as_ref().map_or(0, |content| content.0.len()),
                    Ok(Prior::Object { .. }) => 32 * SMALL,
                    Ok(_) | Err(_) => 0,
                },
            }
    }
}
