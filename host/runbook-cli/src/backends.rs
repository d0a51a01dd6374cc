//! The world behind the broker: machines over SSH and here, clusters over their API servers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use async_trait::async_trait;
use runbook_kube::{ClusterAccess, Dial, KubeBackend, KubeconfigSource, Origin, Stream, join_kubeconfigs};
use runbook_language::plan::{Cluster, Host, Kubeconfig, Transport as HostTransport};
use runbook_language::prepare;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Command, Prior, ReadOp, Response, SshRead, Target, WriteOp,
};
use runbook_ssh::auth::Password;
use runbook_ssh::backend::SshBackend;
use runbook_ssh::r#become::Become;
use runbook_ssh::client::RusshTransport;
use runbook_ssh::connect::{ConnectOptions, Endpoint, Later, connect};
use runbook_ssh::local::LocalTransport;
use runbook_ssh::machine::Connector;
use runbook_ssh::transport::Transport;
use runbook_traits::backend::DueNote;
use runbook_traits::backend::{Backend, CallContext};
use tokio::sync::OnceCell;

use crate::session::read_text;

/// Machines and clusters of one run.
pub(crate) struct Backends {
    machines: Arc<SshBackend>,
    clusters: KubeBackend,
}

/// The inventory, as the run needs it: texts rendered, paths absolute.
#[derive(Clone)]
pub(crate) struct Inventory {
    pub(crate) hosts: BTreeMap<String, Host>,
    pub(crate) clusters: BTreeMap<String, Cluster>,
    /// How root is got, by host.
    pub(crate) elevation: BTreeMap<String, Become>,
    /// Passwords to log in with, by host.
    pub(crate) passwords: BTreeMap<String, Password>,
    /// Addresses that hosts were given since the inventory was written.
    pub(crate) later: BTreeMap<String, Vec<String>>,
    /// Absolute path of the runbook's folder.
    pub(crate) folder: String,
    /// The user's home.
    pub(crate) home: String,
}

impl Backends {
    /// A world in which nothing is connected yet.
    pub(crate) fn new(inventory: Inventory, ssh: ConnectOptions) -> Self {
        let inventory = Arc::new(inventory);
        let here: Arc<dyn Transport> = Arc::new(LocalTransport::new(None));
        let connector = Arc::new(Machines { inventory: Arc::clone(&inventory), ssh, moved: Mutex::default() });
        let machines = Arc::new(SshBackend::new(Arc::clone(&connector) as _, here));
        let kubeconfigs = Kubeconfigs { inventory, connector, machines: Arc::clone(&machines) };
        Self { machines, clusters: KubeBackend::new(Box::new(kubeconfigs)) }
    }

    /// Leaves the notes about commands on the hosts when the connections end.
    pub(crate) fn keep_notes(&self) {
        self.machines.keep_notes();
    }

    fn backend(&self, target: &Target) -> Result<&dyn Backend, CallError> {
        match target {
            Target::Machine(_) | Target::Controller => Ok(self.machines.as_ref()),
            Target::Cluster(_) => Ok(&self.clusters),
            Target::Run => Err(CallError::Invalid("the run itself has no backend".to_owned())),
        }
    }
}

#[async_trait]
impl Backend for Backends {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        self.backend(target)?.read(target, read, ctx).await
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        self.backend(target)?.prior(target, op, ctx).await
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        self.backend(target)?.write(target, op, prior, ctx).await
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.backend(target).is_ok_and(|backend| backend.keeps_order(target))
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        self.backend(target)?.find_outcome(target, op, prior, ctx).await
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        self.backend(target)?.adopt(target, op, ctx).await
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        self.backend(target)?.due(target, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.backend(target)?.clear_due(target, due, ctx).await
    }

    async fn close(&self) {
        self.clusters.close().await;
        self.machines.close().await;
    }
}

/// Connects to the machines of the inventory.
struct Machines {
    inventory: Arc<Inventory>,
    ssh: ConnectOptions,
    /// Where machines were found that changed their address, and the host key that they showed.
    moved: Mutex<BTreeMap<String, (String, Option<String>)>>,
}

impl Machines {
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
            later: Later { first: host.addresses.first().cloned().unwrap_or_default(), addresses: later },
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
}

#[async_trait]
impl Connector for Machines {
    async fn connect(&self, machine: &str, deadline: Instant) -> Result<Arc<dyn Transport>, CallError> {
        self.open(machine, None, None, deadline, &self.ssh).await
    }

    async fn connect_bulk(&self, machine: &str, deadline: Instant) -> Result<Arc<dyn Transport>, CallError> {
        self.open(machine, None, None, deadline, &ConnectOptions { bulk: true, ..self.ssh.clone() }).await
    }

    async fn connect_again(
        &self,
        machine: &str,
        address: Option<&str>,
        host_key: Option<&str>,
        deadline: Instant,
    ) -> Result<Arc<dyn Transport>, CallError> {
        self.open(machine, address, host_key, deadline, &self.ssh).await
    }

    fn moved(&self, machine: &str, address: &str, host_key: Option<&str>) {
        let mut moved = self.moved.lock().unwrap_or_else(PoisonError::into_inner);
        moved.insert(machine.to_owned(), (address.to_owned(), host_key.map(str::to_owned)));
    }

    fn become_of(&self, machine: &str) -> Become {
        self.inventory.elevation.get(machine).cloned().unwrap_or_default()
    }
}

impl Machines {
    async fn open(
        &self,
        machine: &str,
        address: Option<&str>,
        host_key: Option<&str>,
        deadline: Instant,
        options: &ConnectOptions,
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
                match tokio::time::timeout_at(deadline.into(), connect(&endpoint, options)).await {
                    Ok(Ok(transport)) => Ok(Arc::new(transport)),
                    Ok(Err(error)) => Err(error.into()),
                    Err(_) => Err(CallError::TimedOut(format!("{machine}: the step's time was over while connecting"))),
                }
            }
        }
    }
}

/// Kubeconfigs from files, and from commands on hosts.
struct Kubeconfigs {
    inventory: Arc<Inventory>,
    connector: Arc<Machines>,
    machines: Arc<SshBackend>,
}

#[async_trait]
impl KubeconfigSource for Kubeconfigs {
    async fn kubeconfig(&self, cluster: &str, ctx: &CallContext) -> Result<ClusterAccess, CallError> {
        let known = self.inventory.clusters.get(cluster);
        let known = known.ok_or_else(|| CallError::Invalid(format!("there is no cluster {cluster}")))?;
        let (kubeconfig, origin) = match &known.kubeconfig {
            Kubeconfig::File(path) => {
                let absolute =
                    |path: &str| PathBuf::from(prepare::absolute(path, &self.inventory.folder, &self.inventory.home));
                let read = |path: &Path| {
                    read_text(path).map_err(|error| {
                        CallError::Invalid(format!(
                            "the kubeconfig of {cluster} cannot be read: {}: {error}",
                            path.display()
                        ))
                    })
                };
                let whole = absolute(path);
                if path.contains(':') && !whole.exists() {
                    // As $KUBECONFIG has it, which kubectl reads as far as the files are there.
                    let files = path.split(':').filter(|path| !path.is_empty()).map(absolute);
                    let files: Vec<PathBuf> = files.filter(|path| path.exists()).collect();
                    let first = files.first().cloned().unwrap_or(whole);
                    let texts = if files.is_empty() { vec![first.clone()] } else { files };
                    let texts: Result<Vec<(PathBuf, String)>, CallError> =
                        texts.into_iter().map(|path| Ok((path.clone(), read(&path)?))).collect();
                    (join_kubeconfigs(&texts?)?, Origin::File(first))
                } else {
                    (read(&whole)?, Origin::File(whole))
                }
            }
            Kubeconfig::Host { hosts, command, privileged } => {
                self.ask_hosts(cluster, hosts, command, *privileged, ctx).await?
            }
        };
        Ok(ClusterAccess {
            kubeconfig,
            origin,
            context: known.context.clone(),
            server: known.server.clone(),
            uid: known.uid.clone(),
            via: known.via.clone().and_then(|host| self.via(host)),
        })
    }
}

/// The way to an API server through a host.
struct Through {
    host: String,
    connector: Arc<Machines>,
    /// Opened at the first use; the streams live on it.
    transport: OnceCell<RusshTransport>,
}

#[async_trait]
impl Dial for Through {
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

impl Kubeconfigs {
    /// None for this machine itself: then the way is direct.
    fn via(&self, host: String) -> Option<Arc<dyn Dial>> {
        let local = self.inventory.hosts.get(&host).is_some_and(|known| known.transport == HostTransport::Local);
        (!local).then(|| {
            Arc::new(Through { host, connector: Arc::clone(&self.connector), transport: OnceCell::new() }) as _
        })
    }

    /// The first host that answers.
    async fn ask_hosts(
        &self,
        cluster: &str,
        hosts: &[String],
        argv: &[String],
        privileged: bool,
        ctx: &CallContext,
    ) -> Result<(String, Origin), CallError> {
        let command = Command { argv: argv.to_vec(), privileged, timeout_ms: Some(60_000), ..Command::default() };
        let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
        let mut failed = Vec::new();
        for host in hosts {
            match self.machines.read(&Target::Machine(host.clone()), &read, ctx).await {
                Ok(Answer::Outputs(outputs)) => match outputs.into_iter().next() {
                    Some(output) if output.exit.success() => {
                        let text = output.stdout.lossy().into_owned();
                        return Ok((text, Origin::Machine(host.clone())));
                    }
                    Some(output) => {
                        let stderr = output.stderr.lossy();
                        let tail = stderr.trim().lines().last().unwrap_or_default();
                        failed.push(format!("{host}: {}: {tail}", output.exit));
                    }
                    None => failed.push(format!("{host}: no answer")),
                },
                Ok(_) => failed.push(format!("{host}: an answer of another kind")),
                Err(error) => failed.push(format!("{host}: {error}")),
            }
        }
        Err(CallError::Unreachable(format!(
            "the kubeconfig of {cluster} could not be got by `{}`: {}",
            argv.join(" "),
            failed.join("; ")
        )))
    }
}
