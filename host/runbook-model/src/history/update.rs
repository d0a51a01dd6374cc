//! Updates a [`History`] with each record of the journal.

use super::{
    AttemptStart, CallLog, CallResult, History, InstanceEnd, InstanceHistory, RecordedCall, SentChange, StackEntry,
    StackEntryKind, StuckReason,
};
use crate::call::{Request, Response};
use crate::event::{Event, Instance, Record, Settlement, Verb};
use crate::state::TransitionError;

impl History {
    /// Adds one record to the history.
    ///
    /// # Errors
    ///
    /// The record can't follow the earlier ones.
    pub fn read(&mut self, record: Record) -> Result<(), TransitionError> {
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
                    self.exec_outcome = None;
                }
            }
            // Only `exec` and `resume` count. A session that records a person's statement doesn't finish the runbook,
            // and a failed run continues after it.
            Event::RunFinished { outcome, .. } if matches!(self.verb, Some(Verb::Exec | Verb::Resume)) => {
                self.exec_outcome = Some(outcome);
            }
            Event::Stuck { instance, call, why, manual } => {
                self.stuck.insert(instance, StuckReason { call, why, manual });
            }
            Event::Exited { block, .. } => {
                self.stuck.remove(&Instance { step: block, host: None, item: None });
            }
            Event::StepStarted { instance, attempt, calls, inputs, roles, fingerprint, ahead: _ } => {
                self.stuck.remove(&instance);
                let past = self.instances.entry(instance).or_default();
                past.changed_before |= past.changed;
                past.attempts = attempt;
                past.started = Some(AttemptStart { calls, inputs, roles, fingerprint, at });
                past.call_log = CallLog::default();
                past.ended = None;
            }
            Event::StepFinished { instance, outcome, outputs, reason, .. } => {
                let past = self.instances.entry(instance).or_default();
                if !past.call_log.is_in_doubt() {
                    past.ended = Some(InstanceEnd { outcome, outputs, reason, record: seq });
                }
            }
            Event::Looked { instance, call, request, response, kept, .. } => {
                self.log_call(&instance, call, request, at, CallResult::Read { response, kept });
            }
            Event::Denied { instance, call, request, reason } => {
                let message = reason.strip_prefix("denied: ").map_or_else(|| reason.clone(), str::to_owned);
                self.log_call(&instance, call, request, at, CallResult::Denied(message));
            }
            Event::Unchanged { instance, call, request } => {
                self.log_call(&instance, call, request, at, CallResult::Unchanged);
            }
            Event::Deferred { instance, call, request, jail, kept } => {
                self.log_call(&instance, call, request.clone(), at, CallResult::Deferred);
                self.stack.push(StackEntry {
                    instance,
                    call,
                    record: seq,
                    request,
                    jail,
                    kept,
                    kind: StackEntryKind::Deferred,
                });
            }
            Event::Intended { instance, call, request, prior, diff, jail, undoes, kept } => {
                self.not_done.remove(&instance);
                if undoes.is_none() {
                    self.log_call(&instance, call, request.clone(), at, CallResult::InDoubt);
                }
                let past = self.note_call_number(&instance, call);
                if undoes.is_some() {
                    past.last_undo_call = past.last_undo_call.max(call);
                }
                let is_undo =
                    undoes.is_some_and(|call| !self.sent_mut(&instance, call).is_some_and(|sent| sent.is_undo));
                let sent = SentChange { prior, diff, undoes, is_undo, response: None, resolved: None };
                let kind = StackEntryKind::Change(Box::new(sent));
                self.stack.push(StackEntry { instance, call, record: seq, request, jail, kept, kind });
            }
            Event::Changed { instance, call, response, .. } => self.record_response(&instance, call, at, response),
            Event::Resolved { instance, call, done: true, .. } => {
                self.stuck.remove(&instance);
                if let Some(sent) = self.sent_mut(&instance, call) {
                    sent.resolved = Some(true);
                }
            }
            Event::Resolved { instance, call, done: false, .. } => {
                let entry = self.stack.iter().rfind(|it| it.instance == instance && it.call == call);
                self.not_done.extend(entry.map(|it| (instance.clone(), it.clone())));
                self.stuck.remove(&instance);
                self.forget_change(&instance, call);
            }
            Event::Settled { instance, call, finding: Settlement::NotDone | Settlement::Again, .. } => {
                self.stuck.remove(&instance);
                self.forget_change(&instance, call);
            }
            Event::TakenBack { instance, .. } => {
                self.stuck.remove(&instance);
                self.exec_outcome = None;
                // The instance's work is no longer in effect, so a resume runs it again.
                let past = self.instances.entry(instance).or_default();
                past.last_undo_record = Some(seq);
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
                self.instances.entry(instance).or_default().call_log = CallLog::default();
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

    fn note_call_number(&mut self, instance: &Instance, call: u32) -> &mut InstanceHistory {
        let past = self.instances.entry(instance.clone()).or_default();
        past.calls = past.calls.max(call);
        past
    }

    fn log_call(&mut self, instance: &Instance, call: u32, request: Request, at: u64, result: CallResult) {
        let call_log = &mut self.note_call_number(instance, call).call_log.0;
        // A deferred change is carried out later under the same number. The log keeps the answer that the plugin got,
        // which is "deferred".
        let is_deferred = call_log.get(&call).is_some_and(|recorded| recorded.result == CallResult::Deferred);
        if !is_deferred {
            // The call is being repeated after a crash. The later calls will be repeated too, if they are made at all.
            if call_log.contains_key(&call) {
                call_log.retain(|known, _| *known < call);
            }
            call_log.insert(call, Box::new(RecordedCall { request, at, result }));
        }
    }

    fn record_response(&mut self, instance: &Instance, call: u32, at: u64, response: Response) {
        let past = self.instances.entry(instance.clone()).or_default();
        past.changed |= crate::state::may_have_changed(&response);
        if let Some(recorded) = past.call_log.0.get_mut(&call)
            && recorded.result == CallResult::InDoubt
        {
            recorded.at = at;
            recorded.result = CallResult::Changed(response.clone());
        }
        if let Some(sent) = self.sent_mut(instance, call) {
            sent.response = Some(response);
        }
    }

    /// Forgets a change that was sent but not carried out. It may be sent again under the same number.
    fn forget_change(&mut self, instance: &Instance, call: u32) {
        let is_this_change =
            |entry: &StackEntry| entry.sent().is_some() && entry.call == call && entry.instance == *instance;
        if let Some(index) = self.stack.iter().rposition(is_this_change) {
            self.stack.remove(index);
        }
        let call_log = &mut self.instances.entry(instance.clone()).or_default().call_log.0;
        if call_log.get(&call).is_some_and(|recorded| recorded.result == CallResult::InDoubt) {
            call_log.remove(&call);
        }
    }

    fn sent_mut(&mut self, instance: &Instance, call: u32) -> Option<&mut SentChange> {
        self.stack.iter_mut().rev().find_map(|entry| match &mut entry.kind {
            StackEntryKind::Change(sent) if entry.call == call && entry.instance == *instance => Some(sent.as_mut()),
            StackEntryKind::Change(_) | StackEntryKind::Deferred => None,
        })
    }
}
