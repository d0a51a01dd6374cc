//! Checks that a step has done its job: nothing is left to change, and the plugin's own `verify` finds no problem.

use std::time::Instant;

use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_traits::plugin::PluginError;

use super::{AttemptError, AttemptState, Task};
use crate::broker::StepBroker;
use crate::caller::Mode;
use crate::clock;
use crate::prefetch::CallTiming;
use crate::replay::Replay;

impl Task<'_> {
    /// Calls `converge` again after a change, as a check. It must find nothing left to do.
    pub(super) async fn check_convergence(&self, timing: CallTiming) -> Result<(), PluginError> {
        let deadline = clock::now() + self.timeout();
        let broker = self.broker(timing, Mode::check(), deadline);
        let converged = self.plugins.converge(self.plugin_call(&broker, deadline)).await;

        let planned = broker.result().planned;
        let has_repeating = planned.iter().any(|change| change.repeats);
        let mut left: Vec<String> =
            planned.into_iter().filter(|it| !it.repeats && !it.is_uncertain).map(|it| it.summary).collect();
        match converged {
            Ok(_) => {}
            // A check can't see past a change that runs every time, such as a command without a guard.
            Err(PluginError::Call(CallError::Unknown(_))) if has_repeating => {}
            Err(error) => left.push(format!("the check afterwards failed: {error}")),
        }

        self.record(Event::Checked { instance: self.instance.clone(), left: left.clone() }).await?;
        if left.is_empty() {
            return Ok(());
        }
        Err(CallError::Failed(format!(
            "the step ran, but a second check still finds something to do: {}",
            left.join("; ")
        ))
        .into())
    }

    /// Calls the plugin's `verify`. `converge_broker` is the broker of the `converge` before it.
    ///
    /// This also runs if nothing has changed, since an earlier run may have failed here. It then only reads: a proof
    /// that needs a change, such as a pod that pulls an image, was given when the step changed something.
    pub(super) async fn verify(
        &self,
        state: &mut AttemptState,
        converge_broker: &StepBroker,
        deadline: Instant,
    ) -> Result<(), AttemptError> {
        if !self.action.verifies {
            return Ok(());
        }
        let broker = if state.has_changed {
            self.record(Event::Verifying { instance: self.instance.clone() }).await?;
            self.applying_broker(state, deadline)
        } else {
            self.broker(state.timing(), Mode::check(), deadline)
        };
        broker.take_quorum_turns_of(converge_broker);

        let problems = self.plugins.verify(self.plugin_call(&broker, deadline)).await;
        if let Some(divergence) = state.replay.as_deref().filter(|_| state.has_changed).and_then(Replay::divergence) {
            return Err(AttemptError::Diverged(divergence));
        }
        let finished = broker.finish_step().await.1;
        state.has_unfinished |= finished.is_err();

        let calls = broker.result();
        if let Some(why) = calls.stuck {
            return Err(AttemptError::Stuck(why));
        }
        let problems = match problems {
            Err(PluginError::Call(CallError::Unknown(_))) if !state.has_changed => return Ok(()),
            Err(error) if calls.has_lost_answer => return Err(AttemptError::LostAnswer(error)),
            problems => problems?,
        };
        finished?;

        if state.has_changed || !problems.is_empty() {
            self.record(Event::Verified { instance: self.instance.clone(), wrong: problems.clone() }).await?;
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(CallError::Failed(format!("it does not serve its purpose: {}", problems.join("; "))).into())
    }

    /// Checks, only by reading, that the step has nothing to do and passes its `verify`. Returns the problems.
    pub(crate) async fn remaining_problems(&self) -> Vec<String> {
        let dry_run = self.dry_run().await;
        match dry_run.outcome {
            StepOutcome::Unchanged if self.action.verifies => {}
            StepOutcome::Unchanged => return Vec::new(),
            StepOutcome::Changed => return vec!["the step would still change something".to_owned()],
            _ => return vec![dry_run.reason.unwrap_or_else(|| "it cannot be checked".to_owned())],
        }

        let deadline = clock::now() + self.timeout();
        let broker = self.broker(CallTiming::default(), Mode::check(), deadline);
        match self.plugins.verify(self.plugin_call(&broker, deadline)).await {
            Ok(problems) => problems,
            // The proof needs a change, so reading can't give it.
            Err(PluginError::Call(CallError::Unknown(_))) => Vec::new(),
            Err(error) => vec![error.to_string()],
        }
    }
}
