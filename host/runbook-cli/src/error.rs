//! Prints errors, and maps them to exit codes.

use std::io::Write as _;
use std::process::ExitCode;

use anstyle::{AnsiColor, Style};
use runbook_controller::error::{ControllerError, ErrorKind};
use runbook_model::exit_code;

/// Returns the exit code of an error.
pub(crate) fn code_of(error: &ControllerError) -> u8 {
    match error.kind {
        ErrorKind::Usage => exit_code::USAGE,
        ErrorKind::Invalid | ErrorKind::Mistakes => exit_code::INVALID,
        ErrorKind::Refused => exit_code::REFUSED,
        ErrorKind::Failed => exit_code::STEP_FAILED,
        ErrorKind::Cancelled => exit_code::CANCELLED,
        ErrorKind::Internal => exit_code::INTERNAL,
    }
}

/// Prints the error with which the program ends, and returns its exit code.
pub(crate) fn end_with(error: &ControllerError) -> ExitCode {
    report(error);
    ExitCode::from(code_of(error))
}

/// Prints an error with its hints.
pub(crate) fn report(error: &ControllerError) {
    let red = Style::new().bold().fg_color(Some(AnsiColor::Red.into()));
    let cyan = Style::new().bold().fg_color(Some(AnsiColor::Cyan.into()));
    let mut out = anstream::stderr().lock();
    // If stderr is closed, the exit code still tells of the error.
    let _ = match error.kind {
        // Each mistake was printed as an error already.
        ErrorKind::Mistakes => writeln!(out, "{error}"),
        _ => writeln!(out, "{red}error:{red:#} {error}"),
    };
    for hint in &error.hints {
        let _ = writeln!(out, "{cyan}hint:{cyan:#} {hint}");
    }
}
