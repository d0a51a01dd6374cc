//! Streams the source file of a copy, without ever holding all of it in memory.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use runbook_model::call::{CallError, SourceRef, Target};
use runbook_traits::backend::CallContext;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;

use crate::files::controller::cached_sha256;
use crate::machine::Machine;
use crate::protocol::item::JobItem;
use crate::shell::job::Feed;

/// The number of chunks that may be in flight between the source and the destination.
const IN_FLIGHT: usize = 8;
/// The size in bytes of a chunk of a file on the controller.
const CHUNK_SIZE: usize = 64 << 10;

const READ: &str = r#"[ -f "$1" ] || { echo "no file is there any more" >&2; exit 1; }
exec cat <"$1"
"#;

/// Streams a source file. The stream fails if the file no longer has the size and hash in `source`. The last chunk is
/// held back until that is checked, so a receiver that gets all chunks has the right content.
pub(crate) fn stream(machine: Arc<Machine>, source: SourceRef, ctx: CallContext) -> Feed {
    let (send, feed) = mpsc::channel(IN_FLIGHT);
    tokio::spawn(async move {
        let end = if source.target == Target::Controller {
            let to = send.clone();
            let reading = tokio::task::spawn_blocking(move || from_controller(&source, &to, &ctx));
            reading.await.unwrap_or_else(|_| Err(CallError::Failed("the program is ending".to_owned())))
        } else {
            from_machine(&machine, &source, &send, &ctx).await
        };
        if let Err(error) = end {
            // The receiver may already be gone, with an error of its own.
            let _gone = send.send(Err(error)).await;
        }
    });
    feed
}

type FeedSender = mpsc::Sender<Result<Vec<u8>, CallError>>;

/// Streams a file of the controller directly. It stops early if the receiver is gone.
fn from_controller(source: &SourceRef, to: &FeedSender, ctx: &CallContext) -> Result<(), CallError> {
    let mut check = StreamCheck::new(source, ctx);
    let failed = |e: io::Error| CallError::Failed(format!("reading {} on the controller: {e}", source.path));
    // O_NONBLOCK avoids hanging if the file has been replaced by a named pipe.
    let mut file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(&source.path).map_err(failed)?;
    if !file.metadata().map_err(failed)?.is_file() {
        return Err(failed(io::Error::other("no file is there any more")));
    }

    // The file was hashed when it was opened as a source. It is only hashed again if it has been touched since.
    let is_as_pinned = |file: &File| cached_sha256(file).is_some_and(|sha256| sha256 == source.sha256);
    check.hashes = !is_as_pinned(&file);
    let mut last = None;

    loop {
        let mut piece = vec![0; CHUNK_SIZE];
        let read = match file.read(&mut piece) {
            Ok(0) if !check.hashes && !is_as_pinned(&file) => {
                let path = &source.path;
                return Err(CallError::Conflict(format!("{path} on the controller was changed while it was copied")));
            }
            Ok(0) => {
                check.check("the controller")?;
                // A failed send only means that the receiver is gone.
                let _ = last.map(|last| to.blocking_send(Ok(last)));
                return Ok(());
            }
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(failed(error)),
        };
        piece.truncate(read);
        check.add(&piece);
        if let Some(before) = last.replace(piece)
            && to.blocking_send(Ok(before)).is_err()
        {
            return Ok(());
        }
    }
}

/// Streams a file of another machine.
async fn from_machine(
    machine: &Arc<Machine>,
    source: &SourceRef,
    to: &FeedSender,
    ctx: &CallContext,
) -> Result<(), CallError> {
    let what = format!("reading {}", source.path);
    let (sink, pieces) = mpsc::channel::<Vec<u8>>(IN_FLIGHT);
    let item = JobItem::script(what.clone(), READ, vec![source.path.clone().into_bytes()]);
    let reading = machine.run_with_sink(machine.privileged(), item, sink, source.size, ctx);

    // This future owns the receiver of the chunks, so reading stops when the future ends.
    let passing = async move {
        let (mut pieces, mut check) = (pieces, StreamCheck::new(source, ctx));
        let mut last = None;
        while let Some(piece) = pieces.recv().await {
            check.add(&piece);
            if let Some(before) = last.replace(piece)
                && to.send(Ok(before)).await.is_err()
            {
                break;
            }
        }
        (check, last)
    };

    let (frame, (check, last)) = tokio::join!(reading, passing);
    machine.label.script_output(&what, frame?)?;
    check.check(&machine.name)?;
    if let Some(last) = last {
        // A failed send only means that the receiver is gone.
        let _ = to.send(Ok(last)).await;
    }
    Ok(())
}

/// The size and hash of the bytes that have been streamed so far.
struct StreamCheck<'a> {
    source: &'a SourceRef,
    ctx: &'a CallContext,
    what: String,
    /// True if the bytes have to be hashed, because they aren't known to be unchanged.
    hashes: bool,
    hash: Sha256,
    size: u64,
}

impl<'a> StreamCheck<'a> {
    fn new(source: &'a SourceRef, ctx: &'a CallContext) -> Self {
        Self { source, ctx, what: format!("copying {}", source.path), hashes: true, hash: Sha256::new(), size: 0 }
    }

    fn add(&mut self, piece: &[u8]) {
        if self.hashes {
            self.hash.update(piece);
        }
        self.size += piece.len() as u64;
        self.ctx.progress.progress(&self.what, self.size, Some(self.source.size), "bytes");
    }

    /// Fails if the streamed bytes don't have the source's size and hash.
    fn check(self, name: &str) -> Result<(), CallError> {
        let (source, size) = (self.source, self.size);
        let sha256 = if self.hashes { hex::encode(self.hash.finalize()) } else { source.sha256.clone() };
        if (size, sha256.as_str()) == (source.size, source.sha256.as_str()) {
            return Ok(());
        }
        Err(CallError::Conflict(format!(
            "{} on {name} is not what it was when it was opened: {size} bytes, sha256 {sha256}; it was {} bytes, \
             sha256 {}",
            source.path, source.size, source.sha256
        )))
    }
}
