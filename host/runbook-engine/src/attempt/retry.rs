//! How often a step is tried again, and how long it waits before that.

use std::sync::Arc;
use std::time::Duration;

use runbook_language::plan::OnUnreachable;
use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_traits::plugin::PluginError;

use crate::attempt::{Broke, Finished, Task};
use crate::clock;
use crate::prefetch::Turn;

/// Between two looks at a host that does not answer, where the step waits for it.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(5);

/// Pauses between attempts double up to here, or to what the step says where that is longer.
const LONGEST_BACKOFF: Duration = Duration::from_secs(60 * 60);

impl Task<'_> {
    /// Carries the step out.
    pub(crate) async fn apply(&self, turn: Arc<Turn>) -> Finished {
        let attempts = self.step.retry.map_or(1, |retry| retry.attempts);
        let mut backoff = Duration::from_millis(self.step.retry.map_or(0, |retry| retry.backoff_ms));
        let longest = backoff.max(LONGEST_BACKOFF);
        let patience = clock::now() + self.timeout();
        let mut going = match self.set_out(turn).await {
            Ok(going) => going,
            Err(finished) => return finished,
        };
        // Of this session.
        let mut tried = 1;
        loop {
            let waits = || self.step.on_unreachable == OnUnreachable::Wait && clock::now() < patience;
            let error = match self.attempt(&mut going, attempts > tried || waits()).await {
                Ok(finished) => return Finished { later: going.later, ..finished },
                Err(Broke::Stuck(why)) => {
                    return Finished { later: going.later, ..Finished::without_outputs(StepOutcome::Stuck, why) };
                }
                Err(Broke::Diverged { call, why }) => match self.diverged(&mut going, call, why).await {
                    Ok(()) => continue,
                    Err(finished) => return Finished { later: going.later, ..finished },
                },
                Err(Broke::Lost(error)) => {
                    // Not to be tried anew: what was lost is found out first.
                    going.replay = self.replay_now().await;
                    if going.replay.is_none() {
                        return Finished { later: going.later, ..self.failed(error, &None) };
                    }
                    error
                }
                Err(Broke::Plugin(error)) => {
                    going.replay = None;
                    error
                }
            };
            // To wait for a host is no attempt.
            let waits = matches!(error, PluginError::Call(CallError::Unreachable(_))) && waits();
            // Neither is one that failed on a prefetched answer, which the step gets only once.
            let was_outdated = going.turn.take_outdated();
            let (pause, again) = match &error {
                _ if self.shared.cancel.is_cancelled() => (backoff, false),
                _ if was_outdated => (Duration::ZERO, true),
                _ if waits => (UNREACHABLE_PAUSE, true),
                PluginError::Call(
                    CallError::Unreachable(_)
                    | CallError::TimedOut(_)
                    | CallError::Conflict(_)
                    | CallError::NotFound(_)
                    | CallError::Failed(_),
                ) => (backoff, tried < attempts),
                // Another attempt would meet the same.
                PluginError::Call(CallError::Denied(_) | CallError::Unknown(_) | CallError::Invalid(_))
                | PluginError::Crashed { .. }
                | PluginError::Limit { .. }
                | PluginError::Unfit { .. }
                | PluginError::BadAnswer { .. } => (backoff, false),
            };
            if !again {
                // Also what an earlier attempt left, and nobody could bring to its end.
                let lost = going.replay.is_some() || (going.begins && going.is_open);
                let finished = self.failed(error, &None);
                // A change in doubt is nothing to be passed over.
                let outcome = match finished.outcome {
                    StepOutcome::Skipped if lost => StepOutcome::Unreachable,
                    outcome => outcome,
                };
                return Finished { outcome, later: going.later, ..finished };
            }
            let event = Event::Retrying {
                instance: self.instance.clone(),
                error: CallError::Failed(error.to_string()),
                after_ms: clock::whole_ms(pause),
            };
            if let Err(error) = self.tell(event).await {
                return Finished::without_outputs(StepOutcome::Failed, error.to_string());
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.cancel.cancelled() => {}
            }
            self.shared.prefetch.drop_all();
            if !waits && !was_outdated {
                backoff = backoff.saturating_mul(2).min(longest);
                tried += 1;
            }
            going.begins = going.replay.is_none();
        }
    }
}
