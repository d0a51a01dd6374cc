//! Identifies a local process, so that a lock's owner can be recognised as dead.

use serde::{Deserialize, Serialize};

/// Identifies a process even after its id has been reused or the computer has rebooted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessIdentity {
    pub(super) pid: u32,
    /// The start time, in clock ticks since boot.
    start: u64,
    boot_id: String,
}

impl ProcessIdentity {
    /// Identifies this process.
    pub(crate) fn this() -> Self {
        let pid = std::process::id();
        Self { pid, start: start_time(pid).unwrap_or_default(), boot_id: boot_id() }
    }

    /// True if the process still exists. Another process with the same id has another start time.
    pub(super) fn is_alive(&self) -> bool {
        self.boot_id == boot_id() && start_time(self.pid) == Some(self.start)
    }
}

/// Returns the kernel's boot id, which changes with each boot.
pub(crate) fn boot_id() -> String {
    let text = runbook_files::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

fn start_time(pid: u32) -> Option<u64> {
    let stat = runbook_files::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The start time is field 22 of proc_pid_stat(5). Fields are counted from the end of the program's name, which may
    // contain any character.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    let state = fields.next()?;
    if matches!(state, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_known_by_id_start_and_boot() {
        let this = ProcessIdentity::this();
        assert!(this.is_alive());
        assert!(!ProcessIdentity { start: this.start + 1, ..this.clone() }.is_alive());
        assert!(!ProcessIdentity { boot_id: "another".into(), ..this.clone() }.is_alive());
        let mut child = std::process::Command::new("true").spawn().expect("it starts");
        let gone = ProcessIdentity { pid: child.id(), ..this };
        child.wait().expect("it ends");
        assert!(!gone.is_alive());
    }
}
