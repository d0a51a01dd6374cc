//! Implements the controller's frontend traits for a terminal.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Write as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use runbook_controller::credentials::Credentials;
use runbook_controller::frontend::{Frontend, IrreversibleChange, Notices, Prompts};
use runbook_engine::gate::Choice;
use runbook_engine::journal::Watcher;
use runbook_language::diagnostic::{Diagnostic, render_all};

use crate::display::{self, LiveDisplay, ShortOutput, Styles, Width, hint, safe, status};
use crate::echo;
use crate::prompts::{self, Question};
use crate::signals::Signals;

/// The time that a question leaves for the last records to reach the display, which gets them from the journal's
/// writer. A record that takes longer is shown after the answer.
const DISPLAY_DELAY: Duration = Duration::from_millis(100);

/// The passwords that were typed. All frontends of a command share them.
static CREDENTIALS: LazyLock<Arc<Credentials>> = LazyLock::new(Arc::default);

/// The banners that were shown, with their hosts. A host sends its banner on each connection.
static BANNERS: Mutex<BTreeSet<(String, String)>> = Mutex::new(BTreeSet::new());

/// Returns a frontend for a command that runs no steps.
pub(crate) fn plain() -> Frontend {
    build(None, Terminal { live: None, short: None })
}

/// Returns a frontend that shows the progress of a run or plan in full.
pub(crate) fn with_progress(json: bool) -> Frontend {
    with_output(json, true).0
}

/// Returns a frontend for `drift`. Without a terminal it shows no banners but those with a link, since cron mails all
/// output.
pub(crate) fn for_drift(json: bool) -> Frontend {
    Frontend { notices: Arc::new(Stderr { is_quiet: !std::io::stderr().is_terminal() }), ..with_progress(json) }
}

/// Returns a frontend that shows the progress of a run or plan. If that is the short output, it is returned too, so
/// that the command can print its end.
pub(crate) fn with_output(json: bool, verbose: bool) -> (Frontend, Option<Arc<ShortOutput>>) {
    let short = (!json && !verbose).then(Arc::<ShortOutput>::default);
    let (watcher, live) = display::progress(json, short.clone());
    (build(Some(watcher), Terminal { live, short: short.clone() }), short)
}

fn build(watcher: Option<Arc<dyn Watcher>>, terminal: Terminal) -> Frontend {
    Frontend {
        notices: Arc::new(Stderr { is_quiet: false }),
        prompts: Arc::new(terminal),
        interrupts: Arc::new(Signals),
        watcher,
        on_slow_compile: Some(say_compiling),
        credentials: Arc::clone(&CREDENTIALS),
    }
}

/// Explains a wait: a plugin that contains an interpreter takes ten seconds to compile, or minutes on a slow machine.
fn say_compiling(plugin: &str, elapsed: Duration) {
    if elapsed.is_zero() {
        status(&format!("compiling plugin {plugin} for this machine, once"));
    } else {
        status(&format!(
            "compiling plugin {plugin}: {} so far",
            runbook_model::words::elapsed(elapsed.as_secs() * 1000)
        ));
    }
}

/// Prints notices on stderr.
struct Stderr {
    is_quiet: bool,
}

impl Notices for Stderr {
    fn hint(&self, text: &str) {
        hint(text);
    }

    fn diagnostics(&self, diagnostics: &[Diagnostic]) {
        if !diagnostics.is_empty() {
            status(&render_all(diagnostics, true));
        }
    }

    fn banner(&self, host: &str, text: &str) {
        let is_new = BANNERS.lock().unwrap_or_else(PoisonError::into_inner).insert((host.to_owned(), text.to_owned()));
        if is_new && (!self.is_quiet || text.contains("://")) {
            // The margin keeps a host from imitating this program's own lines.
            let lines: String = text.lines().map(|line| format!("\n  | {}", safe(line))).collect();
            status(&format!("{} says:{lines}", safe(host)));
        }
    }

    fn runbook_edits(&self, edits: &[String]) {
        let mut out = anstream::stderr().lock();
        if !edits.is_empty() {
            let bold = Styles::BOLD;
            let _ = writeln!(out, "{bold}The runbook has changed since the run started:{bold:#}");
        }
        for line in edits {
            let _ = writeln!(out, "  {line}");
        }
    }
}

/// Asks questions at the terminal.
struct Terminal {
    /// The live display, which is hidden while a question is open.
    live: Option<Arc<LiveDisplay>>,
    short: Option<Arc<ShortOutput>>,
}

impl Terminal {
    /// Takes the terminal for a question, below all that the run has done so far.
    async fn begin_question(&self) -> Question {
        if self.short.is_some() {
            tokio::time::sleep(DISPLAY_DELAY).await;
        }
        let question = Question::begin(self.live.clone()).await;
        self.short.iter().for_each(|short| short.flush());
        question
    }

    /// Wraps a text in the short output. A blank at its end stays, since the answer follows it.
    fn wrap(&self, text: &str, indent: usize) -> String {
        let blank = if text.ends_with(' ') { " " } else { "" };
        match self.short {
            Some(_) => Width::of(&std::io::stderr()).wrap(text.trim_end_matches(' '), indent) + blank,
            None => text.to_owned(),
        }
    }
}

#[async_trait]
impl Prompts for Terminal {
    fn is_interactive(&self) -> bool {
        prompts::can_ask()
    }

    fn can_read_input(&self) -> bool {
        std::io::stdin().is_terminal()
    }

    fn ask(&self, question: &str, echo: bool) -> Option<String> {
        prompts::ask(question, echo)
    }

    fn confirm_irreversible(&self, changes: &[IrreversibleChange]) -> bool {
        let bold = Styles::BOLD;
        let mut out = anstream::stderr().lock();
        let _ = writeln!(out, "{bold}This run may make changes that can't be undone:{bold:#}");
        for IrreversibleChange { step, consequence } in changes {
            let _ = writeln!(out, "{}", self.wrap(&format!("  {step}: {consequence}"), 4));
        }
        drop(out);
        prompts::confirm("Continue?")
    }

    async fn confirm(&self, question: &str, typed: Option<&str>) -> bool {
        let line = self.begin_question().await.ask(&self.wrap(&prompts::yes_or_no(question, typed), 0), true).await;
        line.is_some_and(|line| prompts::is_yes(&line, typed))
    }

    /// Accepts a number or a name. An empty line picks nothing.
    async fn choose(&self, question: &str, choices: &[Choice]) -> Option<String> {
        let (bold, dim) = (Styles::BOLD, Styles::DIM);
        let of_choice = |(place, Choice { value, about }): (usize, &Choice)| {
            self.wrap(&format!("  {}  {bold}{}{bold:#}  {dim}{}{dim:#}", place + 1, safe(value), safe(about)), 5) + "\n"
        };
        let list: String = choices.iter().enumerate().map(of_choice).collect();
        let which = format!("{bold}Which one?{bold:#} [1-{}, or its name; Enter alone stops the run] ", choices.len());
        let mut text = format!("{bold}{}{bold:#}\n{list}{which}", self.wrap(&safe(question), 0));

        let mut asking = self.begin_question().await;
        loop {
            let line = asking.ask(&text, true).await?;
            let word = line.trim();
            if word.is_empty() {
                return None;
            }
            if let Some(value) = picked(word, choices) {
                return Some(value);
            }
            text = format!("there is no {} here\n{which}", safe(word));
        }
    }

    async fn ask_for_login(&self, question: &str, echo: bool, limit: Duration) -> Option<String> {
        let mut asking = self.begin_question().await;
        tokio::time::timeout(limit, asking.ask(question, echo)).await.ok().flatten()
    }

    fn session_ended(&self) {
        echo::restore();
    }
}

/// Returns the value of the choice that the user typed. A name takes precedence over a number.
fn picked(word: &str, choices: &[Choice]) -> Option<String> {
    let by_name = choices.iter().find(|choice| choice.value == word);
    let by_number = || choices.get(word.parse::<usize>().ok()?.checked_sub(1)?);
    by_name.or_else(by_number).map(|choice| choice.value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_picked_by_name_or_number() {
        let choice = |value: &str| Choice { value: value.to_owned(), about: String::new() };
        let choices = [choice("nas"), choice("1"), choice("usb")];
        for (word, value) in
            [("nas", Some("nas")), ("1", Some("1")), ("3", Some("usb")), ("0", None), ("4", None), ("x", None)]
        {
            assert_eq!(picked(word, &choices).as_deref(), value, "{word}");
        }
    }
}
