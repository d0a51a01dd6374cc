//! Checks the order of steps: `needs`, `after_change_of` and `created_by`.

use std::collections::BTreeMap;

use crate::diagnostic::{Diagnostic, name_help};
use crate::parse::step_set::StepSet;
use crate::parse::steps::StepChecker;
use crate::plan::{Step, Uses};
use crate::syntax::{Block, Spanned, Step as RawStep};

impl StepChecker<'_> {
    /// Checks `needs`. Returns, for each step, the set of steps that have ended when it begins.
    pub(super) fn order(&self, raw: &[RawStep], indices: &BTreeMap<&str, usize>) -> Vec<StepSet> {
        let mut before: Vec<StepSet> = Vec::with_capacity(raw.len());
        for (i, step) in raw.iter().enumerate() {
            let mut mine = StepSet::default();
            match &step.needs {
                None => mine = StepSet::first(i),
                Some(needs) => {
                    for need in needs {
                        match indices.get(need.value.as_str()) {
                            Some(&j) if j < i => {
                                mine.insert_all(&before[j]);
                                mine.insert(j);
                            }
                            Some(&j) => self.report_forward(raw, indices, i, j, need),
                            None => {
                                let diagnostic = Diagnostic::error(
                                    "undefined-step",
                                    format!("`needs` names the step `{}`, which is not there", need.value),
                                )
                                .maybe_help(name_help(
                                    &need.value,
                                    "steps above",
                                    raw[..i].iter().map(|s| s.id.value.as_str()),
                                ));
                                self.r.report(&need.span, diagnostic);
                            }
                        }
                    }
                }
            }
            before.push(mine);
        }
        before
    }

    /// Reports that step `from` needs step `to`, which doesn't come before it.
    fn report_forward(
        &self,
        raw: &[RawStep],
        index: &BTreeMap<&str, usize>,
        from: usize,
        to: usize,
        need: &Spanned<String>,
    ) {
        let diagnostic = if from == to {
            Diagnostic::error("cycle", format!("the step `{}` needs itself", need.value))
        } else if let Some(path) = find_path(raw, index, to, from) {
            let names: Vec<&str> = [from].iter().chain(&path).map(|i| raw[*i].id.value.as_str()).collect();
            Diagnostic::error("cycle", format!("steps need one another: {}", names.join(" -> ")))
        } else {
            let message = format!("`{}` needs `{}`, which comes further down", raw[from].id.value, need.value);
            Diagnostic::error("needs-order", message).help(format!(
                "steps run in the order of the file: move `{}` above `{}`",
                need.value, raw[from].id.value
            ))
        };
        self.r.report(&need.span, diagnostic);
    }

    /// Checks that each step in `after_change_of` runs earlier and shares a host with this step.
    pub(super) fn check_after_change(
        &self,
        at: usize,
        raw: &[RawStep],
        steps: &[Step],
        indices: &BTreeMap<&str, usize>,
        loops: &[Option<&Block>],
    ) {
        let id = &steps[at].id;
        let own = steps[at].hosts();
        for name in &raw[at].after_change_of {
            let above = indices.get(name.value.as_str()).copied().filter(|index| *index < at);
            let Some(above) = above else {
                let (code, message) = match indices.get(name.value.as_str()) {
                    Some(_) => ("needs-order", format!("`{}` does not run before `{id}`", name.value)),
                    None => (
                        "undefined-step",
                        format!("`after_change_of` names the step `{}`, which is not there", name.value),
                    ),
                };
                let known = steps[..at].iter().map(|step| step.id.as_str());
                let diagnostic = Diagnostic::error(code, message);
                self.r.report(&name.span, diagnostic.maybe_help(name_help(&name.value, "steps above", known)));
                continue;
            };

            if !self.check_same_loop(&raw[at], name, raw, [loops[at], loops[above]]) {
                continue;
            }
            // A step without an action changes nothing. It may be here as a part of its block.
            if steps[above].uses == Uses::None && raw[above].block.is_some() {
                continue;
            }

            let changes = steps[above].all_hosts();
            // The invalid `on` of that step has already been reported.
            let message = if changes.is_empty() && raw[above].on.is_some() {
                continue;
            } else if changes.is_empty() {
                format!("`{}` runs on no host, and what is due is noted on the host that was changed", name.value)
            } else if !own.is_empty() && !own.iter().any(|host| changes.contains(host)) {
                format!("`{}` does not run on a host of `{id}`", name.value)
            } else {
                continue;
            };
            let help =
                "for changes elsewhere, write `when = \"steps.ID.outcome == 'changed'\"`, which holds within one run";
            self.r.report(&name.span, Diagnostic::error("role", message).help(help));
        }
    }

    /// Checks that a name in `after_change_of` doesn't reach into or out of a block with `for_each`. `loops` holds
    /// those blocks for the step and for the one that it names.
    fn check_same_loop(
        &self,
        step: &RawStep,
        name: &Spanned<String>,
        raw: &[RawStep],
        loops: [Option<&Block>; 2],
    ) -> bool {
        let is_named = |other: &RawStep| step.after_change_of.iter().any(|name| name.value == other.id.value);
        let (message, help) = match loops {
            [Some(own), other] if other.is_none_or(|other| other.id != own.id) => (
                format!("a step of a block with `for_each` can't follow changes of `{}`, outside of it", name.value),
                "write `when = \"steps.ID.outcome == 'changed'\"`, which holds within one run".to_owned(),
            ),
            [None, Some(block)] if !raw[block.all_steps()].iter().all(is_named) => (
                format!("`{}` runs once for each item of its block", name.value),
                format!("name the block: \"{}\"", block.id.value),
            ),
            _ => return true,
        };
        self.r.report(&name.span, Diagnostic::error("conflict", message).help(help));
        false
    }

    /// Checks that the step waits for the steps that create its hosts and its cluster.
    pub(super) fn check_created(
        &self,
        step: &RawStep,
        plan: &Step,
        indices: &BTreeMap<&str, usize>,
        before: &StepSet,
        creators: &BTreeMap<(bool, &str), &str>,
    ) {
        let hosts = plan.hosts();
        let used = hosts
            .iter()
            .map(|h| (false, h.as_str(), "on"))
            .chain(plan.cluster.iter().map(|c| (true, c.as_str(), "cluster")));
        for (is_cluster, name, key) in used {
            let Some(creator) = creators.get(&(is_cluster, name)) else { continue };
            let Some(&index) = indices.get(creator) else { continue };
            if !before.contains(index) {
                let span = step.spans.key_or_table(key);
                let what = if is_cluster { "cluster" } else { "host" };
                let message = format!(
                    "the {what} `{name}` does not exist before the step `{creator}`, for which this one does not wait"
                );
                self.r.report(span, Diagnostic::error("needs-order", message));
            }
        }
    }
}

/// Finds a path along `needs` from one step to another. The path includes both.
fn find_path(raw: &[RawStep], index: &BTreeMap<&str, usize>, from: usize, goal: usize) -> Option<Vec<usize>> {
    let mut came_from: BTreeMap<usize, usize> = BTreeMap::new();
    let mut open = vec![from];
    while let Some(at) = open.pop() {
        if at == goal {
            let mut path = vec![at];
            while let Some(&previous) = path.last().and_then(|last| came_from.get(last)) {
                path.push(previous);
            }
            path.reverse();
            return Some(path);
        }
        for next in raw[at].needs.iter().flatten().filter_map(|need| index.get(need.value.as_str()).copied()) {
            if next != from && !came_from.contains_key(&next) {
                came_from.insert(next, at);
                open.push(next);
            }
        }
    }
    None
}
