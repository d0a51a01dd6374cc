//! One machine of a run: its connection, its helper shells, and the scheduling of jobs on them.

pub(crate) mod batch;
pub(crate) mod commands;
pub(crate) mod connection;
mod jobs;
pub(crate) mod pipelining;

use std::sync::Arc;
use std::time::Duration;

use runbook_model::call::{CallError, Command, Target};
use runbook_traits::backend::CallContext;

use crate::connector::{Become, Connector};
use crate::machine::batch::ReadQueue;
use crate::machine::connection::Connection;
use crate::machine::pipelining::Pipelining;
use crate::protocol::output::MachineLabel;
use crate::shell::typed_password::TypedPassword;
use crate::transport::Transport;

/// The file in which Linux shows an id that changes with each boot.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// The time for which a lease lasts without renewal. A controller that died blocks the machine for this long. One that
/// is disconnected or suspended for longer may lose the machine to another run.
const LEASE_DURATION: Duration = Duration::from_secs(15 * 60);

/// The user as whom something runs on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunAs {
    Login,
    Root,
}

/// A machine of the inventory, or the controller.
pub(crate) struct Machine {
    pub(crate) target: Target,
    /// The name for messages.
    pub(crate) name: String,
    pub(crate) label: MachineLabel,
    source: ConnectionSource,
    become_method: Become,
    typed_password: Arc<tokio::sync::Mutex<TypedPassword>>,
    pub(crate) options: MachineOptions,
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
    /// The last refused login, with its [`CallContext::login_round`].
    refusal: tokio::sync::Mutex<Option<(u64, CallError)>>,
    login_reads: ReadQueue,
    root_reads: ReadQueue,
    pub(crate) pipelining: Pipelining,
}

/// The settings that apply to all machines. Only tests change them.
#[derive(Debug, Clone)]
pub(crate) struct MachineOptions {
    /// The file in which a machine shows its boot id.
    pub(crate) boot_id_file: String,
    /// True if the perl worker may be used on a machine that has perl.
    pub(crate) perl: bool,
    /// The time for which a lease lasts without renewal.
    pub(crate) lease: Duration,
}

impl Default for MachineOptions {
    fn default() -> Self {
        Self { boot_id_file: BOOT_ID_FILE.to_owned(), perl: true, lease: LEASE_DURATION }
    }
}

enum ConnectionSource {
    Connector(Arc<dyn Connector>),
    /// The controller's transport, which is always connected.
    Local(Arc<dyn Transport>),
}

impl Machine {
    pub(crate) fn new(name: &str, connector: Arc<dyn Connector>, options: MachineOptions) -> Self {
        let become_method = connector.become_of(name);
        Self::of_target(
            Target::Machine(name.to_owned()),
            name,
            ConnectionSource::Connector(connector),
            become_method,
            options,
        )
    }

    pub(crate) fn controller(transport: Arc<dyn Transport>, options: MachineOptions) -> Self {
        Self::of_target(Target::Controller, "the controller", ConnectionSource::Local(transport), Become::None, options)
    }

    fn of_target(
        target: Target,
        name: &str,
        source: ConnectionSource,
        become_method: Become,
        options: MachineOptions,
    ) -> Self {
        let lacks_become = matches!(target, Target::Machine(_)) && become_method == Become::None;
        let connector = match &source {
            ConnectionSource::Connector(connector) => Some(Arc::clone(connector)),
            ConnectionSource::Local(_) => None,
        };
        Self {
            target,
            name: name.to_owned(),
            label: MachineLabel { name: name.to_owned(), lacks_become },
            source,
            become_method,
            typed_password: Arc::new(TypedPassword::new(connector).into()),
            options,
            connection: tokio::sync::Mutex::default(),
            refusal: tokio::sync::Mutex::default(),
            login_reads: ReadQueue::default(),
            root_reads: ReadQueue::default(),
            pipelining: Pipelining::default(),
        }
    }

    /// Returns the user for privileged commands and for file operations.
    pub(crate) fn privileged(&self) -> RunAs {
        match self.become_method {
            Become::None => RunAs::Login,
            Become::Sudo { .. } | Become::Doas | Become::Su { .. } => RunAs::Root,
        }
    }

    pub(crate) fn run_as(&self, command: &Command) -> RunAs {
        if command.privileged || command.as_user.is_some() { self.privileged() } else { RunAs::Login }
    }

    /// Awaits a future until the call's deadline or cancellation. `name` describes it in the error.
    pub(crate) async fn wait<T>(
        &self,
        what: impl Future<Output = T> + Send,
        ctx: &CallContext,
        name: &str,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            () = ctx.cancel.cancelled() => {
                Err(CallError::Failed(format!("cancelled while waiting for {name} on {}", self.name)))
            }
            () = tokio::time::sleep_until(ctx.deadline.into()) => {
                Err(CallError::TimedOut(format!("waited for {name} on {} until the time was over", self.name)))
            }
            result = what => Ok(result),
        }
    }

    /// Returns the queue in which this user's reads wait for a shell.
    pub(crate) fn read_queue(&self, run_as: RunAs) -> &ReadQueue {
        match run_as {
            RunAs::Login => &self.login_reads,
            RunAs::Root => &self.root_reads,
        }
    }
}
