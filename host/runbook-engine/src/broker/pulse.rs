//! The count of calls of an instance, and its clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use runbook_model::history::InstanceHistory;

/// The count of calls of an instance, and its clock: both go on through its attempts.
#[derive(Debug, Default)]
pub struct Pulse {
    calls: AtomicU32,
    pub(super) now_ms: AtomicU64,
    /// The attempt has changed something.
    pub(super) acts: AtomicBool,
}

impl Pulse {
    /// For an instance with this past. A guest that reads the clock before its first call must not find 1970 there: its waits would be
    /// over at once.
    pub fn after(past: Option<&InstanceHistory>, now_ms: u64) -> Arc<Self> {
        let calls = past.map_or(0, |past| past.calls);
        Arc::new(Self { calls: AtomicU32::new(calls), now_ms: AtomicU64::new(now_ms), acts: AtomicBool::new(false) })
    }

    /// How many calls there were.
    pub(crate) fn calls(&self) -> u32 {
        self.calls.load(Ordering::Relaxed)
    }

    pub(crate) fn begin(&self, calls: u32, now_ms: u64) {
        self.calls.store(calls, Ordering::Relaxed);
        self.now_ms.store(now_ms, Ordering::Relaxed);
        self.acts.store(false, Ordering::Relaxed);
    }

    pub(crate) fn next(&self) -> u32 {
        self.calls.fetch_add(1, Ordering::Relaxed) + 1
    }
}
