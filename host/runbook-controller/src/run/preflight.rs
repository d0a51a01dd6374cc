//! Settles a run's questions before it starts, so that it doesn't stop halfway at one that nobody can answer.

use std::collections::HashSet;

use runbook_engine::options::Actions;
use runbook_language::plan::{Confirm, Runbook, Step, Uses};
use runbook_model::history::History;

use super::idle;
use crate::error::ControllerError;
use crate::frontend::{Frontend, IrreversibleChange};
use crate::gate::{ApprovalGate, Approvals, no_terminal};
use crate::session::Session;

/// Checks that all questions of the run can be answered, and has the user confirm irreversible changes. Returns the
/// gate for the run. `past` is the history of earlier sessions.
pub(super) async fn confirm_run(
    session: &Session,
    past: &History,
    approvals: &Approvals,
    frontend: &Frontend,
) -> Result<ApprovalGate, ControllerError> {
    let mut gate = ApprovalGate::new(approvals, frontend);
    if let Some(step) = gate.approved.keys().find(|step| !has_step(&session.runbook, step)) {
        return Err(ControllerError::usage(format!("--approve {step}: the runbook has no such step")));
    }

    let OpenQuestions { mut questions, mut choices, mut irreversible } = OpenQuestions::of(session, past);
    questions.retain(|step| !gate.yes && !gate.approved.contains_key(step));
    choices.retain(|step| !matches!(gate.approved.get(step), Some(Some(_))));
    irreversible.retain(|entry| !gate.yes && !gate.approved.contains_key(&entry.step));
    let is_interactive = frontend.prompts.is_interactive();
    if let (Some(first), false) = (choices.first(), is_interactive) {
        let list = choices.join(", ");
        return Err(ControllerError::usage(format!(
            "you have to choose something for these steps, but there is no terminal: {list}"
        ))
        .hint(format!("--approve {first}=VALUE chooses beforehand")));
    }

    if is_interactive {
        if irreversible.is_empty() || frontend.prompts.confirm_irreversible(&irreversible) {
            return Ok(gate);
        }
        return Err(ControllerError::cancelled("not confirmed; nothing was touched"));
    }

    let mut failed = None;
    if irreversible.is_empty() && !questions.is_empty() {
        let plan = idle::plan_asking_steps(session, &questions, past, frontend).await?;
        (gate.idle, failed) = (plan.idle, plan.failed);
        questions.retain(|step| !gate.idle.contains(step));
    }
    let mut steps: Vec<&String> = questions.iter().collect();
    for IrreversibleChange { step, .. } in &irreversible {
        if !steps.contains(&step) {
            steps.push(step);
        }
    }
    let Some(mut error) = no_terminal(&steps) else { return Ok(gate) };
    for IrreversibleChange { step, consequence } in &irreversible {
        error = error.hint(format!("{step}: {consequence}"));
    }
    if let Some(step) = failed {
        error = error.hint(format!("the step {step} would fail: `runbook plan` shows why"));
    }
    Err(error)
}

/// The steps of a run that need something from the user, by their paths.
#[derive(Default)]
struct OpenQuestions {
    /// Steps that need a confirmation.
    questions: Vec<String>,
    /// Steps that need a choice.
    choices: Vec<String>,
    irreversible: Vec<IrreversibleChange>,
}

impl OpenQuestions {
    fn of(session: &Session, past: &History) -> Self {
        let (settled, mut open) = (settled_steps(past), Self::default());
        for (path, step) in session.all_steps_that_may_run() {
            if !settled.contains(path.split('/').next().unwrap_or_default()) {
                open.add(step, &path, session.catalog.as_ref());
            }
        }
        open
    }

    fn add(&mut self, step: &Step, path: &str, actions: &dyn Actions) {
        match &step.uses {
            Uses::Include { .. } | Uses::None => {}
            Uses::Action { plugin, action } => {
                match &step.confirm {
                    Some(Confirm { choose: Some(_), .. }) => self.choices.push(path.to_owned()),
                    Some(Confirm { choose: None, .. }) => self.questions.push(path.to_owned()),
                    None => {}
                }
                let asks = actions.action(plugin, action).map(|(action, _)| action.asks.as_slice()).unwrap_or_default();
                let mut consequences: Vec<&String> = asks.iter().filter_map(|ask| ask.irreversible.as_ref()).collect();
                consequences.dedup();
                self.irreversible.extend(
                    consequences.into_iter().map(|consequence| IrreversibleChange {
                        step: path.to_owned(),
                        consequence: consequence.clone(),
                    }),
                );
            }
        }
    }
}

/// Returns the steps that need no question in a resumed run, because they have ended or were confirmed.
fn settled_steps(past: &History) -> HashSet<&str> {
    let steps = |ended: bool| past.instances.iter().filter(move |(_, past)| past.ended.is_some() == ended);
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
        (Some(_), Uses::Action { .. } | Uses::None) => false,
    }
}
