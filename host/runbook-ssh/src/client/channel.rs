//! Copies the input and output of one process between its SSH channel and the caller's [`Process`].
//!
//! russh reopens the SSH window as soon as bytes arrive, and stops reading the whole connection once the message queue
//! of one channel is full. So each channel has a task that always takes its messages, and buffers them while the caller
//! is slow:
//!
//! - Up to [`MAX_BUFFERED`] bytes for each channel, other channels aren't delayed at all.
//! - Beyond that, the connection is read at the pace of that caller. A caller that takes nothing for [`STALL_TIMEOUT`]
//!   loses its process (the output ends without an exit status), and the other channels continue.
//! - On a dedicated connection (`bulk`), nothing is buffered and nobody is cut off: the caller's pace slows the sender
//!   down.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use runbook_machine::transport::{INPUT_BURST, Output, ProcessEnds};
use runbook_model::call::Exit;
use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf, Sig};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// The number of output bytes that are buffered for a slow caller before the connection slows down.
const MAX_BUFFERED: usize = 64 << 20;
/// The time for which a caller with a full buffer may take nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The exit status of a process, as far as the server has reported it.
#[derive(Default)]
struct ExitState {
    exit: Option<Exit>,
    /// True if all output has arrived.
    complete: bool,
}

/// Copies input and output until the channel ends or the caller drops the output, and then releases `slot`.
///
/// The output only ends with an exit status if the server reported one and all output has arrived.
pub(crate) async fn carry<S>(
    mut read: ChannelReadHalf,
    write: ChannelWriteHalf<Msg>,
    ends: ProcessEnds,
    bulk: bool,
    label: &str,
    slot: S,
) {
    let write = Arc::new(write);
    let feeder = AbortOnDropHandle::new(tokio::spawn(feed(Arc::clone(&write), ends.input)));
    let out = ends.out;
    let mut end = ExitState::default();
    let mut buffered: VecDeque<Output> = VecDeque::new();
    let mut bytes = 0;
    let mut full_since = None;

    let over = loop {
        let room = if bulk { buffered.is_empty() } else { bytes < MAX_BUFFERED };
        let full = if room || bulk { None } else { Some(*full_since.get_or_insert_with(Instant::now)) };
        tokio::select! {
            biased;
            permit = out.reserve(), if !buffered.is_empty() => match (permit, buffered.pop_front()) {
                (Ok(permit), Some(piece)) => {
                    bytes -= size(&piece);
                    full_since = None;
                    permit.send(piece);
                }
                _ => break false,
            },
            () = out.closed(), if buffered.is_empty() => break false,
            message = read.wait(), if room => match message {
                // A late refusal to run the command also ends the channel, because no other message would follow.
                Some(ChannelMsg::Close | ChannelMsg::Failure) => {
                    end.complete = true;
                    break true;
                }
                Some(message) => {
                    if let Some(piece) = take(message, &mut end) {
                        bytes += size(&piece);
                        buffered.push_back(piece);
                    }
                }
                None => break true,
            },
            () = sleep_until(full.map_or_else(Instant::now, |since| since + STALL_TIMEOUT)), if full.is_some() => {
                tracing::warn!(
                    host = label,
                    "a process was cut off: {MAX_BUFFERED} bytes of its output were not taken for {STALL_TIMEOUT:?}"
                );
                buffered.clear();
                end.exit = None;
                break false;
            }
        }
    };

    drop(feeder);
    if !over {
        // This comes first, because the connection may be blocked until this channel's messages are taken or dropped.
        drop(read);
        // Closing ends the process's input, and lets the server forget the channel.
        let _ = write.close().await;
        drop(slot);
        return;
    }

    // The channel has ended, so the rest of the buffer no longer delays anybody.
    drop((read, write, slot));
    for piece in buffered {
        if out.send(piece).await.is_err() {
            return;
        }
    }

    if let (Some(exit), true) = (end.exit, end.complete) {
        let _ = out.send(Output::Exit(exit)).await;
    }
}

fn take(message: ChannelMsg, end: &mut ExitState) -> Option<Output> {
    match message {
        ChannelMsg::Data { data } => return Some(Output::Stdout(data.into())),
        ChannelMsg::ExtendedData { data, ext: 1 } => return Some(Output::Stderr(data.into())),
        ChannelMsg::Eof => end.complete = true,
        // The protocol has 32 bits for the status, but real systems only use 8.
        ChannelMsg::ExitStatus { exit_status } => end.exit = Some(Exit::Code(exit_status.cast_signed())),
        ChannelMsg::ExitSignal { signal_name, .. } => end.exit = Some(Exit::Signal(signal(signal_name))),
        _ => {}
    }
    None
}

/// Returns the memory that a chunk needs. The overhead is included, so that a flood of single bytes fills the buffer
/// too.
fn size(piece: &Output) -> usize {
    size_of::<Output>()
        + match piece {
            Output::Stdout(data) | Output::Stderr(data) => data.len(),
            Output::Exit(_) => 0,
        }
}

fn signal(signal: Sig) -> String {
    match signal {
        // The name comes from the host. It is normally a short word, but nothing enforces that.
        Sig::Custom(name) => name.chars().filter(char::is_ascii_alphanumeric).take(20).collect(),
        known => format!("{known:?}"),
    }
}

/// Sends input as fast as the server takes it, and then closes it.
async fn feed(write: Arc<ChannelWriteHalf<Msg>>, mut input: mpsc::Receiver<Vec<u8>>) {
    let mut unflushed = 0;
    while let Some(piece) = input.recv().await {
        if unflushed >= INPUT_BURST {
            unflushed = 0;
            tokio::task::yield_now().await;
        }
        unflushed += piece.len();
        if write.data_bytes(piece).await.is_err() {
            return;
        }
    }
    let _ = write.eof().await;
}
