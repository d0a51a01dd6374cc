//! What was asked ahead for one instance of a step, and what was answered.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use runbook_model::call::{
    Act, Answer, CallError, Content, FileKind, FileWant, FilesAct, FilesLook, Look, Prior, Response, SshAct, Stat,
    Target, TextPart,
};
use tokio_util::sync::CancellationToken;

use super::Moment;
use super::forecast::Kept;
use crate::clock;
use crate::shared::lock;

/// Bytes that are kept for one instance, about.
const KEPT: usize = 256 << 10;

/// What one instance will see.
pub(crate) struct Slot {
    /// Before its first question.
    pub(super) asked: Moment,
    pub(super) is_behind: bool,
    pub(super) since: Instant,
    seen: Mutex<VecDeque<(Question, Reply, Standing)>>,
    /// Files that are known to be no links.
    no_links: Mutex<Vec<(Target, String)>>,
    /// Once all is answered: the paths that the answers depend on, where they depend on nothing else.
    paths: OnceLock<Option<Vec<String>>>,
    /// Bytes that it holds.
    kept: AtomicUsize,
    kept_in_all: Arc<AtomicUsize>,
    /// All is as the step wants it.
    pub(crate) has_nothing_to_do: AtomicBool,
    forecast: Mutex<Option<Box<Kept>>>,
    /// Cancelled when nothing more comes.
    pub(super) done: CancellationToken,
}

/// What was asked: where, what, and within which granted path.
#[derive(Debug, PartialEq)]
pub(super) struct Question {
    pub(super) target: Target,
    pub(super) jail: Option<String>,
    pub(super) what: What,
}

#[derive(Debug, PartialEq)]
pub(super) enum What {
    Look(Look),
    Prior(Act),
}

#[derive(Debug, Clone)]
pub(super) enum Reply {
    Look(Response),
    Prior(Box<Result<Prior, CallError>>),
}

/// What an answer is worth when the changes are back that were on their way while it was asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// There were none, or it was given after them.
    Holds,
    /// They don't touch its path. It holds if it depends on nothing else.
    BesideChanges,
}

impl Slot {
    pub(super) fn new(asked: Moment, is_behind: bool, kept_in_all: Arc<AtomicUsize>) -> Self {
        Self {
            asked,
            is_behind,
            since: clock::now(),
            seen: Mutex::default(),
            no_links: Mutex::default(),
            paths: OnceLock::new(),
            kept: AtomicUsize::new(0),
            kept_in_all,
            has_nothing_to_do: AtomicBool::new(false),
            forecast: Mutex::default(),
            done: CancellationToken::new(),
        }
    }

    /// Takes room for so many bytes, if there is any.
    fn takes(&self, size: usize) -> bool {
        let fits = self.kept.load(Ordering::Relaxed) + size <= KEPT;
        if fits {
            self.kept.fetch_add(size, Ordering::Relaxed);
            self.kept_in_all.fetch_add(size, Ordering::Relaxed);
        }
        fits
    }

    pub(super) fn answers(&self) -> usize {
        lock(&self.seen).len()
    }

    /// Whether all that was asked is about commands without a guard, whose answer costs no round trip.
    pub(super) fn is_blind(&self) -> bool {
        let is_unguarded = |(question, ..): &(Question, Reply, Standing)| {
            matches!(question.what, What::Prior(Act::Ssh(SshAct::Run { done_when: None, .. })))
        };
        let seen = lock(&self.seen);
        !seen.is_empty() && seen.iter().all(is_unguarded)
    }

    /// Keeps what the step will do. `size`: bytes of its outputs. One with nothing to do needs its answers no more; a chain plans with those of
    /// others.
    pub(super) fn conclude(&self, forecast: Kept, size: usize) {
        let needs_answers = forecast.changes();
        if self.takes(size + if needs_answers { self.kept.load(Ordering::Relaxed) } else { 0 }) {
            if !needs_answers {
                *lock(&self.seen) = VecDeque::new();
            }
            *lock(&self.forecast) = Some(Box::new(forecast));
        }
    }

    pub(super) fn conclusion(&self) -> Option<Kept> {
        lock(&self.forecast).take().map(|forecast| *forecast)
    }

    pub(super) fn keep(&self, question: Question, reply: Reply, standing: Standing) {
        self.note_links(&question, &reply);
        if reply.is_answer() && self.takes(question.size() + reply.size()) {
            let mut seen = lock(&self.seen);
            // Most steps ask one thing or two, and there are as many slots as steps and hosts: no room for more.
            seen.reserve_exact(1);
            seen.push_back((question, reply, standing));
        }
    }

    /// Notes where an answer shows that there is no link at its path.
    pub(super) fn note_links(&self, question: &Question, reply: &Reply) {
        let is_no_link = reply.stat().is_some_and(|stat| stat.is_none_or(|stat| stat.kind != FileKind::Link));
        if let (true, Some(path)) = (is_no_link, question.path()) {
            lock(&self.no_links).push((question.target.clone(), path.to_owned()));
        }
    }

    /// All is answered. Drops what was asked beside changes and may depend on more than its path.
    pub(crate) fn close(&self) {
        let no_links = std::mem::take(&mut *lock(&self.no_links));
        // What is read through a link is the content of a file with another name.
        let only_path = |question: &Question, reply: &Reply| {
            let path = question.path()?;
            let is_no_link = || no_links.iter().any(|(target, known)| *target == question.target && known == path);
            (reply.stat().is_some() || is_no_link()).then(|| path.to_owned())
        };
        let mut seen = lock(&self.seen);
        seen.retain(|(question, reply, standing)| *standing == Standing::Holds || only_path(question, reply).is_some());
        self.paths.get_or_init(|| seen.iter().map(|(question, reply, _)| only_path(question, reply)).collect());
    }

    /// The paths that the answers depend on. None: they may depend on anything.
    pub(super) fn paths(&self) -> Option<&[String]> {
        self.paths.get()?.as_deref()
    }

    /// What was answered.
    pub(super) fn recall(&self, question: &Question) -> Option<Reply> {
        lock(&self.seen).iter().find(|(asked, ..)| asked == question).map(|(_, reply, _)| reply.clone())
    }

    /// Gives the answer away. Questions before it were not asked this time: those answers go.
    pub(super) fn adopt(&self, question: &Question) -> Option<Reply> {
        let mut seen = lock(&self.seen);
        let place = seen.iter().position(|(asked, ..)| asked == question)?;
        seen.drain(..=place).next_back().map(|(_, reply, _)| reply)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.kept_in_all.fetch_sub(self.kept.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Question {
    /// The path of the one file that it is about. None where it is about more: a listing, a tree that is to be removed, a command.
    pub(super) fn path(&self) -> Option<&str> {
        match &self.what {
            What::Look(Look::Files(FilesLook::List { .. }) | Look::Ssh(_) | Look::Kube(_)) => None,
            What::Look(Look::Files(look)) => Some(look.path()),
            What::Prior(Act::Files(FilesAct { path, want })) => match want {
                FileWant::File { .. } | FileWant::Directory { .. } | FileWant::Link { .. } => Some(path),
                FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => None,
            },
            What::Prior(Act::Ssh(_) | Act::Kube(_)) => None,
        }
    }

    /// Bytes of what may be large.
    fn size(&self) -> usize {
        const SMALL: usize = 512;
        SMALL
            + match &self.what {
                What::Prior(Act::Files(FilesAct { want: FileWant::File { content, .. }, .. })) => size_of(content),
                What::Prior(Act::Kube(_)) => 16 * SMALL,
                What::Prior(_) | What::Look(_) => 0,
            }
    }
}

impl Reply {
    /// What lies at the path itself, or that nothing does, where the answer tells that.
    fn stat(&self) -> Option<Option<&Stat>> {
        match self {
            Self::Look(Ok(Answer::Stat(stat))) => Some(stat.as_ref()),
            Self::Look(_) => None,
            Self::Prior(prior) => match prior.as_ref() {
                Ok(Prior::File(prior)) => Some(prior.stat.as_ref()),
                _ => None,
            },
        }
    }

    /// Whether somebody with authority said so: all else is asked again.
    fn is_answer(&self) -> bool {
        match self {
            Self::Look(response) => matches!(response, Ok(_) | Err(CallError::NotFound(_))),
            Self::Prior(prior) => prior.is_ok(),
        }
    }

    /// Bytes of what may be large.
    fn size(&self) -> usize {
        const SMALL: usize = 256;
        SMALL
            + match self {
                Self::Look(Ok(Answer::Bytes(bytes))) => bytes.0.len(),
                Self::Look(Ok(Answer::Outputs(outputs))) => {
                    outputs.iter().map(|output| output.stdout.0.len() + output.stderr.0.len()).sum()
                }
                Self::Look(Ok(Answer::Entries(entries))) => entries.len() * SMALL,
                Self::Look(Ok(Answer::Object(_))) => 16 * SMALL,
                Self::Look(Ok(Answer::Objects(objects))) => objects.len() * 16 * SMALL,
                Self::Look(_) => 0,
                Self::Prior(prior) => match prior.as_ref() {
                    Ok(Prior::File(file)) => file.content.as_ref().map_or(0, |content| content.0.len()),
                    Ok(Prior::Object { .. }) => 32 * SMALL,
                    Ok(Prior::PodFile { content, .. }) => content.as_ref().map_or(0, |content| content.0.len()),
                    Ok(Prior::None | Prior::DoneWhen(_) | Prior::Process { .. }) | Err(_) => 0,
                },
            }
    }
}

/// Bytes of a content, as far as it is here.
pub(crate) fn size_of(content: &Content) -> usize {
    match content {
        Content::Bytes(bytes) => bytes.0.len(),
        Content::Text(text) => text
            .0
            .iter()
            .map(|part| match part {
                TextPart::Plain(text) | TextPart::Secret(text) => text.len(),
            })
            .sum(),
        Content::CopyOf(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::call::SshLook;

    use super::*;

    #[test]
    fn what_is_kept_takes_no_more_room_than_it_needs() {
        let slot = Slot::new(Moment { disturbances: 0, touches: 0 }, false, Arc::default());
        for known in 1..=3 {
            let what = What::Look(Look::Ssh(SshLook::Facts));
            let question = Question { target: Target::Controller, jail: None, what };
            slot.keep(question, Reply::Look(Ok(Answer::Flag(true))), Standing::Holds);
            assert_eq!(lock(&slot.seen).capacity(), known);
        }
    }
}
