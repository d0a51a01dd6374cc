//! Locks that allow one run at a time on each target, among the runs of this controller.
//!
//! A target's lock is a file that names a run and its process. If that process has died, the run didn't finish, and its
//! journal tells whether it left anything unfinished. Other controllers are kept out by locks on the targets
//! themselves.

mod process;
mod run_lock;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use runbook_engine::journal;
use runbook_language::plan::{Kubeconfig, Transport};
use runbook_model::delta::sha256;
use runbook_model::event::Event;
use runbook_traits::backend::{RunLiveness, RunRegistry};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::inventory::Inventory;
use crate::{dirs, files, run_folders};
use process::ProcessIdentity;
use run_lock::is_locked;

pub(crate) use process::boot_id;
pub(crate) use run_lock::RunLock;

/// The content of a lock file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TargetLock {
    /// The target as the user sees it: "node1 (192.168.1.10:22)".
    target: String,
    run: String,
    owner: ProcessIdentity,
}

/// The target locks of a run. If the run is unfinished when its process ends, they stay on disk.
pub(crate) struct TargetLocks {
    folder: PathBuf,
    run: String,
    held: Vec<PathBuf>,
    flush: std::thread::JoinHandle<std::io::Result<()>>,
}

/// A target that can be locked.
struct LockTarget {
    /// Identifies the target, even if runbooks give it different names.
    key: String,
    /// The target as the user sees it.
    label: String,
}

impl TargetLocks {
    /// Locks all targets, or none. With `abandon`, unfinished runs that hold one of them are abandoned.
    pub(crate) fn take(
        run: &str,
        inventory: &Inventory,
        used: &UsedTargets,
        abandon: bool,
    ) -> Result<Self, ControllerError> {
        let folder = dirs::state()?.join("locks");
        let failed = |error: std::io::Error| run_folders::cannot_keep(&folder, &error);
        files::make_private(&folder).map_err(failed)?;
        let _guard = guard(&folder).map_err(failed)?;

        let targets = targets(inventory, used);
        let mut abandoned = BTreeSet::new();
        for target in &targets {
            let Some(lock) = read(&folder.join(file_name(target))) else { continue };
            // This also catches a second session of the same run, on a file system where `RunLock` doesn't work.
            if lock.owner.is_alive() {
                return Err(ControllerError::refused(format!(
                    "the run {} is working on {} (process {}); nothing was touched",
                    lock.run, target.label, lock.owner.pid
                ))
                .hint("wait until it has finished, or stop it with Ctrl-C where it runs"));
            }
            if lock.run == run {
                continue;
            }
            let history = run_folders::history(&lock.run).ok().filter(|history| history.state.holds_targets());
            if history.is_none() || abandoned.contains(&lock.run) {
                continue;
            }
            if !abandon {
                return Err(unfinished(&lock));
            }
            abandon_run(&lock.run, format!("the run {run} was begun with --abandon"))?;
            abandoned.insert(lock.run);
        }

        let owner = ProcessIdentity::this();
        let mut held = Vec::new();
        for target in targets {
            let path = folder.join(file_name(&target));
            let lock = TargetLock { target: target.label, run: run.to_owned(), owner: owner.clone() };
            write(&path, &lock).map_err(failed)?;
            held.push(path);
        }
        // After a power cut, these files lead to the unfinished run. They are flushed while it logs in.
        let written = held.clone();
        let flush = std::thread::spawn(move || written.iter().try_for_each(|path| File::open(path)?.sync_all()));
        Ok(Self { folder, run: run.to_owned(), held, flush })
    }

    /// Releases the locks, unless `keep` says that the run is unfinished and nobody else may use its targets.
    pub(crate) fn release(self, keep: bool) {
        drop(self.flush.join());
        let Ok(_guard) = guard(&self.folder) else { return };
        if keep {
            return;
        }
        for path in &self.held {
            if read(path).is_some_and(|lock| lock.run == self.run) {
                let _ = std::fs::remove_file(path);
            }
        }
    }
}

/// Answers from this controller's disk whether a run is still alive.
pub(crate) struct LocalRuns;

impl RunRegistry for LocalRuns {
    fn liveness(&self, run: &str, session: u32) -> RunLiveness {
        // The name comes from a target and could be a path, so it is checked before any file is opened.
        if !run_folders::exists(run) {
            return RunLiveness::Foreign;
        }
        let (Ok(root), Ok(history)) = (dirs::runs(), run_folders::history(run)) else {
            return RunLiveness::Foreign;
        };
        // A session that isn't known here belongs to another computer with a copy of this run.
        if session == 0 || session > history.state.sessions() {
            return RunLiveness::Foreign;
        }
        // This is checked after the journal was read. A process that starts on the run only now will either find its
        // lock on the target gone, or renew it before it is taken over.
        if is_locked(&root.join(run)) || has_process(run) {
            return RunLiveness::Running;
        }
        if history.state.holds_targets() { RunLiveness::Unfinished } else { RunLiveness::Over }
    }
}

/// True if a live process holds a target's lock for this run.
fn has_process(run: &str) -> bool {
    live_runs().map_or(true, |runs| runs.contains_key(run))
}

/// Returns the runs that a live process is working on, each with the id of that process.
pub(crate) fn live_runs() -> Result<BTreeMap<String, u32>, ControllerError> {
    let folder = dirs::state()?.join("locks");
    let entries = match std::fs::read_dir(&folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries.map_err(|error| ControllerError::internal(format!("{}: {error}", folder.display())))?,
    };
    let locks = entries.flatten().filter_map(|entry| read(&entry.path()));
    Ok(locks.filter(|lock| lock.owner.is_alive()).map(|lock| (lock.run, lock.owner.pid)).collect())
}

/// Returns the runs that the locks of these targets name, each with true if its process is alive.
pub(crate) fn holders(inventory: &Inventory, used: &UsedTargets) -> Result<BTreeMap<String, bool>, ControllerError> {
    let folder = dirs::state()?.join("locks");
    let locks = targets(inventory, used).into_iter().filter_map(|target| read(&folder.join(file_name(&target))));
    Ok(locks.map(|lock| (lock.run, lock.owner.is_alive())).collect())
}

/// The names of the targets that a run uses.
#[derive(Default)]
pub(crate) struct UsedTargets {
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) clusters: BTreeSet<String>,
}

fn targets(inventory: &Inventory, used: &UsedTargets) -> Vec<LockTarget> {
    let mut all = Vec::new();
    for name in &used.hosts {
        let Some(host) = inventory.hosts.get(name) else { continue };
        match host.transport {
            Transport::Local => all.push(LockTarget { key: "this machine".to_owned(), label: name.clone() }),
            // A host without a transport has no address to identify it, so its name is used.
            Transport::None => all.push(LockTarget { key: format!("api {name}"), label: name.clone() }),
            Transport::Ssh => {
                let place = host.addresses.first().map_or(name.as_str(), String::as_str);
                let port = host.port.unwrap_or(22);
                let label = format!("{name} ({place}:{port})");
                all.push(LockTarget { key: format!("ssh {place}:{port}"), label });
            }
        }
    }
    for name in &used.clusters {
        let Some(cluster) = inventory.clusters.get(name) else { continue };
        let place = match &cluster.kubeconfig {
            Kubeconfig::File(path) => runbook_language::prepare::absolute(path, &inventory.folder, &inventory.home),
            Kubeconfig::Host { hosts, command, .. } => format!("{}: {}", hosts.join(","), command.join(" ")),
        };
        let context = cluster.context.as_deref().unwrap_or_default();
        all.push(LockTarget { key: format!("cluster {place} {context}"), label: format!("the cluster {name}") });
    }
    all.sort_by(|a, b| a.key.cmp(&b.key));
    all.dedup_by(|a, b| a.key == b.key);
    all
}

fn unfinished(lock: &TargetLock) -> ControllerError {
    let TargetLock { target, run, .. } = lock;
    ControllerError::refused(format!("{target} is locked by the unfinished run {run}; nothing was touched"))
        .hint(format!("runbook next {run} shows what is still open"))
        .hint(format!("runbook resume {run} continues it, runbook undo {run} undoes it"))
        .hint("--abandon gives it up for good, leaves its changes as they are, and starts this run")
}

/// Appends an `Abandoned` record to a run's journal.
pub(crate) fn abandon_run(run: &str, because: String) -> Result<(), ControllerError> {
    use std::io::Write as _;
    let folder = dirs::runs()?.join(run);
    let _run_lock = RunLock::take(&folder)?;
    let ((path, mut file), history) = journal::reopen(&folder, None).map_err(ControllerError::internal)?;
    let records = run_folders::read(run)?;
    let event = Event::Abandoned { because };
    history.state.next(&event).map_err(ControllerError::internal)?;
    let at = records.last().map_or(0, |record| record.at);
    let record = runbook_model::event::Record { seq: records.len() as u64 + 1, at, event };
    let line = runbook_model::journal::encode(&record);
    file.write_all(line.as_bytes())
        .and_then(|()| file.sync_data())
        .map_err(|error| ControllerError::internal(format!("{}: {error}", path.display())))
}

fn file_name(target: &LockTarget) -> String {
    format!("{}.json", &sha256(target.key.as_bytes())[..24])
}

/// Keeps other processes from taking or releasing locks until the file is closed or this process ends.
fn guard(folder: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let file =
        std::fs::OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(folder.join(".guard"))?;
    flock(&file, FlockOperation::LockExclusive)?;
    Ok(file)
}

fn read(path: &Path) -> Option<TargetLock> {
    serde_json::from_slice(&runbook_files::read(path).ok()?).ok()
}

fn write(path: &Path, lock: &TargetLock) -> std::io::Result<()> {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, serde_json::to_vec(lock).map_err(std::io::Error::other)?)?;
    std::fs::rename(temporary, path)
}
