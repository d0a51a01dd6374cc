//! The states before and after a change whose undo is a command. Comparing them tells if the undo is safe and if it
//! worked.

use crate::call::{Answer, Exit, Outcome, Response};

/// The prefix of the lines in an undo command's standard output that are notes for the user.
const NOTE: &str = "note: ";

/// Digests of the state before and after a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateDigests {
    /// The state that an undo has to restore.
    pub before: Option<String>,
    /// The state that the change left. `None` if it wasn't read right after the change, since a later reading may
    /// include somebody else's work.
    pub after: Option<String>,
}

/// The current state of a target, compared with the states before and after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateComparison {
    /// The state is as the change left it.
    AsLeft,
    /// The state is as it was before the change.
    Restored,
    /// Somebody has changed the state since.
    Changed,
    /// The state isn't as it was before, and the state after the change wasn't recorded.
    Unknown,
}

impl StateDigests {
    /// Records a reading. A reading before a change discards the earlier ones, since the change may be sent again under
    /// the same number.
    pub fn record(&mut self, after: bool, digest: String) {
        match after {
            true => self.after = Some(digest),
            false => *self = Self { before: Some(digest), after: None },
        }
    }

    /// Compares the digest of the current state with the recorded ones.
    pub fn since(&self, now: &str) -> StateComparison {
        match self.after.as_deref() {
            Some(after) if after == now => StateComparison::AsLeft,
            _ if self.is_back(now) => StateComparison::Restored,
            Some(_) => StateComparison::Changed,
            None => StateComparison::Unknown,
        }
    }

    /// True if this digest is that of the state before the change.
    pub fn is_back(&self, now: &str) -> bool {
        self.before.as_deref() == Some(now)
    }

    /// True if the change made no difference to the state, which then proves nothing about its undo.
    pub fn are_same(&self) -> bool {
        self.after.is_some() && self.before == self.after
    }
}

/// The answer to a read of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateReading {
    /// The exit code or HTTP status, and the output. They may be private, so only a keyed hash of them is stored.
    pub bytes: Vec<u8>,
    /// False if the program is missing or can't be executed.
    pub has_run: bool,
}

/// The reason why an answer tells nothing about the state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateReadError {
    /// The command was killed by a signal.
    #[error("{0}")]
    Killed(Exit),
    /// The answer has no output of a command.
    #[error("no command has run")]
    NoCommand,
    /// The server answered with this status of 500 or above.
    #[error("HTTP status {0}")]
    ServerError(u16),
    /// The answer isn't that of a command, a program in a pod or an HTTP request.
    #[error("the answer is of another kind")]
    WrongAnswer,
}

impl StateReading {
    /// Extracts the state from an answer.
    ///
    /// # Errors
    ///
    /// The answer tells nothing about the state.
    pub fn of(answer: &Answer) -> Result<Self, StateReadError> {
        let (code, output) = match answer {
            Answer::Outputs(outputs) => match outputs.first().map(|output| (&output.exit, &output.stdout)) {
                Some((Exit::Code(code), stdout)) => (*code, stdout),
                Some((exit, _)) => return Err(StateReadError::Killed(exit.clone())),
                None => return Err(StateReadError::NoCommand),
            },
            Answer::Pod(output) => (output.exit_code, &output.stdout),
            Answer::Http(response) if response.status >= 500 => {
                return Err(StateReadError::ServerError(response.status));
            }
            Answer::Http(response) => (response.status.into(), &response.body),
            _ => return Err(StateReadError::WrongAnswer),
        };
        Ok(Self { bytes: [code.to_be_bytes().as_slice(), &output.0].concat(), has_run: !matches!(code, 126 | 127) })
    }
}

/// Returns the notes that an undo command has printed, such as where it has moved data.
pub fn notes(response: &Response) -> Vec<String> {
    let stdout = match response {
        Ok(Answer::Outcome(Outcome::Done(output))) if output.http().is_none() => &output.stdout,
        Ok(Answer::Outcome(Outcome::PodDone(output))) => &output.stdout,
        Ok(_) | Err(_) => return Vec::new(),
    };
    stdout.lossy().lines().filter_map(|line| line.strip_prefix(NOTE)).map(str::to_owned).collect()
}
