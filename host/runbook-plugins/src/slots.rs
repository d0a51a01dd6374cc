//! Memories and stacks that guests use one after the other: wasmtime's pooling allocator.
//!
//! To map the memory of a guest, fault its pages in and unmap it takes longer than most calls do. A slot stays mapped, and wasmtime resets
//! the pages that were written, so each call still gets a new instance. Slots only save time: a call that gets none maps its own memory.
//!
//! They are for the program's own plugins, whose tables don't grow. For others, the size of a slot would be a limit that nobody has stated.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::Linker;
use wasmtime::{Enabled, Engine, PoolingAllocationConfig};

use crate::state::State;
use crate::{engine, preflight};

/// Calls of a plugin before it gets slots: a short run would spend more on setting them up than it saves.
pub(crate) const WORTH_IT: usize = 16;

/// Enough for the hosts of a step and the looks ahead. Each reserves 4 GiB of addresses. A kernel with 39-bit addresses refuses that,
/// which leaves all of them to the guests without a slot.
const SLOTS: u32 = 128;

/// Tables and core instances of a component in Rust, with room to spare.
const TABLES: u32 = 3;
const INSTANCES: u32 = 8;

/// Entries of a table. A plugin with more gets no slots.
const ENTRIES: usize = 4096;

/// Bytes of written pages that a slot keeps between two calls.
const RESIDENT: usize = 512 << 10;

/// An engine whose guests live in slots.
pub(crate) struct Slots {
    pub(crate) engine: Engine,
    pub(crate) linker: Linker<State>,
    free: Arc<Semaphore>,
}

/// The right to one slot. It has to outlive the guest's store.
pub(crate) type Slot = OwnedSemaphorePermit;

impl Slots {
    /// Fails where the process can't reserve so many addresses.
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
            .table_keep_resident(RESIDENT)
            .pagemap_scan(Enabled::Auto);
        // Linux tells which pages were written from 6.7 on. Before, the first ones would be cleared, which a guest hardly uses.
        if PoolingAllocationConfig::is_pagemap_scan_available() {
            slots.linear_memory_keep_resident(RESIDENT);
        }
        let engine = engine::start(slots.into())?;
        let linker = preflight::linker(&engine)?;
        Ok(Self { engine, linker, free: Arc::new(Semaphore::new(SLOTS as usize)) })
    }

    /// A free slot. Nobody waits for one: those who hold them may be waiting for this call.
    pub(crate) fn take(&self) -> Option<Slot> {
        Arc::clone(&self.free).try_acquire_owned().ok()
    }
}
