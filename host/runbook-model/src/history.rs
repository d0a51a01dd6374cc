//! What a journal tells of a run, for those who go on with it: what each step came to, what its plugin asked and was answered, what
//! is in effect and what is still open.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::call::{CallError, Change, Prior, Request, Response, Timing};
use crate::event::{
    Diff, Event, Instance, PluginPin, Receipt, Record, RunOutcome, Settlement, StepOutcome, StepSketch, Verb,
};
use crate::journal::{self, Cipher, ReadError};
use crate::state::{CallId, State};

/// A run, as its journal tells it.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Where it is.
    pub state: State,
    /// How many records there are.
    pub records: u64,
    /// Its name.
    pub run: String,
    /// SHA-256 of the runbook's file in the last session.
    pub sha256: String,
    /// What the last session was for.
    pub verb: Option<Verb>,
    /// The step or block that it was to undo; none: the whole run.
    pub step: Option<String>,
    /// The steps of the runbook in the last session.
    pub steps: Vec<StepSketch>,
    /// The plugins of the last session.
    pub plugins: Vec<PluginPin>,
    /// The inputs; secrets by name.
    pub inputs: Value,
    /// When it began, in milliseconds since 1970.
    pub began_at: u64,
    /// When its last record was written, in milliseconds since 1970.
    pub last_at: u64,
    /// What each instance did.
    pub past: BTreeMap<Instance, InstanceHistory>,
    /// Changes and deferred changes in the order in which they came.
    pub stack: Vec<StackEntry>,
    /// The first value under each key, by instance as text.
    pub baselines: BTreeMap<(String, String), Value>,
    /// The states that were read around changes with an undo check.
    pub states: BTreeMap<CallId, crate::undo::StateDigests>,
    /// What hosts said of themselves, by name.
    pub facts: BTreeMap<String, Map<String, Value>>,
    /// Steps that a person agreed to.
    pub confirmed: BTreeSet<String>,
    /// What a person picked for a step.
    pub chosen: BTreeMap<String, String>,
    /// Proofs that were issued.
    pub receipts: Vec<(Instance, Receipt)>,
    /// The secrets that it has made, by name, each with its value as it was sealed; the last value of a name is the one that counts.
    pub secrets: Vec<(String, String)>,
    /// Where a person is needed.
    pub stuck: BTreeMap<Instance, StuckReason>,
    /// How the last session ended that carried the runbook out; none where it did not, or where something was taken back since.
    pub carried_out: Option<RunOutcome>,
    /// The number of the first record of each session.
    pub session_starts: Vec<u64>,
}

/// Why a person is needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckReason {
    /// For which call.
    pub call: Option<u32>,
    /// Why.
    pub why: String,
    /// What to do by hand.
    pub manual: Vec<String>,
}

/// What one instance of a step did.
#[derive(Debug, Clone, Default)]
pub struct InstanceHistory {
    /// Attempts so far.
    pub attempts: u32,
    /// The highest number that a call of it has.
    pub calls: u32,
    /// How its last attempt began.
    pub started: Option<AttemptStart>,
    /// What was asked and answered in its last attempt.
    pub call_log: CallLog,
    /// How it ended. None where it did not, where a change of it is in doubt, and where what it did was taken back.
    pub ended: Option<InstanceEnd>,
    /// Something is in effect that it did in an attempt before the last one.
    pub changed_before: bool,
    /// The record that tells of the last change of it that was taken back.
    pub taken_back: Option<u64>,
    changed: bool,
    /// The highest number that a call has by which an undo took something of it back.
    inverse: u32,
}

/// One attempt of an instance, as it was recorded.
#[derive(Debug, Clone)]
pub struct RecordedAttempt {
    /// Of which instance.
    pub instance: Instance,
    /// What it did.
    pub past: InstanceHistory,
}

/// All attempts of a run, in the order in which they ended, with those that did not end at the end.
///
/// # Errors
///
/// The records cannot follow each other.
pub fn attempts(records: impl IntoIterator<Item = Record>) -> Result<Vec<RecordedAttempt>, String> {
    let (mut history, mut attempts) = (History::default(), Vec::new());
    let take = |history: &History, attempts: &mut Vec<RecordedAttempt>, instance: &Instance| {
        if let Some(past) = history.past(instance).filter(|past| past.started.is_some()) {
            attempts.push(RecordedAttempt { instance: instance.clone(), past: past.clone() });
        }
    };
    for record in records {
        if let Event::StepStarted { instance, .. } | Event::TakenBack { instance, .. } = &record.event {
            take(&history, &mut attempts, instance);
        }
        history.read(record)?;
    }
    for instance in history.past.keys() {
        take(&history, &mut attempts, instance);
    }
    Ok(attempts)
}

/// How an attempt began.
#[derive(Debug, Clone, PartialEq)]
pub struct AttemptStart {
    /// How many calls the instance had made before.
    pub calls: u32,
    /// Its inputs.
    pub inputs: Value,
    /// The machines, by role.
    pub roles: Vec<(String, Vec<String>)>,
    /// Keyed hash over all that it depends on.
    pub fingerprint: String,
    /// When, in milliseconds since 1970.
    pub at: u64,
}

/// How an instance ended.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceEnd {
    /// In a word.
    pub outcome: StepOutcome,
    /// Its outputs.
    pub outputs: Value,
    /// Why, where it did not end well.
    pub reason: Option<String>,
    /// Number of the record that says so.
    pub record: u64,
}

/// Calls of one attempt, by their number.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallLog(pub BTreeMap<u32, Box<RecordedCall>>);

/// A call, and what became of it.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCall {
    /// What was asked.
    pub request: Request,
    /// When it was answered, in milliseconds since 1970.
    pub at: u64,
    /// What became of it.
    pub what: CallResult,
}

/// What became of a call.
#[derive(Debug, Clone, PartialEq)]
pub enum CallResult {
    /// An observation.
    Looked {
        /// Its answer.
        response: Response,
        /// The same sealed, where its values are hidden.
        kept: Option<String>,
    },
    /// It was not granted; why, as the guest was told.
    Denied(String),
    /// A change that was so already.
    Unchanged,
    /// A change that waits for its time.
    Deferred,
    /// A change: its answer.
    Changed(Response),
    /// A change whose answer was lost.
    InDoubt,
}

impl CallLog {
    /// The number of the last call in it; 0 where there is none.
    pub fn last(&self) -> u32 {
        self.0.keys().next_back().copied().unwrap_or_default()
    }

    /// Whether it ends in a change whose answer was lost.
    pub fn is_in_doubt(&self) -> bool {
        self.0.values().any(|recorded| recorded.what == CallResult::InDoubt)
    }
}

/// A change, or one that waits for its time.
#[derive(Debug, Clone)]
pub struct StackEntry {
    /// By which instance.
    pub instance: Instance,
    /// The number of its call.
    pub call: u32,
    /// Number of the record that says so.
    pub record: u64,
    /// What was done, or will be.
    pub request: Request,
    /// The granted path that let it pass.
    pub jail: Option<String>,
    /// Sealed: what was there before a change, with contents; the request of a change that waits, where its values are hidden.
    pub kept: Option<String>,
    /// What it is.
    pub what: StackEntryKind,
}

/// What an entry is.
#[derive(Debug, Clone)]
pub enum StackEntryKind {
    /// A change that left the process.
    Change(Box<SentChange>),
    /// A change that waits for its time, or waited.
    Deferred,
}

/// A change that left the process.
#[derive(Debug, Clone)]
pub struct SentChange {
    /// What was there before, without contents.
    pub prior: Prior,
    /// What it altered.
    pub diff: Diff,
    /// The call of the instance that it took back.
    pub undoes: Option<u32>,
    /// Whether it is a step of an undo: takes back what a step made, or what an undo of an undo did.
    pub is_undo: bool,
    /// Its answer; none while it is in doubt.
    pub response: Option<Response>,
    /// What a person said: whether it is done.
    pub resolved: Option<bool>,
}

impl StackEntry {
    /// Its call.
    pub fn id(&self) -> CallId {
        (self.instance.clone(), self.call)
    }

    /// The change.
    pub fn change(&self) -> Option<&Change> {
        match &self.request.call {
            crate::call::Call::Change(change) => Some(change),
            crate::call::Call::Read(_) | crate::call::Call::Note(_) => None,
        }
    }

    /// What was made, where something was.
    pub fn made(&self) -> Option<&SentChange> {
        match &self.what {
            StackEntryKind::Change(made) => Some(made),
            StackEntryKind::Deferred => None,
        }
    }
}

impl History {
    /// Reads the records of a run.
    ///
    /// # Errors
    ///
    /// Events in an order that cannot be.
    pub fn of(records: impl IntoIterator<Item = Record>) -> Result<Self, ReadError> {
        Self::of_all(records.into_iter().map(Ok))
    }

    /// Reads a journal. The same as [`journal::decode`] and then [`Self::of`], but not all records are there at once.
    ///
    /// # Errors
    ///
    /// As [`journal::decode`].
    pub fn of_journal(text: &str) -> Result<Self, ReadError> {
        Self::of_journal_with(text, None)
    }

    /// Reads a journal, with the contents of files as far as the cipher can decrypt them. Resume and undo need those.
    ///
    /// # Errors
    ///
    /// As [`journal::decode`].
    pub fn of_journal_with(text: &str, cipher: Option<&dyn Cipher>) -> Result<Self, ReadError> {
        Self::of_all(journal::records(text, cipher))
    }

    fn of_all(records: impl Iterator<Item = Result<Record, ReadError>>) -> Result<Self, ReadError> {
        let mut history = Self::default();
        for record in records {
            let record = record?;
            let seq = record.seq;
            history.read(record).map_err(|why| ReadError::Illegal { seq, why })?;
        }
        Ok(history)
    }

    /// Returns the session that wrote a record, counted from 1. A record that isn't there yet belongs to the next session.
    pub fn session_of(&self, record: u64) -> u32 {
        let begun = self.session_starts.iter().filter(|first| **first <= record).count();
        u32::try_from(begun + usize::from(record > self.records)).unwrap_or(u32::MAX)
    }

    /// What an instance did, where it did something.
    pub fn past(&self, instance: &Instance) -> Option<&InstanceHistory> {
        self.past.get(instance)
    }

    /// Changes in effect that were made by steps, and those in doubt; the last one first. `undone`: instead of them the changes by
    /// which an undo took others back.
    pub fn in_effect(&self, undone: bool) -> impl Iterator<Item = &StackEntry> {
        self.stack.iter().rev().filter(move |entry| {
            let made = entry.made().is_some_and(|made| made.is_undo == undone);
            made && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// Whether a state that this instance left for the time of its block was put back.
    pub fn was_put_back(&self, instance: &Instance) -> bool {
        let first = self.past(instance).and_then(|past| past.started.as_ref()).map_or(0, |started| started.calls);
        let of_block = |entry: &&StackEntry| {
            let waits = entry.change().is_some_and(|change| change.effect.timing == Timing::BlockEnd);
            let is_last = entry.instance == *instance && entry.call > first;
            is_last && waits && matches!(entry.what, StackEntryKind::Deferred)
        };
        self.stack.iter().filter(of_block).any(|entry| !self.state.is_deferred(&entry.id()))
    }

    /// Whether an undo that broke off has taken something of the last attempt of an instance back, or may have: then the attempt has not
    /// left what the journal says.
    pub fn is_partly_undone(&self, instance: &Instance) -> bool {
        let Some(past) = self.past(instance) else { return false };
        let Some(started) = past.started.as_ref().filter(|started| past.inverse > started.calls) else { return false };
        self.stack.iter().filter(|entry| entry.instance == *instance && entry.call > started.calls).any(|entry| {
            let is_inverse = entry.made().is_some_and(|made| made.undoes.is_some());
            is_inverse && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// Whether a step was begun, and all of its instances ended well.
    pub fn ended_well(&self, step: &str) -> bool {
        let mut ends = self.past.iter().filter(|(instance, _)| instance.step == step).map(|(_, past)| &past.ended);
        let is_well = |ended: &Option<InstanceEnd>| ended.as_ref().is_some_and(|ended| ended.outcome.is_ok());
        ends.next().is_some_and(is_well) && ends.all(is_well)
    }

    /// Whether the runbook was carried out, and nothing of it is left to do.
    pub fn is_complete(&self) -> bool {
        self.carried_out == Some(RunOutcome::Succeeded) && !self.state.holds_targets()
    }

    /// Changes that still wait for their time, the last one first.
    pub fn waiting(&self) -> impl Iterator<Item = &StackEntry> {
        self.stack
            .iter()
            .rev()
            .filter(|entry| matches!(entry.what, StackEntryKind::Deferred) && self.state.is_deferred(&entry.id()))
    }

    /// Takes one record in.
    ///
    /// # Errors
    ///
    /// Why it cannot follow.
    pub fn read(&mut self, record: Record) -> Result<(), String> {
        self.state = std::mem::take(&mut self.state).next(&record.event)?;
        let Record { seq, at, event } = record;
        (self.records, self.last_at) = (seq, at);
        if matches!(event, Event::RunStarted { .. } | Event::Reopened { .. }) {
            self.session_starts.push(seq);
        }
        match event {
            Event::RunStarted { run, sha256, steps, plugins, inputs, verb, .. } => {
                (self.run, self.sha256, self.steps) = (run, sha256, steps);
                (self.plugins, self.inputs, self.verb) = (plugins, inputs, Some(verb));
                self.began_at = at;
            }
            Event::Reopened { sha256, steps, plugins, verb, step, .. } => {
                (self.sha256, self.steps, self.plugins, self.verb) = (sha256, steps, plugins, Some(verb));
                self.step = step;
                if verb == Verb::Resume {
                    self.carried_out = None;
                }
            }
            // What a person did or said is no end of the runbook, and a failed one goes on after it.
            Event::RunFinished { outcome, .. } if matches!(self.verb, Some(Verb::Exec | Verb::Resume)) => {
                self.carried_out = Some(outcome);
            }
            Event::Stuck { instance, call, why, manual } => {
                self.stuck.insert(instance, StuckReason { call, why, manual });
            }
            Event::Exited { block, .. } => {
                self.stuck.remove(&Instance { step: block, host: None, item: None });
            }
            Event::StepStarted { instance, attempt, calls, inputs, roles, fingerprint, ahead: _ } => {
                self.stuck.remove(&instance);
                let past = self.past.entry(instance).or_default();
                past.changed_before |= past.changed;
                past.attempts = attempt;
                past.started = Some(AttemptStart { calls, inputs, roles, fingerprint, at });
                past.call_log = CallLog::default();
                past.ended = None;
            }
            Event::StepFinished { instance, outcome, outputs, reason, .. } => {
                let past = self.past.entry(instance).or_default();
                if !past.call_log.is_in_doubt() {
                    past.ended = Some(InstanceEnd { outcome, outputs, reason, record: seq });
                }
            }
            Event::Looked { instance, call, request, response, kept, .. } => {
                self.heard(&instance, call, request, at, CallResult::Looked { response, kept });
            }
            Event::Denied { instance, call, request, reason } => {
                let said = reason.strip_prefix("denied: ").map_or_else(|| reason.clone(), str::to_owned);
                self.heard(&instance, call, request, at, CallResult::Denied(said));
            }
            Event::Unchanged { instance, call, request } => {
                self.heard(&instance, call, request, at, CallResult::Unchanged);
            }
            Event::Deferred { instance, call, request, jail, kept } => {
                self.heard(&instance, call, request.clone(), at, CallResult::Deferred);
                self.stack.push(StackEntry {
                    instance,
                    call,
                    record: seq,
                    request,
                    jail,
                    kept,
                    what: StackEntryKind::Deferred,
                });
            }
            Event::Intended { instance, call, request, prior, diff, jail, undoes, kept } => {
                if undoes.is_none() {
                    self.heard(&instance, call, request.clone(), at, CallResult::InDoubt);
                }
                let past = self.numbered(&instance, call);
                if undoes.is_some() {
                    past.inverse = past.inverse.max(call);
                }
                let is_undo = undoes.is_some_and(|call| !self.made(&instance, call).is_some_and(|made| made.is_undo));
                let made = SentChange { prior, diff, undoes, is_undo, response: None, resolved: None };
                let what = StackEntryKind::Change(Box::new(made));
                self.stack.push(StackEntry { instance, call, record: seq, request, jail, kept, what });
            }
            Event::Changed { instance, call, response, .. } => self.came_back(&instance, call, at, response),
            Event::Resolved { instance, call, done: true, .. } => {
                self.stuck.remove(&instance);
                if let Some(made) = self.made(&instance, call) {
                    made.resolved = Some(true);
                }
            }
            Event::Resolved { instance, call, done: false, .. }
            | Event::Settled { instance, call, finding: Settlement::NotDone | Settlement::Again, .. } => {
                self.stuck.remove(&instance);
                self.never_was(&instance, call);
            }
            Event::TakenBack { instance, .. } => {
                self.stuck.remove(&instance);
                self.carried_out = None;
                // What it did is not there any more: a resume does it again.
                let past = self.past.entry(instance).or_default();
                past.taken_back = Some(seq);
                past.ended = None;
                past.started = None;
                past.call_log = CallLog::default();
            }
            Event::Baseline { instance, key, value } => {
                self.baselines.entry((instance.to_string(), key)).or_insert(value);
            }
            Event::StateRead { instance, call, after, digest } => {
                self.states.entry((instance, call)).or_default().record(after, digest);
            }
            Event::HostFacts { host, facts } => self.facts.entry(host).or_default().extend(facts),
            Event::Confirmed { step, approved: true, chosen, .. } => {
                if let Some(chosen) = chosen {
                    self.chosen.insert(step.clone(), chosen);
                }
                self.confirmed.insert(step);
            }
            Event::Receipt { instance, receipt } => self.receipts.push((instance, receipt)),
            Event::Secret { name, kept, .. } => self.secrets.push((name, kept)),
            Event::Diverged { instance, .. } => {
                self.past.entry(instance).or_default().call_log = CallLog::default();
            }
            Event::Confirmed { .. }
            | Event::Abandoned { .. }
            | Event::Kept { .. }
            | Event::Verifying { .. }
            | Event::Lost { .. }
            | Event::Settled { finding: Settlement::Done | Settlement::Unclear, .. }
            | Event::Lapsed { .. }
            | Event::Left { .. }
            | Event::TakingBack { .. }
            | Event::Overridden { .. }
            | Event::UndoNote { .. }
            | Event::Entered { .. }
            | Event::ByHand { .. }
            | Event::Drilled { .. }
            | Event::TookOver { .. }
            | Event::Planned { .. }
            | Event::Log { .. }
            | Event::Progress { .. }
            | Event::Retrying { .. }
            | Event::Checked { .. }
            | Event::Verified { .. }
            | Event::RunFinished { .. }
            | Event::Unknown => {}
        }
        Ok(())
    }

    fn numbered(&mut self, instance: &Instance, call: u32) -> &mut InstanceHistory {
        let past = self.past.entry(instance.clone()).or_default();
        past.calls = past.calls.max(call);
        past
    }

    fn heard(&mut self, instance: &Instance, call: u32, request: Request, at: u64, what: CallResult) {
        let call_log = &mut self.numbered(instance, call).call_log.0;
        // What was deferred is asked once and carried out later, under the same number: the guest heard that it waits.
        let waits = call_log.get(&call).is_some_and(|recorded| recorded.what == CallResult::Deferred);
        if !waits {
            // After a crash it is asked again, and whatever came after it is, too, if at all.
            if call_log.contains_key(&call) {
                call_log.retain(|known, _| *known < call);
            }
            call_log.insert(call, Box::new(RecordedCall { request, at, what }));
        }
    }

    fn came_back(&mut self, instance: &Instance, call: u32, at: u64, response: Response) {
        let past = self.past.entry(instance.clone()).or_default();
        past.changed |= crate::state::may_have_changed(&response);
        if let Some(recorded) = past.call_log.0.get_mut(&call)
            && recorded.what == CallResult::InDoubt
        {
            recorded.at = at;
            recorded.what = CallResult::Changed(response.clone());
        }
        if let Some(made) = self.made(instance, call) {
            made.response = Some(response);
        }
    }

    /// Forgets a change that left the process and was not carried out: it may be intended again under the same number.
    fn never_was(&mut self, instance: &Instance, call: u32) {
        let is_it = |entry: &StackEntry| entry.made().is_some() && entry.call == call && entry.instance == *instance;
        if let Some(place) = self.stack.iter().rposition(is_it) {
            self.stack.remove(place);
        }
        let call_log = &mut self.past.entry(instance.clone()).or_default().call_log.0;
        if call_log.get(&call).is_some_and(|recorded| recorded.what == CallResult::InDoubt) {
            call_log.remove(&call);
        }
    }

    fn made(&mut self, instance: &Instance, call: u32) -> Option<&mut SentChange> {
        self.stack.iter_mut().rev().find_map(|entry| match &mut entry.what {
            StackEntryKind::Change(made) if entry.call == call && entry.instance == *instance => Some(made.as_mut()),
            StackEntryKind::Change(_) | StackEntryKind::Deferred => None,
        })
    }
}

/// What a call that was denied answers.
pub fn denied(said: &str) -> CallError {
    CallError::Denied(said.to_owned())
}
