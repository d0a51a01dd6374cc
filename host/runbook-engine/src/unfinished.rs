//! Finishes what an interrupted attempt left in the journal: changes in doubt, deferred changes, and locks on targets.
//!
//! None of this needs the plugin. The journal has the requests, and a broker is created from each entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runbook_model::call::{Answer, Call, CallError, Change, Level, Request, Target, Timing, WriteOp};
use runbook_model::event::{Event, Instance};
use runbook_model::history::{History, SentChange, StackEntry, StackEntryKind};

use crate::broker::{ChangeRequest, DeferredChange, StepBroker, expect_success};
use crate::caller::{CallCounter, Caller};
use crate::clock;
use crate::journal::JournalError;
use crate::replay::Doubt;
use crate::session::SessionContext;

/// The time that a target gets to hand over the lock of an earlier session.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(20);

/// Like [`finish_instance`], but reads the journal only if an earlier session has left something unfinished.
pub(crate) async fn finish_earlier_sessions(
    session: &Arc<SessionContext>,
    instance: &Instance,
) -> Result<(), CallError> {
    let state = &session.past().state;
    if !state.in_doubt().chain(state.deferred()).any(|(of, _)| of == instance) {
        return Ok(());
    }
    finish_instance(session, instance).await
}

/// Prepares an instance for a fresh attempt: resolves its changes in doubt, and makes those deferred to the step's end.
/// Changes that were deferred to the end of the block keep waiting.
///
/// # Errors
///
/// A change failed, or its outcome can't be found.
pub(crate) async fn finish_instance(session: &Arc<SessionContext>, instance: &Instance) -> Result<(), CallError> {
    let history = session.history().await?;
    let has_changed = history.in_effect(false).any(|entry| entry.instance == *instance);
    let counter = CallCounter::after(history.instance(instance), session.now_ms());

    for entry in history.stack.iter().rev().filter(|entry| entry.instance == *instance) {
        let Some(change) = entry.change() else { continue };
        let is_in_doubt = history.state.is_in_doubt(&entry.id());
        match &entry.kind {
            StackEntryKind::Change(sent) if is_in_doubt && !was_deferred(&history, entry) => {
                resolve(&StepBroker::for_entry(session, entry, &counter), entry, change, sent).await?;
            }
            StackEntryKind::Deferred if history.state.is_deferred(&entry.id()) => match change.effect.timing {
                Timing::BlockEnd => {}
                Timing::StepEndIfChanged if !has_changed && !is_in_doubt => {
                    StepBroker::for_entry(session, entry, &counter).lapse(entry.call).await?;
                }
                Timing::StepEnd | Timing::StepEndIfChanged | Timing::Now => {
                    run_deferred(session, &history, entry, &counter).await?;
                }
            },
            StackEntryKind::Change(_) | StackEntryKind::Deferred => {}
        }
    }
    Ok(())
}

/// Waits for the commands that earlier sessions have left running, and then makes all deferred changes, newest first.
/// Each is tried, and a failure is logged. Returns false, with none made, if a command outlasts the wait.
pub(crate) async fn clean_up(session: &Arc<SessionContext>) -> Result<bool, JournalError> {
    let history = session.history().await?;
    let sent = history.stack.iter().filter(|entry| history.state.is_in_doubt(&entry.id()));
    // If a call has two intents, the first one wasn't carried out.
    let in_doubt = BTreeMap::from_iter(sent.filter(|it| !was_deferred(&history, it)).map(|it| (it.id(), it)));
    for entry in Vec::from_iter(in_doubt.into_values().chain(history.pending_deferred())) {
        let Some(change) = entry.change().filter(|_| !session.is_cancelled()) else { continue };
        let counter = CallCounter::after(history.instance(&entry.instance), session.now_ms());
        let result = match entry.sent() {
            Some(sent) => {
                resolve(&StepBroker::for_entry(session, entry, &counter), entry, change, sent).await.map(drop)
            }
            None => run_deferred(session, &history, entry, &counter).await,
        };
        if let Err(error) = result {
            let (instance, message) = (entry.instance.clone(), format!("{}: {error}", change.effect.summary));
            session.journal().append(Event::Log { instance, level: Level::Warn, message }, false).await?;
            // A database that starts under a running copy would tear it.
            if entry.sent().is_some() && matches!(error, CallError::TimedOut(_)) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Finds out whether a recorded change in doubt has happened. See [`StepBroker::resolve`].
pub(crate) async fn resolve(
    broker: &StepBroker,
    entry: &StackEntry,
    change: &Change,
    sent: &SentChange,
) -> Result<Option<Answer>, CallError> {
    let doubt = Doubt::of(entry, sent, broker.caller().session().vault());
    broker.resolve(&request_of(entry, change, sent.undoes), doubt).await
}

/// Makes a recorded deferred change. If it was sent before, this first finds out whether it has happened.
///
/// # Errors
///
/// The change failed, or its outcome can't be found.
pub(crate) async fn run_deferred(
    session: &Arc<SessionContext>,
    history: &History,
    entry: &StackEntry,
    counter: &Arc<CallCounter>,
) -> Result<(), CallError> {
    let Some(change) = entry.change() else { return Ok(()) };
    let broker = StepBroker::for_entry(session, entry, counter);

    let doubt = history.stack.iter().rev().find_map(|other| {
        let sent = other.sent().filter(|_| other.id() == entry.id() && history.state.is_in_doubt(&entry.id()))?;
        Some(Doubt::of(other, sent, session.vault()))
    });
    if let Some(doubt) = doubt
        && let Some(answer) = broker.resolve(&request_of(entry, change, None), doubt).await?
    {
        return expect_success(&change.effect.summary, Ok(answer));
    }
    broker.run_deferred(original_deferred(session, entry, change)).await
}

/// Returns a recorded deferred change as the plugin asked for it, including any part that the journal hides.
pub(crate) fn original_deferred(session: &SessionContext, entry: &StackEntry, change: &Change) -> DeferredChange {
    let original: Option<Request> = entry.kept.as_ref().and_then(|kept| session.vault().load(kept).ok());
    let change = match original.map(|request| request.call) {
        Some(Call::Change(original)) => original,
        _ => change.clone(),
    };
    DeferredChange { call: entry.call, target: entry.request.target.clone(), change }
}

/// True if a change was deferred before it was made.
pub(crate) fn was_deferred(history: &History, entry: &StackEntry) -> bool {
    history.stack.iter().any(|other| matches!(other.kind, StackEntryKind::Deferred) && other.id() == entry.id())
}

/// Takes over the targets that earlier sessions changed, so that closing the backend removes their locks and notes.
///
/// This does nothing while a change is in doubt. A target that doesn't answer keeps its lock and notes.
///
/// # Errors
///
/// The journal can't be read.
pub(crate) async fn adopt_targets(session: &Arc<SessionContext>) -> Result<(), JournalError> {
    if session.number() == 1 || session.is_cancelled() {
        return Ok(());
    }
    let history = session.history().await?;
    if history.state.in_doubt().next().is_some() {
        return Ok(());
    }

    let mut targets: BTreeMap<&Target, Vec<(&StackEntry, &WriteOp)>> = BTreeMap::new();
    for entry in history.stack.iter().filter(|entry| entry.record <= session.past().records) {
        if let (Some(change), Some(_)) = (entry.change(), entry.sent()) {
            targets.entry(&entry.request.target).or_default().push((entry, &change.op));
        }
    }

    let adoptions = targets.into_iter().map(|(target, changes)| async move {
        for (entry, op) in changes {
            let caller = Caller::for_engine(session, &entry.instance);
            let mut context = caller.write_context(entry.call, None, entry.record);
            context.deadline = clock::now() + ADOPT_TIMEOUT;
            // A target that fails once isn't asked again for its other changes.
            if caller.adopt(target, op, &context).await.is_err() {
                return;
            }
        }
    });
    futures::future::join_all(adoptions).await;
    Ok(())
}

fn request_of(entry: &StackEntry, change: &Change, undoes: Option<u32>) -> ChangeRequest {
    let target = entry.request.target.clone();
    ChangeRequest { call: entry.call, target, change: change.clone(), jail: entry.jail.clone(), undoes }
}
