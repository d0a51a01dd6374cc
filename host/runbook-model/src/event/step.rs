//! The parts of events that describe steps: their outlines, instances and outcomes.

use serde::{Deserialize, Serialize};

/// The outline of a step, as the first event of a session lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepSketch {
    /// The id of the step.
    pub id: String,
    /// The action as `plugin/action`, or the file that the step includes.
    pub uses: String,
    /// The hosts that the step runs on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The cluster that the step runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The step's `why` key in the runbook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// One execution of a step: for one host if the step fans out, and for one item if it has a `for_each`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Instance {
    /// The id of the step. A step of an included runbook is `OUTER/INNER`.
    pub step: String,
    /// The host, if the step has one instance for each host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The name of the item, if the step has a `for_each`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
}

impl Instance {
    /// True if this is an instance of the given step, or of a step that it includes.
    pub fn is_of(&self, step: &str) -> bool {
        let rest = self.step.strip_prefix(step);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '[']))
    }
}

impl std::fmt::Display for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.step)?;
        if let Some(item) = &self.item {
            write!(f, "[{item}]")?;
        }
        if let Some(host) = &self.host {
            write!(f, " on {host}")?;
        }
        Ok(())
    }
}

/// The outcome of a step, or of one of its instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    /// The step's condition didn't hold, or the run failed before reaching it.
    Skipped,
    /// The target was already in the wanted state.
    Unchanged,
    /// The step changed something, or in a plan would.
    Changed,
    /// In a plan: the step can't be evaluated before an earlier step has run.
    MayChange,
    /// The run was cancelled.
    Cancelled,
    /// The target didn't answer.
    Unreachable,
    /// A call was denied by the step's grants.
    Denied,
    /// The step was tried and failed.
    Failed,
    /// The step can't continue without a person.
    Stuck,
}

impl StepOutcome {
    /// True if the run may continue after this outcome.
    pub fn is_ok(self) -> bool {
        match self {
            Self::Skipped | Self::Unchanged | Self::Changed | Self::MayChange => true,
            Self::Cancelled | Self::Unreachable | Self::Denied | Self::Failed | Self::Stuck => false,
        }
    }
}
