//! The engine's two clocks.
//!
//! Waits and deadlines use [`now`], the monotonic clock of tokio's timers. Timestamps and ages use the controller's
//! wall clock, a [`Clock`]. In a simulation both are virtual: tokio's clock stands still while any task can run, and
//! jumps ahead when all are waiting. The wall clock follows it, unless a test sets it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Returns the time for waits and deadlines.
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns the time that has passed since an instant.
pub(crate) fn since(then: Instant) -> Duration {
    now().saturating_duration_since(then)
}

/// Returns the whole milliseconds that have passed since an instant.
pub(crate) fn millis_since(then: Instant) -> u64 {
    whole_ms(since(then))
}

/// Returns the whole microseconds that have passed since an instant.
pub(crate) fn micros_since(then: Instant) -> u64 {
    u64::try_from(since(then).as_micros()).unwrap_or(u64::MAX)
}

/// The wall clock of the controller. Clones are the same clock.
#[derive(Debug, Clone, Default)]
pub struct Clock(Option<Arc<Simulated>>);

#[derive(Debug)]
struct Simulated {
    origin_ms: u64,
    began: Instant,
    /// The sum of all adjustments by [`Clock::set_by`].
    set_by_ms: AtomicI64,
}

impl Clock {
    /// Creates a clock that starts at `origin_ms` (milliseconds since 1970) and follows [`now`]. With it, a simulation
    /// doesn't depend on the speed of this computer.
    pub fn simulated(origin_ms: u64) -> Self {
        Self(Some(Arc::new(Simulated { origin_ms, began: now(), set_by_ms: AtomicI64::new(0) })))
    }

    /// Moves a simulated clock forward or back. The real clock is never set.
    pub fn set_by(&self, ms: i64) {
        if let Some(simulated) = &self.0 {
            simulated.set_by_ms.fetch_add(ms, Ordering::Relaxed);
        }
    }

    /// Returns the time in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        match &self.0 {
            None => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, whole_ms),
            Some(simulated) => {
                let unset = simulated.origin_ms.saturating_add(whole_ms(since(simulated.began)));
                unset.saturating_add_signed(simulated.set_by_ms.load(Ordering::Relaxed))
            }
        }
    }
}

/// Converts a duration to whole milliseconds.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
