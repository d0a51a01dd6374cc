//! The quorums of a run, and what the run knows of their members. `broker/quorum_check.rs` enforces them.

mod members;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use runbook_language::plan::{Quorum, Runbook};
use runbook_model::call::{Change, Target};
use tokio::sync::OwnedMutexGuard;

use crate::sync::lock;

pub(crate) use members::{Impact, cordoned_node, services};

/// The quorums of a runbook and of all that it includes.
#[derive(Default)]
pub(crate) struct Quorums(Mutex<Vec<Arc<QuorumState>>>);

/// One quorum during a run.
pub(crate) struct QuorumState {
    pub(crate) quorum: Quorum,
    /// Held by the one step that may take members down.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// In a plan: the members that earlier steps would leave stopped.
    stopped: Mutex<BTreeSet<String>>,
    /// The members that this run has seen healthy and hasn't taken down since. If one of them fails the health check,
    /// it may only be waiting for an election that the run has caused.
    seen_healthy: Mutex<BTreeSet<String>>,
}

impl Quorums {
    /// Adds the quorums of a runbook and of all that it includes.
    pub(crate) fn load(&self, runbook: &Runbook) {
        let mut known = lock(&self.0);
        for quorum in runbook.with_includes().into_iter().flat_map(|runbook| &runbook.quorums) {
            if !known.iter().any(|state| state.quorum == *quorum) {
                let (turn, stopped, seen_healthy) = Default::default();
                known.push(Arc::new(QuorumState { quorum: quorum.clone(), turn, stopped, seen_healthy }));
            }
        }
    }

    /// Returns the quorums that a change affects, each with the member and the impact on it.
    pub(crate) fn affected_by(&self, target: &Target, change: &Change) -> Vec<(Arc<QuorumState>, String, Impact)> {
        let affected = |state: &Arc<QuorumState>| {
            let (member, impact) = members::impact(&state.quorum, target, change)?;
            Some((Arc::clone(state), member, impact))
        };
        lock(&self.0).iter().filter_map(affected).collect()
    }

    /// Returns the quorums that a host is a member of, always in the same order.
    pub(crate) fn of_member(&self, host: &str) -> Vec<Arc<QuorumState>> {
        let known = lock(&self.0);
        known.iter().filter(|state| state.quorum.hosts.iter().any(|member| member == host)).cloned().collect()
    }
}

impl QuorumState {
    /// Waits until no other step may take members down.
    pub(crate) async fn wait_for_turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    pub(crate) fn is_planned_stopped(&self, member: &str) -> bool {
        lock(&self.stopped).contains(member)
    }

    pub(crate) fn set_planned_stopped(&self, member: &str, is_stopped: bool) {
        set(&self.stopped, member, is_stopped);
    }

    pub(crate) fn was_seen_healthy(&self, member: &str) -> bool {
        lock(&self.seen_healthy).contains(member)
    }

    pub(crate) fn was_any_seen_healthy(&self) -> bool {
        !lock(&self.seen_healthy).is_empty()
    }

    pub(crate) fn set_seen_healthy(&self, member: &str, is_healthy: bool) {
        set(&self.seen_healthy, member, is_healthy);
    }
}

fn set(members: &Mutex<BTreeSet<String>>, member: &str, is_in: bool) {
    if is_in {
        lock(members).insert(member.to_owned());
    } else {
        lock(members).remove(member);
    }
}
