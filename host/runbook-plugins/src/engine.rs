//! Sets up the wasmtime engine that all plugins share, the ticker that interrupts them, and the threads that they run
//! on.

use std::thread;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use wasmtime::{Config, Engine, InstanceAllocationStrategy, WasmBacktraceDetails};

/// The interval at which a busy plugin yields to others, and can be stopped.
const TICK: Duration = Duration::from_millis(10);

/// The size of the WebAssembly stack in bytes. It is ample for Rust plugins, which have their own 1 MiB stack in linear
/// memory. Interpreters recurse deeper.
const WASM_STACK: usize = 1 << 20;

/// The size in bytes of the native stack that WebAssembly and the host functions run on.
const HOST_STACK: usize = 2 << 20;

/// The maximum number of plugin threads. Plugins compute little and wait a lot.
const MAX_THREADS: usize = 4;

/// The bytes that a plugin's memory can grow before it must be moved. It only applies if the address space is limited.
const ROOM_TO_GROW: u64 = 4 << 20;

/// The size of the guard region in bytes, if the address space is limited.
const SMALL_GUARD: u64 = 64 << 10;

/// Returns the limit of this process's address space in bytes, as `ulimit -v` or systemd's `LimitAS=` sets it.
pub fn address_space_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::As).current
}

/// Creates an engine and its ticker thread. The thread ends when the last clone of the engine is dropped.
pub(crate) fn start(allocation: InstanceAllocationStrategy) -> wasmtime::Result<Engine> {
    let mut config = Config::new();
    config
        .allocation_strategy(allocation)
        .wasm_component_model(true)
        .epoch_interruption(true)
        .max_wasm_stack(WASM_STACK)
        .async_stack_size(HOST_STACK)
        // Set explicitly, so that the user's environment doesn't affect how plugins are compiled or what they report.
        .wasm_backtrace_details(WasmBacktraceDetails::Enable)
        // Backtraces of plugins don't need it, and musl's unwinder takes quadratic time to unregister a plugin's
        // functions.
        .native_unwind_info(false)
        .wasm_memory64(false);
    if address_space_limit().is_some() {
        // By default, each instance reserves 4 GiB to avoid bounds checks, and malloc reserves 64 MiB for each compiler
        // thread.
        config
            .memory_reservation(0)
            .memory_reservation_for_growth(ROOM_TO_GROW)
            .memory_guard_size(SMALL_GUARD)
            .parallel_compilation(false);
    }

    let engine = Engine::new(&config)?;
    let weak = engine.weak();
    thread::Builder::new().name("runbook-ticks".to_owned()).spawn(move || {
        loop {
            thread::sleep(TICK);
            match weak.upgrade() {
                Some(engine) => engine.increment_epoch(),
                None => return,
            }
        }
    })?;
    Ok(engine)
}

/// A separate tokio runtime for plugins. On the main runtime, a few busy plugins would starve the connections: tokio
/// only polls for I/O every 61 task polls, and one poll of a busy plugin takes a whole [`TICK`].
pub(crate) struct PluginThreads(Option<Runtime>);

impl PluginThreads {
    pub(crate) fn start() -> std::io::Result<Self> {
        let threads = thread::available_parallelism().map_or(1, usize::from).clamp(2, MAX_THREADS);
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("runbook-guest")
            // The timers of waiting plugins must fire on time while other plugins are busy.
            .event_interval(1)
            .enable_time()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> Option<&tokio::runtime::Handle> {
        self.0.as_ref().map(Runtime::handle)
    }
}

impl Drop for PluginThreads {
    fn drop(&mut self) {
        // Dropping a runtime inside another one panics, and waiting for the plugins could take long.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
