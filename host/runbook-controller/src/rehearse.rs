//! Runs a runbook on throw-away machines, in a network from which nothing else can be reached.
//!
//! A rehearsal takes two processes. The outer one makes and deletes the machines with [`Rehearsal`]. It starts the
//! inner one in their network, which runs the runbook with [`prepare_inside`].

mod backup;
mod copy;
mod gateway;
mod machines;
mod owner;
mod topology;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runbook_language::plan::{Host, Runbook};
use tokio::process::Command;

use crate::credentials::Credentials;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::session::{self, Session, StepSelection};
use crate::{dirs, files, ssh_config, transport};
use backup::RealBackup;
use gateway::Gateway;
use machines::RehearsalMachines;
use topology::Topology;

pub use machines::Runner;
pub use owner::{give_folders_to_caller, give_to_caller};

/// The file in which the outer process passes the [`Topology`] to the inner one.
const TOPOLOGY_FILE: &str = "house.json";

/// The variable in which the outer process passes real secrets to the inner one, so that they are in no file.
const SECRETS_VARIABLE: &str = "RUNBOOK_REHEARSAL_SECRETS";

/// The options of a rehearsal.
pub struct RehearsalOptions {
    /// The runbook.
    pub file: PathBuf,
    /// Values of inputs.
    pub vars: Vec<(String, String)>,
    /// The container runtime for the throw-away machines. By default, the first [`Runner`] that is installed.
    pub runner: Option<Runner>,
    /// The root file system of the machines. The default is a Debian that is installed once.
    pub root: Option<PathBuf>,
    /// True if the machines may read the real backup, and get the secrets that open it.
    pub real_backup: bool,
}

/// The running machines of a rehearsal. They must be deleted with [`Rehearsal::delete`].
pub struct Rehearsal {
    machines: RehearsalMachines,
    topology: Topology,
    real_secrets: BTreeMap<String, String>,
    /// Answers the machines until it is dropped.
    _gateway: Option<Gateway>,
}

/// Returns the reason why a runbook can't be rehearsed, if there is one.
pub(crate) fn obstacle(runbook: &Runbook) -> Option<String> {
    let stated = runbook.rehearse.as_ref().and_then(|rehearse| rehearse.why_not.clone());
    stated.or_else(|| topology::steps(runbook).err().map(|error| error.message))
}

/// Refuses a runbook that can't be rehearsed, or not with these options.
fn check_possible(runbook: &Runbook, options: &RehearsalOptions) -> Result<(), ControllerError> {
    let (name, rehearse) = (&runbook.name, runbook.rehearse.clone().unwrap_or_default());
    if let Some(why) = &rehearse.why_not {
        return Err(ControllerError::usage(format!("{name} can't be rehearsed: {why}")));
    }
    topology::steps(runbook)?;
    match (rehearse.backup.is_some(), options.real_backup) {
        (true, false) => Err(ControllerError::usage(format!("{name} can only be rehearsed from your real backup"))
            .hint("add --real-backup: the machines then get its password and can read it, but not write to it")),
        (false, true) => Err(ControllerError::usage(format!("--real-backup: {name} names no backup"))
            .hint("`backup` in `[rehearse]` names the input that has the repository")),
        _ => Ok(()),
    }
}

impl Rehearsal {
    /// Makes and starts a machine for each host. On a failure or an interrupt, they are deleted again.
    pub async fn start(options: &RehearsalOptions, frontend: &Frontend) -> Result<Self, ControllerError> {
        let file = &options.file;
        let loaded = load::load(file, FileCheck::Exists, frontend)?;
        check_possible(&loaded.runbook, options)?;
        let frontend = &Frontend { credentials: Arc::new(Credentials::of_sudo_user()), ..frontend.clone() };
        let rehearse = loaded.runbook.rehearse.clone().unwrap_or_default();
        let runner = Runner::choose(options.runner);
        machines::check_requirements(runner, &rehearse)?;

        let mut given = topology::inputs(&loaded.runbook, &options.vars);
        if !rehearse.copy.is_empty() || options.real_backup {
            given = topology::keep_login_secrets(&loaded.runbook, given)?;
        }
        let is_real = |name: &String| options.real_backup && rehearse.real_secrets.contains(name);
        given.secrets.retain(|name, _| !is_real(name));
        let home = loaded.home.clone();
        let session = session::prepare_loaded(loaded, &given, StepSelection::default(), file, frontend).await?;

        let mut real_secrets = session.secrets.0.clone();
        real_secrets.retain(|name, _| is_real(name));

        let with_user = |host: &Host| {
            let login = ssh_config::login(host, &session.inventory).ok().filter(|_| transport::uses_ssh(host));
            Host { user: host.user.clone().or(login.map(|login| login.user)), ..host.clone() }
        };
        let hosts: Vec<Host> = session.inventory.hosts.values().map(with_user).collect();
        let hosts = || hosts.iter();
        let inputs = topology::as_vars(&session.runbook, &session.inputs.values);
        let mut topology = Topology { home, inputs, containers: rehearse.containers, ..Topology::of(hosts()) };
        if rehearse.internet {
            topology.allow_internet(hosts()).await?;
        }

        topology.images = rehearse.images;
        let mut backup = None;
        if let Some(input) = &rehearse.backup {
            backup = Some(RealBackup::open(&session, input, frontend).await?);
            topology.inputs.insert(input.clone(), format!("rest:{}/", topology.gateway()));
        }

        let root = machines::root_layers(options.root.as_deref(), &rehearse.packages, frontend).await?;
        let mut machines = RehearsalMachines::prepare(&mut topology, runner)?;
        let made = tokio::select! {
            biased;
            () = frontend.interrupts.wait() => Err(ControllerError::cancelled("cancelled; nothing was practised")),
            made = make(session, &rehearse.copy, &root, &mut machines, &mut topology, frontend) => made,
        };
        match made.and_then(|()| Gateway::start(&machines.folder, backup, rehearse.images)) {
            Ok(_gateway) => Ok(Self { machines, topology, real_secrets, _gateway }),
            Err(error) => {
                // The first error is the one that the user needs.
                let _ = machines.end().await;
                Err(error)
            }
        }
    }

    /// Returns the folder that the inner process passes to [`prepare_inside`].
    pub fn folder(&self) -> &Path {
        &self.machines.folder
    }

    /// Returns a shell command with which the user can log in to one of the machines.
    pub fn login_command(&self) -> String {
        self.machines.login(&self.topology)
    }

    /// Returns the command that starts this program in the machines' network. The caller adds its arguments.
    pub fn inner_command(&self) -> Result<Command, ControllerError> {
        let machines = &self.machines;
        let program = std::env::current_exe().map_err(ControllerError::internal)?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", machines.network()));
        // If the machines have internet access, the inner process resolves names as they do.
        let names = machines.folder.join("resolv.conf");
        if names.exists() {
            let script = "mount --bind \"$0\" /etc/resolv.conf; exec \"$@\"";
            command.args(["unshare", "--mount", "sh", "-c", script]).arg(names);
        }
        command.arg(program);

        // The inner process gets its own state folder, so that its runs aren't mistaken for real ones. It also gets its
        // own home, because the settings for the real hosts in ~/.ssh/config would lead to no machine.
        let state = dirs::state()?;
        let rehearsals = state.join("rehearsals");
        lend_receipts(&state, &rehearsals).map_err(|error| ControllerError::internal(format!("receipts: {error}")))?;
        command.env("XDG_STATE_HOME", rehearsals).env("HOME", &machines.folder);
        for (name, folder) in [
            ("XDG_CACHE_HOME", dirs::machine_cache()?.parent().map(Path::to_path_buf)),
            ("XDG_CONFIG_HOME", Some(dirs::config()?)),
            ("XDG_DATA_HOME", Some(dirs::data()?)),
        ] {
            if let Some(folder) = folder.as_deref().and_then(Path::parent) {
                command.env(name, folder);
            }
        }
        command.env_remove("SSH_AUTH_SOCK");
        command.env(SECRETS_VARIABLE, serde_json::to_string(&self.real_secrets).map_err(ControllerError::internal)?);
        Ok(command)
    }

    /// Stops and deletes the machines.
    pub async fn delete(mut self) -> Result<(), ControllerError> {
        self.machines.end().await
    }
}

/// Copies files from the real hosts, starts the machines, and saves the topology for the inner process.
async fn make(
    session: Session,
    copy: &[String],
    root: &str,
    machines: &mut RehearsalMachines,
    topology: &mut Topology,
    frontend: &Frontend,
) -> Result<(), ControllerError> {
    if !copy.is_empty() {
        copy::from_real_hosts(session, copy, &machines.folder, frontend).await;
    }
    machines.start(topology, root).await?;
    let text = serde_json::to_vec(topology).map_err(ControllerError::internal)?;
    files::write_private(&machines.folder.join(TOPOLOGY_FILE), &text).map_err(ControllerError::internal)
}

/// Copies the real receipts into the rehearsal's state. They are valid there if `copy` includes their data.
fn lend_receipts(state: &Path, rehearsals: &Path) -> std::io::Result<()> {
    let (real, lent) = (state.join("receipts.jsonl"), rehearsals.join("runbook/receipts.jsonl"));
    match runbook_files::read(real) {
        Ok(text) => files::write_private(&lent, &text),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        // Receipts from an earlier rehearsal prove nothing.
        Err(_) if lent.exists() => std::fs::remove_file(lent),
        Err(_) => Ok(()),
    }
}

/// In the inner process, waits until the machines have booted, and prepares a session in which they replace the hosts.
pub async fn prepare_inside(file: &Path, folder: &Path, frontend: &Frontend) -> Result<Session, ControllerError> {
    let text = runbook_files::read(folder.join(TOPOLOGY_FILE)).map_err(ControllerError::internal)?;
    let topology: Topology = serde_json::from_slice(&text).map_err(ControllerError::internal)?;
    gateway::relay(folder, &topology.controller).await?;
    machines::wait_for_boot(&topology, folder).await?;

    // The outer process has checked the runbook's files.
    let mut loaded = load::load(file, FileCheck::Skip, frontend)?;
    loaded.home.clone_from(&topology.home);
    let selection = StepSelection { only: topology::steps(&loaded.runbook)?, from: None };
    let mut given = topology::inputs(&loaded.runbook, &[]);
    given.given.clone_from(&topology.inputs);
    let real_secrets = serde_json::from_str(&std::env::var(SECRETS_VARIABLE).unwrap_or_default());
    given.secrets.append(&mut real_secrets.unwrap_or_default());
    topology.replace_hosts(&mut loaded.runbook);
    session::prepare_loaded(loaded, &given, selection, file, frontend).await
}
