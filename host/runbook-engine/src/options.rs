//! The options of a run, and the catalog of actions that its steps can use.

use std::collections::BTreeSet;

use runbook_model::consent::Consent;
use runbook_model::event::Verb;
use runbook_model::manifest::Action;

/// The actions that steps can use.
pub trait Actions: Send + Sync {
    /// Looks up an action, and whether the user has consented to the permissions that it asks for.
    fn action(&self, plugin: &str, action: &str) -> Option<(&Action, Consent)>;
}

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The command that started this session.
    pub verb: Verb,
    /// The ids of the steps to run. If empty, all steps run.
    pub only: BTreeSet<String>,
    /// The id of the first step to run.
    pub from: Option<String>,
    /// The number of hosts on which a step without `serial` runs at once.
    pub hosts_at_once: usize,
    /// The user's home directory, for paths that begin with `~/`.
    pub home: String,
    /// The absolute path of the runbook's directory.
    pub folder: String,
    /// True if a plan records the inputs and hosts of its steps, as a run always does.
    pub records_inputs: bool,
}
