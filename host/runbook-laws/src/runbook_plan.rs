//! The law of runbooks: the predictions of a plan come true, also for steps that depend on each other.

use std::collections::BTreeMap;

use runbook_engine::follow_ups::NOT_DUE;
use runbook_model::event::{Event, Instance, Record, StepOutcome, Verb};

use crate::plans::{WriteEntry, missing, planned};
use crate::trial::{TrialRun, calls, sent_writes, short};
use crate::{Breach, Case, Harness, Judgement, TrialResult, judged};

/// The outcome and reason of each step instance.
type StepOutcomes = BTreeMap<Instance, (StepOutcome, Option<String>)>;

fn ends(records: &[Record]) -> StepOutcomes {
    let ends = records.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, reason, .. } => Some((instance.clone(), (*outcome, reason.clone()))),
        _ => None,
    });
    ends.collect()
}

/// Returns the instances that ran after a failure which the plan didn't foresee. The run goes on after one if it drops
/// the host or item, but the plan has assumed that the failed step did its work.
fn after_unforeseen_failure<'r>(run: &'r [Record], plan: &StepOutcomes) -> Vec<&'r Instance> {
    let mut ends = run.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, .. } => Some((instance, *outcome)),
        _ => None,
    });
    let is_foreseen = |instance: &Instance| plan.get(instance).is_some_and(|(outcome, _)| !outcome.is_ok());
    let Some((failed, _)) = ends.find(|(instance, outcome)| !outcome.is_ok() && !is_foreseen(instance)) else {
        return Vec::new();
    };
    // The same step on other hosts runs at the same time, and doesn't depend on it.
    ends.map(|(instance, _)| instance).filter(|it| (&it.step, &it.item) != (&failed.step, &failed.item)).collect()
}

impl Harness {
    /// Plans a runbook, runs it, and compares the two. Steps that the plan calls unchanged must be unchanged, certain
    /// changes must happen, and refusals must have the same message. "May change" promises nothing.
    pub async fn keeps_its_word(&self, case: &Case) -> Judgement {
        judged(self.compare_plan_with_run(case).await)
    }

    async fn compare_plan_with_run(&self, case: &Case) -> TrialResult {
        let plan = TrialRun::new(self, case, case.world.clone())?;
        plan.run(Verb::Plan).await?;
        plan.gaps()?;
        let exec = TrialRun::new(self, case, case.world.clone())?;
        exec.run(Verb::Exec).await?;
        exec.gaps()?;
        let (plan_records, done) = (plan.records(), exec.records());
        let mut run_outcomes = ends(&done);
        let stopped = run_outcomes.values().any(|(outcome, _)| !outcome.is_ok());

        // A plan continues after a refused step, but a run skips the rest.
        run_outcomes.retain(|_, (outcome, _)| !(stopped && *outcome == StepOutcome::Skipped));
        let plan_outcomes = ends(&plan_records);
        for instance in after_unforeseen_failure(&done, &plan_outcomes) {
            run_outcomes.remove(instance);
        }

        for (instance, (outcome, reason)) in plan_outcomes {
            let breach = match (outcome, run_outcomes.get(&instance)) {
                (StepOutcome::MayChange, _) => None,
                // The run doesn't reach the steps after a failure.
                (_, None) if stopped => None,
                (_, None) => Some("it is no part of the run".to_owned()),
                // A step that nothing made due is skipped, and has nothing to do either way.
                (StepOutcome::Unchanged, Some((StepOutcome::Skipped, why))) if text(why).starts_with(NOT_DUE) => None,
                (StepOutcome::Unchanged | StepOutcome::Skipped, Some((other, why))) if *other != outcome => {
                    Some(format!("the plan says {outcome:?}, and the run {other:?} ({})", text(why)))
                }
                (StepOutcome::Unchanged | StepOutcome::Skipped, _) => None,
                (StepOutcome::Changed, Some((_, why))) => {
                    let is = |other: &Instance| *other == instance;
                    let applied: Vec<WriteEntry> = sent_writes(&done)
                        .filter(|made| is(made.instance))
                        .map(|made| WriteEntry {
                            text: short(""),
                            op: &made.change.op,
                            diff: made.diff,
                            perhaps: false,
                        })
                        .collect();
                    missing(&planned(&plan_records, &is), &applied).map(|what| format!("{what} ({})", text(why)))
                }
                (_, Some((other, why))) => (other.is_ok() || *why != reason).then(|| {
                    format!("the plan refuses it ({}), and the run says {other:?} ({})", text(&reason), text(why))
                }),
            };

            if let Some(what) = breach {
                return Err(Breach::of(format!("{instance}: {what}")).after(calls(&plan_records, u64::MAX)).into());
            }
        }
        Ok(Judgement::holds(1))
    }
}

fn text(reason: &Option<String>) -> &str {
    reason.as_deref().unwrap_or("no reason is given")
}
