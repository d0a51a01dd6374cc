//! Wraps plugins so that their pauses take no real time. Their clock advances instead.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_model::call::{Call, CallError, Note, Request, Response};
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::Value;

/// The real time limit of a call into a plugin, which detects plugins that never end. On a busy computer, a plugin that
/// reads a flood of output may need much of it.
const REAL_TIME_LIMIT: Duration = Duration::from_secs(60);
/// The maximum capability calls of one attempt. A plugin that makes more in a case counts as never ending.
const MAX_CALLS: u32 = 5_000;

/// Plugins whose pauses are skipped.
pub(crate) struct FastForwardPlugins {
    plugins: Arc<dyn Plugins>,
    /// The crashes and exceeded limits that were seen.
    pub(crate) defects: Mutex<Vec<String>>,
}

impl FastForwardPlugins {
    pub(crate) fn new(plugins: &Arc<dyn Plugins>) -> Arc<Self> {
        Arc::new(Self { plugins: Arc::clone(plugins), defects: Mutex::default() })
    }

    fn wrap_call(&self, call: PluginCall) -> (PluginCall, Arc<FastForwardBroker>) {
        let most = call.deadline.saturating_duration_since(Instant::now());
        let most = u64::try_from(most.as_millis()).unwrap_or(u64::MAX);
        let clock = Arc::new(FastForwardBroker {
            broker: call.broker,
            slept: AtomicU64::new(0),
            most,
            calls: AtomicU32::new(0),
        });
        let deadline = call.deadline.min(Instant::now() + REAL_TIME_LIMIT);
        (PluginCall { broker: Arc::clone(&clock) as Arc<dyn Broker>, deadline, ..call }, clock)
    }

    fn note<T>(&self, result: Result<T, PluginError>, clock: &FastForwardBroker) -> Result<T, PluginError> {
        let many = clock.calls.load(Ordering::Relaxed) > MAX_CALLS;
        let defect = match &result {
            _ if many => Some(format!("it made more than {MAX_CALLS} calls")),
            Err(error @ (PluginError::Crashed { .. } | PluginError::Limit { .. } | PluginError::Unfit { .. })) => {
                Some(error.to_string())
            }
            Err(PluginError::Call(_) | PluginError::BadAnswer { .. }) | Ok(_) => None,
        };
        if let Some(defect) = defect {
            self.defects.lock().unwrap_or_else(PoisonError::into_inner).push(defect);
        }
        result
    }
}

#[async_trait]
impl Plugins for FastForwardPlugins {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        let (call, clock) = self.wrap_call(call);
        self.note(self.plugins.converge(call).await, &clock)
    }

    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError> {
        let (call, clock) = self.wrap_call(call);
        self.note(self.plugins.verify(call).await, &clock)
    }
}

/// A broker that skips pauses, and adds their duration to the plugin's clock.
struct FastForwardBroker {
    broker: Arc<dyn Broker>,
    /// The skipped time in milliseconds.
    slept: AtomicU64,
    /// The milliseconds that may be skipped, which is the time that the step has left.
    most: u64,
    calls: AtomicU32,
}

#[async_trait]
impl Broker for FastForwardBroker {
    async fn call(&self, mut request: Request) -> Response {
        if self.calls.fetch_add(1, Ordering::Relaxed) > MAX_CALLS {
            return Err(CallError::TimedOut("the step's time is over".to_owned()));
        }
        if let Call::Note(Note::Pause { milliseconds }) = &mut request.call {
            let time = u64::from(std::mem::take(milliseconds));
            if self.slept.fetch_add(time, Ordering::Relaxed) + time > self.most {
                return Err(CallError::TimedOut("the step's time is over".to_owned()));
            }
        }
        self.broker.call(request).await
    }

    fn targets(&self, role: &str) -> Vec<String> {
        self.broker.targets(role)
    }

    fn cluster(&self) -> Option<String> {
        self.broker.cluster()
    }

    fn now_ms(&self) -> u64 {
        self.broker.now_ms() + self.slept.load(Ordering::Relaxed)
    }

    fn seed(&self) -> u64 {
        self.broker.seed()
    }
}
