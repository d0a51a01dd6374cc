//! Converts frames into the output of commands, or into errors that name the machine.

use runbook_model::call::{CallError, Output};

use crate::protocol::frame::Frame;
use crate::protocol::item::exit;
use crate::protocol::quote::tail;

/// The facts about a machine that error messages need.
pub(crate) struct MachineLabel {
    pub(crate) name: String,
    /// True if the machine's inventory entry has no `become`, so that setting one could fix a missing permission.
    pub(crate) lacks_become: bool,
}

impl MachineLabel {
    /// Returns the standard output in a script's frame, or an error if the script failed.
    pub(crate) fn script_output(&self, what: &str, frame: Frame) -> Result<Vec<u8>, CallError> {
        self.require_success(what, self.output(what, frame)?)
    }

    /// Returns a script's standard output, or an error if the script failed.
    pub(crate) fn require_success(&self, what: &str, output: Output) -> Result<Vec<u8>, CallError> {
        if output.exit.success() {
            return Ok(output.stdout.0);
        }
        // The worker writes its errors to standard output.
        let said = [tail(&output.stderr.0), tail(&output.stdout.0)].into_iter().find(|said| !said.is_empty());
        let said = said.unwrap_or_else(|| output.exit.to_string());
        Err(CallError::Failed(format!("{what} on {}: {said}", self.name)))
    }

    /// Returns the error of a command that refused to start because it couldn't write its start mark.
    pub(crate) fn no_room_for_marks(&self) -> CallError {
        CallError::Failed(format!(
            "the command was not started on {}: its start could not be noted in the state folder there (disk full, or \
             read-only?)",
            self.name
        ))
    }

    /// Converts a frame into a command's exit status and output. Fails if the command wasn't started.
    pub(crate) fn output(&self, what: &str, frame: Frame) -> Result<Output, CallError> {
        let failed = |why: &str| Err(CallError::Failed(format!("{what} was not started on {}: {why}", self.name)));
        match frame.refused.as_deref() {
            Some("cwd") => return failed("its working directory cannot be entered (not there, or no permission)"),
            Some("marks") => return Err(self.no_room_for_marks()),
            Some("session") => {
                return Err(CallError::Conflict(format!(
                    "{what} was not started on {}: a newer session of this run is in charge",
                    self.name
                )));
            }
            Some(_) => return failed("no temporary file could be written (disk full, or read-only?)"),
            None if !frame.started => return failed(&tail(&frame.noise)),
            None => {}
        }

        let status = frame.failed_parts.iter().max().map_or(frame.status, |(_, status)| *status);
        let kept = |error: std::io::Error| CallError::Failed(format!("cannot read back the output of {what}: {error}"));
        Ok(Output {
            exit: exit(status),
            stdout: frame.stdout.into_bytes().map_err(kept)?.into(),
            stderr: frame.stderr.into_bytes().map_err(kept)?.into(),
        })
    }
}
