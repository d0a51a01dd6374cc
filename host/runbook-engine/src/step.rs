//! Runs a step that includes nothing, for one item of its `for_each`: asks for confirmation, then runs it on each host.

mod by_hand;
mod confirm;
mod due;
mod facts;
mod hosts;
mod outcome;
mod prefetch;
mod require;
mod tally;

use std::sync::{Arc, Mutex, OnceLock};

use runbook_language::expr;
use runbook_language::plan::{BlockOnFailure, OnFailure, Step, StepOnFailure, UndoMode, Uses, no_action};
use runbook_model::consent::Consent;
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_model::manifest::Action;
use runbook_traits::plugin::Plugins;
use serde_json::Value;

use crate::attempt::{InstanceResult, Outputs, Task, WaitingChange};
use crate::blocks::{OpenBlocks, step_paths};
use crate::caller::SharedOverlay;
use crate::clock;
use crate::gate::Gate;
use crate::journal::JournalError;
use crate::options::{Actions, Options};
use crate::progress::RunProgress;
use crate::scope::{Item, Level, NotRun};
use crate::session::SessionContext;
use crate::sync::lock;
use due::{DueState, DueTracker};
use hosts::Placement;

pub(crate) use prefetch::Prefetcher;
pub(crate) use tally::Tally;

/// The changes that wait for the end of a block or level, oldest first.
pub(crate) type WaitingChanges = Mutex<Vec<WaitingChange>>;

/// The parts of the engine that a [`StepRunner`] uses.
#[derive(Clone, Copy)]
pub(crate) struct Services<'run> {
    pub(crate) session: &'run Arc<SessionContext>,
    pub(crate) plugins: &'run dyn Plugins,
    pub(crate) actions: &'run dyn Actions,
    pub(crate) gate: &'run dyn Gate,
    pub(crate) options: &'run Options,
    pub(crate) progress: &'run RunProgress,
    pub(crate) blocks: &'run OpenBlocks,
    /// The overlay, if this session is a plan.
    pub(crate) overlay: Option<&'run SharedOverlay>,
}

/// Runs the steps of one session. The scheduler decides when.
pub(crate) struct StepRunner<'run> {
    services: Services<'run>,
    due: DueTracker,
    /// The index of the step that `--from` names, or 0.
    first_selected: OnceLock<usize>,
}

/// A step at its place in a run. `'run` is the lifetime of its level, and `'a` that of its turn.
#[derive(Clone, Copy)]
pub(crate) struct StepRef<'a, 'run> {
    pub(crate) level: &'run Level<'run>,
    pub(crate) index: usize,
    pub(crate) step: &'run Step,
    pub(crate) item: Option<&'a Item>,
    /// Collects the changes that the step defers beyond its own end.
    pub(crate) waiting: &'a WaitingChanges,
    pub(crate) prefetcher: &'a Prefetcher<'run>,
}

impl StepRef<'_, '_> {
    pub(crate) fn instance(&self, host: Option<&str>) -> Instance {
        self.level.instance(self.step, host, self.item)
    }

    /// Picks the reason to report for a step whose hosts or items can't be computed. A false or unknown condition
    /// comes first, since a step that doesn't run needs neither.
    pub(crate) fn condition_or(&self, reason: NotRun) -> NotRun {
        match self.level.check_common_conditions(self.step, self.item) {
            Err(condition @ (NotRun::Skipped(_) | NotRun::Unknown(_))) => condition,
            Err(NotRun::Unmet(_) | NotRun::Invalid(_)) | Ok(()) => self.unmet_or(reason),
        }
    }

    /// Picks the reason to report for a step without instances. A `require` that is false comes first, if it needs
    /// no host or item and the step's conditions let the step run.
    pub(crate) fn unmet_or(&self, reason: NotRun) -> NotRun {
        let Self { level, step, item, .. } = *self;
        // The block's item must not stand in for an item that the step doesn't have.
        let is_known = |root: &str| root != "host" && (root != "item" || item.is_some() || step.for_each.is_none());
        let is_common = step.require.iter().all(|require| expr::uses_only(&require.that, is_known));

        let checked =
            level.check_common_conditions(step, item).and_then(|()| level.check_requirements(step, None, item));
        match checked {
            Err(unmet @ NotRun::Unmet(_)) if is_common => unmet,
            _ => reason,
        }
    }
}

/// The action that a step uses.
#[derive(Clone, Copy)]
struct UsedAction<'run> {
    plugin: &'run str,
    action: &'run Action,
    consent: Consent,
}

impl<'run> StepRunner<'run> {
    pub(crate) fn new(services: Services<'run>) -> Self {
        Self { services, due: DueTracker::default(), first_selected: OnceLock::new() }
    }

    /// True if `--only` and `--from` select the step. They apply to the main runbook alone.
    pub(crate) fn is_selected(&self, at: StepRef<'_, '_>) -> bool {
        if !at.level.prefix().is_empty() {
            return true;
        }
        let Options { only, from, .. } = self.services.options;
        let index_of = |id: &String| at.level.runbook.steps.iter().position(|step| step.id == *id);
        let first = *self.first_selected.get_or_init(|| from.as_ref().and_then(index_of).unwrap_or(0));
        (only.is_empty() || only.contains(&at.step.id)) && at.index >= first
    }

    /// Runs a step on all its hosts.
    pub(crate) async fn run_on_hosts(&'run self, at: StepRef<'_, 'run>) -> Result<Tally, JournalError> {
        let started = clock::now();
        let used = match &at.step.uses {
            Uses::Action { plugin, action } => self.find_action(plugin, action),
            Uses::None => Some(UsedAction { plugin: "", action: no_action(), consent: Consent::Missing }),
            Uses::Include { .. } => None,
        };
        let Some(used) = used else {
            let result = self.not_run(at, NotRun::Invalid(format!("there is no action {}", at.step.uses)));
            return self.finish_and_tally(at, None, result, started).await;
        };
        let placements = match hosts::placements(at, used.action) {
            Ok(placements) => placements,
            Err(reason) => {
                let result = self.not_run(at, at.condition_or(reason));
                return self.finish_and_tally(at, None, result, started).await;
            }
        };

        if at.step.confirm.is_some() {
            let left: Vec<_> = placements.iter().filter(|on| on.dropped_result(at).is_none()).cloned().collect();
            self.gather_facts_of_all(at, &left).await;
            if !left.is_empty()
                && let Some(declined) = self.confirm(at, used, &left).await?
            {
                return self.finish_and_tally(at, None, declined, started).await;
            }
        }
        self.fan_out(at, used, placements).await
    }

    fn find_action(&self, plugin: &'run str, action: &str) -> Option<UsedAction<'run>> {
        let (action, consent) = self.services.actions.action(plugin, action)?;
        Some(UsedAction { plugin, action, consent })
    }

    fn is_plan(&self) -> bool {
        self.services.overlay.is_some()
    }

    async fn record(&self, event: Event) -> Result<(), JournalError> {
        self.services.session.journal().append(event, false).await.map(drop)
    }

    /// Evaluates the conditions, requirements and inputs of one instance.
    fn prepare(&self, at: StepRef<'_, 'run>, used: UsedAction<'run>, on: Placement) -> Result<Task<'run>, NotRun> {
        at.level.check_conditions(at.step, on.scope_host(), at.item)?;
        self.check_requirements(at, &on)?;
        self.task(at, used, on)
    }

    fn task(&self, at: StepRef<'_, 'run>, used: UsedAction<'run>, on: Placement) -> Result<Task<'run>, NotRun> {
        let StepRef { level, step, item, .. } = at;
        let host = on.scope_host();
        let needs_receipt = level.needs_receipt(step, host, item)?;
        let inputs = level.render_inputs(step, used.action, host, item)?;

        Ok(Task {
            session: self.services.session,
            plugins: self.services.plugins,
            gate: self.services.gate,
            step,
            plugin: used.plugin,
            action: used.action,
            consent: used.consent,
            instance: at.instance(on.host.as_deref()),
            roles: on.roles,
            inputs: inputs.values,
            computed: inputs.computed,
            needs_receipt,
            moves: inputs.moves,
            is_unconfirmed: level.is_unconfirmed(step, item),
            is_undone_on_failure: is_undone_on_failure(at),
            grants: OnceLock::new(),
        })
    }

    /// Runs or plans one instance.
    async fn run_instance(
        &'run self,
        at: StepRef<'_, 'run>,
        task: &Task<'run>,
    ) -> Result<InstanceResult, JournalError> {
        match (self.due_state(at, task).await, self.services.overlay) {
            (Err(result), _) => Ok(result),
            (Ok(due), None) => self.apply(at, task, due).await,
            (Ok(due), Some(overlay)) => self.plan(at, task, due, overlay).await,
        }
    }

    async fn apply(
        &'run self,
        at: StepRef<'_, 'run>,
        task: &Task<'run>,
        due: DueState,
    ) -> Result<InstanceResult, JournalError> {
        let must_run = matches!(due, DueState::Due(_))
            || self.was_released(at, task)
            || was_accepted_failure(task)
            || self.has_outdated_result(at, task);
        if !must_run && let Some(result) = task.reuse_result().await? {
            return Ok(result);
        }
        if let DueState::NotDue(why) = due {
            return Ok(InstanceResult::skipped(why));
        }

        self.open_block(at).await?;
        let result = self.with_prefetching(at, task, |turn| task.apply(turn)).await;
        Ok(due.explain(result))
    }

    async fn plan(
        &'run self,
        at: StepRef<'_, 'run>,
        task: &Task<'run>,
        due: DueState,
        overlay: &SharedOverlay,
    ) -> Result<InstanceResult, JournalError> {
        if let DueState::NotDue(why) = due {
            return Ok(InstanceResult::skipped(why));
        }
        let records_inputs = self.services.options.records_inputs;
        let event = Event::StepStarted {
            instance: task.instance.clone(),
            attempt: 1,
            calls: 0,
            inputs: if records_inputs { task.inputs.clone() } else { Value::Null },
            roles: if records_inputs { task.roles.clone() } else { Vec::new() },
            fingerprint: String::new(),
            ahead: false,
        };
        self.record(event).await?;

        Ok(match due {
            DueState::MaybeDue(why) => self.plan_if_due(at, task, why, overlay).await,
            due => due.explain(self.with_prefetching(at, task, |turn| task.plan(overlay, turn)).await),
        })
    }

    /// Plans a step that may be skipped. Its changes are shown, but later steps can't rely on them.
    async fn plan_if_due(
        &'run self,
        at: StepRef<'_, 'run>,
        task: &Task<'run>,
        why: String,
        overlay: &SharedOverlay,
    ) -> InstanceResult {
        let copy = Arc::new(Mutex::new(lock(overlay).clone()));
        let result = self.with_prefetching(at, task, |turn| task.plan(&copy, turn)).await;
        let mut overlay = lock(overlay);
        overlay.note_possible_receipts(&lock(&copy));

        if result.outcome == StepOutcome::Unchanged {
            // The step either finds nothing to do or is skipped, and later steps can't know which.
            return InstanceResult {
                visible_outcome: Some(StepOutcome::MayChange),
                outputs: Outputs::Unknown,
                ..result
            };
        }
        // A refusal doesn't fail the plan, since the step may be skipped.
        let is_refused = matches!(result.outcome, StepOutcome::Failed | StepOutcome::Denied);
        if !result.outcome.is_ok() && !is_refused {
            return result;
        }

        task.targets().iter().for_each(|target| overlay.mark_unknown(target, &task.instance.step));
        let refusal = result.reason.filter(|_| is_refused).map(|reason| format!("{why}, and then: {reason}"));
        InstanceResult::without_outputs(StepOutcome::MayChange, refusal.unwrap_or(why))
    }

    /// Opens the step's block, if this is its first step that does any work.
    async fn open_block(&self, at: StepRef<'_, '_>) -> Result<(), JournalError> {
        let Some(block) = at.level.block_of(at.step) else { return Ok(()) };
        let path = at.level.block_path(block);
        if self.services.blocks.is_open(&path) {
            return Ok(());
        }
        self.services.blocks.open(path.clone(), step_paths(at.level.runbook, block, at.level.prefix()));
        self.record(Event::Entered { block: path }).await
    }

    /// True if the instance set up a state for the duration of its block, such as a cordon, and an earlier session
    /// released that before the block had succeeded. The instance then has to set it up again.
    fn was_released(&self, at: StepRef<'_, '_>, task: &Task<'_>) -> bool {
        let past = self.services.session.past();
        at.level.block_of(at.step).is_some_and(|block| {
            let steps = step_paths(at.level.runbook, block, at.level.prefix());
            past.was_reverted_at_block_end(&task.instance) && !steps.iter().all(|step| past.has_succeeded(step))
        })
    }
}

/// True if an earlier session accepted a failure of the instance. It runs again, since it may succeed by now.
fn was_accepted_failure(task: &Task<'_>) -> bool {
    let ended = task.past().and_then(|past| past.ended.as_ref());
    task.step.on_failure == StepOnFailure::Accept && ended.is_some_and(|ended| ended.outputs.is_null())
}

/// True if the step's block or runbook undoes the step when it fails.
fn is_undone_on_failure(at: StepRef<'_, '_>) -> bool {
    let StepRef { level, step, .. } = at;
    let by_block = level.block_of(step).is_some_and(|block| block.on_failure == BlockOnFailure::Undo);
    let by_runbook = level.runbook.on_failure != OnFailure::Stop && step.on_failure == StepOnFailure::Stop;
    let fails_block = matches!(step.on_failure, StepOnFailure::Stop | StepOnFailure::Drop);
    (by_block && fails_block || by_runbook) && step.undo == UndoMode::Auto
}
