//! The permissions that a runbook gives to a step, and the receipts that it demands.

use serde::{Deserialize, Serialize};

use crate::manifest::{Pattern, Power};

/// The value of a step's `allow` key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Allow {
    /// The step has no `allow` key.
    #[default]
    Unsaid,
    /// The step allows everything that the plugin asks for.
    Asked,
    /// The step allows only these calls.
    Only(Vec<Permit>),
}

/// One entry of a step's `allow` list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// The kind of call that is allowed.
    pub call: Power,
    /// The things that the call may touch. An empty pattern allows whatever the plugin asks for with this kind of call.
    pub on: Pattern,
    /// True if the call may use the rights of `become`.
    pub privileged: bool,
}

/// A receipt that must exist before something is changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeedsReceipt {
    /// The kind of receipt, such as "backup".
    pub kind: String,
    /// A template for the subject of the receipt. `None` accepts any subject.
    #[serde(default)]
    pub subject: Option<String>,
    /// The maximum age in milliseconds. `None` accepts any age.
    #[serde(default)]
    pub max_age_ms: Option<u64>,
    /// True if the backup or other item must not be on one of the step's machines.
    #[serde(default)]
    pub off_host: bool,
}
