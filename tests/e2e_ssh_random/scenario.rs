//! What one seed stands for: hosts, steps, writes by an outside process, and kills.
//!
//! Paths are relative to the tree, which is [`TREE`] on a host and a temporary folder in the oracle. Each name has a fixed role, so
//! that every step is valid whatever has run before it:
//!
//! | path | role |
//! | --- | --- |
//! | `d0/pN`, `d1/pN` | files that always exist |
//! | `d0/fN`, `d1/fN` | files that come and go |
//! | `via` | a link to `d0` or `d1`, which gives these files a second path |
//! | `lN` | links to files, which come and go |
//! | `twin0`, `twin1` | hard links to one file, which is only changed in place |
//! | `pair0`, `pair1` | hard links to one file, which an edit separates |
//! | `sN`, `sN/sub` | folders that come and go |
//! | `uN` | the folder into which step N unpacks |
//! | `seen/sN` | a file in which step N records what an earlier step has seen |

use std::fmt;

/// The folder on a host that steps change. `counts` and `gates` are beside it.
pub(crate) const TREE: &str = "/srv/lab/tree";

/// Appends the line `$2` to the file `$1`, and counts the run.
pub(crate) const APPEND: &str = r#"echo "$2" >> "$1"; echo run >> "../counts/$2""#;
/// Removes that line again if it's still the last one, in place, and counts the undo.
pub(crate) const UNDO_APPEND: &str =
    r#"sed "\${/^$2\$/d}" "$1" > "../$2.tmp"; cat "../$2.tmp" > "$1"; rm "../$2.tmp"; echo undo >> "../counts/$2""#;
/// Removes the file `$1` if it has nothing but that line, and counts the undo.
pub(crate) const UNDO_CREATE: &str = r#"[ "$(cat "$1")" != "$2" ] || rm "$1"; echo undo >> "../counts/$2""#;
/// Prints the file `$1`, if it exists.
pub(crate) const READ: &str = r#"if [ -e "$1" ]; then cat "$1"; else echo missing; fi"#;

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) machines: usize,
    /// The host names of the runbook.
    pub(crate) hosts: Vec<Host>,
    /// How many files of each role there are in `d0` and `d1`.
    pub(crate) width: usize,
    /// The round-trip time to the hosts, in milliseconds.
    pub(crate) latency: u64,
    /// Without Perl, a host is served by shell scripts.
    pub(crate) has_perl: bool,
    pub(crate) steps: Vec<Step>,
    /// The kills of the first run, in the order of their steps. Each is followed by `resume`.
    pub(crate) kills: Vec<Kill>,
    pub(crate) runs_twice: bool,
    /// The first undo is killed after this many records, and started again.
    pub(crate) undo_kill: Option<usize>,
    /// Chooses the writes between run and undo, which depend on what the run has left.
    pub(crate) late_seed: u64,
}

/// A name for a machine. Two names may lead to the same one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) machine: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) on: Vec<Host>,
    pub(crate) op: Op,
    pub(crate) when: Option<Condition>,
}

/// The step runs only where an earlier [`Op::Look`] found that its path exists, or that it doesn't.
#[derive(Debug, Clone)]
pub(crate) struct Condition {
    pub(crate) look: usize,
    pub(crate) exists: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum Op {
    /// `core/file`. Without content, it only sets the mode.
    File {
        path: String,
        content: Option<String>,
        mode: Option<u32>,
    },
    /// `core/line`: sets `KEY=VALUE`, or removes the key.
    Line {
        path: String,
        key: String,
        value: Option<String>,
    },
    /// `core/replace`: changes the value of a key, if the file has it.
    Replace {
        path: String,
        key: String,
        value: String,
    },
    Block {
        path: String,
        content: String,
    },
    Directory {
        path: String,
        mode: Option<u32>,
    },
    Link {
        path: String,
        target: String,
    },
    Absent {
        path: String,
    },
    Copy {
        from: Host,
        source: String,
        path: String,
    },
    Unpack {
        path: String,
    },
    /// `core/script` with [`APPEND`]. With `guarded`, it runs only if the file doesn't exist.
    Append {
        path: String,
        guarded: bool,
        declares_alters: bool,
    },
    /// `core/look`.
    Look {
        path: String,
    },
    /// `core/script` with [`READ`], which changes nothing.
    Read {
        path: String,
    },
    /// `core/file`: writes the outputs of an earlier `Look` or `Read` to `seen/`.
    Record {
        of: usize,
    },
    /// Waits until the outside process has made these writes.
    Wait {
        kind: WaitKind,
        writes: Vec<OutsideWrite>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitKind {
    /// `core/wait` with a command that blocks, and so succeeds at its first try.
    Blocking,
    /// `core/wait` with a command that fails until the wait is over.
    Polling,
    /// `core/script` that blocks, with `changed_when = "never"`.
    ReadOnlyScript,
    /// `core/script` that blocks, counts as a change, and says that it alters another path.
    ChangingScript,
}

/// A write by somebody other than `runbook`.
#[derive(Debug, Clone)]
pub(crate) struct OutsideWrite {
    pub(crate) machine: usize,
    pub(crate) path: String,
    pub(crate) edit: Edit,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Appends a line that occurs nowhere else, and creates the file if necessary.
    Append(String),
    Chmod(u32),
    Remove,
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(line) => write!(f, "append {line}"),
            Self::Chmod(mode) => write!(f, "chmod {mode:04o}"),
            Self::Remove => write!(f, "remove"),
        }
    }
}

impl OutsideWrite {
    /// The write as it's made in a run: each run gets lines of its own.
    pub(crate) fn in_run(&self, run: usize) -> Self {
        let edit = match &self.edit {
            Edit::Append(line) => Edit::Append(format!("{line}-run{run}")),
            other => other.clone(),
        };
        Self { edit, ..self.clone() }
    }
}

/// A `kill -9` of the controller.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kill {
    /// From outside, some milliseconds after the step before this one has ended.
    During { step: usize, after_ms: u64 },
    /// From outside, while this step waits. The outside process writes before the run is resumed.
    InWait { step: usize },
    /// By `--drill-kill`, when the intent of the step's change is in the journal.
    BeforeChange { step: usize },
    /// By `--drill-kill`, after this many more records.
    AfterRecords(usize),
}

/// The id of a step.
pub(crate) fn id(step: usize) -> String {
    format!("s{step}")
}
