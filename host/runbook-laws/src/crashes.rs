//! Law 4: a run that crashes after any journal record resumes to the same final state.

use std::collections::BTreeMap;

use runbook_model::call::{SshWrite, Undo, WriteOp};
use runbook_model::event::{RunOutcome, Verb};
use runbook_world::{How, State, contrast, differences};

use crate::trial::{ReferenceRun, TrialRun, calls, failure, sent_writes, short};
use crate::{Breach, Case, Harness, Judgement, TrialError, TrialResult};

impl Harness {
    pub(crate) async fn resumes(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        let mut tried = CrashTrials::default();
        let last = reference.records.last().map_or(0, |record| record.seq);
        let changes: BTreeMap<u64, bool> =
            sent_writes(&reference.records).map(|made| (made.seq, made.is_process())).collect();
        for after in self.in_shard(1..=last) {
            // If no write is in flight at this record, there is only one way to crash.
            let hows: &[How] = match changes.get(&after) {
                None => &[How::Before],
                Some(false) => &[How::Before, How::After],
                Some(true) => &[How::Before, How::After, How::During],
            };
            for how in hows {
                let name = trial_name(after, *how);
                if self.is_selected(&name) {
                    self.cut(case, reference, (after, *how), &name, &mut tried).await?;
                }
            }
        }
        let CrashTrials { trials, stuck } = tried;
        let notes =
            stuck.first().map(|first| format!("after {} of {trials} cuts it ended stuck; {first}", stuck.len()));
        Ok(Judgement::Holds { trials, notes: notes.into_iter().collect() })
    }

    async fn cut(
        &self,
        case: &Case,
        reference: &ReferenceRun,
        crash: (u64, How),
        name: &str,
        tried: &mut CrashTrials,
    ) -> Result<(), TrialError> {
        let trial = TrialRun::new(self, case, case.world.clone())?;
        let first = trial.run_session(Verb::Exec, Some(crash)).await?;
        tried.trials += 1;
        if first.is_ok_and(|ended| ended.outcome == RunOutcome::Succeeded) {
            // Parallel steps come in any order, so this run may have ended before the crash point.
            return Ok(());
        }

        let at_cut = trial.records();
        let ended = trial.run(Verb::Resume).await?;
        trial.gaps()?;
        let broken = |what: String| TrialError::from(Breach::of(what).at(name).after(calls(&at_cut, crash.0)));
        let how = describe_crash(crash);
        match ended.outcome {
            RunOutcome::Succeeded => {}
            RunOutcome::Stuck => {
                let why = failure(&trial.records()).unwrap_or_default();
                tried.stuck.push(format!("after {name}: {}", short(&why)));
                return Ok(());
            }
            RunOutcome::Failed | RunOutcome::Cancelled => {
                let records = trial.records();
                let after: Vec<_> = records[at_cut.len().min(records.len())..].to_vec();
                return Err(broken(format!("{how}, it does not go on: {}", failure(&after).unwrap_or_default())));
            }
        }

        let state = trial.world.state().clone();
        if let Some(thing) = differences(&state, &reference.end).first() {
            let told = contrast(thing, &state, &reference.end);
            return Err(broken(format!("{how}, it comes to another end: {thing} is another: {told}")));
        }

        let (now, once) = (irreversible(&state), irreversible(&reference.end));
        if let Some((what, _)) = now.iter().find(|(what, count)| once.get(*what) != Some(count)) {
            return Err(broken(format!("{how}, what cannot be undone is done another number of times: {what}")));
        }
        Ok(())
    }
}

#[derive(Default)]
struct CrashTrials {
    trials: usize,
    /// The trials that got stuck and needed a person, with the reason.
    stuck: Vec<String>,
}

/// Returns the name of the trial with this crash.
pub(crate) fn trial_name(after: u64, how: How) -> String {
    let how = match how {
        How::Before => "before",
        How::After => "after",
        How::During => "during",
    };
    format!("{after}:{how}")
}

pub(crate) fn describe_crash((record, how): (u64, How)) -> String {
    match how {
        How::Before => format!("cut off after record {record}"),
        How::After => format!("cut off when the change of record {record} was done and its answer not heard"),
        How::During => format!("cut off while the program of record {record} was at work"),
    }
}

/// Counts how often each irreversible command was run.
pub(crate) fn irreversible(state: &State) -> BTreeMap<String, usize> {
    let mut count = BTreeMap::new();
    for done in &state.done {
        if let WriteOp::Ssh(SshWrite::Run { pipeline, undo: Undo::Irreversible(_), .. }) = &done.op {
            let words: Vec<String> = pipeline.iter().map(|command| command.argv.join(" ")).collect();
            *count.entry(format!("`{}` on {}", words.join(" | "), done.target)).or_default() += 1;
        }
    }
    count
}
