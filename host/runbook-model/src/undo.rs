//! Computes the undo of a change from the change, its prior and its answer.
//!
//! This module handles files and commands. Kubernetes objects are in [`crate::undo_kube`], because their undo also
//! needs the current object.

pub mod attributes;
mod check;
mod legacy;

use crate::call::{Answer, Change, Effect};
use crate::call::{
    Attributes, Command, Content, Exit, FileKind, FilePrior, FileWant, FilesWrite, Outcome, Prior, Response, SourceRef,
    SshWrite, Stat, Target, Undo, WriteOp,
};
use crate::state::may_have_changed;

pub use check::{StateComparison, StateDigests, StateReadError, StateReading, notes};

/// The way to undo a change.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "there is one at a time, and it is taken apart at once")]
pub enum Inverse {
    /// Nothing needs to be done. The string says why.
    Nothing(String),
    /// Writes to files undo the change, after a check that the first path is still as the change left it.
    Files {
        /// The writes, in order. The first must succeed. The others remove parents that the change created, and may
        /// fail.
        writes: Vec<FilesWrite>,
        /// The state that the change left at its path.
        left: ExpectedFile,
    },
    /// A command or HTTP request undoes the change.
    Command {
        /// The undo, as a write whose own undo is the original change.
        op: SshWrite,
        /// A command that must exit with code 0 first. Otherwise it is unknown whether there is anything to undo.
        only_if: Option<Command>,
        /// A command that must exit with code 0 first. Otherwise there is nothing to undo.
        unless_undone: Option<Command>,
    },
    /// The undo depends on the current state of the Kubernetes object.
    Kube,
    /// Only a person can undo the change, with these instructions.
    ByHand(String),
    /// The change can't be undone. The string describes the consequence.
    Irreversible(String),
}

/// The state that a change of files left at its path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedFile {
    /// The path doesn't exist.
    Nothing,
    /// A regular file.
    File {
        /// The SHA-256 of the content.
        sha256: String,
        /// The permission bits, if they are known.
        mode: Option<u32>,
    },
    /// A directory.
    Directory,
    /// A link to this path.
    Link(String),
}

/// Computes the undo of a change that was made on `target`. `prior` must include the file contents.
pub fn inverse(target: &Target, change: &Change, prior: &Prior, response: &Response) -> Inverse {
    if !may_have_changed(response) {
        return Inverse::Nothing("nothing was changed".to_owned());
    }

    match (&change.op, prior) {
        (WriteOp::Files(op), Prior::File(prior)) => file_inverse(target, op, prior),
        (WriteOp::Files(op), _) => Inverse::ByHand(format!("look at {}: what was there before is not known", op.path)),
        (WriteOp::Kube(_), _) => Inverse::Kube,
        (WriteOp::Ssh(SshWrite::Reboot { .. }), _) => Inverse::Nothing("a reboot leaves nothing to undo".to_owned()),
        (WriteOp::Ssh(SshWrite::Confirm { commit, revert, window_ms, .. }), _) => Inverse::Command {
            op: SshWrite::Confirm {
                commit: revert.clone(),
                revert: commit.clone(),
                window_ms: *window_ms,
                addresses: Vec::new(),
            },
            only_if: None,
            unless_undone: None,
        },
        (WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }), _) => {
            let original = pipeline.first().filter(|_| pipeline.len() == 1);
            let safer = original.filter(|_| change.effect.undo_check.is_none()).and_then(|it| legacy::safer(it, undo));
            command_inverse(safer.as_ref().unwrap_or(undo), original, done_when.as_deref(), response, &change.effect)
        }
        (WriteOp::Ssh(SshWrite::Http { request, undo: Undo::Request(back) }), _) => {
            // A 4xx status means that the server didn't carry the request out.
            let status = match response {
                Ok(Answer::Outcome(Outcome::Done(output))) => output.http().map(|response| response.status),
                Ok(_) | Err(_) => None,
            };
            if status.is_some_and(|status| (400..500).contains(&status)) {
                return Inverse::Nothing("the server refused it".to_owned());
            }
            let undo = Undo::Request(Box::new(request.clone()));
            Inverse::Command {
                op: SshWrite::Http { request: back.as_ref().clone(), undo },
                only_if: None,
                unless_undone: None,
            }
        }
        (WriteOp::Ssh(SshWrite::Http { undo, .. }), _) => command_inverse(undo, None, None, response, &change.effect),
    }
}

fn command_inverse(
    undo: &Undo,
    original: Option<&Command>,
    done_when: Option<&Command>,
    response: &Response,
    effect: &Effect,
) -> Inverse {
    match undo {
        Undo::Harmless => Inverse::Nothing(format!("`{}` does no harm", effect.summary)),
        Undo::Irreversible(consequence) => Inverse::Irreversible(consequence.clone()),
        Undo::ByHand(what) => {
            let what = if what.is_empty() { format!("undo by hand: {}", effect.summary) } else { what.clone() };
            match failed_exit(response) {
                None => Inverse::ByHand(what),
                // Waiting for a person here would block the undo of all earlier changes, usually for nothing.
                Some(exit) => Inverse::Nothing(format!(
                    "it had failed ({exit}), and nothing says that it changed anything; if it did: {what}"
                )),
            }
        }
        Undo::Request(request) => Inverse::ByHand(format!("send {} {}", request.method, request.url)),
        Undo::Inverse { command, only_if } => {
            // The journal doesn't have the arguments of a command that prints a secret, so a redo can't repeat it.
            let again = match original.filter(|original| original.secret_output.is_none()) {
                Some(original) => Undo::Inverse { command: Box::new(original.clone()), only_if: None },
                None => Undo::ByHand(format!("do by hand: {}", effect.summary)),
            };
            let op = SshWrite::Run { pipeline: vec![command.as_ref().clone()], done_when: None, undo: again };
            // A failed command may have done nothing. Its `done_when` command tells whether there is anything to undo.
            let unless_undone = done_when.filter(|_| !succeeded(response) && only_if.is_none()).cloned();
            Inverse::Command { op, only_if: only_if.as_deref().cloned(), unless_undone }
        }
    }
}

/// Returns the exit status of a command that exited by itself with a non-zero code.
fn failed_exit(response: &Response) -> Option<&Exit> {
    match response {
        Ok(Answer::Outcome(Outcome::Done(output))) => Some(&output.exit).filter(|exit| matches!(exit, Exit::Code(1..))),
        _ => None,
    }
}

fn succeeded(response: &Response) -> bool {
    match response {
        Ok(Answer::Outcome(Outcome::Done(output))) => output.exit == Exit::Code(0),
        Ok(_) => true,
        Err(_) => false,
    }
}

fn file_inverse(target: &Target, op: &FilesWrite, prior: &FilePrior) -> Inverse {
    let path = &op.path;
    let left = match (&op.want, &prior.wanted_sha256) {
        (FileWant::File { attributes, .. }, Some(sha256)) => {
            let before = prior.stat.as_ref().filter(|stat| stat.kind == FileKind::File).map(|stat| stat.mode);
            ExpectedFile::File { sha256: sha256.clone(), mode: attributes.mode.or(before) }
        }
        (FileWant::File { .. }, None) => {
            return Inverse::ByHand(format!("look at {path}: what was written there is not known any more"));
        }
        (FileWant::Directory { .. } | FileWant::Tree { .. }, _) => ExpectedFile::Directory,
        (FileWant::Link { target }, _) => ExpectedFile::Link(target.clone()),
        (FileWant::Absent | FileWant::AbsentIfEmpty, _) => ExpectedFile::Nothing,
    };

    let writes = match &prior.stat {
        None => removal(op, prior),
        Some(stat) => vec![match earlier_state(target, op, prior, stat) {
            Ok(want) => FilesWrite { path: path.clone(), want },
            Err(by_hand) => return Inverse::ByHand(by_hand.to_string()),
        }],
    };
    Inverse::Files { writes, left }
}

/// Returns the writes that remove a newly created entry, and the parents that were created with it.
fn removal(op: &FilesWrite, prior: &FilePrior) -> Vec<FilesWrite> {
    let mut writes = Vec::new();
    let want = match &op.want {
        FileWant::Directory { .. } => FileWant::AbsentIfEmpty,
        FileWant::File { .. }
        | FileWant::Tree { .. }
        | FileWant::Link { .. }
        | FileWant::Absent
        | FileWant::AbsentIfEmpty => FileWant::Absent,
    };

    writes.push(FilesWrite { path: op.path.clone(), want });
    let mut above = op.path.trim_end_matches('/');
    for _ in 0..prior.missing_parents {
        let Some((parent, _)) = above.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) else { break };
        writes.push(FilesWrite { path: parent.to_owned(), want: FileWant::AbsentIfEmpty });
        above = parent;
    }
    writes
}

/// The reason why an undo can't restore a path. The message tells a person what to do instead.
#[derive(Debug, thiserror::Error)]
enum NotRestorable {
    #[error(
        "put {path} back from a backup: it had {size} bytes, and what is larger than {} MiB is not kept",
        FilePrior::KEEP >> 20
    )]
    LargeFile { path: String, size: u64 },
    #[error("put the link {0} back: where it pointed is not known")]
    Link(String),
    #[error("put the directory {0} back from a backup: it was too large to be kept")]
    LargeDirectory(String),
    #[error("put {0} back by hand: it was a device, socket or pipe")]
    SpecialFile(String),
}

/// Returns the earlier state of a path as a wanted state.
fn earlier_state(target: &Target, op: &FilesWrite, prior: &FilePrior, stat: &Stat) -> Result<FileWant, NotRestorable> {
    let path = &op.path;
    let attributes =
        Attributes { mode: Some(stat.mode), owner: Some(stat.owner.clone()), group: Some(stat.group.clone()) };

    match stat.kind {
        FileKind::File => {
            let content = match (&prior.content, &prior.sha256) {
                (Some(content), _) => Content::Bytes(content.clone()),
                // Only the mode or owner changed, so the content stays and only they are restored.
                (None, Some(sha256)) if prior.wanted_sha256.as_ref() == Some(sha256) => Content::CopyOf(SourceRef {
                    target: target.clone(),
                    path: path.clone(),
                    size: stat.size,
                    sha256: sha256.clone(),
                }),
                (None, _) => return Err(NotRestorable::LargeFile { path: path.clone(), size: stat.size }),
            };
            Ok(FileWant::File { content, attributes, validate: Vec::new() })
        }
        FileKind::Link => match &stat.link_target {
            Some(target) => Ok(FileWant::Link { target: target.clone() }),
            None => Err(NotRestorable::Link(path.clone())),
        },
        FileKind::Directory => match (&op.want, &prior.content) {
            (FileWant::AbsentIfEmpty, _) | (FileWant::Directory { .. }, _) => Ok(FileWant::Directory { attributes }),
            (_, Some(archive)) => Ok(FileWant::Tree { archive: archive.clone() }),
            (_, None) => Err(NotRestorable::LargeDirectory(path.clone())),
        },
        FileKind::Other => Err(NotRestorable::SpecialFile(path.clone())),
    }
}

/// The current state of a path, compared with the state that a change left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileStatus {
    /// The path is as the change left it.
    AsLeft,
    /// The path is already in the state that the undo would restore.
    Restored,
    /// The path is in another state, which the string describes.
    Other(String),
}

/// Compares the current state of a path with the state that a change left, and with the state that its undo wants.
pub fn compare(left: &ExpectedFile, undo: &FilesWrite, now: &FilePrior) -> FileStatus {
    let has = |attributes: &Attributes, stat: &Stat| {
        let is = |wanted: &Option<String>, found: &String| wanted.as_ref().is_none_or(|wanted| wanted == found);
        attributes.mode.is_none_or(|mode| mode == stat.mode)
            && is(&attributes.owner, &stat.owner)
            && is(&attributes.group, &stat.group)
    };

    let back = match (&undo.want, &now.stat) {
        (FileWant::Absent | FileWant::AbsentIfEmpty, stat) => stat.is_none(),
        (FileWant::File { attributes, .. }, Some(stat)) => {
            stat.kind == FileKind::File && now.sha256 == now.wanted_sha256 && has(attributes, stat)
        }
        (FileWant::Link { target }, Some(stat)) => stat.link_target.as_ref() == Some(target),
        (FileWant::Directory { attributes }, Some(stat)) => stat.kind == FileKind::Directory && has(attributes, stat),
        (FileWant::Tree { .. }, stat) => stat.as_ref().is_some_and(|stat| stat.kind == FileKind::Directory),
        (FileWant::File { .. } | FileWant::Link { .. } | FileWant::Directory { .. }, None) => false,
    };

    let as_left = match (left, &now.stat) {
        (ExpectedFile::Nothing, stat) => stat.is_none(),
        (ExpectedFile::File { sha256, mode }, Some(stat)) => {
            stat.kind == FileKind::File
                && now.sha256.as_ref() == Some(sha256)
                && mode.is_none_or(|mode| mode == stat.mode)
        }
        (ExpectedFile::Directory, Some(stat)) => stat.kind == FileKind::Directory,
        (ExpectedFile::Link(target), Some(stat)) => stat.link_target.as_ref() == Some(target),
        (ExpectedFile::File { .. } | ExpectedFile::Directory | ExpectedFile::Link(_), None) => false,
    };

    match (back, as_left) {
        (true, _) => FileStatus::Restored,
        (false, true) => FileStatus::AsLeft,
        (false, false) => FileStatus::Other(describe_conflict(left, &undo.path, now)),
    }
}

fn describe_conflict(left: &ExpectedFile, path: &str, now: &FilePrior) -> String {
    let was = match left {
        ExpectedFile::Nothing => "nothing was left".to_owned(),
        ExpectedFile::File { sha256, mode: Some(mode) } => {
            format!("a file of mode {mode:04o} was left, SHA-256 {}", short_digest(sha256))
        }
        ExpectedFile::File { sha256, mode: None } => format!("a file was left, SHA-256 {}", short_digest(sha256)),
        ExpectedFile::Directory => "a directory was left".to_owned(),
        ExpectedFile::Link(target) => format!("a link to {target} was left"),
    };

    let is = match &now.stat {
        None => "nothing is there now".to_owned(),
        Some(stat) => match stat.kind {
            FileKind::File => {
                let sha256 = now.sha256.as_deref().map(short_digest).unwrap_or("unknown");
                format!("a file of mode {:04o} is there now, SHA-256 {sha256}", stat.mode)
            }
            FileKind::Directory => "a directory is there now".to_owned(),
            FileKind::Link => format!("a link to {} is there now", stat.link_target.as_deref().unwrap_or("?")),
            FileKind::Other => "a special file is there now".to_owned(),
        },
    };
    format!("{path} is not as it was left: {was}, {is}")
}

fn short_digest(sha256: &str) -> &str {
    sha256.get(..12).unwrap_or(sha256)
}

#[cfg(test)]
mod tests;
