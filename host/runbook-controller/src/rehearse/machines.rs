//! The machines of a rehearsal: overlays of one root file system, which systemd-nspawn, Podman or Incus runs.
//!
//! `machines.sh` does the work. A new runner needs a variant of [`Runner`], and a function there that starts a machine.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use runbook_language::plan::Rehearse;
use runbook_model::delta::sha256;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::topology::Topology;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::{dirs, files};

const SCRIPT: &str = include_str!("machines.sh");

/// The name that warnings are printed with, and that `RUNBOOK_LOG` selects them by.
const LOG_TARGET: &str = "runbook::commands::rehearse::machines";

/// The prefix of a rehearsal's folder and network. The id of the outer process follows.
const PREFIX: &str = "runbook-rehearsal-";

/// The exit code of systemd-nspawn when its machine wants to boot again.
const REBOOT_EXIT_CODE: i32 = 133;

/// The folders in which Docker and containerd keep their images.
const CONTAINERS: [(&str, &str); 2] = [("docker", "/var/lib/docker"), ("containerd", "/var/lib/containerd")];

/// The time limit for a machine to boot.
const BOOT_TIMEOUT: Duration = Duration::from_secs(90);

/// The program that runs the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    /// systemd-nspawn.
    Nspawn,
    /// Podman.
    Podman,
    /// Incus or LXD.
    Incus,
}

/// The running machines of a rehearsal.
pub(super) struct RehearsalMachines {
    pub(super) folder: PathBuf,
    runner: Runner,
    /// Cancelled to switch off the machines that systemd-nspawn runs.
    power: CancellationToken,
    running: Vec<JoinHandle<()>>,
    /// The slirp4netns process that gives them internet access.
    slirp: Option<Child>,
}

/// Runs a function of `machines.sh`, and returns its output.
async fn script(arguments: &[&str]) -> Result<String, ControllerError> {
    let mut command = Command::new("sh");
    command.args(["-euc", SCRIPT, "machines"]).args(arguments).stdin(Stdio::null()).stderr(Stdio::piped());
    command.kill_on_drop(true);
    let output = command.output().await.map_err(|error| ControllerError::internal(format!("sh: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let tail: Vec<&str> = stderr.trim().lines().rev().take(5).collect();
    let tail = match tail.is_empty() {
        true => output.status.to_string(),
        false => tail.into_iter().rev().collect::<Vec<_>>().join("\n  "),
    };
    let what = if arguments[0] == "gone" { "deleted" } else { "made" };
    Err(ControllerError::internal(format!("the machines can't be {what} ({}):\n  {tail}", arguments[0])))
}

impl Runner {
    /// Returns the programs of which the runner needs one, and the Debian package that has it.
    fn programs(self) -> (&'static [&'static str], &'static str) {
        match self {
            Self::Nspawn => (&["systemd-nspawn"], "systemd-container"),
            Self::Podman => (&["podman"], "podman"),
            Self::Incus => (&["incus", "lxc"], "incus"),
        }
    }

    fn is_installed(self) -> bool {
        self.programs().0.iter().any(|program| files::is_on_path(program))
    }

    /// Returns the wanted runner, or else the first that is installed.
    pub(super) fn choose(wanted: Option<Self>) -> Self {
        let first = || [Self::Nspawn, Self::Podman, Self::Incus].into_iter().find(|runner| runner.is_installed());
        wanted.or_else(first).unwrap_or(Self::Nspawn)
    }
}

/// Checks that this process is root, and that the programs which the rehearsal needs are installed.
pub(super) fn check_requirements(runner: Runner, wanted: &Rehearse) -> Result<(), ControllerError> {
    if !rustix::process::geteuid().is_root() {
        return Err(ControllerError::usage("only root can make machines").hint("sudo -E runbook rehearse ..."));
    }
    if wanted.containers && runner != Runner::Nspawn {
        return Err(ControllerError::usage("only systemd-nspawn runs machines that may run containers")
            .hint("--with nspawn; `apt install systemd-container` has it"));
    }
    let mut missing = Vec::new();
    if !runner.is_installed() {
        missing.push(runner.programs().1);
    }
    let mut needed = vec![("ip", "iproute2"), ("ssh-keygen", "openssh-client")];
    if wanted.internet {
        needed.push(("slirp4netns", "slirp4netns"));
    }
    missing.extend(needed.iter().filter(|(program, _)| !files::is_on_path(program)).map(|(_, package)| *package));
    if missing.is_empty() {
        return Ok(());
    }
    Err(ControllerError::usage(format!("the machines need {}", missing.join(", ")))
        .hint(format!("apt install {}", missing.join(" "))))
}

/// Returns the overlay layers that all machines share, separated by colons. They are made once and cached.
pub(super) async fn root_layers(
    named: Option<&Path>,
    packages: &[String],
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    let cache = dirs::machine_cache()?;
    let failed = |error| ControllerError::internal(format!("{}: {error}", cache.display()));
    std::fs::create_dir_all(&cache).map_err(failed)?;
    let base = match named {
        Some(folder) => std::path::absolute(folder).map_err(ControllerError::internal)?,
        None => cache.join("debian-12"),
    };

    // The lock keeps two rehearsals from making the same layer at once.
    let guard = std::fs::File::create(cache.join("lock")).map_err(failed)?;
    if guard.try_lock().is_err() {
        frontend.hint("waiting for another rehearsal, which installs something for the machines");
        guard.lock().map_err(failed)?;
    }
    if !base.exists() {
        if named.is_some() {
            return Err(ControllerError::usage(format!("{}: no such folder", base.display())));
        }
        if !files::is_on_path("debootstrap") {
            return Err(ControllerError::usage("the machines need a Debian").hint("apt install debootstrap makes one"));
        }
        frontend.hint("installing Debian for the machines, once; this takes some minutes");
        script(&["debian", &text(&base)]).await?;
    }

    if packages.is_empty() {
        return Ok(text(&base));
    }
    let mut names = packages.to_vec();
    names.sort();
    let layer = cache.join(format!("packages-{}", &sha256(format!("{names:?} {}", base.display()).as_bytes())[..16]));
    if !layer.exists() {
        frontend.hint(&format!("installing {} for the machines, once", names.join(", ")));
        let (base, layer) = (text(&base), text(&layer));
        let mut arguments = vec!["packages", &base, &layer];
        arguments.extend(names.iter().map(String::as_str));
        script(&arguments).await?;
    }
    Ok(format!("{}:{}", text(&layer), text(&base)))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

impl RehearsalMachines {
    /// Creates the rehearsal's folder, and deletes what killed rehearsals have left behind.
    pub(super) fn prepare(topology: &mut Topology, runner: Runner) -> Result<Self, ControllerError> {
        let place = Path::new("/var/tmp");
        for entry in std::fs::read_dir(place).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(process) = name.strip_prefix(PREFIX) else { continue };
            // A folder with this process's own id is left from before a reboot.
            let is_own = process.parse::<u32>().is_ok_and(|process| process == std::process::id());
            if is_own || !Path::new("/proc").join(process).exists() {
                let gone = std::process::Command::new("sh")
                    .args(["-euc", SCRIPT, "machines", "gone"])
                    .arg(entry.path())
                    .stderr(Stdio::null())
                    .status();
                tracing::debug!("{name} is left from an earlier rehearsal: {gone:?}");
            }
        }
        let folder = place.join(format!("{PREFIX}{}", std::process::id()));
        files::make_private(&folder).map_err(ControllerError::internal)?;
        topology.key = text(&folder.join("key"));
        Ok(Self { folder, runner, power: CancellationToken::new(), running: Vec::new(), slirp: None })
    }

    /// Returns the name of the network namespace.
    pub(super) fn network(&self) -> String {
        self.folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    }

    /// Creates the network and the machines, and starts them. After a failure, `end` deletes what was made.
    pub(super) async fn start(&mut self, topology: &mut Topology, root: &str) -> Result<(), ControllerError> {
        let folder = text(&self.folder);
        std::fs::write(self.folder.join("hosts"), topology.names()).map_err(ControllerError::internal)?;
        script(&["network", &folder, &topology.controller]).await?;
        if topology.internet {
            self.open_internet(&folder, &topology.real).await?;
        }
        let proxy = if topology.images { topology.gateway() } else { String::new() };
        for (number, (name, machine)) in topology.machines.iter_mut().enumerate() {
            if topology.containers {
                for (kind, _) in CONTAINERS {
                    files::make_private(&self.folder.join("machines").join(name).join(kind))
                        .map_err(ControllerError::internal)?;
                }
            }
            machine.host_key = script(&["machine", &folder, root, name, &machine.address, &machine.user]).await?;
            if topology.containers {
                script(&["for_docker", &folder, name, &proxy]).await?;
            }
            let by = match self.runner {
                Runner::Podman => "by_podman",
                Runner::Incus => "by_incus",
                Runner::Nspawn => {
                    let (folder, power) = (self.folder.clone(), self.power.clone());
                    let machine = run_nspawn(folder, self.network(), name.clone(), topology.containers, power);
                    self.running.push(tokio::spawn(machine));
                    continue;
                }
            };
            script(&[by, &folder, name, &number.to_string()]).await?;
        }
        Ok(())
    }

    /// Gives the machines access to the internet, but not to private networks or the `real` addresses. The network
    /// stack runs in user space, so this computer forwards no packets and its firewall isn't changed.
    async fn open_internet(&mut self, folder: &str, real: &[Ipv4Addr]) -> Result<(), ControllerError> {
        let real: Vec<String> = real.iter().map(Ipv4Addr::to_string).collect();
        script(&[&["outside", folder][..], &real.iter().map(String::as_str).collect::<Vec<_>>()].concat()).await?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "slirp4netns", "--configure", "--mtu=65520", "--disable-host-loopback"]);
        command.args(["--cidr=198.18.255.0/24", "--netns-type=path"]);
        command.arg(format!("/run/netns/{}", self.network())).arg("internet");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).process_group(0);
        self.slirp = Some(command.spawn().map_err(|error| ControllerError::internal(format!("setpriv: {error}")))?);
        script(&["way", folder]).await.map(drop)
    }

    /// Returns a shell command that logs in to the first machine.
    pub(super) fn login(&self, topology: &Topology) -> String {
        let first = topology.machines.values().next();
        let who = first.map(|machine| format!("{}@{}", machine.user, machine.address)).unwrap_or_default();
        format!("nsenter --net=/run/netns/{} ssh -i {} {who}", self.network(), topology.key)
    }

    /// Stops and deletes the machines.
    pub(super) async fn end(&mut self) -> Result<(), ControllerError> {
        self.power.cancel();
        for machine in self.running.drain(..) {
            let _ = machine.await;
        }
        if let Some(mut slirp) = self.slirp.take() {
            let _ = slirp.kill().await;
        }
        script(&["gone", &text(&self.folder)]).await.map(drop)
    }
}

/// Waits until each machine accepts SSH connections. This only works from inside their network.
pub(super) async fn wait_for_boot(topology: &Topology, folder: &Path) -> Result<(), ControllerError> {
    for (name, machine) in &topology.machines {
        let answers = async {
            while TcpStream::connect((machine.address.as_str(), 22)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        if tokio::time::timeout(BOOT_TIMEOUT, answers).await.is_err() {
            let console = runbook_files::read_data_to_string(folder.join("machines").join(name).join("console"))
                .unwrap_or_default();
            let tail: Vec<&str> = console.lines().rev().take(10).collect();
            let tail = tail.into_iter().rev().collect::<Vec<_>>().join("\n  ");
            return Err(ControllerError::internal(format!("the machine for {name} doesn't boot:\n  {tail}")));
        }
    }
    Ok(())
}

/// Runs a machine with systemd-nspawn, again after each reboot, until `power` is cancelled. If this process is killed,
/// the machine dies with it.
async fn run_nspawn(folder: PathBuf, network: String, name: String, containers: bool, power: CancellationToken) {
    let own = folder.join("machines").join(&name);
    loop {
        let console = match tokio::fs::OpenOptions::new().create(true).append(true).open(own.join("console")).await {
            Ok(console) => console.into_std().await,
            Err(error) => return tracing::warn!(target: LOG_TARGET, "{name}: {error}"),
        };
        let errors = console.try_clone().map_or_else(|_| Stdio::null(), Stdio::from);
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "nsenter", &format!("--net=/run/netns/{network}"), "systemd-nspawn"]);
        if Path::new("/run/systemd/system").exists() {
            command.arg("--register=no");
        } else {
            command.args(["--register=no", "--keep-unit"]);
        }
        // On SIGTERM, nspawn kills its machine at once. If nspawn got SIGKILL, the machine would keep running.
        command.args(["--quiet", "--boot", "--kill-signal=SIGKILL", "--console=pipe", "--network-bridge=machines"]);
        command.arg(format!("--machine={}", name.replace('_', "-"))).arg("--directory").arg(own.join("root"));
        if containers {
            command.arg("--system-call-filter=@keyring bpf");
            // Container storage is bound from outside, because an overlay can't be stacked on an overlay.
            for (kind, place) in CONTAINERS {
                command.arg(format!("--bind={}:{place}", own.join(kind).display()));
            }
        }
        command.stdin(Stdio::null()).stdout(console).stderr(errors);
        // Its own process group keeps Ctrl-C, which is meant for the run, from reaching the machine.
        command.process_group(0);

        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => return tracing::warn!(target: LOG_TARGET, "{name}: {error}"),
        };
        tokio::select! {
            status = child.wait() => {
                if status.ok().and_then(|status| status.code()) != Some(REBOOT_EXIT_CODE) {
                    return;
                }
            }
            () = power.cancelled() => {
                if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
                    let _ = kill_process(pid, Signal::TERM);
                }
                let _ = child.wait().await;
                return;
            }
        }
    }
}
