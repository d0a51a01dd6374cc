//! Writes the end of a job as a text file for Prometheus' node exporter.

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::error::ControllerError;

const LAST_SUCCESS: &str = "runbook_last_success_timestamp_seconds";

/// The end of a job.
pub(super) struct JobEnd<'a> {
    /// The name of the runbook. It has no character that a label would have to escape.
    pub(super) name: &'a str,
    pub(super) verb: &'a str,
    pub(super) at_ms: u64,
    pub(super) duration_ms: Option<u64>,
    pub(super) code: i32,
    pub(super) is_failure: bool,
}

/// Replaces the file in one step. After a failure, it keeps the time of the last success, or has 0 for it.
pub(super) fn write(file: &Path, end: &JobEnd<'_>) -> Result<(), ControllerError> {
    let labels = format!("{{runbook=\"{}\",command=\"{}\"}}", end.name, end.verb);
    let (now, earlier) = ((end.at_ms / 1000).to_string(), runbook_files::read_to_string(file).unwrap_or_default());
    let start = format!("{LAST_SUCCESS}{labels} ");
    let is_foreign = |line: &str| line.starts_with(|c: char| c.is_alphabetic()) && !line.contains(&labels);
    if earlier.lines().any(is_foreign) {
        return Err(ControllerError::usage(format!("{} has the metrics of another job", file.display())));
    }
    let earlier = earlier.lines().find_map(|line| line.strip_prefix(&start)?.parse::<u64>().ok());
    let last_success = if end.is_failure { earlier.unwrap_or(0).to_string() } else { now.clone() };

    // The exporter drops series whose help differs between files, so these texts must never change.
    let gauges = [
        ("runbook_last_run_timestamp_seconds", "Time at which the job last ended.", Some(now)),
        (LAST_SUCCESS, "Time at which the job last succeeded, or 0.", Some(last_success)),
        ("runbook_last_exit_code", "Exit code of the job, or -1 if it was killed.", Some(end.code.to_string())),
        (
            "runbook_last_duration_seconds",
            "Time that the job took.",
            end.duration_ms.map(|duration| format!("{}.{:03}", duration / 1000, duration % 1000)),
        ),
    ];
    let mut text = String::new();
    for (name, help, value) in gauges {
        if let Some(value) = value {
            let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{labels} {value}\n");
        }
    }

    let temporary = file.with_extension("prom.tmp");
    std::fs::write(&temporary, text)
        .and_then(|()| std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(0o644)))
        .and_then(|()| std::fs::rename(&temporary, file))
        .map_err(|error| ControllerError::usage(format!("the metrics weren't written: {}: {error}", file.display())))
}
