//! Answers calls from the journal: what an attempt asked before it broke off, it asks again, and hears the same.
//!
//! The calls of an instance are numbered, and a guest makes them one after the other, so a call is the same one where number and
//! request are the same. What comes after the last one in the journal is asked of the world.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use runbook_model::call::{Call, Change, Command, Note, Prior, ReadOp, Request, SshRead, SshWrite, WriteOp};
use runbook_model::event::Instance;
use runbook_model::history::{
    CallLog, CallResult, History, InstanceHistory, RecordedCall, SentChange, StackEntry, StackEntryKind,
};
use runbook_model::journal;
use runbook_model::redact::Redactor;
use runbook_model::words;

use crate::resume::Moves;
use crate::shared::lock;
use crate::vault::Vault;

/// The part of an attempt that the journal knows.
pub(crate) struct Replay {
    call_log: CallLog,
    first: u32,
    began_at: u64,
    last: u32,
    doubts: BTreeMap<u32, Doubt>,
    /// Changes that were deferred and have had their time, and whether they changed something.
    carried: BTreeMap<u32, bool>,
    diverged: Mutex<Option<(u32, String)>>,
    /// For a whole recording that is compared with another plugin: how many of its calls were asked. Then nothing is asked of the world,
    /// and messages may come and go.
    compared: Option<AtomicUsize>,
    moves: Moves,
}

/// A change whose answer was lost.
#[derive(Debug, Clone)]
pub(crate) struct Doubt {
    /// Number of its intent in the journal.
    pub(crate) record: u64,
    /// What was there before it.
    pub(crate) prior: Prior,
    /// A person said that it is done.
    pub(crate) is_done: bool,
}

/// What the journal says to a call.
pub(crate) enum Replayed {
    /// Nothing: it is asked of the world.
    Live,
    /// This.
    Heard(Box<RecordedCall>),
    /// A word to the run, which was said already.
    Said,
    /// Something else was asked at this place.
    Diverged(String),
}

impl Doubt {
    pub(crate) fn of(entry: &StackEntry, made: &SentChange, vault: &Vault) -> Self {
        // Without the key, what the journal says in plain has to do.
        let prior = entry.kept.as_ref().and_then(|kept| vault.recall(kept).ok());
        Self {
            record: entry.record,
            prior: prior.unwrap_or_else(|| made.prior.clone()),
            is_done: made.resolved == Some(true),
        }
    }
}

impl Replay {
    /// What the journal knows of the last attempt of an instance that did not come to its end. None: there is none.
    ///
    /// What it only looked at after its last change may be another by now, and is asked again: who edits a file would write back what it was.
    pub(crate) fn of(history: &History, instance: &Instance, vault: &Vault) -> Option<Self> {
        let past = history.past(instance).filter(|past| past.ended.is_none() && past.started.is_some())?;
        if history.is_partly_undone(instance) {
            return None;
        }
        let (first, began_at) = past.started.as_ref().map_or((0, 0), |started| (started.calls, started.at));
        let own = || history.stack.iter().filter(|entry| entry.instance == *instance && entry.call > first);
        let mut doubts = BTreeMap::new();
        let mut carried = BTreeMap::new();
        for entry in own() {
            let id = entry.id();
            match &entry.what {
                StackEntryKind::Change(made) if history.state.is_in_doubt(&id) => {
                    doubts.insert(entry.call, Doubt::of(entry, made, vault));
                }
                StackEntryKind::Change(_) => {}
                StackEntryKind::Deferred if !history.state.is_deferred(&id) => {
                    carried.insert(entry.call, history.state.is_in_effect(&id));
                }
                StackEntryKind::Deferred => {}
            }
        }
        let call_log = unsealed(past, vault);
        Some(Self {
            first,
            began_at,
            last: last_change(&call_log),
            call_log,
            doubts,
            carried,
            diverged: Mutex::default(),
            compared: None,
            moves: Moves::default(),
        })
    }

    /// Adapts the recording to paths on the controller that have moved since.
    pub(crate) fn after(mut self, moves: &Moves) -> Self {
        for recorded in self.call_log.0.values_mut() {
            if let CallResult::Looked { response, .. } = &mut recorded.what {
                moves.update(response);
            }
        }
        Self { moves: moves.clone(), ..self }
    }

    /// True if the request is the recorded one, apart from paths that have moved.
    fn has_moved(&self, recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
        journal::cleaned(request, redactor).is_some_and(|clean| self.moves.is_same(&recorded.request, &clean))
    }

    /// A recorded attempt that a plugin is compared with.
    pub(crate) fn compared(past: &InstanceHistory, vault: &Vault) -> Self {
        let (first, began_at) = past.started.as_ref().map_or((0, 0), |started| (started.calls, started.at));
        let call_log = unsealed(past, vault);
        Self {
            first,
            began_at,
            last: call_log.last(),
            call_log,
            doubts: BTreeMap::new(),
            carried: BTreeMap::new(),
            diverged: Mutex::default(),
            compared: Some(AtomicUsize::new(0)),
            moves: Moves::default(),
        }
    }

    /// The call of a compared recording that would be next.
    pub(crate) fn next(&self) -> Option<&RecordedCall> {
        self.call_log.0.values().nth(self.compared.as_ref()?.load(Ordering::Relaxed)).map(Box::as_ref)
    }

    /// How many calls of a compared recording were asked.
    pub(crate) fn asked(&self) -> usize {
        self.compared.as_ref().map_or(0, |asked| asked.load(Ordering::Relaxed))
    }

    fn compare(&self, asked: &AtomicUsize, call: u32, request: &Request, redactor: &Redactor) -> Replayed {
        match (self.next(), &request.call) {
            (
                _,
                Call::Note(
                    Note::Log { .. }
                    | Note::Progress { .. }
                    | Note::Pause { .. }
                    | Note::Receipt { .. }
                    | Note::Proof { .. }
                    | Note::ByHand { .. },
                ),
            ) => Replayed::Said,
            (_, Call::Note(Note::Baseline { .. })) => Replayed::Live,
            (Some(recorded), _) if is_same(recorded, request, redactor) => {
                asked.fetch_add(1, Ordering::Relaxed);
                match recorded.what {
                    // Its answer was never heard: there the recording ends.
                    CallResult::InDoubt => self.diverge(call, request, None),
                    _ => Replayed::Heard(Box::new(recorded.clone())),
                }
            }
            (recorded, _) => self.diverge(call, request, recorded),
        }
    }

    fn diverge(&self, call: u32, request: &Request, recorded: Option<&RecordedCall>) -> Replayed {
        let asked = recorded.map_or("nothing".to_owned(), |recorded| words::request(&recorded.request));
        let mut now = words::request(request);
        if now == asked {
            now.push_str(", with other details");
        }
        let why = format!("call {call} asks: {now}; before, it asked: {asked}");
        *lock(&self.diverged) = Some((call, why.clone()));
        Replayed::Diverged(why)
    }

    /// What it says to this call.
    pub(crate) fn answer(&self, call: u32, request: &Request, redactor: &Redactor) -> Replayed {
        if let Some((_, why)) = lock(&self.diverged).as_ref() {
            return Replayed::Diverged(why.clone());
        }
        if let Some(asked) = &self.compared {
            return self.compare(asked, call, request, redactor);
        }
        if call > self.last {
            return Replayed::Live;
        }
        match (self.call_log.0.get(&call).map(Box::as_ref), &request.call) {
            (Some(recorded), _)
                if is_same(recorded, request, redactor)
                    || is_alike(recorded, request, redactor)
                    || self.has_moved(recorded, request, redactor) =>
            {
                Replayed::Heard(Box::new(recorded.clone()))
            }
            (None, Call::Note(Note::Log { .. } | Note::Progress { .. } | Note::Pause { .. })) => Replayed::Said,
            // The values of earlier sessions are known.
            (
                None,
                Call::Note(Note::Baseline { .. } | Note::Receipt { .. } | Note::Proof { .. } | Note::ByHand { .. }),
            ) => Replayed::Live,
            (recorded, _) => self.diverge(call, request, recorded),
        }
    }

    /// Where something else was asked, if it was: the call, and what.
    pub(crate) fn diverged(&self) -> Option<(u32, String)> {
        lock(&self.diverged).clone()
    }

    /// The change in doubt under this number.
    pub(crate) fn doubt(&self, call: u32) -> Option<Doubt> {
        self.doubts.get(&call).cloned()
    }

    /// Whether a change that was deferred has had its time, and then whether it changed something.
    pub(crate) fn carried(&self, call: u32) -> Option<bool> {
        self.carried.get(&call).copied()
    }

    /// How many calls the instance had made before the attempt.
    pub(crate) fn first(&self) -> u32 {
        self.first
    }

    /// When the attempt began, in milliseconds since 1970.
    pub(crate) fn began_at(&self) -> u64 {
        self.began_at
    }
}

/// The number of the last call that changed something, or is to; 0 where there is none.
fn last_change(call_log: &CallLog) -> u32 {
    let is_change =
        |what: &CallResult| matches!(what, CallResult::Deferred | CallResult::Changed(_) | CallResult::InDoubt);
    call_log.0.iter().rev().find(|(_, recorded)| is_change(&recorded.what)).map_or(0, |(call, _)| *call)
}

/// The journal has requests without secrets.
fn is_same(recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
    recorded.request == *request || journal::cleaned(request, redactor).as_ref() == Some(&recorded.request)
}

/// Whether the same commands are asked for, with other details. A step has the same inputs as before, or it is not answered from the
/// journal at all: so these are of another version of its plugin, which must not run again what has run.
fn is_alike(recorded: &RecordedCall, request: &Request, redactor: &Redactor) -> bool {
    let clean = journal::cleaned(request, redactor);
    let request = clean.as_ref().unwrap_or(request);
    recorded.request.target == request.target
        && commands(&recorded.request.call).is_some_and(|(before, changed)| {
            commands(&request.call).is_some_and(|(now, changes)| {
                changed == changes && now.iter().map(|it| &it.argv).eq(before.iter().map(|it| &it.argv))
            })
        })
}

/// The commands of a call, and whether they change something.
fn commands(call: &Call) -> Option<(&[Command], bool)> {
    match call {
        Call::Change(Change { op: WriteOp::Ssh(SshWrite::Run { pipeline, .. }), .. }) => Some((pipeline, true)),
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => Some((commands, false)),
        _ => None,
    }
}

/// The calls of an attempt, with the answers that the journal hides.
fn unsealed(past: &InstanceHistory, vault: &Vault) -> CallLog {
    let mut call_log = past.call_log.clone();
    for recorded in call_log.0.values_mut() {
        if let CallResult::Looked { response, kept } = &mut recorded.what
            && let Some(seen) = kept.take().and_then(|kept| vault.recall(&kept).ok())
        {
            *response = seen;
        }
    }
    call_log
}
