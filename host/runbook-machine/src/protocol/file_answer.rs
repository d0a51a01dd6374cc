//! Parses the NUL-terminated fields with which file scripts and the worker answer.

use runbook_model::call::CallError;

use crate::protocol::item::Library;
use crate::protocol::output::MachineLabel;

/// The shell functions that all file scripts share.
///
/// The scripts answer with NUL-terminated fields: `K` and the results, or `X`, an error kind and a message. They fork
/// as little as they can, and prefer builtins such as `cd`, `[` and `read` to programs.
pub(crate) const FILE_FUNCTIONS: Library = include_str!("../sh/files-shared.sh");

/// Reads the fields of a file script's answer one by one.
pub(crate) struct FileAnswer {
    pub(crate) rest: Vec<u8>,
    pub(crate) at: usize,
}

impl FileAnswer {
    /// Starts to read an answer. Fails if the answer reports an error.
    pub(crate) fn of(label: &MachineLabel, path: &str, bytes: Vec<u8>) -> Result<Self, CallError> {
        let mut answer = Self { rest: bytes, at: 0 };
        answer.kind(label, path)??;
        Ok(answer)
    }

    /// Reads the status of the next answer. The inner error is one that the machine reported. The outer error means
    /// that the answer is garbled.
    pub(crate) fn kind(&mut self, label: &MachineLabel, path: &str) -> Result<Result<(), CallError>, CallError> {
        match self.text(label)?.as_str() {
            "K" => Ok(Ok(())),
            "X" => {
                let (kind, message) = (self.text(label)?, self.text(label)?);
                let text = format!("{path} on {}: {}", label.name, explain(label, &message));
                Ok(Err(match kind.as_str() {
                    "denied" => CallError::Denied(text),
                    "notfound" => CallError::NotFound(text),
                    "conflict" => CallError::Conflict(text),
                    "invalid" => CallError::Invalid(text),
                    _ => CallError::Failed(text),
                }))
            }
            _ => Err(garbled(label)),
        }
    }

    fn field(&mut self, label: &MachineLabel) -> Result<&[u8], CallError> {
        let rest = &self.rest[self.at..];
        let end = memchr::memchr(0, rest).ok_or_else(|| garbled(label))?;
        self.at += end + 1;
        Ok(&rest[..end])
    }

    pub(crate) fn text(&mut self, label: &MachineLabel) -> Result<String, CallError> {
        self.field(label).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    /// Reads a field of `count` bytes, which may contain NUL, and its terminating NUL.
    pub(crate) fn bytes(&mut self, label: &MachineLabel, count: usize) -> Result<Vec<u8>, CallError> {
        let rest = &self.rest[self.at..];
        let bytes = rest.get(..count).filter(|_| rest.get(count) == Some(&0)).ok_or_else(|| garbled(label))?;
        self.at += count + 1;
        Ok(bytes.to_vec())
    }

    /// Returns all remaining bytes.
    pub(crate) fn rest(mut self) -> Vec<u8> {
        self.rest.split_off(self.at)
    }
}

pub(crate) fn garbled(label: &MachineLabel) -> CallError {
    CallError::Unreachable(format!("{} gave a garbled answer to a file operation", label.name))
}

/// Puts the meaning of a tool's error message in front of it, if the message is a known one.
fn explain(label: &MachineLabel, message: &str) -> String {
    let message = message.trim();
    let meanings = [
        ("No space left on device", "the disk is full"),
        ("Disk quota exceeded", "the disk quota is used up"),
        ("Read-only file system", "the file system is read-only"),
        ("Permission denied", "no permission"),
        ("Operation not permitted", "no permission"),
    ];
    let Some((_, meaning)) = meanings.iter().find(|(said, _)| message.contains(said)) else {
        return message.to_owned();
    };
    let hint = if label.lacks_become && *meaning == "no permission" {
        format!("; if root has it, set hosts.{}.become = \"sudo\"", label.name)
    } else {
        String::new()
    };
    format!("{meaning} ({message}){hint}")
}

/// The prefix of a stat line on a file system that stores neither modes nor owners, such as FAT.
pub(crate) const NO_MODES: char = '~';
