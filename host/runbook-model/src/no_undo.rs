//! Tells before a change is made that an undo won't be able to revert it.

use crate::call::{
    Change, FileKind, FilePrior, FileWant, FilesWrite, KubeWrite, PodUndo, Prior, SshWrite, Undo, WriteOp,
};
use crate::undo_kube::{self, Conflict};

/// Returns the warning for a plan, if the change can't be undone. `is_measured` is false for a prior that the plan has
/// derived from earlier planned changes, which doesn't tell how large a directory is.
pub fn warning(change: &Change, prior: &Prior, is_measured: bool) -> Option<String> {
    const BY_HAND: &str = "can only be undone by hand";
    let never = |why: &str| Some(format!("can't be undone: {why}"));
    if change.effect.undo_check.as_ref().is_some_and(|check| check.loses.is_some()) {
        return Some("an undo won't bring everything back".to_owned());
    }

    match (&change.op, prior) {
        (WriteOp::Files(op), Prior::File(prior)) => never(&data_loss(op, prior, is_measured)?),
        (WriteOp::Ssh(SshWrite::Run { undo, .. } | SshWrite::Http { undo, .. }), _) => match undo {
            Undo::Irreversible(consequence) => never(consequence),
            Undo::ByHand(_) => Some(BY_HAND.to_owned()),
            _ => None,
        },
        (WriteOp::Kube(KubeWrite::Exec { undo, .. }), _) => match undo {
            PodUndo::Irreversible(consequence) => never(consequence),
            PodUndo::ByHand(_) => Some(BY_HAND.to_owned()),
            _ => None,
        },
        (WriteOp::Kube(KubeWrite::CopyIn { path, .. }), Prior::PodFile { sha256: Some(_), content: None }) => {
            never(&too_large(path))
        }
        (WriteOp::Kube(op @ KubeWrite::Delete { .. }), Prior::Object { .. }) => {
            match undo_kube::inverse_writes(op, prior, None) {
                Err(Conflict::Irreversible(consequence)) => never(&consequence),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Explains why no copy is kept of the data that a change of files removes or overwrites. `None` if nothing is lost.
fn data_loss(op: &FilesWrite, prior: &FilePrior, is_measured: bool) -> Option<String> {
    let stat = prior.stat.as_ref()?;
    let keeps_content = prior.sha256.is_some() && prior.sha256 == prior.wanted_sha256;
    match stat.kind {
        FileKind::File if stat.size > FilePrior::KEEP && !keeps_content => Some(too_large(&op.path)),
        FileKind::Directory if op.want == FileWant::Absent && prior.content.is_none() && is_measured => {
            Some(too_large(&op.path))
        }
        FileKind::Other => Some(format!("{} is a device, socket or pipe", op.path)),
        FileKind::File | FileKind::Directory | FileKind::Link => None,
    }
}

fn too_large(path: &str) -> String {
    format!("no copy of {path} is kept (the limit is {} MiB)", FilePrior::KEEP >> 20)
}
