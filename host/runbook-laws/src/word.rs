//! The law of runbooks: the predictions of a plan come true, also for steps that depend on each other.

use std::collections::BTreeMap;

use runbook_model::event::{Event, Instance, Record, StepOutcome, Verb};

use crate::evening::{Evening, calls, made, short};
use crate::plans::{Step, missing, planned};
use crate::{Breach, Case, Harness, Judgement, Tried, judged};

/// The outcome and reason of each step instance.
type Ends = BTreeMap<Instance, (StepOutcome, Option<String>)>;

fn ends(records: &[Record]) -> Ends {
    let ends = records.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, reason, .. } => Some((instance.clone(), (*outcome, reason.clone()))),
        _ => None,
    });
    ends.collect()
}

impl Harness {
    /// Plans a runbook, runs it, and compares the two. Steps that the plan calls unchanged must be unchanged, certain
    /// changes must happen, and refusals must have the same message. "May change" promises nothing.
    pub async fn keeps_its_word(&self, case: &Case) -> Judgement {
        judged(self.word(case).await)
    }

    async fn word(&self, case: &Case) -> Tried {
        let plan = Evening::new(self, case, case.world.clone())?;
        plan.run(Verb::Plan).await?;
        plan.gaps()?;
        let exec = Evening::new(self, case, case.world.clone())?;
        exec.run(Verb::Exec).await?;
        exec.gaps()?;
        let (said, done) = (plan.records(), exec.records());
        let mut came = ends(&done);
        let stopped = came.values().any(|(outcome, _)| !outcome.is_ok());
        // A plan continues after a refused step, but a run skips the rest.
        came.retain(|_, (outcome, _)| !(stopped && *outcome == StepOutcome::Skipped));
        for (instance, (outcome, reason)) in ends(&said) {
            let breach = match (outcome, came.get(&instance)) {
                (StepOutcome::MayChange, _) => None,
                // The run doesn't reach the steps after a failure.
                (_, None) if stopped => None,
                (_, None) => Some("it is no part of the run".to_owned()),
                // A step that nothing made due is skipped, and has nothing to do either way. The journal only records
                // that as text.
                (StepOutcome::Unchanged, Some((StepOutcome::Skipped, why)))
                    if text(why).starts_with("nothing has changed that it comes after") =>
                {
                    None
                }
                (StepOutcome::Unchanged | StepOutcome::Skipped, Some((other, why))) if *other != outcome => {
                    Some(format!("the plan says {outcome:?}, and the run {other:?} ({})", text(why)))
                }
                (StepOutcome::Unchanged | StepOutcome::Skipped, _) => None,
                (StepOutcome::Changed, Some((_, why))) => {
                    let is = |other: &Instance| *other == instance;
                    let applied: Vec<Step> = made(&done)
                        .filter(|made| is(made.instance))
                        .map(|made| Step { text: short(""), op: &made.change.op, diff: made.diff, perhaps: false })
                        .collect();
                    missing(&planned(&said, &is), &applied).map(|what| format!("{what} ({})", text(why)))
                }
                (_, Some((other, why))) => (other.is_ok() || *why != reason).then(|| {
                    format!("the plan refuses it ({}), and the run says {other:?} ({})", text(&reason), text(why))
                }),
            };
            if let Some(what) = breach {
                return Err(Breach::of(format!("{instance}: {what}")).after(calls(&said, u64::MAX)).into());
            }
        }
        Ok(Judgement::holds(1))
    }
}

fn text(reason: &Option<String>) -> &str {
    reason.as_deref().unwrap_or("no reason is given")
}
