//! Drift: the differences between the runbook and its targets that a plan finds, compared with those found before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use runbook_model::call::Call;
use runbook_model::delta::sha256;
use runbook_model::event::{Event, Instance, Record, StepOutcome, Verb};
use runbook_model::words;
use serde::{Deserialize, Serialize};

/// One way in which a target differs from the runbook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The step instance that found the difference.
    pub instance: Instance,
    /// Summaries of the changes that the step would make, or the reason why it can't tell.
    #[serde(rename = "what")]
    pub summaries: Vec<String>,
    /// A digest that identifies the difference across plans.
    pub digest: String,
    /// The time at which the difference was first found, in milliseconds since 1970.
    #[serde(default)]
    pub since: u64,
    /// Set if a person has accepted the difference for some time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<AcceptedDifference>,
}

/// A person's decision that a difference needn't be reported for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedDifference {
    /// The end of the acceptance, in milliseconds since 1970.
    pub until: u64,
    /// The reason that the person gave.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub because: String,
}

impl Difference {
    /// True if this difference is accepted and `other` has no further summaries. So a file whose content changes every
    /// night stays accepted.
    fn covers(&self, other: &Self) -> bool {
        self.accepted.is_some()
            && self.instance == other.instance
            && other.summaries.iter().all(|summary| self.summaries.contains(summary))
    }
}

/// The differences that one plan found.
#[derive(Debug, Default)]
pub struct DriftFindings {
    differences: Vec<Difference>,
    /// The instances that were evaluated completely. A difference that they no longer find is gone.
    evaluated: BTreeSet<Instance>,
    /// The instances that weren't evaluated, because another step must run first or their host may be down.
    unevaluated: BTreeSet<Instance>,
    /// True if some step failed, so that other steps may be missing from the plan.
    has_gaps: bool,
    /// If set, only this step counts.
    only: Option<String>,
}

impl DriftFindings {
    /// Collects the differences from the records of a plan.
    ///
    /// Only certain differences count. A command without a guard runs every time, and the steps after it can't be
    /// evaluated, whether or not anything differs.
    pub fn of(records: &[Record]) -> Self {
        let mut found = Self::default();
        let mut planned: BTreeMap<&Instance, Vec<(String, &str)>> = BTreeMap::new();
        for record in records {
            match &record.event {
                Event::Planned { instance, request, diff, perhaps: false, .. } => {
                    let repeats = matches!(&request.call, Call::Change(change) if change.effect.repeats);
                    if !repeats {
                        let text = diff.text.as_deref().unwrap_or_default();
                        planned.entry(instance).or_default().push((diff.summary.clone(), text));
                    }
                }
                Event::StepFinished { instance, outcome, reason, .. } => {
                    if matches!(outcome, StepOutcome::Unchanged | StepOutcome::Changed) {
                        found.evaluated.insert(instance.clone());
                    } else if matches!(outcome, StepOutcome::MayChange | StepOutcome::Skipped) {
                        found.unevaluated.insert(instance.clone());
                    }
                    found.has_gaps |= !outcome.is_ok();
                    let changes = planned.remove(instance).unwrap_or_default();
                    if outcome.is_ok() && changes.is_empty() {
                        continue;
                    }
                    // The text of an error varies between runs, so the digest only has the outcome.
                    let word = words::outcome(*outcome, Verb::Plan);
                    let all = if outcome.is_ok() { format!("{changes:?}") } else { String::new() };
                    let mut summaries: Vec<String> = changes.into_iter().map(|(summary, _)| summary).collect();
                    if !outcome.is_ok() {
                        let why = reason.as_deref().and_then(|why| why.lines().next()).unwrap_or_default();
                        summaries = vec![if why.starts_with(word) { why.to_owned() } else { format!("{word}: {why}") }];
                    }
                    let digest = sha256(format!("{instance} {word} {all}").as_bytes());
                    let instance = instance.clone();
                    found.differences.push(Difference { instance, summaries, digest, since: 0, accepted: None });
                }
                _ => {}
            }
        }
        found
    }

    /// Restricts the findings to one step. They then say nothing about the other steps.
    #[must_use]
    pub fn only(mut self, step: &str) -> Self {
        self.differences.retain(|found| found.instance.is_of(step));
        self.only = Some(step.to_owned());
        self
    }

    /// True if the instance may have a difference that this plan didn't find.
    fn may_miss(&self, instance: &Instance) -> bool {
        let counts = self.only.as_ref().is_none_or(|step| instance.is_of(step));
        let was_evaluated =
            if self.has_gaps { self.evaluated.contains(instance) } else { !self.unevaluated.contains(instance) };
        !counts || !was_evaluated
    }
}

/// The drift of one runbook, as remembered between plans.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DriftState {
    /// All current differences, oldest first.
    pub differences: Vec<Difference>,
}

impl DriftState {
    /// Updates the state with the findings of a plan. Returns the differences to report: new ones, and those whose
    /// acceptance has expired.
    pub fn learn(&mut self, found: DriftFindings, now: u64) -> Vec<Difference> {
        for new in &found.differences {
            if self.differences.iter().all(|known| known.digest != new.digest)
                && let Some(known) = self.differences.iter_mut().find(|known| known.covers(new))
            {
                known.digest.clone_from(&new.digest);
                known.summaries.clone_from(&new.summaries);
            }
        }

        let there: BTreeSet<&str> = found.differences.iter().map(|found| found.digest.as_str()).collect();
        self.differences.retain(|known| there.contains(known.digest.as_str()) || found.may_miss(&known.instance));
        let mut news = Vec::new();

        for difference in found.differences {
            match self.differences.iter_mut().find(|known| known.digest == difference.digest) {
                Some(known) => {
                    if known.accepted.take_if(|accepted| accepted.until < now).is_some() {
                        news.push(known.clone());
                    }
                }
                None => {
                    let difference = Difference { since: now, ..difference };
                    news.push(difference.clone());
                    self.differences.push(difference);
                }
            }
        }
        news
    }

    /// Accepts all current differences of a step, and returns their number.
    pub fn accept(&mut self, step: &str, accepted: &AcceptedDifference) -> usize {
        let of_step = self.differences.iter_mut().filter(|known| known.instance.is_of(step));
        of_step.map(|known| known.accepted = Some(accepted.clone())).count()
    }
}

/// Formats differences as lines for a message.
pub fn lines(differences: &[Difference]) -> String {
    differences.iter().fold(String::new(), |mut text, difference| {
        for (number, summary) in difference.summaries.iter().enumerate() {
            let _ = match number {
                0 => writeln!(text, "  {}: {}", difference.instance, words::safe(summary)),
                _ => writeln!(text, "    {}", words::safe(summary)),
            };
        }
        text
    })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use runbook_model::call::{Change, Effect, Request, SshWrite, Target, WriteOp};
    use runbook_model::event::Diff;

    fn instance(step: &str) -> Instance {
        Instance { step: step.into(), host: Some("nas".into()), item: None }
    }

    fn planned(step: &str, summary: &str, repeats: bool, perhaps: bool) -> Event {
        with_text(step, summary, None, repeats, perhaps)
    }

    fn with_text(step: &str, summary: &str, text: Option<&str>, repeats: bool, perhaps: bool) -> Event {
        let op = WriteOp::Ssh(SshWrite::Reboot { timeout_ms: 1 });
        let change = Change { op, effect: Effect { repeats, ..Effect::default() } };
        let request = Request { target: Target::Machine("nas".into()), call: Call::Change(change) };
        let diff = Diff { summary: summary.into(), text: text.map(str::to_owned) };
        Event::Planned { instance: instance(step), call: 1, request, diff, perhaps }
    }

    fn finished(step: &str, outcome: StepOutcome, reason: &str) -> Event {
        let reason = Some(reason.to_owned());
        Event::StepFinished { instance: instance(step), outcome, outputs: Value::Null, reason, elapsed_ms: 1 }
    }

    fn learn(known: &mut DriftState, now: u64, events: Vec<Event>) -> Vec<String> {
        let records: Vec<Record> = events.into_iter().map(|event| Record { seq: 1, at: 1, event }).collect();
        known
            .learn(DriftFindings::of(&records), now)
            .into_iter()
            .map(|difference| difference.summaries.join("; "))
            .collect()
    }

    #[test]
    fn a_difference_is_told_once_until_it_is_gone() {
        let mut known = DriftState::default();
        let differs = || vec![planned("conf", "update a", false, false), finished("conf", StepOutcome::Changed, "")];
        assert_eq!(learn(&mut known, 1, differs()), ["update a"]);
        for now in 2..1000 {
            assert!(learn(&mut known, now, differs()).is_empty());
        }
        let unreachable = || vec![finished("conf", StepOutcome::Unreachable, "no route")];
        assert_eq!(learn(&mut known, 1000, unreachable()), ["unreachable: no route"]);
        assert!(learn(&mut known, 1001, vec![finished("conf", StepOutcome::Unreachable, "timed out")]).is_empty());
        assert!(learn(&mut known, 1002, differs()).is_empty(), "it was there all the time");
        assert!(learn(&mut known, 1003, vec![finished("conf", StepOutcome::Unchanged, "")]).is_empty());
        assert!(known.differences.is_empty());
        assert_eq!(learn(&mut known, 1004, differs()), ["update a"]);
        assert_eq!(known.differences[0].since, 1004);
    }

    #[test]
    fn what_is_accepted_comes_back_after_its_date() {
        let mut known = DriftState::default();
        let differs = || vec![planned("conf", "update a", false, false), finished("conf", StepOutcome::Changed, "")];
        learn(&mut known, 1, differs());
        assert_eq!(known.accept("other", &AcceptedDifference { until: 50, because: String::new() }), 0);
        assert_eq!(known.accept("conf", &AcceptedDifference { until: 50, because: "on holiday".into() }), 1);
        assert!(learn(&mut known, 50, differs()).is_empty());
        assert_eq!(learn(&mut known, 51, differs()), ["update a"]);
        assert!(learn(&mut known, 52, differs()).is_empty());
        let other = vec![planned("conf", "update b", false, false), finished("conf", StepOutcome::Changed, "")];
        assert_eq!(learn(&mut known, 53, other), ["update b"]);
    }

    #[test]
    fn what_is_accepted_may_have_another_content_each_night() {
        // As it was written before accepted differences were compared by more than their digests.
        let old = r#"{"differences":[{"instance":{"step":"conf","host":"nas"},"what":["update a","update b"],"digest":"0","since":1,
            "accepted":{"until":50,"because":"on holiday"}}]}"#;
        let mut known: DriftState = serde_json::from_str(old).expect("it is as it was written");
        let differs = |files: &[&str], night: u64| {
            let text = format!("+{night}");
            let mut events: Vec<Event> = files
                .iter()
                .map(|file| with_text("conf", &format!("update {file}"), Some(&text), false, false))
                .collect();
            events.push(finished("conf", StepOutcome::Changed, ""));
            events
        };
        for night in 2..10 {
            assert!(learn(&mut known, night, differs(&["a", "b"], night)).is_empty());
        }
        assert_eq!((known.differences.len(), known.differences[0].since), (1, 1));
        assert!(learn(&mut known, 10, differs(&["a"], 10)).is_empty(), "one of them is as it should be");
        assert_eq!(learn(&mut known, 11, differs(&["a", "c"], 11)), ["update a; update c"]);
        let unreachable = vec![finished("conf", StepOutcome::Unreachable, "no route")];
        assert_eq!(learn(&mut known, 12, unreachable), ["unreachable: no route"]);

        let mut known: DriftState = serde_json::from_str(old).expect("it is as it was written");
        assert_eq!(learn(&mut known, 51, differs(&["a"], 51)), ["update a"], "its date is over");
        assert_eq!(learn(&mut known, 52, differs(&["a"], 52)), ["update a"], "nobody accepts it now");
    }

    #[test]
    fn to_accept_one_step_keeps_quiet_about_no_other() {
        let mut known = DriftState::default();
        let differ = |step: &str| [planned(step, "update", false, false), finished(step, StepOutcome::Changed, "")];
        let all = || -> Vec<Record> {
            let events = differ("conf").into_iter().chain(differ("motd"));
            events.map(|event| Record { seq: 1, at: 1, event }).collect()
        };
        known.learn(DriftFindings::of(&all()).only("conf"), 1);
        assert_eq!(known.accept("conf", &AcceptedDifference { until: 50, because: String::new() }), 1);
        let news = known.learn(DriftFindings::of(&all()), 2);
        assert_eq!(news.iter().map(|found| found.instance.step.as_str()).collect::<Vec<_>>(), ["motd"]);
    }

    #[test]
    fn what_left_the_runbook_differs_no_more() {
        let mut known = DriftState::default();
        let differs = || vec![planned("conf", "update a", false, false), finished("conf", StepOutcome::Changed, "")];
        learn(&mut known, 1, differs());
        learn(&mut known, 2, vec![finished("motd", StepOutcome::Unreachable, "no route")]);
        assert_eq!(known.differences.len(), 2, "it may have stood behind that step");
        learn(
            &mut known,
            3,
            vec![finished("conf", StepOutcome::MayChange, ""), finished("motd", StepOutcome::Unchanged, "")],
        );
        assert_eq!(known.differences.len(), 1, "nobody can tell yet");
        learn(&mut known, 4, vec![finished("motd", StepOutcome::Unchanged, "")]);
        assert!(known.differences.is_empty());
    }

    #[test]
    fn what_runs_each_time_is_no_difference() {
        let events = vec![
            planned("sync", "run sync", true, false),
            finished("sync", StepOutcome::Changed, ""),
            planned("conf", "write a", false, true),
            finished("conf", StepOutcome::MayChange, "cannot be checked before sync"),
        ];
        assert!(learn(&mut DriftState::default(), 1, events).is_empty());
    }
}
