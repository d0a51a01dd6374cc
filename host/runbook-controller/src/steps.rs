//! Queries over all steps of a runbook, including those of included runbooks.

use std::collections::BTreeSet;

use runbook_language::plan::{Runbook, Step, Uses};

/// Visits every step of a runbook and of the runbooks that it includes.
pub fn walk(runbook: &Runbook, visit: &mut impl FnMut(&Step)) {
    for step in &runbook.steps {
        visit(step);
        if let Uses::Include { runbook, .. } = &step.uses {
            walk(runbook, visit);
        }
    }
}

/// Returns the names of the plugins that the steps use.
pub(crate) fn used_plugins(runbook: &Runbook) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    walk(runbook, &mut |step| {
        if let Uses::Action { plugin, .. } = &step.uses {
            used.insert(plugin.clone());
        }
    });
    used
}
