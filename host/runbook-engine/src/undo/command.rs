//! Undoes a change with a command: compares the state with the one that the change left, runs the command, and checks
//! that the earlier state is back.

use std::time::Duration;

use runbook_model::call::{CallError, Command, KubeWrite, Response, SshWrite, UndoCheck, WriteOp};
use runbook_model::history::StackEntry;
use runbook_model::undo::{self, StateComparison, StateDigests};

use super::change::{ChangeUndo, Obstacle, UndoOutcome};
use crate::broker::{StateDigest, expect_success};

/// The most reads of the state after an undo command, and the pause between them.
const MAX_READS: u32 = 4;
const BETWEEN_READS: Duration = Duration::from_secs(1);

/// Nobody would type a longer command, and it would push the cause off the screen.
const MAX_SHOWN_BYTES: usize = 2000;

const FORCE: &str = "`runbook undo --force`";

impl ChangeUndo<'_> {
    /// Runs an undo command. See [`undo::Inverse::Command`] for `only_if` and `unless_undone`.
    pub(super) async fn undo_command(
        &self,
        mut op: WriteOp,
        only_if: Option<Command>,
        unless_undone: Option<Command>,
    ) -> Result<UndoOutcome, Obstacle> {
        let manual = vec![self.by_hand(&op)];
        let failed = |error: CallError| Obstacle::new(error, manual.clone());
        let now = self.read().await.map_err(failed)?;
        let is_back = now.as_ref().is_some_and(|now| self.states().is_back(&now.hash));

        // A command that failed halfway is undone like any other.
        let is_half_done = self.check().is_some_and(|check| check.overwrites)
            && self.states().after.is_some()
            && !self.states().are_same();
        if let Some(command) = unless_undone.filter(|_| !is_half_done)
            && !self.holds(command).await.map_err(failed)?
        {
            let left = now.is_some() && !is_back;
            if left && self.states().before.is_some() && !self.is_redo() && !self.pass.scope.force {
                let why = format!("`{}` failed halfway, and the earlier state isn't back", self.summary());
                let advice = format!("finish it with a new run, or repair it by hand; {FORCE} accepts it as it is");
                return Err(Obstacle::new(why, vec![advice]));
            }
            let note = left.then(|| format!("it had failed, and may have left something behind: {}", self.summary()));
            return Ok(UndoOutcome::Undone {
                how: "it had failed, and there is nothing to undo".to_owned(),
                notes: Vec::from_iter(note),
            });
        }

        if let Some(command) = only_if {
            let words = command.argv.join(" ");
            match self.holds(command).await.map_err(failed)? {
                true => {}
                false if is_back => return Ok(UndoOutcome::undone("it was already as before")),
                false => {
                    let why = format!("`{words}` does not say that there is something to undo");
                    return Err(Obstacle::new(why, manual));
                }
            }
        }

        if let (Some(check), Some(now)) = (self.check(), &now)
            // A redo runs the original command again, which may overwrite something even if its undo didn't.
            && (check.overwrites || (self.is_redo() && self.states().after.is_some()))
        {
            match self.states().since(&now.hash) {
                StateComparison::AsLeft => {}
                StateComparison::Restored => return Ok(UndoOutcome::undone("it was already as before")),
                since @ (StateComparison::Changed | StateComparison::Unknown) => {
                    self.make_safe(check, since, &mut op).await?
                }
            }
        }

        let mut request = self.inverse_request(op, format!("undo: {}", self.summary()));
        request.change.effect.undo_check = self.check().cloned().map(Box::new);
        let call = request.call;
        if let Some(now) = now {
            self.broker.record_state(call, false, now.hash).await.map_err(failed)?;
        }
        let response = self.broker.change(request).await;
        let mut notes = undo::notes(&response);
        if let Err(error) = expect_success("the inverse", response.clone()) {
            // Somebody has undone it already, and the command objects to that.
            let was_needless = is_back && response.is_ok() && self.is_back().await;
            if !was_needless {
                return Err(failed(error));
            }
            notes.push(format!("the earlier state is back, although the undo command failed: {error}"));
        }
        let now = self.read_settled().await.map_err(failed)?;
        if let Some(now) = &now {
            self.broker.record_state(call, true, now.hash.clone()).await.map_err(failed)?;
        }
        self.conclude(now, notes, manual).await
    }

    /// Checks what the command of an earlier undo has done. It isn't run again.
    pub(super) async fn check_earlier_command(
        &self,
        inverse: &StackEntry,
        response: &Response,
    ) -> Result<UndoOutcome, Obstacle> {
        let manual: Vec<String> = inverse.change().map(|change| self.by_hand(&change.op)).into_iter().collect();
        let recorded = self.pass.history.states.get(&inverse.id()).and_then(|states| states.after.clone());
        let now = match recorded.filter(|hash| self.states().is_back(hash)) {
            Some(hash) => Some(StateDigest { hash, has_run: true }),
            None => self.read().await.map_err(|error| Obstacle::new(error, manual.clone()))?,
        };
        self.conclude(now, undo::notes(response), manual).await
    }

    /// Handles a state that somebody else may have written: stops, moves it aside, or overwrites it with `--force`.
    async fn make_safe(&self, check: &UndoCheck, since: StateComparison, op: &mut WriteOp) -> Result<(), Obstacle> {
        let (summary, target, force) = (self.summary(), self.target(), self.pass.scope.force);
        let aside = check.aside.as_ref().filter(|_| !self.is_redo());
        if let (Some(aside), WriteOp::Ssh(SshWrite::Run { pipeline, .. })) = (aside, &mut *op)
            && (force || since == StateComparison::Unknown)
        {
            *pipeline = vec![aside.clone()];
            return Ok(());
        }
        let conflict = match since {
            StateComparison::Unknown => format!(
                "the run was interrupted before it could record the result of `{summary}` on {target}, so somebody may \
                 have changed it since"
            ),
            _ => format!("the result of `{summary}` on {target} is not as it was left: somebody has changed it since"),
        };
        if force {
            return self.record_override(conflict).await.map_err(|error| Obstacle::new(error, Vec::new()));
        }
        let forced = if aside.is_some() { "moves it aside" } else { "overwrites it" };
        Err(Obstacle::new(conflict, vec![format!("on {target}, save what you want to keep; {FORCE} {forced}")]))
    }

    /// Decides the outcome from the state after the undo command.
    async fn conclude(
        &self,
        now: Option<StateDigest>,
        mut notes: Vec<String>,
        mut manual: Vec<String>,
    ) -> Result<UndoOutcome, Obstacle> {
        let summary = self.summary();
        let lost = self.check().and_then(|check| check.loses.as_ref()).filter(|_| !self.is_redo());
        notes.extend(lost.map(|lost| format!("not brought back: {lost}")));
        let states = self.states();
        let how = match now {
            Some(now) if !states.is_back(&now.hash) => {
                let why = format!("the undo of `{summary}` ran, but the earlier state isn't back");
                // A command that runs again may well make something else, such as another key.
                if !self.is_redo() && !self.pass.scope.force {
                    manual.extend(notes);
                    manual.push(format!("{FORCE} accepts it as it is"));
                    return Err(Obstacle::new(why, manual));
                }
                notes.push(why);
                "its inverse was carried out"
            }
            Some(now) if now.has_run && !states.are_same() => {
                "its inverse was carried out, and the earlier state is back"
            }
            Some(_) | None => {
                let doubt = if self.still_looks_done().await { ", and it still looks done" } else { "" };
                notes.push(format!("ran, not checked: the undo of `{summary}`{doubt}"));
                "its inverse was carried out"
            }
        };
        Ok(UndoOutcome::Undone { how: how.to_owned(), notes })
    }

    fn check(&self) -> Option<&UndoCheck> {
        self.entry.change()?.effect.undo_check.as_deref().filter(|_| self.states().before.is_some())
    }

    fn states(&self) -> &StateDigests {
        const NONE: &StateDigests = &StateDigests { before: None, after: None };
        self.pass.history.states.get(&self.entry.id()).unwrap_or(NONE)
    }

    /// Reads the state, if the change has a check.
    async fn read(&self) -> Result<Option<StateDigest>, CallError> {
        let Some(check) = self.check() else { return Ok(None) };
        self.broker.read_state(self.target(), check, self.inspect()).await.map(Some)
    }

    /// Reads the state after an undo command. A cluster or a device may need a moment to show what the command has
    /// done.
    async fn read_settled(&self) -> Result<Option<StateDigest>, CallError> {
        for _ in 1..MAX_READS {
            match self.read().await {
                Ok(Some(now)) if !self.states().is_back(&now.hash) => tokio::time::sleep(BETWEEN_READS).await,
                now => return now,
            }
        }
        self.read().await
    }

    async fn is_back(&self) -> bool {
        matches!(self.read().await, Ok(Some(now)) if now.has_run && self.states().is_back(&now.hash))
    }

    /// True if the `done_when` of the change holds after its undo.
    async fn still_looks_done(&self) -> bool {
        match self.entry.change().map(|change| &change.op) {
            Some(WriteOp::Ssh(SshWrite::Run { done_when: Some(command), .. })) => {
                self.holds(command.as_ref().clone()).await == Ok(true)
            }
            _ => false,
        }
    }

    /// True if a command that changes nothing ends with exit code 0.
    async fn holds(&self, command: Command) -> Result<bool, CallError> {
        Ok(self.inspect().command(self.target(), command).await?.exit.success())
    }

    /// Tells the user how to run the undo command by hand.
    fn by_hand(&self, op: &WriteOp) -> String {
        let target = self.target();
        match op {
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
                let words: Vec<String> = pipeline.iter().map(|command| command.argv.join(" ")).collect();
                if words.concat().len() > MAX_SHOWN_BYTES {
                    return format!("correct that on {target}, and undo again");
                }
                let root = if pipeline.iter().any(|command| command.privileged) { "as root " } else { "" };
                format!("on {target} {root}run: {}", words.join(" | "))
            }
            WriteOp::Kube(KubeWrite::Exec { pod, argv, .. }) => format!("in {pod} of {target} run: {}", argv.join(" ")),
            WriteOp::Ssh(_) | WriteOp::Kube(_) | WriteOp::Files(_) => format!("look at {target}"),
        }
    }
}
