//! Documents for people: the report of a run, the printable sheet of a runbook, and drift summaries.
//!
//! Nothing here does I/O or reads a clock.

pub mod drift;
pub mod page;
pub mod report;
pub mod sheet;
