//! Questions to the user, such as the `confirm` of a step.

use async_trait::async_trait;

/// Asks the user, or answers from options such as `--yes`.
#[async_trait]
pub trait Gate: Send + Sync {
    /// Asks whether a step may run. If `typed` is given, the user must type it to agree.
    async fn confirm(&self, step: &str, text: &str, typed: Option<&str>) -> Confirmation;

    /// Lets the user pick one of the choices. By default, nothing is picked.
    async fn choose(&self, step: &str, text: &str, choices: &[Choice]) -> Picked {
        let _ = (step, text, choices);
        Picked { value: None, by: "nobody".to_owned() }
    }
}

/// One entry of a list that the user picks from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The value that later steps get.
    pub value: String,
    /// A description for the user. It may be empty.
    pub about: String,
}

/// The answer to [`Gate::choose`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Picked {
    /// The value of the picked choice, or `None` if the user picked nothing.
    pub value: Option<String>,
    /// The source of the answer, for the journal: "typed" or "--approve".
    pub by: String,
}

/// The answer to [`Gate::confirm`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmation {
    /// True if the step may run.
    pub approved: bool,
    /// The source of the answer, for the journal: "typed", "--approve" or "--yes".
    pub by: String,
}
