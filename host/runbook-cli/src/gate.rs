//! What a person must agree to: asked at the terminal, or said beforehand with `--yes` and `--approve`.

mod idle;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::{IsTerminal as _, Write as _};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use runbook_engine::run::{Actions, Choice, Gate, Picked, Verdict};
use runbook_language::plan::{Confirm, Runbook, Uses};
use runbook_model::history::History;
use tokio_util::sync::CancellationToken;

use crate::display::{Live, Styles, hint, safe};
use crate::error::CliError;
use crate::prompts::{self, Question};
use crate::session::Session;

/// How a question was answered that was open when the run was cancelled.
const CANCELLED: &str = "cancelled";

/// Speaks for the person.
pub(crate) struct Gatekeeper {
    yes: bool,
    approved: BTreeMap<String, Option<String>>,
    /// The live display, which has to make room for a question.
    live: Option<Arc<Live>>,
    /// Ends a question that is open.
    cancel: CancellationToken,
    /// Steps with a question that nobody can answer, but for which a plan found nothing to do.
    idle: BTreeSet<String>,
    unanswered: Unanswered,
}

/// The first of those steps that had something to do after all.
#[derive(Clone, Default)]
pub(crate) struct Unanswered(Arc<OnceLock<String>>);

impl Unanswered {
    /// The error that would have refused the run, had the plan known it.
    pub(crate) fn error(&self) -> Option<CliError> {
        no_terminal(&[self.0.get()?])
    }
}

/// Something that is done for good.
struct Irreversible {
    step: String,
    consequence: String,
}

impl Gatekeeper {
    pub(crate) fn new(yes: bool, approve: &[String], live: Option<Arc<Live>>) -> Self {
        let approved = approve
            .iter()
            .map(|text| match text.split_once('=') {
                Some((step, value)) => (step.to_owned(), Some(value.to_owned())),
                None => (text.clone(), None),
            })
            .collect();
        Self {
            yes,
            approved,
            live,
            cancel: CancellationToken::new(),
            idle: BTreeSet::new(),
            unanswered: Unanswered::default(),
        }
    }

    /// Tells after the run whether it stopped at a question that nobody could answer.
    pub(crate) fn unanswered(&self) -> Unanswered {
        self.unanswered.clone()
    }

    /// The same, whose questions end with a run.
    pub(crate) fn until(self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self }
    }

    /// Settles before the run what can be settled: questions that nobody could answer, and what cannot be taken back.
    /// `past` is what earlier sessions of the run did.
    pub(crate) async fn before_the_run(&mut self, session: &Session, past: &History) -> Result<(), CliError> {
        let (runbook, actions) = (&session.runbook, session.catalog.as_ref());
        let (settled, may_run) = (settled_steps(past), session.steps_that_may_run());
        let ahead: HashSet<&str> =
            may_run.iter().map(|step| step.id.as_str()).filter(|id| !settled.contains(id)).collect();
        let selected = |step: &str| ahead.contains(step);
        for step in self.approved.keys() {
            if !has_step(runbook, step) {
                return Err(CliError::usage(format!("--approve {step}: the runbook has no such step")));
            }
        }
        let (mut questions, mut choices, mut irreversible) = (Vec::new(), Vec::new(), Vec::new());
        gather(runbook, "", actions, &selected, &mut questions, &mut choices, &mut irreversible);
        questions.retain(|step| !self.yes && !self.approved.contains_key(step));
        choices.retain(|step| !matches!(self.approved.get(step), Some(Some(_))));
        if let (Some(first), false) = (choices.first(), can_ask()) {
            let list = choices.join(", ");
            return Err(CliError::usage(format!(
                "you have to choose something for these steps, but there is no terminal: {list}"
            ))
            .hint(format!("--approve {first}=VALUE chooses beforehand")));
        }
        irreversible.retain(|entry| !self.yes && !self.approved.contains_key(&entry.step));
        if !can_ask() {
            if irreversible.is_empty() && !questions.is_empty() {
                self.idle = idle::steps_with_nothing_to_do(session, &questions, past).await?;
                questions.retain(|step| !self.idle.contains(step));
            }
            let mut steps: Vec<&String> = questions.iter().collect();
            for Irreversible { step, .. } in &irreversible {
                if !steps.contains(&step) {
                    steps.push(step);
                }
            }
            let Some(mut error) = no_terminal(&steps) else { return Ok(()) };
            for Irreversible { step, consequence } in &irreversible {
                error = error.hint(format!("{step}: {consequence}"));
            }
            return Err(error);
        }
        if irreversible.is_empty() {
            return Ok(());
        }
        let bold = Styles::BOLD;
        let mut out = anstream::stderr().lock();
        let _ = writeln!(out, "{bold}This run may make changes that can't be undone:{bold:#}");
        for Irreversible { step, consequence } in &irreversible {
            let _ = writeln!(out, "  {step}: {consequence}");
        }
        drop(out);
        if answer("Continue?", None) {
            return Ok(());
        }
        Err(CliError {
            code: runbook_model::exit_code::CANCELLED,
            ..CliError::usage("not confirmed; nothing was touched")
        })
    }
}

/// The error for steps that need a confirmation which nobody can give.
fn no_terminal(steps: &[&String]) -> Option<CliError> {
    let first = steps.first()?;
    let list = steps.iter().map(|step| step.as_str()).collect::<Vec<_>>().join(", ");
    let error = CliError::usage(format!("these steps need your confirmation, but there is no terminal: {list}"));
    Some(error.hint(format!("--approve {first} confirms one step, --yes all of them")))
}

/// The steps that need no question in a resumed run: they have ended, or were confirmed.
fn settled_steps(past: &History) -> HashSet<&str> {
    let steps = |ended: bool| past.past.iter().filter(move |(_, past)| past.ended.is_some() == ended);
    let open: HashSet<&str> = steps(false).map(|(instance, _)| instance.step.as_str()).collect();
    let ended = steps(true).map(|(instance, _)| instance.step.as_str()).filter(|step| !open.contains(step));
    ended.chain(past.confirmed.iter().map(String::as_str)).collect()
}

fn has_step(runbook: &Runbook, path: &str) -> bool {
    let (first, rest) = path.split_once('/').map_or((path, None), |(first, rest)| (first, Some(rest)));
    let Some(step) = runbook.step(first.split('[').next().unwrap_or(first)) else { return false };
    match (rest, &step.uses) {
        (None, _) => true,
        (Some(rest), Uses::Include { runbook, .. }) => has_step(runbook, rest),
        (Some(_), Uses::Action { .. }) => false,
    }
}

fn gather(
    runbook: &Runbook,
    prefix: &str,
    actions: &dyn Actions,
    selected: &dyn Fn(&str) -> bool,
    questions: &mut Vec<String>,
    choices: &mut Vec<String>,
    irreversible: &mut Vec<Irreversible>,
) {
    for step in runbook.steps.iter().filter(|step| !prefix.is_empty() || selected(&step.id)) {
        let path = format!("{prefix}{}", step.id);
        match &step.uses {
            Uses::Include { runbook, .. } => {
                gather(runbook, &format!("{path}/"), actions, selected, questions, choices, irreversible);
            }
            Uses::Action { plugin, action } => {
                match &step.confirm {
                    Some(Confirm { choose: Some(_), .. }) => choices.push(path.clone()),
                    Some(Confirm { choose: None, .. }) => questions.push(path.clone()),
                    None => {}
                }
                let asks = actions.action(plugin, action).map(|(action, _)| action.asks.as_slice()).unwrap_or_default();
                let mut consequences: Vec<&String> = asks.iter().filter_map(|ask| ask.irreversible.as_ref()).collect();
                consequences.dedup();
                irreversible.extend(
                    consequences
                        .into_iter()
                        .map(|consequence| Irreversible { step: path.clone(), consequence: consequence.clone() }),
                );
            }
        }
    }
}

#[async_trait]
impl Gate for Gatekeeper {
    async fn confirm(&self, step: &str, text: &str, typed: Option<&str>) -> Verdict {
        if self.yes {
            return Verdict { approved: true, by: "--yes".to_owned() };
        }
        // `--approve` names the step, not each of its items.
        let name = step.split('[').next().unwrap_or(step);
        if let Some(value) = self.approved.get(step).or_else(|| self.approved.get(name)) {
            let approved = typed.is_none() || value.as_deref() == typed;
            return Verdict { approved, by: "--approve".to_owned() };
        }
        if !can_ask() {
            if self.idle.contains(&idle::without_items(step)) {
                self.unanswered.0.get_or_init(|| step.to_owned());
            }
            return Verdict { approved: false, by: "no terminal".to_owned() };
        }
        let question = yes_or_no(&format!("{step}: {text}"), typed);
        let asked = async { Question::begin(self.live.clone()).await.ask(&question, true).await };
        match self.cancel.run_until_cancelled(asked).await {
            Some(line) => {
                let approved = line.is_some_and(|line| is_yes(&line, typed));
                Verdict { approved, by: "typed".to_owned() }
            }
            None => Verdict { approved: false, by: CANCELLED.to_owned() },
        }
    }

    async fn choose(&self, step: &str, text: &str, choices: &[Choice]) -> Picked {
        let name = step.split('[').next().unwrap_or(step);
        if let Some(Some(value)) = self.approved.get(step).or_else(|| self.approved.get(name)) {
            let value = choices.iter().find(|choice| choice.value == *value).map(|choice| choice.value.clone());
            if value.is_none() {
                let known = choices.iter().map(|choice| choice.value.as_str()).collect::<Vec<_>>().join(", ");
                hint(&format!("--approve {step}: choose one of {known}"));
            }
            return Picked { value, by: "--approve".to_owned() };
        }
        if !can_ask() {
            return Picked { value: None, by: "no terminal".to_owned() };
        }
        let question = format!("{step}: {text}");
        match self.cancel.run_until_cancelled(self.pick(&question, choices)).await {
            Some(value) => Picked { value, by: "typed".to_owned() },
            None => Picked { value: None, by: CANCELLED.to_owned() },
        }
    }
}

impl Gatekeeper {
    /// Lets somebody pick at the terminal, by number or by name; an empty line picks nothing.
    async fn pick(&self, question: &str, choices: &[Choice]) -> Option<String> {
        let (bold, dim) = (Styles::BOLD, Styles::DIM);
        let of_choice = |(place, Choice { value, about }): (usize, &Choice)| {
            format!("  {}  {bold}{}{bold:#}  {dim}{}{dim:#}\n", place + 1, safe(value), safe(about))
        };
        let list: String = choices.iter().enumerate().map(of_choice).collect();
        let which = format!("{bold}Which one?{bold:#} [1-{}, or its name; Enter alone stops the run] ", choices.len());
        let mut text = format!("{bold}{}{bold:#}\n{list}{which}", safe(question));
        let mut asking = Question::begin(self.live.clone()).await;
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
}

/// What somebody means. A name counts before a number.
fn picked(word: &str, choices: &[Choice]) -> Option<String> {
    let by_name = choices.iter().find(|choice| choice.value == word);
    let by_number = || choices.get(word.parse::<usize>().ok()?.checked_sub(1)?);
    by_name.or_else(by_number).map(|choice| choice.value.clone())
}

/// Whether there is somebody to ask.
pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks at the terminal, and waits, before there is a run.
pub(crate) fn answer(question: &str, typed: Option<&str>) -> bool {
    prompts::ask(&yes_or_no(question, typed), true).is_some_and(|line| is_yes(&line, typed))
}

/// A question with what can be answered; `typed` must be typed for a yes.
fn yes_or_no(question: &str, typed: Option<&str>) -> String {
    let how = match typed {
        Some(word) => format!("type {word} to continue"),
        None => "y/N".to_owned(),
    };
    let bold = Styles::BOLD;
    format!("{bold}{}{bold:#} [{}] ", safe(question), safe(&how))
}

fn is_yes(line: &str, typed: Option<&str>) -> bool {
    match typed {
        Some(word) => line.trim() == word,
        None => matches!(line.trim().to_ascii_lowercase().as_str(), "y" | "yes"),
    }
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
