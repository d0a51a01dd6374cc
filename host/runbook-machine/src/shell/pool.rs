//! The pool of one user's helper shells on a connection.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, Semaphore};

use crate::shell::Shell;

/// The time to wait for a busy shell before another one is opened.
const WAIT_FOR_BUSY: Duration = Duration::from_millis(100);

/// The kind of a job. Each lane has its own limit on concurrent jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// The lane for writes, which run one at a time.
    Write,
    /// The lane for reads, which run two at a time.
    Read,
}

/// The helper shells of one user. One write and two reads can run at once. Any idle shell serves any lane, so
/// sequential jobs need only one shell.
pub(crate) struct ShellPool {
    write: Arc<Semaphore>,
    read: Arc<Semaphore>,
    idle: Mutex<PoolState>,
    freed: Notify,
}

#[derive(Default)]
struct PoolState {
    /// The idle shells, with the most recently used one last.
    shells: Vec<Shell>,
    /// The number of shells that are busy or being opened.
    busy: usize,
}

/// A place in the pool. It holds an idle shell, or gives the right to open one. Dropping it returns its shell to the
/// pool.
pub(crate) struct ShellSlot {
    shells: Arc<ShellPool>,
    pub(crate) shell: Option<Shell>,
}

impl ShellSlot {
    /// Returns a shell to the pool unused.
    pub(crate) fn give_back(mut self, shell: Shell) {
        self.shell = Some(shell);
    }
}

impl ShellPool {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            write: Arc::new(Semaphore::new(1)),
            read: Arc::new(Semaphore::new(2)),
            idle: Mutex::default(),
            freed: Notify::new(),
        })
    }

    pub(crate) fn permits(&self, lane: Lane) -> Arc<Semaphore> {
        match lane {
            Lane::Write => self.write.clone(),
            Lane::Read => self.read.clone(),
        }
    }

    /// Closes the idle shells.
    pub(crate) fn clear(&self) {
        self.idle().shells.clear();
    }

    fn idle(&self) -> MutexGuard<'_, PoolState> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an idle shell, or the right to open one. If other shells are busy, it first waits a little for one of
    /// them, because most commands take less time than opening a shell.
    pub(crate) async fn slot(self: &Arc<Self>) -> ShellSlot {
        let deadline = Instant::now() + WAIT_FOR_BUSY;
        loop {
            let freed = self.freed.notified();
            {
                let mut idle = self.idle();
                while let Some(mut shell) = idle.shells.pop() {
                    if shell.is_alive() {
                        idle.busy += 1;
                        return ShellSlot { shells: self.clone(), shell: Some(shell) };
                    }
                }
                if idle.busy == 0 || Instant::now() >= deadline {
                    idle.busy += 1;
                    return ShellSlot { shells: self.clone(), shell: None };
                }
            }
            // After a timeout or a wake-up alike, the loop checks again. Another task may have taken the shell first.
            let _ = tokio::time::timeout_at(deadline.into(), freed).await;
        }
    }
}

impl Drop for ShellSlot {
    fn drop(&mut self) {
        let mut idle = self.shells.idle();
        idle.busy -= 1;
        idle.shells.extend(self.shell.take());
        drop(idle);
        self.shells.freed.notify_one();
    }
}
