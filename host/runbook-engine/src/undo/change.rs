//! One change on its way back: a look whether the target still is as it was left, then what takes the change back, through the same road.

use std::path::Path;
use std::sync::Arc;

use runbook_model::call::{
    Answer, CallError, Change, Command, Effect, FileKind, FilePrior, FileWant, FilesWrite, KubeRead, KubeWrite,
    ObjectRef, Prior, ReadOp, Target, WriteOp,
};
use runbook_model::event::Event;
use runbook_model::history::StackEntry;
use runbook_model::undo::{self, ExpectedFile, FileStatus, attributes};
use runbook_model::undo_kube::{self, Conflict};
use runbook_traits::backend::CallContext;
use serde_json::Value;

use crate::broker::StepBroker;
use crate::change::{Passage, judged};
use crate::journal::JournalError;
use crate::quorum::cordoned_node;
use crate::undo::{Unwinding, was_deferred};

/// How often the undo of a change is tried while others write to its object.
const RACES: u32 = 20;

/// Why one change could not be taken back.
pub(crate) struct Obstacle {
    pub(crate) why: String,
    /// What to do by hand.
    pub(crate) manual: Vec<String>,
    /// It stands in the journal already.
    pub(crate) told: bool,
}

impl Obstacle {
    pub(crate) fn new(why: impl Into<String>, manual: Vec<String>) -> Self {
        Self { why: why.into(), manual, told: false }
    }
}

/// What became of one change.
pub(crate) enum Fate {
    /// How, and the notes for a person.
    TakenBack(String, Vec<String>),
    Left(String),
}

impl Fate {
    pub(super) fn taken_back(how: &str) -> Self {
        Self::TakenBack(how.to_owned(), Vec::new())
    }
}

/// One change on its way back.
pub(crate) struct Back<'a> {
    pub(crate) unwinding: &'a Unwinding<'a>,
    pub(crate) entry: &'a StackEntry,
    pub(crate) broker: &'a Arc<StepBroker>,
    pub(crate) summary: &'a str,
}

impl Back<'_> {
    pub(super) fn passage(&self, op: WriteOp, summary: String) -> Passage {
        Passage {
            call: self.broker.next_call(),
            target: self.entry.request.target.clone(),
            jail: self.jail(&op),
            change: Change { op, effect: Effect { summary, repeats: true, ..Effect::default() } },
            undoes: Some(self.entry.call),
        }
    }

    /// What the change was kept within. Directories that were made on the way there lie above it: each of them is its own bound.
    fn jail(&self, op: &WriteOp) -> Option<String> {
        let granted = self.entry.jail.as_deref()?;
        let above = match op {
            WriteOp::Files(op) if Path::new(granted).starts_with(&op.path) => op.path.as_str(),
            _ => granted,
        };
        Some(above.to_owned())
    }

    pub(crate) async fn files(
        &self,
        acts: Vec<FilesWrite>,
        left: &ExpectedFile,
        prior: &Prior,
    ) -> Result<Result<Option<Fate>, Obstacle>, JournalError> {
        let target = &self.entry.request.target;
        for (place, op) in acts.into_iter().enumerate() {
            let by_hand = match op.want {
                FileWant::Absent | FileWant::AbsentIfEmpty => format!("on {target} remove {}", op.path),
                _ => format!(
                    "put {} on {target} back as it was: `runbook show {} --kept {}` prints it",
                    op.path, self.unwinding.history.run, self.entry.record
                ),
            };
            let by_hand = vec![by_hand];
            if place == 0 {
                let context = self.broker.context(self.entry.jail.clone(), self.entry.call, None);
                let now = self.broker.world.prior(target, &WriteOp::Files(op.clone()), &context).await;
                let now = match now {
                    Ok(Prior::File(now)) => now,
                    Ok(_) => return Ok(Err(Obstacle::new("a look at a file gave something else", by_hand))),
                    Err(error) => return Ok(Err(Obstacle::new(error.to_string(), by_hand))),
                };
                let compared = match self.compare(left, &op, prior, &now).await {
                    Ok(compared) => compared,
                    Err(error) => return Ok(Err(Obstacle::new(error.to_string(), by_hand))),
                };
                match compared {
                    FileStatus::AsLeft => {}
                    // A saved directory is never merged into another one.
                    FileStatus::Other(conflict) if self.unwinding.scope.force && is_in_the_way(&op, &now) => {
                        return Ok(Ok(Some(Fate::Left(conflict))));
                    }
                    FileStatus::Back => return Ok(Ok(Some(Fate::taken_back("it was so already")))),
                    FileStatus::Other(conflict) if self.unwinding.scope.force => self.overridden(conflict).await?,
                    FileStatus::Other(conflict) => return Ok(Err(Obstacle::new(conflict, by_hand))),
                }
            }
            let passage = self.passage(WriteOp::Files(op), String::new());
            match self.broker.pass(passage).await {
                Ok(_) => {}
                // A directory above, in which something else lies by now: it is that one's now.
                Err(CallError::Conflict(_)) if place > 0 => break,
                Err(error) => return Ok(Err(Obstacle::new(error.to_string(), by_hand))),
            }
        }
        Ok(Ok(Some(Fate::taken_back("what was there before is there again"))))
    }

    async fn compare(
        &self,
        left: &ExpectedFile,
        undo: &FilesWrite,
        prior: &Prior,
        now: &FilePrior,
    ) -> Result<FileStatus, CallError> {
        let other = |what: &str| FileStatus::Other(format!("{} is not as it was left: {what}", undo.path));
        Ok(match (undo::compare(left, undo, now), self.entry.change().map(|change| &change.op), prior) {
            (FileStatus::AsLeft, Some(WriteOp::Files(op)), Prior::File(prior)) => {
                self.changed_attribute(op, prior, now).await?.map_or(FileStatus::AsLeft, |what| other(&what))
            }
            // Only an earlier undo can have put the saved directory there.
            (FileStatus::Back, ..) if is_in_the_way(undo, now) && self.unwinding.last_inverse(self.entry).is_none() => {
                other("it was removed, and another directory is there now")
            }
            (now, ..) => now,
        })
    }

    /// Names an owner, group or mode that somebody has set since the change. The target is only asked more if it looks like that.
    async fn changed_attribute(
        &self,
        op: &FilesWrite,
        prior: &FilePrior,
        now: &FilePrior,
    ) -> Result<Option<String>, CallError> {
        let (Some(left), Some(stat)) = (attributes::left(op, prior), &now.stat) else { return Ok(None) };
        let (world, target) = (&self.broker.world, &self.entry.request.target);
        let context = self.broker.context(self.entry.jail.clone(), self.entry.call, None);
        if attributes::difference(&left, now).is_some() {
            // It may only be a name in place of a number. The target tells that about wanted attributes.
            let wanted = FilesWrite { path: op.path.clone(), want: FileWant::Directory { attributes: left.clone() } };
            let named = match world.prior(target, &WriteOp::Files(wanted), &context).await? {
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
        Ok(match world.read(target, &ReadOp::command(command), &context).await? {
            Answer::Outputs(outputs) => {
                outputs.first().and_then(|said| attributes::difference_from_creator(&left, stat, &said.stdout.lossy()))
            }
            _ => None,
        })
    }

    /// What takes a change of a cluster back depends on the object as it is now.
    pub(crate) async fn kube(&self, change: &Change, prior: &Prior) -> Result<Option<Fate>, Obstacle> {
        let (target, summary) = (&self.entry.request.target, self.summary);
        let by_hand = || vec![format!("on the cluster {target}, take back by hand: {summary}")];
        let WriteOp::Kube(op) = &change.op else { return Ok(None) };
        let context = self.broker.context(None, self.entry.call, None);
        let failed = |error: CallError| Obstacle::new(error.to_string(), by_hand());
        let mut current = self.current(op, &context).await.map_err(failed)?;
        let mut tries = 1;
        let nothing = loop {
            let acts = match undo_kube::take_back(op, prior, current.as_ref()) {
                Ok(acts) => acts,
                Err(Conflict::Irreversible(consequence)) => {
                    return Ok(Some(Fate::Left(format!("it cannot be taken back: {consequence}"))));
                }
                Err(conflict) => return Err(Obstacle::new(conflict.to_string(), by_hand())),
            };
            if let [program @ KubeWrite::Exec { .. }] = acts.as_slice() {
                return self.command(WriteOp::Kube(program.clone()), None, None).await.map(Some);
            }
            // The uncordon at the end of a block stays: otherwise, an undo that stops halfway would leave the node cordoned.
            if acts.iter().any(|op| cordoned_node(op).is_some()) && was_deferred(self.unwinding.history, self.entry) {
                return Ok(Some(Fate::taken_back("the node goes on taking pods")));
            }
            let nothing = acts.is_empty();
            match self.pass_all(acts).await {
                Ok(()) => break nothing,
                // If somebody wrote to the object after it was read, its fields are compared again.
                Err(error @ CallError::Conflict(_)) if tries < RACES => {
                    let now = self.current(op, &context).await.map_err(failed)?;
                    if now == current {
                        return Err(failed(error));
                    }
                    (current, tries) = (now, tries + 1);
                }
                Err(error) => return Err(failed(error)),
            }
        };
        // Also where an earlier undo made it, and broke off.
        if let Some(read) = undo_kube::awaited(op, prior) {
            let seen = self.broker.world.read(target, &ReadOp::Kube(read), &context).await;
            seen.map_err(|error| Obstacle::new(error.to_string(), by_hand()))?;
        }
        let how = if nothing { "there was nothing left to take back" } else { "what was there before is there again" };
        Ok(Some(Fate::taken_back(how)))
    }

    async fn pass_all(&self, acts: Vec<KubeWrite>) -> Result<(), CallError> {
        for op in acts {
            let passage = self.passage(WriteOp::Kube(op), format!("take back: {}", self.summary));
            judged("the inverse", self.broker.pass(passage).await)?;
        }
        Ok(())
    }

    /// The object of a change as it is now, in the form that a prior of the change has it in.
    async fn current(&self, op: &KubeWrite, context: &CallContext) -> Result<Option<Value>, CallError> {
        match self.read_object(op, context).await {
            Err(CallError::NotFound(_)) => Ok(None),
            current => current,
        }
    }

    async fn read_object(&self, op: &KubeWrite, context: &CallContext) -> Result<Option<Value>, CallError> {
        let (world, target) = (&self.broker.world, &self.entry.request.target);
        // Not by a prior: the dry run in it may be refused for what became of the object since.
        let object = match op {
            KubeWrite::Apply { manifest, .. } => Some(ObjectRef::of(manifest).map_err(CallError::Invalid)?),
            KubeWrite::Patch { object, subresource: None, .. } => Some(object.clone()),
            _ => None,
        };
        if let Some(object) = object {
            return match world.read(target, &ReadOp::Kube(KubeRead::Get { object }), context).await? {
                Answer::Object(object) => Ok(object),
                _ => Err(CallError::Failed("a look at an object gave something else".to_owned())),
            };
        }
        match world.prior(target, &WriteOp::Kube(op.clone()), context).await? {
            Prior::Object { live, .. } => Ok(live),
            _ => Ok(None),
        }
    }

    pub(super) async fn overridden(&self, conflict: String) -> Result<(), JournalError> {
        let (instance, call) = (self.entry.instance.clone(), self.entry.call);
        self.unwinding.append(Event::Overridden { instance, call, conflict }).await
    }
}

/// True if a directory is there, where the undo would put a saved one.
fn is_in_the_way(undo: &FilesWrite, now: &FilePrior) -> bool {
    matches!(undo.want, FileWant::Tree { .. }) && now.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::Directory)
}
