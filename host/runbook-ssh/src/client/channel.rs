//! Copies the input and output of one process between its SSH channel and the caller's [`Process`].
//!
//! russh reopens a channel's window as its output is taken. So a slow caller slows down its own process, and no other.

use std::sync::Arc;

use runbook_machine::transport::{INPUT_BURST, OUTPUT_CHUNK, Output, ProcessEnds};
use runbook_model::call::Exit;
use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf, Sig};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// The caller has dropped the output.
struct Abandoned;

/// Copies input and output until the channel ends or the caller drops the output, and then releases `slot`.
///
/// The output only ends with an exit status if the server reported one and all output has arrived.
pub(crate) async fn carry<S>(read: ChannelReadHalf, write: ChannelWriteHalf<Msg>, ends: ProcessEnds, slot: S) {
    let write = Arc::new(write);
    let feeder = AbortOnDropHandle::new(tokio::spawn(feed(Arc::clone(&write), ends.input)));
    let ended = pass_on(read, &ends.out).await;
    drop(feeder);
    if ended.is_err() {
        // Closing ends the process's input, and lets the server forget the channel.
        let _ = write.close().await;
    }
    drop((write, slot));
    if let Ok(Some(exit)) = ended {
        let _ = ends.out.send(Output::Exit(exit)).await;
    }
}

/// Passes the output on until the channel ends. Returns the exit status, unless some output may be missing.
async fn pass_on(mut read: ChannelReadHalf, out: &mpsc::Sender<Output>) -> Result<Option<Exit>, Abandoned> {
    let (mut exit, mut is_complete) = (None, false);
    loop {
        let message = tokio::select! {
            biased;
            () = out.closed() => return Err(Abandoned),
            message = read.wait() => message,
        };
        match message {
            Some(ChannelMsg::Data { data }) => send(out, &data, Output::Stdout).await?,
            Some(ChannelMsg::ExtendedData { data, ext: 1 }) => send(out, &data, Output::Stderr).await?,
            Some(ChannelMsg::Eof) => is_complete = true,
            // The protocol has 32 bits for the status, but real systems only use 8.
            Some(ChannelMsg::ExitStatus { exit_status }) => exit = Some(Exit::Code(exit_status.cast_signed())),
            Some(ChannelMsg::ExitSignal { signal_name, .. }) => exit = Some(Exit::Signal(signal(signal_name))),
            // A late refusal to run the command also ends the channel, because no other message would follow.
            Some(ChannelMsg::Close | ChannelMsg::Failure) => return Ok(exit),
            Some(_) => {}
            None => return Ok(exit.filter(|_| is_complete)),
        }
    }
}

/// Sends data in chunks, because russh joins waiting packets up to the size of the window.
async fn send(out: &mpsc::Sender<Output>, data: &[u8], stream: fn(Vec<u8>) -> Output) -> Result<(), Abandoned> {
    for chunk in data.chunks(OUTPUT_CHUNK) {
        out.send(stream(chunk.to_vec())).await.map_err(|_| Abandoned)?;
    }
    Ok(())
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
