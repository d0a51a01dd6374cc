//! The permissions that a runbook gives to a step, and the receipts that it demands.

use serde::{Deserialize, Serialize};

use crate::manifest::{Pattern, Power};

/// What the owner lets a step do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Allow {
    /// The step does not say.
    #[default]
    Unsaid,
    /// All that the plugin asks for.
    Asked,
    /// This alone.
    Only(Vec<Permit>),
}

/// One thing that the owner lets a step do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// Which call.
    pub call: Power,
    /// What it may touch; says nothing: whatever the plugin asks for with this call.
    pub on: Pattern,
    /// With the rights of `become` too.
    pub privileged: bool,
}

/// A receipt that must be there before something is changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeedsReceipt {
    /// Of what sort: "backup".
    pub kind: String,
    /// Of what, a template; none: of anything.
    #[serde(default)]
    pub subject: Option<String>,
    /// How old it may be, in milliseconds; none: of any age.
    #[serde(default)]
    pub max_age_ms: Option<u64>,
    /// What it is a proof of must not lie on a machine of the step.
    #[serde(default)]
    pub off_host: bool,
}
