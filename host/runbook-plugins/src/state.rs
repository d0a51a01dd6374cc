//! What the host knows of one call into a plugin: the data of its store.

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

use crate::limits::{Breach, HANDLES, Meter};

/// A machine that the step named.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Machine {
    pub(crate) name: String,
    /// What is asked there answers with a secret of this name.
    pub(crate) secret_output: Option<String>,
    /// Of long outputs of its commands, the middle is left out.
    pub(crate) brief: bool,
    /// Who makes its HTTP requests. Shared, since each handle of the guest has it.
    pub(crate) login: Option<Arc<runbook_model::call::Login>>,
    /// How the undo of its changes is checked.
    pub(crate) undo_check: Option<Arc<UndoCheck>>,
}

impl Machine {
    pub(crate) fn new(name: String) -> Self {
        Self { name, secret_output: None, brief: false, login: None, undo_check: None }
    }
}

/// The files of a machine or of the controller.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Tree {
    pub(crate) target: Target,
}

/// The cluster that the step named.
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub struct Cluster {
    pub(crate) name: String,
    /// How the undo of programs in its pods is checked.
    pub(crate) undo_check: Option<PodCheck>,
}

/// An [`UndoCheck`] that doesn't know its pod yet.
#[derive(Clone)]
pub(crate) struct PodCheck {
    pub(crate) state: Vec<String>,
    pub(crate) overwrites: bool,
    pub(crate) loses: Option<String>,
}

/// Why a host function gives no result: an error for the guest, or the end of the call.
#[derive(Debug)]
#[expect(unreachable_pub, reason = "the generated bindings re-export it")]
pub enum Fault {
    Call(CallError),
    Trap(wasmtime::Error),
}

impl From<CallError> for Fault {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<wasmtime::component::ResourceTableError> for Fault {
    fn from(error: wasmtime::component::ResourceTableError) -> Self {
        Self::Trap(error.into())
    }
}

impl From<wasmtime::Error> for Fault {
    fn from(error: wasmtime::Error) -> Self {
        Self::Trap(error)
    }
}

/// The capability call that is under way, as words for a person.
#[derive(Clone, Default)]
pub(crate) struct Waiting(Arc<Mutex<Option<String>>>);

impl Waiting {
    /// What the guest waits for just now, if it does not compute.
    pub(crate) fn now(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, what: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = what;
    }
}

/// The data of a store.
pub(crate) struct State {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) table: ResourceTable,
    pub(crate) meter: Meter,
    wasi: WasiCtx,
    home: Handle,
    deadline: Instant,
    waiting: Waiting,
}

impl State {
    /// `home` is the runtime of whoever calls the plugin: capability calls run there.
    pub(crate) fn new(
        broker: Arc<dyn Broker>,
        wasi: WasiCtx,
        meter: Meter,
        home: Handle,
        deadline: Instant,
        waiting: Waiting,
    ) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(HANDLES);
        Self { broker, table, meter, wasi, home, deadline, waiting }
    }

    /// Sends a call down the road and waits for its answer.
    ///
    /// A call that has to wait does so as a task of the caller's runtime. So it is not starved by guests, and it comes to its end,
    /// and into the journal, even when the guest is gone by then. What can be answered at once is: two changes of thread would
    /// cost more than the answer.
    pub(crate) async fn ask(&mut self, target: Target, call: Call) -> wasmtime::Result<Response> {
        let request = Request { target, call };
        self.meter.call(&request)?;
        if Instant::now() >= self.deadline {
            return Ok(Err(CallError::TimedOut("the step's time is over".to_owned())));
        }
        let what = words(&request);
        let broker = Arc::clone(&self.broker);
        let mut call: BoxFuture<Response> = Box::pin(async move { broker.call(request).await });
        let broke_off = |why: &dyn std::fmt::Display| {
            Ok(Err(CallError::Failed(format!("internal error: the call broke off ({why})"))))
        };
        match poll_fn(|context| Poll::Ready(poll_at_home(&self.home, call.as_mut(), context))).await {
            Ok(Poll::Ready(answer)) => return Ok(answer),
            Ok(Poll::Pending) => {}
            Err(_) => return broke_off(&"it panicked"),
        }
        self.waiting.set(Some(what));
        let answer = self.home.spawn(call).await;
        self.waiting.set(None);
        match answer {
            Ok(answer) => Ok(answer),
            Err(error) => broke_off(&error),
        }
    }

    /// [`State::ask`] for calls whose errors the guest sees.
    pub(crate) async fn answer(&mut self, target: Target, call: Call) -> Result<Answer, Fault> {
        Ok(self.ask(target, call).await??)
    }

    /// Asks for an observation.
    pub(crate) async fn send_read(&mut self, target: Target, read: ReadOp) -> Result<Answer, Fault> {
        self.answer(target, Call::Read(read)).await
    }

    /// Keeps a resource for the guest.
    pub(crate) fn push<T: Send + 'static>(&mut self, resource: T) -> wasmtime::Result<Resource<T>> {
        self.table.push(resource).map_err(|error| match error {
            wasmtime::component::ResourceTableError::Full => Breach::Handles { most: HANDLES }.into(),
            other => other.into(),
        })
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Polls a future as a task of that runtime would, whose connections and clocks it uses; gives what it panicked with.
fn poll_at_home<T>(
    home: &Handle,
    future: Pin<&mut (dyn Future<Output = T> + Send)>,
    context: &mut Context<'_>,
) -> thread::Result<Poll<T>> {
    let _here = home.enter();
    // A future that panicked is dropped.
    catch_unwind(AssertUnwindSafe(|| future.poll(context)))
}

/// A call in words: "files on n1".
fn words(request: &Request) -> String {
    let what = match &request.call {
        Call::Read(ReadOp::Ssh(_)) => "an observation",
        Call::Read(ReadOp::Files(_)) => "a look at files",
        Call::Read(ReadOp::Kube(_)) => "a look at Kubernetes objects",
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
