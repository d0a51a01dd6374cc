//! Prints a plan in short: one row for each step that would or may change something.

use std::collections::BTreeSet;

use runbook_model::event::{Instance, StepOutcome, Verb};
use runbook_model::words::{self, count, safe};

use super::closing::{self, INDENT};
use super::names::{self, grouped};
use super::recap::{EndedInstance, PlannedChange, Recap};
use super::shorten::{self, Ending};
use super::style::{Signs, Styles};
use super::wrap::{USUAL_COLUMNS, Width, columns};

/// The number of lines that a plan should have at most, apart from its last one.
const SCREEN: usize = 44;

/// The width up to which the names of steps are padded.
const NAME_COLUMNS: usize = 24;

/// How much a plan shows of each step.
#[derive(Clone, Copy)]
struct Density {
    /// The number of lines that are shown of a diff. With 0, the added and removed lines are only counted.
    diff_lines: usize,
    /// The number of changes that a row names. A step with a warning always names all.
    changes: usize,
    /// True if the items of a step share a row, and so do all steps that can't be planned yet.
    shares_rows: bool,
}

/// A plan gets the first of these with which it fits on the screen, or else the last.
const DENSITIES: [Density; 4] = [
    Density { diff_lines: 20, changes: 20, shares_rows: false },
    Density { diff_lines: 4, changes: 8, shares_rows: false },
    Density { diff_lines: 0, changes: 8, shares_rows: false },
    Density { diff_lines: 0, changes: 4, shares_rows: true },
];

/// Instances of one step that are shown together.
struct Row<'a> {
    instances: Vec<&'a Instance>,
    outcome: StepOutcome,
    changes: Vec<&'a PlannedChange>,
    reason: &'a str,
}

/// Formats a plan without its last line.
pub(super) fn lines(recap: &Recap, width: Width) -> Vec<String> {
    // A pipe gets the same selection as a usual terminal.
    let measured = Width(width.0.or(Some(USUAL_COLUMNS)));
    let fits = |density: &Density| {
        let lines = Outline::new(recap, *density, measured).lines();
        lines.iter().map(|entry| entry.lines().count().max(1)).sum::<usize>() <= SCREEN
    };
    let [roomy @ .., densest] = DENSITIES;
    Outline::new(recap, roomy.into_iter().find(fits).unwrap_or(densest), width).lines()
}

struct Outline<'a> {
    recap: &'a Recap,
    density: Density,
    width: Width,
    warned: BTreeSet<&'a Instance>,
    /// True if a diff, script or change has been left out.
    has_cut: bool,
}

impl<'a> Outline<'a> {
    fn new(recap: &'a Recap, density: Density, width: Width) -> Self {
        let warned = recap.warnings.iter().map(|(instance, _)| instance).collect();
        Self { recap, density, width, warned, has_cut: false }
    }

    fn lines(mut self) -> Vec<String> {
        let (recap, width) = (self.recap, self.width);
        let changing = recap.ended.iter().filter(|it| {
            matches!(it.ending, Ending::Changed | Ending::MayChange) || recap.planned.contains_key(&it.instance)
        });
        let (unknown, known): (Vec<_>, Vec<_>) = changing.partition(|it| self.needs_no_row(it));
        let rows = self.rows(known);
        let names = rows.iter().map(|row| columns(&names::few(row.instances.iter().copied())));
        let name_columns = names.filter(|columns| *columns <= NAME_COLUMNS).max().unwrap_or(0);

        let mut lines: Vec<String> = rows.iter().flat_map(|row| self.format(row, name_columns)).collect();
        if !unknown.is_empty() {
            let (style, names) = (Styles::PERHAPS, names::few(unknown.iter().map(|it| &it.instance)));
            let text = format!("{style}{}{style:#} may change, depending on earlier steps: {names}", Signs::PERHAPS);
            lines.push(width.wrap(&text, INDENT));
        }
        lines.extend(closing::folded(recap, width));
        if self.has_cut {
            let hint = closing::labelled("hint", Styles::PERHAPS, "--verbose shows every change, diff and script");
            lines.push(width.wrap(&hint, INDENT));
        }

        let matters = closing::matters(recap, width);
        if !matters.is_empty() && !lines.is_empty() {
            lines.push(String::new());
        }
        lines.extend(matters);
        if recap.ended_as(Ending::Failed).next().is_some() {
            let text = "once you have corrected the cause, repeat `runbook plan`";
            lines.push(width.wrap(&closing::labelled("next", Styles::PERHAPS, text), INDENT));
        }
        lines
    }

    /// True if all that is known of an instance is that it depends on earlier steps, and it has no action or there is
    /// no room.
    fn needs_no_row(&self, ended: &EndedInstance) -> bool {
        let has_no_action = matches!(self.uses(&ended.instance), Some("let" | "require"));
        (has_no_action || self.density.shares_rows)
            && ended.ending == Ending::MayChange
            && !self.recap.planned.contains_key(&ended.instance)
            && !self.warned.contains(&ended.instance)
            && shorten::dependency(&ended.reason).is_some()
    }

    fn uses(&self, instance: &Instance) -> Option<&'a str> {
        self.recap.sketches.get(&instance.step).map(|sketch| sketch.uses.as_str())
    }

    /// Puts the hosts on which a step makes the same changes into one row, and its items too if there is no room.
    fn rows(&self, ended: Vec<&'a EndedInstance>) -> Vec<Row<'a>> {
        let by_changes = grouped(ended.into_iter().map(|it| {
            let changes: Vec<_> = self.recap.planned.get(&it.instance).into_iter().flatten().collect();
            // The cause of a failure is at the end of the plan.
            let reason = if it.outcome.is_ok() { it.reason.as_str() } else { "" };
            ((&it.instance.step, &it.instance.item, it.outcome, reason, changes), &it.instance)
        }));
        let shared = grouped(by_changes.into_iter().enumerate().map(|(index, (key, instances))| {
            let (step, _, outcome, reason, changes) = key;
            let hosts: BTreeSet<_> = instances.iter().map(|it| &it.host).collect();
            let own_row = (!self.density.shares_rows).then_some(index);
            ((own_row, step, hosts, outcome, reason), (instances, changes))
        }));

        let row = |((.., outcome, reason), parts): ((_, _, _, _, _), Vec<(Vec<_>, Vec<_>)>)| {
            let (instances, changes): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
            Row { instances: instances.concat(), outcome, changes: changes.concat(), reason }
        };
        shared.into_iter().map(row).collect()
    }

    fn format(&mut self, row: &Row<'_>, name_columns: usize) -> Vec<String> {
        let has_warning = row.instances.iter().any(|it| self.warned.contains(it));
        let most = if has_warning || row.changes.len() == self.density.changes + 1 {
            row.changes.len()
        } else {
            self.density.changes.min(row.changes.len())
        };
        let (shown, hidden) = row.changes.split_at(most);

        // Each part is a text, with the lines of its diff.
        let mut parts: Vec<(String, Vec<String>)> =
            shown.iter().map(|change| self.change(change, row.instances[0])).collect();
        if !hidden.is_empty() {
            self.has_cut = true;
            parts.push((format!("and {}", more_changes(hidden)), Vec::new()));
        }
        parts.extend(self.reason(row).map(|reason| (reason, Vec::new())));
        if self.density.diff_lines == 0 {
            let texts: Vec<String> = parts.into_iter().map(|(text, _)| text).collect();
            parts = vec![(texts.join("; "), Vec::new())];
        }

        let ((sign, style), bold) = (Styles::outcome(row.outcome), Styles::BOLD);
        let name = names::few(row.instances.iter().copied());
        let mark = if has_warning { format!("{}(!){:#} ", Styles::CHANGE, Styles::CHANGE) } else { String::new() };
        let mut lines = Vec::new();
        for (index, (text, diff)) in parts.into_iter().enumerate() {
            let heading =
                |padding: usize| format!("{style}{sign}{style:#} {bold}{name}{bold:#}{:padding$}  {mark}{text}", "");
            let padded = heading(name_columns.saturating_sub(columns(&name)));
            let line = match index {
                0 if self.width.fits(&padded) => padded,
                0 => heading(0),
                _ => format!("{:INDENT$}{text}", ""),
            };
            lines.push(self.width.wrap(&line, INDENT));
            lines.extend(diff.iter().map(|line| self.width.wrap(line, INDENT + 4)));
        }
        lines
    }

    /// Describes a change, and returns the lines to show of its diff.
    fn change(&mut self, change: &PlannedChange, instance: &Instance) -> (String, Vec<String>) {
        let why = self.recap.sketches.get(&instance.step).and_then(|sketch| sketch.why.as_deref());
        let summary = match (change.is_script, why) {
            (true, Some(why)) if !self.density.shares_rows => format!("run a script ({})", safe(why.trim())),
            (true, _) => "run a script".to_owned(),
            (false, _) => safe(&change.summary),
        };
        self.has_cut |= change.is_script;
        let summary = format!("{}{summary}", if change.perhaps { "perhaps: " } else { "" });

        let Some(diff) = change.diff.as_deref().map(safe) else { return (summary, Vec::new()) };
        // The first two lines name the file. Lines that are the same before and after only take room.
        let body = diff.lines().skip(if diff.starts_with("--- ") { 2 } else { 0 });
        let changed: Vec<&str> = body.filter(|line| !line.starts_with([' ', '@'])).collect();
        let limit = self.density.diff_lines;
        if limit == 0 {
            self.has_cut = true;
            let number = |sign: char| (sign, changed.iter().filter(|line| line.starts_with(sign)).count());
            let numbers = [number('+'), number('-')].into_iter().filter(|(_, number)| *number > 0);
            let numbers: Vec<String> = numbers.map(|(sign, number)| format!("{sign}{number}")).collect();
            let numbers = if numbers.is_empty() { String::new() } else { format!(" ({})", numbers.join("/")) };
            return (summary + &numbers, Vec::new());
        }

        let shown = if changed.len() > limit + 1 { limit } else { changed.len() };
        let mut lines: Vec<String> = changed[..shown].iter().map(|line| diff_line(line)).collect();
        if shown < changed.len() {
            self.has_cut = true;
            lines.push(format!("      ... {}", count(changed.len() - shown, "more line")));
        }
        (summary, lines)
    }

    /// Returns what a row says after its changes, or in their place.
    fn reason(&self, row: &Row<'_>) -> Option<String> {
        let short = shorten::dependency(row.reason);
        if row.changes.is_empty() {
            let uses = self.uses(row.instances[0]).map(|uses| format!(" ({})", safe(uses))).unwrap_or_default();
            let reason = short.unwrap_or_else(|| row.reason.to_owned());
            let reason =
                if reason.is_empty() { reason } else { format!(": {}", shorten::message(&reason, usize::MAX)) };
            return Some(format!("{}{uses}{reason}", words::outcome(row.outcome, Verb::Plan)));
        }

        // "perhaps" says as much, and a certain change needs no reason.
        let adds_nothing = row.reason.is_empty()
            || row.reason.starts_with("unless it is so already: ")
            || (row.reason.starts_with("since ") && row.reason.ends_with(" would change"));
        let reason = short.map_or_else(|| row.reason.to_owned(), |short| format!("the rest {short}"));
        (!adds_nothing).then(|| shorten::message(&reason, usize::MAX))
    }
}

/// Counts changes by their first words, so that a removal isn't hidden among others: "9 more changes (8 create, 1
/// remove)".
fn more_changes(changes: &[&PlannedChange]) -> String {
    let by_verb = grouped(changes.iter().map(|change| (change.summary.split(' ').next().unwrap_or_default(), ())));
    let verbs = by_verb.iter().map(|(verb, all)| format!("{} {}", all.len(), safe(verb))).collect::<Vec<_>>();
    format!("{} ({})", count(changes.len(), "more change"), verbs.join(", "))
}

fn diff_line(line: &str) -> String {
    let style = match line.as_bytes().first() {
        Some(b'+') => Styles::GOOD,
        Some(b'-') => Styles::BAD,
        _ => Styles::DIM,
    };
    format!("      {style}{line}{style:#}")
}

#[cfg(test)]
mod tests {
    use runbook_model::event::{Event, StepSketch};

    use super::*;

    /// Formats a plan of steps without changes, each given by its id, `uses`, host, outcome and reason.
    fn plan(steps: &[(&str, &str, &str, StepOutcome, &str)]) -> String {
        let mut recap = Recap::default();
        for (id, uses, host, outcome, reason) in steps.iter().copied() {
            let sketch = StepSketch { id: id.into(), uses: uses.into(), hosts: Vec::new(), cluster: None, why: None };
            recap.sketches.insert(id.into(), sketch);
            let instance = Instance { step: id.into(), host: Some(host.into()), item: None };
            let (outputs, reason) = (serde_json::Value::Null, Some(reason.into()));
            recap.read(&Event::StepFinished { instance, outcome, outputs, reason, elapsed_ms: 0 });
        }
        anstream::adapter::strip_str(&lines(&recap, Width(None)).join("\n")).to_string()
    }

    #[test]
    fn a_dropped_host_is_named_with_the_step_that_failed() {
        let dropped = "dropped: stop on nas did not succeed";
        let text = plan(&[
            ("stop", "core/service", "nas", StepOutcome::Failed, "no such unit"),
            ("copy", "core/copy", "nas", StepOutcome::Skipped, dropped),
            ("start", "core/service", "nas", StepOutcome::Skipped, dropped),
        ]);
        let expected = "dropped: stop on nas did not succeed; left out: copy, start on nas\nx stop on nas  failed\n";
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn steps_without_an_action_get_no_row_but_a_question_does() {
        let text = plan(&[
            ("size", "let", "nas", StepOutcome::Unchanged, ""),
            ("name", "let", "nas", StepOutcome::MayChange, "depends on find, which has not run"),
            ("room", "require", "nas", StepOutcome::MayChange, "depends on find, which has not run"),
            ("off", "core/fence", "nas", StepOutcome::MayChange, "only a person can tell, and is asked"),
        ]);
        let expected = [
            "? off on nas  may change (core/fence): only a person can tell, and is asked",
            "? may change, depending on earlier steps: name, room on nas",
            "= 1 step unchanged: size",
        ];
        assert_eq!(text, expected.join("\n"));
    }
}
