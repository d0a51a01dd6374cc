//! Finds the outcome of a write that an earlier session of the run sent, and whose answer was lost.

mod verdict;

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::bytes::Bytes;
use runbook_model::call::{Answer, CallError, ChangeOutcome, Command, Outcome, Output, Prior, SshWrite, Undo};
use runbook_traits::backend::{CallContext, ChangeMark};

use crate::machine::commands::SourceOpener;
use crate::machine::{Machine, RunAs};
use crate::outcome::verdict::{Doubt, MarksContext, MarksVerdict, Resolution};
use crate::protocol::frame::OutputLimit;
use crate::protocol::item::{OUTPUT_LIMIT, exit, output_limit};
use crate::protocol::lines::last_end;
use crate::protocol::quote::describe;
use crate::state::lease::{self, Leases};
use crate::state::marks::{self, CommandMarks, SavedOutput};
use crate::system;

/// The pause between two checks of a command that is still running.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two checks of a command that may have just ended. Its shell writes the end mark a moment later.
const SETTLE_PAUSE: Duration = Duration::from_millis(500);
/// The number of such pauses before the command counts as vanished, or its output as lost.
const SETTLE_PAUSES: u32 = 4;

/// A write that leaves marks: a command, a pipeline, or the tool that sends an HTTP request.
pub(crate) struct MarkedWrite<'a> {
    /// A description for messages.
    pub(crate) what: String,
    pub(crate) run_as: RunAs,
    pub(crate) done_when: Option<&'a Command>,
    pub(crate) undo: &'a Undo,
    /// The most bytes that were saved of each stream.
    pub(crate) saved_bytes: u64,
    /// Converts the saved output into the write's answer. It returns `None` if the output doesn't show whether the
    /// write happened.
    pub(crate) answer: fn(Output) -> Option<Output>,
}

impl<'a> MarkedWrite<'a> {
    /// Describes a write that runs a command or a pipeline.
    pub(crate) fn of_commands(
        machine: &Machine,
        pipeline: &'a [Command],
        done_when: Option<&'a Command>,
        undo: &'a Undo,
    ) -> Self {
        let what = pipeline.iter().map(|command| describe(command.shown())).collect::<Vec<_>>().join(" | ");
        let run_as = pipeline.first().map_or(RunAs::Login, |first| machine.run_as(first));
        Self { what, run_as, done_when, undo, saved_bytes: stream_limit(pipeline), answer: Some }
    }
}

/// Returns the boot id that was recorded before a write. Empty if none was recorded.
pub(crate) fn boot_id_of(prior: &Prior) -> &str {
    match prior {
        Prior::Process { boot_id, .. } => boot_id,
        Prior::None | Prior::DoneWhen(_) | Prior::File(_) | Prior::Object { .. } | Prior::PodFile { .. } => "",
    }
}

/// Returns the number of bytes that are saved of each stream of a pipeline that makes a change.
fn stream_limit(pipeline: &[Command]) -> u64 {
    match output_limit(pipeline, true) {
        OutputLimit::Stop(bytes) | OutputLimit::Truncate(bytes) => bytes,
    }
}

/// Returns the number of bytes to save of each stream of a write, or `None` if its output isn't saved.
///
/// Output is saved for a command that may run for long, because a lost connection must not kill it. It is also saved if
/// nothing else shows how the command ended, and running it again wouldn't give the same answer.
pub(crate) fn bytes_to_save(op: &SshWrite) -> Option<u64> {
    match op {
        SshWrite::Run { pipeline, done_when, undo, .. } => {
            let is_told = |command: &Command| command.follow || command.secret_output.is_some();
            let is_precious = pipeline.iter().any(is_told) || (done_when.is_none() && *undo != Undo::Harmless);
            is_precious.then(|| stream_limit(pipeline))
        }
        SshWrite::Http { undo, .. } => (*undo != Undo::Harmless).then_some(OUTPUT_LIMIT),
        SshWrite::Reboot { .. } | SshWrite::Confirm { .. } => None,
    }
}

/// Finds the outcome of a write from its marks.
pub(crate) async fn from_marks(
    machine: &Arc<Machine>,
    leases: &Leases,
    change: &MarkedWrite<'_>,
    prior: &Prior,
    mark: &ChangeMark,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<ChangeOutcome, CallError> {
    let folder = lease::acquire(machine, leases, change.run_as, mark, ctx).await?;
    let boot_id = machine.boot_id(change.run_as, ctx).await?;
    let context = MarksContext {
        boot_id_before: boot_id_of(prior),
        boot_id: &boot_id,
        // Marks are only removed by a session that ends normally, and the one that lost the answer didn't.
        complete: folder.since <= mark.recorded_in || mark.session <= mark.recorded_in.saturating_add(1),
    };

    let began = Instant::now();
    let mut pauses = 0;
    let (doubt, marks) = loop {
        let marks = marks::read(machine, change.run_as, &folder, mark, ctx).await?;
        match verdict::of_marks(&marks, context) {
            MarksVerdict::NeverRan => return Ok(ChangeOutcome::NotDone),
            MarksVerdict::Ended(status) => {
                return outcome_of_ended(machine, change, &marks, status, sources, ctx).await;
            }
            MarksVerdict::Running => wait_for_running(machine, change, &marks, began, ctx).await?,
            MarksVerdict::Inconclusive(Doubt::Vanished) if pauses < SETTLE_PAUSES => {
                pauses += 1;
                machine.wait(tokio::time::sleep(SETTLE_PAUSE), ctx, &change.what).await?;
            }
            MarksVerdict::Inconclusive(doubt) => break (doubt, marks),
        }
    };

    tracing::debug!(?doubt, ?marks, "the marks do not tell");
    let done = check_done_when(machine, change.done_when, sources, ctx).await?;
    let has_rebooted = ![boot_id.as_str(), ""].contains(&context.boot_id_before);
    if done == Some(true) && has_rebooted && change.done_when.is_some_and(runbook_model::evidence::only_tests_a_path) {
        return Ok(ChangeOutcome::Unclear(format!(
            "{} went down during {}. The path that it makes exists, but may be incomplete: check it, and remove it if \
             it is",
            machine.name, change.what
        )));
    }
    Ok(match verdict::resolve(doubt, done, *change.undo == Undo::Harmless) {
        Resolution::Already => ChangeOutcome::Done(Answer::Outcome(Outcome::Already)),
        Resolution::NotDone => ChangeOutcome::NotDone,
        Resolution::Unclear => ChangeOutcome::Unclear(verdict::explain(doubt, &change.what, &machine.name, done)),
    })
}

/// Reports that a command is still running, and waits a little.
async fn wait_for_running(
    machine: &Arc<Machine>,
    change: &MarkedWrite<'_>,
    marks: &CommandMarks,
    began: Instant,
    ctx: &CallContext,
) -> Result<(), CallError> {
    let (what, name) = (&change.what, &machine.name);
    let groups = marks.start.iter().flat_map(|start| &start.groups).map(u32::to_string).collect::<Vec<_>>().join(", ");
    let waiting = format!("{what} of an earlier session (process group {groups})");
    ctx.progress.progress(&format!("waiting on {name} for {waiting}"), began.elapsed().as_secs(), None, "seconds");
    machine.wait(tokio::time::sleep(POLL_INTERVAL), ctx, &waiting).await
}

async fn check_done_when(
    machine: &Arc<Machine>,
    done_when: Option<&Command>,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<Option<bool>, CallError> {
    let Some(command) = done_when else { return Ok(None) };
    machine.succeeds(command, sources, ctx).await.map(Some)
}

/// Returns the outcome of a command that has ended. That is its original answer, if its output was saved in full.
async fn outcome_of_ended(
    machine: &Arc<Machine>,
    change: &MarkedWrite<'_>,
    marks: &CommandMarks,
    status: i32,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Result<ChangeOutcome, CallError> {
    let (what, name) = (&change.what, &machine.name);
    let whole = |output| match (change.answer)(output) {
        Some(output) => ChangeOutcome::Done(Answer::Outcome(Outcome::Done(output))),
        None if *change.undo == Undo::Harmless => ChangeOutcome::NotDone,
        None => ChangeOutcome::Unclear(format!(
            "{what} from {name} ended without an answer of the server: look there whether it was carried out"
        )),
    };

    if let Some([stdout, stderr]) = marks.short_output.clone() {
        return Ok(whole(Output { exit: exit(status), stdout: stdout.into(), stderr: stderr.into() }));
    }
    for moment in 0..=SETTLE_PAUSES {
        if moment > 0 {
            machine.wait(tokio::time::sleep(SETTLE_PAUSE), ctx, &format!("the output of {what}")).await?;
        }
        match marks::saved_output(machine, change.run_as, what, marks, change.saved_bytes, ctx).await? {
            SavedOutput::Beginning(mut output) => {
                for Bytes(stream) in [&mut output.stdout, &mut output.stderr] {
                    stream.truncate(last_end(stream).unwrap_or(0));
                }
                let stderr = output.stderr.lossy();
                let text = format!(
                    "{stderr}\nrunbook: the connection to {name} was lost while {what} ran; the end of what it wrote \
                     is not known\n"
                );
                let output = Output { exit: exit(status), stderr: Bytes::from(text.as_str()), ..output };
                return Ok(ChangeOutcome::Done(Answer::Outcome(Outcome::Done(output))));
            }
            SavedOutput::Whole(output) => return Ok(whole(output)),
            SavedOutput::Part => {}
            SavedOutput::Nothing => break,
        }
    }

    if check_done_when(machine, change.done_when, sources, ctx).await? == Some(true) {
        return Ok(ChangeOutcome::Done(Answer::Outcome(Outcome::Already)));
    }
    if *change.undo == Undo::Harmless {
        // The lost connection may be what ended the command, and its answer is gone. It is safe to run it again.
        return Ok(ChangeOutcome::NotDone);
    }

    let text = format!(
        "runbook: {what} ended on {name} after the connection to it was lost; what it wrote was lost with the \
         connection\n"
    );
    let output = Output { exit: exit(status), stdout: Bytes::default(), stderr: Bytes::from(text.as_str()) };
    Ok(ChangeOutcome::Done(Answer::Outcome(Outcome::Done(output))))
}

/// Finds the outcome of a reboot. It waits until the machine answers.
pub(crate) async fn reboot(
    machine: &Arc<Machine>,
    leases: &Leases,
    timeout: Duration,
    prior: &Prior,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<ChangeOutcome, CallError> {
    let before = boot_id_of(prior);
    let boot_id = system::wait_for(machine, "", timeout, ctx).await?;
    lease::acquire(machine, leases, machine.privileged(), mark, ctx).await?;
    Ok(if before.is_empty() {
        ChangeOutcome::Unclear(format!(
            "nobody noted the boot id of {} before its reboot: look there whether it has rebooted",
            machine.name
        ))
    } else if before == boot_id {
        ChangeOutcome::NotDone
    } else {
        ChangeOutcome::Done(Answer::Outcome(Outcome::Done(system::rebooted(&boot_id))))
    })
}
