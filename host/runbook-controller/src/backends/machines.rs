//! Connects to the hosts of the inventory. A new transport is added in [`HostConnector::open`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use async_trait::async_trait;
use runbook_kube::{Dial, Stream};
use runbook_language::plan::{Host, Transport as HostTransport};
use runbook_language::prepare;
use runbook_machine::backend::MachineBackend;
use runbook_machine::connector::{Become, Connector, PasswordQuestion};
use runbook_machine::transport::Transport;
use runbook_machine::transport::local::LocalTransport;
use runbook_model::call::CallError;
use runbook_ssh::auth::{PROMPT_TIMEOUT, Prompts as SshPrompts};
use runbook_ssh::client::RusshTransport;
use runbook_ssh::connect::{ConnectOptions, Endpoint, LaterAddresses, connect};
use runbook_traits::backend::Backend;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::ssh_config;

/// The backend for machines, together with the connector that it uses.
pub(super) struct Machines {
    backend: MachineBackend,
    connector: Arc<HostConnector>,
}

impl Machines {
    pub(super) fn new(inventory: Arc<Inventory>, frontend: &Frontend, cancel: CancellationToken) -> Self {
        let prompts = Arc::new(LoginPrompts { frontend: frontend.hidden(), cancel });
        let mut ssh = ConnectOptions::from_env(Arc::clone(&prompts) as _);
        ssh.keyring = Arc::clone(&frontend.credentials.keyring);
        if frontend.credentials.ignores_agent {
            ssh.agent = None;
        }
        if frontend.credentials.is_of_sudo_user {
            ssh.local = ssh_config::local_user(&ssh.local.home);
        }
        let here: Arc<dyn Transport> = Arc::new(LocalTransport::new(None));
        let connector =
            Arc::new(HostConnector { inventory, ssh, prompts, moved: Mutex::default(), refused: Mutex::default() });
        Self { backend: MachineBackend::new(Arc::clone(&connector) as _, here), connector }
    }

    pub(super) fn backend(&self) -> &dyn Backend {
        &self.backend
    }

    pub(super) fn keep_notes(&self) {
        self.backend.keep_notes();
    }

    /// Returns a tunnel through a host, or `None` if the host is this computer and needs none.
    pub(super) fn tunnel(&self, host: String) -> Option<Arc<dyn Dial>> {
        match self.connector.inventory.hosts.get(&host).map(|known| known.transport) {
            Some(HostTransport::Local) => None,
            Some(HostTransport::Ssh | HostTransport::None) | None => {
                Some(Arc::new(SshTunnel { host, connector: Arc::clone(&self.connector), transport: OnceCell::new() }))
            }
        }
    }
}

/// Opens connections to the hosts of the inventory.
struct HostConnector {
    inventory: Arc<Inventory>,
    ssh: ConnectOptions,
    prompts: Arc<LoginPrompts>,
    /// The new address and the host key of each host that changed its address during this session.
    moved: Mutex<BTreeMap<String, (String, Option<String>)>>,
    /// The hosts whose last login was refused.
    refused: Mutex<BTreeSet<String>>,
}

impl HostConnector {
    fn endpoint(&self, host: &Host) -> Endpoint {
        let path = |path: &String| PathBuf::from(prepare::absolute(path, &self.inventory.folder, &self.inventory.home));
        let jump = host.jump.as_ref().and_then(|name| self.inventory.hosts.get(name));
        let moved = self.moved.lock().unwrap_or_else(PoisonError::into_inner).get(&host.name).cloned();
        let (address, same_key) = moved.map_or((None, None), |(address, key)| (Some(address), key));
        let others = host.addresses.iter().filter(|known| Some(*known) != address.as_ref());
        let mut later = self.inventory.later.get(&host.name).cloned().unwrap_or_default();
        later.extend(address.iter().filter(|new| !host.addresses.contains(new)).cloned());
        Endpoint {
            name: host.name.clone(),
            addresses: address.iter().chain(others).cloned().collect(),
            later: LaterAddresses { first: host.addresses.first().cloned().unwrap_or_default(), addresses: later },
            port: host.port,
            user: host.user.clone(),
            identity_file: host.identity_file.as_ref().map(path),
            known_hosts: host.known_hosts.as_ref().map(path),
            host_key: host.host_key.clone(),
            same_key,
            jump: jump.map(|jump| Box::new(self.endpoint(jump))),
            password: self.inventory.passwords.get(&host.name).cloned(),
        }
    }

    /// Connects to a host. `address` replaces its addresses, and `host_key` is a key that it must show.
    async fn open(
        &self,
        machine: &str,
        address: Option<&str>,
        host_key: Option<&str>,
        deadline: Instant,
    ) -> Result<Arc<dyn Transport>, CallError> {
        let host = self
            .inventory
            .hosts
            .get(machine)
            .ok_or_else(|| CallError::Invalid(format!("there is no host {machine}")))?;
        match host.transport {
            HostTransport::Local => Ok(Arc::new(LocalTransport::new(None))),
            HostTransport::None => {
                Err(CallError::Invalid(format!("{machine} has `transport = \"none\"`: nothing runs on it")))
            }
            HostTransport::Ssh if self.inventory.given_up.contains(machine) => {
                Err(CallError::Unreachable(format!("the login to {machine} has failed")))
            }
            HostTransport::Ssh => {
                let mut endpoint = self.endpoint(host);
                if let Some(address) = address {
                    if !endpoint.addresses.iter().any(|known| known == address) {
                        endpoint.later.addresses.push(address.to_owned());
                    }
                    endpoint.addresses = vec![address.to_owned()];
                }
                if let Some(host_key) = host_key {
                    endpoint.same_key = Some(host_key.to_owned());
                }
                let result = tokio::time::timeout_at(deadline.into(), connect(&endpoint, &self.ssh)).await;
                let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
                refused.remove(machine);
                refused.extend(matches!(&result, Ok(Err(error)) if error.is_final()).then(|| machine.to_owned()));
                match result {
                    Ok(Ok(transport)) => Ok(Arc::new(transport)),
                    Ok(Err(error)) => Err(error.into()),
                    Err(_) => Err(CallError::TimedOut(format!("{machine}: the step's time was over while connecting"))),
                }
            }
        }
    }
}

#[async_trait]
impl Connector for HostConnector {
    async fn connect(&self, machine: &str, deadline: Instant) -> Result<Arc<dyn Transport>, CallError> {
        self.open(machine, None, None, deadline).await
    }

    async fn connect_again(
        &self,
        machine: &str,
        address: Option<&str>,
        host_key: Option<&str>,
        deadline: Instant,
    ) -> Result<Arc<dyn Transport>, CallError> {
        self.open(machine, address, host_key, deadline).await
    }

    fn moved(&self, machine: &str, address: &str, host_key: Option<&str>) {
        let mut moved = self.moved.lock().unwrap_or_else(PoisonError::into_inner);
        moved.insert(machine.to_owned(), (address.to_owned(), host_key.map(str::to_owned)));
    }

    fn was_refused(&self, machine: &str) -> bool {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).contains(machine)
    }

    fn become_of(&self, machine: &str) -> Become {
        self.inventory.elevation.get(machine).cloned().unwrap_or_default()
    }

    async fn ask_password(&self, question: PasswordQuestion<'_>) -> Option<String> {
        let PasswordQuestion { machine, program, is_repeated } = question;
        let credentials = &self.prompts.frontend.credentials;
        if let Some(known) = credentials.root_password(machine).filter(|_| !is_repeated) {
            return Some(known);
        }
        let start = match (is_repeated, program) {
            (true, _) => "Wrong password. Try again",
            (false, "su") => "Root's password",
            (false, _) => "Password",
        };
        let typed = self.prompts.answer(&format!("{start} for {program} on {machine}: "), false).await;
        credentials.set_root_password(machine, typed.clone());
        typed
    }
}

/// An SSH tunnel to a Kubernetes API server.
struct SshTunnel {
    host: String,
    connector: Arc<HostConnector>,
    /// The connection that carries the streams. It is opened on first use.
    transport: OnceCell<RusshTransport>,
}

#[async_trait]
impl Dial for SshTunnel {
    async fn dial(&self, host: &str, port: u16) -> io::Result<Box<dyn Stream>> {
        let open = || async {
            let inventory = &self.connector.inventory;
            let known = inventory
                .hosts
                .get(&self.host)
                .ok_or_else(|| io::Error::other(format!("there is no host {}", self.host)))?;
            connect(&self.connector.endpoint(known), &self.connector.ssh).await.map_err(io::Error::other)
        };
        let transport = self.transport.get_or_try_init(open).await?;
        Ok(Box::new(transport.dial(host, port).await?))
    }
}

/// Passes the questions of SSH logins, sudo and su to the frontend.
struct LoginPrompts {
    frontend: Frontend,
    /// Abandons an open question. Otherwise a cancelled run would wait for its connections, and those for an answer.
    cancel: CancellationToken,
}

#[async_trait]
impl SshPrompts for LoginPrompts {
    async fn passphrase(&self, key: &str) -> Option<String> {
        self.answer(&format!("Passphrase of {key}: "), false).await
    }

    async fn answer(&self, question: &str, echo: bool) -> Option<String> {
        let prompts = &self.frontend.prompts;
        if !prompts.is_interactive() {
            return None;
        }
        self.cancel.run_until_cancelled(prompts.ask_for_login(question, echo, PROMPT_TIMEOUT)).await.flatten()
    }

    fn banner(&self, host: &str, text: &str) {
        self.frontend.notices.banner(host, text);
    }
}
