//! Reads files of the controller directly, without a helper shell.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path as OsPath;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use runbook_model::call::{Answer, CallError, Entry, FileKind, FilesRead, Response, SourceRef, Stat, Target};
use runbook_traits::backend::CallContext;
use sha2::{Digest as _, Sha256};

use crate::files::jail;
use crate::protocol::item::OUTPUT_LIMIT;
use crate::protocol::path::CheckedPath;

/// The size in bytes up to which a file is read on the async thread.
const SMALL: u64 = 1 << 20;

/// The number of bytes that are read at once.
const CHUNK_SIZE: usize = 256 << 10;
/// The size in bytes from which a file's hash is cached. Smaller files are simply hashed again.
const LARGE: u64 = 64 << 10;
/// The age from which a file's change time is trusted. Two changes in quick succession may get the same timestamp.
const MIN_AGE: Duration = Duration::from_secs(2);

/// The cached hashes of large files.
static HASH_CACHE: Mutex<BTreeMap<FileVersion, String>> = Mutex::new(BTreeMap::new());

/// Answers a file read on the controller.
pub(super) async fn read(read: &FilesRead, ctx: &CallContext) -> Response {
    let (read, path, jail) = (read.clone(), CheckedPath::new(read.path())?, jail(ctx.jail.as_deref())?);
    let is_small = |metadata: Metadata| metadata.is_file() && metadata.len() <= SMALL;
    if matches!(read, FilesRead::Stat { .. }) || fs::metadata(&path.whole).is_ok_and(is_small) {
        // This is faster than a blocking thread, and it lets the caller's next read join the same batch as those of
        // other steps.
        return answer(&read, &path, &jail);
    }
    let work = tokio::task::spawn_blocking(move || answer(&read, &path, &jail));
    tokio::select! {
        biased;
        () = ctx.cancel.cancelled() => {
            Err(CallError::Failed("cancelled while a file of the controller was read".to_owned()))
        }
        () = tokio::time::sleep_until(ctx.deadline.into()) => {
            Err(CallError::TimedOut("waited for a file of the controller until the time was over".to_owned()))
        }
        answer = work => answer.unwrap_or_else(|_| Err(CallError::Failed("the program is ending".to_owned()))),
    }
}

fn answer(read: &FilesRead, path: &CheckedPath, jail: &str) -> Response {
    let failed = |error: io::Error| explain(path, &error);
    if let FilesRead::Stat { .. } = read {
        let resolved = match OsPath::new(&path.parent).canonicalize() {
            Ok(parent) => parent.join(&path.name),
            Err(error) if is_absent(&error) => return Ok(Answer::Stat(None)),
            Err(error) => return Err(failed(error)),
        };
        within(path, &resolved, jail)?;
        return match fs::symlink_metadata(&resolved) {
            Ok(metadata) => Ok(Answer::Stat(Some(stat(&resolved, &metadata).map_err(failed)?))),
            Err(error) if is_absent(&error) => Ok(Answer::Stat(None)),
            Err(error) => Err(failed(error)),
        };
    }

    let resolved = OsPath::new(&path.whole).canonicalize().map_err(failed)?;
    within(path, &resolved, jail)?;
    let metadata = fs::metadata(&resolved).map_err(failed)?;
    if let FilesRead::List { .. } = read {
        if !metadata.is_dir() {
            return Err(CallError::Invalid(message(path, "it is not a directory")));
        }
        return list(&resolved).map(Answer::Entries).map_err(failed);
    }

    if !metadata.is_file() {
        return Err(CallError::Invalid(message(path, "it is not a regular file")));
    }
    match read {
        FilesRead::Read { limit, .. } => {
            let limit = (*limit).min(OUTPUT_LIMIT);
            let mut bytes = Vec::new();
            let file = File::open(&resolved).map_err(failed)?;
            file.take(limit + 1).read_to_end(&mut bytes).map_err(failed)?;
            if bytes.len() as u64 > limit {
                return Err(CallError::Invalid(message(path, &format!("it is larger than {limit} bytes"))));
            }
            Ok(Answer::Bytes(bytes.into()))
        }
        FilesRead::Sha256 { .. } => hash(&resolved).map(|(sha256, _)| Answer::Text(sha256)).map_err(failed),
        FilesRead::Source { .. } => {
            let (sha256, size) = hash(&resolved).map_err(failed)?;
            Ok(Answer::Source(SourceRef { target: Target::Controller, path: path.whole.clone(), size, sha256 }))
        }
        FilesRead::Stat { .. } | FilesRead::List { .. } => Err(CallError::Failed("answered above".to_owned())),
    }
}

/// Checks that a resolved path is at or below the granted path, which is resolved in the same way.
fn within(path: &CheckedPath, resolved: &OsPath, jail: &str) -> Result<(), CallError> {
    if jail.is_empty() {
        return Ok(());
    }
    let granted = OsPath::new(jail);
    let entry = granted.parent().zip(granted.file_name());
    let itself = entry.and_then(|(parent, name)| parent.canonicalize().ok().map(|parent| parent.join(name)));
    let below = granted.canonicalize().is_ok_and(|granted| resolved.starts_with(granted));
    if below || itself.is_some_and(|itself| itself == resolved) {
        return Ok(());
    }
    Err(CallError::Denied(message(path, "it lies outside of what is granted")))
}

fn list(resolved: &OsPath) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(resolved)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // The entry was removed in the meantime.
            Err(error) if is_absent(&error) => continue,
            metadata => metadata?,
        };
        let name = String::from_utf8_lossy(entry.file_name().as_bytes()).into_owned();
        entries.push(Entry { name, stat: stat(&entry.path(), &metadata)? });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn stat(resolved: &OsPath, metadata: &Metadata) -> io::Result<Stat> {
    let kind = match metadata.file_type() {
        kind if kind.is_file() => FileKind::File,
        kind if kind.is_dir() => FileKind::Directory,
        kind if kind.is_symlink() => FileKind::Link,
        _ => FileKind::Other,
    };
    let link_target = match kind {
        FileKind::Link => Some(String::from_utf8_lossy(fs::read_link(resolved)?.as_os_str().as_bytes()).into_owned()),
        FileKind::File | FileKind::Directory | FileKind::Other => None,
    };
    Ok(Stat {
        kind,
        size: if kind == FileKind::File { metadata.size() } else { 0 },
        mode: metadata.mode() & 0o7777,
        owner: name_of("/etc/passwd", metadata.uid()),
        group: name_of("/etc/group", metadata.gid()),
        link_target,
    })
}

/// Looks up the name for an id in a passwd or group file. Returns the id itself if it has no name.
fn name_of(file: &str, number: u32) -> String {
    let number = number.to_string();
    let known = runbook_files::read_to_string(file).unwrap_or_default();
    let mut names = known.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let (name, id) = (fields.next()?, fields.nth(1)?);
        (id == number).then(|| name.to_owned())
    });
    names.next().unwrap_or(number)
}

/// Returns the cached SHA-256 of a large file, if the file hasn't changed since it was hashed.
pub(crate) fn cached_sha256(file: &File) -> Option<String> {
    let identity = FileVersion::of(&file.metadata().ok()?);
    HASH_CACHE.lock().unwrap_or_else(PoisonError::into_inner).get(&identity).cloned()
}

/// Returns the SHA-256 and size of a file. The hash of a large file is cached while the file is unchanged, because a
/// step reads its source for each host, and again after the write.
fn hash(resolved: &OsPath) -> io::Result<(String, u64)> {
    let mut file = File::open(resolved)?;
    let before = FileVersion::of(&file.metadata()?);
    let known = |seen: &BTreeMap<FileVersion, String>| seen.get(&before).cloned();
    if let Some(sha256) = known(&HASH_CACHE.lock().unwrap_or_else(PoisonError::into_inner)) {
        return Ok((sha256, before.size));
    }
    let (sha256, size) = read_through(&mut file)?;
    let same = size == before.size && FileVersion::of(&file.metadata()?) == before;
    if same && size >= LARGE && before.is_settled() {
        HASH_CACHE.lock().unwrap_or_else(PoisonError::into_inner).insert(before, sha256.clone());
    }
    Ok((sha256, size))
}

/// Identifies one version of a file. It changes with every write, because only the kernel can set an inode's change
/// time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FileVersion {
    device: u64,
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl FileVersion {
    fn of(metadata: &Metadata) -> Self {
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Self { device: metadata.dev(), inode: metadata.ino(), size: metadata.size(), changed }
    }

    /// True if the last change is old enough that a further change would get a different timestamp.
    fn is_settled(&self) -> bool {
        let seconds = u64::try_from(self.changed.0).unwrap_or(u64::MAX);
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        since.checked_sub(Duration::from_secs(seconds)).is_some_and(|ago| ago > MIN_AGE)
    }
}

fn read_through(file: &mut File) -> io::Result<(String, u64)> {
    let (mut hash, mut size) = (Sha256::new(), 0);
    let mut piece = vec![0; CHUNK_SIZE];
    loop {
        let read = match file.read(&mut piece) {
            Ok(0) => return Ok((hex::encode(hash.finalize()), size)),
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        hash.update(&piece[..read]);
        size += read as u64;
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn message(path: &CheckedPath, why: &str) -> String {
    format!("{} on the controller: {why}", path.whole)
}

fn explain(path: &CheckedPath, error: &io::Error) -> CallError {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => CallError::NotFound(message(path, "nothing is there")),
        ErrorKind::PermissionDenied => CallError::Failed(message(path, &format!("no permission ({error})"))),
        _ => CallError::Failed(message(path, &error.to_string())),
    }
}
