//! Finds the repositories that a session uses.

use std::collections::BTreeSet;

use runbook_language::plan::{Repository, is_repository_input};
use runbook_model::words::safe;

use super::Session;
use crate::known_inputs::known_inputs;
use crate::notify::without_password;
use crate::steps::walk;

impl Session {
    /// Names each repository that the steps use, as far as that is known before the run.
    pub fn repositories(&self) -> BTreeSet<String> {
        let opens = |step: &_| self.catalog.action_of(step).filter(|action| action.backup_at.is_some());
        let mut opens_any = false;
        walk(&self.runbook, &mut |step| opens_any |= opens(&step.uses).is_some());
        let scope = self.scope();
        let steps = self.selected_steps().filter_map(|(_, it)| Some(known_inputs(it, opens(&it.uses)?, Some(&scope))));
        let steps = Vec::from_iter(steps);
        let tables = steps.iter().filter_map(|it| it.as_object()).chain(opens_any.then_some(&self.inputs.values));
        let named = tables.flatten().filter(|(name, _)| is_repository_input(name)).filter_map(|(_, it)| it.as_str());
        named.filter(|text| !text.is_empty()).map(|text| self.describe_repository(text)).collect()
    }

    /// Returns an address without its login, behind its name if it has one.
    pub(crate) fn describe_repository(&self, text: &str) -> String {
        safe(&match Repository::find(&self.runbook.repositories, text) {
            Some(it) => format!("{} at {}", it.name, without_password(&it.address)),
            None => without_password(text),
        })
    }
}
