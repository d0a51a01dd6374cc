//! The rules of `after_change_of`: which steps become due when another step changes something.
//!
//! A due step, such as a restart after a change of configuration, must outlive the run that made it due. The journal
//! can't carry that, because the next run has another one. So the changed machine keeps a note, which is written before
//! the change and removed when the step has succeeded there. `step/due.rs` reads those notes.

use std::collections::BTreeSet;
use std::sync::Mutex;

use runbook_language::plan::{Runbook, Uses};
use runbook_model::delta::sha256;
use runbook_model::event::Instance;
use runbook_traits::backend::FollowUp;

use crate::sync::lock;

/// The start of the reason for which a step that isn't due is skipped. The journal has no other sign of that.
pub const NOT_DUE: &str = "nothing has changed that it comes after";

/// The most characters of a step's name that go into the name of its note.
const MAX_NAME: usize = 80;

/// The `after_change_of` rules of a runbook and of all that it includes.
#[derive(Default)]
pub(crate) struct FollowUpRules(Mutex<Vec<Rule>>);

/// The rule of one step with `after_change_of`.
struct Rule {
    /// The name of the outermost runbook.
    runbook: String,
    /// The ids of the steps that include the step's runbook, outermost first.
    within: Vec<String>,
    step: String,
    after: Vec<String>,
    /// The machines that keep the step's notes.
    on: BTreeSet<String>,
}

impl Rule {
    /// Returns the path of this rule's step, if a change by `instance` makes it due.
    fn after(&self, instance: &Instance) -> Option<String> {
        let rest = self.strip_includes(&instance.step)?;
        let prefix = &instance.step[..instance.step.len() - rest.len()];
        let inner = Instance { step: rest.to_owned(), host: None, item: None };
        self.after.iter().any(|id| inner.is_of(id)).then(|| format!("{prefix}{}", self.step))
    }

    /// Removes the including steps from the start of a path. Returns `None` if the path has other ones.
    fn strip_includes<'a>(&self, path: &'a str) -> Option<&'a str> {
        self.within.iter().try_fold(path, |rest, outer| strip_include(rest, outer))
    }
}

/// Returns `inner` of the path `outer/inner` or `outer[item]/inner`.
fn strip_include<'a>(path: &'a str, outer: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(outer)?;
    match rest.strip_prefix('[') {
        Some(item) => item.split_once("]/").map(|(_, inner)| inner),
        None => rest.strip_prefix('/'),
    }
}

/// Returns the file name of a step's note.
fn note_name(runbook: &str, step: &str) -> String {
    let whole = format!("{runbook} {step}");
    let plain = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') { c } else { '_' };
    let shown: String = whole.chars().map(plain).take(MAX_NAME).collect();
    format!("{}-{}", shown.trim_start_matches('.'), &sha256(whole.as_bytes())[..12])
}

impl FollowUpRules {
    /// Replaces the rules with those of a runbook.
    pub(crate) fn load(&self, runbook: &Runbook) {
        let mut rules = Vec::new();
        collect(&runbook.name, runbook, &mut Vec::new(), &mut rules);
        *lock(&self.0) = rules;
    }

    /// Returns the steps that a change by this instance makes due.
    pub(crate) fn after(&self, instance: &Instance) -> Vec<FollowUp> {
        let rules = lock(&self.0);
        let follow_ups = rules.iter().filter_map(|rule| {
            let step = note_name(&rule.runbook, &rule.after(instance)?);
            Some(FollowUp { step, after: instance.step.clone(), on: rule.on.clone() })
        });
        follow_ups.collect()
    }

    /// For a step with `after_change_of`, returns the name of its note and the machines that may have one.
    pub(crate) fn note_of(&self, step: &str) -> Option<(String, BTreeSet<String>)> {
        let rules = lock(&self.0);
        let rule = rules.iter().find(|rule| rule.strip_includes(step) == Some(&rule.step))?;
        Some((note_name(&rule.runbook, step), rule.on.clone()))
    }
}

fn collect(name: &str, runbook: &Runbook, within: &mut Vec<String>, rules: &mut Vec<Rule>) {
    for step in &runbook.steps {
        if !step.after_change_of.is_empty() {
            let mut on = step.hosts();
            if on.is_empty() {
                // A step without machines has its notes on the machines of the steps that it follows.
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
            collect(name, runbook, within, rules);
            within.pop();
        }
    }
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
        let keys: BTreeSet<String> = steps.iter().map(|step| note_name(".home", step)).collect();
        assert_eq!(keys.len(), steps.len());
        for key in &keys {
            assert!(!key.starts_with('.') && key.len() < 100, "{key}");
            assert!(key.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)), "{key}");
        }
    }
}
