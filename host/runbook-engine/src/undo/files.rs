//! Undoes a change of a file, directory or link, unless somebody has changed that path since.

use runbook_model::call::{
    Answer, CallError, Command, FileKind, FilePrior, FileWant, FilesWrite, Prior, ReadOp, Target, WriteOp,
};
use runbook_model::undo::{self, ExpectedFile, FileStatus, attributes};

use super::change::{ChangeUndo, Obstacle, UndoError, UndoOutcome};
use crate::caller::Inspector;

impl ChangeUndo<'_> {
    /// Sends the inverses. The first restores the path, and the others remove the parents that the change created.
    pub(super) async fn undo_files(
        &self,
        inverses: Vec<FilesWrite>,
        expected: &ExpectedFile,
        prior: &Prior,
    ) -> Result<UndoOutcome, UndoError> {
        for (index, inverse) in inverses.into_iter().enumerate() {
            let manual = self.file_instructions(&inverse);
            if index == 0
                && let Some(outcome) = self.check_path(&inverse, expected, prior, &manual).await?
            {
                return Ok(outcome);
            }

            match self.broker.change(self.inverse_request(WriteOp::Files(inverse), String::new())).await {
                Ok(_) => {}
                // Somebody has put something else into a parent directory, so that stays.
                Err(CallError::Conflict(_)) if index > 0 => break,
                Err(error) => return Err(Obstacle::new(error, manual).into()),
            }
        }
        Ok(UndoOutcome::undone("what was there before is there again"))
    }

    /// Checks that the path is as the change left it. Returns an outcome if the inverse must not be sent.
    async fn check_path(
        &self,
        inverse: &FilesWrite,
        expected: &ExpectedFile,
        prior: &Prior,
        manual: &[String],
    ) -> Result<Option<UndoOutcome>, UndoError> {
        let stuck = |why: String| Obstacle::new(why, manual.to_vec());
        let now = self.inspect_files().prior(self.target(), &WriteOp::Files(inverse.clone())).await;
        let Prior::File(now) = now.map_err(|error| stuck(error.to_string()))? else {
            return Err(stuck("reading the file gave an unexpected answer".to_owned()).into());
        };

        let force = self.pass.scope.force;
        match self.file_status(expected, inverse, prior, &now).await.map_err(|error| stuck(error.to_string()))? {
            FileStatus::AsLeft => Ok(None),
            FileStatus::Restored => Ok(Some(UndoOutcome::undone("it was already as before"))),
            // Even with `--force`, a saved directory is never merged into another one.
            FileStatus::Other(conflict) if force && is_in_the_way(inverse, &now) => {
                Ok(Some(UndoOutcome::Left(conflict)))
            }
            FileStatus::Other(conflict) if force => Ok(self.record_override(conflict).await.map(|()| None)?),
            FileStatus::Other(conflict) => Err(stuck(conflict).into()),
        }
    }

    async fn file_status(
        &self,
        expected: &ExpectedFile,
        inverse: &FilesWrite,
        prior: &Prior,
        now: &FilePrior,
    ) -> Result<FileStatus, CallError> {
        let other = |what: &str| FileStatus::Other(format!("{} is not as it was left: {what}", inverse.path));
        Ok(match (undo::compare(expected, inverse, now), self.entry.change().map(|change| &change.op), prior) {
            (FileStatus::AsLeft, Some(WriteOp::Files(op)), Prior::File(prior)) => {
                self.changed_attribute(op, prior, now).await?.map_or(FileStatus::AsLeft, |what| other(&what))
            }
            // Only an earlier undo can have put the saved directory there.
            (FileStatus::Restored, ..)
                if is_in_the_way(inverse, now) && self.pass.last_inverse(self.entry).is_none() =>
            {
                other("it was removed, and another directory is there now")
            }
            (status, ..) => status,
        })
    }

    /// Names an owner, group or mode that somebody has set since the change. Further reads are only made if it seems
    /// so.
    async fn changed_attribute(
        &self,
        op: &FilesWrite,
        prior: &FilePrior,
        now: &FilePrior,
    ) -> Result<Option<String>, CallError> {
        let (Some(left), Some(stat)) = (attributes::left(op, prior), &now.stat) else { return Ok(None) };
        let (inspector, target) = (self.inspect_files(), self.target());

        if attributes::difference(&left, now).is_some() {
            // One side may be a user's name and the other its number. The prior of a write maps between the two.
            let wanted = FilesWrite { path: op.path.clone(), want: FileWant::Directory { attributes: left.clone() } };
            let named = match inspector.prior(target, &WriteOp::Files(wanted)).await? {
                Prior::File(named) => named,
                _ => now.clone(),
            };
            if let Some(difference) = attributes::difference(&left, &named) {
                return Ok(Some(difference));
            }
        }

        let command = attributes::ask_creator(&op.path, &left, stat);
        let Some(command) = command.filter(|_| !now.ids.contains_key(FilePrior::FIXED)) else { return Ok(None) };
        let command = Command { privileged: *target != Target::Controller, ..command };
        Ok(match inspector.read(target, &ReadOp::command(command)).await? {
            Answer::Outputs(outputs) => {
                outputs.first().and_then(|it| attributes::difference_from_creator(&left, stat, &it.stdout.lossy()))
            }
            _ => None,
        })
    }

    fn inspect_files(&self) -> Inspector<'_> {
        self.inspect().within(self.entry.jail.clone())
    }

    /// Tells the user how to carry out an inverse by hand.
    fn file_instructions(&self, inverse: &FilesWrite) -> Vec<String> {
        let (target, path, run, record) = (self.target(), &inverse.path, &self.pass.history.run, self.entry.record);
        vec![match inverse.want {
            FileWant::Absent | FileWant::AbsentIfEmpty => format!("on {target} remove {path}"),
            _ => format!("put {path} on {target} back as it was: `runbook show {run} --kept {record}` prints it"),
        }]
    }
}

/// True if a directory exists at the path to which the inverse would restore a saved one.
fn is_in_the_way(inverse: &FilesWrite, now: &FilePrior) -> bool {
    let is_directory = now.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::Directory);
    matches!(inverse.want, FileWant::Tree { .. }) && is_directory
}
