//! Decides from a command's marks what happened to it after its answer was lost. These functions do no I/O, and never
//! guess.

use crate::state::marks::{CommandMarks, EndMark};

/// The facts that are needed to interpret the marks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MarksContext<'a> {
    /// The machine's boot id before the write. Empty if it is unknown.
    pub(crate) boot_id_before: &'a str,
    /// The machine's boot id now. Empty if the machine has none.
    pub(crate) boot_id: &'a str,
    /// True if no marks can have been removed since the write may have been sent.
    pub(crate) complete: bool,
}

/// The conclusion that the marks of a write allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarksVerdict {
    /// The command never ran, and no longer can.
    NeverRan,
    /// The command ended with this status.
    Ended(i32),
    /// The command is still running.
    Running,
    /// The marks don't show how the command ended.
    Inconclusive(Doubt),
}

/// The reason why the marks don't show how a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The command started, and its processes are gone without an end mark.
    Vanished,
    /// The command started, and the machine has rebooted since.
    WentDown,
    /// The command started, but its processes can't be identified on this machine.
    Untraceable,
    /// There is no start mark, but the machine may have rebooted since and lost the mark.
    LostNotes,
    /// There is no start mark, but the run's marks have been removed since.
    ClearedNotes,
}

/// Interprets the marks of a write.
pub(crate) fn of_marks(marks: &CommandMarks, context: MarksContext<'_>) -> MarksVerdict {
    match (&marks.start, marks.exit) {
        (_, Some(EndMark::Refused)) => MarksVerdict::NeverRan,
        (_, Some(EndMark::Status(status))) => MarksVerdict::Ended(status),
        (Some(start), None) => {
            if start.boot_id != context.boot_id {
                MarksVerdict::Inconclusive(Doubt::WentDown)
            } else if marks.alive {
                MarksVerdict::Running
            } else if start.groups.is_empty() {
                MarksVerdict::Inconclusive(Doubt::Untraceable)
            } else {
                MarksVerdict::Inconclusive(Doubt::Vanished)
            }
        }
        (None, None) => {
            if context.boot_id_before.is_empty() || context.boot_id_before != context.boot_id {
                // Marks aren't synced to the disk, because that would slow down every write.
                MarksVerdict::Inconclusive(Doubt::LostNotes)
            } else if context.complete {
                MarksVerdict::NeverRan
            } else {
                MarksVerdict::Inconclusive(Doubt::ClearedNotes)
            }
        }
    }
}

/// The outcome of a write whose marks are inconclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resolution {
    /// The write's `done_when` command succeeds.
    Already,
    /// The write may be carried out again.
    NotDone,
    /// A person has to check the machine.
    Unclear,
}

/// Resolves a doubt. `done` is the result of `done_when`, if the write has one. `harmless` is true if the write may
/// safely run twice.
pub(crate) fn resolve(doubt: Doubt, done: Option<bool>, harmless: bool) -> Resolution {
    match (done, doubt) {
        (Some(true), _) => Resolution::Already,
        // The command may still be running.
        (Some(false) | None, Doubt::Untraceable) => Resolution::Unclear,
        (Some(false) | None, Doubt::Vanished | Doubt::WentDown | Doubt::LostNotes | Doubt::ClearedNotes) => {
            if harmless { Resolution::NotDone } else { Resolution::Unclear }
        }
    }
}

/// Explains a doubt to the user. `what` describes the write, and `machine` is where it was made.
pub(crate) fn explain(doubt: Doubt, what: &str, machine: &str, done: Option<bool>) -> String {
    let why = match doubt {
        Doubt::Vanished => "was started, and is gone without having noted how it ended (was it killed?)",
        Doubt::WentDown => "was started, and the machine went down before it had noted how it ended",
        Doubt::Untraceable => {
            "was started, has noted no end, and may still be at work: its processes cannot be found there"
        }
        Doubt::LostNotes => {
            "has no note of its start there; the machine went down since, or nobody can tell, and may have lost the \
             note"
        }
        Doubt::ClearedNotes => "has no note of its start there; but the notes of this run were cleared since",
    };
    let done = match done {
        Some(true) => "what tells that it is done holds",
        Some(false) => "what tells that it is done does not hold",
        None => "nothing else tells whether it is done",
    };
    format!("{what} on {machine} {why}; {done}: look there how far it got")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::marks::StartMark;

    fn started(boot_id: &str, groups: &[u32], alive: bool, exit: Option<EndMark>) -> CommandMarks {
        let start = StartMark { boot_id: boot_id.to_owned(), nonce: "n".to_owned(), groups: groups.to_vec() };
        CommandMarks { start: Some(start), alive, exit, ..CommandMarks::default() }
    }

    #[test]
    fn marks_are_believed_as_far_as_they_go() {
        let same = MarksContext { boot_id_before: "b1", boot_id: "b1", complete: true };
        let rebooted = MarksContext { boot_id: "b2", ..same };
        let unknown = MarksContext { boot_id_before: "", ..same };
        let bootless = MarksContext { boot_id_before: "", boot_id: "", complete: true };
        let cleared = MarksContext { complete: false, ..same };
        let status = |status| Some(EndMark::Status(status));
        let none = CommandMarks::default();
        let cases = [
            (started("b1", &[7], false, status(0)), same, MarksVerdict::Ended(0)),
            (started("b1", &[7], true, status(3)), same, MarksVerdict::Ended(3)),
            (started("b1", &[7], false, status(3)), rebooted, MarksVerdict::Ended(3)),
            (started("b1", &[7], false, Some(EndMark::Refused)), same, MarksVerdict::NeverRan),
            (started("b1", &[7], true, None), same, MarksVerdict::Running),
            (started("b1", &[7], true, None), cleared, MarksVerdict::Running),
            (started("b1", &[7], false, None), same, MarksVerdict::Inconclusive(Doubt::Vanished)),
            (started("b1", &[], false, None), same, MarksVerdict::Inconclusive(Doubt::Untraceable)),
            (started("b1", &[7], true, None), rebooted, MarksVerdict::Inconclusive(Doubt::WentDown)),
            (started("b1", &[7], false, None), rebooted, MarksVerdict::Inconclusive(Doubt::WentDown)),
            (started("", &[], false, None), rebooted, MarksVerdict::Inconclusive(Doubt::WentDown)),
            (started("", &[7], true, None), bootless, MarksVerdict::Running),
            (none.clone(), same, MarksVerdict::NeverRan),
            (none.clone(), cleared, MarksVerdict::Inconclusive(Doubt::ClearedNotes)),
            (none.clone(), rebooted, MarksVerdict::Inconclusive(Doubt::LostNotes)),
            (none.clone(), unknown, MarksVerdict::Inconclusive(Doubt::LostNotes)),
            (none, bootless, MarksVerdict::Inconclusive(Doubt::LostNotes)),
        ];
        for (marks, context, expected) in cases {
            assert_eq!(of_marks(&marks, context), expected, "{marks:?} {context:?}");
        }
    }

    #[test]
    fn doubts_are_settled_by_what_is_done_and_what_harms() {
        let all = [Doubt::Vanished, Doubt::WentDown, Doubt::Untraceable, Doubt::LostNotes, Doubt::ClearedNotes];
        for doubt in all {
            let again = if doubt == Doubt::Untraceable { Resolution::Unclear } else { Resolution::NotDone };
            for harmless in [true, false] {
                assert_eq!(resolve(doubt, Some(true), harmless), Resolution::Already, "{doubt:?}");
                for done in [Some(false), None] {
                    let expected = if harmless { again } else { Resolution::Unclear };
                    assert_eq!(resolve(doubt, done, harmless), expected, "{doubt:?} {done:?} {harmless}");
                    assert!(explain(doubt, "`x`", "node1", done).contains("`x` on node1"));
                }
            }
        }
    }
}
