//! Finds the steps with a `confirm` that have nothing to do, so that a run without a terminal can still start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use runbook_engine::journal::Watcher;
use runbook_language::expr;
use runbook_model::event::{Event, Record, RunOutcome, StepOutcome};
use runbook_model::history::History;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::gate::without_items;
use crate::launch;
use crate::session::Session;

/// The result of a plan that the user doesn't see.
pub(super) struct HiddenPlan {
    /// The asking steps that are certain to change nothing.
    pub(super) idle: BTreeSet<String>,
    /// The first step that failed.
    pub(super) failed: Option<String>,
}

/// Makes a hidden plan up to the last of the `asking` steps.
pub(super) async fn plan_asking_steps(
    session: &Session,
    asking: &[String],
    past: &History,
    frontend: &Frontend,
) -> Result<HiddenPlan, ControllerError> {
    let idle = Arc::new(IdleSteps::default());
    let planned = session.restricted_to(steps_to_plan(session, asking, past));
    let hidden = frontend.hidden();
    let ended = launch::plan_with(planned, Arc::clone(&idle) as _, false, &hidden).await?;
    if ended.outcome == RunOutcome::Cancelled {
        return Err(ControllerError::cancelled("cancelled; nothing was touched"));
    }
    let failed = idle.failed.get().filter(|_| ended.outcome == RunOutcome::Failed).cloned();
    Ok(HiddenPlan { idle: asking.iter().filter(|step| idle.contains(step)).cloned().collect(), failed })
}

/// Returns the steps up to the last one that asks. Steps that earlier sessions completed are left out, unless others
/// use their outputs.
fn steps_to_plan(session: &Session, asking: &[String], past: &History) -> BTreeSet<String> {
    let outermost = |path: &str| path.split(['/', '[']).next().unwrap_or(path).to_owned();
    let mut is_done: BTreeMap<&str, bool> = BTreeMap::new();
    for (instance, past) in &past.instances {
        let outcome = past.ended.as_ref().map(|ended| ended.outcome);
        *is_done.entry(&instance.step).or_insert(true) &=
            matches!(outcome, Some(StepOutcome::Changed | StepOutcome::Unchanged));
    }
    let wanted = expr::wanted_steps(&session.runbook);
    let is_needed = |id: &String| {
        is_done.get(id.as_str()) != Some(&true) || wanted.as_ref().is_none_or(|wanted| wanted.contains(id))
    };
    let last = asking.last().map(|path| outermost(path));
    let steps = session.steps_that_may_run().into_iter().map(|step| step.id.clone());
    steps.take_while(|id| Some(id) != last.as_ref()).filter(is_needed).chain(last.clone()).collect()
}

/// Records for each step of a plan whether all of its instances have nothing to do.
#[derive(Default)]
struct IdleSteps {
    steps: Mutex<BTreeMap<String, bool>>,
    failed: OnceLock<String>,
}

impl Watcher for IdleSteps {
    fn record(&self, record: &Record) {
        if let Event::StepFinished { instance, outcome, .. } = &record.event {
            if *outcome == StepOutcome::Failed {
                self.failed.get_or_init(|| instance.step.clone());
            }
            let mut steps = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
            *steps.entry(without_items(&instance.step)).or_insert(true) &=
                matches!(outcome, StepOutcome::Unchanged | StepOutcome::Skipped);
        }
    }
}

impl IdleSteps {
    fn contains(&self, path: &str) -> bool {
        let steps = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
        // An include has an outcome of its own only if its steps weren't planned.
        let includes = path.match_indices('/').map(|(end, _)| &path[..end]);
        let known: Vec<bool> = includes.chain([path]).filter_map(|path| steps.get(path).copied()).collect();
        !known.is_empty() && !known.contains(&false)
    }
}
