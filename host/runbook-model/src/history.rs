//! The history of a run, rebuilt from its journal for resume and undo: the outcome and calls of each step, and the
//! changes that are in effect or unfinished.

mod calls;
mod instance;
mod stack;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::call::Timing;
use crate::event::{Event, Instance, PluginPin, Receipt, Record, RunOutcome, StepSketch, Verb};
use crate::journal::{self, Cipher, ReadError};
use crate::state::{CallId, State, TransitionError};

pub use calls::{CallLog, CallResult, RecordedCall, denied};
pub use instance::{AttemptStart, InstanceEnd, InstanceHistory, StuckReason};
pub use stack::{SentChange, StackEntry, StackEntryKind};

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
    pub instances: BTreeMap<Instance, InstanceHistory>,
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
    /// The change of an instance that a person has declared not done, until the instance sends another.
    pub not_done: BTreeMap<Instance, StackEntry>,
    /// The instances that need a person, with the reasons.
    pub stuck: BTreeMap<Instance, StuckReason>,
    /// The outcome of the last `exec` or `resume` session. `None` if that session didn't finish, or a change was undone
    /// since.
    pub exec_outcome: Option<RunOutcome>,
    /// The number of the first record of each session.
    pub session_starts: Vec<u64>,
}

/// One recorded attempt of a step instance.
#[derive(Debug, Clone)]
pub struct RecordedAttempt {
    /// The step instance.
    pub instance: Instance,
    /// The history of the instance at the end of this attempt.
    pub history: InstanceHistory,
}

/// Returns all attempts of a run: first those that were retried or undone, in that order, then the last attempt of each
/// instance.
///
/// # Errors
///
/// The records are in an impossible order.
pub fn attempts(records: impl IntoIterator<Item = Record>) -> Result<Vec<RecordedAttempt>, TransitionError> {
    let (mut history, mut attempts) = (History::default(), Vec::new());
    let take = |history: &History, attempts: &mut Vec<RecordedAttempt>, instance: &Instance| {
        if let Some(past) = history.instance(instance).filter(|past| past.started.is_some()) {
            attempts.push(RecordedAttempt { instance: instance.clone(), history: past.clone() });
        }
    };

    for record in records {
        if let Event::StepStarted { instance, .. } | Event::TakenBack { instance, .. } = &record.event {
            take(&history, &mut attempts, instance);
        }
        history.read(record)?;
    }

    for instance in history.instances.keys() {
        take(&history, &mut attempts, instance);
    }
    Ok(attempts)
}

impl History {
    /// Builds the history from the records of a run.
    ///
    /// # Errors
    ///
    /// The records are in an impossible order.
    pub fn of(records: impl IntoIterator<Item = Record>) -> Result<Self, ReadError> {
        Self::of_results(records.into_iter().map(Ok))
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
        Self::of_results(journal::records(text, cipher))
    }

    fn of_results(records: impl Iterator<Item = Result<Record, ReadError>>) -> Result<Self, ReadError> {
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
    pub fn instance(&self, instance: &Instance) -> Option<&InstanceHistory> {
        self.instances.get(instance)
    }

    /// Returns the changes that are in effect or in doubt, newest first. If `undone` is false, these are the changes of
    /// steps; if true, the changes that an undo made.
    pub fn in_effect(&self, undone: bool) -> impl Iterator<Item = &StackEntry> {
        self.stack.iter().rev().filter(move |entry| {
            let sent = entry.sent().is_some_and(|sent| sent.is_undo == undone);
            sent && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// True if a change that the instance's last attempt deferred to the end of its block is no longer pending. Such a
    /// change reverts a state that was meant to last only for the block.
    pub fn was_reverted_at_block_end(&self, instance: &Instance) -> bool {
        let first = self.instance(instance).and_then(|past| past.started.as_ref()).map_or(0, |started| started.calls);
        let of_block = |entry: &&StackEntry| {
            let is_deferred = entry.change().is_some_and(|change| change.effect.timing == Timing::BlockEnd);
            let is_last = entry.instance == *instance && entry.call > first;
            is_last && is_deferred && matches!(entry.kind, StackEntryKind::Deferred)
        };
        self.stack.iter().filter(of_block).any(|entry| !self.state.is_deferred(&entry.id()))
    }

    /// True if an interrupted undo has, or may have, undone part of the instance's last attempt. The target then isn't
    /// in the state that the attempt's records describe.
    pub fn is_partly_undone(&self, instance: &Instance) -> bool {
        let Some(past) = self.instance(instance) else { return false };
        let Some(started) = past.started.as_ref().filter(|started| past.last_undo_call > started.calls) else {
            return false;
        };
        self.stack.iter().filter(|entry| entry.instance == *instance && entry.call > started.calls).any(|entry| {
            let is_inverse = entry.sent().is_some_and(|sent| sent.undoes.is_some());
            is_inverse && (self.state.is_in_effect(&entry.id()) || self.state.is_in_doubt(&entry.id()))
        })
    }

    /// True if the step has started and all of its instances have succeeded.
    pub fn has_succeeded(&self, step: &str) -> bool {
        let mut ends = self.instances.iter().filter(|(instance, _)| instance.step == step).map(|(_, past)| &past.ended);
        let is_ok = |ended: &Option<InstanceEnd>| ended.as_ref().is_some_and(|ended| ended.outcome.is_ok());
        ends.next().is_some_and(is_ok) && ends.all(is_ok)
    }

    /// True if the runbook was carried out successfully and nothing is left to do.
    pub fn is_complete(&self) -> bool {
        self.exec_outcome == Some(RunOutcome::Succeeded) && !self.state.holds_targets()
    }

    /// Returns the deferred changes that are still pending, newest first.
    pub fn pending_deferred(&self) -> impl Iterator<Item = &StackEntry> {
        self.stack
            .iter()
            .rev()
            .filter(|entry| matches!(entry.kind, StackEntryKind::Deferred) && self.state.is_deferred(&entry.id()))
    }
}
