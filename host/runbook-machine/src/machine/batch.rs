//! Batches reads. All reads that are waiting when a helper shell becomes free are sent together, and share one round
//! trip.
//!
//! File queries come first, and start no more processes than a single one. If a command in a batch has to be stopped,
//! the reads after it are sent again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use runbook_model::call::CallError;
use runbook_traits::backend::CallContext;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::machine::jobs::spawn_job;
use crate::machine::{Machine, RunAs};
use crate::protocol::file_query::{FileInfo, FileQuery};
use crate::protocol::item::JobItem;
use crate::shell::job::{Job, JobError};
use crate::shell::pool::Lane;
use crate::shell::reads::{PendingRead, ReadGroup, ReadResult};

/// The most reads in one batch.
const MAX_BATCH: usize = 64;

/// The queued reads of one user on a machine. While it isn't empty, exactly one [`BatchSender`] or its task is about to
/// take them.
#[derive(Default)]
pub(crate) struct ReadQueue(Mutex<VecDeque<PendingRead>>);

impl ReadQueue {
    fn all(&self) -> MutexGuard<'_, VecDeque<PendingRead>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the reads of one batch. Also returns whether any are left.
    fn take(&self) -> (Vec<ReadGroup>, bool) {
        let mut all = self.all();
        let count = all.len().min(MAX_BATCH);
        (ReadGroup::of(all.drain(..count)), !all.is_empty())
    }
}

/// Runs the items of a read in order, in one batch with any other waiting reads.
pub(crate) async fn run(
    machine: &Arc<Machine>,
    run_as: RunAs,
    mut items: Vec<JobItem>,
    ctx: &CallContext,
) -> ReadResult {
    let left = ctx.deadline.saturating_duration_since(Instant::now());
    for item in &mut items {
        item.timeout = Some(item.timeout.map_or(left, |timeout| timeout.min(left)));
    }
    let what = items.first().map(|item| item.what.clone()).unwrap_or_default();
    let (answer, answered) = oneshot::channel();
    enqueue(machine, run_as, PendingRead::Items(items.into_iter().map(Arc::new).collect(), answer), ctx).await;
    machine.wait(answered, ctx, &what).await?.map_err(ended)?
}

/// Sends a file query in the next batch, and waits for its answer.
pub(crate) async fn query(machine: &Arc<Machine>, query: FileQuery, ctx: &CallContext) -> Result<FileInfo, CallError> {
    let what = format!("a look at {}", query.path());
    let (answer, answered) = oneshot::channel();
    enqueue(machine, machine.privileged(), PendingRead::Query(query, answer), ctx).await;
    machine.wait(answered, ctx, &what).await?.map_err(ended)?
}

fn ended(_: oneshot::error::RecvError) -> CallError {
    CallError::Unreachable("the program is ending".to_owned())
}

async fn enqueue(machine: &Arc<Machine>, run_as: RunAs, read: PendingRead, ctx: &CallContext) {
    let read = if ctx.after_changes { machine.pipelining.take(run_as, read, ctx) } else { Some(read) };
    let first = read.and_then(|read| queue(machine, run_as, read, ctx));
    if first.is_some() {
        // Yielding lets other futures of the same task add their reads before the batch is sent.
        tokio::task::yield_now().await;
    }
}

/// Queues a read, unless its caller has stopped waiting.
pub(crate) fn send(machine: &Arc<Machine>, run_as: RunAs, read: PendingRead, ctx: &CallContext) {
    if !read.is_gone() {
        drop(queue(machine, run_as, read, ctx));
    }
}

/// Queues a read. Returns a sender if the queue was empty, because then no task is going to take the read.
fn queue(machine: &Arc<Machine>, run_as: RunAs, read: PendingRead, ctx: &CallContext) -> Option<BatchSender> {
    let mut all = machine.read_queue(run_as).all();
    all.push_back(read);
    (all.len() == 1).then(|| BatchSender { machine: machine.clone(), run_as, ctx: ctx.clone() })
}

/// Starts a task that sends the next batch of reads when it is dropped.
struct BatchSender {
    machine: Arc<Machine>,
    run_as: RunAs,
    ctx: CallContext,
}

impl Drop for BatchSender {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            // The batch isn't cancelled with any one read. Each caller watches its own deadline and cancellation.
            let ctx = CallContext { cancel: CancellationToken::new(), ..self.ctx.clone() };
            let (machine, run_as) = (self.machine.clone(), self.run_as);
            runtime.spawn(async move { while send_batch(&machine, run_as, &ctx).await {} });
        }
    }
}

/// Waits for a shell, and sends one batch. Returns true if reads are left that no other task will send.
async fn send_batch(machine: &Arc<Machine>, run_as: RunAs, ctx: &CallContext) -> bool {
    let reads = machine.read_queue(run_as);
    let (shell, slot, permit) = match machine.acquire_shell(run_as, Lane::Read, ctx).await {
        Ok(acquired) => acquired,
        Err(error) => {
            let all = std::mem::take(&mut *reads.all());
            all.into_iter().for_each(|read| read.fail(error.clone()));
            return false;
        }
    };

    let (mut groups, are_more) = reads.take();
    if are_more {
        drop(BatchSender { machine: machine.clone(), run_as, ctx: ctx.clone() });
    }

    if groups.is_empty() {
        slot.give_back(shell);
        return false;
    }

    let items: Vec<Vec<Arc<JobItem>>> = groups.iter().map(ReadGroup::items).collect();
    let job = Job::new(items.iter().flatten().cloned().collect(), ctx);
    let (frames, halt) = tokio::select! {
        ended = spawn_job(shell, job, Some(slot), vec![permit]) => ended,
        () = all_abandoned(&mut groups) => return false,
    };

    let (mut frames, mut halt) = (frames.into_iter(), halt.err());
    let mut again = Vec::new();
    for (group, items) in groups.into_iter().zip(items) {
        if frames.len() >= items.len() {
            again.extend(group.answer(&machine.label, frames.by_ref().take(items.len()).collect()));
            continue;
        }
        frames = Vec::new().into_iter();
        match halt.take() {
            Some(JobError::Error(error)) => group.0.into_iter().for_each(|read| read.fail(error.clone())),
            // These reads never started, so they can be sent again.
            Some(JobError::Stale) | None => again.extend(group.0),
        }
    }

    let mut all = reads.all();
    let nobody_sends = all.is_empty();
    all.extend(again);
    nobody_sends && !all.is_empty()
}

async fn all_abandoned(groups: &mut [ReadGroup]) {
    for read in groups.iter_mut().flat_map(|group| &mut group.0) {
        read.gone().await;
    }
}
