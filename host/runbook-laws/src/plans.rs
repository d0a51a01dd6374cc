//! Laws 1 and 2: a plan changes nothing, and predicts what apply does.

use std::collections::BTreeSet;

use runbook_model::call::{CallError, Timing};
use runbook_model::event::{Diff, Event, Instance, Record, StepOutcome, Verb};
use runbook_model::words;
use runbook_world::{contrast, differences};

use crate::trial::{ReferenceRun, TrialRun, calls, failure, sent_writes, short};
use crate::{Breach, Case, Harness, Judgement, TrialResult};

impl Harness {
    pub(crate) async fn pure(&self, case: &Case) -> TrialResult {
        let trial = TrialRun::new(self, case, case.world.clone())?;
        trial.run(Verb::Plan).await?;
        trial.gaps()?;
        let after = trial.world.state().clone();
        let records = trial.records();
        if let Some(thing) = differences(&case.world, &after).first() {
            let told = contrast(thing, &after, &case.world);
            let breach = Breach::of(format!("after the plan, {thing} is another: {told}"));
            return Err(breach.after(calls(&records, u64::MAX)).into());
        }
        if after.violations > 0 {
            return Err(Breach::of("the plan asked for a change").after(calls(&records, u64::MAX)).into());
        }
        Ok(Judgement::holds(1))
    }

    pub(crate) async fn predicts(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let trial = TrialRun::new(self, case, case.world.clone())?;
        trial.run(Verb::Plan).await?;
        trial.gaps()?;
        let records = trial.records();
        if let Some(why) = failure(&records) {
            let breach = Breach::of(format!("apply succeeds, and the plan fails: {why}"));
            return Err(breach.after(calls(&records, u64::MAX)).into());
        }

        let open = open(&records);
        for instance in instances(&reference.records).union(&instances(&records)) {
            let is = |other: &Instance| other == instance;
            let planned = planned(&records, &is);
            // A repeating write during verification leaves nothing lasting, and isn't part of the plan.
            let proofs = proofs(&reference.records, instance);
            let applied: Vec<WriteEntry> = sent_writes(&reference.records)
                // A write that restores something at the end of a block isn't part of the step's result.
                .filter(|made| is(made.instance) && made.change.effect.timing != Timing::BlockEnd)
                .filter(|made| !(made.change.effect.repeats && proofs.is_some_and(|seq| seq < made.seq)))
                .map(|made| WriteEntry {
                    text: short(&words::request(made.request)),
                    op: &made.change.op,
                    diff: made.diff,
                    perhaps: false,
                })
                .collect();

            // The plan may not even know the items or hosts of a step.
            let of_step = Instance { host: None, item: None, ..instance.clone() };
            let breach = match open.contains(instance) || open.contains(&of_step) {
                true => missing(&planned, &applied),
                false => different(&planned, &applied),
            };

            if let Some(what) = breach {
                return Err(Breach::of(format!("{instance}: {what}")).after(calls(&records, u64::MAX)).into());
            }
        }

        let open: Vec<String> = open.iter().map(ToString::to_string).collect();
        let note =
            (!open.is_empty()).then(|| format!("as the plan says, more may change than it shows: {}", open.join(", ")));
        Ok(Judgement::Holds { trials: 1, notes: note.into_iter().collect() })
    }
}

/// A write as it was planned or made.
pub(crate) struct WriteEntry<'a> {
    pub(crate) text: String,
    pub(crate) op: &'a runbook_model::call::WriteOp,
    pub(crate) diff: &'a Diff,
    pub(crate) perhaps: bool,
}

impl WriteEntry<'_> {
    fn is(&self, other: &Self) -> bool {
        self.op == other.op && self.diff == other.diff
    }
}

pub(crate) fn planned<'a>(records: &'a [Record], is: &dyn Fn(&Instance) -> bool) -> Vec<WriteEntry<'a>> {
    let planned = records.iter().filter_map(|record| match &record.event {
        Event::Planned { instance, request, diff, perhaps, .. } if is(instance) => match &request.call {
            runbook_model::call::Call::Change(change) => {
                Some(WriteEntry { text: short(&words::request(request)), op: &change.op, diff, perhaps: *perhaps })
            }
            _ => None,
        },
        _ => None,
    });
    planned.collect()
}

fn instances(records: &[Record]) -> BTreeSet<Instance> {
    let ended = records.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, .. } => Some(instance.clone()),
        _ => None,
    });
    ended.collect()
}

/// Returns the instances whose plan says that it may be incomplete.
pub(crate) fn open(records: &[Record]) -> BTreeSet<Instance> {
    let open = records.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, outcome: StepOutcome::MayChange, .. }
        | Event::Looked { instance, response: Err(CallError::Unknown(_)), .. }
        | Event::Planned { instance, perhaps: true, .. } => Some(instance.clone()),
        _ => None,
    });
    open.collect()
}

/// Returns the number of the record at which the verification of an instance began.
pub(crate) fn proofs(records: &[Record], of: &Instance) -> Option<u64> {
    let verifying = |record: &&Record| matches!(&record.event, Event::Verifying { instance } if instance == of);
    records.iter().find(verifying).map(|record| record.seq)
}

/// Describes the first write that was planned as certain, but not made.
pub(crate) fn missing(planned: &[WriteEntry], applied: &[WriteEntry]) -> Option<String> {
    let sure = planned.iter().filter(|step| !step.perhaps);
    let missing = sure.into_iter().find(|step| !applied.iter().any(|made| made.op == step.op))?;
    Some(format!("the plan says without a doubt: {}; apply does not do it", missing.text))
}

pub(crate) fn different(planned: &[WriteEntry], applied: &[WriteEntry]) -> Option<String> {
    let count = planned.len().max(applied.len());
    (0..count).find_map(|place| match (planned.get(place), applied.get(place)) {
        (Some(step), Some(made)) if step.is(made) => None,
        (Some(step), Some(made)) if step.op == made.op => Some(format!(
            "the difference that the plan shows of `{}` is another than the one that apply makes",
            step.text
        )),
        (Some(step), Some(made)) => Some(format!("the plan says: {}; apply does: {}", step.text, made.text)),
        (Some(step), None) => Some(format!("the plan says: {}; apply does not do it", step.text)),
        (None, Some(made)) => Some(format!("apply does what the plan does not say: {}", made.text)),
        (None, None) => None,
    })
}
