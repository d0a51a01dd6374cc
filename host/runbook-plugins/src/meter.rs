//! Enforces the [`Limits`] of one call into a plugin.

use std::io;
use std::sync::Arc;

use runbook_model::call::Request;

use crate::limits::{LimitExceeded, Limits, MAX_PARTS};
use crate::pool::MemoryPool;

/// Tracks the resources that one call has used. Dropping it returns the plugin's memory to the pool.
#[derive(Debug)]
pub(crate) struct UsageMeter {
    limits: Limits,
    pool: Arc<MemoryPool>,
    memory: usize,
    table_entries: usize,
    calls: usize,
    log: usize,
    sent: usize,
}

impl UsageMeter {
    pub(crate) fn new(limits: Limits, pool: Arc<MemoryPool>) -> Self {
        Self { limits, pool, memory: 0, table_entries: 0, calls: 0, log: 0, sent: 0 }
    }

    /// Counts a capability call and its size.
    pub(crate) fn call(&mut self, request: &Request) -> Result<(), LimitExceeded> {
        self.calls += 1;
        if self.calls > self.limits.calls {
            return Err(LimitExceeded::Calls { most: self.limits.calls });
        }
        self.count_bytes(json_size(request))
    }

    /// Counts bytes that are sent, or that the host stores for later requests.
    pub(crate) fn count_bytes(&mut self, bytes: usize) -> Result<(), LimitExceeded> {
        self.sent = self.sent.saturating_add(bytes);
        if self.sent > self.limits.sent {
            return Err(LimitExceeded::Sent { most: self.limits.sent });
        }
        Ok(())
    }

    /// Counts a log or progress message.
    pub(crate) fn log(&mut self, bytes: usize) -> Result<(), LimitExceeded> {
        // Add an overhead, because even a short message is a record of its own.
        self.log = self.log.saturating_add(bytes).saturating_add(16);
        if self.log > self.limits.log {
            return Err(LimitExceeded::Log { most: self.limits.log });
        }
        Ok(())
    }
}

impl Drop for UsageMeter {
    fn drop(&mut self) {
        self.pool.release(self.memory);
    }
}

/// Returns the size of a request as JSON, as the journal would write it.
fn json_size(request: &Request) -> usize {
    struct Count(usize);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    // Serialisation can't fail here. If it did, the request would count as too large.
    if serde_json::to_writer(&mut count, request).is_err() { usize::MAX } else { count.0 }
}

impl wasmtime::ResourceLimiter for UsageMeter {
    fn memory_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let wanted = self.memory.saturating_add(desired.saturating_sub(current));
        if wanted > self.limits.memory {
            // Trap instead of returning `false`. After a refused allocation the plugin would crash elsewhere, and the
            // reason would be lost.
            return Err(LimitExceeded::Memory { wanted, most: self.limits.memory }.into());
        }
        self.pool.take(self.memory, wanted - self.memory)?;
        self.memory = wanted;
        Ok(true)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let wanted = self.table_entries.saturating_add(desired.saturating_sub(current));
        if wanted > self.limits.table_entries {
            return Err(LimitExceeded::Tables { wanted, most: self.limits.table_entries }.into());
        }
        self.table_entries = wanted;
        Ok(true)
    }

    fn instances(&self) -> usize {
        MAX_PARTS
    }

    fn tables(&self) -> usize {
        MAX_PARTS
    }

    fn memories(&self) -> usize {
        MAX_PARTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_for_a_guest_has_an_end() {
        let limits = Limits { sent: 100, ..Limits::default() };
        let mut meter = UsageMeter::new(limits, Arc::new(MemoryPool::new(0)));
        assert_eq!(meter.count_bytes(60), Ok(()));
        assert_eq!(meter.count_bytes(60), Err(LimitExceeded::Sent { most: 100 }));
    }
}
