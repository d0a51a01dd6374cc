//! Numbers the calls of a step instance, and keeps the time that its plugin sees.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use runbook_model::history::InstanceHistory;

/// The call number and the clock of a step instance. Both continue across attempts and sessions.
#[derive(Debug, Default)]
pub struct CallCounter {
    calls: AtomicU32,
    now_ms: AtomicU64,
    has_changed: AtomicBool,
}

impl CallCounter {
    /// Continues after the calls that an instance made in earlier sessions.
    ///
    /// The clock starts at `now_ms`. If a plugin read 1970 before its first call, all its waits would end at once.
    pub fn after(past: Option<&InstanceHistory>, now_ms: u64) -> Arc<Self> {
        let calls = AtomicU32::new(past.map_or(0, |past| past.calls));
        Arc::new(Self { calls, now_ms: AtomicU64::new(now_ms), has_changed: AtomicBool::new(false) })
    }

    /// Returns the number of calls so far.
    pub(crate) fn calls(&self) -> u32 {
        self.calls.load(Ordering::Relaxed)
    }

    /// Sets counter and clock to the start of an attempt.
    pub(crate) fn begin_attempt(&self, calls: u32, now_ms: u64) {
        self.calls.store(calls, Ordering::Relaxed);
        self.set_time(now_ms);
        self.has_changed.store(false, Ordering::Relaxed);
    }

    /// Counts a new call and returns its number.
    pub(crate) fn next(&self) -> u32 {
        self.calls.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set_time(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    /// True if the current attempt may have changed something.
    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }

    pub(crate) fn note_change(&self) {
        self.has_changed.store(true, Ordering::Relaxed);
    }
}
