//! Pipelined reads: reads that start while a write is in flight, and must see the state after it.
//!
//! The worker handles requests in order. So such a read can be sent right after the write without waiting for its
//! answer, and a step on a distant machine needs one round trip instead of two. If the worker doesn't make the write,
//! the read waits until the write has ended.
//!
//! This module also caches two kinds of answers for a moment, each only for the step that caused them: the answers for
//! the check of the step's write, and the metadata of a file that the step has just read. The engine's `prefetch`
//! module caches all others.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_model::call::{Brief, CallError, Command, Content, FileWant, FilesRead, FilesWrite};
use runbook_traits::backend::{CallContext, CallOrigin};
use tokio::sync::{Notify, oneshot};

use crate::machine::{Machine, RunAs, batch};
use crate::protocol::file_query::{FileInfo, FileQuery};
use crate::protocol::frame::Frame;
use crate::protocol::item::JobItem;
use crate::protocol::output::MachineLabel;
use crate::protocol::path::CheckedPath;
use crate::protocol::secrets::materialise;
use crate::shell::reads::{PendingRead, PipelinedReads};

/// The time for which a cached answer is trusted.
const CACHE_TIME: Duration = Duration::from_secs(1);
/// The size in bytes of the largest file that is cached when it is read.
const MAX_CACHED_SIZE: usize = 1 << 20;

/// The writes that are in flight on one machine, and the reads that wait to be sent after them.
#[derive(Default)]
pub(crate) struct Pipelining {
    state: Mutex<PipelineState>,
    arrived: Notify,
}

#[derive(Default)]
struct PipelineState {
    /// The number of writes in flight.
    in_flight: usize,
    /// The number of writes that have begun so far.
    begun: u64,
    /// True if the only write in flight is being sent, so that anything sent to its worker now is handled after it.
    is_sending: bool,
    waiting: Vec<(RunAs, PendingRead, CallContext)>,
    /// The reads that were sent along with the last writes, for their checks.
    checks: Vec<PendingCheck>,
    /// The time at which the last write ended.
    since: Option<Instant>,
    read: Vec<CachedFile>,
}

/// A file that was just read, with its metadata. A step that edits the file needs the metadata in its next call.
struct CachedFile {
    by: CallOrigin,
    query: FileQuery,
    info: FileInfo,
    content: Vec<u8>,
    at: Instant,
}

/// A read that was sent along with a write, for the write's check.
pub(crate) enum PendingCheck {
    /// A query for the written path, with the content that the write was to put there.
    File(Box<FileQuery>, Option<Vec<u8>>, oneshot::Receiver<Result<FileInfo, CallError>>),
    /// The `done_when` command of the write.
    Done(Box<Command>, oneshot::Receiver<Result<Vec<Frame>, CallError>>),
}

/// Registers a write as in flight. When the last guard is dropped, the reads that still wait are sent in the usual way.
pub(crate) struct WriteGuard {
    machine: Arc<Machine>,
}

/// Registers a new write, and drops all cached answers.
pub(crate) fn begin(machine: &Arc<Machine>) -> WriteGuard {
    let mut state = machine.pipelining.state();
    state.in_flight += 1;
    state.begun += 1;
    state.is_sending = false;
    state.checks.clear();
    state.read.clear();
    state.since = None;
    drop(state);
    WriteGuard { machine: machine.clone() }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        let waiting = {
            let mut state = self.machine.pipelining.state();
            state.in_flight -= 1;
            state.is_sending = false;
            state.since = Some(Instant::now());
            if state.in_flight == 0 { std::mem::take(&mut state.waiting) } else { Vec::new() }
        };
        for (run_as, pending, ctx) in waiting {
            batch::send(&self.machine, run_as, pending, &ctx);
        }
    }
}

impl WriteGuard {
    /// Sends the query that the check of a file write will make, together with that write. An undo has no check and
    /// doesn't need this.
    pub(crate) fn check_file(&self, op: &FilesWrite, query: FileQuery, ctx: &CallContext) {
        let written = match &op.want {
            FileWant::File { content, .. } if !matches!(content, Content::CopyOf(_)) => {
                materialise(content, &ctx.secrets).ok().flatten()
            }
            _ => None,
        };
        let (answer, answered) = oneshot::channel();
        let pending = PendingRead::Query(query.clone(), answer);
        let check = PendingCheck::File(Box::new(query), written, answered);
        self.machine.pipelining.add(self.machine.privileged(), pending, check, ctx);
    }

    /// Signals that all preparations are done, and that the write is a single request to its worker. Reads may follow
    /// it from now on.
    pub(crate) fn start_sending(&self) {
        self.machine.pipelining.state().is_sending = true;
        self.machine.pipelining.arrived.notify_waiters();
    }

    /// Sends the write's `done_when` command together with the write, if the worker can run it without a shell.
    pub(crate) fn check_done(&self, command: &Command, ctx: &CallContext) {
        let brief = Command { brief: Brief(true), ..command.clone() };
        let Ok(mut item) = JobItem::commands(&[brief], ctx, false) else { return };
        if item.operation("").is_none() {
            return;
        }
        item.timeout.get_or_insert(ctx.deadline.saturating_duration_since(Instant::now()));
        let (answer, answered) = oneshot::channel();
        let (run_as, check) = (self.machine.run_as(command), PendingCheck::Done(Box::new(command.clone()), answered));
        self.machine.pipelining.add(run_as, PendingRead::Items(vec![Arc::new(item)], answer), check, ctx);
    }

    /// Drops the pending checks, because a failed write isn't checked.
    pub(crate) fn failed(&self) {
        self.machine.pipelining.state().checks.clear();
    }
}

/// The reads that one user's worker may pipeline on a machine.
pub(super) struct UserPipeline {
    pub(super) machine: Arc<Machine>,
    pub(super) run_as: RunAs,
}

#[async_trait]
impl PipelinedReads for UserPipeline {
    fn ready(&self) -> Vec<PendingRead> {
        self.machine.pipelining.ready(self.run_as)
    }

    async fn next(&self) -> Vec<PendingRead> {
        self.machine.pipelining.next(self.run_as).await
    }

    fn label(&self) -> &MachineLabel {
        &self.machine.label
    }
}

impl Pipelining {
    fn state(&self) -> MutexGuard<'_, PipelineState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, run_as: RunAs, pending: PendingRead, check: PendingCheck, ctx: &CallContext) {
        let mut state = self.state();
        state.waiting.push((run_as, pending, ctx.clone()));
        state.checks.push(check);
        drop(state);
        self.arrived.notify_waiters();
    }

    /// Queues a read after the writes in flight. Returns the read to the caller if no write is in flight.
    pub(crate) fn take(&self, run_as: RunAs, pending: PendingRead, ctx: &CallContext) -> Option<PendingRead> {
        let mut state = self.state();
        if state.in_flight == 0 {
            return Some(pending);
        }
        state.waiting.push((run_as, pending, ctx.clone()));
        drop(state);
        self.arrived.notify_waiters();
        None
    }

    /// Waits for reads that this user's worker can handle right after the only write in flight.
    pub(crate) async fn next(&self, run_as: RunAs) -> Vec<PendingRead> {
        loop {
            let arrived = self.arrived.notified();
            tokio::pin!(arrived);
            arrived.as_mut().enable();
            let all = self.ready(run_as);
            if !all.is_empty() {
                return all;
            }
            arrived.await;
        }
    }

    /// Takes the queued reads that this user's worker can handle right after the only write in flight.
    pub(crate) fn ready(&self, run_as: RunAs) -> Vec<PendingRead> {
        let mut state = self.state();
        if state.in_flight != 1 || !state.is_sending {
            return Vec::new();
        }
        let fit = |(of, pending, _): &mut (RunAs, PendingRead, CallContext)| *of == run_as && pending.is_for_worker();
        state.waiting.extract_if(.., fit).map(|(_, pending, _)| pending).collect()
    }

    /// Takes the matching check that was sent with the last writes, provided that they have just ended.
    fn take_check(&self, is_match: impl Fn(&PendingCheck) -> bool) -> Option<PendingCheck> {
        let mut state = self.state();
        let fresh = state.in_flight == 0 && state.since.is_some_and(|since| since.elapsed() < CACHE_TIME);
        let index = state.checks.iter().position(|check| fresh && is_match(check))?;
        Some(state.checks.swap_remove(index))
    }

    /// Returns the number of writes that precede a file read which starts now. `None` if a write in flight could
    /// overtake the read.
    pub(crate) fn writes_before_read(&self, ctx: &CallContext) -> Option<u64> {
        let state = self.state();
        (state.in_flight == 0 || ctx.after_changes).then_some(state.begun)
    }

    /// Caches a file that was read, with its metadata, which a step that edits the file needs next. `before` is the
    /// number of writes that preceded the read. If another write has begun since, the file may have changed and isn't
    /// cached.
    pub(crate) fn cache_read(
        &self,
        query: FileQuery,
        info: FileInfo,
        content: &[u8],
        before: Option<u64>,
        ctx: &CallContext,
    ) {
        let Some(by) = ctx.origin.clone() else { return };
        let mut state = self.state();
        state.read.retain(|read| read.at.elapsed() < CACHE_TIME && read.by.instance != by.instance);
        if before == Some(state.begun) && content.len() <= MAX_CACHED_SIZE {
            state.read.push(CachedFile { by, query, info, content: content.to_vec(), at: Instant::now() });
        }
    }

    /// Answers a query without a round trip, if the step's last call has read the file, or if the query was sent with
    /// the step's last write.
    pub(crate) async fn cached_info(&self, wanted: &FileQuery, ctx: &CallContext) -> Option<FileInfo> {
        let origin = ctx.origin.as_ref()?;
        let is_match = |read: &mut CachedFile| {
            let was_last_call = read.by.instance == origin.instance && read.by.call + 1 == origin.call;
            was_last_call && read.query.can_answer(wanted) && read.at.elapsed() < CACHE_TIME
        };
        let read = self.state().read.extract_if(.., is_match).last();
        if let Some(read) = read {
            return read.info.with_content(read.content, wanted);
        }
        let is_match = |check: &PendingCheck| {
            ctx.checks_last_change && matches!(check, PendingCheck::File(query, ..) if **query == *wanted)
        };
        let Some(PendingCheck::File(_, _, answer)) = self.take_check(is_match) else { return None };
        answer.await.ok()?.ok()
    }

    /// Returns the content that the last write put into a file, if the pipelined query confirms that the file has it.
    pub(crate) async fn written_content(&self, read: &FilesRead, path: &CheckedPath, jail: &str) -> Option<Vec<u8>> {
        let FilesRead::Read { limit, .. } = read else { return None };
        let is_match = |check: &PendingCheck| match check {
            PendingCheck::File(query, Some(written), _) => {
                query.is_at(path, jail) && u64::try_from(written.len()).is_ok_and(|size| size <= *limit)
            }
            PendingCheck::File(..) | PendingCheck::Done(..) => false,
        };
        let Some(PendingCheck::File(query, written, answer)) = self.take_check(is_match) else { return None };
        let info = answer.await.ok()?.ok()?;
        written.filter(|_| info.is_wanted_file(&query))
    }

    /// True if this command succeeded right after the last write. Otherwise the caller runs it again, because some
    /// effects take a moment.
    pub(crate) async fn is_done(&self, command: &Command) -> bool {
        let is_match = |check: &PendingCheck| matches!(check, PendingCheck::Done(query, _) if **query == *command);
        let Some(PendingCheck::Done(_, answer)) = self.take_check(is_match) else { return false };
        let Ok(Ok(frames)) = answer.await else { return false };
        frames.first().is_some_and(|frame| frame.started && frame.refused.is_none() && frame.status == 0)
    }
}
