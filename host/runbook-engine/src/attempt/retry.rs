//! Runs the attempts of a step instance: decides whether to retry, and how long to wait first.

use std::sync::Arc;
use std::time::Duration;

use runbook_language::plan::OnUnreachable;
use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_model::overlay::Overlay;
use runbook_traits::plugin::PluginError;

use super::{AttemptError, AttemptState, InstanceResult, Task};
use crate::clock;
use crate::prefetch::Turn;

/// The pause between two tries to reach a host, for a step with `on_unreachable = "wait"`.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(5);

/// The limit up to which the pause between attempts doubles, unless the step's own `backoff` is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(60 * 60);

impl Task<'_> {
    /// Runs the step, with as many attempts as it needs and allows.
    pub(crate) async fn apply(&self, turn: Arc<Turn>) -> InstanceResult {
        let wait_until = clock::now() + self.timeout();
        match self.start_or_resume(turn).await {
            Ok(mut state) => {
                let mut result = self.attempt_until_done(&mut state, wait_until).await;
                if result.outcome == StepOutcome::Failed {
                    result = Box::pin(self.with_programs_checked(self.needs(&Overlay::default()), result)).await;
                }
                InstanceResult { waiting: state.waiting, ..result }
            }
            Err(result) => result,
        }
    }

    /// `wait_until` ends the wait for a host that doesn't answer.
    async fn attempt_until_done(&self, state: &mut AttemptState, wait_until: std::time::Instant) -> InstanceResult {
        let allowed = self.step.retry.map_or(1, |retry| retry.attempts);
        let mut backoff = Duration::from_millis(self.step.retry.map_or(0, |retry| retry.backoff_ms));
        let max_backoff = backoff.max(MAX_BACKOFF);
        let may_wait = || self.step.on_unreachable == OnUnreachable::Wait && clock::now() < wait_until;
        // Only the attempts of this session count.
        let mut used = 1;

        loop {
            let error = match self.attempt(state, allowed > used || may_wait()).await {
                Ok(result) => return result,
                Err(AttemptError::Stuck(why)) => return InstanceResult::without_outputs(StepOutcome::Stuck, why),
                Err(AttemptError::Diverged(divergence)) => match self.start_over(state, divergence).await {
                    Ok(()) => continue,
                    Err(result) => return result,
                },
                Err(AttemptError::LostAnswer(error)) => {
                    // The retry continues this attempt, so that it finds out about the lost change and doesn't repeat
                    // it.
                    state.replay = self.replay_current_attempt().await;
                    if state.replay.is_none() {
                        return self.failure(error, None);
                    }
                    error
                }
                Err(AttemptError::Plugin(error)) => {
                    state.replay = None;
                    error
                }
            };

            // Two kinds of retry use up no attempt: waiting for a host, and reading again after an outdated prefetch.
            let waits_for_host = matches!(error, PluginError::Call(CallError::Unreachable(_))) && may_wait();
            let was_outdated = state.turn.take_outdated();
            let pause = match &error {
                _ if self.session.is_cancelled() => None,
                _ if was_outdated => Some(Duration::ZERO),
                _ if waits_for_host => Some(UNREACHABLE_PAUSE),
                error => (may_be_transient(error) && used < allowed).then_some(backoff),
            };
            let Some(pause) = pause else { return self.final_failure(state, error) };

            let (instance, error) = (self.instance.clone(), CallError::Failed(error.to_string()));
            if let Err(error) = self.record(Event::Retrying { instance, error, after_ms: clock::whole_ms(pause) }).await
            {
                // With a broken journal, no change may be made any more.
                state.waiting.clear();
                return InstanceResult::without_outputs(StepOutcome::Failed, error.to_string());
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.session.cancel().cancelled() => {}
            }
            self.session.prefetch().drop_all();
            self.session.allow_new_logins();

            if !waits_for_host && !was_outdated {
                backoff = backoff.saturating_mul(2).min(max_backoff);
                used += 1;
            }
            state.needs_start = state.replay.is_none();
        }
    }

    fn final_failure(&self, state: &AttemptState, error: PluginError) -> InstanceResult {
        let has_unfinished = state.replay.is_some() || (state.needs_start && state.has_unfinished);
        let result = self.failure(error, None);
        match result.outcome {
            // `on_unreachable = "skip"` must not hide a change that is in doubt or still has to be made.
            StepOutcome::Skipped if has_unfinished => InstanceResult { outcome: StepOutcome::Unreachable, ..result },
            _ => result,
        }
    }
}

/// True if another attempt may not meet the same error.
fn may_be_transient(error: &PluginError) -> bool {
    match error {
        PluginError::Call(
            CallError::Unreachable(_)
            | CallError::TimedOut(_)
            | CallError::Conflict(_)
            | CallError::NotFound(_)
            | CallError::Failed(_),
        ) => true,
        PluginError::Call(CallError::Denied(_) | CallError::Unknown(_) | CallError::Invalid(_))
        | PluginError::Crashed { .. }
        | PluginError::Limit { .. }
        | PluginError::Unfit { .. }
        | PluginError::BadAnswer { .. } => false,
    }
}
