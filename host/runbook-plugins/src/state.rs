//! The data in the store of one call into a plugin, and the code that sends its requests to the broker.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread;
use std::time::Instant;

use runbook_model::call::{Answer, Call, CallError, Note, ReadOp, Request, Response, Target, UndoCheck};
use runbook_traits::plugin::Broker;
use tokio::runtime::Handle;
use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView};

use crate::limits::{LimitExceeded, MAX_HANDLES};
use crate::meter::UsageMeter;

/// A plugin's handle to one of the step's machines.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Machine {
    pub(crate) name: String,
    /// If set, outputs of requests through this handle become a secret of this name.
    pub(crate) secret_output: Option<String>,
    /// True if the middle of long command outputs is left out.
    pub(crate) brief: bool,
    /// The credentials for HTTP requests. They are shared, because every derived handle has them.
    pub(crate) login: Option<Arc<runbook_model::call::Login>>,
    /// The check that runs before a write through this handle is undone.
    pub(crate) undo_check: Option<Arc<UndoCheck>>,
}

impl Machine {
    pub(crate) fn new(name: String) -> Self {
        Self { name, secret_output: None, brief: false, login: None, undo_check: None }
    }
}

/// A plugin's handle to the files of a machine or of the controller.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Tree {
    pub(crate) target: Target,
}

/// A plugin's handle to the step's cluster.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Cluster {
    pub(crate) name: String,
    /// The check that runs before a command in a pod is undone.
    pub(crate) undo_check: Option<PodCheck>,
}

/// An [`UndoCheck`] whose pod isn't known yet.
#[derive(Clone)]
pub(crate) struct PodCheck {
    pub(crate) state: Vec<String>,
    pub(crate) overwrites: bool,
    pub(crate) loses: Option<String>,
}

/// The error of a host function: either an error that the plugin receives, or a trap that ends the call.
#[derive(Debug)]
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub enum HostError {
    Call(CallError),
    Trap(wasmtime::Error),
}

impl From<CallError> for HostError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<wasmtime::component::ResourceTableError> for HostError {
    fn from(error: wasmtime::component::ResourceTableError) -> Self {
        Self::Trap(error.into())
    }
}

impl From<wasmtime::Error> for HostError {
    fn from(error: wasmtime::Error) -> Self {
        Self::Trap(error)
    }
}

/// A description of the pending capability call, for timeout messages.
#[derive(Clone, Default)]
pub(crate) struct PendingCall(Arc<Mutex<Option<String>>>);

impl PendingCall {
    /// Returns the call that the plugin is waiting for, or `None` if it is computing.
    pub(crate) fn now(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, what: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }
}

/// The data in a wasmtime store.
pub(crate) struct State {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) table: ResourceTable,
    pub(crate) meter: UsageMeter,
    wasi: WasiCtx,
    caller_runtime: Handle,
    deadline: Instant,
    pending_call: PendingCall,
}

impl State {
    /// Creates the state. Capability calls run on `caller_runtime`, the runtime that called the plugin.
    pub(crate) fn new(
        broker: Arc<dyn Broker>,
        wasi: WasiCtx,
        meter: UsageMeter,
        caller_runtime: Handle,
        deadline: Instant,
        pending_call: PendingCall,
    ) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_HANDLES);
        Self { broker, table, meter, wasi, caller_runtime, deadline, pending_call }
    }

    /// Sends a call to the broker, and waits for the response.
    ///
    /// A call that has to wait becomes a task on the caller's runtime. There, busy plugins can't starve it, and it
    /// completes and reaches the journal even if the plugin is stopped. A call that completes at once stays on this
    /// thread, because two thread switches would cost more than the call.
    pub(crate) async fn send(&mut self, target: Target, call: Call) -> wasmtime::Result<Response> {
        let request = Request { target, call };
        self.meter.call(&request)?;
        if Instant::now() >= self.deadline {
            return Ok(Err(CallError::TimedOut("the step's time is over".to_owned())));
        }
        let what = describe_request(&request);
        let broker = Arc::clone(&self.broker);
        let mut call: BoxFuture<Response> = Box::pin(async move { broker.call(request).await });
        let broke_off = |why: &dyn std::fmt::Display| {
            Ok(Err(CallError::Failed(format!("internal error: the call broke off ({why})"))))
        };
        match poll_fn(|context| Poll::Ready(poll_in_runtime(&self.caller_runtime, call.as_mut(), context))).await {
            Ok(Poll::Ready(answer)) => return Ok(answer),
            Ok(Poll::Pending) => {}
            Err(_) => return broke_off(&"it panicked"),
        }
        self.pending_call.set(Some(what));
        let answer = self.caller_runtime.spawn(call).await;
        self.pending_call.set(None);
        match answer {
            Ok(answer) => Ok(answer),
            Err(error) => broke_off(&error),
        }
    }

    /// Like [`State::send`], but returns the call's error to the plugin.
    pub(crate) async fn answer(&mut self, target: Target, call: Call) -> Result<Answer, HostError> {
        Ok(self.send(target, call).await??)
    }

    /// Sends a read.
    pub(crate) async fn send_read(&mut self, target: Target, read: ReadOp) -> Result<Answer, HostError> {
        self.answer(target, Call::Read(read)).await
    }

    /// Adds a resource to the table, and returns the plugin's handle to it.
    pub(crate) fn push<T: Send + 'static>(&mut self, resource: T) -> wasmtime::Result<Resource<T>> {
        self.table.push(resource).map_err(|error| match error {
            wasmtime::component::ResourceTableError::Full => LimitExceeded::Handles { most: MAX_HANDLES }.into(),
            other => other.into(),
        })
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Polls a future in the context of a runtime, so that it uses that runtime's I/O and timers. Catches a panic.
fn poll_in_runtime<T>(
    caller_runtime: &Handle,
    future: Pin<&mut (dyn Future<Output = T> + Send)>,
    context: &mut Context<'_>,
) -> thread::Result<Poll<T>> {
    let _here = caller_runtime.enter();
    // Unwind safety holds because a future that panicked is dropped.
    catch_unwind(AssertUnwindSafe(|| future.poll(context)))
}

/// Describes a request for a timeout message.
fn describe_request(request: &Request) -> String {
    let what = match &request.call {
        Call::Read(ReadOp::Ssh(_)) => "an observation",
        Call::Read(ReadOp::Files(_)) => "reading files",
        Call::Read(ReadOp::Kube(_)) => "reading Kubernetes objects",
        Call::Change(change) => return format!("{:?} on {}", change.effect.summary, request.target),
        Call::Note(Note::Pause { .. }) => return "a pause".to_owned(),
        Call::Note(_) => return "the journal".to_owned(),
    };
    format!("{what} on {}", request.target)
}

impl WasiView for State {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}
