//! Tells plain reads from calls that run a command or wait. A call that isn't listed here counts as a command.

use runbook_model::call::{Command, Input, KubeRead, KubeWrite, ReadOp, SshRead, SshWrite, WriteOp};

/// True if the read neither waits for anything nor runs a program that could.
pub(super) fn is_read(read: &ReadOp) -> bool {
    match read {
        ReadOp::Files(_)
        | ReadOp::Kube(KubeRead::Uid | KubeRead::Namespace { .. } | KubeRead::Get { .. } | KubeRead::List { .. }) => {
            true
        }
        ReadOp::Ssh(SshRead::Observe { commands }) => commands.iter().all(is_path_test),
        ReadOp::Ssh(_) | ReadOp::Kube(_) => false,
    }
}

/// True if a plain read is enough to find the state that a write would replace.
pub(super) fn prior_is_read(op: &WriteOp) -> bool {
    match op {
        WriteOp::Files(_)
        | WriteOp::Kube(KubeWrite::Apply { .. } | KubeWrite::Patch { .. } | KubeWrite::Delete { .. }) => true,
        WriteOp::Ssh(SshWrite::Run { done_when, .. }) => done_when.as_deref().is_none_or(is_path_test),
        WriteOp::Ssh(_) | WriteOp::Kube(_) => false,
    }
}

/// True for `test -e PATH` and its like, the guard behind `creates`.
fn is_path_test(command: &Command) -> bool {
    let is_plain = command.env.is_empty() && command.files.is_empty() && command.stdin == Input::None;
    let asks_for_a_path = |flag: &str| matches!(flag, "-e" | "-f" | "-d" | "-s" | "-L");
    is_plain && matches!(&command.argv[..], [test, flag, _] if test == "test" && asks_for_a_path(flag))
}

#[cfg(test)]
mod tests {
    use runbook_model::call::Text;

    use super::*;

    fn observe(argv: &[&str], env: Vec<(String, Text)>) -> ReadOp {
        let argv = argv.iter().map(|word| (*word).to_owned()).collect();
        ReadOp::Ssh(SshRead::Observe { commands: vec![Command { argv, env, ..Command::default() }] })
    }

    #[test]
    fn the_only_command_that_counts_as_a_read_is_a_test_of_a_path() {
        assert!(is_read(&observe(&["test", "-e", "/srv/x"], Vec::new())));
        for argv in [&["cloud-init", "status", "--wait"][..], &["cat", "/srv/fifo"], &["sh", "-c", "test -e /x"], &[]] {
            assert!(!is_read(&observe(argv, Vec::new())), "{argv:?}");
        }
        let other_program = vec![("PATH".to_owned(), Text::plain("/opt/bin"))];
        assert!(!is_read(&observe(&["test", "-e", "/srv/x"], other_program)));
    }
}
