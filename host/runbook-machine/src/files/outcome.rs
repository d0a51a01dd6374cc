//! Finds the outcome of a file write whose answer was lost, from the present state of its path.

use std::sync::Arc;

use runbook_model::call::{
    Answer, CallError, Change, ChangeOutcome, Effect, FileKind, FilePrior, FileWant, FilesWrite, Prior, Verdict,
    WriteOp,
};
use runbook_model::delta::delta;
use runbook_traits::backend::{CallContext, Secrets};

use crate::machine::Machine;
use crate::protocol::secrets::materialise_bytes;

/// Reads the path again, and compares it with the states before and after the write.
pub(crate) async fn find_outcome(
    machine: &Arc<Machine>,
    op: &FilesWrite,
    prior: &Prior,
    ctx: &CallContext,
) -> Result<ChangeOutcome, CallError> {
    let (path, name) = (&op.path, &machine.name);
    let before = match prior {
        Prior::File(before) => before,
        Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } | Prior::Object { .. } | Prior::PodFile { .. } => {
            return Err(CallError::Invalid(format!("{path} was not read before it was changed")));
        }
    };

    let now = match super::prior(machine, op, ctx).await {
        Ok(now) => now,
        // The path now holds an entry of another kind.
        Err(CallError::Conflict(text)) => return Ok(ChangeOutcome::Unclear(text)),
        Err(error) => return Err(error),
    };

    Ok(match compare(op, before, &now, &ctx.secrets) {
        PathState::AsWanted => ChangeOutcome::Done(Answer::Verdict(Verdict::Changed)),
        PathState::AsBefore => ChangeOutcome::NotDone,
        PathState::Otherwise => {
            let state = describe_state(&now);
            ChangeOutcome::Unclear(format!(
                "{path} on {name} is neither as it was before this change nor as it should be after it: {state}; look \
                 at it"
            ))
        }
    })
}

#[derive(Debug, PartialEq, Eq)]
enum PathState {
    AsWanted,
    AsBefore,
    Otherwise,
}

/// Compares the present state of a path with its prior state and with the wanted state.
fn compare(op: &FilesWrite, before: &FilePrior, now: &FilePrior, secrets: &Secrets) -> PathState {
    let change = Change { op: WriteOp::Files(op.clone()), effect: Effect::default() };
    if delta(&change, &Prior::File(now.clone())).is_none() {
        return PathState::AsWanted;
    }

    let hashes = match (&before.sha256, &now.sha256) {
        (Some(before), Some(now)) => before == now,
        // Files are replaced atomically. If no hash was recorded, size, mode and owner have to be enough.
        (None, _) | (_, None) => true,
    };

    if before.stat != now.stat || !hashes {
        return PathState::Otherwise;
    }
    let is_directory = now.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::Directory);

    match (&op.want, &before.content, &now.content) {
        // The removal may have begun. Then the directory no longer matches the saved archive, and must not count as
        // untouched.
        (FileWant::Absent, Some(kept), left) if is_directory => {
            let kept = materialise_bytes(&kept.0, secrets);
            if left.as_ref().is_some_and(|left| left.0 == kept) { PathState::AsBefore } else { PathState::Otherwise }
        }
        // No saved content exists that a second attempt could get wrong.
        (
            FileWant::Absent
            | FileWant::AbsentIfEmpty
            | FileWant::File { .. }
            | FileWant::Directory { .. }
            | FileWant::Link { .. }
            | FileWant::Tree { .. },
            _,
            _,
        ) => PathState::AsBefore,
    }
}

/// Describes the state of a path for the user.
fn describe_state(now: &FilePrior) -> String {
    let Some(stat) = &now.stat else { return "nothing is there".to_owned() };
    let kind = match stat.kind {
        FileKind::File => format!("a file of {} bytes is there", stat.size),
        FileKind::Directory => "a directory is there".to_owned(),
        FileKind::Link => format!("a link to {} is there", stat.link_target.as_deref().unwrap_or("somewhere")),
        FileKind::Other => "a special file is there".to_owned(),
    };
    format!("{kind} (mode {:04o}, owner {}, group {})", stat.mode, stat.owner, stat.group)
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{Attributes, Content, Stat, Text};
    use runbook_model::delta::sha256;

    use super::*;

    fn stat(kind: FileKind, size: u64, mode: u32) -> Option<Stat> {
        let (owner, group) = ("root".to_owned(), "root".to_owned());
        Some(Stat { kind, size, mode, owner, group, link_target: None })
    }

    fn file(text: &str) -> FilePrior {
        FilePrior {
            stat: stat(FileKind::File, text.len() as u64, 0o644),
            sha256: Some(sha256(text.as_bytes())),
            wanted_sha256: Some(sha256(b"new")),
            ..FilePrior::default()
        }
    }

    fn directory(archive: Option<&str>) -> FilePrior {
        let content = archive.map(|archive| archive.into());
        FilePrior { stat: stat(FileKind::Directory, 0, 0o755), content, ..FilePrior::default() }
    }

    #[test]
    fn what_is_there_is_held_against_before_and_after() {
        let content = Content::Text(Text::plain("new"));
        let write = FileWant::File { content, attributes: Attributes::default(), validate: Vec::new() };
        let nothing = || FilePrior { wanted_sha256: Some(sha256(b"new")), ..FilePrior::default() };
        let bare = |prior: FilePrior| FilePrior { sha256: None, ..prior };
        let attributes = Attributes { mode: Some(0o700), ..Attributes::default() };
        let cases = [
            (write.clone(), file("old"), file("new"), PathState::AsWanted),
            (write.clone(), file("old"), file("old"), PathState::AsBefore),
            (write.clone(), bare(file("old")), file("old"), PathState::AsBefore),
            (write.clone(), file("old"), file("odd"), PathState::Otherwise),
            (write.clone(), nothing(), nothing(), PathState::AsBefore),
            (write.clone(), nothing(), file("odd"), PathState::Otherwise),
            (write, file("old"), nothing(), PathState::Otherwise),
            (FileWant::Directory { attributes }, FilePrior::default(), directory(None), PathState::Otherwise),
            (FileWant::Absent, file("old"), FilePrior::default(), PathState::AsWanted),
            (FileWant::Absent, directory(Some("tar")), directory(Some("tar")), PathState::AsBefore),
            (FileWant::Absent, directory(Some("tar")), directory(Some("less")), PathState::Otherwise),
            (FileWant::Absent, directory(Some("tar")), directory(None), PathState::Otherwise),
            (FileWant::Absent, directory(None), directory(Some("tar")), PathState::AsBefore),
            (FileWant::Tree { archive: "tar".into() }, FilePrior::default(), directory(None), PathState::AsWanted),
            (FileWant::Tree { archive: "tar".into() }, FilePrior::default(), FilePrior::default(), PathState::AsBefore),
            (FileWant::AbsentIfEmpty, directory(None), directory(None), PathState::AsBefore),
        ];
        for (want, before, now, expected) in cases {
            let op = FilesWrite { path: "/x".to_owned(), want };
            assert_eq!(compare(&op, &before, &now, &Secrets::default()), expected, "{op:?}\n{before:?}\n{now:?}");
        }
    }
}
