//! Shows what the runbooks of a pack would do, and asks the user to agree.

use std::io::{self, Write};

use runbook_controller::error::ControllerError;
use runbook_controller::recoveries::ReviewedFile;

use crate::display::Styles;
use crate::prompts;

/// Shows the steps and scripts of each file.
pub(super) fn show(out: &mut impl Write, files: &[ReviewedFile]) -> io::Result<()> {
    let bold = Styles::BOLD;
    for ReviewedFile { path, lines } in files {
        writeln!(out, "\n{bold}{path}{bold:#}")?;
        lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    }
    if files.is_empty() { Ok(()) } else { writeln!(out) }
}

/// Fails unless the user agrees at a terminal. `command` is the command to repeat with `--yes`.
pub(super) fn ask_for_consent(question: &str, command: &str) -> Result<(), ControllerError> {
    if !prompts::can_ask() {
        return Err(ControllerError::usage("a person has to agree, and there is no terminal; nothing was written")
            .hint(format!("{command} --yes, when you have read the above")));
    }
    if prompts::confirm(question) {
        Ok(())
    } else {
        Err(ControllerError::cancelled("not accepted; nothing was written"))
    }
}
