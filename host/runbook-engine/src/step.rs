//! One step in a run: whether it runs at all, its items, and the turn of each instance.

mod by_hand;
mod confirm;
pub(crate) mod hosts;
mod outcome;

use std::sync::{Arc, Mutex, OnceLock};

use runbook_language::expr;
use runbook_language::plan::{BlockOnFailure, OnFailure, Runbook, Step, StepOnFailure, UndoMode, Uses};
use runbook_model::consent::Consent;
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_model::manifest::Action;
use serde_json::Value;

use crate::attempt::{Finished, Outputs, Task};
use crate::clock;
use crate::deferred::Later;
use crate::due::Duty;
use crate::journal::JournalError;
use crate::prefetch::Prefetchers;
use crate::run::{Engine, Progress, SharedOverlay};
use crate::scope::{Item, Level, Trouble};
use crate::shared::lock;
use hosts::{Roles, host_of, members, roles};
use outcome::since;

/// A step's place in a run. `'run` is the life of the level, `'a` that of the step's turn.
#[derive(Clone, Copy)]
pub(crate) struct Spot<'a, 'run> {
    pub(crate) level: &'run Level<'run>,
    pub(crate) index: usize,
    pub(crate) step: &'run Step,
    pub(crate) item: Option<&'a Item>,
    /// Of a plan.
    pub(crate) overlay: Option<&'run SharedOverlay>,
    pub(crate) progress: &'run Progress,
    pub(crate) later: &'a Later,
    pub(crate) prefetchers: &'a Prefetchers<'run>,
}

/// The action that a step uses.
#[derive(Clone, Copy)]
pub(crate) struct Used<'a> {
    pub(crate) plugin: &'a str,
    pub(crate) action: &'a Action,
    pub(crate) consent: Consent,
}

impl Spot<'_, '_> {
    fn instance(&self, host: Option<&str>) -> Instance {
        self.level.instance(self.step, host, self.item)
    }
}

impl Engine {
    /// Gives the worst outcome of the step's instances.
    pub(crate) async fn step<'run>(&'run self, spot: Spot<'_, 'run>) -> Result<StepOutcome, JournalError> {
        let started = clock::now();
        let skip = |reason: &str| Finished::without_outputs(StepOutcome::Skipped, reason);
        if !self.selected(spot) {
            return self.ended(spot, None, skip("it was not selected"), started).await;
        }
        if let Some(reason) = self.off_by_block(spot) {
            return self.ended(spot, None, skip(&reason), started).await;
        }
        let items = match spot.level.items(spot.step) {
            Ok(items) => items,
            Err(trouble) => return self.ended(spot, None, self.in_trouble(off_or(trouble, spot), spot), started).await,
        };
        if items.is_empty() {
            return self.ended(spot, None, skip("its `for_each` has no element"), started).await;
        }
        let mut worst = StepOutcome::Skipped;
        let last = items.len() - 1;
        for (place, item) in items.iter().enumerate() {
            let spot = Spot { item: item.as_ref(), ..spot };
            let outcome = match &spot.step.uses {
                Uses::Action { plugin, action } => self.action(spot, plugin, action).await?,
                Uses::Include { runbook, .. } => self.include(spot, runbook).await?,
            };
            worst = worst.max(outcome);
            if place == last {
                self.fulfil(spot).await?;
            }
            let goes_on = spot.step.on_failure != StepOnFailure::Stop && outcome != StepOutcome::Cancelled;
            if !outcome.is_ok() && !goes_on && spot.overlay.is_none() {
                break;
            }
        }
        Ok(worst)
    }

    pub(crate) fn selected(&self, spot: Spot<'_, '_>) -> bool {
        if !spot.level.prefix.is_empty() {
            return true;
        }
        let named = self.options.only.is_empty() || self.options.only.contains(&spot.step.id);
        named && spot.index >= spot.level.first_selected(&self.options)
    }

    async fn include(&self, spot: Spot<'_, '_>, runbook: &Runbook) -> Result<StepOutcome, JournalError> {
        let Spot { level, step, item, overlay, progress, .. } = spot;
        let is_on = at_all(spot).and_then(|()| level.condition(step, None, item));
        let inner = is_on.and_then(|()| level.include(step, runbook, item, &self.options));
        let inner = match inner {
            Ok(inner) => inner,
            Err(trouble) => return self.ended(spot, None, self.in_trouble(trouble, spot), clock::now()).await,
        };
        let well = self.level(&inner, overlay, progress, false).await?;
        let outcome = if well { inner.worst() } else { inner.worst().max(StepOutcome::Failed) };
        let outputs = Outputs::Known(Value::Object(serde_json::Map::new()));
        level.remember(&spot.instance(None), outcome, outputs, Default::default());
        Ok(outcome)
    }

    async fn action<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        plugin: &'run str,
        action: &str,
    ) -> Result<StepOutcome, JournalError> {
        let started = clock::now();
        let Some((action, consent)) = self.actions.action(plugin, action) else {
            let reason = format!("there is no action {plugin}/{action}");
            return self.ended(spot, None, Finished::without_outputs(StepOutcome::Failed, reason), started).await;
        };
        let used = Used { plugin, action, consent };
        let members = match roles(spot, action, None) {
            Ok(roles) => members(action, roles),
            Err(trouble) => return self.ended(spot, None, self.in_trouble(off_or(trouble, spot), spot), started).await,
        };
        if spot.step.confirm.is_some() {
            self.learn_all(spot, &members).await;
        }
        if let Some(refused) = self.ask(spot, used, &members).await? {
            return self.ended(spot, None, refused, started).await;
        }
        self.fan_out(spot, used, members).await
    }

    async fn one<'run>(&'run self, task: &Task<'run>, spot: Spot<'_, 'run>) -> Result<Finished, JournalError> {
        let targets = task.targets();
        let duty = match self.duty(spot, task).await {
            Ok(duty) => duty,
            Err(finished) => return Ok(finished),
        };
        let Some(overlay) = spot.overlay else {
            if !matches!(duty, Duty::Due(_))
                && !self.was_released(spot, &task.instance)
                && !self.was_an_answer(spot, &task.instance)
                && let Some(kept) = task.kept().await?
            {
                return Ok(kept);
            }
            if let Duty::None(why) = duty {
                return Ok(Finished::without_outputs(StepOutcome::Skipped, why));
            }
            self.enter(spot).await?;
            let finished = self.with_prefetching(spot, task, |turn| task.apply(turn)).await;
            return Ok(match duty {
                Duty::Due(why) if finished.outcome.is_ok() => since(why, finished),
                _ => finished,
            });
        };
        if let Duty::None(why) = duty {
            return Ok(Finished::without_outputs(StepOutcome::Skipped, why));
        }
        let event = Event::StepStarted {
            instance: task.instance.clone(),
            attempt: 1,
            calls: 0,
            inputs: Value::Null,
            roles: Vec::new(),
            fingerprint: String::new(),
            ahead: false,
        };
        self.shared.journal.append(event, false).await?;
        let (why, overlay) = match duty {
            Duty::Always | Duty::None(_) => return Ok(self.plan(spot, task, overlay).await),
            Duty::Due(why) => (why, Arc::clone(overlay)),
            // What it would do is shown, and is not the world of the steps after it.
            Duty::Perhaps(why) => {
                let apart = Arc::new(Mutex::new(lock(overlay).clone()));
                let finished = self.plan(spot, task, &apart).await;
                let mut overlay = lock(overlay);
                overlay.may_issue(&lock(&apart));
                let outcome = finished.outcome;
                if outcome == StepOutcome::Unchanged {
                    // It finds nothing to do, or is skipped: later steps cannot know which.
                    let (answer, outputs) = (Some(StepOutcome::MayChange), Outputs::Unknown);
                    return Ok(Finished { answer, outputs, ..finished });
                }
                // Where it is skipped, nothing stands against it.
                let is_refused = matches!(outcome, StepOutcome::Failed | StepOutcome::Denied);
                if !outcome.is_ok() && !is_refused {
                    return Ok(finished);
                }
                targets.iter().for_each(|target| overlay.cover(target, &task.instance.step));
                let refused = finished.reason.filter(|_| is_refused).map(|reason| format!("{why}, and then: {reason}"));
                return Ok(Finished::without_outputs(StepOutcome::MayChange, refused.unwrap_or(why)));
            }
        };
        let finished = self.plan(spot, task, &overlay).await;
        Ok(if finished.outcome.is_ok() { since(why, finished) } else { finished })
    }

    async fn plan<'run>(&'run self, spot: Spot<'_, 'run>, task: &Task<'run>, overlay: &SharedOverlay) -> Finished {
        self.with_prefetching(spot, task, |turn| task.plan(overlay, turn)).await
    }

    /// Whether it ended with a failure that is an answer: by now that may be another one.
    fn was_an_answer(&self, spot: Spot<'_, '_>, instance: &Instance) -> bool {
        let ended = self.shared.past.past(instance).and_then(|past| past.ended.as_ref());
        spot.step.on_failure == StepOnFailure::Accept && ended.is_some_and(|ended| ended.outputs.is_null())
    }

    pub(crate) fn task<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        used: Used<'run>,
        host: Option<&str>,
        roles: Roles,
    ) -> Result<Task<'run>, Trouble> {
        let Spot { level, step, item, .. } = spot;
        let scope_host = host_of(host, &roles);
        if let Some(block) = step.block.as_ref().and_then(|block| level.runbook.block(block)) {
            level.holds(&block.when, &block.unless, None, None)?;
        }
        level.condition(step, scope_host.as_deref(), item)?;
        let needs_receipt = level.needs_receipt(step, scope_host.as_deref(), item)?;
        let (inputs, computed) = level.inputs(step, used.action, scope_host.as_deref(), item, &self.options)?;
        Ok(Task {
            shared: &self.shared,
            plugins: &self.plugins,
            gate: self.gate.as_ref(),
            step,
            plugin: used.plugin,
            action: used.action,
            consent: used.consent,
            instance: spot.instance(host),
            roles,
            inputs,
            computed,
            needs_receipt,
            moves: level.moves(step, used.action, scope_host.as_deref(), item, &self.options)?,
            is_unconfirmed: level.is_unconfirmed(step, item),
            unwinds: self.unwinds(spot),
            grants: OnceLock::new(),
        })
    }

    /// Whether a failure of the step is unwound.
    fn unwinds(&self, spot: Spot<'_, '_>) -> bool {
        let runbook = spot.level.runbook;
        let block = spot.step.block.as_ref().and_then(|block| runbook.block(block));
        let by_block = block.is_some_and(|block| block.on_failure == BlockOnFailure::Undo);
        let by_runbook = runbook.on_failure != OnFailure::Stop && spot.step.on_failure == StepOnFailure::Stop;
        (by_block || by_runbook) && spot.step.on_failure != StepOnFailure::Accept && spot.step.undo == UndoMode::Auto
    }
}

/// Whether a step runs at all, whatever its hosts are: its block is not off, and neither is it itself, as far as that does not depend on the
/// host.
fn at_all(spot: Spot<'_, '_>) -> Result<(), Trouble> {
    let Spot { level, step, item, .. } = spot;
    if let Some(block) = step.block.as_ref().and_then(|block| level.runbook.block(block)) {
        level.holds(&block.when, &block.unless, None, None)?;
    }
    let known = |root: &str| root != "host" && (root != "item" || item.is_some());
    let general = |condition: &Option<String>| condition.clone().filter(|text| expr::uses_only(text, known));
    level.holds(&general(&step.when), &general(&step.unless), None, item)
}

/// Why a step has no hosts or items; where it is off, that is why it needs none.
fn off_or(trouble: Trouble, spot: Spot<'_, '_>) -> Trouble {
    match at_all(spot) {
        Err(off @ (Trouble::Skip(_) | Trouble::Unknown(_))) => off,
        Err(Trouble::Wrong(_)) | Ok(()) => trouble,
    }
}
