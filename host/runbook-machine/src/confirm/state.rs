//! The state of a change that waits for its confirmation, and the controller's next action in each state.

use runbook_model::bytes::Bytes;
use runbook_model::call::{CallError, Output};

use crate::protocol::item::exit;

/// The result so far of the race between confirming and reverting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The change hasn't started.
    Absent,
    /// The change hasn't started, and no longer can.
    Void,
    /// The change will be reverted unless it is confirmed.
    Armed,
    /// The change is confirmed and stays.
    Confirmed,
    /// The change is being reverted, or has been.
    Reverted,
}

/// The state of a change, as the machine reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfirmState {
    pub(super) token: Decision,
    /// The exit status of the commit command, once it has ended.
    pub(super) commit: Option<i32>,
    /// The exit status of the revert command, once it has ended.
    pub(super) revert: Option<i32>,
    /// The seconds until the change is reverted. Negative if the window is over.
    pub(super) left: i64,
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// The standard error of the revert command.
    pub(super) revert_stderr: Vec<u8>,
}

/// The controller's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextAction {
    /// Wait, because the commit or the revert is still running.
    Wait,
    /// Open a new connection. The commit has ended, so a connection opened from now on proves that the machine is
    /// reachable.
    Reconnect,
    Confirm,
    Revert,
    /// Do nothing more: the outcome is final.
    Over,
}

/// The properties of a connection that decide whether it may confirm a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConnectionProof {
    /// True if the connection was opened after the commit had ended.
    pub(super) fresh: bool,
    /// True if its address counts: it is one of the named addresses, or those have had their time.
    pub(super) counts: bool,
}

impl ConfirmState {
    /// Parses the output of `confirm.sh`.
    pub(crate) fn parse(answer: &[u8]) -> Result<Self, CallError> {
        read(answer).ok_or_else(|| {
            let text = String::from_utf8_lossy(&answer[..answer.len().min(80)]).into_owned();
            CallError::Failed(format!("the state of a change that waits for its confirmation is garbled: {text:?}"))
        })
    }

    /// Decides on the next action.
    pub(super) fn next(&self, proof: ConnectionProof) -> NextAction {
        match (self.token, self.commit) {
            (Decision::Absent | Decision::Void | Decision::Confirmed, _) => NextAction::Over,
            (Decision::Reverted, _) => {
                if self.revert.is_some() {
                    NextAction::Over
                } else {
                    NextAction::Wait
                }
            }
            (Decision::Armed, Some(0)) => match proof {
                ConnectionProof { fresh: true, counts: true } => NextAction::Confirm,
                ConnectionProof { fresh: false, .. } | ConnectionProof { counts: false, .. } => NextAction::Reconnect,
            },
            (Decision::Armed, Some(_)) => NextAction::Revert,
            // The revert timer is gone, for example after a reboot.
            (Decision::Armed, None) if self.left < -OVERDUE => NextAction::Revert,
            (Decision::Armed, None) => NextAction::Wait,
        }
    }

    /// Returns the exit status and output of the commit command.
    pub(crate) fn output(&self) -> Output {
        Output {
            exit: exit(self.commit.unwrap_or(0)),
            stdout: Bytes(self.stdout.clone()),
            stderr: Bytes(self.stderr.clone()),
        }
    }
}

/// The seconds after the window at which the controller triggers a revert that the machine hasn't started by itself.
const OVERDUE: i64 = 10;

fn read(answer: &[u8]) -> Option<ConfirmState> {
    let end = answer.iter().position(|&byte| byte == b'\n')?;
    let (head, rest) = (std::str::from_utf8(&answer[..end]).ok()?, &answer[end + 1..]);
    let fields: Vec<&str> = head.split(' ').filter(|field| !field.is_empty()).collect();
    let [token, commit, revert, left, stdout, stderr, revert_stderr] = fields.as_slice() else { return None };
    let status = |text: &str| match text {
        "-" => Some(None),
        number => number.parse().ok().map(Some),
    };

    let token = match *token {
        "absent" => Decision::Absent,
        "void" => Decision::Void,
        "armed" => Decision::Armed,
        "confirmed" => Decision::Confirmed,
        "reverted" => Decision::Reverted,
        _ => return None,
    };

    let (stdout, rest) = rest.split_at_checked(stdout.parse().ok()?)?;
    let (stderr, rest) = rest.split_at_checked(stderr.parse().ok()?)?;
    let (revert_stderr, rest) = rest.split_at_checked(revert_stderr.parse().ok()?)?;
    let state = ConfirmState {
        token,
        commit: status(commit)?,
        revert: status(revert)?,
        left: left.parse().ok()?,
        stdout: stdout.to_vec(),
        stderr: stderr.to_vec(),
        revert_stderr: revert_stderr.to_vec(),
    };
    rest.is_empty().then_some(state)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn state(token: Decision, commit: Option<i32>, revert: Option<i32>, left: i64) -> ConfirmState {
        ConfirmState { token, commit, revert, left, stdout: Vec::new(), stderr: Vec::new(), revert_stderr: Vec::new() }
    }

    #[test]
    fn what_the_machine_says_is_read() {
        let state = ConfirmState::parse(b"reverted 78 0 -3 3 6 4\none\ntwo\nxyzlast")
            .map(|s| (s.token, s.commit, s.revert, s.left));
        assert!(state.is_err(), "too much");
        let state = ConfirmState::parse(b"reverted 78 0 -3 4 4 3\none\ntwo\nxyz").unwrap();
        assert_eq!((state.token, state.commit, state.revert, state.left), (Decision::Reverted, Some(78), Some(0), -3));
        assert_eq!(
            (&*state.stdout, &*state.stderr, &*state.revert_stderr),
            (&b"one\n"[..], &b"two\n"[..], &b"xyz"[..])
        );
        let state = ConfirmState::parse(b"armed - - 57 0 0 0\n").unwrap();
        assert_eq!((state.token, state.commit, state.left), (Decision::Armed, None, 57));
    }

    #[test]
    fn garbage_is_no_state() {
        for text in [
            "",
            "\n",
            "armed\n",
            "fine - - 0 0 0 0\n",
            "armed x - 0 0 0 0\n",
            "armed - - 0 9 0 0\nx",
            "armed - - 0 -1 0 0\n",
        ] {
            let error = ConfirmState::parse(text.as_bytes()).unwrap_err();
            assert!(error.to_string().contains("garbled"), "{text:?}: {error}");
        }
    }

    #[test]
    fn only_a_connection_that_proves_something_confirms() {
        use NextAction::{Confirm, Over, Reconnect, Revert, Wait};
        let all = [(false, false), (true, false), (false, true), (true, true)];
        let table = [
            (state(Decision::Absent, None, None, 0), [Over; 4]),
            (state(Decision::Void, None, None, 0), [Over; 4]),
            (state(Decision::Armed, None, None, 60), [Wait; 4]),
            (state(Decision::Armed, None, None, -9), [Wait; 4]),
            (state(Decision::Armed, None, None, -11), [Revert; 4]),
            (state(Decision::Armed, Some(0), None, 60), [Reconnect, Reconnect, Reconnect, Confirm]),
            (state(Decision::Armed, Some(1), None, 60), [Revert; 4]),
            (state(Decision::Reverted, Some(0), None, 60), [Wait; 4]),
            (state(Decision::Reverted, Some(0), Some(0), 60), [Over; 4]),
            (state(Decision::Reverted, None, Some(1), 60), [Over; 4]),
            (state(Decision::Confirmed, Some(0), None, 60), [Over; 4]),
        ];
        for (state, expected) in table {
            for ((fresh, counts), next) in all.into_iter().zip(expected) {
                assert_eq!(state.next(ConnectionProof { fresh, counts }), next, "{state:?} {fresh} {counts}");
            }
        }
    }
}
