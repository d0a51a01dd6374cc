//! A deterministic simulation in memory: machines with files and programs, clusters with objects, and their failures.
//!
//! [`World`] is a [`Backend`](runbook_traits::backend::Backend), so everything above it (broker, plans, undo, resume)
//! is the real code. Like the real backends, it keeps locks, and notes which writes have begun and ended, so that an
//! unknown outcome is found from evidence. It touches nothing on this computer, and the same calls get the same
//! answers. A snapshot costs microseconds, so a test can crash a run at every point.
//!
//! There are no defaults. Whatever the description ([`mod@file`]) doesn't cover is a *gap*: the call fails, and is
//! recorded in [`State::gaps`].
//!
//! Its clock is [`runbook_engine::clock::now`]. That clock expires locks, delays calls ([`Pace`]), and ends writes that
//! outlive their connection. With tokio's paused clock, hours cost nothing.
//!
//! Users, permissions and the schemas of Kubernetes objects aren't simulated. A call that hits its deadline has done
//! nothing here, while a real one may have.

#![warn(missing_docs)]

mod backend;
mod crash;
pub mod file;
mod files;
pub mod kube;
mod kube_calls;
mod machine;
mod rules;
mod ssh;
mod state;
mod tree;
mod weather;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use runbook_engine::clock;

pub use crash::{Crash, How};
pub use machine::{Invocation, Machine, Program, output};
pub use rules::{Rule, Wanted};
pub use state::{Done, Is, State, Thing, contrast, differences};
pub use tree::{Kind, Node, Tree};
pub use weather::{Pace, Weather};

/// The simulated machines and clusters, as a backend.
#[derive(Default)]
pub struct World {
    state: Mutex<State>,
    power: Mutex<Power>,
    /// A mutex for each machine, so that its writes happen one after the other.
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

/// The failures that are being injected. They aren't part of a snapshot.
#[derive(Debug, Clone, Default)]
pub struct Power {
    /// True if no write that arrives is carried out.
    pub off: bool,
    /// True if a command that arrives is killed halfway, and its end isn't noted.
    pub cut: bool,
    /// The losses and delays of the network.
    pub weather: Weather,
    /// The targets that refuse all requests, with the HTTP status (503 means unreachable) and the end of the outage.
    pub outages: BTreeMap<String, (u16, Instant)>,
    /// The number of crashes of the run's process. Writes that were in flight at a crash never arrive.
    pub(crate) crashes: u64,
}

impl World {
    /// Creates a world in this state.
    pub fn new(state: State) -> Self {
        Self { state: Mutex::new(state), ..Self::default() }
    }

    /// Locks and returns the current state. Running writes whose time has come are finished first.
    pub fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.finish_running(clock::now());
        state
    }

    /// Simulates the death of the run's process. Its locks are no longer renewed, and its writes in flight never
    /// arrive.
    pub fn hang_up(&self) {
        self.power().crashes += 1;
        let end = clock::now() + state::LEASE;
        for lease in self.state().leases.values_mut() {
            lease.until.get_or_insert(end);
        }
    }

    /// Lets another controller lock a target for some time. Returns false if the target is already locked.
    pub fn visit(&self, target: &str, run: &str, time: Duration) -> bool {
        let now = clock::now();
        let mut state = self.state();
        let free = state.leases.get(target).is_none_or(|lease| lease.is_over(now));
        if free {
            let lease = state::Lease { run: run.to_owned(), session: 1, until: Some(now + time) };
            state.leases.insert(target.to_owned(), lease);
        }
        free
    }

    /// Locks and returns the injected failures.
    pub fn power(&self) -> MutexGuard<'_, Power> {
        self.power.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
