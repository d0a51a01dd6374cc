//! Copies a runbook with everything that it needs into a folder that works on its own, such as a USB stick.

mod secrets;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::LoadedRunbook;
use crate::runbook_files::{self, RunbookFiles};
use crate::{dirs, files, transport};

pub use secrets::unseal;

/// The script that starts the bundled runbook.
const RUN_SCRIPT: &str = include_str!("bundle/run.sh");

/// The files of SSH that hold no secret.
const PUBLIC_SSH_FILES: [&str; 4] = [".ssh/config", ".ssh/config.d", ".ssh/known_hosts", ".ssh/known_hosts2"];

/// The options of a bundle.
pub struct BundleOptions {
    /// The runbook.
    pub file: PathBuf,
    /// Values of inputs, which may be part of the paths of keys.
    pub vars: Vec<(String, String)>,
    /// The folder to create. If it exists, it must be empty.
    pub folder: PathBuf,
    /// The `runbook` programs to include, one for each architecture. The default is the running program.
    pub programs: Vec<PathBuf>,
    /// True to include secrets and keys, encrypted with a passphrase.
    pub secrets: bool,
}

/// A bundle that was written and checked.
pub struct Bundle {
    /// The absolute path of its folder.
    pub folder: PathBuf,
    /// The files of the runbook that contain an unencrypted private key.
    pub unencrypted_keys: Vec<String>,
}

/// Writes a bundle. This changes the process's current folder to the runbook's.
pub fn create(options: &BundleOptions, frontend: &Frontend) -> Result<Bundle, ControllerError> {
    let out = std::path::absolute(&options.folder).map_err(ControllerError::internal)?;
    if out.exists() && std::fs::read_dir(&out).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(ControllerError::usage(format!("{} isn't empty", out.display())).hint("name a new folder"));
    }
    let programs = programs(&options.programs, frontend)?;
    let (loaded, needed) = runbook_files::collect(&options.file, frontend)?;
    let keys = secrets::key_files(&loaded, &options.vars)?;

    let copied = copy(&loaded, &needed, &keys, &programs, &out).and_then(|()| {
        if options.secrets {
            files::write(&out.join("secrets"), secrets::seal(&loaded, &keys, frontend)?)?;
        }
        verify(&out)
    });
    if let Err(error) = copied {
        // An incomplete bundle must not be mistaken for a complete one.
        let _ = std::fs::remove_dir_all(&out);
        return Err(error);
    }
    Ok(Bundle { unencrypted_keys: unencrypted_keys(&out), folder: out })
}

fn copy(
    loaded: &LoadedRunbook,
    needed: &RunbookFiles,
    keys: &[PathBuf],
    programs: &[(&'static str, PathBuf)],
    out: &Path,
) -> Result<(), ControllerError> {
    for (architecture, program) in programs {
        copy_tree(program, &out.join("bin").join(format!("runbook-{architecture}")))?;
    }
    for path in &needed.files {
        copy_tree(&needed.base.join(path), &out.join("files").join(path))?;
    }

    let (from, to) = (Path::new(&loaded.home), out.join("home"));
    create_folder(&to)?;
    for path in needed.home.iter().filter(|path| !keys.contains(path)) {
        copy_tree(&from.join(path), &to.join(path))?;
    }
    if loaded.runbook.hosts.iter().any(transport::uses_ssh) {
        for path in PUBLIC_SSH_FILES.iter().filter(|path| from.join(path).exists()) {
            copy_tree(&from.join(path), &to.join(path))?;
        }
    }
    if loaded.runbook.with_includes().iter().any(|level| !level.packs.is_empty()) {
        let kept = [(dirs::data()?.join("packs"), ".local/share/runbook/packs"), (dirs::config()?, ".config/runbook")];
        for (folder, place) in kept.iter().filter(|(folder, _)| folder.exists()) {
            copy_tree(folder, &to.join(place))?;
        }
    }

    let receipts = dirs::receipts()?;
    if receipts.exists() {
        copy_tree(&receipts, &out.join("receipts.jsonl"))?;
    }
    let main = needed.main.to_string_lossy().replace('\'', r"'\''");
    files::write(&out.join("run"), RUN_SCRIPT.replace("@main@", &main))
}

/// Finds the copied files that contain a private key.
fn unencrypted_keys(out: &Path) -> Vec<String> {
    let mut grep = Command::new("grep");
    grep.current_dir(out).args(["-rlI", "-e", "-----BEGIN .*PRIVATE KEY-----", "files", "home"]);
    let found = grep.output().map(|found| found.stdout).unwrap_or_default();
    String::from_utf8_lossy(&found).lines().map(str::to_owned).collect()
}

/// Writes the checksums, and then lets the bundle's own program validate the bundled runbook.
fn verify(out: &Path) -> Result<(), ControllerError> {
    let sums = "find . -type f ! -name SHA256SUMS -exec sha256sum {} + > SHA256SUMS && sync -f .";
    let run = |command: &mut Command| match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(ControllerError::internal(format!(
            "the copy doesn't work: {}{}",
            String::from_utf8_lossy(&output.stdout).trim(),
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
        Err(error) => Err(ControllerError::internal(format!("sh: {error}"))),
    };
    run(Command::new("sh").current_dir(out).args(["-c", sums]))?;
    run(Command::new("sh").current_dir("/").arg(out.join("run")).arg("validate"))
}

/// Returns each program with its architecture, as `uname -m` names it.
fn programs(named: &[PathBuf], frontend: &Frontend) -> Result<Vec<(&'static str, PathBuf)>, ControllerError> {
    let own = std::env::current_exe().map_err(ControllerError::internal)?;
    let files = if named.is_empty() { std::slice::from_ref(&own) } else { named };
    let mut programs = Vec::new();
    for file in files {
        let file = std::path::absolute(file).map_err(ControllerError::internal)?;
        let mut head = [0; 4096];
        let read = std::fs::File::open(&file).and_then(|mut file| file.read(&mut head));
        let read = read.map_err(|error| ControllerError::usage(format!("{}: {error}", file.display())))?;
        let architecture = match (head.starts_with(b"\x7fELF"), head[18]) {
            (true, 0x3e) => "x86_64",
            (true, 0xb7) => "aarch64",
            _ => {
                return Err(ControllerError::usage(format!(
                    "{} is no program for Linux on x86-64 or Arm",
                    file.display()
                )));
            }
        };
        if head[..read].windows(8).any(|window| window == b"/ld-linu") {
            frontend.hint(&format!(
                "{} needs the C library of this system, and may not start on others: --program takes the one that is \
                 offered for download",
                file.display()
            ));
        }
        programs.push((architecture, file));
    }

    let here = std::env::consts::ARCH;
    if !programs.iter().any(|(architecture, _)| *architecture == here) {
        return Err(ControllerError::usage(format!("there's no program for this computer ({here}) among them"))
            .hint("add it, so that the copy can be checked"));
    }
    Ok(programs)
}

fn failed(path: &Path, error: &std::io::Error) -> ControllerError {
    ControllerError::usage(format!("{}: {error}", path.display()))
}

fn create_folder(folder: &Path) -> Result<(), ControllerError> {
    std::fs::create_dir_all(folder).map_err(|error| failed(folder, &error))
}

/// Copies a file or a folder recursively. Links are followed, because the file systems of many sticks have none.
fn copy_tree(from: &Path, to: &Path) -> Result<(), ControllerError> {
    if !from.is_dir() {
        create_folder(to.parent().unwrap_or(Path::new("/")))?;
        return std::fs::copy(from, to).map(drop).map_err(|error| failed(from, &error));
    }
    create_folder(to)?;
    for entry in std::fs::read_dir(from).map_err(|error| failed(from, &error))? {
        let entry = entry.map_err(|error| failed(from, &error))?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
