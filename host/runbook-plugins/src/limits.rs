//! The resource limits of one call into a plugin. [`crate::meter`] enforces them.

use std::time::Duration;

use runbook_model::manifest::WantedLimits;
use runbook_model::{duration, size};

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
pub(crate) const MAX_PARTS: usize = 100;

/// The maximum number of handles that a plugin may hold at once, including those of WASI.
pub(crate) const MAX_HANDLES: usize = 10_000;

/// An exceeded limit. It ends the call with a trap.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LimitExceeded {
    #[error("memory: it wanted {} MiB, and {} MiB is the most", .wanted.div_ceil(1 << 20), .most >> 20)]
    Memory { wanted: usize, most: usize },
    #[error(
        "memory: it wanted {} MiB while the plugins at work had {} MiB, and {} MiB is the most for all of them \
         together (`serial` at the step lets fewer hosts be at work at once)",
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
