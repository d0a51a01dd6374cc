//! The answers to calls, and the state of a target before and after a change.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{PodOutput, SourceRef};
use crate::bytes::Bytes;

/// The answer to a call that was carried out.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The call has no result.
    Unit,
    /// The answer to [`SshRead::Facts`](super::SshRead::Facts).
    Facts(Facts),
    /// The answer to [`SshRead::Observe`](super::SshRead::Observe): one output for each command, in order.
    Outputs(Vec<Output>),
    /// The answer to [`SshRead::Http`](super::SshRead::Http).
    Http(HttpResponse),
    /// The answer to [`SshRead::Tcp`](super::SshRead::Tcp): true if the connection was accepted.
    Flag(bool),
    /// The answer to [`SshRead::Resolve`](super::SshRead::Resolve).
    Names(Vec<String>),
    /// The answer to [`FilesRead::Stat`](super::FilesRead::Stat). `None` if the path doesn't exist.
    Stat(Option<Stat>),
    /// The answer to [`FilesRead::Read`](super::FilesRead::Read).
    Bytes(Bytes),
    /// The answer to [`FilesRead::List`](super::FilesRead::List).
    Entries(Vec<Entry>),
    /// The answer to `FilesRead::Sha256`, `KubeRead::Uid` and `KubeRead::Logs`.
    Text(String),
    /// The answer to `FilesRead::Source` and `KubeRead::CopyOut`.
    Source(SourceRef),
    /// The answer to [`KubeRead::Get`](super::KubeRead::Get). `None` if the object doesn't exist.
    Object(Option<Value>),
    /// The answer to [`KubeRead::List`](super::KubeRead::List).
    Objects(Vec<Value>),
    /// The answer to [`KubeRead::Exec`](super::KubeRead::Exec).
    Pod(PodOutput),
    /// The answer to a write that declares a state, such as that of a file or an object.
    Verdict(Verdict),
    /// The answer to a write that runs a process: `SshWrite` and `KubeWrite::Exec`.
    Outcome(Outcome),
    /// The answer to [`Note::Baseline`](super::Note::Baseline).
    Value(Value),
}

/// The result of a write that declares a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The target was already in the wanted state.
    Unchanged,
    /// The target was changed, or in a plan would be.
    Changed,
    /// The write will be carried out later, as its timing says.
    Deferred,
}

/// The result of a write that runs a process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The process ran on a machine and gave this output.
    Done(Output),
    /// The process ran in a pod and gave this output.
    PodDone(PodOutput),
    /// The process didn't run, because its `done_when` command succeeded.
    Already,
    /// In a plan: the process would run.
    Planned,
    /// The process will run later, as its timing says.
    Deferred,
}

/// The exit status of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    /// The command exited with this code.
    Code(i32),
    /// The command was killed by this signal, such as "KILL".
    Signal(String),
}

impl Exit {
    /// True if the command exited with code 0.
    pub fn success(&self) -> bool {
        matches!(self, Self::Code(0))
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(name) => write!(f, "killed by SIG{name}"),
        }
    }
}

/// The exit status and output of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Output {
    /// The exit code or signal.
    pub exit: Exit,
    /// Standard output.
    pub stdout: Bytes,
    /// Standard error.
    pub stderr: Bytes,
}

/// The prefix of the last line of standard error when an HTTP response is stored as an [`Output`].
const HTTP_STATUS: &str = "HTTP status ";

impl Output {
    /// Converts an HTTP response to the output of a change.
    ///
    /// The exit code is 0 below status 400, and otherwise 22, as with curl. Standard output is the body. Standard error
    /// has the headers, and the status in its last line.
    pub fn of_http(response: HttpResponse) -> Self {
        let exit = Exit::Code(if response.status >= 400 { 22 } else { 0 });
        let one_line = |value: &str| value.replace(['\r', '\n'], " ");
        let headers = response.headers.iter().map(|(name, value)| format!("{name}: {}\n", one_line(value)));
        let stderr = headers.collect::<String>() + &format!("{HTTP_STATUS}{}\n", response.status);
        Self { exit, stdout: response.body, stderr: Bytes::from(stderr.as_str()) }
    }

    /// Recovers the HTTP response from the result of [`Output::of_http`]. `None` if the output doesn't hold one.
    pub fn http(&self) -> Option<HttpResponse> {
        let head = self.stderr.lossy();
        let mut lines = head.lines().rev();
        let status = lines.next()?.strip_prefix(HTTP_STATUS)?.parse().ok()?;
        let headers = lines.rev().filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Some(HttpResponse { status, headers, body: self.stdout.clone() })
    }
}

/// The disks, datasets and shares that a machine has mounted, apart from its root.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mounts {
    /// Differs after each reboot.
    pub boot_id: String,
    /// The mount points.
    pub points: std::collections::BTreeSet<String>,
}

/// Basic facts that a machine reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// The output of `uname -n`.
    pub hostname: String,
    /// The `ID` in os-release.
    pub os_id: String,
    /// The `VERSION_ID` in os-release, or empty.
    pub os_version: String,
    /// The output of `uname -m`.
    pub arch: String,
    /// An identifier that changes with each boot.
    pub boot_id: String,
}

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers as pairs of name and value. Names are in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, which has at most 1 MiB.
    pub body: Bytes,
}

/// The type of a file system entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
    /// A device, socket or pipe.
    Other,
}

/// The metadata of a file system entry. Links aren't followed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stat {
    /// The type of the entry.
    pub kind: FileKind,
    /// The size in bytes, for a regular file.
    pub size: u64,
    /// The permission bits.
    pub mode: u32,
    /// The name of the owner, or the user id if it has no name.
    pub owner: String,
    /// The name of the group, or the group id if it has no name.
    pub group: String,
    /// The path that the entry points to, if it is a link.
    pub link_target: Option<String>,
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The name within the directory.
    pub name: String,
    /// The metadata of the entry.
    pub stat: Stat,
}

/// The reason why a call gave no result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(tag = "error", content = "text", rename_all = "snake_case")]
pub enum CallError {
    /// The step's grants don't allow the call.
    #[error("denied: {0}")]
    Denied(String),
    /// Only in plans: the answer depends on a change that is only planned.
    #[error("unknown until then: {0}")]
    Unknown(String),
    /// A reliable source says that the thing doesn't exist.
    #[error("not found: {0}")]
    NotFound(String),
    /// The target didn't answer, or its answer can't be trusted.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The deadline has passed.
    #[error("timed out: {0}")]
    TimedOut(String),
    /// The target isn't in the state that the call assumed.
    #[error("conflict: {0}")]
    Conflict(String),
    /// The call makes no sense for its target.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The call was tried and failed.
    #[error("{0}")]
    Failed(String),
}

/// The outcome of a change whose answer was lost, judged by the state of the target.
#[derive(Debug, Clone, PartialEq)]
pub enum ChangeOutcome {
    /// The change was carried out, with this answer.
    Done(Answer),
    /// The change wasn't carried out, and nothing is left that could still carry it out.
    NotDone,
    /// The outcome can't be determined. The string says why.
    Unclear(String),
}

/// The state of a target before a change. It is read first, and stored in the journal for an undo.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Prior {
    /// The earlier state can't be described.
    None,
    /// The result of the `done_when` check: true if the change is already made.
    DoneWhen(bool),
    /// The state before a process runs on a machine.
    Process {
        /// True if the `done_when` command succeeded. `None` if the change has no such command.
        done: Option<bool>,
        /// The boot id of the machine at that time, or empty if it has none.
        boot_id: String,
    },
    /// The state of a path.
    File(FilePrior),
    /// The state of a Kubernetes object, and the result of a dry run of the change.
    Object {
        /// The object as it is. `None` if it doesn't exist.
        live: Option<Value>,
        /// The object as the API server's dry run returned it. `None` if it would be deleted.
        would: Option<Value>,
    },
    /// The state of a file in a pod.
    PodFile {
        /// The SHA-256 of the content, in lower-case hex. `None` if the file doesn't exist.
        sha256: Option<String>,
        /// The content, if it differs from the wanted content and has at most [`FilePrior::KEEP`] bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        content: Option<Bytes>,
    },
}

/// The state of a path before a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FilePrior {
    /// The metadata of the entry. `None` if the path doesn't exist.
    pub stat: Option<Stat>,
    /// The SHA-256 of a regular file's content, in lower-case hex.
    pub sha256: Option<String>,
    /// The content of a regular file if it differs from the wanted content, or a tar archive of a directory that will
    /// be removed. `None` above [`FilePrior::KEEP`] bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<Bytes>,
    /// The SHA-256 of the wanted content with its secrets filled in, in lower-case hex. `None` unless a file is wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_sha256: Option<String>,
    /// The wanted owner and group as `stat` would report them on the machine, under the keys `user:WANTED` and
    /// `group:WANTED`. This lets a numeric id match a name, and the other way round.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, String>,
    /// The number of parent directories that are missing too, if the path doesn't exist.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing_parents: u32,
    /// The wanted owner and group that the machine doesn't know, as phrases for a message: "user `app`".
    #[serde(rename = "strangers", default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_accounts: Vec<String>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl FilePrior {
    /// The size in bytes up to which earlier contents are stored for diff and undo.
    pub const KEEP: u64 = 8 << 20;
    /// A key in `ids`. It says that the file system stores neither modes nor owners (FAT), so these never differ.
    pub const FIXED: &str = "fixed";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_found_again_in_an_outcome() {
        let headers = vec![("location".to_owned(), "/a: b".to_owned()), ("x".to_owned(), String::new())];
        for (status, code) in [(201, 0), (302, 0), (404, 22)] {
            let response = HttpResponse { status, headers: headers.clone(), body: "body\n".into() };
            let output = Output::of_http(response.clone());
            assert_eq!((&output.exit, output.http()), (&Exit::Code(code), Some(response)));
        }
        let other = Output { exit: Exit::Code(0), stdout: Bytes::default(), stderr: "HTTP status unknown\n".into() };
        assert_eq!(other.http(), None);
    }
}
