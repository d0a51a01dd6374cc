//! The two directions between engine and plugins: the engine calls [`Plugins`], and plugins call a [`Broker`].

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use runbook_model::call::{CallError, Request, Response};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

/// Answers the capability calls of one step instance. A plugin has no other way to reach the outside.
#[async_trait]
pub trait Broker: Send + Sync {
    /// Checks the grant, records the call, carries it out, and removes secrets from the answer.
    async fn call(&self, request: Request) -> Response;

    /// Returns the machines that the step gave to this role of the action, in the runbook's order.
    fn targets(&self, role: &str) -> Vec<String>;

    /// Returns the cluster that the step names.
    fn cluster(&self) -> Option<String>;

    /// Returns the plugin's wall clock, in milliseconds since 1970. It is the time of the last recorded answer, so that
    /// a replay sees the same times.
    fn now_ms(&self) -> u64;

    /// Returns the seed of the plugin's random numbers, derived from run, step and host.
    fn seed(&self) -> u64;

    /// Returns a token that is cancelled with the run, to stop a plugin that makes no calls.
    fn cancel(&self) -> CancellationToken {
        CancellationToken::new()
    }
}

/// The loaded plugins of a run.
#[async_trait]
pub trait Plugins: Send + Sync {
    /// Runs an action's `converge` and returns its outputs.
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError>;

    /// Runs an action's `verify` and returns the problems that it found.
    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError>;
}

/// One call into a plugin.
#[derive(Clone)]
pub struct PluginCall {
    /// The name of the plugin.
    pub plugin: String,
    /// The name of the action.
    pub action: String,
    /// The rendered inputs. Secrets are `{"$secret": "name"}` or `{"$text": ["plain", {"$secret": "name"}]}`.
    pub inputs: Value,
    /// Answers the plugin's capability calls.
    pub broker: Arc<dyn Broker>,
    /// The time by which the plugin must return, including the time of its capability calls.
    pub deadline: Instant,
}

/// Why a plugin gave no result.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum PluginError {
    /// The plugin returned an error.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The plugin trapped or panicked. That is a defect of the plugin, not of the target.
    #[error("the plugin crashed: {message}")]
    Crashed {
        /// The trap, the last lines that the plugin printed, and the backtrace.
        message: String,
    },
    /// The plugin exceeded its limit of memory, time, calls or log messages.
    #[error("the plugin was stopped: {limit}")]
    Limit {
        /// The name and size of the limit.
        limit: String,
    },
    /// The plugin is incompatible: it has an unknown import, lacks an export, or isn't a component.
    #[error("the plugin does not fit this version of runbook: {message}")]
    Unfit {
        /// The interface that it needs, and the one that this version offers.
        message: String,
    },
    /// The plugin's answer contradicts its manifest.
    #[error("the plugin gave a bad answer: {message}")]
    BadAnswer {
        /// The contradiction.
        message: String,
    },
}
