//! Finds the steps whose outputs a run must keep in memory. With many hosts, keeping all outputs would be expensive.

use std::collections::BTreeSet;

use serde_json::json;

use super::facts::visit_strings;
use crate::plan::Runbook;

/// Returns the ids of the steps that the runbook's expressions may refer to, or `None` if they may refer to any step.
///
/// All strings are searched, not only expressions, so that a new key of the language can't be forgotten here.
pub fn wanted_steps(runbook: &Runbook) -> Option<BTreeSet<String>> {
    let mut wanted = BTreeSet::new();
    let steps = runbook.steps.iter().map(|step| json!(step));
    for part in steps.chain([json!(runbook.blocks), json!(runbook.vars)]) {
        visit_strings(&part, &mut |text| wanted.extend(named(text).map(|id| id.map(str::to_owned))));
    }
    wanted.into_iter().collect()
}

/// Yields an item for each `steps` in a text: the ID of `steps.ID.`, or `None` if something else follows.
fn named(text: &str) -> impl Iterator<Item = Option<&str>> {
    text.match_indices("steps").map(|(at, word)| {
        let rest = text[at + word.len()..].strip_prefix('.')?;
        let (id, _) = rest.split_once('.')?;
        id.chars().all(|c| c.is_ascii_alphanumeric() || c == '_').then_some(id)
    })
}

#[cfg(test)]
mod tests {
    use super::named;

    #[test]
    fn only_a_plain_name_narrows_it_down() {
        for (text, expected) in [
            ("{{ vars.x }}", Some(vec![])),
            ("{{ steps.a.outputs.x }} and {{ steps.b_2.outcome }}", Some(vec!["a", "b_2"])),
            ("steps['a'].outputs", None),
            ("steps . a.outputs", None),
            ("steps.get('a').outputs", None),
            ("steps.a.outputs ~ steps", None),
            ("{% for id in steps %}", None),
        ] {
            assert_eq!(named(text).collect::<Option<Vec<_>>>(), expected, "{text}");
        }
    }
}
