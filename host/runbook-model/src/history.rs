//! The history of a run, rebuilt from its journal for resume and undo: the outcome and calls of each step, and the
//! changes that are in effect or unfinished.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::call::{CallError, Change, Prior, Request, Response, Timing};
use crate::event::{
    Diff, Event, Instance, PluginPin, Receipt, Record, RunOutcome, Settlement, StepOutcome, StepSketch, Verb,
};
use crate::journal::{self, Cipher, ReadError};
use crate::state::{CallId, State};

/// Everything that the journal says about a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The state of the run after the last record.
    pub state: State,
    /// The number of records.
    pub records: u64,
    /// The name of the run.
    pub run: String,
    /// The SHA-256 of the runbook's file in the last session.
    pub sha256: String,
    /// The command of the last session.
    pub verb: Option<Verb>,
    /// The step or block that the last session was to undo. `None` means the whole run.
    pub step: Option<String>,
    /// The steps of the runbook in the last session.
    pub steps: Vec<StepSketch>,
    /// The plugins of the last session.
    pub plugins: Vec<PluginPin>,
    /// The runbook's inputs. Secrets appear by name.
    pub inputs: Value,
    /// The start of the run, in milliseconds since 1970.
    pub began_at: u64,
    /// The time of the last record, in milliseconds since 1970.
    pub last_at: u64,
    /// The history of each step instance.
    pub past: BTreeMap<Instance, InstanceHistory>,
    /// All sent and deferred changes, oldest first.
    pub stack: Vec<StackEntry>,
    /// The first value stored under each key. The map's key is the instance as a string, and the step's key.
    pub baselines: BTreeMap<(String, String), Value>,
    /// The states that were read around changes with an undo check.
    pub states: BTreeMap<CallId, crate::undo::StateDigests>,
    /// The facts that each host has reported, by host name.
    pub facts: BTreeMap<String, Map<String, Value>>,
    /// The steps that a person has approved.
    pub confirmed: BTreeSet<String>,
    /// The option that a person picked, by step.
    pub chosen: BTreeMap<String, String>,
    /// The receipts that were issued.
    pub receipts: Vec<(Instance, Receipt)>,
    /// The names and encrypted values of the secrets that the run has created. If a name repeats, its last value
    /// counts.
    pub secrets: Vec<(String, String)>,
    /// The instances that need a person, with the reasons.
    pub stuck: BTreeMap<Instance, StuckReason>,
    /// The outcome of the last `exec` or `resume` session. `None` if that session didn't finish, or a change was undone
    /// since.
    pub carried_out: Option<RunOutcome>,
    /// The number of the first record of each session.
    pub session_starts: Vec<u64>,
}

/// The reason why an instance needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckReason {
    /// The number of the call that is stuck, if it is a single call.
    pub call: Option<u32>,
    /// An explanation for the user.
    pub why: String,
    /// The instructions for the user.
    pub manual: Vec<String>,
}

/// The history of one step instance.
#[derive(Debug, Clone, Default)]
pub struct InstanceHistory {
    /// The number of attempts so far.
    pub attempts: u32,
    /// The highest call number that the instance has used.
    pub calls: u32,
    /// The start of the last attempt.
    pub started: Option<AttemptStart>,
    /// The calls and answers of the last attempt.
    pub call_log: CallLog,
    /// The end of the instance. `None` if it hasn't ended, has a change in doubt, or was undone.
    pub ended: Option<InstanceEnd>,
    /// True if an attempt before the last one changed something.
    pub changed_before: bool,
    /// The number of the record that reports the instance's latest undone change.
    pub taken_back: Option<u64>,
    changed: bool,
    /// The highest number of a call that undid one of the instance's changes.
    inverse: u32,
}

/// One recorded attempt of a step instance.
#[derive(Debug, Clone)]
pub struct RecordedAttempt {
    /// The step instance.
    pub instance: Instance,
    /// The history of the instance at the end of this attempt.
    pub past: InstanceHistory,
}

/// Returns all attempts of a run: first those that were retried or undone, in that order, then the last attempt of each
/// instance.
///
/// # Errors
///
/// The records are in an impossible order.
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

/// The start of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub struct AttemptStart {
    /// The number of calls that the instance had made before.
    pub calls: u32,
    /// The rendered inputs.
    pub inputs: Value,
    /// The machines of each role.
    pub roles: Vec<(String, Vec<String>)>,
    /// A keyed hash over everything that the attempt depends on.
    pub fingerprint: String,
    /// The start time, in milliseconds since 1970.
    pub at: u64,
}

/// The end of a step instance.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceEnd {
    /// The outcome of the instance.
    pub outcome: StepOutcome,
    /// The outputs of the instance.
    pub outputs: Value,
    /// The reason, if the instance didn't succeed.
    pub reason: Option<String>,
    /// The number of the `StepFinished` record.
    pub record: u64,
}

/// The calls of one attempt, by number.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CallLog(pub BTreeMap<u32, Box<RecordedCall>>);

/// A call and its result.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCall {
    /// The call and its target.
    pub request: Request,
    /// The time of the answer, in milliseconds since 1970.
    pub at: u64,
    /// The result of the call.
    pub what: CallResult,
}

/// The recorded result of a call.
#[derive(Debug, Clone, PartialEq)]
pub enum CallResult {
    /// A read was answered.
    Looked {
        /// The answer, with secrets redacted.
        response: Response,
        /// The encrypted answer, if `response` hides some of its values.
        kept: Option<String>,
    },
    /// The call was denied, with the reason that the plugin was given.
    Denied(String),
    /// A change wasn't needed, because the target was already in the wanted state.
    Unchanged,
    /// A change was deferred.
    Deferred,
    /// A change was sent and got this answer.
    Changed(Response),
    /// A change was sent, and its answer was lost.
    InDoubt,
}

impl CallLog {
    /// Returns the number of the last call, or 0 if there is none.
    pub fn last(&self) -> u32 {
        self.0.keys().next_back().copied().unwrap_or_default()
    }

    /// True if the log has a change whose answer was lost.
    pub fn is_in_doubt(&self) -> bool {
        self.0.values().any(|recorded| recorded.what == CallResult::InDoubt)
    }
}

/// A change that was sent or deferred.
#[derive(Debug, Clone)]
pub struct StackEntry {
    /// The step instance that made the call.
    pub instance: Instance,
    /// The number of the call.
    pub call: u32,
    /// The number of the `Intended` or `Deferred` record.
    pub record: u64,
    /// The change and its target.
    pub request: Request,
    /// The granted path that allowed the change.
    pub jail: Option<String>,
    /// An encrypted value. For a sent change it is the prior with file contents. For a deferred change it is the
    /// request, if `request` hides some of its values.
    pub kept: Option<String>,
    /// Tells a sent change from a deferred one.
    pub what: StackEntryKind,
}

/// The two kinds of stack entry.
#[derive(Debug, Clone)]
pub enum StackEntryKind {
    /// The change was sent to its target.
    Change(Box<SentChange>),
    /// The change was deferred. It may have been carried out or dropped since.
    Deferred,
}

/// A change that was sent to its target.
#[derive(Debug, Clone)]
pub struct SentChange {
    /// The state before the change, without file contents.
    pub prior: Prior,
    /// The difference that the change made.
    pub diff: Diff,
    /// The number of the instance's call that this change undid.
    pub undoes: Option<u32>,
    /// True if the change is part of an undo: it reverts a change that a step or a redo made.
    pub is_undo: bool,
    /// The answer. `None` while the change is in doubt.
    pub response: Option<Response>,
    /// A person's statement on a change in doubt: true if it was carried out.
    pub resolved: Option<bool>,
}

impl StackEntry {
    /// Returns the id of the entry's call.
    pub fn id(&self) -> CallId {
        (self.instance.clone(), self.call)
    }

    /// Returns the change in the entry's request.
    pub fn change(&self) -> Option<&Change> {
        match &self.request.call {
            crate::call::Call::Change(change) => Some(change),
            crate::call::Call::Read(_) | crate::call::Call::Note(_) => None,
        }
    }

    /// Returns the details of a sent change. `None` for a deferred one.
    pub fn made(&self) -> Option<&SentChange> {
        match &self.what {
            StackEntryKind::Change(made) => Some(made),
            StackEntryKind::Deferred => None,
        }
    }
}

impl History {
    /// Builds the history from the records of a run.
    ///
    /// # Errors
    ///
    /// The records are in an impossible order.
    pub fn of(records: impl IntoIterator<Item = Record>) -> Result<Self, ReadError> {
        Self::of_all(records.into_iter().map(Ok))
    }

    /// Builds the history from the text of a journal. Unlike [`journal::decode`] followed by [`Self::of`], this doesn't
    /// hold all records in memory at once.
    ///
    /// # Errors
    ///
    /// See [`journal::decode`].
    pub fn of_journal(text: &str) -> Result<Self, ReadError> {
        Self::of_journal_with(text, None)
    }

    /// Builds the history from the text of a journal, with the file contents that the cipher can decrypt. Resume and
    /// undo need those.
    ///
    /// # Errors
    ///
    /// See [`journal::decode`].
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

    /// Returns the session that wrote a record, counted from 1. A record that isn't written yet belongs to the next
    /// session.
    pub fn session_of(&self, record: u64) -> u32 {
        let begun = self.session_starts.iter().filter(|first| **first <= record).count();
        u32::try_from(begun + usize::from(record > self.records)).unwrap_or(u32::MAX)
    }

    /// Returns the history of an instance, if the journal mentions it.
    pub fn past(&self, instance: &Instance) -> Option<&InstanceHistory> {
        self.past.get(instance)
    }

    /// Returns the changes that are in effect or in doubt, newest first. If `undone` is false, these are the changes of
    /// steps; if true, the changes that an undo made.
    pub fn in_effect(&self, undone: bool) -> impl Iterator<Item = &StackEntry> {
        self.stack.iter().rev().filter(move |entry| {
            let made = entry.made().is_some_and(|made| made.is_undo == undone);
            made && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// True if a change that the instance's last attempt deferred to the end of its block is no longer pending. Such a
    /// change reverts a state that was meant to last only for the block.
    pub fn was_put_back(&self, instance: &Instance) -> bool {
        let first = self.past(instance).and_then(|past| past.started.as_ref()).map_or(0, |started| started.calls);
        let of_block = |entry: &&StackEntry| {
            let waits = entry.change().is_some_and(|change| change.effect.timing == Timing::BlockEnd);
            let is_last = entry.instance == *instance && entry.call > first;
            is_last && waits && matches!(entry.what, StackEntryKind::Deferred)
        };
        self.stack.iter().filter(of_block).any(|entry| !self.state.is_deferred(&entry.id()))
    }

    /// True if an interrupted undo has, or may have, undone part of the instance's last attempt. The target then isn't
    /// in the state that the attempt's records describe.
    pub fn is_partly_undone(&self, instance: &Instance) -> bool {
        let Some(past) = self.past(instance) else { return false };
        let Some(started) = past.started.as_ref().filter(|started| past.inverse > started.calls) else { return false };
        self.stack.iter().filter(|entry| entry.instance == *instance && entry.call > started.calls).any(|entry| {
            let is_inverse = entry.made().is_some_and(|made| made.undoes.is_some());
            is_inverse && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// True if the step has started and all of its instances have succeeded.
    pub fn ended_well(&self, step: &str) -> bool {
        let mut ends = self.past.iter().filter(|(instance, _)| instance.step == step).map(|(_, past)| &past.ended);
        let is_well = |ended: &Option<InstanceEnd>| ended.as_ref().is_some_and(|ended| ended.outcome.is_ok());
        ends.next().is_some_and(is_well) && ends.all(is_well)
    }

    /// True if the runbook was carried out successfully and nothing is left to do.
    pub fn is_complete(&self) -> bool {
        self.carried_out == Some(RunOutcome::Succeeded) && !self.state.holds_targets()
    }

    /// Returns the deferred changes that are still pending, newest first.
    pub fn waiting(&self) -> impl Iterator<Item = &StackEntry> {
        self.stack
            .iter()
            .rev()
            .filter(|entry| matches!(entry.what, StackEntryKind::Deferred) && self.state.is_deferred(&entry.id()))
    }

    /// Adds one record to the history.
    ///
    /// # Errors
    ///
    /// The record can't follow the earlier ones.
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
            // Only `exec` and `resume` count. A session that records a person's statement doesn't finish the runbook,
            // and a failed run continues after it.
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
                // The instance's work is no longer in effect, so a resume runs it again.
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
        // A deferred change is carried out later under the same number. The log keeps the answer that the plugin got,
        // which is "deferred".
        let waits = call_log.get(&call).is_some_and(|recorded| recorded.what == CallResult::Deferred);
        if !waits {
            // The call is being repeated after a crash. The later calls will be repeated too, if they are made at all.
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

    /// Forgets a change that was sent but not carried out. It may be sent again under the same number.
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

/// Returns the error with which a recorded denial is replayed.
pub fn denied(said: &str) -> CallError {
    CallError::Denied(said.to_owned())
}
