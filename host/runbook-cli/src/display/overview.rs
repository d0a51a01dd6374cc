//! Prints the status of a folder of runbooks.

use std::io::Write as _;

use anstyle::Style;
use runbook_model::words::safe;
use runbook_report::status::{Fact, FactState, ItemKind, Night, Status, StatusItem};

use super::style::{Signs, Styles};
use super::wrap::Width;

/// The width of the column of labels.
const LABEL: usize = 14;

/// Prints the sentence and its command, and then the facts behind it.
pub(crate) fn print_status(status: &Status) {
    let mut page = Overview { lines: Vec::new(), width: Width::of(&std::io::stdout()) };
    let style = if status.attention.is_empty() { Styles::GOOD } else { Styles::BAD }.bold();
    page.line(&format!("{style}{}{style:#}", safe(&status.sentence)), 0);
    page.lines.extend(status.attention.first().and_then(|it| it.command.as_ref()).map(|it| format!("  {}", safe(it))));

    status.items.iter().for_each(|item| page.item(item));
    page.coverage(status);
    if !status.unprotected.is_empty() {
        page.heading("Not protected");
        status.unprotected.iter().for_each(|fact| page.line(&format!("  {}", signed(fact)), 4));
    }
    for repository in &status.repositories {
        page.heading(&format!("repository {}", repository.name));
        repository.facts.iter().for_each(|(label, fact)| page.fact(label, fact));
    }
    for job in &status.jobs {
        page.heading(&format!("job {} {}", job.name, job.schedule));
        page.fact("last result", &job.last);
        job.fetched.iter().for_each(|fetched| page.fact("results", fetched));
        page.nights(&job.nights);
    }
    if !status.runbooks.is_empty() {
        page.heading("Readiness");
        status.runbooks.iter().for_each(|runbook| page.fact(&runbook.file, &runbook.readiness));
    }
    if status.runs.iter().any(|run| run.is_unfinished) {
        page.heading("Unfinished runs");
        status.runs.iter().filter(|run| run.is_unfinished).for_each(|run| page.fact(&run.run, &run.outcome));
    }
    if status.attention.len() > 1 {
        page.heading("To do after that");
        for next in &status.attention[1..] {
            page.line(&format!("  {}", safe(&next.text)), 2);
            page.lines.extend(next.command.iter().map(|command| format!("    {}", safe(command))));
        }
    }
    if status.items.iter().any(|it| !it.nights.is_empty()) || status.jobs.iter().any(|it| !it.nights.is_empty()) {
        let dim = Styles::DIM;
        page.line(&format!("\n{dim}Nights end with today: = good, x failed, ! missed, ? unknown, . not due{dim:#}"), 0);
    }
    let _ = writeln!(anstream::stdout().lock(), "{}", page.lines.join("\n"));
}

fn signed(fact: &Fact) -> String {
    let (sign, style) = match fact.state {
        FactState::Neutral => (Signs::SKIPPED, Styles::DIM),
        FactState::Good => (Signs::GOOD, Styles::GOOD),
        FactState::Unknown => (Signs::PERHAPS, Styles::PERHAPS),
        FactState::Bad => (Signs::BAD, Styles::BAD),
    };
    format!("{style}{sign}{style:#} {}", safe(&fact.text))
}

fn night_sign(night: Night) -> (&'static str, Style) {
    match night {
        Night::NotDue => (".", Styles::DIM),
        Night::Good => (Signs::GOOD, Styles::GOOD),
        Night::Unknown => (Signs::PERHAPS, Styles::PERHAPS),
        Night::Missed => ("!", Styles::CHANGE),
        Night::Failed => (Signs::BAD, Styles::BAD),
    }
}

struct Overview {
    lines: Vec<String>,
    width: Width,
}

/// Prints only the disks, services and guests of the saved hosts.
pub(crate) fn print_coverage(status: &Status) {
    let mut page = Overview { lines: Vec::new(), width: Width::of(&std::io::stdout()) };
    page.coverage(status);
    super::print(&page.lines.join("\n"));
}

impl Overview {
    fn coverage(&mut self, status: &Status) {
        for host in &status.coverage {
            self.heading(&format!("{}: {}", host.host, host.summary));
            host.facts.iter().for_each(|fact| self.line(&format!("  {}", signed(fact)), 4));
        }
    }

    fn line(&mut self, text: &str, indent: usize) {
        self.lines.push(self.width.wrap(text, indent));
    }

    fn heading(&mut self, text: &str) {
        let bold = Styles::BOLD;
        self.lines.push(String::new());
        self.line(&format!("{bold}{}{bold:#}", safe(text)), 2);
    }

    fn fact(&mut self, label: &str, fact: &Fact) {
        self.line(&format!("  {:LABEL$} {}", safe(label), signed(fact)), LABEL + 5);
    }

    fn nights(&mut self, nights: &[Night]) {
        if !nights.is_empty() {
            let signs =
                nights.iter().map(|night| night_sign(*night)).map(|(it, style)| format!("{style}{it}{style:#}"));
            self.lines.push(format!("  {:LABEL$} {}", "30 nights", signs.collect::<String>()));
        }
    }

    fn item(&mut self, item: &StatusItem) {
        let kind = match item.kind {
            ItemKind::Host => "host",
            ItemKind::Cluster => "cluster",
            ItemKind::Dataset => "dataset",
            // A stack shares the other facts with the item above it.
            ItemKind::Stack => {
                let (name, backup, restore) = (safe(&item.name), signed(&item.backup), signed(&item.restore));
                return self.line(&format!("    stack {name:12} backup {backup}, test restore {restore}"), 23);
            }
        };
        let on = item.on.as_ref().map(|on| format!(" on {on}")).unwrap_or_default();
        self.heading(&format!("{kind} {}{on}", item.name));
        item.reach.iter().for_each(|reach| self.fact("connection", reach));
        self.fact("last backup", &item.backup);
        self.fact("test restore", &item.restore);
        self.fact("recovery time", &item.recovery);
        self.fact("drift", &item.drift);
        self.nights(&item.nights);
        for run in &item.unfinished {
            self.line(&format!("  {:LABEL$} {}", "unfinished", safe(run)), LABEL + 3);
        }
    }
}
