//! Looking ahead: while a step is at work, what the next ones will look at is looked at already.
//!
//! Observations are pure, so they may be made early. The next steps are called in plan mode, and what they asked and were
//! answered is kept. When such a step's time comes and it asks the same again, the kept answer is adopted in place of another round trip. An
//! answer is adopted only where nothing that this run did since it was asked could have altered it, and it is not old. Most changes, and
//! waiting for something, may alter anything; a new file or directory alters little: see touch.rs. What is not adopted leaves no trace.
//! Where all that a step does follows from the kept answers, its plugin is not called a second time: see forecast.rs.
//!
//! While a change is on its way, the next steps are looked at behind it: the target is asked at once, and answers after the change. Any
//! other answer that is given meanwhile is kept only if the changes on their way don't touch it.
//!
//! What is known of several steps at once lets their changes travel together: see chain.rs.
//!
//! Not done ahead: checks over the network, whose answers change without us, steps after one that asks a person, and steps like one that had
//! nothing to look at.

mod forecast;
mod lookouts;
mod slot;
mod touch;
mod worlds;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use runbook_model::call::Target;
use runbook_model::event::{Instance, StepOutcome};
use runbook_model::history::History;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::chain::Chains;
use crate::clock;
use crate::shared::lock;
use slot::{Question, Standing};
use touch::Touches;

pub(crate) use forecast::{Fate, Forecast, Story};
pub(crate) use lookouts::Lookouts;
pub(crate) use slot::{Slot, size_of};
pub(crate) use touch::Touch;
pub(crate) use worlds::{Foreseen, Known, Lookout};

/// Steps that are looked at ahead in the beginning, and at most.
const FIRST: usize = 4;
pub(crate) const MOST: usize = 32;

/// What was seen longer ago is looked at again.
const OLD: Duration = Duration::from_secs(30);

/// Bytes that are kept for all instances, about.
const KEPT_IN_ALL: usize = 64 << 20;

/// What is known ahead, in one run.
pub struct Foresight {
    /// Counts what may have altered anything that was seen.
    disturbances: watch::Sender<u64>,
    /// How many steps to look ahead: none after a change, twice as many after each step that changed nothing.
    window: AtomicUsize,
    /// Instances that may still change something before they end.
    acting: AtomicUsize,
    slots: Mutex<HashMap<Instance, Arc<Slot>>>,
    changes: Mutex<Changes>,
    /// Bytes that all slots hold.
    kept: Arc<AtomicUsize>,
    /// Kinds of steps that had nothing to look at.
    blind: Mutex<HashSet<String>>,
    /// The journal as it was last read for a forecast that failed.
    history: Mutex<Option<Arc<History>>>,
    pub(crate) chains: Chains,
}

/// The changes that have left.
#[derive(Default)]
struct Changes {
    /// How many have not come back.
    underway: usize,
    /// The only one of those: the disturbances when it left, and where to, if looks can come behind it there.
    alone: Option<(u64, Target)>,
    touches: Touches,
}

/// A point in the run, as far as it matters to what was seen.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Moment {
    disturbances: u64,
    touches: u64,
}

impl Default for Foresight {
    fn default() -> Self {
        Self {
            disturbances: watch::Sender::new(0),
            window: AtomicUsize::new(FIRST),
            acting: AtomicUsize::new(0),
            slots: Mutex::default(),
            changes: Mutex::default(),
            kept: Arc::default(),
            blind: Mutex::default(),
            history: Mutex::default(),
            chains: Chains::default(),
        }
    }
}

impl Foresight {
    /// Something may have altered anything that was seen.
    pub(crate) fn drop_all(&self) {
        self.disturbances.send_modify(|count| *count += 1);
        lock(&self.slots).clear();
    }

    fn disturbances(&self) -> u64 {
        *self.disturbances.borrow()
    }

    fn now(&self) -> Moment {
        let touches = lock(&self.changes).touches.count();
        Moment { disturbances: self.disturbances(), touches }
    }

    pub(crate) fn window(&self) -> usize {
        self.window.load(Ordering::Relaxed)
    }

    /// An instance that may change something begins.
    pub(crate) fn acts(self: &Arc<Self>) -> Acting {
        self.acting.fetch_add(1, Ordering::Relaxed);
        Acting(Arc::clone(self))
    }

    /// Whether nobody is left who may change something before the next step, but for a change that looks can come behind.
    pub(crate) fn is_quiet(&self) -> bool {
        match self.acting.load(Ordering::Relaxed) {
            0 => true,
            1 => lock(&self.changes).alone.is_some(),
            _ => false,
        }
    }

    /// How many steps that change files are worth a look while others are still changing something.
    pub(crate) fn reach(&self) -> usize {
        lock(&self.changes).touches.reach()
    }

    /// A change leaves, with those that travel behind it. `keeps_order`: looks can come behind them.
    pub(crate) fn leaves(self: &Arc<Self>, target: &Target, touch: Touch, keeps_order: bool) -> Leaving {
        // Held throughout: whatever is asked comes before all of this, or after it.
        let mut changes = lock(&self.changes);
        if touch == Touch::Anything {
            self.drop_all();
        }
        changes.underway += 1;
        changes.touches.begin(&touch);
        changes.alone = (changes.underway == 1 && keeps_order).then(|| (self.disturbances(), target.clone()));
        Leaving { foresight: Arc::clone(self), touch, well: false }
    }

    /// What the answer to a question that is asked now is worth when the changes on their way are back. `is_behind`: it is asked behind them.
    fn standing(&self, question: &Question, is_behind: bool) -> Option<Standing> {
        let changes = lock(&self.changes);
        let orders = |(at, to): &(u64, Target)| *at == self.disturbances() && *to == question.target;
        if changes.underway == 0 || (is_behind && changes.alone.as_ref().is_some_and(orders)) {
            return Some(Standing::Holds);
        }
        question.path().is_some_and(|path| changes.touches.spare(path)).then_some(Standing::BesideChanges)
    }

    /// Whether nothing has altered what was seen for a slot.
    fn is_current(&self, slot: &Slot) -> bool {
        let changes = lock(&self.changes);
        let untouched = |paths: &[String]| paths.iter().all(|path| changes.touches.spared(path, slot.asked.touches));
        slot.asked.disturbances == self.disturbances()
            && (slot.asked.touches == changes.touches.count() || slot.paths().is_some_and(untouched))
            && clock::since(slot.since) <= OLD
    }

    /// The same, or it is too early to tell.
    fn may_be_current(&self, slot: &Slot) -> bool {
        !slot.done.is_cancelled() || self.is_current(slot)
    }

    pub(crate) fn ended(&self, outcome: StepOutcome) {
        let window = self.window();
        match outcome {
            StepOutcome::Unchanged => self.window.store((window * 2).clamp(1, MOST), Ordering::Relaxed),
            StepOutcome::Changed => self.window.store(0, Ordering::Relaxed),
            _ => {}
        }
    }

    /// A place for what an instance will see. None where too much is kept already.
    /// `is_behind`: the change that is on its way is of the step before, and looks come behind it.
    pub(crate) fn slot(&self, instance: &Instance, is_behind: bool) -> Option<(Arc<Slot>, DropGuard)> {
        if self.kept.load(Ordering::Relaxed) > KEPT_IN_ALL {
            return None;
        }
        let slot = Arc::new(Slot::new(self.now(), is_behind, Arc::clone(&self.kept)));
        lock(&self.slots).insert(instance.clone(), Arc::clone(&slot));
        let guard = slot.done.clone().drop_guard();
        Some((slot, guard))
    }

    /// What was seen for an instance, once all of it is there. None where it would not be adopted.
    pub(crate) async fn take(&self, instance: &Instance) -> Option<Arc<Slot>> {
        let slot = lock(&self.slots).remove(instance)?;
        self.whole(slot).await
    }

    /// Drops the slot of an instance.
    fn forget(&self, instance: &Instance) {
        lock(&self.slots).remove(instance);
    }

    /// Whether an earlier step of this kind read nothing. A wrong guess only costs a round trip.
    pub(crate) fn is_blind(&self, kind: &str) -> bool {
        lock(&self.blind).contains(kind)
    }

    /// Learns from a look ahead that has ended whether others of its kind are worth a call.
    pub(crate) fn learn(&self, kind: String, slot: &Slot) {
        if slot.is_blind() {
            lock(&self.blind).insert(kind);
        }
    }

    /// Whether an instance is being looked at ahead, or was and that still holds.
    pub(crate) fn has_looked(&self, instance: &Instance) -> bool {
        let slot = lock(&self.slots).get(instance).cloned();
        slot.is_some_and(|slot| self.may_be_current(&slot))
    }

    /// The same as [`Self::take`], and it can still be taken.
    pub(crate) async fn seen(&self, instance: &Instance) -> Option<Arc<Slot>> {
        let slot = lock(&self.slots).get(instance).cloned()?;
        self.whole(slot).await
    }

    async fn whole(&self, slot: Arc<Slot>) -> Option<Arc<Slot>> {
        // What may wait for a change is not waited for.
        if lock(&self.changes).underway > 0 && !slot.done.is_cancelled() {
            return None;
        }
        let mut disturbances = self.disturbances.subscribe();
        tokio::select! {
            biased;
            _ = disturbances.wait_for(|now| *now != slot.asked.disturbances) => return None,
            () = slot.done.cancelled() => {}
        }
        self.is_current(&slot).then_some(slot)
    }
}

/// A change that has left.
pub(crate) struct Leaving {
    foresight: Arc<Foresight>,
    touch: Touch,
    well: bool,
}

impl Leaving {
    /// It came back. Where it ended in good order, what was looked at behind it holds on.
    pub(crate) fn back(mut self, well: bool) {
        self.well = well;
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let alone = {
            let mut changes = lock(&self.foresight.changes);
            changes.underway -= 1;
            changes.touches.end(&self.touch);
            changes.alone.take()
        };
        let was_alone = alone.is_some_and(|(at, _)| at == self.foresight.disturbances());
        if !self.well || (self.touch == Touch::Anything && !was_alone) {
            self.foresight.drop_all();
        }
    }
}

/// While it lives, an instance may change something.
pub(crate) struct Acting(Arc<Foresight>);

impl Drop for Acting {
    fn drop(&mut self) {
        self.0.acting.fetch_sub(1, Ordering::Relaxed);
    }
}
