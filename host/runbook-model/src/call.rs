//! The calls that a plugin can make, and their answers, as plain data.
//!
//! A [`Request`] holds a [`ReadOp`] (which changes nothing and also runs in plans), a [`Change`], or a [`Note`] (a
//! message to the run itself). The type alone decides whether a call reads or writes; no other code decides that again.

mod answer;
mod files;
mod kube;
mod note;
mod secrets;
mod ssh;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use answer::*;
pub use files::*;
pub use kube::*;
pub use note::*;
pub use secrets::secrets_of_inputs;
pub use ssh::*;

/// A call together with its target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The machine, cluster or other target that the call goes to.
    pub target: Target,
    /// The read, change or note.
    pub call: Call,
}

impl Request {
    /// Returns the requests that the undo check of a change may make.
    pub fn of_undo_check(&self) -> impl Iterator<Item = Self> {
        let check = match &self.call {
            Call::Change(change) => change.effect.undo_check.as_deref(),
            Call::Read(_) | Call::Note(_) => None,
        };
        check.into_iter().flat_map(UndoCheck::calls).map(|call| Self { target: self.target.clone(), call })
    }

    /// Makes the request act as another user: commands run as that user, and written files belong to that user.
    ///
    /// The undo command is part of the change, so it gets the user too.
    pub fn set_user(&mut self, user: &str) {
        let set = |command: &mut Command| command.as_user = Some(user.to_owned());
        let set_undo = |undo: &mut Undo| {
            if let Undo::Inverse { command, only_if } = undo {
                set(command);
                only_if.iter_mut().for_each(|command| set(command));
            }
        };

        match &mut self.call {
            Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => commands.iter_mut().for_each(set),
            Call::Note(Note::Proof { read, .. }) => set(read),
            Call::Change(Change { op: WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }), effect }) => {
                if let Some(check) = &mut effect.undo_check {
                    check.aside.iter_mut().for_each(set);
                    if let ReadOp::Ssh(SshRead::Observe { commands }) = &mut check.state {
                        commands.iter_mut().for_each(set);
                    }
                }
                pipeline.iter_mut().for_each(set);
                done_when.iter_mut().for_each(|command| set(command));
                set_undo(undo);
            }
            Call::Change(Change { op: WriteOp::Files(FilesWrite { want, .. }), .. }) => match want {
                FileWant::File { attributes, .. } | FileWant::Directory { attributes } => {
                    attributes.owner.get_or_insert_with(|| user.to_owned());
                }
                FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => {}
            },
            Call::Read(_) | Call::Note(_) | Call::Change(_) => {}
        }
    }
}

/// The destination of a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A host, by its name in the inventory.
    Machine(String),
    /// The machine that runbook itself runs on. Calls have the rights of the user who started it.
    Controller,
    /// A cluster, by its name in the inventory.
    Cluster(String),
    /// The run itself, which receives notes.
    Run,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Machine(name) | Self::Cluster(name) => f.write_str(name),
            Self::Controller => f.write_str("controller"),
            Self::Run => f.write_str("run"),
        }
    }
}

/// A read, a change or a note.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// A read, which changes nothing.
    #[serde(rename = "look")]
    Read(ReadOp),
    /// A change to the target.
    Change(Change),
    /// A message or request to the run itself.
    Note(Note),
}

/// A call that only reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOp {
    /// A read on a machine, other than of its files.
    Ssh(SshRead),
    /// A read of a file or directory.
    Files(FilesRead),
    /// A read in a Kubernetes cluster.
    Kube(KubeRead),
}

impl ReadOp {
    /// Creates a read that runs one read-only command.
    pub fn command(command: Command) -> Self {
        Self::Ssh(SshRead::Observe { commands: vec![command] })
    }
}

/// A write, together with the description that the user, the plan and the journal need.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The write to carry out.
    #[serde(rename = "act")]
    pub op: WriteOp,
    /// The summary, timing and side effects of the write.
    pub effect: Effect,
}

/// A call that changes its target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteOp {
    /// A command, reboot or HTTP request on a machine.
    Ssh(SshWrite),
    /// A write to a file, directory or link.
    Files(FilesWrite),
    /// A write in a Kubernetes cluster.
    Kube(KubeWrite),
}

impl WriteOp {
    /// True if the write is undone by a command, an HTTP request or a program in a pod.
    pub fn has_undo_command(&self) -> bool {
        match self {
            Self::Ssh(SshWrite::Run { undo, .. } | SshWrite::Http { undo, .. }) => {
                matches!(undo, Undo::Inverse { .. } | Undo::Request(_))
            }
            Self::Ssh(SshWrite::Confirm { .. }) => true,
            Self::Kube(KubeWrite::Exec { undo, .. }) => matches!(undo, PodUndo::Inverse(_)),
            Self::Ssh(SshWrite::Reboot { .. }) | Self::Files(_) | Self::Kube(_) => false,
        }
    }
}

/// The description of a change for the user, the plan and the journal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Effect {
    /// A short description in the imperative, such as "restart nginx".
    pub summary: String,
    /// The point in the run at which the change is carried out.
    #[serde(default)]
    pub timing: Timing,
    /// The facets that the change alters besides the thing that it names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alters: Vec<String>,
    /// True if the change is meant to happen in every run. The convergence check then ignores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats: bool,
    /// The check before and after the undo command. Without one, the command runs unchecked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_check: Option<Box<UndoCheck>>,
}

/// Tells an undo whether somebody has changed the target since the run, and whether the earlier state is back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndoCheck {
    /// The read that returns the state: one command or HTTP request on the machine, or one program in the pod. The
    /// state is its exit code and standard output.
    pub state: ReadOp,
    /// True if the undo command removes or overwrites, so that it may only run on the state that the change left.
    pub overwrites: bool,
    /// A command that moves data aside. It runs instead of the undo command if the state may be somebody else's work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aside: Option<Command>,
    /// A description of anything that the undo can't restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses: Option<String>,
}

impl UndoCheck {
    /// Returns the calls that the check may make. Each needs its grant and its secrets, like any other call.
    pub fn calls(&self) -> impl Iterator<Item = Call> {
        let aside = self.aside.clone().map(|command| {
            let op = WriteOp::Ssh(SshWrite::Run { pipeline: vec![command], done_when: None, undo: Undo::Harmless });
            Call::Change(Change { op, effect: Effect::default() })
        });
        std::iter::once(Call::Read(self.state.clone())).chain(aside)
    }
}

/// The point in a run at which a change is carried out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Timing {
    /// Immediately.
    #[default]
    Now,
    /// At the end of the step, whether or not the step succeeds.
    StepEnd,
    /// At the end of the step, if the step changed something.
    StepEndIfChanged,
    /// At the end of the enclosing block, or of the run if there is none.
    BlockEnd,
}

/// A string that refers to secrets by name instead of containing their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Text(pub Vec<TextPart>);

/// A piece of a [`Text`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TextPart {
    /// Literal characters.
    Plain(String),
    /// The name of a secret.
    Secret(String),
}

impl Text {
    /// Creates a text without secrets.
    pub fn plain(text: impl Into<String>) -> Self {
        Self(vec![TextPart::Plain(text.into())])
    }

    /// True if the text refers to a secret.
    pub fn has_secret(&self) -> bool {
        self.0.iter().any(|p| matches!(p, TextPart::Secret(_)))
    }
}

/// A reference to a file whose size and digest were pinned when it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRef {
    /// The machine or controller that has the file.
    pub target: Target,
    /// The absolute path of the file.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// The SHA-256 of the content, in lower-case hex.
    pub sha256: String,
}

/// The answer to a call, or its error.
pub type Response = Result<Answer, CallError>;
