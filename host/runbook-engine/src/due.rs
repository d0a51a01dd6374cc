//! Steps that are due after changes of others: "restart it when its configuration changed".
//!
//! What is due must outlive the run that made it so, whichever way that ends, and whoever goes on with it. So the machine that was changed
//! keeps a note of it, written before the change leaves, and removed when the step has succeeded there. The journal cannot carry it:
//! the next run has another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use runbook_language::plan::{OnUnreachable, Runbook, Step, Uses};
use runbook_model::call::{CallError, Level as LogLevel, Target};
use runbook_model::delta::sha256;
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_traits::backend::{CallContext, DueNote, FollowUp};

use crate::attempt::{Finished, Task};
use crate::broker::{Pulse, StepBroker};
use crate::clock;
use crate::journal::JournalError;
use crate::run::Engine;
use crate::shared::lock;
use crate::step::Spot;

/// Between two looks at a machine that does not answer, where the step waits for it.
const PAUSE: Duration = Duration::from_secs(5);

/// How long a machine is waited for where the step does not say.
const PATIENCE: Duration = Duration::from_secs(2 * 60 * 60);

/// Characters of a step's name in that of its note.
const LONGEST: usize = 80;

/// Which steps come after changes of which others, in one run.
#[derive(Default)]
pub struct Dues {
    rules: Mutex<Vec<Rule>>,
    /// In a plan: what would be due, by step and machine, and whether that is certain.
    planned: Mutex<BTreeMap<(String, String), (String, bool)>>,
    /// The notes that were met, by the path of their step.
    met: Mutex<Vec<(String, Target, DueNote)>>,
}

/// One step that comes after changes of others.
struct Rule {
    /// The name of the outermost runbook.
    runbook: String,
    /// Ids of the including steps.
    within: Vec<String>,
    step: String,
    after: Vec<String>,
    on: BTreeSet<String>,
}

impl Rule {
    /// The step as an instance of it has it, where a change of this instance makes it necessary.
    fn after(&self, instance: &Instance) -> Option<String> {
        let mut rest = instance.step.as_str();
        for id in &self.within {
            rest = inner(rest, id)?;
        }
        let prefix = &instance.step[..instance.step.len() - rest.len()];
        let inner = Instance { step: rest.to_owned(), host: None, item: None };
        self.after.iter().any(|id| inner.is_of(id)).then(|| format!("{prefix}{}", self.step))
    }
}

/// What stands behind the id of an including step: `outer/inner`, or `outer[item]/inner`.
fn inner<'a>(path: &'a str, outer: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(outer)?;
    match rest.strip_prefix('[') {
        Some(item) => item.split_once("]/").map(|(_, inner)| inner),
        None => rest.strip_prefix('/'),
    }
}

/// The name of a step's notes.
fn key(runbook: &str, step: &str) -> String {
    let whole = format!("{runbook} {step}");
    let plain = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') { c } else { '_' };
    let shown: String = whole.chars().map(plain).take(LONGEST).collect();
    format!("{}-{}", shown.trim_start_matches('.'), &sha256(whole.as_bytes())[..12])
}

impl Dues {
    /// Takes the rules of a runbook.
    pub(crate) fn learn(&self, runbook: &Runbook) {
        let mut rules = Vec::new();
        gather(&runbook.name, runbook, &mut Vec::new(), &mut rules);
        *lock(&self.rules) = rules;
    }

    /// The steps that a change of this instance makes necessary.
    pub(crate) fn after(&self, instance: &Instance) -> Vec<FollowUp> {
        let rules = lock(&self.rules);
        let owed = rules.iter().filter_map(|rule| {
            let step = rule.after(instance)?;
            Some(FollowUp { step: key(&rule.runbook, &step), after: instance.step.clone(), on: rule.on.clone() })
        });
        owed.collect()
    }

    /// The name of a step's notes, and the machines that may have some, where it comes after changes of others.
    pub(crate) fn of(&self, step: &str) -> Option<(String, BTreeSet<String>)> {
        let rules = lock(&self.rules);
        rules.iter().find_map(|rule| {
            let mut rest = step;
            for id in &rule.within {
                rest = inner(rest, id)?;
            }
            (rest == rule.step).then(|| (key(&rule.runbook, step), rule.on.clone()))
        })
    }

    /// In a plan: how an instance on these machines would end.
    pub(crate) fn plan(&self, instance: &Instance, on: &[String], outcome: StepOutcome) {
        let certain = match outcome {
            StepOutcome::Changed => true,
            StepOutcome::MayChange => false,
            _ => return,
        };
        let mut planned = lock(&self.planned);
        for owed in self.after(instance) {
            for machine in owed.on.iter().filter(|machine| on.contains(machine)) {
                let known = planned.entry((owed.step.clone(), machine.clone()));
                let (after, is_certain) = known.or_insert_with(|| (owed.after.clone(), certain));
                if certain && !*is_certain {
                    (*after, *is_certain) = (owed.after.clone(), true);
                }
            }
        }
    }

    /// What would make a step necessary on one of these machines, and whether that is certain.
    pub(crate) fn planned(&self, step: &str, on: &[String]) -> Option<(String, bool)> {
        let planned = lock(&self.planned);
        let found = on.iter().filter_map(|machine| planned.get(&(step.to_owned(), machine.clone())));
        found.max_by_key(|(_, certain)| *certain).cloned()
    }
}

fn gather(name: &str, runbook: &Runbook, within: &mut Vec<String>, rules: &mut Vec<Rule>) {
    for step in &runbook.steps {
        if !step.after_change_of.is_empty() {
            let mut on = step.hosts();
            if on.is_empty() {
                // It runs on no machine itself: what it comes after says where.
                let after = step.after_change_of.iter().filter_map(|id| runbook.step(id));
                on = after.flat_map(|step| step.all_hosts()).collect();
            }
            rules.push(Rule {
                runbook: name.to_owned(),
                within: within.clone(),
                step: step.id.clone(),
                after: step.after_change_of.clone(),
                on: on.into_iter().collect(),
            });
        }
        if let Uses::Include { runbook, .. } = &step.uses {
            within.push(step.id.clone());
            gather(name, runbook, within, rules);
            within.pop();
        }
    }
}

/// Whether an instance is to be carried out.
pub(crate) enum Duty {
    /// It does not come after changes of others.
    Always,
    /// It is due; why.
    Due(String),
    /// In a plan: it may be; why.
    Perhaps(String),
    /// It is not; why.
    None(String),
}

impl Engine {
    /// Whether an instance is to be carried out, or how it ends where that cannot be found out.
    pub(crate) async fn duty(&self, spot: Spot<'_, '_>, task: &Task<'_>) -> Result<Duty, Finished> {
        let step = &task.instance.step;
        let known = if spot.step.after_change_of.is_empty() { None } else { self.shared.dues.of(step) };
        let Some((key, places)) = known else { return Ok(Duty::Always) };
        let machines = machines(task, places);
        if let Some((after, certain)) = self.shared.dues.planned(&key, &machines) {
            let would = if certain { "would" } else { "may" };
            let why = format!("since {after} {would} change");
            return Ok(if certain { Duty::Due(why) } else { Duty::Perhaps(why) });
        }
        // One that was cut off is gone on with.
        let past = self.shared.past.past(&task.instance);
        let mut due = past.is_some_and(|past| past.started.is_some() && past.ended.is_none()).then(String::new);
        for machine in machines {
            let target = Target::Machine(machine);
            let creator = || Some(lock(spot.overlay?).creator(&target)?.to_owned());
            let found = match (self.note(spot.step, task, &target, &key).await, creator()) {
                (Ok(found), _) => found,
                (Err(_), Some(step)) => return Ok(Duty::Perhaps(format!("cannot be looked at before {step}"))),
                (Err(finished), None) => return Err(finished),
            };
            let Some(found) = found else { continue };
            let ended = past.and_then(|past| past.ended.as_ref());
            // It was carried out since, and the run broke off before the note was removed.
            let is_done = found.run == self.shared.run
                && ended.is_some_and(|ended| {
                    matches!(ended.outcome, StepOutcome::Unchanged | StepOutcome::Changed)
                        && ended.record > found.record
                });
            if !is_done {
                let DueNote { after, run, .. } = &found;
                due = Some(if *run == self.shared.run {
                    format!("since {after} changed")
                } else {
                    format!("since {after} changed in the run {run}")
                });
            }
            lock(&self.shared.dues.met).push((step.clone(), target, found));
        }
        let nothing = || format!("nothing has changed that it comes after: {}", spot.step.after_change_of.join(", "));
        Ok(due.map_or_else(|| Duty::None(nothing()), Duty::Due))
    }

    /// The note of a step on a machine.
    async fn note(
        &self,
        step: &Step,
        task: &Task<'_>,
        target: &Target,
        key: &str,
    ) -> Result<Option<DueNote>, Finished> {
        let ask = || async {
            let context = self.context(&task.instance, target, true);
            self.shared.backend.due(target, key, &context).await
        };
        self.ask_machine(step, ask).await
    }

    /// Asks a machine for what must be known before a step begins there. One that does not answer is waited for where the step says so.
    pub(crate) async fn ask_machine<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        step: &Step,
        ask: impl Fn() -> F,
    ) -> Result<T, Finished> {
        let patience = clock::now() + step.timeout_ms.map_or(PATIENCE, Duration::from_millis);
        loop {
            let error = match ask().await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let outcome = match (&error, step.on_unreachable) {
                _ if self.shared.cancel.is_cancelled() => StepOutcome::Cancelled,
                (CallError::Unreachable(_), OnUnreachable::Wait) if clock::now() < patience => {
                    tokio::select! {
                        () = tokio::time::sleep(PAUSE) => {}
                        () = self.shared.cancel.cancelled() => {}
                    }
                    self.shared.prefetch.drop_all();
                    continue;
                }
                (CallError::Unreachable(_), OnUnreachable::Skip) => StepOutcome::Skipped,
                (CallError::Unreachable(_), _) => StepOutcome::Unreachable,
                _ => StepOutcome::Failed,
            };
            return Err(Finished::without_outputs(outcome, error.to_string()));
        }
    }

    /// A step was carried out for all of its items: where it ended well, it is not due any more.
    pub(crate) async fn fulfil(&self, spot: Spot<'_, '_>) -> Result<(), JournalError> {
        if spot.step.after_change_of.is_empty() || spot.overlay.is_some() {
            return Ok(());
        }
        let path = spot.level.path(&spot.step.id);
        let met: Vec<_> = lock(&self.shared.dues.met).extract_if(.., |(step, ..)| *step == path).collect();
        let outcomes = spot.level.outcomes(&spot.step.id);
        let mut done = BTreeSet::new();
        for (_, target, due) in met {
            let is_here = |host: &Option<String>| host.as_ref().is_none_or(|host| *host == target.to_string());
            let here: Vec<_> = outcomes.iter().filter(|(host, _)| is_here(host)).map(|(_, outcome)| *outcome).collect();
            let well = here.iter().all(|outcome| outcome.is_some_and(StepOutcome::is_ok));
            let ran = here.iter().any(|outcome| *outcome != Some(StepOutcome::Skipped));
            if !well || !ran || !done.insert(target.to_string()) {
                continue;
            }
            let instance = Instance { step: path.clone(), host: Some(target.to_string()), item: None };
            let context = self.context(&instance, &target, false);
            if let Err(error) = self.shared.backend.clear_due(&target, &due, &context).await {
                let message =
                    format!("{target} still notes that it is due, so the next run carries it out again: {error}");
                self.shared.journal.append(Event::Log { instance, level: LogLevel::Warn, message }, false).await?;
            }
        }
        Ok(())
    }

    /// The circumstances of a look at notes, or of the removal of one.
    pub(crate) fn context(&self, instance: &Instance, target: &Target, read_only: bool) -> CallContext {
        let pulse = Pulse::after(None, self.shared.now_ms());
        let context = StepBroker::of_journal(&self.shared, instance, target, None, pulse).context(None, 0, None);
        // What has succeeded is noted as that although the run was cancelled.
        let cancel = if read_only { self.shared.cancel.clone() } else { context.cancel.clone() };
        CallContext { read_only, cancel, ..context }
    }
}

/// The machines of an instance; where it runs on none, those that keep its notes.
fn machines(task: &Task<'_>, places: BTreeSet<String>) -> Vec<String> {
    let own: BTreeSet<String> = task.roles.iter().flat_map(|(_, hosts)| hosts).cloned().collect();
    (if own.is_empty() { places } else { own }).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(within: &[&str]) -> Rule {
        Rule {
            runbook: "home".to_owned(),
            within: within.iter().map(|id| (*id).to_owned()).collect(),
            step: "restart".to_owned(),
            after: vec!["conf".to_owned()],
            on: BTreeSet::from(["n1".to_owned()]),
        }
    }

    fn after(rule: &Rule, step: &str) -> Option<String> {
        rule.after(&Instance { step: step.to_owned(), host: None, item: None })
    }

    #[test]
    fn a_step_is_due_after_changes_of_those_that_it_names_and_of_what_they_include() {
        let top = rule(&[]);
        assert_eq!(after(&top, "conf").as_deref(), Some("restart"));
        assert_eq!(after(&top, "conf[a]/deep").as_deref(), Some("restart"));
        assert_eq!(after(&top, "config"), None);
        let inner = rule(&["rung"]);
        assert_eq!(after(&inner, "rung/conf").as_deref(), Some("rung/restart"));
        assert_eq!(after(&inner, "rung[a/b]/conf").as_deref(), Some("rung[a/b]/restart"));
        assert_eq!(after(&inner, "conf"), None);
        assert_eq!(after(&inner, "rungs/conf"), None);
    }

    #[test]
    fn notes_have_plain_names_that_differ() {
        let long = "x".repeat(300);
        let steps = ["a", "a/b", "a_b", "a[b]/c", "a[b]_c", "..", "ä", "ö", &long];
        let keys: BTreeSet<String> = steps.iter().map(|step| key(".home", step)).collect();
        assert_eq!(keys.len(), steps.len());
        for key in &keys {
            assert!(!key.starts_with('.') && key.len() < 100, "{key}");
            assert!(key.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)), "{key}");
        }
    }
}
