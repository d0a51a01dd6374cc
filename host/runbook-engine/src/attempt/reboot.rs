//! Starts an interrupted attempt anew if one of its hosts has rebooted, and the action asks for that.
//!
//! What the attempt has read is then outdated: services have stopped, and a command may have been cut off. So the
//! attempt counts as failed, and the next one finds the host as it is.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::{CallError, Prior, SshWrite, Target, WriteOp};
use runbook_model::event::Event;
use runbook_model::history::StackEntry;

use super::{AttemptState, Task};
use crate::broker::StepBroker;
use crate::caller::Caller;
use crate::unfinished;

impl Task<'_> {
    /// Ends the attempt that would be replayed, if it has run commands on a host before that rebooted.
    pub(super) async fn restart_after_reboot(&self, state: &mut AttemptState) -> Result<(), CallError> {
        let Some(replay) = state.replay.as_ref().filter(|_| self.action.restarts_after_reboot) else { return Ok(()) };
        let (history, calls_before) = (self.session.history().await?, replay.calls_before());
        let is_own = |it: &&StackEntry| it.instance == self.instance && it.call > calls_before && boot_id(it).is_some();
        let commands = Vec::from_iter(history.stack.iter().filter(is_own));

        let mut rebooted = BTreeSet::new();
        for (target, first) in BTreeMap::from_iter(commands.iter().rev().map(|it| (&it.request.target, *it))) {
            if self.has_rebooted_since(target, first).await? {
                rebooted.insert(target);
            }
        }
        let Some(target) = rebooted.first() else { return Ok(()) };

        for entry in BTreeMap::from_iter(commands.iter().map(|it| (it.call, *it))).into_values() {
            let is_cut_off = rebooted.contains(&entry.request.target) && history.state.is_in_doubt(&entry.id());
            if let Some(change) = entry.change().filter(|_| is_cut_off && !unfinished::was_deferred(&history, entry)) {
                StepBroker::for_entry(self.session, entry, &state.counter).record_cut_off(entry.call, change).await?;
            }
        }
        let why = format!("{target} has rebooted");
        self.record(Event::Diverged { instance: self.instance.clone(), call: 0, why }).await?;
        (state.replay, state.needs_start, state.has_unfinished, state.has_changed) = (None, true, true, true);
        Ok(())
    }

    async fn has_rebooted_since(&self, target: &Target, entry: &StackEntry) -> Result<bool, CallError> {
        let Some(WriteOp::Ssh(SshWrite::Run { pipeline, undo, .. })) = entry.change().map(|it| it.op.clone()) else {
            return Ok(false);
        };
        let caller = Caller::for_engine(self.session, &self.instance);
        let inspector = caller.inspect(0).without_origin().cancelled_by(self.session.cancel().clone());
        let now = inspector.prior(target, &WriteOp::Ssh(SshWrite::Run { pipeline, undo, done_when: None })).await?;
        Ok(matches!(&now, Prior::Process { boot_id: now, .. } if Some(now.as_str()) != boot_id(entry)))
    }
}

/// Returns the boot id that a host had before a command.
fn boot_id(entry: &StackEntry) -> Option<&str> {
    let Prior::Process { boot_id, .. } = &entry.sent()?.prior else { return None };
    Some(boot_id.as_str()).filter(|id| !id.is_empty())
}
