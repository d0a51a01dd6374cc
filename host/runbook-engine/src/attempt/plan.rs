//! Finds out what a step would do, without changing anything: in a plan, and before a person is asked.

use std::sync::{Arc, Mutex};

use runbook_model::call::{CallError, Target};
use runbook_model::event::StepOutcome;
use runbook_model::grant::can_change;
use runbook_model::manifest::{Action, Power};
use runbook_model::overlay::Overlay;
use runbook_traits::plugin::PluginError;
use serde_json::Value;

use crate::attempt::outcome::went_on_without;
use crate::attempt::{Finished, Outputs, Task};
use crate::broker::{Mode, Tally};
use crate::clock;
use crate::prefetch::{Role, Turn};
use crate::shared::lock;

/// Whether an action asks for more than to look, and these inputs don't say that it only does that.
pub(crate) fn may_change(action: &Action, inputs: &Value) -> bool {
    let looks = |power| {
        matches!(
            power,
            Power::SshObserve
                | Power::SshNet
                | Power::FilesRead
                | Power::ControllerRead
                | Power::KubeRead
                | Power::KubeLogs
                | Power::KubeExecObserve
        )
    };
    let only_looks = action.looks_if.iter().any(|(input, value)| inputs.get(input) == Some(value));
    !only_looks && !action.asks.iter().all(|ask| looks(ask.call))
}

/// An earlier step that has only been planned for one of this step's targets.
struct Pending {
    step: String,
    /// True if a target is a cluster or is yet to be created: a plan knows little of those.
    is_vague: bool,
    /// True if the earlier steps may change the answer of a command.
    may_fix_commands: bool,
}

impl Pending {
    fn of(overlay: &Overlay, targets: &[Target]) -> Option<Self> {
        let is_vague = |target: &Target| {
            overlay.creator(target).is_some() || (matches!(target, Target::Cluster(_)) && !overlay.is_untouched(target))
        };
        Some(Self {
            step: targets.iter().find_map(|target| overlay.pending(target))?.to_owned(),
            is_vague: targets.iter().any(is_vague),
            may_fix_commands: targets.iter().any(|target| overlay.may_fix_commands(target)),
        })
    }

    /// True if the error may be gone after the earlier steps. If the step got only answers that they don't affect, it stays.
    fn may_remove(&self, error: &CallError, tally: &Tally) -> bool {
        match error {
            _ if tally.refused => false,
            CallError::Denied(_) => false,
            CallError::Invalid(_) => tally.perhaps,
            _ => tally.perhaps || self.is_vague || (tally.has_opaque_answer && self.may_fix_commands),
        }
    }
}

impl Task<'_> {
    /// Finds the changes, makes none.
    pub(crate) async fn plan(&self, overlay: &Arc<Mutex<Overlay>>, turn: Arc<Turn>) -> Finished {
        let pending = Pending::of(&lock(overlay), &self.targets());
        let (finished, ends) = self.look_only(Role::AtTurn(turn), Mode::Plan(Arc::clone(overlay)), pending).await;
        if !ends {
            // Nobody knows what else it will do: what it may alter is unknown until then.
            let targets = if may_change(self.action, &self.inputs) { self.targets() } else { Vec::new() };
            lock(overlay).give_up(targets, &self.instance.step);
        }
        finished
    }

    /// Whether the step would change something now, for the question to a person. Leaves no trace.
    pub(crate) async fn is_due(&self) -> Finished {
        let overlay = Arc::new(Mutex::new(Overlay::default()));
        self.look_only(Role::default(), Mode::Check(overlay), None).await.0
    }

    /// How the step would end, and whether it asked for all that it would change: else it broke off at something that is not known yet.
    async fn look_only(&self, role: Role, mode: Mode, pending: Option<Pending>) -> (Finished, bool) {
        let deadline = clock::now() + self.timeout();
        let broker = self.broker(role, mode, deadline);
        let result = self.plugins.converge(self.call(&broker, deadline)).await;
        let result = match result {
            Ok(outputs) => broker.finish().await.1.map(|()| outputs).map_err(PluginError::Call),
            Err(error) => Err(error),
        };
        let tally = broker.tally();
        let result = match &tally.denied_change {
            Some(denied) => result.and_then(|_| Err(went_on_without(denied).into())),
            None => result,
        };
        let would_change = tally.planned.iter().any(|planned| !planned.perhaps);
        match result {
            Ok(outputs) => {
                let made =
                    self.secret_outputs().iter().any(|name| outputs.get(name).is_some_and(|value| !value.is_null()));
                let known = !made && !tally.perhaps && !tally.planned.iter().any(|planned| planned.process);
                // Of an action that can change something, the targets tell whether there is something left to ask about.
                let word = self.action.typed_unless.as_ref().is_some_and(|input| self.inputs[input].is_null())
                    && !can_change(self.action);
                // It went on without an answer, and asked for nothing. With the answer it may.
                let is_guess = tally.planned.is_empty()
                    && tally.perhaps
                    && !tally.settled
                    && may_change(self.action, &self.inputs);
                let outcome = match tally.planned.is_empty() {
                    true if word || is_guess => StepOutcome::MayChange,
                    true => StepOutcome::Unchanged,
                    false if would_change => StepOutcome::Changed,
                    false => StepOutcome::MayChange,
                };
                let outputs = if known { Outputs::Known(outputs) } else { Outputs::Unknown };
                let unseen = tally.unseen.map(|why| format!("unless it is so already: {why}"));
                let reason = tally.lacks.or(unseen).filter(|_| outcome == StepOutcome::MayChange);
                let reason = reason.or(tally.unknown.filter(|_| is_guess));
                let reason = reason.or_else(|| word.then(|| "only a person can tell, and is asked".to_owned()));
                (Finished { reason, ..Finished::of(outcome, outputs) }, !is_guess)
            }
            Err(PluginError::Call(CallError::Unknown(reason))) => {
                let outcome = if would_change { StepOutcome::Changed } else { StepOutcome::MayChange };
                let reason = Some(tally.lacks.unwrap_or(reason));
                (Finished { reason, ..Finished::of(outcome, Outputs::Unknown) }, false)
            }
            Err(error) => match (&error, pending) {
                // What fails on a target that is not ready yet, may be well when its time has come.
                (PluginError::Call(call), Some(pending)) if pending.may_remove(call, &tally) => {
                    let reason = format!("cannot be looked at before {} ({error})", pending.step);
                    (Finished::without_outputs(StepOutcome::MayChange, reason), false)
                }
                _ => (self.failed(error, &tally.denied), true),
            },
        }
    }
}
