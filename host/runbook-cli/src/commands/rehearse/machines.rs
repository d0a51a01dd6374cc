//! The machines of a rehearsal: copy-on-write views of one Debian, which systemd-nspawn, Podman or Incus runs.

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

use super::house::House;
use crate::args::Runner;
use crate::display::hint;
use crate::error::CliError;
use crate::runs_dir;

const SCRIPT: &str = include_str!("machines.sh");

/// Folders and networks are called so, with the number of the process that made them.
const NAME: &str = "runbook-rehearsal-";

/// The exit code of systemd-nspawn when its machine wants to boot again.
const REBOOTS: i32 = 133;

/// Where Docker and containerd keep their images.
const CONTAINERS: [(&str, &str); 2] = [("docker", "/var/lib/docker"), ("containerd", "/var/lib/containerd")];

/// How long a machine may take to boot.
const BOOT: Duration = Duration::from_secs(90);

/// The machines that are on.
pub(super) struct Machines {
    pub(super) folder: PathBuf,
    runner: Runner,
    power: CancellationToken,
    running: Vec<JoinHandle<()>>,
    /// The way to the internet, where they have one.
    way_out: Option<Child>,
}

async fn script(arguments: &[&str]) -> Result<String, CliError> {
    let mut command = Command::new("sh");
    command.args(["-euc", SCRIPT, "machines"]).args(arguments).stdin(Stdio::null()).stderr(Stdio::piped());
    command.kill_on_drop(true);
    let output = command.output().await.map_err(|error| CliError::internal(format!("sh: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let tail: Vec<&str> = said.trim().lines().rev().take(5).collect();
    let tail = tail.into_iter().rev().collect::<Vec<_>>().join("\n  ");
    let what = if arguments[0] == "gone" { "deleted" } else { "made" };
    Err(CliError::internal(format!("the machines can't be {what} ({}):\n  {tail}", arguments[0])))
}

fn has(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

impl Runner {
    /// Its programs, and the package that has them.
    fn programs(self) -> (&'static [&'static str], &'static str) {
        match self {
            Self::Nspawn => (&["systemd-nspawn"], "systemd-container"),
            Self::Podman => (&["podman"], "podman"),
            Self::Incus => (&["incus", "lxc"], "incus"),
        }
    }

    fn is_installed(self) -> bool {
        self.programs().0.iter().any(|program| has(program))
    }

    /// The one that is wanted, else the first that is installed.
    pub(super) fn choose(wanted: Option<Self>) -> Self {
        let first = || [Self::Nspawn, Self::Podman, Self::Incus].into_iter().find(|runner| runner.is_installed());
        wanted.or_else(first).unwrap_or(Self::Nspawn)
    }
}

/// Whether this computer can have such machines.
pub(super) fn can_be_made(runner: Runner, wanted: &Rehearse) -> Result<(), CliError> {
    if !rustix::process::geteuid().is_root() {
        return Err(CliError::usage("only root can make machines").hint("sudo -E runbook rehearse ..."));
    }
    if wanted.containers && runner != Runner::Nspawn {
        return Err(CliError::usage("only systemd-nspawn runs machines that may run containers")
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
    missing.extend(needed.iter().filter(|(program, _)| !has(program)).map(|(_, package)| *package));
    if missing.is_empty() {
        return Ok(());
    }
    Err(CliError::usage(format!("the machines need {}", missing.join(", ")))
        .hint(format!("apt install {}", missing.join(" "))))
}

/// The file system that the machines share, as layers of an overlay: made once, and kept in the cache.
pub(super) async fn root(named: Option<&Path>, packages: &[String]) -> Result<String, CliError> {
    let cache = runs_dir::machines()?;
    let failed = |error| CliError::internal(format!("{}: {error}", cache.display()));
    std::fs::create_dir_all(&cache).map_err(failed)?;
    let base = match named {
        Some(folder) => std::path::absolute(folder).map_err(CliError::internal)?,
        None => cache.join("debian-12"),
    };
    // Two rehearsals at once must not both make it.
    let guard = std::fs::File::create(cache.join("lock")).map_err(failed)?;
    if guard.try_lock().is_err() {
        hint("waiting for another rehearsal, which installs something for the machines");
        guard.lock().map_err(failed)?;
    }
    if !base.exists() {
        if named.is_some() {
            return Err(CliError::usage(format!("{}: no such folder", base.display())));
        }
        if !has("debootstrap") {
            return Err(CliError::usage("the machines need a Debian").hint("apt install debootstrap makes one"));
        }
        hint("installing Debian for the machines, once; this takes some minutes");
        script(&["debian", &text(&base)]).await?;
    }
    if packages.is_empty() {
        return Ok(text(&base));
    }
    let mut names = packages.to_vec();
    names.sort();
    let layer = cache.join(format!("packages-{}", &sha256(format!("{names:?} {}", base.display()).as_bytes())[..16]));
    if !layer.exists() {
        hint(&format!("installing {} for the machines, once", names.join(", ")));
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

impl Machines {
    /// A folder for them. What a rehearsal left that was killed goes away.
    pub(super) fn prepare(house: &mut House, runner: Runner) -> Result<Self, CliError> {
        let place = Path::new("/var/tmp");
        for entry in std::fs::read_dir(place).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(process) = name.strip_prefix(NAME) else { continue };
            // The number of a process may come back after a reboot.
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
        let folder = place.join(format!("{NAME}{}", std::process::id()));
        runs_dir::make_private(&folder).map_err(CliError::internal)?;
        house.key = text(&folder.join("key"));
        Ok(Self { folder, runner, power: CancellationToken::new(), running: Vec::new(), way_out: None })
    }

    /// The name of their network.
    pub(super) fn network(&self) -> String {
        self.folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    }

    /// Makes the network and the machines, and switches them on. What was made by the time that it fails goes away with `end`.
    pub(super) async fn start(&mut self, house: &mut House, root: &str) -> Result<(), CliError> {
        let folder = text(&self.folder);
        std::fs::write(self.folder.join("hosts"), house.names()).map_err(CliError::internal)?;
        script(&["network", &folder, &house.controller]).await?;
        if house.internet {
            self.open_internet(&folder, &house.real).await?;
        }
        for (number, (name, machine)) in house.machines.iter_mut().enumerate() {
            if house.containers {
                for (kind, _) in CONTAINERS {
                    runs_dir::make_private(&self.folder.join("machines").join(name).join(kind))
                        .map_err(CliError::internal)?;
                }
            }
            machine.host_key = script(&["machine", &folder, root, name, &machine.address, &machine.user]).await?;
            let by = match self.runner {
                Runner::Podman => "by_podman",
                Runner::Incus => "by_incus",
                Runner::Nspawn => {
                    let (folder, power) = (self.folder.clone(), self.power.clone());
                    let machine = keep_on(folder, self.network(), name.clone(), house.containers, power);
                    self.running.push(tokio::spawn(machine));
                    continue;
                }
            };
            script(&[by, &folder, name, &number.to_string()]).await?;
        }
        Ok(())
    }

    /// Lets them reach the internet, but neither private networks nor these addresses. In user mode: this computer forwards nothing, and its
    /// firewall stays as it is.
    async fn open_internet(&mut self, folder: &str, real: &[Ipv4Addr]) -> Result<(), CliError> {
        let real: Vec<String> = real.iter().map(Ipv4Addr::to_string).collect();
        script(&[&["outside", folder][..], &real.iter().map(String::as_str).collect::<Vec<_>>()].concat()).await?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "slirp4netns", "--configure", "--mtu=65520", "--disable-host-loopback"]);
        command.args(["--cidr=198.18.255.0/24", "--netns-type=path"]);
        command.arg(format!("/run/netns/{}", self.network())).arg("internet");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).process_group(0);
        self.way_out = Some(command.spawn().map_err(|error| CliError::internal(format!("setpriv: {error}")))?);
        script(&["way", folder]).await.map(drop)
    }

    /// How to log in to one of them.
    pub(super) fn login(&self, house: &House) -> String {
        let first = house.machines.values().next();
        let who = first.map(|machine| format!("{}@{}", machine.user, machine.address)).unwrap_or_default();
        format!("nsenter --net=/run/netns/{} ssh -i {} {who}", self.network(), house.key)
    }

    /// Switches them off and deletes them.
    pub(super) async fn end(&mut self) -> Result<(), CliError> {
        self.power.cancel();
        for machine in self.running.drain(..) {
            let _ = machine.await;
        }
        if let Some(mut way_out) = self.way_out.take() {
            let _ = way_out.kill().await;
        }
        script(&["gone", &text(&self.folder)]).await.map(drop)
    }
}

/// Waits until each machine lets somebody in. Only from inside of their network.
pub(super) async fn are_up(house: &House, folder: &Path) -> Result<(), CliError> {
    for (name, machine) in &house.machines {
        let answers = async {
            while TcpStream::connect((machine.address.as_str(), 22)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        if tokio::time::timeout(BOOT, answers).await.is_err() {
            let console =
                std::fs::read_to_string(folder.join("machines").join(name).join("console")).unwrap_or_default();
            let tail: Vec<&str> = console.lines().rev().take(10).collect();
            let tail = tail.into_iter().rev().collect::<Vec<_>>().join("\n  ");
            return Err(CliError::internal(format!("the machine for {name} doesn't boot:\n  {tail}")));
        }
    }
    Ok(())
}

/// Runs a machine until its power is cut; it may reboot. Should this program be killed, the machine dies with it.
async fn keep_on(folder: PathBuf, network: String, name: String, containers: bool, power: CancellationToken) {
    let own = folder.join("machines").join(&name);
    loop {
        let console = match tokio::fs::OpenOptions::new().create(true).append(true).open(own.join("console")).await {
            Ok(console) => console.into_std().await,
            Err(error) => return tracing::warn!("{name}: {error}"),
        };
        let errors = console.try_clone().map_or_else(|_| Stdio::null(), Stdio::from);
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "nsenter", &format!("--net=/run/netns/{network}"), "systemd-nspawn"]);
        if Path::new("/run/systemd/system").exists() {
            command.arg("--register=no");
        } else {
            command.args(["--register=no", "--keep-unit"]);
        }
        // Asked to end, it kills its machine at once. Killed, it would leave the machine running.
        command.args(["--quiet", "--boot", "--kill-signal=SIGKILL", "--console=pipe", "--network-bridge=machines"]);
        command.arg(format!("--machine={}", name.replace('_', "-"))).arg("--directory").arg(own.join("root"));
        if containers {
            command.arg("--system-call-filter=@keyring bpf");
            // An overlay can't lie on an overlay.
            for (kind, place) in CONTAINERS {
                command.arg(format!("--bind={}:{place}", own.join(kind).display()));
            }
        }
        command.stdin(Stdio::null()).stdout(console).stderr(errors);
        // Ctrl-C is for the runbook, not for them.
        command.process_group(0);
        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => return tracing::warn!("{name}: {error}"),
        };
        tokio::select! {
            status = child.wait() => {
                if status.ok().and_then(|status| status.code()) != Some(REBOOTS) {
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
