//! The memory budget that all running plugins share.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::LimitExceeded;

/// A plugin with up to this many bytes of linear memory counts as small. Rust plugins take about 2 MiB.
const SMALL: usize = 16 << 20;

/// The smallest budget. Even on a tiny machine, a plugin with the default limits can run.
const MIN_BUDGET: usize = 256 << 20;

/// Counts the linear memory of all running plugins. They reserve it when they start or grow, and release it when they
/// end.
#[derive(Debug)]
pub(crate) struct MemoryPool {
    most: usize,
    taken: AtomicUsize,
}

impl MemoryPool {
    pub(crate) fn new(most: usize) -> Self {
        Self { most, taken: AtomicUsize::new(0) }
    }

    /// Reserves `more` bytes for a plugin that already has `held`. The last quarter of the budget is only for small
    /// plugins, so that a few greedy ones can't starve them.
    pub(crate) fn take(&self, held: usize, more: usize) -> Result<(), LimitExceeded> {
        let wanted = held.saturating_add(more);
        let most = if wanted > SMALL { self.most - self.most / 4 } else { self.most };
        let fits = |taken: usize| taken.checked_add(more).filter(|all| *all <= most);
        match self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, fits) {
            Ok(_) => Ok(()),
            Err(taken) => Err(LimitExceeded::Together { wanted, taken, most }),
        }
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.taken.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Returns the default budget in bytes: half of the memory that this process can have.
pub(crate) fn default_budget() -> usize {
    let memory = total(&runbook_files::read_to_string("/proc/meminfo").unwrap_or_default());
    let group = group(&runbook_files::read_to_string("/proc/self/cgroup").unwrap_or_default());
    let mut limits = limits_of(Path::new("/sys/fs/cgroup"), &group);
    // A growing memory is copied, and exists twice during the copy.
    limits.extend(crate::engine::address_space_limit().map(|bytes| bytes / 2));
    half(memory, &limits)
}

/// Returns half of the machine's memory or of the lowest limit, but at least [`MIN_BUDGET`].
fn half(memory: Option<u64>, limits: &[u64]) -> usize {
    let whole = limits.iter().copied().chain(memory).min();
    whole.map_or(MIN_BUDGET, |whole| usize::try_from(whole / 2).unwrap_or(usize::MAX).max(MIN_BUDGET))
}

/// Parses `MemTotal` of proc_meminfo(5) into bytes.
fn total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// Parses the cgroup v2 path of this process; see cgroups(7).
fn group(cgroup: &str) -> PathBuf {
    let path = cgroup.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    PathBuf::from(path)
}

/// Returns the memory limits of a cgroup and its ancestors. In a container, the ancestors end at the container's root.
fn limits_of(root: &Path, group: &Path) -> Vec<u64> {
    let read =
        |group: &Path| runbook_files::read_to_string(root.join(group).join("memory.max")).ok()?.trim().parse().ok();
    // An unlimited cgroup has "max", which doesn't parse and is skipped.
    group.ancestors().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn what_is_taken_is_there_for_nobody_else_until_it_is_given_back() {
        let pool = MemoryPool::new(400 * MIB);
        pool.take(0, 200 * MIB).expect("there is enough");
        pool.take(200 * MIB, 50 * MIB).expect("there is enough");
        let refused = pool.take(0, 60 * MIB).expect_err("the last quarter is for small guests");
        assert_eq!(refused, LimitExceeded::Together { wanted: 60 * MIB, taken: 250 * MIB, most: 300 * MIB });
        assert_eq!(
            refused.to_string(),
            "memory: it wanted 60 MiB while the plugins at work had 250 MiB, and 300 MiB is the most for all of them \
             together (`serial` at the step lets fewer hosts be at work at once)"
        );
        pool.take(250 * MIB, 50 * MIB).expect("what was refused was not taken");
        pool.take(300 * MIB, 1).expect_err("nothing is left for large guests");
        for _ in 0..10 {
            pool.take(0, 10 * MIB).expect("a small guest comes to its work");
        }
        pool.take(0, 10 * MIB).expect_err("nothing is left at all");
        pool.take(1, usize::MAX).expect_err("no sum is too large");
        pool.release(300 * MIB);
        pool.take(0, 60 * MIB).expect("it was given back");
    }

    #[test]
    fn half_of_what_there_is() {
        let meminfo = "MemTotal:       16316412 kB\nMemFree:          611000 kB\n";
        assert_eq!(total(meminfo), Some(16_316_412 << 10));
        assert_eq!((total(""), total("MemTotal: many kB")), (None, None));
        assert_eq!(group("1:name=systemd:/x\n0::/system.slice/a.service\n"), Path::new("system.slice/a.service"));
        assert_eq!((group("0::/\n"), group("")), (PathBuf::new(), PathBuf::new()));
        let gib = |gib: u64| gib << 30;
        assert_eq!(half(Some(gib(4)), &[]), 2 << 30);
        assert_eq!(half(Some(gib(4)), &[gib(8), gib(2)]), 1 << 30);
        assert_eq!((half(Some(1 << 20), &[]), half(None, &[])), (MIN_BUDGET, MIN_BUDGET));
        assert!(default_budget() >= MIN_BUDGET);
    }

    #[test]
    fn the_narrowest_group_counts() {
        let root = tempfile::tempdir().expect("makes a folder");
        let inner = root.path().join("a/b");
        std::fs::create_dir_all(&inner).expect("makes it");
        std::fs::write(root.path().join("a/memory.max"), "1073741824\n").expect("writes");
        std::fs::write(inner.join("memory.max"), "max\n").expect("writes");
        assert_eq!(limits_of(root.path(), Path::new("a/b")), [1 << 30]);
        assert!(limits_of(root.path(), Path::new("")).is_empty());
    }
}
