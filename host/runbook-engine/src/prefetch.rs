//! Prefetching: reads of the next steps are made early and in batches, so that those steps wait for fewer round trips.
//!
//! The rule: **an answer is dropped by any change, command or wait, on any host, that ends after it was fetched.**
//!
//! Only plain reads are prefetched (`reads.rs`). Commands never run before their turn, because one may wait for something, or depend on
//! something that an earlier step waits for. To learn what a step will read, its plugin is called early, as a check (`steps.rs`). At its turn
//! the plugin is called again as usual, and gets a prefetched answer where it asks the same question (`backend.rs`).
//!
//! Reads can be sent right behind a change on the same machine. The machine answers them after the change has ended, so the rule lets them
//! stand.

mod answers;
mod backend;
mod reads;
mod steps;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use runbook_model::call::Target;
use runbook_model::event::Instance;
use tokio_util::sync::CancellationToken;

use crate::shared::lock;
use answers::Answers;

pub(crate) use backend::{Role, StepBackend, Turn};
pub(crate) use steps::Prefetchers;

/// The number of steps that are prefetched at the start of a run.
const FIRST_WINDOW: usize = 4;
/// The largest number of steps that are prefetched at once.
const LARGEST_WINDOW: usize = 32;
/// Roughly how many bytes of answers are kept for all steps together.
const MEMORY_LIMIT: usize = 64 << 20;

/// The prefetched answers of one run.
pub struct Prefetch {
    state: Mutex<State>,
    /// How many steps to prefetch: none after a change, and twice as many after each step that changed nothing.
    window: AtomicUsize,
    /// The number of instances whose turn it is.
    turns: AtomicUsize,
    /// Bytes that all answers hold.
    bytes: Arc<AtomicUsize>,
    /// Kinds of steps that were seen to run a command. Prefetching stops at such a step, since its command would drop the answers.
    kinds_with_commands: Mutex<HashSet<String>>,
}

#[derive(Default)]
struct State {
    answers: HashMap<Instance, Arc<Answers>>,
    /// Cancelled when the answers are dropped, and then replaced.
    dropped: CancellationToken,
    /// Counts how often the answers were dropped.
    generation: u64,
    /// The number of changes, commands and waits that are under way.
    running: usize,
    /// The machine of the running change, if nothing else runs and reads can be sent behind it.
    sole_change: Option<Target>,
}

impl State {
    fn drop_all(&mut self) {
        std::mem::take(&mut self.dropped).cancel();
        self.answers.clear();
        self.generation += 1;
        self.sole_change = None;
    }
}

impl Default for Prefetch {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            window: AtomicUsize::new(FIRST_WINDOW),
            turns: AtomicUsize::new(0),
            bytes: Arc::default(),
            kinds_with_commands: Mutex::default(),
        }
    }
}

impl Prefetch {
    /// Drops all answers. Call it when a wait has ended that no [`Activity`] covers.
    pub(crate) fn drop_all(&self) {
        lock(&self.state).drop_all();
    }

    /// Notes that a change, a command or a wait begins. It ends when the guard is dropped.
    fn begin(self: &Arc<Self>) -> Activity {
        let mut state = lock(&self.state);
        state.drop_all();
        state.running += 1;
        Activity { prefetch: Arc::clone(self), generation: state.generation, has_succeeded: false }
    }

    /// Makes room for the answers of an instance. Returns `None` if it has some already, or if they'd be dropped before they're used.
    fn reserve(&self, instance: &Instance) -> Option<Arc<Answers>> {
        let mut state = lock(&self.state);
        let is_quiet = state.running == 0 || state.sole_change.is_some();
        if !is_quiet || state.answers.contains_key(instance) || self.bytes.load(Ordering::Relaxed) > MEMORY_LIMIT {
            return None;
        }
        let answers = Arc::new(Answers::new(state.dropped.clone(), Arc::clone(&self.bytes)));
        state.answers.insert(instance.clone(), Arc::clone(&answers));
        Some(answers)
    }

    /// Takes the answers of an instance whose turn has come, and waits for those that are on their way.
    async fn take(&self, instance: &Instance) -> Option<Arc<Answers>> {
        let (answers, is_busy) = {
            let mut state = lock(&self.state);
            (state.answers.remove(instance)?, state.running > 0)
        };
        // They'd arrive after a change of a step that runs beside this one, which may take hours.
        if is_busy {
            return None;
        }
        answers.wait_until_complete().await;
        Some(answers)
    }
}

/// A change, command or wait that is under way.
pub(crate) struct Activity {
    prefetch: Arc<Prefetch>,
    generation: u64,
    has_succeeded: bool,
}

impl Activity {
    /// Notes that this is a change that the backend has accepted, and behind which it answers reads of the same machine.
    fn takes_reads_behind(&self, target: &Target) {
        let mut state = lock(&self.prefetch.state);
        if state.running == 1 && state.generation == self.generation {
            state.sole_change = Some(target.clone());
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        let mut state = lock(&self.prefetch.state);
        state.running -= 1;
        // Since a sole change began, only reads behind it were sent: they are fetched after its end.
        if state.sole_change.take().is_none() || !self.has_succeeded {
            state.drop_all();
        }
    }
}
