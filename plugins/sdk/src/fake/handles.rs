//! Fakes of the host's handles and functions, with the signatures of the generated bindings. Each module fakes one WIT
//! interface.

mod clusters;
mod machines;
mod run;
mod trees;

pub(crate) use clusters::{Cluster, target};
pub(crate) use machines::{Machine, targets};
pub(crate) use run::{baseline, by_hand, log, now_ms, pause, progress, receipt, receipt_of};
pub(crate) use trees::{Source, Tree, controller};

use crate::bindings::runbook::base::types::CallError;

type Result<T> = std::result::Result<T, CallError>;
