//! Sorts the ends of steps by how much they matter, and takes scripts and conditions out of texts.
//!
//! Records give their reasons only as text. A reason that isn't recognised here is shown in full, so a reworded one
//! makes the output longer, and hides nothing.

use runbook_engine::dropped::DROPPED;
use runbook_engine::follow_ups::NOT_DUE;
use runbook_model::call::{Call, KubeWrite, Request, SshWrite, WriteOp};
use runbook_model::event::StepOutcome;
use runbook_model::words::{count, safe};

/// The beginning of the reason of a failure that `on_failure = "accept"` has turned into "unchanged".
const ACCEPTED: &str = "the answer is `";

/// The way in which an instance ended, as far as the short output tells them apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    /// The runbook or the command line says that it isn't needed.
    Skipped,
    /// The run stopped before it.
    NotStarted,
    Unchanged,
    /// It ended in an earlier session.
    DoneBefore,
    /// It was skipped although it was wanted, for example because its host is down.
    LeftOut,
    Dropped,
    /// It failed, and the runbook takes that as an answer.
    Accepted,
    MayChange,
    Changed,
    Failed,
}

impl Ending {
    pub(super) fn of(outcome: StepOutcome, reason: &str, has_started: bool) -> Self {
        const NOT_NEEDED: [&str; 6] =
            ["when: ", "unless: ", "rescues ", "it was not selected", "its `for_each` has no element", NOT_DUE];
        match outcome {
            StepOutcome::Skipped if reason.starts_with(DROPPED) => Self::Dropped,
            StepOutcome::Skipped if NOT_NEEDED.iter().any(|start| reason.starts_with(start)) => Self::Skipped,
            StepOutcome::Skipped if reason.ends_with(" is being rescued") => Self::Skipped,
            StepOutcome::Skipped if reason.ends_with(" did not succeed") => Self::NotStarted,
            StepOutcome::Skipped | StepOutcome::Cancelled if !has_started && reason == "the run was cancelled" => {
                Self::NotStarted
            }
            StepOutcome::Skipped => Self::LeftOut,
            StepOutcome::Unchanged if reason.starts_with(ACCEPTED) => Self::Accepted,
            StepOutcome::Unchanged => Self::Unchanged,
            StepOutcome::MayChange => Self::MayChange,
            StepOutcome::Changed => Self::Changed,
            StepOutcome::Cancelled
            | StepOutcome::Unreachable
            | StepOutcome::Denied
            | StepOutcome::Failed
            | StepOutcome::Stuck => Self::Failed,
        }
    }
}

/// True if the reason for which a step has failed repeats one of its notes, as it mostly does a denial.
pub(super) fn repeats(reason: &str, note: &str) -> bool {
    reason == note || (note.starts_with("denied: ") && reason.contains(note.trim_start_matches("denied: ")))
}

/// Splits the reason of an accepted failure into its outcome, such as "unreachable", and its cause.
pub(super) fn accepted(reason: &str) -> (&str, &str) {
    reason.strip_prefix(ACCEPTED).and_then(|rest| rest.split_once("`: ")).unwrap_or(("failed", reason))
}

/// Shortens a reason which only says that a step can't be planned before an earlier one has run. `None` for others.
pub(super) fn dependency(reason: &str) -> Option<String> {
    if let Some(rest) = reason.strip_prefix("cannot be checked before ") {
        return Some(format!("depends on {}", rest.split_once(" (").map_or(rest, |(step, _)| step)));
    }
    if let Some(start) = reason.strip_suffix(", which has not run") {
        return Some(start.to_owned());
    }
    reason.contains(" on a step that has not run: ").then(|| "depends on an earlier step".to_owned())
}

/// True if the summary of a change quotes the shell script that the change runs.
pub(super) fn quotes_script(summary: &str, request: &Request) -> bool {
    let Call::Change(change) = &request.call else { return false };
    let commands: Vec<&Vec<String>> = match &change.op {
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => pipeline.iter().map(|command| &command.argv).collect(),
        WriteOp::Kube(KubeWrite::Exec { argv, .. }) => vec![argv],
        WriteOp::Ssh(_) | WriteOp::Files(_) | WriteOp::Kube(_) => return false,
    };

    let is_quoted = |script: &String| {
        let first = script.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
        script.contains(char::is_whitespace) && first.is_some_and(|first| summary.contains(first))
    };
    let shells = commands.into_iter().filter(|argv| argv.first().is_some_and(|program| is_shell(program)));
    summary.starts_with("run ") && shells.flat_map(|argv| argv.iter().skip_while(|word| *word != "-c")).any(is_quoted)
}

fn is_shell(program: &str) -> bool {
    matches!(program.rsplit('/').next(), Some("sh" | "bash" | "dash" | "ash"))
}

/// True if a command line runs a shell script.
fn is_script(command: &str) -> bool {
    command.split(' ').next().is_some_and(is_shell) && command.contains(" -c ")
}

/// Replaces each script that a message quotes, as in "`sh -c ...` on nas: exit code 1".
pub(super) fn without_scripts(message: &str) -> String {
    let (mut short, mut rest) = (String::new(), message);
    while let Some((before, quoted)) = rest.split_once('`') {
        short.push_str(before);
        let end = ["` on ", "` in "].iter().filter_map(|end| quoted.find(end)).min();
        match end.filter(|end| is_script(&quoted[..*end]) && !quoted[..*end].contains('`')) {
            Some(end) => {
                short.push_str("the script");
                rest = &quoted[end + 1..];
            }
            None => {
                short.push('`');
                rest = quoted;
            }
        }
    }
    short + rest
}

/// Makes a message safe to print, without its scripts. If it has more than `limit` lines, its middle is left out, since
/// programs tend to name the cause first or last.
pub(super) fn message(text: &str, limit: usize) -> String {
    let text = safe(&without_scripts(text));
    let lines: Vec<&str> = text.trim_end().lines().collect();
    if lines.len() <= limit.saturating_add(1) {
        return lines.join("\n");
    }
    let (head, tail) = (&lines[..limit / 2], &lines[lines.len() - limit.div_ceil(2)..]);
    format!("{}\n... {}\n{}", head.join("\n"), count(lines.len() - limit, "more line"), tail.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_reason_to_skip_is_not_folded_away() {
        for (reason, ending) in [
            ("when: inputs.wipe", Ending::Skipped),
            ("stop did not succeed", Ending::NotStarted),
            ("dropped: stop did not succeed", Ending::Dropped),
            ("unreachable: no route to host", Ending::LeftOut),
            ("something new", Ending::LeftOut),
        ] {
            assert_eq!(Ending::of(StepOutcome::Skipped, reason, false), ending, "{reason}");
        }
    }

    #[test]
    fn a_message_loses_its_script_and_its_middle() {
        assert_eq!(message("`sh -e -c a\nb` on nas: exit code 1: `x`", 4), "the script on nas: exit code 1: `x`");
        assert_eq!(message("`tar -c x` on nas: exit code 2", 4), "`tar -c x` on nas: exit code 2");
        assert_eq!(message("1\n2\n3\n4\n5\n6\n7", 4), "1\n2\n... 3 more lines\n6\n7");
    }
}
