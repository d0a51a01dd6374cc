//! Documents for people: the report of a run, the printable sheet of a runbook, drift summaries, and the status.
//!
//! Nothing here does I/O or reads a clock.

pub mod drift;
pub mod page;
pub mod report;
pub mod sheet;
pub mod status;
