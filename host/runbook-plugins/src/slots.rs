//! Reuses memories and stacks between calls, with wasmtime's pooling allocator.
//!
//! Mapping a plugin's memory, faulting its pages in and unmapping it takes longer than most calls. A slot stays mapped,
//! and wasmtime resets all of it, so each call still gets a new instance. Slots only save time: a call that gets none
//! maps its own memory.
//!
//! `pagemap_scan` would reset only the pages that the kernel reports as written. It stays off: it saves a tenth of a
//! millisecond per step, and a page that it misses corrupts the next call.
//!
//! Only built-in plugins use slots, because their tables don't grow. For other plugins, the size of a slot would be an
//! undocumented limit.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::Linker;
use wasmtime::{Engine, PoolingAllocationConfig};

use crate::state::State;
use crate::{engine, preflight};

/// The number of calls of a plugin before it gets slots. In a short run, the setup would cost more than it saves.
pub(crate) const CALLS_BEFORE_POOLING: usize = 16;

/// The number of slots: enough for the hosts of a step and for prefetching. Each reserves 4 GiB of address space. A
/// kernel with 39-bit addresses refuses that, and all calls then run without slots.
const SLOTS: u32 = 128;

/// The maximum tables and core instances of one component. Rust plugins need fewer.
const TABLES: u32 = 3;
const INSTANCES: u32 = 8;

/// The maximum entries of a table. A plugin with more gets no slots.
const ENTRIES: usize = 4096;

/// An engine with the pooling allocator.
pub(crate) struct Slots {
    pub(crate) engine: Engine,
    pub(crate) linker: Linker<State>,
    free: Arc<Semaphore>,
}

/// A permit for one slot. It must outlive the plugin's store.
pub(crate) type Slot = OwnedSemaphorePermit;

impl Slots {
    /// Creates the pooling engine. Fails if the process can't reserve that much address space.
    pub(crate) fn reserve() -> wasmtime::Result<Self> {
        if engine::address_space_limit().is_some() {
            wasmtime::bail!("the address space is limited");
        }
        let mut slots = PoolingAllocationConfig::new();
        slots
            .total_component_instances(SLOTS)
            .total_stacks(SLOTS)
            .total_memories(SLOTS)
            .max_memories_per_component(1)
            .total_tables(SLOTS * TABLES)
            .max_tables_per_component(TABLES)
            .table_elements(ENTRIES)
            .total_core_instances(SLOTS * INSTANCES)
            .max_core_instances_per_component(INSTANCES)
            .table_keep_resident(ENTRIES * size_of::<usize>());

        let engine = engine::start(slots.into())?;
        let linker = preflight::linker(&engine)?;
        Ok(Self { engine, linker, free: Arc::new(Semaphore::new(SLOTS as usize)) })
    }

    /// Takes a free slot. It never waits, because the holders of the slots may be waiting for this call.
    pub(crate) fn take(&self) -> Option<Slot> {
        Arc::clone(&self.free).try_acquire_owned().ok()
    }
}
