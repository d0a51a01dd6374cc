//! Finds changes whose file or object has lost its name, because a secret is part of that name.

use runbook_model::call::{KubeWrite, ObjectRef, PodUndo, WriteOp};
use runbook_model::redact;

/// Returns the secret whose token stands in a name. Such a change would go to the wrong place.
pub(crate) fn secret_in_name(op: &WriteOp) -> Option<String> {
    names_in(op).iter().find_map(|name| redact::names(name).pop_first())
}

/// Returns the names by which a change and its undo find their place. Machines check the arguments of commands.
fn names_in(op: &WriteOp) -> Vec<String> {
    let (object, others) = match op {
        WriteOp::Ssh(_) => (None, Vec::new()),
        WriteOp::Files(write) => (None, vec![write.path.clone()]),
        WriteOp::Kube(write) => match write {
            KubeWrite::Apply { manifest, .. } => (ObjectRef::of(manifest).ok(), Vec::new()),
            KubeWrite::Patch { object, .. } | KubeWrite::Delete { object, .. } | KubeWrite::Scale { object, .. } => {
                (Some(object.clone()), Vec::new())
            }
            KubeWrite::Exec { pod, undo: PodUndo::Inverse(argv), .. } => (Some(pod.clone()), argv.clone()),
            KubeWrite::CopyIn { pod, path, .. } | KubeWrite::PutBack { pod, path, .. } => {
                (Some(pod.clone()), vec![path.clone()])
            }
            KubeWrite::Exec { .. } | KubeWrite::Evict { .. } => (None, Vec::new()),
        },
    };
    object.into_iter().flat_map(|it| it.namespace.into_iter().chain([it.name])).chain(others).collect()
}
