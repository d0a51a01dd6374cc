//! The events of a run, which the journal, `--json`, the display and reports all share.
//!
//! A session begins with [`Event::RunStarted`] or [`Event::Reopened`], and ends with [`Event::RunFinished`]. A reader
//! sees kinds that are newer than itself as [`Event::Unknown`]. The names of variants and fields are the journal's.

mod change;
mod run;
mod step;
mod weight;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::call::{CallError, Level, Prior, Request, Response};

pub use change::{Diff, Receipt, Settlement};
pub use run::{BlockEnd, PluginPin, RunOutcome, Summary, Verb};
pub use step::{Instance, StepOutcome, StepSketch};

/// The version of the event stream, as `major.minor`. The minor version grows with each new kind or field, the major
/// version with a change that older readers would misread.
pub const VERSION: &str = "1.4";

/// One line of a journal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The number of the record, from 1.
    pub seq: u64,
    /// The time of the event, in milliseconds since 1970-01-01T00:00:00Z.
    pub at: u64,
    /// The event itself.
    pub event: Event,
}

/// Something that happened in a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Event {
    /// The run begins. This is the first event of a journal.
    RunStarted {
        /// The name of the run and of its folder.
        run: String,
        /// The [`VERSION`] of the program that wrote the journal.
        version: String,
        /// The version of the program.
        program: String,
        /// The command that started the run.
        verb: Verb,
        /// The name of the runbook.
        runbook: String,
        /// The path of the runbook's file.
        file: String,
        /// The SHA-256 of that file, in lower-case hex.
        sha256: String,
        /// All steps, in the order of the file.
        steps: Vec<StepSketch>,
        /// The plugins that the steps use.
        plugins: Vec<PluginPin>,
        /// The runbook's inputs. Secrets appear by name.
        inputs: Value,
        /// The id of the process that writes the journal.
        pid: u32,
        /// The boot id of the controller.
        boot_id: String,
        /// The runbook's recovery time objective, in milliseconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rto_ms: Option<u64>,
    },
    /// A later session of the run begins.
    Reopened {
        /// The command that started the session.
        verb: Verb,
        /// The number of the session. The first reopened session is 2.
        session: u32,
        /// The version of the program.
        program: String,
        /// The SHA-256 of the runbook's file as it is now.
        sha256: String,
        /// All steps, as the runbook has them now.
        steps: Vec<StepSketch>,
        /// The plugins that the steps use.
        plugins: Vec<PluginPin>,
        /// Descriptions of the edits to the runbook since the last session.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        edits: Vec<String>,
        /// True if an undo continues despite conflicts.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
        /// The step or block to undo. `None` means the whole run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        step: Option<String>,
        /// The id of the process that writes the journal.
        pid: u32,
        /// The boot id of the controller.
        boot_id: String,
    },
    /// A person has declared that the run won't be continued.
    Abandoned {
        /// The reason that the person gave.
        because: String,
    },
    /// An instance of a step begins.
    StepStarted {
        /// The step instance.
        instance: Instance,
        /// The number of the attempt, from 1.
        attempt: u32,
        /// The number of calls that the instance made in all earlier attempts.
        #[serde(default)]
        calls: u32,
        /// The rendered inputs. Secrets appear by name.
        #[serde(default, skip_serializing_if = "Value::is_null")]
        inputs: Value,
        /// The machines of each role.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        roles: Vec<(String, Vec<String>)>,
        /// A keyed hash over the action, inputs, values of secrets, machines and cluster.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        fingerprint: String,
        /// Only in journals of version 1.3: the step began early, and its change was sent right after that of the step
        /// before it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        ahead: bool,
    },
    /// A step that ended in an earlier session keeps its outcome and outputs.
    Kept {
        /// The step instance.
        instance: Instance,
        /// The outcome from the earlier session.
        outcome: StepOutcome,
    },
    /// On a resume, the plugin made another call than the recorded one. The step is evaluated again from its start.
    Diverged {
        /// The step instance.
        instance: Instance,
        /// The number of the call that differs.
        call: u32,
        /// A description of the new call and the recorded one.
        why: String,
    },
    /// The calls that follow check the step's post-conditions.
    Verifying {
        /// The step instance.
        instance: Instance,
    },
    /// A read was answered.
    Looked {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call within the instance, from 1.
        call: u32,
        /// The read and its target.
        request: Request,
        /// The answer, with secrets redacted.
        response: Response,
        /// The duration of the call, in microseconds.
        elapsed_us: u64,
        /// The encrypted answer, if `response` hides some of its values.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// A call was denied by the step's grants.
    Denied {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The denied call and its target.
        request: Request,
        /// The reason for the denial.
        reason: String,
    },
    /// In a plan: a change would be made.
    Planned {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The change and its target.
        request: Request,
        /// The difference that the change would make.
        diff: Diff,
        /// True if an earlier answer was unknown, so the real run may make another change or none.
        perhaps: bool,
    },
    /// A change is about to be sent. This record is on disk before that happens.
    Intended {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The change and its target.
        request: Request,
        /// The state before the change, without file contents.
        prior: Prior,
        /// The difference that the change makes.
        diff: Diff,
        /// The granted path that allowed the change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        jail: Option<String>,
        /// The number of the instance's call that this change undoes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        undoes: Option<u32>,
        /// The state before the change, with file contents, encrypted by the engine's vault.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// The answer to a change was lost, so the change is in doubt.
    Lost {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The error that came instead of the answer.
        error: CallError,
    },
    /// The target was examined to find the outcome of a change in doubt.
    Settled {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The outcome that was found.
        finding: Settlement,
        /// The evidence for that outcome.
        why: String,
    },
    /// The run can't continue without a person.
    Stuck {
        /// The step instance that is stuck.
        instance: Instance,
        /// The number of the call that is stuck, if it is a single call.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        call: Option<u32>,
        /// The reason why a person is needed.
        why: String,
        /// The instructions for that person.
        manual: Vec<String>,
    },
    /// A person has stated the outcome of a change in doubt.
    Resolved {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// True if the change was carried out.
        done: bool,
        /// The reason that the person gave.
        because: String,
    },
    /// A change was answered.
    Changed {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The answer, with secrets redacted.
        response: Response,
        /// The duration of the call, in microseconds.
        elapsed_us: u64,
    },
    /// A change wasn't needed, because the target was already in the wanted state.
    Unchanged {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The change and its target.
        request: Request,
    },
    /// A change is deferred to the end of its step, block or run.
    Deferred {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The change and its target.
        request: Request,
        /// The granted path that allowed the change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        jail: Option<String>,
        /// The encrypted request, if `request` hides some of its values.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// A deferred change turned out not to be needed.
    Lapsed {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
    },
    /// The undo of a change begins.
    TakingBack {
        /// The step instance that made the change.
        instance: Instance,
        /// The number of the call that made the change.
        call: u32,
        /// The summary of the change.
        summary: String,
    },
    /// A change was undone, and is no longer in effect.
    TakenBack {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// A description of how it was undone.
        how: String,
    },
    /// The state that an undo compares was read, before or after a change.
    StateRead {
        /// The step instance that makes the change.
        instance: Instance,
        /// The number of the call that makes the change.
        call: u32,
        /// True after the change, false before it.
        after: bool,
        /// A keyed hash of the state.
        digest: String,
    },
    /// A note for the user about an undone change: the undo wasn't checked, data were moved aside, or something wasn't
    /// restored.
    UndoNote {
        /// The step instance that made the change.
        instance: Instance,
        /// The number of the call that made the change.
        call: u32,
        /// The text of the note.
        note: String,
    },
    /// An undo leaves a change in place.
    Left {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// The reason for leaving it.
        why: String,
    },
    /// An undo continues despite a conflict, because a person forced it.
    Overridden {
        /// The step instance that made the call.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// A description of how the target differs from the state that the run left.
        conflict: String,
    },
    /// A block of steps begins.
    Entered {
        /// The id of the block.
        block: String,
    },
    /// A block of steps has ended, and nothing in it is unfinished.
    Exited {
        /// The id of the block.
        block: String,
        /// The way in which the block ended.
        how: BlockEnd,
    },
    /// A receipt was issued.
    Receipt {
        /// The step instance that issued it.
        instance: Instance,
        /// The new receipt.
        receipt: Receipt,
    },
    /// A person has done the step's work by hand.
    ByHand {
        /// The step instance.
        instance: Instance,
        /// The explanation that the person gave.
        because: String,
    },
    /// A drill has injected a fault.
    Drilled {
        /// The step instance that got the fault.
        instance: Instance,
        /// The number of the call that got the fault.
        call: u32,
        /// A description of the fault.
        fault: String,
    },
    /// The lock of a target was taken over from a finished run of this controller.
    TookOver {
        /// The step instance whose change needed the lock.
        instance: Instance,
        /// The name of the target.
        target: String,
        /// The run that held the lock.
        run: String,
        /// The session of that run.
        session: u32,
    },
    /// A step has stored its first value under a key.
    Baseline {
        /// The step instance.
        instance: Instance,
        /// The key, which is private to the instance.
        key: String,
        /// The stored value.
        value: Value,
    },
    /// A host has reported facts for the expressions of all steps. Each host is asked once per run.
    HostFacts {
        /// The name of the host.
        host: String,
        /// The facts, by the names that follow `host.` in an expression.
        facts: Map<String, Value>,
    },
    /// The run has created a secret, which later records refer to by name.
    Secret {
        /// The step instance that created it.
        instance: Instance,
        /// The name of the secret.
        name: String,
        /// The encrypted value.
        kept: String,
    },
    /// A plugin has logged a message.
    Log {
        /// The step instance.
        instance: Instance,
        /// The severity of the message.
        level: Level,
        /// The text of the message.
        message: String,
    },
    /// A step reports its progress.
    Progress {
        /// The step instance.
        instance: Instance,
        /// A description of the current activity.
        message: String,
        /// The amount that is done.
        done: u64,
        /// The total amount, if it is known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        total: Option<u64>,
        /// The unit of both amounts.
        unit: String,
    },
    /// An attempt has failed, and the step will be retried.
    Retrying {
        /// The step instance.
        instance: Instance,
        /// The error of the failed attempt.
        error: CallError,
        /// The delay before the retry, in milliseconds.
        after_ms: u64,
    },
    /// The convergence check has run after a change.
    Checked {
        /// The step instance.
        instance: Instance,
        /// Summaries of the changes that the step would still make. Empty if it has converged.
        left: Vec<String>,
    },
    /// The step's post-conditions were checked.
    Verified {
        /// The step instance.
        instance: Instance,
        /// Descriptions of the post-conditions that failed. Empty if all hold.
        wrong: Vec<String>,
    },
    /// A person has approved or declined a step.
    Confirmed {
        /// The id of the step.
        step: String,
        /// The source of the answer: "typed", "--approve" or "--yes".
        by: String,
        /// True if the step may run.
        approved: bool,
        /// The option that the person picked, if there was a choice.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        chosen: Option<String>,
    },
    /// An instance of a step has ended.
    StepFinished {
        /// The step instance.
        instance: Instance,
        /// The outcome of the instance.
        outcome: StepOutcome,
        /// The outputs with secrets redacted, or null if there are none.
        outputs: Value,
        /// The reason why the instance failed, was skipped, or can't be planned yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        /// The duration of all attempts together, in milliseconds.
        elapsed_ms: u64,
    },
    /// The session ends. This is its last event.
    RunFinished {
        /// The outcome of the run.
        outcome: RunOutcome,
        /// The counts of steps by outcome.
        summary: Summary,
        /// The time from start to end, in milliseconds.
        elapsed_ms: u64,
    },
    /// A kind of event that this program doesn't know.
    #[serde(other)]
    Unknown,
}
