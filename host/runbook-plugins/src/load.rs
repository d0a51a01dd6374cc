//! Compiles components, and caches the machine code of those that are compatible.
//!
//! A compiled component is machine code that runs with the user's rights, so the cache must be trusted. It is a folder
//! that nobody else may enter, and only this program writes to it. Compiled code is never taken from a pack.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use wasmtime::Engine;
use wasmtime::component::Component;

use crate::own::Source;

/// Part of the cache key. Increase it when the checks change that a plugin must pass before it is cached.
const CHECKS_VERSION: u32 = 1;

/// The maximum bytes of a compiled component, which is two to four times the size of the component.
const MAX_COMPILED: u64 = 1 << 30;

/// The maximum bytes of the whole cache. Each build of an interpreter takes about 35 MiB.
const MAX_CACHE_SIZE: u64 = 512 << 20;

/// A temporary file of this age was left by a process that was killed.
const ABANDONED: Duration = Duration::from_secs(60 * 60);

/// A private folder of compiled components.
pub(crate) struct Cache {
    dir: PathBuf,
}

impl Cache {
    /// Opens the folder, and creates it if it is missing.
    ///
    /// # Errors
    ///
    /// Fails if the folder can't be created, or if anybody else has access to it.
    pub(crate) fn open(dir: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let found = fs::symlink_metadata(&dir)?;
        if !found.is_dir() {
            return Err(io::Error::other("it is not a directory"));
        }
        if found.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other("it belongs to somebody else"));
        }
        if found.mode() & 0o077 != 0 {
            return Err(io::Error::other(format!(
                "others may enter it (mode {:04o}): chmod 700 {}",
                found.mode() & 0o7777,
                dir.display()
            )));
        }
        Ok(Self { dir })
    }

    /// Returns the path of a component's compiled code for this engine.
    fn path(&self, engine: &Engine, sha256: &str) -> PathBuf {
        let mut hasher = DefaultHasher::new();
        CHECKS_VERSION.hash(&mut hasher);
        engine.precompile_compatibility_hash().hash(&mut hasher);
        self.dir.join(format!("{sha256}-{:016x}.cwasm", hasher.finish()))
    }

    /// Loads a component from the cache, if it is there.
    pub(crate) fn get(&self, engine: &Engine, sha256: &str) -> wasmtime::Result<Option<Component>> {
        load_file(engine, &self.path(engine, sha256))
    }

    fn store(&self, path: &Path, compiled: &[u8]) -> io::Result<()> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let temporary = self.dir.join(format!(".{}-{number}.tmp", std::process::id()));
        let write = || -> io::Result<()> {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
            file.write_all(compiled)?;
            // Sync before renaming, so that the final name never refers to partial code, even after a power failure.
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        write().inspect_err(|_| {
            let _ = fs::remove_file(&temporary);
        })
    }
}

/// Removes the oldest compiled components until at most `most` bytes are left, and removes abandoned temporary files. A
/// process that has a removed file open can still use it.
fn prune(dir: &Path, most: u64) -> io::Result<()> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let is = |wanted: &str| path.extension().is_some_and(|extension| extension == wanted);
        if is("cwasm") {
            let found = fs::symlink_metadata(&path)?;
            kept.push((found.modified()?, found.len(), path));
        } else if is("tmp") && fs::symlink_metadata(&path)?.modified()?.elapsed().is_ok_and(|age| age > ABANDONED) {
            fs::remove_file(path)?;
        }
    }
    kept.sort_unstable();
    let mut size: u64 = kept.iter().map(|(_, size, _)| size).sum();
    for (_, bytes, path) in kept {
        if size <= most {
            break;
        }
        fs::remove_file(path)?;
        size -= bytes;
    }
    Ok(())
}

/// A compiled component.
pub(crate) enum CompiledComponent {
    /// Loaded from the cache. It passed the compatibility checks when it was compiled.
    Cached(Component),
    /// Just compiled, and not checked yet.
    New(Component),
}

/// Loads a component from the cache, or compiles it. Blocks for up to 0.1 s for a Rust plugin, and 10 s for an
/// interpreter.
///
/// # Errors
///
/// Fails if the component is invalid, or has too much code to compile in reasonable time.
pub(crate) fn load(
    engine: &Engine,
    cache: Option<&Cache>,
    sha256: &str,
    source: &Source,
) -> wasmtime::Result<CompiledComponent> {
    if let Some(cache) = cache {
        let path = cache.path(engine, sha256);
        match load_file(engine, &path) {
            Ok(Some(component)) => return Ok(CompiledComponent::Cached(component)),
            Ok(None) => {}
            Err(error) => tracing::warn!("compiling again: {} cannot be used: {error:#}", path.display()),
        }
    }
    let bytes = source.bytes()?;
    runbook_packs::check_code(&bytes)?;
    Component::new(engine, &bytes).map(CompiledComponent::New)
}

/// Caches a component that has passed the compatibility checks.
pub(crate) fn store_in_cache(engine: &Engine, cache: &Cache, sha256: &str, component: &Component) {
    let path = cache.path(engine, sha256);
    // A full disk shouldn't fail the run. It only costs another compilation.
    if let Err(error) = component.serialize().map_err(io::Error::other).and_then(|code| cache.store(&path, &code)) {
        tracing::warn!("the compiled plugin could not be kept at {}: {error}", path.display());
    }
    // Another process may be pruning too, so a file may already be gone.
    if let Err(error) = prune(&cache.dir, MAX_CACHE_SIZE) {
        tracing::debug!("old compiled plugins could not be removed: {error}");
    }
}

/// Loads compiled code from a file, if the file exists.
fn load_file(engine: &Engine, path: &Path) -> wasmtime::Result<Option<Component>> {
    let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK;
    let file = match OpenOptions::new().read(true).custom_flags(flags.bits().cast_signed()).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let size = check_trusted(&file)?;
    // Use the open file that was checked, even if its name now refers to another one. Map it instead of reading it,
    // because a run executes only a small part of its megabytes.
    let mapped = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    if mapped.exists() {
        #[expect(unsafe_code, reason = "loading compiled code is the purpose of the cache")]
        // SAFETY: the bytes must come from this engine's `serialize`, and must not change while they are mapped. The
        // file is a regular file that we own and nobody else can write, in a folder that nobody else can enter. Only
        // `Cache::store` writes there. It renames complete files into place, and never writes to a file that has its
        // final name. wasmtime itself checks that its version and settings match.
        return Ok(Some(unsafe { Component::deserialize_file(engine, &mapped)? }));
    }
    let mut code = Vec::with_capacity(size);
    file.take(MAX_COMPILED).read_to_end(&mut code)?;
    #[expect(unsafe_code, reason = "loading compiled code is the purpose of the cache")]
    // SAFETY: as above.
    Ok(Some(unsafe { Component::deserialize(engine, code)? }))
}

/// Checks that only this user can have written a file, and returns its size.
fn check_trusted(file: &File) -> io::Result<usize> {
    let found = file.metadata()?;
    if !found.is_file() || found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o022 != 0 {
        return Err(io::Error::other("others may have written it"));
    }
    if found.len() > MAX_COMPILED {
        return Err(io::Error::other("it is too large"));
    }
    usize::try_from(found.len()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn component() -> (Engine, Vec<u8>, String) {
        let engine = crate::engine::start(wasmtime::InstanceAllocationStrategy::OnDemand).expect("starts");
        let bytes = wat::parse_str("(component (core module (func (export \"f\"))))").expect("is WAT");
        let sha256 = runbook_packs::digest(&bytes);
        (engine, bytes, sha256)
    }

    fn given(bytes: &[u8]) -> Source {
        Source::Given(bytes.to_vec().into())
    }

    /// True if the component had to be compiled. In that case it is also cached.
    fn compiles(engine: &Engine, cache: &Cache, sha256: &str, bytes: &[u8]) -> bool {
        match load(engine, Some(cache), sha256, &given(bytes)).expect("loads") {
            CompiledComponent::Cached(_) => false,
            CompiledComponent::New(component) => {
                store_in_cache(engine, cache, sha256, &component);
                true
            }
        }
    }

    fn files(dir: &Path) -> Vec<PathBuf> {
        fs::read_dir(dir).expect("lists").map(|entry| entry.expect("is there").path()).collect()
    }

    #[test]
    fn compiles_once_and_loads_afterwards() {
        let (engine, bytes, sha256) = component();
        let dir = tempfile::tempdir().expect("makes a folder");
        let cache = Cache::open(dir.path().join("a/b")).expect("opens");
        assert!(compiles(&engine, &cache, &sha256, &bytes));
        let kept = files(&cache.dir);
        assert_eq!(kept.len(), 1, "one file, no temporary one: {kept:?}");
        assert_eq!(fs::metadata(&kept[0]).expect("is there").mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(&cache.dir).expect("is there").mode() & 0o777, 0o700);
        // These bytes aren't a component, so the result can only come from the cache.
        assert!(!compiles(&engine, &cache, &sha256, b"nothing"));
        assert!(load(&engine, None, &sha256, &given(b"nothing")).is_err(), "it does not compile");
    }

    #[test]
    fn compiles_again_what_is_damaged_or_not_ours_alone() {
        let (engine, bytes, sha256) = component();
        let dir = tempfile::tempdir().expect("makes a folder");
        let cache = Cache::open(dir.path().join("c")).expect("opens");
        let path = cache.path(&engine, &sha256);
        assert!(compiles(&engine, &cache, &sha256, &bytes));
        let good = fs::read(&path).expect("reads");

        for damage in [b"garbage".to_vec(), Vec::new(), good[..good.len() / 2].to_vec()] {
            fs::write(&path, damage).expect("writes");
            assert!(compiles(&engine, &cache, &sha256, &bytes));
            assert!(load_file(&engine, &path).expect("is good again").is_some());
        }

        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).expect("changes the mode");
        assert!(load_file(&engine, &path).is_err(), "others could have written it");
        fs::remove_file(&path).expect("removes");
        std::os::unix::fs::symlink("/etc/hostname", &path).expect("links");
        assert!(load_file(&engine, &path).is_err(), "a link leads anywhere");
    }

    #[test]
    fn what_was_compiled_longest_ago_makes_room() {
        let dir = tempfile::tempdir().expect("makes a folder");
        let start = std::time::SystemTime::now();
        for (age, name) in ["new.cwasm", "old.cwasm", "oldest.cwasm", "other"].into_iter().enumerate() {
            let path = dir.path().join(name);
            fs::write(&path, [0; 10]).expect("writes");
            let then = start - std::time::Duration::from_secs(age as u64 * 60);
            File::options().write(true).open(path).and_then(|file| file.set_modified(then)).expect("sets its time");
        }
        let left = |most| {
            prune(dir.path(), most).expect("makes room");
            let mut names: Vec<_> =
                files(dir.path()).iter().map(|path| path.file_name().map(ToOwned::to_owned)).collect();
            names.sort_unstable();
            names.into_iter().flatten().map(|name| name.to_string_lossy().into_owned()).collect::<Vec<_>>()
        };
        assert_eq!(left(30), ["new.cwasm", "old.cwasm", "oldest.cwasm", "other"]);
        assert_eq!(left(29), ["new.cwasm", "old.cwasm", "other"]);
        assert_eq!(left(0), ["other"]);
    }

    #[test]
    fn what_a_crash_left_is_removed() {
        let dir = tempfile::tempdir().expect("makes a folder");
        let now = std::time::SystemTime::now();
        for (name, age) in [(".1-0.tmp", Duration::ZERO), (".1-1.tmp", 2 * ABANDONED)] {
            let file = File::create(dir.path().join(name)).expect("makes it");
            file.set_modified(now - age).expect("sets its time");
        }
        prune(dir.path(), MAX_CACHE_SIZE).expect("makes room");
        assert_eq!(files(dir.path()), [dir.path().join(".1-0.tmp")], "somebody may be writing it");
    }

    #[test]
    fn refuses_folders_that_others_may_enter() {
        let dir = tempfile::tempdir().expect("makes a folder");
        let open = dir.path().join("open");
        fs::create_dir(&open).expect("makes it");
        fs::set_permissions(&open, fs::Permissions::from_mode(0o755)).expect("changes the mode");
        let error = Cache::open(open).err().expect("is refused").to_string();
        assert!(error.contains("mode 0755") && error.contains("chmod 700"), "{error}");
        let file = dir.path().join("file");
        fs::write(&file, "").expect("writes");
        Cache::open(file).err().expect("is refused");
    }
}
