//! Helper shells are long-lived `sh` processes on a machine. Each runs one job at a time.
//!
//! The text of a command is sent to the shell's standard input. So a command costs one round trip and one fork, and no
//! process has a secret in its arguments. A shell whose job didn't end cleanly is never used again.

mod exchange;
mod followers;
pub(crate) mod job;
pub(crate) mod mounts;
pub(crate) mod open;
pub(crate) mod pool;
pub(crate) mod reads;
mod stop;
pub(crate) mod typed_password;

use std::collections::VecDeque;
use std::sync::Arc;

use runbook_model::call::CallError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::protocol::frame::{Frame, FrameError, FrameParser, FrameSpec};
use crate::protocol::item::{JobItem, Library};
use crate::protocol::prepare::Stdin;
use crate::protocol::quote::nonce;
use crate::protocol::script::script;
use crate::protocol::worker::{WORKER, block};
use crate::shell::exchange::Exchange;
use crate::shell::followers::Followers;
use crate::shell::job::{Job, JobError, JobResult};
use crate::shell::open::{HelperKind, IDENTIFY, SET_UP, ShellOpener};
use crate::shell::stop::StopReason;
use crate::transport::{INPUT_BURST, Output, Process};

/// The most characters of a boot id. Linux uses 36.
const LONGEST_BOOT_ID: usize = 64;

/// An open helper shell on a machine.
pub(crate) struct Shell {
    opener: ShellOpener,
    kind: HelperKind,
    stdin: Option<mpsc::Sender<Vec<u8>>>,
    output: mpsc::Receiver<Output>,
    /// The shell's pid. `None` until its first job has set it up.
    pid: Option<u32>,
    /// The libraries that are already defined in the shell.
    libraries: Vec<Library>,
    /// True if the worker has received the part of its source that makes writes.
    has_write_code: bool,
    /// The process groups of the last job.
    previous: Vec<u32>,
    followers: Followers,
}

impl Shell {
    pub(crate) fn new(opener: ShellOpener, process: Process, kind: HelperKind) -> Self {
        let (stdin, output) = (Some(process.stdin), process.output);
        Self {
            opener,
            kind,
            stdin,
            output,
            pid: None,
            libraries: Vec::new(),
            has_write_code: false,
            previous: Vec::new(),
            followers: Followers::default(),
        }
    }

    /// True if the shell can still be used. Drops any output that arrived while it was idle.
    pub(crate) fn is_alive(&mut self) -> bool {
        loop {
            match self.output.try_recv() {
                Ok(Output::Exit(_)) | Err(mpsc::error::TryRecvError::Disconnected) => return false,
                Ok(_) => {}
                Err(mpsc::error::TryRecvError::Empty) => return !self.opener.transport.is_closed(),
            }
        }
    }

    /// True if no process of the last job can still be running.
    pub(crate) fn is_clean(&self) -> bool {
        self.previous.is_empty()
    }

    /// True if the worker would run this item by itself.
    pub(crate) fn is_worker_for(&self, item: &JobItem) -> bool {
        self.kind == HelperKind::Perl && item.operation("").is_some()
    }

    /// Runs a job. Returns the shell if it can be used again, and the frames of the items that ended.
    ///
    /// The caller cancels `abandoned` when nobody waits for the result any more. The running command is then stopped.
    pub(crate) async fn run(mut self, mut job: Job, abandoned: CancellationToken) -> (Option<Self>, JobResult) {
        let is_new = self.pid.is_none();
        if is_new {
            let boot_id_file = self.opener.boot_id_file.as_bytes().to_vec();
            let identify = JobItem::script("setting the helper shell up", IDENTIFY, vec![boot_id_file]);
            job.items.insert(0, Arc::new(identify.or_worker_operation("who")));
        }

        let specs = job.items.iter().map(|item| FrameSpec {
            nonce: nonce(),
            follow: item.follow.clone(),
            output_limit: item.output_limit,
            pass_on: job.sink.is_some(),
        });
        let mut specs: Vec<FrameSpec> = specs.collect();
        if let (true, Some(spec)) = (is_new, specs.first_mut()) {
            spec.pass_on = false;
        }

        let (text, own) = self.text(&job.items, &specs);
        // Input data is addressed to its reader: `D` for a worker operation, and `S` for the worker's shell.
        let letter = (self.kind == HelperKind::Perl).then_some(if own == job.items.len() { 'D' } else { 'S' });
        // Reads are only pipelined after jobs that the worker runs alone. With a shell, their answers could get
        // mixed up with the output of processes that a command left running.
        let pipelining = job.pipelining.take().filter(|_| self.kind == HelperKind::Perl && own == job.items.len());

        let mut frames = FrameParser::new(specs);
        // A shell exits after a command that reads its whole input, and after a script that didn't read its share.
        // Otherwise it would run the unread data as shell text.
        let part = job.items.iter().find_map(|item| match item.stdin() {
            Some(Stdin::Part(bytes)) => Some(*bytes),
            _ => None,
        });

        let fed = job.feed.is_some();
        let exchange = Exchange {
            items: &job.items,
            deadline: job.deadline,
            cancel: &job.cancel,
            abandoned: &abandoned,
            feed: job.feed,
            part,
            letter,
            sink: job.sink,
            pipelining,
        };
        let result = self.exchange(exchange, chunks(&text), &mut frames).await;
        if is_new {
            self.pid = frames.frame(0).and_then(|frame| self.read_identity(frame));
        }

        // Only the shell's commands are tracked. Those that the worker starts don't hold its streams.
        let by_shell = (own..job.items.len()).filter_map(|n| frames.frame(n));
        self.previous = by_shell.flat_map(|frame| frame.pids.iter().copied()).collect();
        // Each pid was reported on both streams.
        self.previous.sort_unstable();
        self.previous.dedup();
        let ended = |mut frames: Vec<Frame>| {
            if is_new && !frames.is_empty() {
                frames.remove(0);
            }
            frames
        };

        match result {
            Ok(()) if self.pid.is_none() => {
                let text = format!("the helper shell on {} gave a garbled answer", self.opener.machine);
                (None, (Vec::new(), Err(JobError::Error(CallError::Unreachable(text)))))
            }
            Ok(()) => {
                let frames = ended(frames.into_frames());
                let is_over = fed && (part.is_none() || frames.iter().any(|frame| frame.status != 0));
                ((!is_over).then_some(self), (frames, Ok(())))
            }
            Err(StopReason::Frame(FrameError::Stale)) => (None, (Vec::new(), Err(JobError::Stale))),
            Err(stop) => {
                let error = self.stop_job(stop, &job.items, &frames, job.leftovers).await;
                let current = frames.current();
                let mut frames = frames.into_frames();
                frames.truncate(current);
                (None, (ended(frames), Err(JobError::Error(error))))
            }
        }
    }

    /// Returns the text to send for the items, and the number of leading items that the worker runs without a shell.
    fn text(&mut self, items: &[Arc<JobItem>], specs: &[FrameSpec]) -> (Vec<u8>, usize) {
        let mut text = Vec::new();
        let mut own = 0;
        if self.kind == HelperKind::Perl {
            for (item, spec) in items.iter().zip(specs) {
                let Some(operation) = encode_for_worker(item, &spec.nonce, &mut self.has_write_code) else { break };
                if own == 0 && !self.previous.is_empty() {
                    // A process that an earlier command left running could write into the worker's output.
                    let groups = self.previous.iter().map(|group| format!(" {group}")).collect::<String>();
                    text.extend(block('B', format!("{}{groups}", spec.nonce).as_bytes()));
                }
                text.extend(operation);
                own += 1;
            }
        }

        let (items, specs) = (&items[own..], &specs[own..]);
        if items.is_empty() {
            return (text, own);
        }

        let mut first: Vec<&str> = Vec::new();
        for library in [SET_UP].iter().chain(items.iter().flat_map(|item| item.needs())) {
            // Libraries are compared by address, because each text exists only once.
            if !self.libraries.iter().any(|known| std::ptr::eq(*known, *library)) {
                self.libraries.push(library);
                first.push(library);
            }
        }

        let shell = script(items, specs, &first, &self.previous);
        match self.kind {
            HelperKind::Sh => text = shell,
            HelperKind::Perl => text.extend(block('S', &shell)),
        }
        (text, own)
    }

    /// Parses the frame in which a new shell identifies itself. Stores the boot id, and returns the pid.
    fn read_identity(&self, frame: &Frame) -> Option<u32> {
        let said = String::from_utf8_lossy(frame.stdout.head());
        let mut words = said.lines().next()?.splitn(3, ' ').map(str::trim);
        let mut next = || words.next().unwrap_or_default();
        let (pid, boot_id, tool) = (next(), next(), next());
        // All shells of a connection see the same boot id, so only the first one counts.
        let plain = boot_id.chars().filter(char::is_ascii_graphic).take(LONGEST_BOOT_ID);
        self.opener.boot_id.get_or_init(|| {
            self.opener.mounts.set(mounts::parse(frame.stdout.head()));
            if boot_id == "-" { String::new() } else { plain.collect() }
        });
        if tool.is_empty() {
            tracing::warn!(
                machine = self.opener.machine,
                "neither setsid nor perl there: a command that must be stopped is found by its parents only"
            );
        }
        pid.parse().ok()
    }
}

/// Encodes an item for the worker, or returns `None` if it needs a shell. The worker's code for writes is put in front
/// if the item needs it. `has_write_code` tracks whether that code has been sent.
fn encode_for_worker(item: &JobItem, nonce: &str, has_write_code: &mut bool) -> Option<Vec<u8>> {
    let operation = item.operation(nonce)?;
    if *has_write_code || !item.needs_write_code() {
        return Some(operation);
    }
    *has_write_code = true;
    Some([block('L', WORKER.changes.as_bytes()), operation].concat())
}

/// Splits text into the chunks in which it is sent.
pub(crate) fn chunks(text: &[u8]) -> VecDeque<Vec<u8>> {
    text.chunks(INPUT_BURST).map(<[u8]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_is_told_once_how_to_change_something_and_not_before_it_has_to() {
        let mut has_write_code = false;
        let letter = |operation| {
            let item = JobItem::script("x", ":", Vec::new()).or_worker_operation(operation);
            encode_for_worker(&item, "nonce", &mut has_write_code).and_then(|text| text.first().copied())
        };
        let letters = ["who", "ask", "look", "acquire", "write", "ask"].map(letter);
        assert_eq!(letters, b"FFFLFF".map(Some));
        assert!(WORKER.changes.contains("sub change_file {") && WORKER.changes.contains("sub acquire {"));
    }
}
