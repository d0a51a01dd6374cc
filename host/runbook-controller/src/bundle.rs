//! Copies a runbook with everything that it needs into a folder that works on its own, such as a USB stick.

mod secrets;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::documents::{self, DocumentFormat};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::LoadedRunbook;
use crate::runbook_files::{self, RunbookFiles};
use crate::{dirs, files, programs, ssh_config, transport};

pub use secrets::unseal;

/// The script that starts the bundled runbook.
const RUN_SCRIPT: &str = include_str!("bundle/run.sh");

/// The instructions for whoever finds the stick.
const README: &str = include_str!("bundle/README.txt");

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
    /// True to contact no host for the printable sheet.
    pub offline: bool,
}

/// A bundle that was written and checked.
pub struct Bundle {
    /// The absolute path of its folder.
    pub folder: PathBuf,
    /// The files of the runbook that contain an unencrypted private key.
    pub unencrypted_keys: Vec<String>,
    /// The files of the runbook that only their owner could read, and whose copies everybody can.
    pub opened_files: Vec<String>,
}

/// Writes a bundle. This changes the process's current folder to the runbook's.
pub async fn create(options: &BundleOptions, frontend: &Frontend) -> Result<Bundle, ControllerError> {
    let out = std::path::absolute(&options.folder).map_err(ControllerError::internal)?;
    if out.exists() && std::fs::read_dir(&out).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(ControllerError::usage(format!("{} isn't empty", out.display())).hint("name a new folder"));
    }
    let programs = programs(&options.programs, frontend)?;
    let sheet = documents::sheet(&options.file, &options.vars, DocumentFormat::Html, options.offline, frontend).await;
    let (loaded, needed) = runbook_files::collect(&options.file, frontend)?;
    let keys = secrets::key_files(&loaded, &options.vars)?;

    if let Err(error) = &sheet {
        frontend.hint(&format!("the bundle gets no printable sheet: {error}"));
    }

    let mut opened_files = Vec::new();
    let copied = copy(&loaded, &needed, &keys, &programs, &out).and_then(|()| {
        if options.secrets {
            files::write(&out.join("secrets"), secrets::seal(&loaded, &keys, frontend)?)?;
        }
        describe(&loaded, sheet.as_deref().ok(), options.secrets, &out)?;
        verify(&out)?;
        open_to_all(&out, &mut opened_files)
    });
    if let Err(error) = copied {
        // An incomplete bundle must not be mistaken for a complete one.
        let _ = std::fs::remove_dir_all(&out);
        return Err(error);
    }
    let is_users = |path: &&Path| {
        path.starts_with("files")
            || path.strip_prefix("home").is_ok_and(|path| needed.home.iter().any(|it| path.starts_with(it)))
    };
    let opened_files = opened_files.iter().filter_map(|path| path.strip_prefix(&out).ok()).filter(is_users);
    let opened_files = opened_files.map(|path| path.display().to_string()).collect();
    Ok(Bundle { unencrypted_keys: unencrypted_keys(&out), opened_files, folder: out })
}

/// Writes the README and the printable sheet.
fn describe(loaded: &LoadedRunbook, sheet: Option<&str>, has_secrets: bool, out: &Path) -> Result<(), ControllerError> {
    let secrets = match has_secrets {
        true => "It asks for the passphrase that was chosen for this folder, which unlocks the\nkeys and passwords.",
        false => {
            "This folder has no keys and no passwords. Load an SSH key that the machines\naccept with ssh-add first."
        }
    };
    let paper = match sheet {
        Some(sheet) => files::write(&out.join("sheet.html"), sheet).map(|()| "sheet.html has the same steps")?,
        None => "`sh run print` prints the same steps",
    };
    let title = loaded.runbook.description.as_ref().unwrap_or(&loaded.runbook.name);
    let date = jiff::ZonedDateTime::now().date().to_string();
    let text = README.replace("@secrets@", secrets).replace("@paper@", paper).replace("@date@", &date);
    files::write(&out.join("README.txt"), format!("{title}\n\n{text}"))
}

/// Lets every user read a tree, whatever the umask and the modes of the originals were. `opened` gets the files that
/// were private.
fn open_to_all(path: &Path, opened: &mut Vec<PathBuf>) -> Result<(), ControllerError> {
    let found = path.metadata().map_err(|error| failed(path, &error))?;
    let mode = found.permissions().mode();
    let is_program = path.parent().is_some_and(|folder| folder.ends_with("bin")) || mode & 0o100 != 0;
    let wanted = std::fs::Permissions::from_mode(if found.is_dir() || is_program { 0o755 } else { 0o644 });
    // The file systems of many sticks have no modes, and refuse to set them.
    if std::fs::set_permissions(path, wanted).is_ok() && found.is_file() && mode & 0o044 == 0 {
        opened.push(path.to_owned());
    }
    if found.is_dir() {
        for entry in std::fs::read_dir(path).map_err(|error| failed(path, &error))? {
            open_to_all(&entry.map_err(|error| failed(path, &error))?.path(), opened)?;
        }
    }
    Ok(())
}

/// Adds the present user's name to the copy of `~/.ssh/config`, as the last resort. Otherwise, the bundle would log in
/// under the name of whoever runs it.
fn record_user(home: &Path, copy: &Path) -> Result<(), ControllerError> {
    let (file, user) = (copy.join(".ssh/config"), ssh_config::local_user(home).user);
    create_folder(&copy.join(".ssh"))?;
    let mut text =
        if file.exists() { ::runbook_files::read(&file).map_err(|error| failed(&file, &error))? } else { Vec::new() };
    text.extend(format!("\n# The user who made this bundle.\nHost *\n  User \"{user}\"\n").bytes());
    // The copy may be read-only.
    let _ = std::fs::remove_file(&file);
    files::write(&file, text)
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
        record_user(from, &to)?;
    }
    if loaded.runbook.with_includes().iter().any(|level| !level.packs.is_empty()) {
        for (folder, place) in dirs::of_packs()? {
            copy_tree(&folder, &to.join(place))?;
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
    let programs = programs::with_architectures(named)?;
    for (_, file) in &programs {
        if programs::is_dynamic(file)? {
            frontend.hint(&format!(
                "{} needs the C library of this system, and may not start on others: --program takes the one that is \
                 offered for download",
                file.display()
            ));
        }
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
