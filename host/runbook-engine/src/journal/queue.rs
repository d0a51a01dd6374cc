//! The queue between the tasks that append events and the writer. It numbers the events and gives them their times.

use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use runbook_model::event::Event;
use runbook_model::journal::Cipher;
use tokio::sync::oneshot;

use super::{JournalError, Position, Start};
use crate::clock::{self, Clock};
use crate::sync::lock;

/// The time for which events are collected if nobody waits for them. It's too short to notice in the display.
const LINGER: Duration = Duration::from_millis(5);
/// The number of events at which a batch is written without lingering.
const MAX_BATCH: usize = 256;
/// The approximate size of the waiting events, in bytes, above which an append waits until they are written.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// One entry of the queue.
pub(super) struct Append {
    /// `None` for a flush, which only waits for the earlier entries.
    pub(super) event: Option<Event>,
    pub(super) at: u64,
    pub(super) durable: bool,
    pub(super) written: Option<oneshot::Sender<Result<(), JournalError>>>,
}

/// The result of [`Queue::push`].
pub(super) struct Pushed {
    pub(super) position: Position,
    /// The error that has broken the journal before.
    pub(super) earlier_error: Option<JournalError>,
    /// Signals that the entry has been written, if the caller has to wait for that.
    pub(super) written: Option<oneshot::Receiver<Result<(), JournalError>>>,
}

/// The writer's report on what it has written so far.
#[derive(Clone, Copy)]
pub(super) struct WriterStatus {
    pub(super) syncs: u64,
    pub(super) holds_targets: bool,
    pub(super) has_ended: bool,
}

pub(super) struct Queue {
    clock: Clock,
    last_time: Mutex<Timestamp>,
    pending: Mutex<Pending>,
    arrived: Condvar,
    cipher: OnceLock<Arc<dyn Cipher>>,
    status: Mutex<WriterStatus>,
}

/// One moment, by the wall clock and by the monotonic clock.
struct Timestamp {
    wall_ms: u64,
    instant: Instant,
}

#[derive(Default)]
struct Pending {
    appends: Vec<Append>,
    /// The approximate size of `appends` in bytes.
    bytes: usize,
    /// The number of the last event.
    seq: u64,
    /// True if the writer must not linger.
    is_urgent: bool,
    /// True if the writer waits without a timeout, so that any event has to wake it. Otherwise only urgent ones do.
    is_asleep: bool,
    /// True once the last handle of the journal is gone.
    is_closed: bool,
    /// True once the writer is gone.
    writer_has_ended: bool,
    /// The first error. Nothing is written after it, since a journal with a hole is worse than one that ends.
    error: Option<JournalError>,
}

impl Pending {
    fn take(&mut self) -> Vec<Append> {
        (self.is_urgent, self.bytes) = (false, 0);
        std::mem::take(&mut self.appends)
    }
}

impl Queue {
    pub(super) fn new(start: &Start, clock: Clock) -> Self {
        Self {
            clock,
            last_time: Mutex::new(Timestamp { wall_ms: start.at, instant: clock::now() }),
            pending: Mutex::new(Pending { seq: start.seq, ..Pending::default() }),
            arrived: Condvar::new(),
            cipher: OnceLock::new(),
            status: Mutex::new(WriterStatus { syncs: 0, holds_targets: start.state.holds_targets(), has_ended: false }),
        }
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(super) fn cipher(&self) -> Option<&dyn Cipher> {
        self.cipher.get().map(Arc::as_ref)
    }

    pub(super) fn set_cipher(&self, cipher: Arc<dyn Cipher>) {
        self.cipher.get_or_init(|| cipher);
    }

    pub(super) fn status(&self) -> WriterStatus {
        *lock(&self.status)
    }

    pub(super) fn update_status(&self, update: impl FnOnce(&mut WriterStatus)) {
        update(&mut lock(&self.status));
    }

    /// Returns the time by whichever clock is ahead. The wall clock can be set back, and the monotonic clock stands
    /// still while the computer sleeps.
    pub(super) fn now_ms(&self) -> u64 {
        let mut last = lock(&self.last_time);
        let monotonic = last.wall_ms.saturating_add(clock::millis_since(last.instant));
        let wall = self.clock.now_ms();
        if wall > monotonic {
            *last = Timestamp { wall_ms: wall, instant: clock::now() };
        }
        wall.max(monotonic)
    }

    /// Adds an event, or a flush if `event` is `None`.
    pub(super) fn push(&self, event: Option<Event>, durable: bool) -> Pushed {
        let bytes = event.as_ref().map_or(0, Event::weight);
        let mut pending = lock(&self.pending);
        let earlier_error = pending.error.clone();
        pending.seq += u64::from(event.is_some() && !pending.writer_has_ended);
        let position = Position { seq: pending.seq, at: self.now_ms() };
        if pending.writer_has_ended {
            return Pushed { position, earlier_error, written: None };
        }

        pending.bytes += bytes;
        let is_awaited = durable || event.is_none() || pending.bytes > MAX_QUEUED_BYTES;
        // The result of a change is urgent, because a crash before it's written would leave the change in doubt.
        let is_urgent =
            is_awaited || matches!(event, Some(Event::Changed { .. })) || pending.appends.len() >= MAX_BATCH;
        let was_asleep = std::mem::take(&mut pending.is_asleep);
        let became_urgent = is_urgent && !std::mem::replace(&mut pending.is_urgent, true);

        let (sender, receiver) = oneshot::channel();
        pending.appends.push(Append { event, at: position.at, durable, written: is_awaited.then_some(sender) });
        drop(pending);
        if was_asleep || became_urgent {
            self.arrived.notify_one();
        }
        Pushed { position, earlier_error, written: is_awaited.then_some(receiver) }
    }

    /// Takes the entries that are there, without waiting.
    pub(super) fn take_now(&self) -> Vec<Append> {
        lock(&self.pending).take()
    }

    /// Waits for the next batch of entries. Returns `None` when the queue is closed and empty.
    pub(super) fn next_batch(&self) -> Option<Vec<Append>> {
        let may_linger = |pending: &mut Pending| !pending.is_urgent && !pending.is_closed;
        let linger = |pending| {
            self.arrived.wait_timeout_while(pending, LINGER, may_linger).unwrap_or_else(PoisonError::into_inner).0
        };
        let is_empty = |pending: &mut Pending| pending.appends.is_empty() && !pending.is_closed;

        let mut pending = linger(lock(&self.pending));
        if is_empty(&mut pending) {
            pending.is_asleep = true;
            pending = linger(self.arrived.wait_while(pending, is_empty).unwrap_or_else(PoisonError::into_inner));
        }
        let appends = pending.take();
        (!appends.is_empty()).then_some(appends)
    }

    /// Returns the error that has broken the journal.
    pub(super) fn error(&self) -> Option<JournalError> {
        lock(&self.pending).error.clone()
    }

    /// Marks the journal as broken, unless it is already.
    pub(super) fn fail(&self, error: &JournalError) {
        lock(&self.pending).error.get_or_insert_with(|| error.clone());
    }

    /// Fails all waiting and future appends.
    pub(super) fn end_writer(&self) {
        let mut pending = lock(&self.pending);
        pending.error.get_or_insert_with(JournalError::writer_ended);
        pending.writer_has_ended = true;
        pending.appends.clear();
    }
}

/// Closes the queue when it's dropped, which lets the writer end.
pub(super) struct CloseOnDrop(pub(super) Arc<Queue>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        lock(&self.0.pending).is_closed = true;
        self.0.arrived.notify_one();
    }
}
