//! `runbook bundle`: a runbook with everything it needs, in a folder that works on its own.

pub(crate) mod belongings;
mod sealed;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_language::plan::Transport;
use runbook_model::exit_code;

use self::belongings::Belongings;
pub(crate) use self::sealed::of_ssh_config;
use crate::args;
use crate::display::{hint, print};
use crate::error::CliError;
use crate::runs_dir;
use crate::session::Loaded;

/// Starts it there.
const RUN: &str = include_str!("bundle/run.sh");

/// Files of ssh that hold no secret.
const OF_SSH: [&str; 4] = [".ssh/config", ".ssh/config.d", ".ssh/known_hosts", ".ssh/known_hosts2"];

/// Copies all that belongs to a runbook.
pub(crate) fn run(args: args::Bundle) -> Result<u8, CliError> {
    let out = std::path::absolute(&args.folder).map_err(CliError::internal)?;
    if out.exists() && std::fs::read_dir(&out).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(CliError::usage(format!("{} isn't empty", out.display())).hint("name a new folder"));
    }
    let programs = programs(&args.program)?;
    let (loaded, belongings) = belongings::gather(&args.given)?;
    let keys = sealed::key_files(&loaded, &args.given.vars)?;
    // A copy that broke off is none.
    let copied = copy(&loaded, &belongings, &keys, &programs, &out).and_then(|()| {
        if args.secrets {
            put(&out.join("secrets"), &sealed::seal(&loaded, &keys)?)?;
        }
        check(&out)
    });
    if let Err(error) = copied {
        let _ = std::fs::remove_dir_all(&out);
        return Err(error);
    }
    print(&format!("{} is complete: sh {}", out.display(), out.join("run exec").display()));
    let keys = keys_in_plain(&out);
    if !keys.is_empty() {
        hint(&format!("it holds private keys in plain, since steps need them: {}", keys.join(", ")));
    }
    if !args.secrets {
        hint("it has no keys and no secrets; --secrets adds them, encrypted");
    }
    Ok(exit_code::SUCCESS)
}

/// Opens the secrets of a bundle.
pub(crate) fn unseal(args: &args::Unseal) -> Result<u8, CliError> {
    sealed::unseal(&args.file, &args.folder)?;
    Ok(exit_code::SUCCESS)
}

fn copy(
    loaded: &Loaded,
    belongings: &Belongings,
    keys: &[PathBuf],
    programs: &[(&'static str, PathBuf)],
    out: &Path,
) -> Result<(), CliError> {
    for (machine, program) in programs {
        take(program, &out.join("bin").join(format!("runbook-{machine}")))?;
    }
    for path in &belongings.files {
        take(&belongings.base.join(path), &out.join("files").join(path))?;
    }
    let (from, to) = (Path::new(&loaded.home), out.join("home"));
    make(&to)?;
    for path in belongings.home.iter().filter(|path| !keys.contains(path)) {
        take(&from.join(path), &to.join(path))?;
    }
    if loaded.runbook.hosts.iter().any(|host| host.transport == Transport::Ssh) {
        for path in OF_SSH.iter().filter(|path| from.join(path).exists()) {
            take(&from.join(path), &to.join(path))?;
        }
    }
    if loaded.runbook.with_includes().iter().any(|level| !level.packs.is_empty()) {
        let kept =
            [(runs_dir::data()?.join("packs"), ".local/share/runbook/packs"), (runs_dir::config()?, ".config/runbook")];
        for (folder, place) in kept.iter().filter(|(folder, _)| folder.exists()) {
            take(folder, &to.join(place))?;
        }
    }
    let receipts = runs_dir::state()?.join("receipts.jsonl");
    if receipts.exists() {
        take(&receipts, &out.join("receipts.jsonl"))?;
    }
    let main = belongings.main.to_string_lossy().replace('\'', r"'\''");
    put(&out.join("run"), RUN.replace("@main@", &main).as_bytes())
}

/// Files that belong to the runbook and have a private key in them.
fn keys_in_plain(out: &Path) -> Vec<String> {
    let mut grep = Command::new("grep");
    grep.current_dir(out).args(["-rlI", "-e", "-----BEGIN .*PRIVATE KEY-----", "files", "home"]);
    let found = grep.output().map(|found| found.stdout).unwrap_or_default();
    String::from_utf8_lossy(&found).lines().map(str::to_owned).collect()
}

/// The sums, and then the proof: the copy itself says whether the runbook in it is whole.
fn check(out: &Path) -> Result<(), CliError> {
    let sums = "find . -type f ! -name SHA256SUMS -exec sha256sum {} + > SHA256SUMS && sync -f .";
    let well = |command: &mut Command| match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(CliError::internal(format!(
            "the copy doesn't work: {}{}",
            String::from_utf8_lossy(&output.stdout).trim(),
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
        Err(error) => Err(CliError::internal(format!("sh: {error}"))),
    };
    well(Command::new("sh").current_dir(out).args(["-c", sums]))?;
    well(Command::new("sh").current_dir("/").arg(out.join("run")).arg("validate"))
}

/// The programs by the machines that they run on, as `uname -m` names those.
fn programs(named: &[PathBuf]) -> Result<Vec<(&'static str, PathBuf)>, CliError> {
    let own = std::env::current_exe().map_err(CliError::internal)?;
    let files = if named.is_empty() { std::slice::from_ref(&own) } else { named };
    let mut programs = Vec::new();
    for file in files {
        let file = std::path::absolute(file).map_err(CliError::internal)?;
        let mut head = [0; 4096];
        let read = std::fs::File::open(&file).and_then(|mut file| file.read(&mut head));
        let read = read.map_err(|error| CliError::usage(format!("{}: {error}", file.display())))?;
        let machine = match (head.starts_with(b"\x7fELF"), head[18]) {
            (true, 0x3e) => "x86_64",
            (true, 0xb7) => "aarch64",
            _ => return Err(CliError::usage(format!("{} is no program for Linux on x86-64 or Arm", file.display()))),
        };
        if head[..read].windows(8).any(|window| window == b"/ld-linu") {
            hint(&format!(
                "{} needs the C library of this system, and may not start on others: --program takes the one that is offered for download",
                file.display()
            ));
        }
        programs.push((machine, file));
    }
    let here = std::env::consts::ARCH;
    if !programs.iter().any(|(machine, _)| *machine == here) {
        return Err(CliError::usage(format!("there's no program for this computer ({here}) among them"))
            .hint("add it, so that the copy can be checked"));
    }
    Ok(programs)
}

fn failed(path: &Path, error: &std::io::Error) -> CliError {
    CliError::usage(format!("{}: {error}", path.display()))
}

fn make(folder: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(folder).map_err(|error| failed(folder, &error))
}

fn put(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    std::fs::write(path, bytes).map_err(|error| failed(path, &error))
}

/// Copies a file, or a folder with all that is in it. What a link leads to is copied in its place: many sticks know no links.
fn take(from: &Path, to: &Path) -> Result<(), CliError> {
    if !from.is_dir() {
        make(to.parent().unwrap_or(Path::new("/")))?;
        return std::fs::copy(from, to).map(drop).map_err(|error| failed(from, &error));
    }
    make(to)?;
    for entry in std::fs::read_dir(from).map_err(|error| failed(from, &error))? {
        let entry = entry.map_err(|error| failed(from, &error))?;
        take(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
