//! Laws 3 and 6: a second run changes nothing, but a run after sabotage notices it.

use std::collections::BTreeSet;

use runbook_model::event::{Event, RunOutcome, Verb};
use runbook_model::words;
use runbook_world::{State, Thing, differences};

use crate::trial::{ReferenceRun, TrialRun, calls, failure, sent_writes, short};
use crate::{Breach, Case, Harness, Judgement, TrialError, TrialResult};

/// A sabotage of the state that a run has left.
pub(crate) struct SabotageTrial {
    pub(crate) what: String,
    /// True if it reverts a change that the case made.
    undoes: bool,
    /// The state after the sabotage. `None` if it leaves no trace.
    pub(crate) state: Option<State>,
}

impl Harness {
    pub(crate) async fn converges(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let trial = TrialRun::new(self, case, reference.end.clone())?;
        let ended = trial.run(Verb::Exec).await?;
        trial.gaps()?;
        let records = trial.records();
        if ended.outcome != RunOutcome::Succeeded {
            let why = failure(&records).unwrap_or_default();
            return Err(Breach::of(format!("the second apply fails: {why}")).after(calls(&records, u64::MAX)).into());
        }
        let again =
            sent_writes(&records).find(|made| !made.change.effect.repeats && !self.is_temporary(case, made.instance));
        if let Some(made) = again {
            let what = format!("the second apply changes something: {}", short(&words::request(made.request)));
            return Err(Breach::of(what).after(calls(&records, made.seq)).into());
        }
        Ok(Judgement::holds(1))
    }

    pub(crate) async fn notices(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let sabotages = self.sabotages(case, reference);
        let named = |what: &String| sabotages.iter().any(|harm| harm.undoes && harm.what == *what);
        if let Some(what) = case.unnoticed.keys().find(|what| !named(what)) {
            return Err(TrialError::Unjudged(format!(
                "`unnoticed` of the case names {what}, which it does not change"
            )));
        }

        let mut trials = 0;
        for (number, harm) in
            sabotages.into_iter().enumerate().filter(|(number, _)| self.is_selected(&number.to_string()))
        {
            let SabotageTrial { what, state, .. } = harm;
            if let Some(state) = state {
                trials += 1;
                self.is_noticed(case, state, &what, number).await?;
            }
        }

        match trials {
            0 => Err(TrialError::Unjudged(
                "the case leaves nothing that could be undone behind its back; `[[sabotage]]` in its world says what \
                 harm is to be noticed"
                    .to_owned(),
            )),
            trials => {
                let declared =
                    case.unnoticed.iter().map(|(what, why)| format!("declared: {what} is not missed: {why}"));
                Ok(Judgement::Holds { trials, notes: declared.collect() })
            }
        }
    }

    /// Returns the sabotage to try: each lasting change of the case reverted, and the sabotage that the case describes.
    pub(crate) fn sabotages(&self, case: &Case, reference: &ReferenceRun) -> Vec<SabotageTrial> {
        let ReferenceRun { before, end, .. } = reference;
        let lasting = self.lasting(case, reference);
        let things = differences(before, end).into_iter().filter(|thing| lasting.contains(thing)).map(|thing| {
            let mut state = end.clone();
            state.sabotage(&thing, before);
            // A simulated controller may have repaired it at once.
            let state = (!differences(&state, end).is_empty()).then_some(state);
            SabotageTrial { what: thing.to_string(), undoes: true, state }
        });
        let described = case.sabotage.iter().map(|sabotage| {
            let mut state = end.clone();
            sabotage.strike(&mut state);
            SabotageTrial { what: sabotage.to_string(), undoes: false, state: Some(state) }
        });
        things.chain(described).collect()
    }

    /// Returns the parts of the world that lasting writes changed. Writes that are declared harmless or repeating don't
    /// count.
    fn lasting(&self, case: &Case, reference: &ReferenceRun) -> BTreeSet<Thing> {
        let lasting: BTreeSet<_> = sent_writes(&reference.records)
            .filter(|made| {
                !made.change.effect.repeats && !made.is_harmless() && !self.is_temporary(case, made.instance)
            })
            .map(|made| (made.instance.clone(), made.call))
            .collect();
        let done =
            reference.end.done.iter().filter(|done| done.call.as_ref().is_some_and(|call| lasting.contains(call)));
        done.flat_map(|done| done.touched.iter().cloned()).collect()
    }

    async fn is_noticed(&self, case: &Case, state: State, what: &str, number: usize) -> Result<(), TrialError> {
        let trial = TrialRun::new(self, case, state)?;
        let ended = trial.run(Verb::Exec).await?;
        trial.gaps()?;
        let records = trial.records();
        let says = |event: &Event| matches!(event, Event::Verified { wrong, .. } if !wrong.is_empty());
        let noticed = ended.outcome != RunOutcome::Succeeded
            || sent_writes(&records).any(|made| !made.change.effect.repeats && !self.is_temporary(case, made.instance))
            || records.iter().any(|record| says(&record.event));
        let what = match (noticed, case.unnoticed.contains_key(what)) {
            (true, false) | (false, true) => return Ok(()),
            (false, false) => format!("somebody undid {what}, and neither converge nor verify notices"),
            (true, true) => format!("`unnoticed` of the case is not true any more: {what} is missed"),
        };
        Err(Breach::of(what).at(number.to_string()).after(calls(&records, u64::MAX)).into())
    }
}
