//! Removes the texts for people from a request. A newer plugin may word them differently, and still make the same call.

use runbook_model::call::{Call, KubeWrite, PodUndo, Request, SshWrite, Undo, WriteOp};

/// Returns the request with empty strings in place of its summary and of its explanations of the undo.
pub(super) fn removed(mut request: Request) -> Request {
    let Call::Change(change) = &mut request.call else { return request };
    change.effect.summary.clear();
    if let Some(loses) = change.effect.undo_check.as_mut().and_then(|check| check.loses.as_mut()) {
        loses.clear();
    }

    if let WriteOp::Ssh(
        SshWrite::Run { undo: Undo::Irreversible(text) | Undo::ByHand(text), .. }
        | SshWrite::Http { undo: Undo::Irreversible(text) | Undo::ByHand(text), .. },
    )
    | WriteOp::Kube(KubeWrite::Exec { undo: PodUndo::Irreversible(text) | PodUndo::ByHand(text), .. }) =
        &mut change.op
    {
        text.clear();
    }
    request
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{Change, Command, Effect, Target};

    use super::*;

    fn run(program: &str, summary: &str, undo: Undo) -> Request {
        let pipeline = vec![Command { argv: vec![program.to_owned()], ..Command::default() }];
        let op = WriteOp::Ssh(SshWrite::Run { pipeline, done_when: None, undo });
        let effect = Effect { summary: summary.to_owned(), ..Effect::default() };
        removed(Request { target: Target::Controller, call: Call::Change(Change { op, effect }) })
    }

    #[test]
    fn only_the_wording_is_ignored() {
        let by_hand = |text: &str| Undo::ByHand(text.to_owned());
        let old = run("mkfs", "format it", by_hand("restore it"));
        assert_eq!(old, run("mkfs", "format the disk", by_hand("restore the backup")));
        assert_ne!(old, run("wipefs", "format it", by_hand("restore it")));
        assert_ne!(old, run("mkfs", "format it", Undo::Irreversible("restore it".to_owned())));
    }
}
