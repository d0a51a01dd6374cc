//! The report of a run: its sessions, the changes that were made and undone, and the recovery time.
//!
//! A report is built from the journal alone, and [`markdown`] and [`html`] render it. It has neither the contents that
//! a change replaced, which the journal encrypts, nor secrets, which are never in the journal.

mod conclude;
mod gather;
pub mod html;
pub mod markdown;
mod phrase;
pub(crate) mod template;
mod timeline;
mod view;

use runbook_model::event::{Instance, PluginPin, Receipt, Record, RunOutcome, StepOutcome, Summary, Verb};
use runbook_model::journal::ReadError;
use serde_json::Value;

/// The data of a run's report. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// The name of the run.
    pub run: String,
    /// The name of the runbook.
    pub runbook: String,
    /// The path of the runbook's file.
    pub file: String,
    /// The SHA-256 of that file in the last session.
    pub sha256: String,
    /// The command that started the run.
    pub verb: Option<Verb>,
    /// The plugins of the last session.
    pub plugins: Vec<PluginPin>,
    /// The runbook's inputs. Secrets appear by name.
    pub inputs: Value,
    /// The start of the run.
    pub began_at: u64,
    /// The time of the last record.
    pub ended_at: u64,
    /// The overall status of the run.
    pub status: RunStatus,
    /// The counts of steps by outcome.
    pub summary: Summary,
    /// The recovery time and its target.
    pub recovery: Recovery,
    /// The sessions, oldest first.
    pub sessions: Vec<Session>,
    /// The steps in the order of the file. Included steps follow the step that includes them.
    pub steps: Vec<Step>,
    /// The places where the run needs a person.
    pub needs: Vec<ActionNeeded>,
    /// The unfinished changes and blocks.
    pub open: Vec<OpenItem>,
    /// The blocks of steps that were entered.
    pub blocks: Vec<Block>,
    /// The confirmations that a person was asked for.
    pub confirmed: Vec<Confirmed>,
    /// The receipts that were issued.
    pub receipts: Vec<(Instance, Receipt)>,
    /// The number of injected faults. If there are any, the run was a drill.
    pub drilled: usize,
    /// The number of records from a newer program that this one doesn't understand.
    pub unknown: usize,
}

/// The overall status of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RunStatus {
    /// The run has no end: it was interrupted, or is still running.
    #[default]
    Unfinished,
    /// All steps succeeded.
    Succeeded,
    /// A step failed, and the changes so far remain.
    Failed,
    /// A step failed, and the changes were undone.
    FailedUndone {
        /// The number of changes that the undo left in place on purpose.
        left: usize,
    },
    /// The run was cancelled.
    Cancelled,
    /// The run was cancelled, and the changes were undone.
    CancelledUndone {
        /// The number of changes that the undo left in place on purpose.
        left: usize,
    },
    /// The run can't continue without a person.
    Stuck,
    /// The run was undone.
    Undone {
        /// The number of changes that the undo left in place on purpose.
        left: usize,
    },
    /// A part of the run was undone.
    PartlyUndone {
        /// The number of changes that are still in effect.
        stay: usize,
    },
    /// An undo of the run was reverted.
    Redone,
    /// A person has declared that the run won't be continued.
    Abandoned {
        /// The reason that the person gave.
        because: String,
    },
}

/// The recovery time of a run, in milliseconds. It counts from the first start and includes pauses, because users wait
/// during those too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The runbook's recovery time objective.
    pub target_ms: Option<u64>,
    /// The time from the first start to the end of the session in which the run succeeded. `None` if it never did.
    pub took_ms: Option<u64>,
    /// The time from the first start to the end of the session that succeeded, or else of the last session that tried.
    pub elapsed_ms: u64,
    /// The part of `elapsed_ms` that was between sessions.
    pub paused_ms: u64,
    /// True if the run has succeeded without restoring anything, so that its time says nothing.
    pub is_idle: bool,
}

/// The result of comparing the recovery time with its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RtoVerdict {
    /// The run recovered with this many milliseconds to spare.
    Met(u64),
    /// The run recovered this many milliseconds too late.
    Missed(u64),
    /// The run recovered, and has no target.
    Untargeted,
    /// The run hasn't recovered, and is this many milliseconds past its target.
    Overdue(u64),
    /// The run hasn't recovered, and is within its target or has none.
    NotRecovered,
}

impl Recovery {
    /// Compares the recovery time with its target.
    pub fn verdict(&self) -> RtoVerdict {
        match (self.took_ms, self.target_ms) {
            (Some(_), None) => RtoVerdict::Untargeted,
            (Some(took), Some(target)) if took <= target => RtoVerdict::Met(target - took),
            (Some(took), Some(target)) => RtoVerdict::Missed(took - target),
            (None, Some(target)) if self.elapsed_ms > target => RtoVerdict::Overdue(self.elapsed_ms - target),
            (None, _) => RtoVerdict::NotRecovered,
        }
    }
}

/// One session of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The number of the session, from 1.
    pub number: u32,
    /// The command of the session.
    pub verb: Verb,
    /// True if the session only recorded a person's statement, and ran nothing.
    pub is_note: bool,
    /// The version of the program.
    pub program: String,
    /// The start of the session.
    pub began_at: u64,
    /// The time of the session's last record.
    pub ended_at: u64,
    /// The outcome. `None` if the session was interrupted or is still running.
    pub end: Option<RunOutcome>,
    /// The counts of steps by outcome.
    pub summary: Summary,
    /// Descriptions of the edits to the runbook since the session before.
    pub edits: Vec<String>,
    /// True if the session was an undo that continued despite conflicts.
    pub force: bool,
}

/// A step with all its instances.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// The id of the step.
    pub id: String,
    /// The action as `plugin/action`, or the file that the step includes. Empty for a step inside an included file.
    pub uses: String,
    /// The step's `why` key in the runbook.
    pub why: Option<String>,
    /// The cluster that the step runs on.
    pub cluster: Option<String>,
    /// The hosts that the step runs on.
    pub hosts: Vec<String>,
    /// The worst outcome of the step's instances. `None` if it never started.
    pub outcome: Option<StepOutcome>,
    /// The instances, in order of appearance.
    pub rows: Vec<Row>,
}

/// One instance of a step.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    /// The step, host and item.
    pub instance: Instance,
    /// The latest outcome. `None` if the instance hasn't ended.
    pub outcome: Option<StepOutcome>,
    /// The reason, if the instance didn't succeed.
    pub reason: Option<String>,
    /// The explanation of the person who did the instance's work by hand, if one did.
    pub by_hand: Option<String>,
    /// The number of attempts.
    pub attempts: u32,
    /// The periods in which the instance was running or being undone.
    pub spans: Vec<Span>,
    /// The instance's changes, and the changes that undid them.
    pub changes: Vec<Change>,
    /// Log messages and other remarks.
    pub notes: Vec<Note>,
}

impl Row {
    fn new(instance: Instance) -> Self {
        Self {
            instance,
            outcome: None,
            reason: None,
            by_hand: None,
            attempts: 0,
            spans: Vec::new(),
            changes: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Returns the milliseconds that the instance ran, without the time of undos.
    pub fn worked_ms(&self) -> u64 {
        let work = self.spans.iter().filter(|span| span.activity != Activity::Undoing);
        work.map(|span| span.ended_at.saturating_sub(span.began_at)).sum()
    }

    /// True if the instance made changes and all of them were undone.
    pub fn is_undone(&self) -> bool {
        let mut counted = self.changes.iter().filter(|change| change.undoes.is_none() && change.status.was_begun());
        let is_back = |change: &Change| matches!(change.status, ChangeStatus::Undone { .. });
        counted.next().is_some_and(is_back) && counted.all(is_back)
    }
}

/// A period in which an instance was running or being undone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The start of the period.
    pub began_at: u64,
    /// The end of the period.
    pub ended_at: u64,
    /// The activity during the period.
    pub activity: Activity,
}

/// The activity of an instance during a [`Span`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// The instance ran, and ended with this outcome.
    Ended(StepOutcome),
    /// The instance ran until the run was interrupted, or is still running.
    CutOff,
    /// The instance's changes were being undone.
    Undoing,
}

/// A change that was made, planned or deferred.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// The number of the call.
    pub call: u32,
    /// The time at which the change began.
    pub at: u64,
    /// A description of one line.
    pub summary: String,
    /// A unified diff, if there is text to compare.
    pub diff: Option<String>,
    /// The number of the instance's call that this change undoes.
    pub undoes: Option<u32>,
    /// The latest status of the change.
    pub status: ChangeStatus,
    /// Remarks on its course, such as a lost answer.
    pub notes: Vec<String>,
}

/// The status of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeStatus {
    /// The change is in effect.
    Made,
    /// The target was already in the wanted state.
    Already,
    /// The change failed for this reason. It may be partly in effect.
    Failed(String),
    /// The change was sent, and its outcome is unknown.
    InDoubt,
    /// The change turned out never to have been made. The string says why.
    NeverMade(String),
    /// The change is deferred to the end of its step, block or run.
    Waiting,
    /// The change was deferred, and then not needed.
    Lapsed,
    /// The change was undone.
    Undone {
        /// The time of the undo.
        at: u64,
        /// A description of how it was undone.
        how: String,
    },
    /// An undo left the change in place, for this reason.
    Left(String),
    /// In a plan: the change would be made.
    Planned {
        /// True if an earlier answer was unknown, so the real run may make another change or none.
        perhaps: bool,
    },
}

impl ChangeStatus {
    /// True if the change altered something or may have, even if it was undone later.
    pub fn was_begun(&self) -> bool {
        match self {
            Self::Made | Self::Undone { .. } | Self::Left(_) | Self::InDoubt | Self::Failed(_) => true,
            Self::Already | Self::NeverMade(_) | Self::Waiting | Self::Lapsed | Self::Planned { .. } => false,
        }
    }
}

/// A log message or other remark on an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The time of the note.
    pub at: u64,
    /// The severity of the note.
    pub level: NoteLevel,
    /// The text of the note.
    pub text: String,
}

/// The severity of a note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteLevel {
    /// The note is a detail.
    Quiet,
    /// The user should see the note.
    Warning,
    /// The note explains why the run didn't succeed.
    Bad,
}

/// A place where the run needs a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionNeeded {
    /// The step instance that is stuck.
    pub instance: Instance,
    /// The reason why a person is needed.
    pub why: String,
    /// The instructions for that person.
    pub manual: Vec<String>,
}

/// Something that a run has left unfinished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpenItem {
    /// A change in doubt, with its summary.
    Doubt(Instance, String),
    /// A pending deferred change, with its summary.
    Waits(Instance, String),
    /// A block that was entered and has not ended.
    Block(String),
}

/// A block of steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The id of the block.
    pub id: String,
    /// The time at which the block was entered.
    pub entered_at: u64,
    /// The time and the way in which the block ended, if it has.
    pub exited: Option<(u64, runbook_model::event::BlockEnd)>,
}

/// A person's answer to a confirmation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmed {
    /// The time of the answer.
    pub at: u64,
    /// The id of the step.
    pub step: String,
    /// The source of the answer: "typed", "--approve" or "--yes".
    pub by: String,
    /// True if the step was allowed to run.
    pub approved: bool,
    /// The option that the person picked, if there was a choice.
    pub chosen: Option<String>,
}

impl Report {
    /// Builds the report from the records of a run.
    ///
    /// # Errors
    ///
    /// The records are in an impossible order.
    pub fn of(records: impl IntoIterator<Item = Record>) -> Result<Self, ReadError> {
        gather::gather(records)
    }

    /// Returns the pauses between sessions, as (end of one, start of the next).
    pub fn pauses(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.sessions.windows(2).map(|pair| (pair[0].ended_at, pair[1].began_at)).filter(|(from, to)| to > from)
    }

    /// Returns the status of the run in a word or two: "succeeded", "undone in part".
    pub fn outcome(&self) -> &'static str {
        phrase::run_status(&self.status, None).0
    }

    /// Describes the recovery time in one line: "Recovered in 12m 41s. Target 30m met, with 17m 19s to spare."
    pub fn recovery_line(&self) -> String {
        let (headline, detail, _) = phrase::recovery(self);
        format!("{headline}. {detail}")
    }

    /// Returns the instances of all steps.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        self.steps.iter().flat_map(|step| &step.rows)
    }

    /// Returns the number of changes that steps began, and the number of those that were undone.
    pub fn changes(&self) -> (usize, usize) {
        let begun = self.rows().flat_map(|row| &row.changes);
        let begun = begun.filter(|change| change.undoes.is_none() && change.status.was_begun());
        begun.fold((0, 0), |(begun, back), change| {
            (begun + 1, back + usize::from(matches!(change.status, ChangeStatus::Undone { .. })))
        })
    }
}
