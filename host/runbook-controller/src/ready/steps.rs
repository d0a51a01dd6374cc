//! Makes a plan, and judges its steps. It runs each read-only step that can run today, and so opens the backups.

use std::collections::BTreeSet;

use runbook_language::plan::Uses;
use runbook_model::event::{Event, Instance, Record, StepOutcome};
use runbook_model::manifest::description::CHECKS;
use runbook_model::manifest::programs::DOUBT;
use runbook_model::words::count;
use serde::Deserialize;

use super::{Readiness, ReadyCheck};
use crate::describe;
use crate::error::ControllerError;
use crate::freshness::{AgeLimits, Aging};
use crate::frontend::Frontend;
use crate::session::Session;

/// A finding of an action that describes itself.
#[derive(Deserialize)]
struct Finding {
    what: String,
    state: Readiness,
    found: String,
    #[serde(default)]
    advice: String,
    /// The subject of the backup whose ages follow, in seconds.
    subject: Option<String>,
    backup_age: Option<i64>,
    test_age: Option<i64>,
}

impl Finding {
    /// Casts doubt on a finding whose backup or test restore is too old.
    fn judged(mut self, limits: &AgeLimits) -> Self {
        let now = crate::clock::now_ms();
        let backup = Aging::Backup(self.subject.as_deref().unwrap_or_default());
        let ages =
            [(backup, self.backup_age, "make a new backup"), (Aging::TestRestore, self.test_age, "test it again")];
        for (what, age, advice) in ages {
            let at = age.map(|seconds| now.saturating_add_signed(seconds.saturating_mul(-1000)));
            if self.state != Readiness::Missing && at.is_some_and(|at| !limits.is_fresh(what, at, now)) {
                self.state = Readiness::Doubtful;
                self.advice.extend([if self.advice.is_empty() { "" } else { "; " }, advice]);
            }
        }
        self
    }
}

/// Checks the steps. `is_missing` tells whether a check such as "host nas" has failed already.
pub(super) async fn check(
    session: &Session,
    is_missing: &dyn Fn(&str) -> bool,
    limits: &AgeLimits,
    frontend: &Frontend,
) -> Result<Vec<ReadyCheck>, ControllerError> {
    let records = describe::records(session.restricted_to(BTreeSet::new()), frontend).await?;
    let mut judge =
        Judge { session, is_missing, limits, checks: Vec::new(), checked: BTreeSet::new(), unchecked: Vec::new() };
    judge.read(&records);

    let Judge { mut checks, checked, unchecked, .. } = judge;
    let checked = checked.iter().filter(|step| !unchecked.contains(step)).count();
    if checked > 0 {
        checks.insert(0, ReadyCheck::good("plan", format!("no fault in {}", count(checked, "step"))));
    }
    if !unchecked.is_empty() {
        let advice = format!("`runbook plan {}` shows what they wait for", session.runbook.file);
        checks.push(ReadyCheck::unchecked(format!("these steps can't run today: {}", unchecked.join(", ")), advice));
    }
    Ok(checks)
}

struct Judge<'a> {
    session: &'a Session,
    is_missing: &'a dyn Fn(&str) -> bool,
    limits: &'a AgeLimits,
    checks: Vec<ReadyCheck>,
    /// The paths of steps.
    checked: BTreeSet<&'a str>,
    unchecked: Vec<&'a str>,
}

impl<'a> Judge<'a> {
    fn read(&mut self, records: &'a [Record]) {
        let (mut started, mut has_failed, mut is_restore_due) = (BTreeSet::new(), false, false);
        for record in records {
            match &record.event {
                Event::StepStarted { instance, .. } => drop(started.insert(instance)),
                Event::Log { instance, message, .. } if message.starts_with(DOUBT) => {
                    let (what, advice) = (format!("step {instance}"), "name its package in an earlier step");
                    self.checks.push(ReadyCheck::bad(Readiness::Doubtful, what, &message[DOUBT.len()..], advice));
                }
                Event::StepFinished { instance, outcome, outputs, reason, .. } => match outcome {
                    StepOutcome::Unchanged | StepOutcome::Changed => {
                        self.checked.insert(&instance.step);
                        self.add_findings(instance, &outputs[CHECKS]);
                        is_restore_due |= outputs[CHECKS].is_array() && outputs["is_due"] == true;
                    }
                    StepOutcome::Skipped if !has_failed => {}
                    StepOutcome::Skipped | StepOutcome::MayChange | StepOutcome::Cancelled => self.miss(&instance.step),
                    // It lacks what an earlier step, which has only described itself, would have restored.
                    StepOutcome::Failed if is_restore_due => self.miss(&instance.step),
                    // Its expressions lack the outputs of a step that has failed.
                    StepOutcome::Failed if has_failed && !started.contains(instance) => self.miss(&instance.step),
                    StepOutcome::Unreachable | StepOutcome::Denied | StepOutcome::Failed | StepOutcome::Stuck => {
                        has_failed = true;
                        let reason = reason.as_deref().unwrap_or("it fails");
                        self.add_failure(instance, *outcome, reason, started.contains(instance));
                    }
                },
                _ => {}
            }
        }
        // A failure may end the plan without a word about the later steps.
        let has_ended = |id: &str| {
            records.iter().any(|it| matches!(&it.event, Event::StepFinished { instance, .. } if instance.is_of(id)))
        };
        for step in self.session.runbook.steps.iter().filter(|step| has_failed && !has_ended(&step.id)) {
            self.miss(&step.id);
        }
    }

    fn miss(&mut self, step: &'a str) {
        if !self.unchecked.contains(&step) {
            self.unchecked.push(step);
        }
    }

    fn add_failure(&mut self, instance: &'a Instance, outcome: StepOutcome, reason: &str, has_started: bool) {
        let Some(step) = self.session.runbook.trail(&instance.step).and_then(|trail| trail.last().copied()) else {
            return self.miss(&instance.step);
        };
        let hosts = instance.host.clone().map_or_else(|| step.hosts(), |host| vec![host]);
        let targets = hosts.iter().map(|host| format!("host {host}"));
        let mut targets = targets.chain(step.cluster.iter().map(|cluster| format!("cluster {cluster}")));
        // These have checks of their own.
        if targets.any(|target| (self.is_missing)(&target))
            || outcome == StepOutcome::Denied && step.needs_receipt.is_some()
        {
            return self.miss(&instance.step);
        }

        let is_refusal = !step.require.is_empty() && (step.uses == Uses::None || !has_started);
        let needs_disaster = self.session.catalog.action_of(&step.uses).is_some_and(|action| action.needs_disaster);
        let (state, advice) = match outcome == StepOutcome::Failed && (is_refusal || needs_disaster) {
            true => {
                (Readiness::Doubtful, "a run would stop there today: check that this is only because nothing is broken")
            }
            false => (Readiness::Missing, "a run would fail there: correct the cause"),
        };
        self.checks.push(ReadyCheck::bad(state, format!("step {instance}"), reason, advice));
    }

    fn add_findings(&mut self, instance: &'a Instance, findings: &serde_json::Value) {
        let step = self.session.runbook.trail(&instance.step).and_then(|trail| trail.last().copied());
        let action = step.and_then(|step| self.session.catalog.action_of(&step.uses));
        if !action.is_some_and(|action| describe::has_output(action, CHECKS)) {
            return;
        }
        let Ok(findings) = Vec::<Finding>::deserialize(findings) else { return self.miss(&instance.step) };
        let place = instance.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
        let findings = findings.into_iter().map(|finding| finding.judged(self.limits));
        self.checks.extend(findings.map(|Finding { what, state, found, advice, .. }| ReadyCheck {
            what: format!("{what}{place}"),
            state,
            found,
            advice: Some(advice).filter(|advice| !advice.is_empty()),
        }));
    }
}
