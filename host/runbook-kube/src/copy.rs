//! Streams files into and out of pods. A copy only succeeds if the SHA-256 is the same at both ends.
//!
//! Like `kubectl cp`, it runs programs in the container, because Kubernetes has no API for files.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use async_trait::async_trait;
use runbook_model::bytes::Bytes;
use runbook_model::call::{CallError, FilePrior, SourceRef, Target, Verdict};
use runbook_traits::backend::CallContext;
use sha2::{Digest as _, Sha256};
use tokio::fs;
use tokio::io::{AsyncRead, AsyncWriteExt as _, ReadBuf};

use crate::exec::{Container, OutputBuffer, OutputSink, ProcessInput};
use crate::session::Api;

/// The number of bytes between two progress reports.
const PROGRESS_INTERVAL: u64 = 1 << 20;
/// The number of attempts to copy a file out of a pod. Some servers lose the end of a long output.
const MAX_ATTEMPTS: u32 = 3;
/// Numbers the temporary files of concurrent downloads.
static PARTIALS: AtomicU64 = AtomicU64::new(0);

/// A shell snippet that sets `$to` to the path `$1`, or to its target if it is a symbolic link.
const RESOLVE_LINK: &str = r#"
to=$1
[ ! -L "$1" ] || { to=$(readlink -f "$1" && echo x) && to=${to%?x}; } || to=$1
"#;

/// A shell snippet that receives the file `$to`. It writes exactly `$2` bytes of input to a temporary file, checks them
/// against the SHA-256 `$3`, and renames the file into place with the old mode and owner. Exit code 65 means that the
/// checksum differs. The shell keeps running so that stdout and stderr stay open: containerd cuts off the input of a
/// process that closes them.
///
/// `$4` identifies the path, and `$5` this copy. An earlier copy that lost its connection may still be running. Its
/// temporary file is removed, so it can't change anything.
const RECEIVE: &str = r#"
if [ -d "$to" ]; then echo "it is a directory" >&2; exit 73; fi
new="${to%/*}/.runbook-$4-$5"
rm -f "${to%/*}/.runbook-$4-"* || exit 73
head -c "$2" > "$new" || { rm -f "$new"; exit 74; }
sum=$(sha256sum < "$new") || { rm -f "$new"; exit 74; }
if [ "${sum%% *}" != "$3" ]; then
  rm -f "$new"; echo "what arrived has the SHA-256 ${sum%% *}" >&2; exit 65
fi
if [ -f "$to" ]; then
  chown "$(stat -c %u:%g "$to")" "$new" 2>/dev/null
  chmod "$(stat -c %a "$to")" "$new" 2>/dev/null
fi
mv -f "$new" "$to" || { rm -f "$new"; exit 73; }
"#;

/// Returns the command line that receives a file in a pod.
fn receive(path: &str, size: u64, sha256: &str) -> [String; 9] {
    let script = format!("{RESOLVE_LINK}{RECEIVE}");
    let place = hex::encode(Sha256::digest(path));
    let copy = format!("{:016x}", RandomState::new().hash_one(path));
    ["sh", "-c", &script, "sh", path, &size.to_string(), sha256, &place[..16], &copy].map(str::to_owned)
}

impl Api {
    /// Returns the SHA-256 of a file in a pod, or `None` if the file doesn't exist.
    pub(crate) async fn sha256(&self, container: Container<'_>, path: &str) -> Result<Option<String>, CallError> {
        let what = format!("check {path} in {}", container.pod);
        check_path(path)?;
        let output = self.observe(container, &["sha256sum".to_owned(), path.to_owned()]).await?;
        if output.exit_code == 0 {
            // sha256sum puts a backslash before the sum if it escapes characters of the name.
            let text = output.stdout.lossy().trim_start_matches('\\').to_owned();
            let sum: String = text.chars().take_while(char::is_ascii_hexdigit).collect();
            if sum.len() == 64 {
                return Ok(Some(sum.to_ascii_lowercase()));
            }
            return Err(CallError::Failed(format!("{}: sha256sum said {text:?}", self.at(&what))));
        }
        let message = output.stderr.lossy();
        if message.contains("No such file or directory") {
            return Ok(None);
        }
        Err(CallError::Failed(format!("{}: {}", self.at(&what), message.trim())))
    }

    /// Reads a file with this SHA-256 from a pod, for a later undo. Returns `None` if it is larger than
    /// [`FilePrior::KEEP`].
    pub(crate) async fn read_for_undo(
        &self,
        container: Container<'_>,
        path: &str,
        sha256: &str,
    ) -> Result<Option<Bytes>, CallError> {
        let what = format!("keep {path} in {}", container.pod);
        // Read one extra byte to detect a file that is too large.
        let argv = ["head", "-c", &(FilePrior::KEEP + 1).to_string(), path].map(str::to_owned);
        for _ in 0..MAX_ATTEMPTS {
            let mut sink = MemorySink(Vec::new());
            let (exit_code, stderr) = self.process(container, &argv, false, None, &mut sink).await?;
            if exit_code != 0 {
                return Err(CallError::Failed(format!("{}: {}", self.at(&what), stderr.lossy().trim())));
            }
            if sink.0.len() as u64 > FilePrior::KEEP {
                return Ok(None);
            }
            if hex::encode(Sha256::digest(&sink.0)) == sha256 {
                return Ok(Some(Bytes(sink.0)));
            }
        }
        Err(self.incomplete_copy(&what))
    }

    /// Restores a file in a pod to its content `before`. Refuses unless the file still has the SHA-256 `left`, which
    /// the run wrote.
    pub(crate) async fn put_back(
        &self,
        container: Container<'_>,
        path: &str,
        before: Option<&Bytes>,
        left: &str,
    ) -> Result<Verdict, CallError> {
        let what = format!("put {path} in {} back", container.pod);
        let wanted = before.map(|before| hex::encode(Sha256::digest(&before.0)));
        let now = self.sha256(container, path).await?;
        if now == wanted {
            return Ok(Verdict::Unchanged);
        }

        if now.as_deref() != Some(left) {
            let now = now.map_or_else(|| "there is no such file".to_owned(), |sum| format!("its SHA-256 is {sum}"));
            return Err(CallError::Conflict(format!(
                "{}: it is not what was left there (SHA-256 {left}): {now}; put it as it should be by hand",
                self.at(&what)
            )));
        }

        let (Some(before), Some(sha256)) = (before, wanted) else {
            let argv = ["sh", "-c", &format!("{RESOLVE_LINK}rm -f \"$to\""), "sh", path].map(str::to_owned);
            let output = self.change(container, &argv, &[]).await?;
            return match output.exit_code {
                0 => Ok(Verdict::Changed),
                _ => Err(CallError::Failed(format!("{}: {}", self.at(&what), output.stderr.lossy().trim()))),
            };
        };

        let path_here = "what was kept of it".to_owned();
        let source = SourceRef { target: Target::Controller, path: path_here, size: before.0.len() as u64, sha256 };
        self.copy_in(container, &source, Box::new(io::Cursor::new(before.0.clone())), path).await
    }

    fn incomplete_copy(&self, what: &str) -> CallError {
        CallError::Conflict(format!(
            "{}: it did not arrive whole {MAX_ATTEMPTS} times; something writes to it, or the connection loses data",
            self.at(what)
        ))
    }

    /// Copies a source file into a pod.
    pub(crate) async fn copy_in(
        &self,
        container: Container<'_>,
        source: &SourceRef,
        reader: Box<dyn AsyncRead + Send + Unpin>,
        path: &str,
    ) -> Result<Verdict, CallError> {
        check_path(path)?;
        let what = format!("copy {} to {path} in {}", source.path, container.pod);
        let sent = Arc::new(Mutex::new(UploadProgress::default()));
        let upload = UploadReader {
            inner: reader,
            sent: Arc::clone(&sent),
            ctx: self.ctx.clone(),
            what: what.clone(),
            size: source.size,
        };

        let argv = receive(path, source.size, &source.sha256);
        let input = ProcessInput { reader: Box::new(upload), close: false };
        let mut stdout = OutputBuffer::default();
        let (exit_code, stderr) = self.process(container, &argv, true, Some(input), &mut stdout).await?;
        if exit_code == 0 {
            return Ok(Verdict::Changed);
        }

        let (size, sum) = {
            let sent = sent.lock().unwrap_or_else(PoisonError::into_inner);
            (sent.size, hex::encode(sent.hash.clone().finalize()))
        };
        let message = stderr.lossy();
        if size >= source.size && sum != source.sha256 {
            return Err(CallError::Conflict(format!(
                "{}: the source is not what it was when it was opened: its SHA-256 is {sum}, not {}",
                self.at(&what),
                source.sha256
            )));
        }
        Err(CallError::Failed(format!("{}: {} (exit code {exit_code})", self.at(&what), message.trim())))
    }

    /// Copies a file from a pod to the run's artifacts.
    pub(crate) async fn copy_out(&self, container: Container<'_>, path: &str) -> Result<SourceRef, CallError> {
        let what = format!("copy {path} out of {}", container.pod);
        let folder = &self.ctx.artifacts;
        let failed = |error: io::Error| {
            CallError::Failed(format!("{}: cannot write to {}: {error}", self.at(&what), folder.display()))
        };

        fs::create_dir_all(folder).await.map_err(failed)?;
        let folder = fs::canonicalize(folder).await.map_err(failed)?;
        let mut tries = 0;
        loop {
            let Some(expected) = self.sha256(container, path).await? else {
                return Err(CallError::NotFound(format!("{}: there is no such file", self.at(&what))));
            };
            let serial = PARTIALS.fetch_add(1, Ordering::Relaxed);
            let partial = PartialFile(folder.join(format!(".{expected}.{}.{serial}.partial", std::process::id())));
            let mut create = fs::OpenOptions::new();
            create.write(true).create_new(true).mode(0o600);
            let mut sink = Download {
                file: create.open(&partial.0).await.map_err(failed)?,
                hash: Sha256::new(),
                size: 0,
                reported: 0,
                ctx: &self.ctx,
                what: &what,
            };

            let argv = ["cat".to_owned(), path.to_owned()];
            let (exit_code, stderr) = self.process(container, &argv, false, None, &mut sink).await?;
            if exit_code != 0 {
                return Err(CallError::Failed(format!("{}: {}", self.at(&what), stderr.lossy().trim())));
            }

            sink.file.flush().await.map_err(failed)?;
            sink.file.sync_all().await.map_err(failed)?;
            let sha256 = hex::encode(sink.hash.finalize());
            if sha256 == expected {
                let place = folder.join(format!("{}-{}", &sha256[..12], base_name(path)));
                fs::rename(&partial.0, &place).await.map_err(failed)?;
                let path = place.to_string_lossy().into_owned();
                return Ok(SourceRef { target: Target::Controller, path, size: sink.size, sha256 });
            }

            tries += 1;
            if tries == MAX_ATTEMPTS {
                return Err(self.incomplete_copy(&what));
            }
        }
    }
}

fn check_path(path: &str) -> Result<(), CallError> {
    if path.starts_with('/') && !path.ends_with('/') && !path.contains('\0') {
        return Ok(());
    }
    Err(CallError::Invalid(format!("{path:?} is not the absolute path of a file")))
}

/// Returns the last component of a path, made safe for a local file name.
fn base_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or_default();
    let plain = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' };
    name.chars().take(100).map(plain).collect()
}

/// A temporary file that is removed on drop, unless it was renamed.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(Path::new(&self.0));
    }
}

/// The hash and size of the data sent so far.
#[derive(Default)]
struct UploadProgress {
    hash: Sha256,
    size: u64,
    reported: u64,
}

/// Reads a source file for an upload, hashes it, and reports progress. It never yields more bytes than the file had
/// when it was opened.
struct UploadReader {
    inner: Box<dyn AsyncRead + Send + Unpin>,
    sent: Arc<Mutex<UploadProgress>>,
    ctx: CallContext,
    what: String,
    size: u64,
}

impl AsyncRead for UploadReader {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let mut sent = this.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let room = usize::try_from(this.size - sent.size).unwrap_or(usize::MAX).min(buf.remaining());
        if room == 0 {
            return Poll::Ready(Ok(()));
        }

        let mut part = ReadBuf::new(buf.initialize_unfilled_to(room));
        match Pin::new(&mut this.inner).poll_read(cx, &mut part) {
            Poll::Ready(Ok(())) => {}
            other => return other,
        }

        let read = part.filled().len();
        if read == 0 {
            let text =
                format!("the source ends after {} of {} bytes: it changed since it was opened", sent.size, this.size);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, text)));
        }

        sent.hash.update(part.filled());
        sent.size += read as u64;
        if sent.size - sent.reported >= PROGRESS_INTERVAL || sent.size == this.size {
            sent.reported = sent.size;
            this.ctx.progress.progress(&this.what, sent.size, Some(this.size), "bytes");
        }
        buf.advance(read);
        Poll::Ready(Ok(()))
    }
}

/// Collects a file in memory. The command in the pod limits the size; the check here guards against a pod that sends
/// more.
struct MemorySink(Vec<u8>);

#[async_trait]
impl OutputSink for MemorySink {
    async fn write(&mut self, data: &[u8]) -> Result<(), CallError> {
        if self.0.len() + data.len() > 2 * FilePrior::KEEP as usize {
            return Err(CallError::Failed("the pod sends more than it was asked for".to_owned()));
        }
        self.0.extend_from_slice(data);
        Ok(())
    }
}

/// Writes a file from a pod to disk, hashes it, and reports progress.
struct Download<'a> {
    file: fs::File,
    hash: Sha256,
    size: u64,
    reported: u64,
    ctx: &'a CallContext,
    what: &'a str,
}

#[async_trait]
impl OutputSink for Download<'_> {
    async fn write(&mut self, data: &[u8]) -> Result<(), CallError> {
        self.file
            .write_all(data)
            .await
            .map_err(|e| CallError::Failed(format!("cannot write to {}: {e}", self.ctx.artifacts.display())))?;
        self.hash.update(data);
        self.size += data.len() as u64;
        if self.size - self.reported >= PROGRESS_INTERVAL {
            self.reported = self.size;
            self.ctx.progress.progress(self.what, self.size, None, "bytes");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_copy_that_lost_its_connection_harms_no_later_one() {
        let dir = tempfile::tempdir().expect("makes a folder");
        let path = dir.path().join("there").to_string_lossy().into_owned();
        let names = || std::fs::read_dir(dir.path()).expect("lists").count();
        let start = || {
            let argv = receive(&path, 3, &hex::encode(Sha256::digest("new")));
            let mut program = Command::new(&argv[0]);
            program.args(&argv[1..]).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().expect("starts")
        };
        let mut old = start();
        while names() == 0 {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        let mut new = start();
        new.stdin.take().expect("is open").write_all(b"new").expect("is read");
        assert!(new.wait().expect("ends").success());
        old.stdin.take().expect("is open").write_all(b"new").expect("is read");
        assert!(!old.wait().expect("ends").success());
        assert_eq!(std::fs::read(&path).expect("is there"), b"new");
        assert_eq!(names(), 1, "nothing else is left");
    }

    #[test]
    fn paths_are_absolute_and_names_stay_names() {
        assert!(check_path("/data/a b").is_ok());
        for path in ["", "data", "-rf", "/data/", "/a\0b"] {
            assert!(matches!(check_path(path), Err(CallError::Invalid(_))), "{path:?}");
        }
        assert_eq!(base_name("/data/../a b;c$.mp3"), "a_b_c_.mp3");
        assert_eq!(base_name("/.."), "..");
    }
}
