//! The work that is given to a helper shell, and its result.

use std::sync::Arc;
use std::time::Instant;

use runbook_model::call::CallError;
use runbook_traits::backend::CallContext;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::protocol::frame::Frame;
use crate::protocol::item::JobItem;
use crate::shell::reads::PipelinedReads;

/// The size in bytes of a streamed chunk.
const CHUNK_SIZE: usize = 64 << 10;

/// The work that a shell does in one round trip.
pub(crate) struct Job {
    /// The items, which run in order.
    pub(crate) items: Vec<Arc<JobItem>>,
    pub(crate) deadline: Instant,
    pub(crate) cancel: CancellationToken,
    /// The data for the standard input of the job's only item.
    pub(crate) feed: Option<Feed>,
    /// Receives the standard output of the job's only item.
    pub(crate) sink: Option<mpsc::Sender<Vec<u8>>>,
    /// The paths on the machine that are removed if the job has to be stopped.
    pub(crate) leftovers: Vec<String>,
    /// The source of reads that may be sent right after this job.
    pub(crate) pipelining: Option<Arc<dyn PipelinedReads>>,
}

impl Job {
    /// Creates a job that streams neither its input nor its output.
    pub(crate) fn new(items: Vec<Arc<JobItem>>, ctx: &CallContext) -> Self {
        let (deadline, cancel) = (ctx.deadline, ctx.cancel.clone());
        Self { items, deadline, cancel, feed: None, sink: None, leftovers: Vec::new(), pipelining: None }
    }
}

/// A stream of byte chunks, which may end with an error.
pub(crate) type Feed = mpsc::Receiver<Result<Vec<u8>, CallError>>;

/// The reason why a job didn't finish.
pub(crate) enum JobError {
    /// The shell was unusable, and nothing was run. Another shell may try the job.
    Stale,
    /// The job failed with an error for the caller.
    Error(CallError),
}

/// The frames of the items that ended, and the reason why the others didn't.
pub(crate) type JobResult = (Vec<Frame>, Result<(), JobError>);

/// Streams bytes from memory.
pub(crate) fn feed_from_bytes(bytes: Vec<u8>) -> Feed {
    let (send, feed) = mpsc::channel(4);
    tokio::spawn(async move {
        for piece in bytes.chunks(CHUNK_SIZE) {
            if send.send(Ok(piece.to_vec())).await.is_err() {
                return;
            }
        }
    });
    feed
}
