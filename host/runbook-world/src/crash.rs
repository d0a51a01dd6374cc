//! Simulates a crash of the process after a given journal record.

use std::sync::Arc;

use runbook_engine::journal::Watcher;
use runbook_model::event::Record;

use crate::World;

/// The fate of the write that is in flight when the process crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// The crash comes first, so the write never reaches its target.
    Before,
    /// The write is carried out, but its response is lost.
    After,
    /// The write arrives, but the machine is cut off too while the command is running.
    During,
}

/// Stops the journal's writer after a record, as a crash of the process would.
pub struct Crash {
    after: u64,
    how: How,
    world: Arc<World>,
}

impl Crash {
    /// Creates a watcher that crashes after the record with the number `after`.
    pub fn watcher(world: &Arc<World>, after: u64, how: How) -> Arc<dyn Watcher> {
        Arc::new(Self { after, how, world: Arc::clone(world) })
    }
}

impl Watcher for Crash {
    fn record(&self, record: &Record) {
        if record.seq == self.after {
            let mut power = self.world.power();
            power.off = self.how == How::Before;
            power.cut = self.how == How::During;
        }
        // If the record's write must arrive, the crash happens at the next record.
        let last = if self.how == How::Before { self.after } else { self.after + 1 };
        if record.seq == last {
            std::panic::resume_unwind(Box::new("as asked"));
        }
    }
}
