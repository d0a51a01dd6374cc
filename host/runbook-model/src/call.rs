//! Every call of a plugin as plain data: what is asked of the world, and what it answered.
//!
//! A [`Request`] is either a [`ReadOp`] (an observation: it alters nothing and also runs in plans), a [`Change`], or a
//! [`Note`] (something said to the run itself). The type alone decides which; nothing else in the program asks again.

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

/// One call, before it is answered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// Where it goes.
    pub target: Target,
    /// What is asked.
    pub call: Call,
}

impl Request {
    /// The requests that the undo check of a change may lead to.
    pub fn of_undo_check(&self) -> impl Iterator<Item = Self> {
        let check = match &self.call {
            Call::Change(change) => change.effect.undo_check.as_deref(),
            Call::Read(_) | Call::Note(_) => None,
        };
        check.into_iter().flat_map(UndoCheck::calls).map(|call| Self { target: self.target.clone(), call })
    }

    /// The same for a step that acts as another user: its commands run as that one, and what it writes belongs to it. What takes a change
    /// back stands in the change, and so does the user.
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

/// Where a call goes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A host of the inventory, by its name there.
    Machine(String),
    /// The machine that runbook itself runs on, with the user's own rights.
    Controller,
    /// A cluster of the inventory, by its name there.
    Cluster(String),
    /// The run itself.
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

/// What is asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// An observation.
    #[serde(rename = "look")]
    Read(ReadOp),
    /// A change.
    Change(Change),
    /// A word to the run.
    Note(Note),
}

/// An observation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadOp {
    /// On a machine.
    Ssh(SshRead),
    /// In a tree of files.
    Files(FilesRead),
    /// In a cluster.
    Kube(KubeRead),
}

impl ReadOp {
    /// Runs one command that only looks.
    pub fn command(command: Command) -> Self {
        Self::Ssh(SshRead::Observe { commands: vec![command] })
    }
}

/// Something that alters the world, with what a person, the plan and the journal should know of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// What is done.
    #[serde(rename = "act")]
    pub op: WriteOp,
    /// What to know of it.
    pub effect: Effect,
}

/// What is done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteOp {
    /// On a machine.
    Ssh(SshWrite),
    /// In a tree of files.
    Files(FilesWrite),
    /// In a cluster.
    Kube(KubeWrite),
}

impl WriteOp {
    /// True if a command, a request or a program in a pod undoes it.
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

/// What a person, the plan and the journal should know of a change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Effect {
    /// Imperative, short.
    pub summary: String,
    /// When it is carried out.
    #[serde(default)]
    pub timing: Timing,
    /// What it alters besides its own target, as facets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alters: Vec<String>,
    /// Repeats by nature: left out of the convergence check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats: bool,
    /// How its undo command is checked. Without it, the command runs unchecked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_check: Option<Box<UndoCheck>>,
}

/// Tells an undo whether somebody has changed the target since the run, and whether the earlier state is back.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UndoCheck {
    /// Reads the state: one command or HTTP request on the machine, or one program in the pod. Its exit code and standard output count.
    pub state: ReadOp,
    /// True if the undo command removes or overwrites, so that it may only run on the state that the change left.
    pub overwrites: bool,
    /// Runs instead of the undo command if the state may be somebody else's: it moves that aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aside: Option<Command>,
    /// Names what the undo doesn't bring back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses: Option<String>,
}

impl UndoCheck {
    /// The calls that it may lead to. Each needs its grant and its secrets, like any other call.
    pub fn calls(&self) -> impl Iterator<Item = Call> {
        let aside = self.aside.clone().map(|command| {
            let op = WriteOp::Ssh(SshWrite::Run { pipeline: vec![command], done_when: None, undo: Undo::Harmless });
            Call::Change(Change { op, effect: Effect::default() })
        });
        std::iter::once(Call::Read(self.state.clone())).chain(aside)
    }
}

/// When a change is carried out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Timing {
    /// At once.
    #[default]
    Now,
    /// At the end of the step, however it ends.
    StepEnd,
    /// At the end of the step, where it changed something.
    StepEndIfChanged,
    /// At the end of the block or run.
    BlockEnd,
}

/// Text in which secrets stay references.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Text(pub Vec<TextPart>);

/// A piece of a [`Text`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TextPart {
    /// Characters as they are.
    Plain(String),
    /// The name of a secret.
    Secret(String),
}

impl Text {
    /// A text without secrets.
    pub fn plain(text: impl Into<String>) -> Self {
        Self(vec![TextPart::Plain(text.into())])
    }

    /// Whether a secret stands in it.
    pub fn has_secret(&self) -> bool {
        self.0.iter().any(|p| matches!(p, TextPart::Secret(_)))
    }
}

/// Content that lies somewhere, pinned when it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRef {
    /// The tree that it lies in: a machine or the controller.
    pub target: Target,
    /// Absolute path there.
    pub path: String,
    /// Bytes.
    pub size: u64,
    /// Lower-case hex.
    pub sha256: String,
}

/// What a call came back with.
pub type Response = Result<Answer, CallError>;
