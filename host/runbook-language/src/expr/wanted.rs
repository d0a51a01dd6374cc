//! Whose outputs a run has to keep in memory: with many hosts, all of them would be much.

use std::collections::BTreeSet;

use serde_json::json;

use super::facts::each_text;
use crate::plan::Runbook;

/// The steps that expressions of a runbook may refer to; none: any of them.
///
/// All texts are searched, whether they are expressions or not, so that a new key of the language can't be forgotten here.
pub fn wanted_steps(runbook: &Runbook) -> Option<BTreeSet<String>> {
    let mut wanted = BTreeSet::new();
    let steps = runbook.steps.iter().map(|step| json!(step));
    for part in steps.chain([json!(runbook.blocks), json!(runbook.vars)]) {
        each_text(&part, &mut |text| wanted.extend(named(text).map(|id| id.map(str::to_owned))));
    }
    wanted.into_iter().collect()
}

/// For each `steps` in a text, the ID of `steps.ID`; none where it goes on in another way.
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
