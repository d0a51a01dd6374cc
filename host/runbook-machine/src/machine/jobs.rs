//! Schedules jobs on the helper shells of a machine.

use std::sync::Arc;

use runbook_model::call::CallError;
use runbook_traits::backend::CallContext;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::machine::pipelining::UserPipeline;
use crate::machine::{ConnectionSource, Machine, RunAs, batch};
use crate::protocol::frame::Frame;
use crate::protocol::item::JobItem;
use crate::protocol::prepare::Stdin;
use crate::shell::Shell;
use crate::shell::job::{Feed, Job, JobError, JobResult};
use crate::shell::open::ShellOpener;
use crate::shell::pool::{Lane, ShellSlot};
use crate::shell::reads::PipelinedReads;

/// The size in bytes above which a stream gets its own connection or shell, so that it doesn't delay other calls.
const BULK_SIZE: u64 = 16 << 20;

impl Machine {
    /// Runs items in order on one helper shell, in one round trip. Of a write, only the first item is sure to run and
    /// to have a frame.
    pub(crate) async fn run(
        self: &Arc<Self>,
        run_as: RunAs,
        lane: Lane,
        make: impl Fn() -> Result<Vec<JobItem>, CallError>,
        ctx: &CallContext,
        leftovers: &[String],
    ) -> Result<Vec<Frame>, CallError> {
        /// The number of shells to try. A shell that still has processes of an earlier job is detected before anything
        /// runs, and is replaced.
        const SHELL_ATTEMPTS: usize = 4;
        if lane == Lane::Read {
            return batch::run(self, run_as, make()?, ctx).await;
        }
        for _ in 0..SHELL_ATTEMPTS {
            let (shell, slot, permit) = self.acquire_shell(run_as, lane, ctx).await?;
            let mut items = Vec::from_iter(make()?.into_iter().map(Arc::new));
            // In a shell, later items could overtake the output that is being saved.
            if items.len() > 1 && !shell.is_worker_for(&items[0]) {
                items.truncate(1);
            }
            let pipelining = Some(self.pipelined_reads(run_as));
            let job = Job { leftovers: leftovers.to_vec(), pipelining, ..Job::new(items, ctx) };
            match spawn_job(shell, job, Some(slot), vec![permit]).await {
                (frames, Ok(())) => return Ok(frames),
                (frames, Err(_)) if !frames.is_empty() => return Ok(frames),
                (_, Err(JobError::Stale)) => {}
                (_, Err(JobError::Error(error))) => return Err(error),
            }
        }
        Err(CallError::Unreachable(format!("no usable helper shell on {}", self.name)))
    }

    /// Waits for a permit in the lane, and then for a shell.
    pub(crate) async fn acquire_shell(
        &self,
        run_as: RunAs,
        lane: Lane,
        ctx: &CallContext,
    ) -> Result<(Shell, ShellSlot, OwnedSemaphorePermit), CallError> {
        let connection = self.connection(ctx).await?;
        let shells = connection.shells(run_as);
        let waiting_for = if lane == Lane::Write { "another change" } else { "other looks" };
        let permit = self.wait(shells.permits(lane).acquire_owned(), ctx, waiting_for).await?;
        let permit = permit.map_err(|_| self.lost())?;
        let mut slot = self.wait(shells.slot(), ctx, "a shell").await?;
        let shell = match slot.shell.take() {
            Some(shell) => shell,
            None => self.open(&connection, run_as, ctx).await?,
        };
        Ok((shell, slot, permit))
    }

    /// Runs one item that reads data from the shell's standard input. An item that reads a known amount can use a shell
    /// from the pool.
    pub(crate) async fn run_with_input(
        self: &Arc<Self>,
        run_as: RunAs,
        item: JobItem,
        feed: Feed,
        ctx: &CallContext,
        leftovers: &[String],
        lane: Lane,
    ) -> Result<Frame, CallError> {
        let connection = self.connection(ctx).await?;
        let mut permits = Vec::new();
        // Writes to a machine run one at a time, even those that have their own shell.
        if lane == Lane::Write {
            let permit = connection.shells(run_as).permits(lane).acquire_owned();
            permits.push(self.wait(permit, ctx, "another change").await?.map_err(|_| self.lost())?);
        }

        let permit = self.wait(connection.feeds.clone().acquire_owned(), ctx, "other transfers").await?;
        permits.push(permit.map_err(|_| self.lost())?);
        let size = match item.stdin() {
            Some(Stdin::Part(bytes)) => Some(*bytes),
            _ => None,
        };

        let mut slot = match size {
            Some(..BULK_SIZE) => Some(self.wait(connection.shells(run_as).slot(), ctx, "a shell").await?),
            _ => None,
        };

        // The data can only be sent once, so don't use a shell that may turn out to be stale.
        let shell = match slot.as_mut().and_then(|slot| slot.shell.take()).filter(Shell::is_clean) {
            Some(shell) => shell,
            None if slot.is_some() => self.open(&connection, run_as, ctx).await?,
            // Large amounts of data pass faster through the shell's tools than through the worker.
            None => {
                let opener = ShellOpener { perl: false, ..self.opener(&connection, run_as, ctx)? };
                self.wait(opener.open(ctx.deadline), ctx, "a shell").await??
            }
        };

        let pipelining = (lane == Lane::Write).then(|| self.pipelined_reads(run_as));
        let leftovers = leftovers.to_vec();
        let job = Job { feed: Some(feed), leftovers, pipelining, ..Job::new(vec![Arc::new(item)], ctx) };
        self.single_frame(spawn_job(shell, job, slot, permits).await)
    }

    /// Runs one item on its own shell, and streams its standard output of about `size` bytes to `sink`.
    pub(crate) async fn run_with_sink(
        &self,
        run_as: RunAs,
        item: JobItem,
        sink: mpsc::Sender<Vec<u8>>,
        size: u64,
        ctx: &CallContext,
    ) -> Result<Frame, CallError> {
        let connection = self.connection(ctx).await?;
        let permit = self.wait(connection.streams.clone().acquire_owned(), ctx, "other transfers").await?;
        let permit = permit.map_err(|_| self.lost())?;
        let mut opener = self.opener(&connection, run_as, ctx)?;
        let mut own = None;
        if let ConnectionSource::Connector(connector) = &self.source
            && size > BULK_SIZE
        {
            let connecting = connector.connect(&self.name, ctx.deadline);
            opener.transport = self.wait(connecting, ctx, "a connection").await??;
            own = Some(opener.transport.clone());
        }
        let shell = self.wait(opener.open(ctx.deadline), ctx, "a shell").await??;
        let job = Job { sink: Some(sink), ..Job::new(vec![Arc::new(item)], ctx) };
        let frames = spawn_job(shell, job, None, vec![permit]).await;
        if let Some(own) = own {
            own.close().await;
        }
        self.single_frame(frames)
    }

    fn single_frame(&self, ended: JobResult) -> Result<Frame, CallError> {
        match ended {
            (mut frames, Ok(())) => frames.pop().ok_or_else(|| self.lost()),
            (_, Err(JobError::Error(error))) => Err(error),
            (_, Err(JobError::Stale)) => Err(self.lost()),
        }
    }

    /// Runs one script of this crate, and returns its standard output if it succeeded.
    pub(crate) async fn script(
        self: &Arc<Self>,
        run_as: RunAs,
        lane: Lane,
        item: impl Fn() -> JobItem,
        ctx: &CallContext,
        leftovers: &[String],
    ) -> Result<Vec<u8>, CallError> {
        let what = item().what;
        let frames = self.run(run_as, lane, || Ok(vec![item()]), ctx, leftovers).await?;
        let frame = frames.into_iter().next().ok_or_else(|| self.lost())?;
        self.label.script_output(&what, frame)
    }

    fn pipelined_reads(self: &Arc<Self>, run_as: RunAs) -> Arc<dyn PipelinedReads> {
        Arc::new(UserPipeline { machine: Arc::clone(self), run_as })
    }
}

/// Runs a job in its own task, so that its commands are stopped properly even if the caller is dropped.
pub(crate) async fn spawn_job(
    shell: Shell,
    job: Job,
    slot: Option<ShellSlot>,
    permits: Vec<OwnedSemaphorePermit>,
) -> JobResult {
    let (answer, answered) = oneshot::channel();
    let abandoned = CancellationToken::new();
    let guard = abandoned.clone().drop_guard();
    tokio::spawn(async move {
        let (deadline, pipelining) = (job.deadline, job.pipelining.clone());
        let (shell, result) = shell.run(job, abandoned).await;
        let mut slot = slot;
        let followed = match (shell, pipelining) {
            (Some(shell), Some(reads)) if shell.is_followed() => Some((shell, reads)),
            (shell, _) => {
                if let Some(mut slot) = slot.take() {
                    slot.shell = shell;
                }
                None
            }
        };
        drop(permits);
        if answer.send(result).is_err() {
            tracing::debug!("a command was stopped that nobody waited for");
        }
        if let Some((shell, reads)) = followed {
            let shell = shell.answer(reads.label(), deadline).await;
            if let Some(mut slot) = slot {
                slot.shell = shell;
            }
        }
    });

    let result = answered.await;
    guard.disarm();
    let ending = || JobError::Error(CallError::Unreachable("the program is ending".to_owned()));
    result.unwrap_or_else(|_| (Vec::new(), Err(ending())))
}
