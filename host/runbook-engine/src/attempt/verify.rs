//! Whether a step has done what it is for: nothing is left to change, and its post-conditions hold.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use runbook_model::call::CallError;
use runbook_model::event::{Event, StepOutcome};
use runbook_model::overlay::Overlay;
use runbook_traits::plugin::PluginError;

use crate::attempt::{Broke, Going, Task};
use crate::broker::{Mode, StepBroker};
use crate::clock;
use crate::prefetch::Role;
use crate::resume::Replay;
use crate::shared::lock;

impl Task<'_> {
    /// After a change, the same function in plan mode must find nothing left to do.
    pub(super) async fn check(&self, role: Role) -> Result<(), PluginError> {
        let deadline = clock::now() + self.timeout();
        let overlay = Arc::new(Mutex::new(Overlay::default()));
        let broker = self.broker(role, Mode::Check(overlay), deadline);
        let result = self.plugins.converge(self.call(&broker, deadline)).await;
        let mut left: Vec<String> =
            broker.tally().planned.into_iter().filter(|p| !p.repeats && !p.perhaps).map(|it| it.summary).collect();
        match result {
            Ok(_) => {}
            // Behind a change that repeats by nature, a plan cannot see.
            Err(PluginError::Call(CallError::Unknown(_))) if broker.tally().planned.iter().any(|p| p.repeats) => {}
            Err(error) => left.push(format!("the look afterwards failed: {error}")),
        }
        self.tell(Event::Checked { instance: self.instance.clone(), left: left.clone() }).await?;
        if left.is_empty() {
            return Ok(());
        }
        let text = format!("it was carried out, but a second look would still: {}", left.join("; "));
        Err(PluginError::Call(CallError::Failed(text)))
    }

    /// The post-conditions: also where nothing was changed, since an earlier run may have left them unfulfilled. Then only by
    /// looking; a proof that needs a change (a pod that pulls) was given when something was changed. `before`: the road of `converge`.
    pub(super) async fn verify(&self, going: &mut Going, before: &StepBroker, deadline: Instant) -> Result<(), Broke> {
        if !self.action.verifies {
            return Ok(());
        }
        let broker = if going.changed {
            self.tell(Event::Verifying { instance: self.instance.clone() }).await?;
            self.broker_with(going.role(), Mode::Apply, deadline, Arc::clone(&going.pulse), going.replay.clone())
        } else {
            self.broker(going.role(), Mode::Check(Arc::default()), deadline)
        };
        // It does not wait for turns that the step has already.
        *lock(&broker.turns) = std::mem::take(&mut *lock(&before.turns));
        let wrong = self.plugins.verify(self.call(&broker, deadline)).await;
        if let Some((call, why)) = broker.replay().and_then(Replay::diverged) {
            return Err(Broke::Diverged { call, why });
        }
        let finished = broker.finish().await.1;
        going.is_open |= finished.is_err();
        let tally = broker.tally();
        if let Some(why) = tally.stuck {
            return Err(Broke::Stuck(why));
        }
        let wrong = match wrong {
            Err(PluginError::Call(CallError::Unknown(_))) if !going.changed => return Ok(()),
            Err(error) if tally.lost => return Err(Broke::Lost(error)),
            wrong => wrong?,
        };
        finished?;
        if going.changed || !wrong.is_empty() {
            self.tell(Event::Verified { instance: self.instance.clone(), wrong: wrong.clone() }).await?;
        }
        if wrong.is_empty() {
            return Ok(());
        }
        let text = format!("it does not serve its purpose: {}", wrong.join("; "));
        Err(PluginError::Call(CallError::Failed(text)).into())
    }

    /// Whether the step's purpose is fulfilled as things are: nothing left to do, and its post-conditions hold. What is wrong, in words.
    pub(crate) async fn judge(&self) -> Vec<String> {
        let due = self.is_due().await;
        let mut wrong = match due.outcome {
            StepOutcome::Unchanged => Vec::new(),
            StepOutcome::Changed => vec!["the step would still change something".to_owned()],
            _ => vec![due.reason.unwrap_or_else(|| "it cannot be looked at".to_owned())],
        };
        if wrong.is_empty() && self.action.verifies {
            let deadline = clock::now() + self.timeout();
            let broker = self.broker(Role::default(), Mode::Check(Arc::default()), deadline);
            match self.plugins.verify(self.call(&broker, deadline)).await {
                Ok(found) => wrong = found,
                // A proof that needs a change cannot be given by looking.
                Err(PluginError::Call(CallError::Unknown(_))) => {}
                Err(error) => wrong.push(error.to_string()),
            }
        }
        wrong
    }
}
