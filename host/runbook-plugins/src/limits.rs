//! The resource limits of one call into a plugin, and the meter that enforces them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use runbook_model::call::Request;
use runbook_model::manifest::WantedLimits;
use runbook_model::{duration, size};

use crate::pool::Pool;

/// The resource limits of one call into a plugin. The time limit isn't here: it comes from the step, or else from the
/// action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The bytes of all linear memories together. An interpreter compiled to WebAssembly needs about 100 MiB.
    pub memory: usize,
    /// The entries of all tables together.
    pub table_entries: usize,
    /// The number of capability calls, including log messages. The default allows ten polls a second for two hours.
    pub calls: usize,
    /// The bytes of log and progress messages, which all go into the journal.
    pub log: usize,
    /// The bytes of all requests together. Larger content is streamed from a source.
    pub sent: usize,
    /// The bytes that a single call may carry in either direction.
    pub one_call: usize,
    /// The bytes of the outputs as JSON.
    pub outputs: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            memory: 256 << 20,
            table_entries: 1_000_000,
            calls: 100_000,
            log: 1 << 20,
            sent: 256 << 20,
            one_call: 64 << 20,
            outputs: 1 << 20,
        }
    }
}

/// The longest timeout that an action may ask for. A step may set any timeout.
pub const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

impl Limits {
    /// Returns the highest limits that an action may ask for. A laptop with 4 GiB can spare that much during a
    /// recovery.
    pub fn ceilings() -> Self {
        Self {
            memory: 1 << 30,
            table_entries: 10_000_000,
            calls: 1_000_000,
            log: 16 << 20,
            sent: 4 << 30,
            one_call: 256 << 20,
            outputs: 4 << 20,
        }
    }

    /// Returns these limits, overridden by those that an action asks for.
    ///
    /// # Errors
    ///
    /// Describes every limit that is invalid or exceeds its ceiling.
    pub fn wanted(&self, wanted: &WantedLimits) -> Result<Self, Vec<String>> {
        let (mut limits, mut most, mut over) = (self.clone(), Self::ceilings(), Vec::new());
        let sizes = wanted.sizes().map(|(name, text)| (name, size::parse(text), format!("{text:?}")));
        let counts = wanted.counts().map(|(name, count)| (name, Ok(count), count.to_string()));
        for (name, amount, written) in sizes.chain(counts) {
            let (Some(field), Some(most)) = (limits.field(name), most.field(name)) else { continue };
            match amount.map(|amount| usize::try_from(amount).unwrap_or(usize::MAX)) {
                Ok(amount) if amount <= *most => *field = amount,
                Ok(_) if matches!(name, "calls" | "table_entries") => {
                    over.push(format!("`{name} = {written}`, and {most} is the most"));
                }
                Ok(_) => over.push(format!("`{name} = {written}`, and {} is the most", size::show(*most as u64))),
                Err(wrong) => over.push(format!("`{name} = {written}`, which {wrong}")),
            }
        }
        let hours = LONGEST.as_secs() / 3600;
        match wanted.time.as_deref().map(|text| (text, duration::parse(text))) {
            Some((text, Ok(ms))) if Duration::from_millis(ms) > LONGEST => {
                over.push(format!("`time = {text:?}`, and {hours} h are the most"));
            }
            Some((text, Err(wrong))) => over.push(format!("`time = {text:?}`, which {wrong}")),
            _ => {}
        }
        if over.is_empty() { Ok(limits) } else { Err(over) }
    }

    /// Looks a limit up by its name in manifests.
    fn field(&mut self, name: &str) -> Option<&mut usize> {
        Some(match name {
            "memory" => &mut self.memory,
            "table_entries" => &mut self.table_entries,
            "calls" => &mut self.calls,
            "log" => &mut self.log,
            "sent" => &mut self.sent,
            "one_call" => &mut self.one_call,
            "outputs" => &mut self.outputs,
            _ => return None,
        })
    }
}

/// The maximum number of core instances, of memories and of tables in a component. The largest interpreters have fewer
/// than 30.
pub(crate) const PARTS: usize = 100;

/// The maximum number of handles that a plugin may hold at once, including those of WASI.
pub(crate) const HANDLES: usize = 10_000;

/// An exceeded limit. It ends the call with a trap.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Breach {
    #[error("memory: it wanted {} MiB, and {} MiB is the most", .wanted.div_ceil(1 << 20), .most >> 20)]
    Memory { wanted: usize, most: usize },
    #[error(
        "memory: it wanted {} MiB while the plugins at work had {} MiB, and {} MiB is the most for all of them together \
         (`serial` at the step lets fewer hosts be at work at once)",
        .wanted.div_ceil(1 << 20), .taken >> 20, .most >> 20
    )]
    Together { wanted: usize, taken: usize, most: usize },
    #[error("tables: it wanted {wanted} entries, and {most} is the most")]
    Tables { wanted: usize, most: usize },
    #[error("calls: it made more than {most}")]
    Calls { most: usize },
    #[error("log: it wrote more than {} KiB of messages", .most >> 10)]
    Log { most: usize },
    #[error("data: it sent more than {} MiB", .most >> 20)]
    Sent { most: usize },
    #[error("handles: it held more than {most} at once")]
    Handles { most: usize },
    #[error("time: the step's time was over, and it was waiting for no call")]
    Time,
}

/// Tracks the resources that one call has used. Dropping it returns the plugin's memory to the pool.
#[derive(Debug)]
pub(crate) struct Meter {
    limits: Limits,
    pool: Arc<Pool>,
    memory: usize,
    table_entries: usize,
    calls: usize,
    log: usize,
    sent: usize,
}

impl Meter {
    pub(crate) fn new(limits: Limits, pool: Arc<Pool>) -> Self {
        Self { limits, pool, memory: 0, table_entries: 0, calls: 0, log: 0, sent: 0 }
    }

    /// Counts a capability call and its size.
    pub(crate) fn call(&mut self, request: &Request) -> Result<(), Breach> {
        self.calls += 1;
        if self.calls > self.limits.calls {
            return Err(Breach::Calls { most: self.limits.calls });
        }
        self.keep(weight(request))
    }

    /// Counts bytes that are sent, or that the host stores for later requests.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), Breach> {
        self.sent = self.sent.saturating_add(bytes);
        if self.sent > self.limits.sent {
            return Err(Breach::Sent { most: self.limits.sent });
        }
        Ok(())
    }

    /// Counts a log or progress message.
    pub(crate) fn log(&mut self, bytes: usize) -> Result<(), Breach> {
        // Add an overhead, because even a short message is a record of its own.
        self.log = self.log.saturating_add(bytes).saturating_add(16);
        if self.log > self.limits.log {
            return Err(Breach::Log { most: self.limits.log });
        }
        Ok(())
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.pool.give_back(self.memory);
    }
}

/// Returns the size of a request as JSON, as the journal would write it.
fn weight(request: &Request) -> usize {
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

impl wasmtime::ResourceLimiter for Meter {
    fn memory_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let wanted = self.memory.saturating_add(desired.saturating_sub(current));
        if wanted > self.limits.memory {
            // Trap instead of returning `false`. After a refused allocation the plugin would crash elsewhere, and the
            // reason would be lost.
            return Err(Breach::Memory { wanted, most: self.limits.memory }.into());
        }
        self.pool.take(self.memory, wanted - self.memory)?;
        self.memory = wanted;
        Ok(true)
    }

    fn table_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let wanted = self.table_entries.saturating_add(desired.saturating_sub(current));
        if wanted > self.limits.table_entries {
            return Err(Breach::Tables { wanted, most: self.limits.table_entries }.into());
        }
        self.table_entries = wanted;
        Ok(true)
    }

    fn instances(&self) -> usize {
        PARTS
    }

    fn tables(&self) -> usize {
        PARTS
    }

    fn memories(&self) -> usize {
        PARTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_for_a_guest_has_an_end() {
        let limits = Limits { sent: 100, ..Limits::default() };
        let mut meter = Meter::new(limits, Arc::new(Pool::new(0)));
        assert_eq!(meter.keep(60), Ok(()));
        assert_eq!(meter.keep(60), Err(Breach::Sent { most: 100 }));
    }
}
