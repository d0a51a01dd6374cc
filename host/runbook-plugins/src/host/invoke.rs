//! Calls the actions of loaded plugins, and checks their results.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::FutureExt as _;
use runbook_model::call::{Call, Level, Note, Request, Target};
use runbook_packs::{Schema, SchemaError};
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::{timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::{Host, PluginEntry, unfit};
use crate::call::{self, ExportCall, ExportResult, Invocation, PreparedPlugin};
use crate::limits::Limits;
use crate::output::Output;
use crate::own::Source;
use crate::slots::{self, Slots};
use crate::state::PendingCall;
use crate::{convert, preflight};

/// The maximum lines of a plugin's output that go into the journal.
const LOGGED_LINES: usize = 200;

/// The timeout for writing those lines to the journal.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of problems that `verify` can report.
const MAX_PROBLEMS: usize = 100;

impl Host {
    /// Makes one call on the plugin threads. Dropping this future stops the plugin.
    ///
    /// A built-in plugin stays on the caller's thread if no other plugin is running, which saves two thread switches.
    pub(super) async fn invoke(
        &self,
        entry: &PluginEntry,
        plugin: PreparedPlugin,
        limits: Limits,
        broker: Arc<dyn Broker>,
        deadline: Instant,
        export: ExportCall,
    ) -> (Result<ExportResult, PluginError>, Output) {
        let output = Output::default();
        let (pool, caller_runtime) = (Arc::clone(&self.0.pool), Handle::current());
        let (pending_call, cancel) = (PendingCall::default(), broker.cancel());
        let invocation = Invocation {
            plugin,
            limits,
            pool,
            broker,
            deadline,
            caller_runtime,
            output: output.clone(),
            pending_call: pending_call.clone(),
            export,
        };

        let crashed = |message: String| PluginError::Crashed { message };
        let Some(threads) = self.0.threads.handle() else {
            return (Err(crashed("internal error: the threads for plugins are gone".to_owned())), output);
        };
        let running = Arc::clone(&self.0.running);
        let running_count = Arc::strong_count(&running) - 1;
        let stays = matches!(entry.source, Source::Own(_)) && running_count == 1;
        let plugin = async {
            if stays {
                let ended = AssertUnwindSafe(Box::pin(invocation.run())).catch_unwind().await;
                ended.map_err(|_| "it panicked".to_owned())
            } else {
                AbortOnDropHandle::new(threads.spawn(invocation.run())).await.map_err(|error| error.to_string())
            }
        };

        let reply = tokio::select! {
            biased;
            reply = plugin => reply.unwrap_or_else(|error| Err(crashed(format!("internal error: {error}")))),
            error = call::wait_for_timeout(deadline, &cancel, &pending_call) => Err(error),
        };
        (reply, output)
    }

    /// Returns the plugin for the pooling engine, if it is called often and a slot is free.
    fn in_a_slot(&self, entry: &PluginEntry) -> Option<PreparedPlugin> {
        if matches!(entry.source, Source::Own(_))
            && entry.calls.fetch_add(1, Ordering::Relaxed) == slots::CALLS_BEFORE_POOLING
            && let Err(error) = self.load_into_slots(entry)
        {
            tracing::debug!("`{}` runs without slots: {error:#}", entry.loaded.manifest.name);
        }
        let pre = entry.in_slots.get()?;
        let slot = self.0.slots.get()?.as_ref().ok()?.take()?;
        Some(PreparedPlugin { pre: pre.clone(), slot: Some(slot) })
    }

    /// Maps the cached plugin a second time, for the pooling engine. That takes a few milliseconds; it never compiles.
    fn load_into_slots(&self, entry: &PluginEntry) -> wasmtime::Result<()> {
        let Some(cache) = &self.0.cache else { wasmtime::bail!("there is no cache") };
        let slots = self.0.slots.get_or_init(Slots::reserve);
        let slots = slots.as_ref().map_err(|error| wasmtime::format_err!("{error:#}"))?;
        let Some(component) = cache.get(&slots.engine, &entry.loaded.sha256)? else {
            wasmtime::bail!("it is not in the cache")
        };
        let pre = preflight::types(&slots.linker, &component, &entry.loaded.imports)?;
        entry.in_slots.get_or_init(|| pre);
        tracing::debug!("`{}` runs in slots", entry.loaded.manifest.name);
        Ok(())
    }

    fn limits_of<'a>(&'a self, entry: &'a PluginEntry, action: &str) -> &'a Limits {
        entry.limits.get(action).unwrap_or(&self.0.limits)
    }

    async fn call(
        &self,
        call: &PluginCall,
        entry: &Arc<PluginEntry>,
        export: ExportCall,
    ) -> Result<ExportResult, PluginError> {
        let deadline = tokio::time::Instant::from_std(call.deadline);
        let ready = timeout_at(deadline, self.ready(entry)).await.map_err(|_| PluginError::Limit {
            limit: "time: the step's time was over while the plugin was compiled".to_owned(),
        })??;
        let limits = self.limits_of(entry, &call.action).clone();
        let plugin = self.in_a_slot(entry).unwrap_or_else(|| PreparedPlugin { pre: ready.clone(), slot: None });
        let (reply, output) = self.invoke(entry, plugin, limits, Arc::clone(&call.broker), call.deadline, export).await;
        // Log the output of failed calls too. If the journal is broken, that is reported elsewhere.
        let _ = timeout(LOG_TIMEOUT, log_output(call.broker.as_ref(), &output)).await;
        reply
    }
}

#[async_trait]
impl Plugins for Host {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        let entry = self.entry(&call.plugin)?;
        check_action_exists(&entry, &call.action)?;
        let export = ExportCall::Converge { action: call.action.clone(), inputs: call.inputs.to_string() };
        let ExportResult::Json(text) = self.call(&call, &entry, export).await? else {
            return Err(bad_answer("it answered another question".to_owned()));
        };
        let most = self.limits_of(&entry, &call.action).outputs;
        if text.len() > most {
            return Err(bad_answer(format!("its outputs are larger than {} KiB", most >> 10)));
        }
        let outputs: Value =
            serde_json::from_str(&text).map_err(|error| bad_answer(format!("its outputs are not JSON: {error}")))?;
        if !outputs.is_object() {
            return Err(bad_answer("its outputs are not a JSON object".to_owned()));
        }
        let problems = entry.output_violations(&call.action, &outputs).map_err(|error| unfit(error.to_string()))?;
        if problems.is_empty() {
            Ok(outputs)
        } else {
            Err(bad_answer(format!("its outputs are not what its manifest says: {}", problems.join("; "))))
        }
    }

    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError> {
        let entry = self.entry(&call.plugin)?;
        check_action_exists(&entry, &call.action)?;
        let export = ExportCall::Verify { action: call.action.clone(), inputs: call.inputs.to_string() };
        let ExportResult::Problems(mut problems) = self.call(&call, &entry, export).await? else {
            return Err(bad_answer("it answered another question".to_owned()));
        };
        let more = problems.len().saturating_sub(MAX_PROBLEMS);
        problems.truncate(MAX_PROBLEMS);
        let mut problems: Vec<String> = problems.into_iter().map(convert::problem).collect();
        if more > 0 {
            problems.push(format!("and {more} more"));
        }
        Ok(problems)
    }
}

impl PluginEntry {
    /// Checks the outputs of an action against its schema, and returns the violations.
    fn output_violations(&self, action: &str, outputs: &Value) -> Result<Vec<String>, SchemaError> {
        let (Some(schema), Some(action)) = (self.outputs.get(action), self.loaded.manifest.action(action)) else {
            return Ok(Vec::new());
        };
        let compile = || Schema::compile(&action.outputs);
        match schema.get_or_init(compile) {
            Ok(schema) => Ok(schema.violations(outputs)),
            Err(error) => Err(error.clone()),
        }
    }
}

fn check_action_exists(entry: &PluginEntry, action: &str) -> Result<(), PluginError> {
    if entry.loaded.manifest.action(action).is_some() {
        return Ok(());
    }
    Err(unfit(format!("`{}` has no action `{action}`", entry.loaded.manifest.name)))
}

/// Writes a plugin's stdout and stderr to the journal.
async fn log_output(broker: &dyn Broker, output: &Output) {
    for message in output.last_lines(LOGGED_LINES) {
        let call = Call::Note(Note::Log { level: Level::Debug, message });
        let _ = broker.call(Request { target: Target::Run, call }).await;
    }
}

fn bad_answer(message: String) -> PluginError {
    PluginError::BadAnswer { message }
}
