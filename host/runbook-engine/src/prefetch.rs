//! Prefetching: reads of the next steps are made early and in batches, so that those steps wait for fewer round trips.
//!
//! The rule: **an answer is dropped by any change, command or wait, on any host, that ends after it was fetched.**
//!
//! Only plain reads are prefetched (`reads.rs`). Commands never run before their turn, because one may wait for
//! something, or depend on something that an earlier step waits for. To learn what a step will read, its plugin is
//! called early, as a check (`step/prefetch.rs`). At its turn the plugin is called again as usual, and gets a
//! prefetched answer wherever it asks the same question (`backend.rs`).
//!
//! Reads can be sent right after a change on the same machine, without waiting for its result. The machine answers them
//! after the change has ended, so the rule keeps them.

mod answers;
mod backend;
mod reads;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use runbook_model::call::Target;
use runbook_model::event::{Instance, StepOutcome};
use tokio_util::sync::CancellationToken;

use crate::sync::lock;
use answers::Answers;

pub(crate) use backend::{CallTiming, EarlyCall, StepBackend, Turn};

/// The number of steps that are prefetched at the start of a run.
const FIRST_WINDOW: usize = 4;
/// The largest number of steps that are prefetched at once.
const LARGEST_WINDOW: usize = 32;
/// The approximate limit, in bytes, of the answers that are kept for all steps together.
const MEMORY_LIMIT: usize = 64 << 20;

/// The prefetched answers of one session.
pub(crate) struct PrefetchCache {
    state: Mutex<CacheState>,
    /// The number of steps to prefetch: none after a change, and twice as many after each step that changed nothing.
    window: AtomicUsize,
    /// The number of step instances that are running.
    turns: AtomicUsize,
    /// The size of all answers in bytes.
    bytes: Arc<AtomicUsize>,
    /// The kinds of steps that were seen to run a command. Prefetching stops at such a step, since its command would
    /// drop the answers.
    kinds_with_commands: Mutex<HashSet<String>>,
}

#[derive(Default)]
struct CacheState {
    answers: HashMap<Instance, Arc<Answers>>,
    /// Cancelled when the answers are dropped, and then replaced.
    dropped: CancellationToken,
    /// Counts how often the answers were dropped.
    generation: u64,
    /// The number of changes, commands and waits that are under way.
    running: usize,
    /// The machine of the running change, if nothing else runs and reads can be queued after that change.
    sole_change: Option<Target>,
}

impl CacheState {
    fn drop_all(&mut self) {
        std::mem::take(&mut self.dropped).cancel();
        self.answers.clear();
        self.generation += 1;
        self.sole_change = None;
    }
}

impl Default for PrefetchCache {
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

impl PrefetchCache {
    /// Drops all answers. Call it after a wait that no [`Activity`] covers.
    pub(crate) fn drop_all(&self) {
        lock(&self.state).drop_all();
    }

    /// Returns a number that changes whenever the answers are dropped.
    pub(crate) fn generation(&self) -> u64 {
        lock(&self.state).generation
    }

    /// True if no change, command or wait is under way.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.state).running == 0
    }

    /// Returns the number of steps to prefetch. A plan changes nothing, so it always gets the most.
    pub(crate) fn window(&self, is_plan: bool) -> usize {
        if is_plan { LARGEST_WINDOW } else { self.window.load(Ordering::Relaxed) }
    }

    /// True if a step of this kind has run a command before.
    pub(crate) fn runs_commands(&self, kind: &str) -> bool {
        lock(&self.kinds_with_commands).contains(kind)
    }

    /// Notes that a step of this kind runs commands.
    pub(crate) fn note_commands(&self, kind: String) {
        lock(&self.kinds_with_commands).insert(kind);
    }

    /// Counts a step instance that starts, until [`PrefetchCache::end_turn`].
    pub(crate) fn count_turn(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// True if only one step instance is running.
    pub(crate) fn has_one_turn(&self) -> bool {
        self.turns.load(Ordering::Relaxed) == 1
    }

    /// Notes that a step instance has ended, and adapts the window to its outcome.
    pub(crate) fn end_turn(&self, outcome: StepOutcome, is_plan: bool) {
        self.turns.fetch_sub(1, Ordering::Relaxed);
        let window = match outcome {
            StepOutcome::Unchanged => (self.window(is_plan) * 2).clamp(1, LARGEST_WINDOW),
            StepOutcome::Changed => 0,
            _ => return,
        };
        self.window.store(window, Ordering::Relaxed);
    }

    /// Makes room for the answers of an instance, and returns the early call that collects them.
    ///
    /// Returns `None` if the instance has answers already, or if they would be dropped before they're used.
    pub(crate) fn reserve(&self, instance: &Instance) -> Option<Arc<EarlyCall>> {
        let mut state = lock(&self.state);
        let is_quiet = state.running == 0 || state.sole_change.is_some();
        if !is_quiet || state.answers.contains_key(instance) || self.bytes.load(Ordering::Relaxed) > MEMORY_LIMIT {
            return None;
        }

        let answers = Arc::new(Answers::new(state.dropped.clone(), Arc::clone(&self.bytes)));
        state.answers.insert(instance.clone(), Arc::clone(&answers));
        Some(Arc::new(EarlyCall::new(answers)))
    }

    /// Notes that a change, a command or a wait begins. It ends when the guard is dropped.
    fn begin(self: &Arc<Self>) -> Activity {
        let mut state = lock(&self.state);
        state.drop_all();
        state.running += 1;
        Activity { cache: Arc::clone(self), generation: state.generation, has_succeeded: false }
    }

    /// Takes the answers of an instance whose turn has come, and waits for those that are on their way.
    async fn take(&self, instance: &Instance) -> Option<Arc<Answers>> {
        let (answers, is_busy) = {
            let mut state = lock(&self.state);
            (state.answers.remove(instance)?, state.running > 0)
        };
        // The answers would arrive after a change of a concurrent step, which may take hours.
        if is_busy {
            return None;
        }
        answers.wait_until_complete().await;
        Some(answers)
    }
}

/// A change, command or wait that is under way.
pub(crate) struct Activity {
    cache: Arc<PrefetchCache>,
    generation: u64,
    has_succeeded: bool,
}

impl Activity {
    /// Notes that this is a change which the backend has accepted, and after which it can queue reads of that machine.
    fn allow_queued_reads(&self, target: &Target) {
        let mut state = lock(&self.cache.state);
        if state.running == 1 && state.generation == self.generation {
            state.sole_change = Some(target.clone());
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        let mut state = lock(&self.cache.state);
        state.running -= 1;
        // All reads since a sole change began were queued after it. They see its result, so they stay valid.
        if state.sole_change.take().is_none() || !self.has_succeeded {
            state.drop_all();
        }
    }
}
