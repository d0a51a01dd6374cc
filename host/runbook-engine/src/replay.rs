//! Answers the calls of an interrupted attempt from the journal, so that a resumed run does nothing twice.
//!
//! The plugin starts again from the beginning. Its calls are numbered and sequential, so a call with the same number
//! and request as a recorded one gets the recorded answer. Calls after the last recorded change go to the backend.

mod moves;
mod wording;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use runbook_model::call::{Call, Change, Command, Note, Prior, ReadOp, Request, SshRead, SshWrite, WriteOp};
use runbook_model::event::Instance;
use runbook_model::history::{
    CallLog, CallResult, History, InstanceHistory, RecordedCall, SentChange, StackEntry, StackEntryKind,
};
use runbook_model::redact::Redactor;
use runbook_model::{journal, words};

use crate::sync::lock;
use crate::vault::Vault;

pub use moves::Location;
pub(crate) use moves::{PathMoves, replace_in_strings};

/// The recorded part of an attempt.
pub(crate) struct Replay {
    call_log: CallLog,
    /// The number of calls that the instance had made before this attempt.
    calls_before: u32,
    began_at: u64,
    /// The number of the last call that is answered from the journal.
    last: u32,
    doubts: BTreeMap<u32, Doubt>,
    /// The deferred changes that no longer wait, each with whether it changed something.
    finished_deferred: BTreeMap<u32, bool>,
    divergence: Mutex<Option<Divergence>>,
    /// Set when a whole recording is compared with a plugin: the number of recorded calls that the plugin has made.
    /// No call reaches a backend then, and log messages may differ.
    compared: Option<AtomicUsize>,
    moves: PathMoves,
}

/// The first call that differs from the recording.
#[derive(Debug, Clone)]
pub(crate) struct Divergence {
    pub(crate) call: u32,
    /// The new and the recorded request, for people.
    pub(crate) why: String,
}

/// A change whose answer was lost.
#[derive(Debug, Clone)]
pub(crate) struct Doubt {
    /// The number of its `Intended` record.
    pub(crate) record: u64,
    /// The state before the change.
    pub(crate) prior: Prior,
    /// True if the user has said with `runbook resolve` that the change was made.
    pub(crate) is_resolved_as_done: bool,
}

/// The journal's answer to a call.
pub(crate) enum Replayed {
    /// The call isn't recorded, so it's carried out.
    NotRecorded,
    /// The call is recorded with this result.
    Recorded(Box<RecordedCall>),
    /// The call is a message or a pause that has been handled before.
    Ignored,
    /// Another call is recorded under this number.
    Diverged(String),
}

impl Doubt {
    pub(crate) fn of(entry: &StackEntry, sent: &SentChange, vault: &Vault) -> Self {
        // Without the key, the part of the old state that the journal has in plain text must do.
        let prior = entry.kept.as_ref().and_then(|kept| vault.load(kept).ok());
        Self {
            record: entry.record,
            prior: prior.unwrap_or_else(|| sent.prior.clone()),
            is_resolved_as_done: sent.resolved == Some(true),
        }
    }
}

impl Replay {
    /// Returns the recorded part of an instance's last attempt, if that attempt was interrupted.
    ///
    /// Reads after the last change are made again, since their answers may be outdated. Otherwise, a plugin that edits
    /// a file would write back an old version.
    pub(crate) fn of(history: &History, instance: &Instance, vault: &Vault) -> Option<Self> {
        let past = history.instance(instance).filter(|past| past.ended.is_none() && past.started.is_some())?;
        if history.is_partly_undone(instance) {
            return None;
        }

        let mut replay = Self::of_attempt(past, vault);
        replay.last = last_change(&replay.call_log);
        let calls_before = replay.calls_before;
        for entry in history.stack.iter().filter(|entry| entry.instance == *instance && entry.call > calls_before) {
            let id = entry.id();
            match &entry.kind {
                StackEntryKind::Change(sent) if history.state.is_in_doubt(&id) => {
                    replay.doubts.insert(entry.call, Doubt::of(entry, sent, vault));
                }
                StackEntryKind::Deferred if !history.state.is_deferred(&id) => {
                    replay.finished_deferred.insert(entry.call, history.state.is_in_effect(&id));
                }
                StackEntryKind::Change(_) | StackEntryKind::Deferred => {}
            }
        }
        Some(replay)
    }

    /// Returns a whole recorded attempt, to compare a plugin with.
    pub(crate) fn for_comparison(past: &InstanceHistory, vault: &Vault) -> Self {
        Self { compared: Some(AtomicUsize::new(0)), ..Self::of_attempt(past, vault) }
    }

    fn of_attempt(past: &InstanceHistory, vault: &Vault) -> Self {
        let (calls_before, began_at) = past.started.as_ref().map_or((0, 0), |started| (started.calls, started.at));
        let call_log = decrypted_calls(past, vault);
        Self {
            calls_before,
            began_at,
            last: call_log.last(),
            call_log,
            doubts: BTreeMap::new(),
            finished_deferred: BTreeMap::new(),
            divergence: Mutex::default(),
            compared: None,
            moves: PathMoves::default(),
        }
    }

    /// Adapts the recording to paths on the controller that have moved since.
    pub(crate) fn with_moves(mut self, moves: &PathMoves) -> Self {
        for recorded in self.call_log.0.values_mut() {
            if let CallResult::Read { response, .. } = &mut recorded.result {
                moves.update(response);
            }
        }
        Self { moves: moves.clone(), ..self }
    }

    /// Looks up a call. After the first divergence, every call is refused.
    pub(crate) fn answer(&self, call: u32, request: &Request, redactor: &Redactor) -> Replayed {
        if let Some(divergence) = self.divergence() {
            return Replayed::Diverged(divergence.why);
        }
        if let Some(matched) = &self.compared {
            return self.compare(matched, call, request, redactor);
        }
        if call > self.last {
            return Replayed::NotRecorded;
        }

        match (self.call_log.0.get(&call).map(Box::as_ref), &request.call) {
            (Some(recorded), _)
                if is_same(recorded, request, redactor)
                    || has_same_commands(recorded, request, redactor)
                    || self.has_moved(recorded, request, redactor) =>
            {
                Replayed::Recorded(Box::new(recorded.clone()))
            }
            (None, Call::Note(Note::Log { .. } | Note::Progress { .. } | Note::Pause { .. })) => Replayed::Ignored,
            // These are safe to repeat: the session knows the baselines and receipts of earlier ones.
            (
                None,
                Call::Note(Note::Baseline { .. } | Note::Receipt { .. } | Note::Proof { .. } | Note::ByHand { .. }),
            ) => Replayed::NotRecorded,
            (recorded, _) => self.diverge(call, request, recorded),
        }
    }

    /// Returns the first call that differed from the recording.
    pub(crate) fn divergence(&self) -> Option<Divergence> {
        lock(&self.divergence).clone()
    }

    /// Returns the change in doubt with this call number.
    pub(crate) fn doubt(&self, call: u32) -> Option<Doubt> {
        self.doubts.get(&call).cloned()
    }

    /// For a deferred change that no longer waits, returns whether it changed something.
    pub(crate) fn finished_deferred(&self, call: u32) -> Option<bool> {
        self.finished_deferred.get(&call).copied()
    }

    /// Returns the number of calls that the instance had made before this attempt.
    pub(crate) fn calls_before(&self) -> u32 {
        self.calls_before
    }

    /// Returns the start of the attempt, in milliseconds since 1970.
    pub(crate) fn began_at(&self) -> u64 {
        self.began_at
    }

    /// In a comparison, returns the recorded call that the plugin should make next.
    pub(crate) fn next_expected(&self) -> Option<&RecordedCall> {
        self.call_log.0.values().nth(self.compared.as_ref()?.load(Ordering::Relaxed)).map(Box::as_ref)
    }

    /// In a comparison, returns the number of recorded calls that the plugin has made.
    pub(crate) fn matched(&self) -> usize {
        self.compared.as_ref().map_or(0, |matched| matched.load(Ordering::Relaxed))
    }

    fn compare(&self, matched: &AtomicUsize, call: u32, request: &Request, redactor: &Redactor) -> Replayed {
        match (self.next_expected(), &request.call) {
            (_, Call::Note(Note::Baseline { .. })) => Replayed::NotRecorded,
            (_, Call::Note(_)) => Replayed::Ignored,
            (Some(recorded), _) if is_same(recorded, request, redactor) => {
                matched.fetch_add(1, Ordering::Relaxed);
                match recorded.result {
                    // The answer to this change was lost, so the recording ends here.
                    CallResult::InDoubt => self.diverge(call, request, None),
                    _ => Replayed::Recorded(Box::new(recorded.clone())),
                }
            }
            (recorded, _) => self.diverge(call, request, recorded),
        }
    }

    /// True if the request is the recorded one, apart from paths that have moved.
    fn has_moved(&self, recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
        let clean = journal::redacted(request, redactor).map(wording::removed);
        clean.is_some_and(|clean| self.moves.is_same(&wording::removed(recorded.request.clone()), &clean))
    }

    fn diverge(&self, call: u32, request: &Request, recorded: Option<&RecordedCall>) -> Replayed {
        let before = recorded.map_or("nothing".to_owned(), |recorded| words::request(&recorded.request));
        let mut now = words::request(request);
        if now == before {
            now.push_str(", with other details");
        }

        let why = format!("call {call} asks: {now}; before, it asked: {before}");
        *lock(&self.divergence) = Some(Divergence { call, why: why.clone() });
        Replayed::Diverged(why)
    }
}

/// Returns the number of the last call that made or deferred a change, or 0.
fn last_change(call_log: &CallLog) -> u32 {
    let is_change =
        |what: &CallResult| matches!(what, CallResult::Deferred | CallResult::Changed(_) | CallResult::InDoubt);
    call_log.0.iter().rev().find(|(_, recorded)| is_change(&recorded.result)).map_or(0, |(call, _)| *call)
}

/// True if the request is the recorded one, apart from its wording. The journal has requests without their secrets.
fn is_same(recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
    let matches = |clean: Request| wording::removed(clean) == wording::removed(recorded.request.clone());
    recorded.request == *request || journal::redacted(request, redactor).is_some_and(matches)
}

/// True if the request has the recorded commands, with other details such as environment or timeout.
///
/// A step is only replayed if its inputs are the same. So the difference comes from another version of its plugin,
/// which must not run a command again that has already run.
fn has_same_commands(recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
    let clean = journal::redacted(request, redactor);
    let request = clean.as_ref().unwrap_or(request);
    match (commands(&recorded.request.call), commands(&request.call)) {
        (Some((before, was_change)), Some((now, is_change))) => {
            recorded.request.target == request.target
                && was_change == is_change
                && now.iter().map(|it| &it.argv).eq(before.iter().map(|it| &it.argv))
        }
        _ => false,
    }
}

/// Returns the commands of a call, and whether the call is a change.
fn commands(call: &Call) -> Option<(&[Command], bool)> {
    match call {
        Call::Change(Change { op: WriteOp::Ssh(SshWrite::Run { pipeline, .. }), .. }) => Some((pipeline, true)),
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => Some((commands, false)),
        _ => None,
    }
}

/// Returns the calls of an attempt, with the answers decrypted that the journal hides.
fn decrypted_calls(past: &InstanceHistory, vault: &Vault) -> CallLog {
    let mut call_log = past.call_log.clone();
    for recorded in call_log.0.values_mut() {
        if let CallResult::Read { response, kept } = &mut recorded.result
            && let Some(decrypted) = kept.take().and_then(|kept| vault.load(&kept).ok())
        {
            *response = decrypted;
        }
    }
    call_log
}
