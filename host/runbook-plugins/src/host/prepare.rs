//! Compiles and checks a plugin at its first use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_traits::plugin::PluginError;
use serde_json::Value;

use super::{Host, PluginEntry, unfit};
use crate::bindings::PluginPre;
use crate::call::{ExportCall, ExportResult, PreparedPlugin};
use crate::limits::Limits;
use crate::load::{self, CompiledComponent};
use crate::own::Source;
use crate::preflight::{self, DenyAllBroker};
use crate::state::State;

/// The timeout of `describe`. It only returns a constant; most of the time is for starting an interpreter.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

impl Host {
    /// Returns the compiled and linked plugin. Only the first caller does the work.
    pub(super) async fn ready<'a>(&self, entry: &'a Arc<PluginEntry>) -> Result<&'a PluginPre<State>, PluginError> {
        entry.ready.get_or_try_init(|| self.compile_and_check(entry)).await
    }

    async fn compile_and_check(&self, entry: &Arc<PluginEntry>) -> Result<PluginPre<State>, PluginError> {
        let (inner, compiled) = (Arc::clone(&self.0), Arc::clone(entry));
        let work = tokio::task::spawn_blocking(move || {
            let code = load::load(&inner.engine, inner.cache.as_ref(), &compiled.loaded.sha256, &compiled.source)?;
            let (component, new) = match code {
                CompiledComponent::Cached(component) => (component, None),
                CompiledComponent::New(component) => (component.clone(), Some(component)),
            };
            preflight::types(&inner.linker, &component, &compiled.loaded.imports).map(|pre| (pre, new))
        });

        // Standard plugins have no limit: a slow or busy machine must still be able to run a recovery.
        let is_limited = matches!(entry.source, Source::Given(_));
        let done = self.0.compile_wait.finish(&entry.loaded.manifest.name, is_limited, work).await?;

        let (pre, new) = done
            .map_err(|error| unfit(format!("internal error while compiling it: {error}")))?
            .map_err(|error| unfit(format!("{error:#}")))?;
        if let Some(component) = new {
            self.check_describe(entry, &pre).await?;
            let (inner, entry) = (Arc::clone(&self.0), Arc::clone(entry));
            let keep = move || {
                if let Some(cache) = &inner.cache {
                    load::store_in_cache(&inner.engine, cache, &entry.loaded.sha256, &component);
                }
            };
            // A failure is logged, and isn't fatal.
            let _ = tokio::task::spawn_blocking(keep).await;
        }
        Ok(pre)
    }

    /// Checks that `describe` returns the manifest. The result can't change for the same component, so cached plugins
    /// skip this.
    async fn check_describe(&self, entry: &PluginEntry, pre: &PluginPre<State>) -> Result<(), PluginError> {
        let deadline = Instant::now() + DESCRIBE_TIMEOUT;
        // Instantiation needs the same memory for every export, so allow the most that any action may use.
        let memory = entry.limits.values().map(|limits| limits.memory).max().unwrap_or(self.0.limits.memory);
        let limits = Limits { memory, ..self.0.limits.clone() };
        let plugin = PreparedPlugin { pre: pre.clone(), slot: None };
        let (reply, _) =
            self.invoke(entry, plugin, limits, Arc::new(DenyAllBroker), deadline, ExportCall::Describe).await;
        let ExportResult::Json(described) = reply? else {
            return Err(unfit("internal error: it answered another question".to_owned()));
        };
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        // Check the length first, because parsed JSON takes many times as much memory.
        let is_short = described.len() <= runbook_packs::MAX_MANIFEST;
        if !is_short || json(&described).is_none_or(|described| json(&entry.manifest_json) != Some(described)) {
            return Err(unfit("what it says of itself (`describe`) is not what its manifest says".to_owned()));
        }
        Ok(())
    }
}
