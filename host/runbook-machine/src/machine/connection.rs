//! The connection to a machine: opening, replacing and closing it, and opening helper shells on it.

use std::sync::{Arc, OnceLock};

use runbook_model::call::{CallError, Facts, Mounts};
use runbook_traits::backend::CallContext;
use tokio::sync::{OnceCell, Semaphore};

use crate::connector::Connector;
use crate::machine::{ConnectionSource, Machine, RunAs};
use crate::protocol::frame::Frame;
use crate::protocol::item::JobItem;
use crate::shell::Shell;
use crate::shell::mounts::{self, MountCache};
use crate::shell::open::ShellOpener;
use crate::shell::pool::{Lane, ShellPool};
use crate::transport::Transport;

/// The number of transfers that may run at once on a machine, in each direction.
const MAX_TRANSFERS: usize = 2;

/// One connection to a machine, with its helper shells and the facts that are cached for its lifetime.
pub(crate) struct Connection {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) login: Arc<ShellPool>,
    pub(super) root: Arc<ShellPool>,
    pub(super) feeds: Arc<Semaphore>,
    pub(super) streams: Arc<Semaphore>,
    pub(super) boot_id: Arc<OnceLock<String>>,
    mounts: Arc<MountCache>,
    last_password_try: Arc<tokio::sync::Mutex<Option<crate::shell::open::PasswordTry>>>,
    pub(crate) facts: OnceCell<Facts>,
    /// The names of the machine's network tools, separated by spaces.
    pub(crate) tools: OnceCell<String>,
}

impl Connection {
    fn new(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            login: ShellPool::new(),
            root: ShellPool::new(),
            feeds: Arc::new(Semaphore::new(MAX_TRANSFERS)),
            streams: Arc::new(Semaphore::new(MAX_TRANSFERS)),
            boot_id: Arc::default(),
            mounts: Arc::default(),
            last_password_try: Arc::default(),
            facts: OnceCell::new(),
            tools: OnceCell::new(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.transport.is_closed()
    }

    pub(super) fn shells(&self, run_as: RunAs) -> &Arc<ShellPool> {
        match run_as {
            RunAs::Login => &self.login,
            RunAs::Root => &self.root,
        }
    }

    async fn close(&self) {
        for shells in [&self.login, &self.root] {
            shells.clear();
        }
        self.transport.close().await;
    }
}

impl Machine {
    /// Returns the connection, and opens a new one if none is alive.
    pub(crate) async fn connection(&self, ctx: &CallContext) -> Result<Arc<Connection>, CallError> {
        let connecting = async {
            let mut slot = self.connection.lock().await;
            if let Some(connection) = slot.as_ref().filter(|connection| !connection.transport.is_closed()) {
                return Ok(connection.clone());
            }
            ctx.progress.progress(&format!("connecting to {}", self.name), 0, None, "");
            let transport = match &self.source {
                ConnectionSource::Connector(connector) => self.log_in(connector.as_ref(), ctx).await?,
                ConnectionSource::Local(transport) => transport.clone(),
            };
            let connection = Arc::new(Connection::new(transport));
            *slot = Some(connection.clone());
            Ok(connection)
        };
        self.wait(connecting, ctx, "a connection").await?
    }

    /// Logs in, unless that was refused before. OpenSSH locks an address out after a few refusals.
    async fn log_in(&self, connector: &dyn Connector, ctx: &CallContext) -> Result<Arc<dyn Transport>, CallError> {
        let mut refusal = self.refusal.lock().await;
        if let Some((_, error)) = refusal.as_ref().filter(|(round, _)| ctx.login_round <= *round) {
            return Err(error.clone());
        }
        let result = connector.connect(&self.name, ctx.deadline).await;
        let error = result.as_ref().err().filter(|_| connector.was_refused(&self.name));
        *refusal = error.map(|error| (ctx.login_round, error.clone()));
        result
    }

    /// Returns the fingerprint of the host key that the machine showed on its connection.
    pub(crate) async fn host_key(&self, ctx: &CallContext) -> Result<Option<String>, CallError> {
        Ok(self.connection(ctx).await?.transport.host_key())
    }

    /// Closes the connection and opens a new one, optionally at a new address. Returns the address that answered.
    pub(crate) async fn reconnect(
        &self,
        address: Option<&str>,
        host_key: Option<&str>,
        ctx: &CallContext,
    ) -> Result<Option<String>, CallError> {
        self.disconnect().await;
        let transport = match &self.source {
            ConnectionSource::Connector(connector) => {
                let connecting = connector.connect_again(&self.name, address, host_key, ctx.deadline);
                self.wait(connecting, ctx, "a new connection").await??
            }
            ConnectionSource::Local(transport) => transport.clone(),
        };
        let answered = transport.address().map(str::to_owned);
        *self.connection.lock().await = Some(Arc::new(Connection::new(transport)));
        Ok(answered)
    }

    /// Records that the machine has moved, so that this address is tried first from now on.
    pub(crate) fn moved(&self, address: &str, host_key: Option<&str>) {
        match &self.source {
            ConnectionSource::Connector(connector) => connector.moved(&self.name, address, host_key),
            ConnectionSource::Local(_) => {}
        }
    }

    /// Returns the connection if one is alive, and never opens one.
    pub(crate) async fn live_connection(&self) -> Option<Arc<Connection>> {
        self.connection.lock().await.clone().filter(|connection| !connection.is_closed())
    }

    /// Returns the machine's boot id, as its helper shells reported it when they were opened. Empty if the machine has
    /// none.
    pub(crate) async fn boot_id(self: &Arc<Self>, run_as: RunAs, ctx: &CallContext) -> Result<String, CallError> {
        let connection = self.connection(ctx).await?;
        if let Some(boot_id) = connection.boot_id.get() {
            return Ok(boot_id.clone());
        }
        self.script(run_as, Lane::Read, || JobItem::script("asking for the boot id", ":", Vec::new()), ctx, &[])
            .await?;
        // The connection may have been replaced in the meantime.
        Ok(self.connection(ctx).await?.boot_id.get().cloned().unwrap_or_default())
    }

    /// Returns the machine's mounts. They are only listed again if `anew` is set, or if they may have changed.
    pub(crate) async fn mounts(
        self: &Arc<Self>,
        run_as: RunAs,
        anew: bool,
        ctx: &CallContext,
    ) -> Result<Mounts, CallError> {
        let boot_id = self.boot_id(run_as, ctx).await?;
        let connection = self.connection(ctx).await?;
        if let Some(points) = connection.mounts.get().filter(|_| !anew) {
            return Ok(Mounts { boot_id, points });
        }
        let item = || mounts::listing(&self.options.boot_id_file);
        // A system without /proc has no boot id either, so none of its reboots is noticed.
        let points = mounts::parse(&self.script(run_as, Lane::Read, item, ctx, &[]).await?)
            .or_else(|| boot_id.is_empty().then(Default::default))
            .ok_or_else(|| CallError::Failed(format!("/proc/mounts can't be read on {}", self.name)))?;
        connection.mounts.set(Some(points.clone()));
        Ok(Mounts { boot_id, points })
    }

    /// Takes the mounts from the answer to a listing. Without one, they are listed when they are next needed.
    pub(super) async fn update_mounts(&self, listing: Option<&Frame>) {
        if let Some(connection) = self.live_connection().await {
            connection.mounts.set(listing.and_then(|frame| mounts::parse(frame.stdout.head())));
        }
    }

    /// Closes and forgets the connection.
    pub(crate) async fn disconnect(&self) {
        let connection = self.connection.lock().await.take();
        *self.refusal.lock().await = None;
        if let Some(connection) = connection {
            connection.close().await;
        }
    }

    pub(super) fn opener(
        &self,
        connection: &Connection,
        run_as: RunAs,
        ctx: &CallContext,
    ) -> Result<ShellOpener, CallError> {
        let password = match (self.become_method.password(), run_as) {
            (Some(name), RunAs::Root) => Some(ctx.passwords.0.get(name).cloned().ok_or_else(|| {
                CallError::Invalid(format!(
                    "hosts.{}.become names the secret `{name}`, which has no value in this run",
                    self.name
                ))
            })?),
            _ => None,
        };
        Ok(ShellOpener {
            transport: connection.transport.clone(),
            machine: self.name.clone(),
            root: run_as == RunAs::Root,
            become_method: self.become_method.clone(),
            password,
            last_try: connection.last_password_try.clone(),
            login_round: ctx.login_round,
            typed_password: self.typed_password.clone(),
            perl: self.options.perl,
            boot_id_file: self.options.boot_id_file.clone(),
            boot_id: connection.boot_id.clone(),
            mounts: connection.mounts.clone(),
        })
    }

    pub(super) async fn open(
        &self,
        connection: &Connection,
        run_as: RunAs,
        ctx: &CallContext,
    ) -> Result<Shell, CallError> {
        let opener = self.opener(connection, run_as, ctx)?;
        self.wait(opener.open(ctx.deadline), ctx, "a shell").await?
    }

    pub(super) fn lost(&self) -> CallError {
        CallError::Unreachable(format!("the connection to {} was closed", self.name))
    }
}
