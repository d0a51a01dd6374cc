//! Undoes one change: finds out what it did, computes its inverse, and sends that through the broker like any change.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use runbook_model::call::{Answer, Change, Effect, KubeWrite, ObjectRef, Prior, Response, Target, WriteOp};
use runbook_model::event::Event;
use runbook_model::grant::holds_data;
use runbook_model::history::{SentChange, StackEntry};
use runbook_model::state::is_done;
use runbook_model::undo::{self, Inverse};

use super::UndoPass;
use crate::broker::{ChangeRequest, StepBroker, is_process, secret_in_name};
use crate::caller::{CallCounter, Inspector};
use crate::journal::JournalError;
use crate::unfinished::{self, was_deferred};

/// The reason why a change can't be undone without the user.
pub(super) struct Obstacle {
    pub(super) why: String,
    /// Instructions for the user.
    pub(super) manual: Vec<String>,
    /// True if the broker has recorded it already.
    pub(super) is_recorded: bool,
}

impl Obstacle {
    pub(super) fn new(why: impl Display, manual: Vec<String>) -> Self {
        Self { why: why.to_string(), manual, is_recorded: false }
    }
}

/// The reason why an undo stops.
pub(super) enum UndoError {
    Stuck(Obstacle),
    Journal(JournalError),
}

impl From<Obstacle> for UndoError {
    fn from(obstacle: Obstacle) -> Self {
        Self::Stuck(obstacle)
    }
}

impl From<JournalError> for UndoError {
    fn from(error: JournalError) -> Self {
        Self::Journal(error)
    }
}

/// The outcome of undoing one change.
pub(super) enum UndoOutcome {
    /// The change is no longer in effect. `notes` are warnings for the user.
    Undone { how: String, notes: Vec<String> },
    /// The change stays in effect, for this reason.
    Left(String),
    /// The change was in doubt, and turns out not to have happened.
    NeverMade,
}

impl UndoOutcome {
    pub(super) fn undone(how: &str) -> Self {
        Self::Undone { how: how.to_owned(), notes: Vec::new() }
    }

    pub(super) fn irreversible(consequence: &str) -> Self {
        Self::Left(format!("it cannot be undone: {consequence}"))
    }
}

/// An inverse that an earlier undo has sent.
pub(super) struct EarlierInverse<'a> {
    pub(super) entry: &'a StackEntry,
    change: &'a Change,
    sent: &'a SentChange,
}

impl<'a> UndoPass<'a> {
    /// Returns the last inverse that an earlier undo sent for a change.
    pub(super) fn last_inverse(&self, of: &StackEntry) -> Option<EarlierInverse<'a>> {
        self.history.stack.iter().rev().find_map(|entry| {
            let sent = entry.sent().filter(|sent| sent.undoes == Some(of.call) && entry.instance == of.instance)?;
            Some(EarlierInverse { entry, change: entry.change()?, sent })
        })
    }

    /// Returns the answer to an earlier inverse, if it was carried out.
    pub(super) async fn answer_of(
        &self,
        inverse: &EarlierInverse<'_>,
        counter: &Arc<CallCounter>,
    ) -> Result<Option<Response>, Obstacle> {
        let response = match &inverse.sent.response {
            Some(response) => Some(response.clone()),
            None => {
                let broker = StepBroker::for_entry(self.session, inverse.entry, counter);
                resolve(&broker, inverse.entry, inverse.change, inverse.sent).await?.map(Ok)
            }
        };
        Ok(response.filter(is_done))
    }
}

/// The undo of one change.
pub(super) struct ChangeUndo<'a> {
    pub(super) pass: &'a UndoPass<'a>,
    pub(super) entry: &'a StackEntry,
    pub(super) broker: Arc<StepBroker>,
    sent: &'a SentChange,
    counter: &'a Arc<CallCounter>,
}

impl<'a> ChangeUndo<'a> {
    pub(super) fn new(
        pass: &'a UndoPass<'a>,
        entry: &'a StackEntry,
        sent: &'a SentChange,
        counter: &'a Arc<CallCounter>,
    ) -> Self {
        Self { pass, entry, broker: StepBroker::for_entry(pass.session, entry, counter), sent, counter }
    }

    pub(super) async fn run(&self) -> Result<UndoOutcome, UndoError> {
        let (entry, sent) = (self.entry, self.sent);
        if (self.pass.scope.spares)(&entry.instance) {
            return Ok(self.spare().await);
        }
        if let Some(object) = self.replaced_object().filter(|_| !self.pass.scope.redo) {
            return Ok(UndoOutcome::Left(format!(
                "{object} was deleted and made anew, and the one that was deleted cannot come back: what belongs to it \
                 stays"
            )));
        }

        let Some(change) = entry.change() else { return Ok(UndoOutcome::NeverMade) };
        // Nothing exists under the recorded name, which would look as if the change was undone already.
        if let Some(secret) = secret_in_name(&change.op) {
            let why = format!("the secret `{secret}` is part of its name, so the journal doesn't have that name");
            return Err(Obstacle::new(why, vec![format!("undo this by hand: {}", self.summary())]).into());
        }
        let response = match &sent.response {
            Some(response) => response.clone(),
            None => match resolve(&self.broker, entry, change, sent).await? {
                Some(answer) => Ok(answer),
                None => return Ok(UndoOutcome::NeverMade),
            },
        };
        let prior = self.prior()?;

        self.resolve_earlier_inverses().await?;
        if let Some((inverse, response)) = self.earlier_undo_command().await? {
            return Ok(self.check_earlier_command(inverse, &response).await?);
        }

        match undo::inverse(self.target(), change, &prior, &response) {
            Inverse::Nothing(why) => Ok(UndoOutcome::Left(why)),
            Inverse::Irreversible(consequence) => Ok(UndoOutcome::irreversible(&consequence)),
            Inverse::ByHand(instructions) => {
                let instructions = match self.target() {
                    Target::Machine(name) => format!("on {name}: {instructions}"),
                    Target::Controller | Target::Cluster(_) | Target::Run => instructions,
                };
                Err(Obstacle::new("only a person can undo this", vec![instructions]).into())
            }
            Inverse::Files { writes: acts, left } => self.undo_files(acts, &left, &prior).await,
            Inverse::Command { op, only_if, unless_undone } => {
                Ok(self.undo_command(WriteOp::Ssh(op), only_if, unless_undone).await?)
            }
            Inverse::Kube => Ok(self.undo_kube(change, &prior).await?),
        }
    }

    pub(super) fn target(&self) -> &'a Target {
        &self.entry.request.target
    }

    /// The description of the change that is undone.
    pub(super) fn summary(&self) -> &'a str {
        &self.sent.diff.summary
    }

    /// True if the change that is undone was itself part of an undo.
    pub(super) fn is_redo(&self) -> bool {
        self.sent.is_undo
    }

    pub(super) fn inspect(&self) -> Inspector<'_> {
        self.broker.caller().inspect(self.entry.call)
    }

    /// Builds the request for an inverse.
    pub(super) fn inverse_request(&self, op: WriteOp, summary: String) -> ChangeRequest {
        ChangeRequest {
            call: self.counter.next(),
            target: self.target().clone(),
            jail: self.jail(&op),
            change: Change { op, effect: Effect { summary, repeats: true, ..Effect::default() } },
            undoes: Some(self.entry.call),
        }
    }

    /// Records that `--force` overrides a conflict.
    pub(super) async fn record_override(&self, conflict: String) -> Result<(), JournalError> {
        let (instance, call) = (self.entry.instance.clone(), self.entry.call);
        self.pass.record(Event::Overridden { instance, call, conflict }).await
    }

    /// Returns the path that an inverse must stay within. That is the granted path of the change, except for the parent
    /// directories that the change created above it: the removal of each is confined to that directory.
    fn jail(&self, op: &WriteOp) -> Option<String> {
        let granted = self.entry.jail.as_deref()?;
        match op {
            WriteOp::Files(op) if Path::new(granted).starts_with(&op.path) => Some(op.path.clone()),
            _ => Some(granted.to_owned()),
        }
    }

    /// Returns the state before the change, with its decrypted contents.
    fn prior(&self) -> Result<Prior, Obstacle> {
        let Some(encrypted) = &self.entry.kept else { return Ok(self.sent.prior.clone()) };
        self.pass.session.vault().load(encrypted).map_err(|error| {
            let manual = vec![format!("look at what was changed: {}", self.summary())];
            Obstacle::new(format!("what was there before cannot be read: {error}"), manual)
        })
    }

    /// Leaves a change with `undo = "none"` in effect. If it's in doubt, this tries to resolve it, because otherwise it
    /// would keep its target locked forever.
    async fn spare(&self) -> UndoOutcome {
        if let Some(change) = self.entry.change().filter(|_| self.sent.response.is_none())
            && let Ok(None) = unfinished::resolve(&self.broker, self.entry, change, self.sent).await
        {
            return UndoOutcome::NeverMade;
        }
        UndoOutcome::Left("its step says `undo = \"none\"`".to_owned())
    }

    /// Returns an object with data, such as a PVC, that the instance has deleted and then created again.
    ///
    /// The deletion can't be undone. Undoing the rest would leave neither the old object nor the new one.
    fn replaced_object(&self) -> Option<ObjectRef> {
        let history = self.pass.history;
        let mut in_effect = history.stack.iter().filter(|entry| {
            entry.instance == self.entry.instance
                && entry.sent().is_some_and(|sent| !sent.is_undo)
                && history.state.is_in_effect(&entry.id())
        });

        let (mut created, mut deleted): (Vec<ObjectRef>, Vec<ObjectRef>) = Default::default();
        let has = |objects: &[ObjectRef], object: &ObjectRef| objects.iter().any(|other| is_same(other, object));
        in_effect.find_map(|entry| match &entry.change()?.op {
            WriteOp::Kube(KubeWrite::Delete { object, .. }) if holds_data(&object.kind) && !has(&created, object) => {
                deleted.push(object.clone());
                None
            }
            WriteOp::Kube(KubeWrite::Apply { manifest, .. }) => {
                let object = ObjectRef::of(manifest).ok()?;
                created.push(object.clone());
                has(&deleted, &object).then_some(object)
            }
            WriteOp::Kube(_) | WriteOp::Ssh(_) | WriteOp::Files(_) => None,
        })
    }

    /// Resolves the inverses on files and objects that an interrupted undo left in doubt, so that they don't stay so.
    /// The state of the target then shows whether anything is left to undo.
    async fn resolve_earlier_inverses(&self) -> Result<(), Obstacle> {
        let history = self.pass.history;
        for inverse in history.stack.iter().filter(|other| other.instance == self.entry.instance) {
            let (Some(change), Some(sent)) = (inverse.change(), inverse.sent()) else { continue };
            let is_meant = sent.undoes == Some(self.entry.call) && !is_process(&change.op);
            if !is_meant || !history.state.is_in_doubt(&inverse.id()) {
                continue;
            }

            let broker = StepBroker::for_entry(self.pass.session, inverse, self.counter);
            if let Err(obstacle) = resolve(&broker, inverse, change, sent).await
                && !self.pass.scope.force
            {
                return Err(obstacle);
            }
        }
        Ok(())
    }

    /// Returns the undo command that an interrupted undo has already run, with its answer. It must not run twice.
    async fn earlier_undo_command(&self) -> Result<Option<(&'a StackEntry, Response)>, Obstacle> {
        // A deferred change runs once more when its step is undone. That looks like an inverse, but isn't one.
        if was_deferred(self.pass.history, self.entry) {
            return Ok(None);
        }
        let Some(inverse) = self.pass.last_inverse(self.entry).filter(|it| is_process(&it.change.op)) else {
            return Ok(None);
        };
        Ok(self.pass.answer_of(&inverse, self.counter).await?.map(|response| (inverse.entry, response)))
    }
}

/// Finds out whether a change in doubt has happened. If that is unclear, the undo is stuck.
async fn resolve(
    broker: &StepBroker,
    entry: &StackEntry,
    change: &Change,
    sent: &SentChange,
) -> Result<Option<Answer>, Obstacle> {
    let resolved = unfinished::resolve(broker, entry, change, sent).await;
    resolved
        .map_err(|error| Obstacle { is_recorded: broker.result().stuck.is_some(), ..Obstacle::new(error, Vec::new()) })
}

/// True if two references name one object, in whatever API version.
fn is_same(one: &ObjectRef, other: &ObjectRef) -> bool {
    (&one.kind.group, &one.kind.kind, &one.namespace, &one.name)
        == (&other.kind.group, &other.kind.kind, &other.namespace, &other.name)
}
