//! Runs one call into a plugin, in its own store and with its limits and deadline, and explains crashes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::CallError;
use runbook_traits::plugin::{Broker, PluginError};
use tokio::runtime::Handle;
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use wasmtime::{Store, Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;

use crate::bindings::PluginPre;
use crate::convert;
use crate::limits::{LimitExceeded, Limits, MAX_HANDLES, MAX_PARTS};
use crate::meter::UsageMeter;
use crate::output::Output;
use crate::pool::MemoryPool;
use crate::slots::Slot;
use crate::state::{PendingCall, State};
use crate::wasi;

/// The extra time after the deadline or cancellation for a pending capability call to return, and for the plugin to
/// react. Capability calls end by themselves at that point, with a more helpful error than ours.
const GRACE: Duration = Duration::from_secs(2);

/// The number of lines of a plugin's output in a crash message.
const CRASH_LINES: usize = 20;

/// The number of stack frames in a crash message.
const CRASH_FRAMES: usize = 6;

/// The exported function to call, with its arguments.
pub(crate) enum ExportCall {
    Describe,
    Converge { action: String, inputs: String },
    Verify { action: String, inputs: String },
}

/// The result of an exported function.
pub(crate) enum ExportResult {
    Json(String),
    Problems(Vec<String>),
}

/// A compiled and linked plugin that is ready to be instantiated.
pub(crate) struct PreparedPlugin {
    pub(crate) pre: PluginPre<State>,
    /// The reserved slot, if the plugin was linked for the pooling engine.
    pub(crate) slot: Option<Slot>,
}

/// Everything that one call into a plugin needs.
pub(crate) struct Invocation {
    pub(crate) plugin: PreparedPlugin,
    pub(crate) limits: Limits,
    /// The memory budget that all running plugins share.
    pub(crate) pool: Arc<MemoryPool>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) deadline: Instant,
    /// The runtime on which capability calls run.
    pub(crate) caller_runtime: Handle,
    pub(crate) output: Output,
    /// The pending capability call, for the timeout message.
    pub(crate) pending_call: PendingCall,
    pub(crate) export: ExportCall,
}

impl Invocation {
    /// Runs the plugin. For an untrusted plugin, this future must be polled on the plugin threads.
    pub(crate) async fn run(self) -> Result<ExportResult, PluginError> {
        let PreparedPlugin { pre, slot: _slot } = self.plugin;
        let wasi_ctx = wasi::context(&self.broker, &self.output);
        let one_call = self.limits.one_call;
        let meter = UsageMeter::new(self.limits, self.pool);
        let state = State::new(self.broker, wasi_ctx, meter, self.caller_runtime, self.deadline, self.pending_call);
        let mut store = Store::new(pre.engine(), state);
        store.limiter(|state| &mut state.meter);
        store.set_hostcall_fuel(one_call);
        store.set_max_component_handles(MAX_HANDLES);
        // The second call alone doesn't arm the first tick.
        store.set_epoch_deadline(1);
        store.epoch_deadline_async_yield_and_update(1);
        match call_export(pre, store, self.export).await {
            Ok(reply) => reply.map_err(PluginError::Call),
            Err(error) => Err(explain(&error, &self.output, one_call)),
        }
    }
}

/// Completes when a plugin must be stopped, and returns the reason.
///
/// Don't poll it on the plugin threads. A single instruction that fills a plugin's memory blocks a thread, and with it
/// all timers there.
pub(crate) async fn wait_for_timeout(
    deadline: Instant,
    cancel: &CancellationToken,
    pending_call: &PendingCall,
) -> PluginError {
    let is_cancelled = tokio::select! {
        () = sleep_until(deadline.into()) => false,
        () = cancel.cancelled() => true,
    };
    if is_cancelled || pending_call.now().is_some() {
        sleep(GRACE).await;
    }
    match pending_call.now() {
        _ if is_cancelled => CallError::Failed("the run was cancelled".to_owned()).into(),
        Some(what) => CallError::TimedOut(format!("the step's time was over while waiting for {what}")).into(),
        None => limit(&LimitExceeded::Time),
    }
}

async fn call_export(
    pre: PluginPre<State>,
    mut store: Store<State>,
    export: ExportCall,
) -> wasmtime::Result<Result<ExportResult, CallError>> {
    let plugin = pre.instantiate_async(&mut store).await?;
    let exports = plugin.runbook_plugin_action();
    let reply = match export {
        ExportCall::Describe => Ok(ExportResult::Json(exports.call_describe(&mut store).await?)),
        ExportCall::Converge { action, inputs } => {
            exports.call_converge(&mut store, &action, &inputs).await?.map(ExportResult::Json)
        }
        ExportCall::Verify { action, inputs } => {
            exports.call_verify(&mut store, &action, &inputs).await?.map(ExportResult::Problems)
        }
    };
    Ok(reply.map_err(convert::error_from_guest))
}

pub(crate) fn limit(exceeded: &LimitExceeded) -> PluginError {
    PluginError::Limit { limit: exceeded.to_string() }
}

/// Converts the error that stopped a plugin to a [`PluginError`].
fn explain(error: &wasmtime::Error, output: &Output, one_call: usize) -> PluginError {
    if let Some(exceeded) = error.downcast_ref::<LimitExceeded>() {
        return limit(exceeded);
    }
    let cause = error.root_cause().to_string();
    // wasmtime has no type for this error. A test checks the wording.
    if cause.contains("fuel allocated for hostcalls") {
        return PluginError::Limit { limit: format!("data: one call carried more than {} MiB", one_call >> 20) };
    }

    // wasmtime has no type for this error either.
    if cause.contains("resource limit exceeded") {
        return PluginError::Limit {
            limit: format!("parts: it has more than {MAX_PARTS} instances, tables or memories"),
        };
    }

    let mut message = match (error.downcast_ref::<I32Exit>(), error.downcast_ref::<Trap>()) {
        (Some(exit), _) => format!("it ended itself with exit code {}", exit.0),
        // A Rust plugin has its stack in linear memory, where an overflow runs below address 0.
        (_, Some(Trap::MemoryOutOfBounds)) => format!("{cause} (endless recursion ends like this, too)"),
        _ => cause,
    };

    let mut wrote = output.last_lines(CRASH_LINES);
    // Drop the hint about RUST_BACKTRACE: a plugin's environment is always empty.
    wrote.retain(|line| !line.starts_with("note: run with `RUST_BACKTRACE"));
    if !wrote.is_empty() {
        message.push_str("\nit wrote:");
        wrote.iter().for_each(|line| push_line(&mut message, line));
    }

    let frames = error.downcast_ref::<WasmBacktrace>().map(frames).unwrap_or_default();
    if !frames.is_empty() {
        message.push_str("\nit was in:");
        frames.iter().for_each(|line| push_line(&mut message, line));
    }
    PluginError::Crashed { message }
}

fn push_line(message: &mut String, line: &str) {
    message.push_str("\n  ");
    message.push_str(line);
}

/// Returns the innermost function names, without those of the panic machinery.
fn frames(backtrace: &WasmBacktrace) -> Vec<String> {
    let text = backtrace.to_string();
    // A frame's line reads `0: 0x1234 - module.wasm!function`.
    let names = text.lines().filter_map(|line| line.rsplit_once(" - ").map(|(_, name)| name));
    let all: Vec<String> =
        names.map(|name| strip_hashes(name.split_once('!').map_or(name, |(_, name)| name))).collect();
    let carries = |name: &String| {
        let name = name.trim_start_matches('<');
        ["std::", "core::", "alloc::", "__rust", "rust_", "abort", "dlmalloc"].iter().any(|p| name.starts_with(p))
    };
    let own: Vec<String> = all.iter().filter(|name| !carries(name)).take(CRASH_FRAMES).cloned().collect();
    if own.is_empty() { all.into_iter().take(CRASH_FRAMES).collect() } else { own }
}

/// Removes the crate hashes from a function name such as `std[d123b7a1a2ed1472]::process::abort`.
fn strip_hashes(name: &str) -> String {
    let mut parts = name.split('[');
    let mut strip_hashes = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(']') {
            Some((hash, rest)) if hash.len() >= 8 && hash.chars().all(|c| c.is_ascii_hexdigit()) => {
                strip_hashes.push_str(rest)
            }
            _ => {
                strip_hashes.push('[');
                strip_hashes.push_str(part);
            }
        }
    }
    convert::line(&strip_hashes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lose_their_hashes_and_nothing_else() {
        assert_eq!(strip_hashes("std[d123b7a1a2ed1472]::process::abort"), "std::process::abort");
        assert_eq!(
            strip_hashes("<[u8] as core[6d9e98711c484d2e]::fmt::Debug>::fmt"),
            "<[u8] as core::fmt::Debug>::fmt"
        );
        assert_eq!(strip_hashes("<wasm function 57>"), "<wasm function 57>");
    }
}
