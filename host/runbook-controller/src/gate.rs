//! Answers the `confirm` questions of steps: from approvals that were given in advance, or by asking the user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use runbook_engine::gate::{Choice, Confirmation, Gate, Picked};
use tokio_util::sync::CancellationToken;

use crate::error::ControllerError;
use crate::frontend::Frontend;

/// Answers that the user gave before the run.
#[derive(Debug, Clone, Default)]
pub struct Approvals {
    /// True if every question is answered with yes. Choices aren't made by this.
    pub all: bool,
    /// Approved steps, as `STEP` or `STEP=VALUE`. The value is the word to type, or a choice.
    pub steps: Vec<String>,
}

/// The journal records this as the source of an answer if the run was cancelled during the question.
const CANCELLED: &str = "cancelled";

/// The engine's [`Gate`].
pub(crate) struct ApprovalGate {
    /// See [`Approvals::all`].
    pub(crate) yes: bool,
    /// The approved steps, each with its value.
    pub(crate) approved: BTreeMap<String, Option<String>>,
    frontend: Frontend,
    /// Abandons an open question.
    cancel: CancellationToken,
    /// Steps whose question nobody can answer, but for which a plan found nothing to do.
    pub(crate) idle: BTreeSet<String>,
    unanswered: UnansweredStep,
}

/// The first idle step that turned out to have something to do, and so stopped the run.
#[derive(Clone, Default)]
pub(crate) struct UnansweredStep(Arc<OnceLock<String>>);

impl UnansweredStep {
    /// Returns the error that would have refused the run if the plan had foreseen this.
    pub(crate) fn error(&self) -> Option<ControllerError> {
        no_terminal(&[self.0.get()?])
    }
}

impl ApprovalGate {
    pub(crate) fn new(approvals: &Approvals, frontend: &Frontend) -> Self {
        let approved = approvals
            .steps
            .iter()
            .map(|text| match text.split_once('=') {
                Some((step, value)) => (step.to_owned(), Some(value.to_owned())),
                None => (text.clone(), None),
            })
            .collect();
        Self {
            yes: approvals.all,
            approved,
            frontend: frontend.clone(),
            cancel: CancellationToken::new(),
            idle: BTreeSet::new(),
            unanswered: UnansweredStep::default(),
        }
    }

    /// Returns a handle that tells after the run whether it stopped at a question that nobody could answer.
    pub(crate) fn unanswered(&self) -> UnansweredStep {
        self.unanswered.clone()
    }

    /// Finds the `--approve` for a step instance. One without items covers all items of the step and of its blocks.
    fn approval_of(&self, path: &str) -> Option<&Option<String>> {
        let before_items = path.split('[').next().unwrap_or(path);
        [path, &without_items(path), before_items].into_iter().find_map(|name| self.approved.get(name))
    }

    /// Makes open questions end when this token is cancelled.
    pub(crate) fn until(self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self }
    }
}

#[async_trait]
impl Gate for ApprovalGate {
    async fn confirm(&self, step: &str, text: &str, typed: Option<&str>) -> Confirmation {
        if self.yes {
            return Confirmation { approved: true, by: "--yes".to_owned() };
        }
        if let Some(value) = self.approval_of(step) {
            let approved = match typed {
                Some(_) => value.as_deref() == typed,
                None => !value.as_deref().is_some_and(means_no),
            };
            return Confirmation { approved, by: "--approve".to_owned() };
        }
        if !self.frontend.prompts.is_interactive() {
            if self.idle.contains(&without_items(step)) {
                self.unanswered.0.get_or_init(|| step.to_owned());
            }
            return Confirmation { approved: false, by: "no terminal".to_owned() };
        }
        let question = format!("{step}: {text}");
        let asked = self.frontend.prompts.confirm(&question, typed);
        match self.cancel.run_until_cancelled(asked).await {
            Some(approved) => Confirmation { approved, by: "typed".to_owned() },
            None => Confirmation { approved: false, by: CANCELLED.to_owned() },
        }
    }

    async fn choose(&self, step: &str, text: &str, choices: &[Choice]) -> Picked {
        if let Some(Some(value)) = self.approval_of(step) {
            let value = choices.iter().find(|choice| choice.value == *value).map(|choice| choice.value.clone());
            if value.is_none() {
                let known = choices.iter().map(|choice| choice.value.as_str()).collect::<Vec<_>>().join(", ");
                self.frontend.hint(&format!("--approve {step}: choose one of {known}"));
            }
            return Picked { value, by: "--approve".to_owned() };
        }
        if !self.frontend.prompts.is_interactive() {
            return Picked { value: None, by: "no terminal".to_owned() };
        }
        let question = format!("{step}: {text}");
        match self.cancel.run_until_cancelled(self.frontend.prompts.choose(&question, choices)).await {
            Some(value) => Picked { value, by: "typed".to_owned() },
            None => Picked { value: None, by: CANCELLED.to_owned() },
        }
    }
}

/// Tells whether the value of an `--approve` declines a question that takes yes or no. Any other value approves it,
/// since one `--approve` can also carry a choice, or the word for another step of the same block.
fn means_no(value: &str) -> bool {
    ["no", "n", "false"].iter().any(|no| value.trim().eq_ignore_ascii_case(no))
}

/// Builds the error for steps that need a confirmation which nobody can give. Returns `None` for no steps.
pub(crate) fn no_terminal(steps: &[&String]) -> Option<ControllerError> {
    let first = steps.first()?;
    let list = steps.iter().map(|step| step.as_str()).collect::<Vec<_>>().join(", ");
    let error = ControllerError::usage(format!("these steps need your confirmation, but there is no terminal: {list}"));
    Some(error.hint(format!("--approve {first} confirms one step, --yes all of them")))
}

/// Removes the items of includes from the path of a step: `nodes[a]/wipe` becomes `nodes/wipe`.
pub(crate) fn without_items(path: &str) -> String {
    path.split('/').map(|part| part.split('[').next().unwrap_or(part)).collect::<Vec<_>>().join("/")
}
