//! Selects the steps of a session by id, by tag, or from a step on.

use std::collections::BTreeSet;

use runbook_language::plan::{Runbook, Step};

use crate::error::ControllerError;

/// The user's choice of steps. The default selects all.
#[derive(Debug, Clone, Default)]
pub struct StepFilter {
    /// Selects only these steps. It is ignored if tags are given.
    pub only: Vec<String>,
    /// Selects only steps with any of these tags.
    pub tags: Vec<String>,
    /// Leaves out steps with any of these tags.
    pub skip_tags: Vec<String>,
    /// Leaves out the steps before this one.
    pub from: Option<String>,
}

/// A [`StepFilter`] with its tags resolved to step ids. An empty `only` means all steps.
#[derive(Debug, Clone, Default)]
pub(crate) struct StepSelection {
    pub(crate) only: BTreeSet<String>,
    pub(crate) from: Option<String>,
}

impl StepFilter {
    /// True if nothing is filtered out.
    pub(crate) fn is_empty(&self) -> bool {
        [&self.only, &self.tags, &self.skip_tags].into_iter().all(Vec::is_empty) && self.from.is_none()
    }

    /// Applies the filter to a runbook. Fails if it names a step or tag that the runbook doesn't have.
    pub(super) fn select(&self, runbook: &Runbook) -> Result<StepSelection, ControllerError> {
        self.check_step_ids(runbook)?;
        Ok(StepSelection { only: self.selected_ids(runbook)?, from: self.from.clone() })
    }

    fn selected_ids(&self, runbook: &Runbook) -> Result<BTreeSet<String>, ControllerError> {
        if self.tags.is_empty() && self.skip_tags.is_empty() {
            return Ok(self.only.iter().cloned().collect());
        }
        let known: BTreeSet<&str> = runbook.steps.iter().flat_map(|step| &step.tags).map(String::as_str).collect();
        if let Some(unknown) = self.tags.iter().chain(&self.skip_tags).find(|tag| !known.contains(tag.as_str())) {
            let error = ControllerError::usage(format!("no step has the tag `{unknown}`"));
            let help = runbook_language::diagnostic::name_help(unknown, "tags", known.iter().copied());
            return Err(help.into_iter().fold(error, ControllerError::hint));
        }

        let has = |step: &Step, tags: &[String]| step.tags.iter().any(|tag| tags.contains(tag));
        let selected = runbook
            .steps
            .iter()
            .filter(|step| (self.tags.is_empty() || has(step, &self.tags)) && !has(step, &self.skip_tags));
        let selected: BTreeSet<String> = selected.map(|step| step.id.clone()).collect();
        if selected.is_empty() {
            return Err(ControllerError::usage("these tags leave no step"));
        }
        Ok(selected)
    }

    fn check_step_ids(&self, runbook: &Runbook) -> Result<(), ControllerError> {
        let steps: Vec<&str> = runbook.steps.iter().map(|step| step.id.as_str()).collect();
        for name in self.only.iter().chain(&self.from) {
            if !steps.contains(&name.as_str()) {
                let help = runbook_language::diagnostic::name_help(name, "steps", steps.iter().copied());
                let error = ControllerError::usage(format!("the runbook has no step `{name}`"));
                return Err(match help {
                    Some(help) => error.hint(help),
                    None => error,
                });
            }
        }
        Ok(())
    }
}
