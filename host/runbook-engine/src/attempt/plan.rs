//! What a step would do, found out by looking alone: in a plan, ahead of its turn, and before a person is asked.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use runbook_model::call::CallError;
use runbook_model::event::StepOutcome;
use runbook_model::grant::can_change;
use runbook_model::manifest::{Action, Power};
use runbook_model::overlay::Overlay;
use serde_json::Value;

use crate::ahead::{Foreseen, Lookout, Slot};
use crate::attempt::outcome::went_on_without;
use crate::attempt::{Finished, Outputs, Task};
use crate::backend::Backend;
use crate::broker::Mode;
use crate::clock;
use crate::plugin::PluginError;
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

/// Whether what fails in a plan may be well when its time has come. `perhaps`: an answer was unknown.
fn may_pass(error: &CallError, perhaps: bool) -> bool {
    match error {
        CallError::Denied(_) => false,
        CallError::Invalid(_) => perhaps,
        _ => true,
    }
}

impl Task<'_> {
    /// The world, as far as it is not known ahead.
    pub(super) async fn foreseen(&self) -> Arc<dyn Backend> {
        let world = Arc::clone(&self.shared.backend);
        match self.shared.prefetch.take(&self.instance).await {
            Some(slot) => Arc::new(Foreseen { world, foresight: Arc::clone(&self.shared.prefetch), slot }),
            None => world,
        }
    }

    /// Looks at what the step will look at when its time has come. `is_plan`: it will be planned then, after what others have planned.
    pub(crate) async fn foresee(&self, slot: Arc<Slot>, is_plan: bool) {
        let foresight = Arc::clone(&self.shared.prefetch);
        let world = Arc::clone(&self.shared.backend);
        let (seen, secrets) = (Arc::clone(&slot), self.shared.secrets.all());
        let world: Arc<dyn Backend> = Arc::new(Lookout { world, foresight, slot });
        let deadline = clock::now() + self.timeout();
        let overlay = Arc::new(Mutex::new(Overlay::default()));
        let road = self.broker(Arc::clone(&world), Mode::Check(overlay), deadline);
        let result = self.plugins.converge(self.call(&road, deadline)).await;
        let finished = road.finish().await.1;
        let tally = road.tally();
        let is_well = result.is_ok() && finished.is_ok() && tally.planned.is_empty() && !tally.perhaps;
        seen.has_nothing_to_do.store(is_well, Ordering::Relaxed);
        if is_well && self.action.verifies {
            let road = self.broker(world, Mode::Check(Arc::default()), deadline);
            // What it finds wrong, it finds again when the step runs.
            let _ = self.plugins.verify(self.call(&road, deadline)).await;
        }
        seen.close();
        if let (Ok(outputs), true) = (result, finished.is_ok() && !is_plan) {
            self.keep_forecast(&seen, &road, secrets, outputs);
        }
    }

    /// Finds the changes, makes none.
    pub(crate) async fn plan(&self, overlay: &Arc<Mutex<Overlay>>) -> Finished {
        let pending = self.targets().iter().find_map(|target| lock(overlay).pending(target).map(str::to_owned));
        let world = self.foreseen().await;
        let (finished, ends) = self.look_only(world, Mode::Plan(Arc::clone(overlay)), pending).await;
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
        self.look_only(Arc::clone(&self.shared.backend), Mode::Check(overlay), None).await.0
    }

    /// How the step would end, and whether it asked for all that it would change: else it broke off at something that is not known yet.
    /// `pending`: an earlier step that has only been planned for one of its targets.
    async fn look_only(&self, world: Arc<dyn Backend>, mode: Mode, pending: Option<String>) -> (Finished, bool) {
        let deadline = clock::now() + self.timeout();
        let road = self.broker(world, mode, deadline);
        let result = self.plugins.converge(self.call(&road, deadline)).await;
        let result = match result {
            Ok(outputs) => road.finish().await.1.map(|()| outputs).map_err(PluginError::Call),
            Err(error) => Err(error),
        };
        let tally = road.tally();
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
                (PluginError::Call(call), Some(step)) if !tally.refused && may_pass(call, tally.perhaps) => {
                    let reason = format!("cannot be looked at before {step} ({error})");
                    (Finished::without_outputs(StepOutcome::MayChange, reason), false)
                }
                _ => (self.failed(error, &tally.denied), true),
            },
        }
    }
}
