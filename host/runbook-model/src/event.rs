//! The event stream of a run: the one vocabulary that journal, `--json`, display and reports read.
//!
//! The first event is [`Event::RunStarted`], the last [`Event::RunFinished`]; nothing follows it. A reader meets kinds that are
//! newer than itself as [`Event::Unknown`].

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

/// Version of the event stream: `major.minor`. The minor grows with each new kind or field, the major with a change that
/// older readers would misread.
pub const VERSION: &str = "1.4";

/// One line of a journal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Counts from 1.
    pub seq: u64,
    /// Milliseconds since 1970-01-01T00:00:00Z.
    pub at: u64,
    /// What happened.
    pub event: Event,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Event {
    /// The first event.
    RunStarted {
        /// Name of the run, also of its folder.
        run: String,
        /// [`VERSION`] of the writer.
        version: String,
        /// Version of the program.
        program: String,
        /// What the run is for.
        verb: Verb,
        /// Name of the runbook.
        runbook: String,
        /// Its file.
        file: String,
        /// SHA-256 of the file, lower-case hex.
        sha256: String,
        /// All steps, in the order of the file.
        steps: Vec<StepSketch>,
        /// The plugins that they use.
        plugins: Vec<PluginPin>,
        /// The inputs; secrets by name.
        inputs: Value,
        /// Process id of the writer.
        pid: u32,
        /// Boot id of the controller.
        boot_id: String,
        /// How long the run may take as the runbook wants it, in milliseconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rto_ms: Option<u64>,
    },
    /// A later session of the run begins.
    Reopened {
        /// What it is for.
        verb: Verb,
        /// Counts the sessions of the run: the first of these is 2.
        session: u32,
        /// Version of the program.
        program: String,
        /// SHA-256 of the runbook's file as it is now.
        sha256: String,
        /// All steps, as the runbook has them now.
        steps: Vec<StepSketch>,
        /// The plugins that they use.
        plugins: Vec<PluginPin>,
        /// What became different in the runbook, in words.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        edits: Vec<String>,
        /// Conflicts do not keep an undo from going on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
        /// The step or block that an undo is for; none: the whole run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        step: Option<String>,
        /// Process id of the writer.
        pid: u32,
        /// Boot id of the controller.
        boot_id: String,
    },
    /// The run will not be gone on with: a person said so.
    Abandoned {
        /// Why.
        because: String,
    },
    /// An instance of a step begins.
    StepStarted {
        /// Which.
        instance: Instance,
        /// Counts from 1.
        attempt: u32,
        /// How many calls it has made before, in all attempts.
        #[serde(default)]
        calls: u32,
        /// Its inputs, rendered; secrets by name.
        #[serde(default, skip_serializing_if = "Value::is_null")]
        inputs: Value,
        /// The machines, by role.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        roles: Vec<(String, Vec<String>)>,
        /// Keyed hash over action, inputs, values of secrets, machines and cluster.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        fingerprint: String,
        /// Only in journals of version 1.3: it began before its turn, and its change was sent behind that of the step before it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        ahead: bool,
    },
    /// A step that ended in an earlier session keeps its outcome and outputs.
    Kept {
        /// Which.
        instance: Instance,
        /// Its outcome.
        outcome: StepOutcome,
    },
    /// What the plugin asks does not follow what it asked before: the step is looked at from its start.
    Diverged {
        /// Which.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What it asks now, and what it asked before.
        why: String,
    },
    /// The calls that follow are those of the post-conditions.
    Verifying {
        /// Of which instance.
        instance: Instance,
    },
    /// An observation was answered.
    Looked {
        /// By which instance.
        instance: Instance,
        /// The number of the call within the attempt, from 1.
        call: u32,
        /// What was asked.
        request: Request,
        /// What was answered, secrets replaced.
        response: Response,
        /// How long it took.
        elapsed_us: u64,
        /// The answer, sealed, where its values are hidden here.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// A call that was not granted.
    Denied {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What was asked.
        request: Request,
        /// Why not.
        reason: String,
    },
    /// In a plan: a change would be made.
    Planned {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What would be done.
        request: Request,
        /// What it would alter.
        diff: Diff,
        /// An answer before it was unknown, so it may come out otherwise.
        perhaps: bool,
    },
    /// A change is about to leave the process. Durable before it does.
    Intended {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What will be done.
        request: Request,
        /// What was there before, without contents.
        prior: Prior,
        /// What it alters.
        diff: Diff,
        /// The granted path that let it pass.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        jail: Option<String>,
        /// The call of this instance that it takes back.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        undoes: Option<u32>,
        /// What was there before, with contents, sealed; see the engine's vault.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// The answer to a change was lost: it is in doubt.
    Lost {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// How.
        error: CallError,
    },
    /// What was found of a change in doubt.
    Settled {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What.
        finding: Settlement,
        /// In words.
        why: String,
    },
    /// A person is needed.
    Stuck {
        /// For which instance.
        instance: Instance,
        /// For which of its calls.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        call: Option<u32>,
        /// Why.
        why: String,
        /// What to do by hand.
        manual: Vec<String>,
    },
    /// A person said what became of a call.
    Resolved {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// Whether it is done.
        done: bool,
        /// How the person knows.
        because: String,
    },
    /// A change came back.
    Changed {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What was answered, secrets replaced.
        response: Response,
        /// How long it took.
        elapsed_us: u64,
    },
    /// A change was found to be made already.
    Unchanged {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What was asked.
        request: Request,
    },
    /// A change waits for the end of its step, block or run.
    Deferred {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What will be done.
        request: Request,
        /// The granted path that let it pass.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        jail: Option<String>,
        /// The request, sealed, where its values are hidden here.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept: Option<String>,
    },
    /// A change that waited is not needed.
    Lapsed {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
    },
    /// A change is about to be taken back.
    TakingBack {
        /// By which instance it was made.
        instance: Instance,
        /// The number of its call.
        call: u32,
        /// What it did.
        summary: String,
    },
    /// A change is not in effect any more.
    TakenBack {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// How, in words.
        how: String,
    },
    /// The state that an undo compares was read, before or after a change.
    StateRead {
        /// By which instance the change is made.
        instance: Instance,
        /// The number of its call.
        call: u32,
        /// True after the change, false before it.
        after: bool,
        /// Keyed hash of the state.
        digest: String,
    },
    /// A person should know this about a change that was undone: it wasn't checked, data were moved aside, or something didn't come back.
    UndoNote {
        /// By which instance the change was made.
        instance: Instance,
        /// The number of its call.
        call: u32,
        /// The note.
        note: String,
    },
    /// An undo leaves a change as it is.
    Left {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// Why.
        why: String,
    },
    /// An undo goes on over a conflict, because a person said so.
    Overridden {
        /// By which instance.
        instance: Instance,
        /// The number of the call.
        call: u32,
        /// What is there in place of what was left.
        conflict: String,
    },
    /// A block of steps begins.
    Entered {
        /// Its id.
        block: String,
    },
    /// A block of steps ended, and nothing of it is open.
    Exited {
        /// Its id.
        block: String,
        /// How.
        how: BlockEnd,
    },
    /// A proof was issued.
    Receipt {
        /// By which instance.
        instance: Instance,
        /// The proof.
        receipt: Receipt,
    },
    /// A person did what the step is for.
    ByHand {
        /// Which.
        instance: Instance,
        /// In their words.
        because: String,
    },
    /// A fault was injected, since this is a drill.
    Drilled {
        /// Into which instance.
        instance: Instance,
        /// Which call.
        call: u32,
        /// What.
        fault: String,
    },
    /// The lease of a target was taken over from another run of this controller, which is over.
    TookOver {
        /// For a change of which instance.
        instance: Instance,
        /// Of which target.
        target: String,
        /// From which run.
        run: String,
        /// From which session of it.
        session: u32,
    },
    /// The first value under a key.
    Baseline {
        /// By which instance.
        instance: Instance,
        /// The key.
        key: String,
        /// The value.
        value: Value,
    },
    /// What a host said of itself, for the expressions of all steps: it is asked once a run.
    HostFacts {
        /// Its name.
        host: String,
        /// The names behind `host.`, with their values.
        facts: Map<String, Value>,
    },
    /// The run has made a secret: from here on it is known by its name.
    Secret {
        /// Which instance made it.
        instance: Instance,
        /// Its name.
        name: String,
        /// Its value, sealed.
        kept: String,
    },
    /// A message of a plugin.
    Log {
        /// By which instance.
        instance: Instance,
        /// How much it matters.
        level: Level,
        /// The message.
        message: String,
    },
    /// How far a step is.
    Progress {
        /// By which instance.
        instance: Instance,
        /// What it is doing.
        message: String,
        /// How much is done.
        done: u64,
        /// How much there is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        total: Option<u64>,
        /// Of what.
        unit: String,
    },
    /// An attempt failed and another one follows.
    Retrying {
        /// Which.
        instance: Instance,
        /// Why.
        error: CallError,
        /// When.
        after_ms: u64,
    },
    /// The convergence check after a change: what it would still change (nothing, if all is well).
    Checked {
        /// Of which instance.
        instance: Instance,
        /// Summaries of the changes that are left.
        left: Vec<String>,
    },
    /// The post-conditions: what is wrong (nothing, if all is well).
    Verified {
        /// Of which instance.
        instance: Instance,
        /// In words.
        wrong: Vec<String>,
    },
    /// A person confirmed a step, or did not.
    Confirmed {
        /// Which step.
        step: String,
        /// How: "typed", "--approve", "--yes".
        by: String,
        /// Whether to go on.
        approved: bool,
        /// What was picked, where there was something to pick from.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        chosen: Option<String>,
    },
    /// An instance of a step ended.
    StepFinished {
        /// Which.
        instance: Instance,
        /// How.
        outcome: StepOutcome,
        /// Its outputs; null where there are none, secrets replaced.
        outputs: Value,
        /// Why it failed, was skipped, or cannot be looked at.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        /// All attempts together.
        elapsed_ms: u64,
    },
    /// The last event.
    RunFinished {
        /// How it ended.
        outcome: RunOutcome,
        /// The counts.
        summary: Summary,
        /// From start to end.
        elapsed_ms: u64,
    },
    /// A kind that this reader does not know.
    #[serde(other)]
    Unknown,
}
