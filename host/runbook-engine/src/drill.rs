//! Injects faults on purpose, for practice and for tests.
//!
//! A [`Drill`] wraps the backend. Everything else works as usual, so a drill shows what a real fault would lead to.
//! Each injected fault is recorded in the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use runbook_model::call::{CallError, ChangeOutcome, Mounts, Prior, ReadOp, Response, Target, WriteOp};
use runbook_model::event::{Event, Record};
use runbook_traits::backend::{Backend, CallContext, CallOrigin, DueNote};

use crate::journal::{Journal, Watcher};

/// The faults to inject.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// Changes that fail before they reach their target.
    pub fail: Vec<Point>,
    /// True if every change that undoes another one fails.
    pub undo_fails: bool,
    /// Machines and clusters that do not answer.
    pub unreachable: Vec<String>,
    /// The points at which this process kills itself.
    pub kill: Vec<Kill>,
}

/// Identifies a change of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Point {
    /// The step, as the journal names it.
    pub step: String,
    /// The number of the call. `None` means the step's first change.
    pub call: Option<u32>,
}

/// A point at which the process kills itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kill {
    /// After this record of the journal was written.
    Record(u64),
    /// After the last record of the session: all is done, but the locks on its targets are still held.
    Last,
    /// After the intent of this change is on disk, before the change is sent.
    Before(Point),
    /// After the result of this change has arrived, before it is recorded.
    After(Point),
}

impl Faults {
    /// True if there are no faults.
    pub fn is_empty(&self) -> bool {
        self.fail.is_empty() && !self.undo_fails && self.unreachable.is_empty() && self.kill.is_empty()
    }

    /// Returns the journal watcher that kills the process at a record, if one is needed.
    pub fn watcher(&self) -> Option<Arc<dyn Watcher>> {
        let at_a_record = |kill: &Kill| matches!(kill, Kill::Record(_) | Kill::Last);
        self.kill.iter().any(at_a_record).then(|| Arc::new(Killer(self.kill.clone())) as _)
    }
}

struct Killer(Vec<Kill>);

impl Watcher for Killer {
    fn record(&self, record: &Record) {
        let is_here = |at: &Kill| match at {
            Kill::Record(number) => record.seq == *number,
            Kill::Last => matches!(record.event, Event::RunFinished { .. }),
            Kill::Before(_) | Kill::After(_) => false,
        };
        if self.0.iter().any(is_here) {
            kill();
        }
    }
}

/// Kills this process without any cleanup.
fn kill() {
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    // The signal may take a moment, and nothing else may happen in this thread until then.
    std::thread::sleep(std::time::Duration::from_secs(60));
}

/// A backend that injects faults.
pub struct Drill {
    backend: Arc<dyn Backend>,
    journal: Journal,
    faults: Faults,
    /// A flag for each entry of [`Faults::fail`]. Each is injected only once, so that a retry can succeed.
    failed: Vec<AtomicBool>,
}

impl Drill {
    /// Wraps a backend.
    pub fn new(backend: Arc<dyn Backend>, journal: Journal, faults: Faults) -> Self {
        let failed = faults.fail.iter().map(|_| AtomicBool::new(false)).collect();
        Self { backend, journal, faults, failed }
    }

    fn check_reachable(&self, target: &Target) -> Result<(), CallError> {
        if self.faults.unreachable.iter().any(|name| *name == target.to_string()) {
            return Err(CallError::Unreachable(format!("{target} does not answer (a drill)")));
        }
        Ok(())
    }

    async fn record_fault(&self, origin: &CallOrigin, fault: &str) {
        let event = Event::Drilled { instance: origin.instance.clone(), call: origin.call, fault: fault.to_owned() };
        // If the journal is broken, the next append reports that.
        let _ = self.journal.append(event, true).await;
    }

    async fn inject_failure(&self, origin: &CallOrigin) -> Result<(), CallError> {
        if origin.is_undo {
            if self.faults.undo_fails {
                self.record_fault(origin, "its undo fails").await;
                return Err(CallError::Conflict("a drill: this undo fails".to_owned()));
            }
            return Ok(());
        }
        for (point, done) in self.faults.fail.iter().zip(&self.failed) {
            if point.is(origin) && !done.swap(true, Ordering::Relaxed) {
                self.record_fault(origin, "the change fails").await;
                // A conflict tells the engine that nothing was changed, and that a retry may succeed.
                return Err(CallError::Conflict("a drill: this change fails".to_owned()));
            }
        }
        Ok(())
    }
}

impl Point {
    fn is(&self, origin: &CallOrigin) -> bool {
        self.step == origin.instance.step && self.call.is_none_or(|call| call == origin.call)
    }
}

#[async_trait]
impl Backend for Drill {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        self.check_reachable(target)?;
        self.backend.read(target, read, ctx).await
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        self.check_reachable(target)?;
        self.backend.prior(target, op, ctx).await
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        self.check_reachable(target)?;
        if let Some(origin) = &ctx.origin {
            self.inject_failure(origin).await?;
            if self.faults.kill.iter().any(|kill| matches!(kill, Kill::Before(point) if point.is(origin))) {
                kill();
            }
        }
        let response = self.backend.write(target, op, prior, ctx).await;
        if let Some(origin) = &ctx.origin
            && self.faults.kill.iter().any(|kill| matches!(kill, Kill::After(point) if point.is(origin)))
        {
            kill();
        }
        response
    }

    async fn mounts(
        &self,
        target: &Target,
        op: &WriteOp,
        anew: bool,
        ctx: &CallContext,
    ) -> Result<Option<Mounts>, CallError> {
        self.backend.mounts(target, op, anew, ctx).await
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.backend.keeps_order(target)
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        self.check_reachable(target)?;
        self.backend.find_outcome(target, op, prior, ctx).await
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        self.check_reachable(target)?;
        self.backend.adopt(target, op, ctx).await
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        self.check_reachable(target)?;
        self.backend.due(target, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.check_reachable(target)?;
        self.backend.clear_due(target, due, ctx).await
    }

    async fn close(&self) {
        self.backend.close().await;
    }
}
