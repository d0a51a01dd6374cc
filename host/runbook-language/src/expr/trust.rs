//! Finds out whether a value is computed from outputs of steps, and whether the runbook trusts those.
//!
//! Outputs come from hosts, which may be hostile. So a value that is computed from them can't widen what a step may
//! do, unless that step has `allow`, or every step that the value comes from is `trusted`.

use serde_json::Value;

use super::facts::{FACTS, visit_strings};
use super::scope::Scope;
use super::syntax::{Reference, references_of_text};

/// The trust in a value that is computed from outputs. The greatest of its parts applies to the whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// All steps that the value comes from are `trusted`.
    Trusted,
    /// A host may have chosen the value, and the runbook hasn't agreed to that.
    Untrusted,
}

/// Returns the trust in the value of a template, or `None` if no part of it depends on outputs.
pub fn trust_in(template: &Value, scope: &Scope) -> Option<Trust> {
    let mut trust = None;
    visit_strings(template, &mut |text| trust = trust.max(of_references(&references_of_text(text), scope)));
    trust
}

pub(super) fn of_references(references: &[Reference], scope: &Scope) -> Option<Trust> {
    references.iter().filter_map(|reference| of_reference(reference, scope)).max()
}

pub(super) fn of_reference(reference: &Reference, scope: &Scope) -> Option<Trust> {
    match (reference.root.as_str(), reference.key(0)) {
        ("steps", Some(id)) if scope.trusted_steps.contains(id) => Some(Trust::Trusted),
        ("steps", _) => Some(Trust::Untrusted),
        ("item" | "chosen", _) => scope.computed.get(&reference.root).copied(),
        ("host", Some(name)) if FACTS.contains(&name) => scope.computed.get("host").copied(),
        (root, Some(name)) => scope.computed.get(&format!("{root}.{name}")).copied(),
        (root, None) => {
            let is_below = |name: &str| name.strip_prefix(root).is_some_and(|rest| rest.starts_with('.'));
            scope.computed.iter().filter(|(name, _)| is_below(name)).map(|(_, trust)| *trust).max()
        }
    }
}
