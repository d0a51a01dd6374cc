//! Runs a runbook on throw-away machines, in a network from which nothing else can be reached.
//!
//! A rehearsal takes two processes. The outer one makes and deletes the machines with [`Rehearsal`]. It starts the
//! inner one in their network, which runs the runbook with [`prepare_inside`].

mod copy;
mod machines;
mod owner;
mod topology;

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::session::{self, Session, StepSelection};
use crate::{dirs, files};
use machines::RehearsalMachines;
use topology::Topology;

pub use machines::Runner;
pub use owner::{give_folders_to_caller, give_to_caller};

/// The file in which the outer process passes the [`Topology`] to the inner one.
const TOPOLOGY_FILE: &str = "house.json";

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
}

/// The running machines of a rehearsal. They must be deleted with [`Rehearsal::delete`].
pub struct Rehearsal {
    machines: RehearsalMachines,
    topology: Topology,
}

impl Rehearsal {
    /// Makes and starts a machine for each host. On a failure or an interrupt, they are deleted again.
    pub async fn start(options: &RehearsalOptions, frontend: &Frontend) -> Result<Self, ControllerError> {
        let file = &options.file;
        let loaded = load::load(file, FileCheck::Exists, frontend)?;
        // Steps that can't be rehearsed are reported before anything is made.
        topology::steps(&loaded.runbook)?;
        let rehearse = loaded.runbook.rehearse.clone().unwrap_or_default();
        let runner = Runner::choose(options.runner);
        machines::check_requirements(runner, &rehearse)?;

        let mut given = topology::inputs(&loaded.runbook, &options.vars);
        if !rehearse.copy.is_empty() {
            given = topology::keep_login_secrets(&loaded.runbook, given)?;
        }
        let home = loaded.home.clone();
        let session = session::prepare_loaded(loaded, &given, StepSelection::default(), file, frontend).await?;

        let hosts = || session.inventory.hosts.values();
        let inputs = topology::as_vars(&session.runbook, &session.inputs.values);
        let mut topology = Topology { home, inputs, containers: rehearse.containers, ..Topology::of(hosts()) };
        if rehearse.internet {
            topology.allow_internet(hosts()).await?;
        }

        let root = machines::root_layers(options.root.as_deref(), &rehearse.packages, frontend).await?;
        let mut machines = RehearsalMachines::prepare(&mut topology, runner)?;
        let made = tokio::select! {
            biased;
            () = frontend.interrupts.wait() => Err(ControllerError::cancelled("cancelled; nothing was practised")),
            made = make(session, &rehearse.copy, &root, &mut machines, &mut topology, frontend) => made,
        };
        if let Err(error) = made {
            // The first error is the one that the user needs.
            let _ = machines.end().await;
            return Err(error);
        }
        Ok(Self { machines, topology })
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
    match std::fs::read(real) {
        Ok(text) => files::write_private(&lent, &text),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        // Receipts from an earlier rehearsal prove nothing.
        Err(_) if lent.exists() => std::fs::remove_file(lent),
        Err(_) => Ok(()),
    }
}

/// In the inner process, waits until the machines have booted, and prepares a session in which they replace the hosts.
pub async fn prepare_inside(file: &Path, folder: &Path, frontend: &Frontend) -> Result<Session, ControllerError> {
    let text = std::fs::read(folder.join(TOPOLOGY_FILE)).map_err(ControllerError::internal)?;
    let topology: Topology = serde_json::from_slice(&text).map_err(ControllerError::internal)?;
    machines::wait_for_boot(&topology, folder).await?;

    // The outer process has checked the runbook's files.
    let mut loaded = load::load(file, FileCheck::Skip, frontend)?;
    loaded.home.clone_from(&topology.home);
    let selection = StepSelection { only: topology::steps(&loaded.runbook)?, from: None };
    let mut given = topology::inputs(&loaded.runbook, &[]);
    given.given.clone_from(&topology.inputs);
    topology.replace_hosts(&mut loaded.runbook);
    session::prepare_loaded(loaded, &given, selection, file, frontend).await
}
