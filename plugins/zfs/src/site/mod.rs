//! A service whose datasets move from production to a standby site, and back.
//!
//! Each entry of the service names three datasets, each with all that are below it: `source` in production, its read-only
//! `copy` at the standby, and `live`, a clone of the copy. These things are stored with them:
//!
//! | where | what | meaning |
//! | --- | --- | --- |
//! | `live` | property `runbook:active` | the standby has taken over |
//! | `live` | property `runbook:idle` | the shared mark with this text isn't about this dataset; see [`state`] |
//! | `live` | snapshot `dr-home-...` | production got these data back |
//! | `copy` | hold `runbook` | this snapshot came from production, and has arrived for all datasets of the service |
//! | `copy` | property `runbook:settings` | the settings in production, for a failback to new disks |

mod basis;
pub(crate) mod check;
pub(crate) mod copy;
pub(crate) mod home;
mod layout;
mod loss;
mod mirror;
pub(crate) mod mount;
mod pools;
pub(crate) mod renew;
mod settings;
mod state;
mod swap;

/// The facet of all datasets on a host.
const ALL: [&str; 1] = ["zfs"];
