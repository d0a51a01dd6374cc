//! `cargo xtask dist [--key FILE] [--programs FOLDER]` makes what users download, on Debian 12, in `target/download`:
//!
//! - `runbook-x86_64` and `runbook-aarch64`: the program, which needs no library of the system;
//! - `runbook-image.tar`: a container image with both, see image.rs;
//! - a `.deb` for each, with man pages and completions, and these alone as `runbook-share.tar.gz`;
//! - `SHA256SUMS`, and with a key `SHA256SUMS.sig`: `ssh-keygen -Y verify -n file` checks it.
//!
//! What it needs is installed where it runs as root. The program for Arm is tried here: it runs the quickstart under qemu.
//!
//! With `--programs`, it compiles nothing: the folder has a `runbook-x86_64` and a `runbook-aarch64` from elsewhere, such as an Arm machine.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::CommandFactory as _;
use clap_complete::Shell;

use crate::deb::Package;
use crate::image;
use crate::program::args::Args;
use crate::{cargo, ends_well, say, usage};

/// A kind of machine.
struct Machine {
    /// As `uname -m` says it.
    name: &'static str,
    /// As rustc calls it.
    target: &'static str,
    /// As Debian calls it.
    debian: &'static str,
    /// Compiles C for it.
    compiler: &'static str,
    /// Links for it; the usual one where left out.
    linker: Option<&'static str>,
    flags: &'static str,
    /// Runs its programs here, where they do not run by themselves.
    emulator: &'static [&'static str],
}

const MACHINES: [Machine; 2] = [
    Machine {
        name: "x86_64",
        target: "x86_64-unknown-linux-musl",
        debian: "amd64",
        compiler: "musl-gcc",
        linker: None,
        flags: "",
        emulator: &[],
    },
    Machine {
        name: "aarch64",
        target: "aarch64-unknown-linux-musl",
        debian: "arm64",
        compiler: "aarch64-linux-gnu-gcc",
        linker: Some("aarch64-linux-gnu-gcc"),
        // Its headers are glibc's, whose checked functions and `backtrace` musl does not have.
        flags: "-U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=0 -DMI_HAS_EXECINFOH=0 -mno-outline-atomics",
        emulator: &["qemu-aarch64-static"],
    },
];

const PACKAGES: [&str; 6] = [
    "musl-tools",
    "gcc-aarch64-linux-gnu",
    "libc6-dev-arm64-cross",
    "qemu-user-static",
    "ca-certificates",
    "openssh-client",
];

/// What stands on the command line.
#[derive(Debug, Default, PartialEq)]
struct Options<'a> {
    /// The SSH key that signs.
    key: Option<&'a str>,
    /// Folder with programs that are there already.
    programs: Option<&'a str>,
}

impl<'a> Options<'a> {
    fn read(args: &[&'a str]) -> Option<Self> {
        let mut options = Self::default();
        for pair in args.chunks(2) {
            match *pair {
                ["--key", key] => options.key = Some(key),
                ["--programs", folder] => options.programs = Some(folder),
                _ => return None,
            }
        }
        Some(options)
    }
}

pub(crate) fn run(args: &[&str]) -> ExitCode {
    let Some(Options { key, programs }) = Options::read(args) else { return usage() };
    // Now, not after everything has been compiled.
    if let Some(key) = key
        && let Err(error) = fs::metadata(key)
    {
        say(&format!("{key}, seen from the top of the repository: {error}"));
        return ExitCode::FAILURE;
    }
    let out = Path::new("target/download");
    let made = |machine: &Machine| {
        let built = match programs {
            Some(folder) => Some(Path::new(folder).join(program(machine))),
            None => build(machine),
        };
        built.is_some_and(|built| taken(&built, &out.join(program(machine))))
    };
    let well = ends_well(Command::new("tests/install").arg("--here").args(PACKAGES))
        && (programs.is_some() || MACHINES.iter().all(has_std))
        && written(out)
        && MACHINES.iter().all(|machine| made(machine) && works(machine, out) && package(machine, out))
        && image(out)
        && sums(out, key);
    if !well {
        say("nothing to publish: see above");
        return ExitCode::FAILURE;
    }
    say(&format!("{} is ready{}", out.display(), if key.is_none() { ", not signed: `--key FILE`" } else { "" }));
    ExitCode::SUCCESS
}

/// Whether Rust's standard library for a machine is there, or can be had.
fn has_std(machine: &Machine) -> bool {
    let output = Command::new("rustc").args(["--print", "target-libdir", "--target", machine.target]).output();
    let there = output.is_ok_and(|output| {
        output.status.success() && Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir()
    });
    there || ends_well(Command::new("rustup").args(["target", "add", machine.target]))
}

fn told(path: &Path, result: io::Result<()>) -> bool {
    result.inspect_err(|error| say(&format!("{}: {error}", path.display()))).is_ok()
}

/// An empty folder for it all, and man pages and completions beside it.
fn written(out: &Path) -> bool {
    let share = Path::new("target/download-share");
    let begin = || {
        for folder in [out, share] {
            if folder.exists() {
                fs::remove_dir_all(folder)?;
            }
            fs::create_dir_all(folder)?;
        }
        write_share(share)
    };
    let archive = out.join("runbook-share.tar.gz");
    let sorted = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "-czf"];
    told(share, begin())
        && ends_well(Command::new("tar").args(sorted).arg(&archive).args(["-C", "target/download-share", "."]))
}

/// Man pages and completions, as they lie below `/usr/share`.
pub(crate) fn write_share(share: &Path) -> io::Result<()> {
    let man = share.join("man/man1");
    fs::create_dir_all(&man)?;
    clap_mangen::generate_to(Args::command(), &man)?;
    for (shell, file) in [
        (Shell::Bash, "bash-completion/completions/runbook"),
        (Shell::Zsh, "zsh/vendor-completions/_runbook"),
        (Shell::Fish, "fish/vendor_completions.d/runbook.fish"),
    ] {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut Args::command(), "runbook", &mut text);
        let file = share.join(file);
        fs::create_dir_all(file.parent().unwrap_or(share))?;
        fs::write(file, text)?;
    }
    Ok(())
}

/// The program's file for a machine.
fn program(machine: &Machine) -> String {
    format!("runbook-{}", machine.name)
}

/// Compiles the program for a machine. Gives its file.
fn build(machine: &Machine) -> Option<PathBuf> {
    let variable = machine.target.replace('-', "_");
    let mut build = cargo(&["build", "--locked", "--profile", "dist", "--package", "runbook-cli"]);
    // What a developer has set for their own processor, other machines may not run.
    build.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    build.args(["--target", machine.target, "--target-dir", "target"]);
    build.env(format!("CC_{variable}"), machine.compiler).env(format!("CFLAGS_{variable}"), machine.flags);
    if let Some(linker) = machine.linker {
        build.env(format!("CARGO_TARGET_{}_LINKER", variable.to_uppercase()), linker);
    }
    ends_well(&mut build).then(|| Path::new("target").join(machine.target).join("dist/runbook"))
}

/// Copies a program, which may have lost its rights on the way here.
fn taken(program: &Path, to: &Path) -> bool {
    let copy = || {
        fs::copy(program, to)?;
        fs::set_permissions(to, fs::Permissions::from_mode(0o755))
    };
    told(program, copy())
}

/// Runs the quickstart with it, in a folder and a home of its own; a second time, nothing may be left to do.
fn works(machine: &Machine, out: &Path) -> bool {
    let scratch = Path::new("target/download-try");
    let folder = || {
        if scratch.exists() {
            fs::remove_dir_all(scratch)?;
        }
        fs::create_dir_all(scratch)?;
        Ok((scratch.canonicalize()?, out.join(program(machine)).canonicalize()?))
    };
    let (scratch, program) = match folder() {
        Ok(paths) => paths,
        Err(error) => return told(scratch, Err(error)),
    };
    let run = |args: &[&str]| {
        let mut command = match machine.emulator {
            [] => Command::new(&program),
            [emulator, options @ ..] => {
                let mut command = Command::new(emulator);
                command.args(options).arg(&program);
                command
            }
        };
        command.args(args).current_dir(&scratch).env("HOME", &scratch).env("XDG_STATE_HOME", scratch.join("state"));
        // At a terminal, `runbook new` asks for inputs.
        command.stdin(Stdio::null());
        command
    };
    let there = scratch.join("there").display().to_string();
    let exec = ["exec", "quickstart.toml", "--yes", "--var", &format!("scratch={there}")];
    let again = || {
        let output = run(&exec).output();
        let said = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
        (said.contains("succeeded: ") && said.contains(" 0 changed")) || {
            say(&format!("a second run of {} did not leave everything as it was: {said}", program.display()));
            false
        }
    };
    ends_well(&mut run(&["new", "--from", "quickstart"])) && ends_well(&mut run(&exec)) && again()
}

fn package(machine: &Machine, out: &Path) -> bool {
    let program = out.join(program(machine));
    let share = Path::new("target/download-share");
    let version = env!("CARGO_PKG_VERSION");
    let package = Package { architecture: machine.debian, version, program: &program, share, out };
    package.make(Path::new("target/download-deb"))
}

/// The program for both kinds of machines as one container image.
fn image(out: &Path) -> bool {
    let files = MACHINES.each_ref().map(|machine| out.join(program(machine)));
    let programs: Vec<image::Program<'_>> = MACHINES
        .iter()
        .zip(&files)
        .map(|(machine, file)| image::Program { architecture: machine.debian, file })
        .collect();
    let archive = out.join("runbook-image.tar");
    told(&archive, image::make(&programs, env!("CARGO_PKG_VERSION"), Path::new("target/download-image"), &archive))
}

fn sums(out: &Path, key: Option<&str>) -> bool {
    let sums = ends_well(
        Command::new("sh").current_dir(out).args(["-c", "sha256sum -- * > ../SHA256SUMS && mv ../SHA256SUMS ."]),
    );
    let sign = |key: &str| {
        let mut sign = Command::new("ssh-keygen");
        ends_well(sign.args(["-Y", "sign", "-n", "file", "-f", key]).arg(out.join("SHA256SUMS")))
    };
    sums && key.is_none_or(sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_come_in_any_order() {
        let both = Some(Options { key: Some("k"), programs: Some("p") });
        assert_eq!(Options::read(&["--key", "k", "--programs", "p"]), both);
        assert_eq!(Options::read(&["--programs", "p", "--key", "k"]), both);
        assert_eq!(Options::read(&[]), Some(Options::default()));
        for wrong in [&["--key"][..], &["k"], &["--key", "k", "--programs"], &["--sign", "k"]] {
            assert_eq!(Options::read(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_program_from_elsewhere_can_be_run() {
        let folder = tempfile::tempdir().expect("there is room");
        let (from, to) = (folder.path().join("from"), folder.path().join("to"));
        fs::write(&from, "#!/bin/sh\n").expect("a folder of our own");
        assert!(taken(&from, &to));
        assert_eq!(fs::metadata(&to).expect("it is there").permissions().mode() & 0o777, 0o755);
        assert!(!taken(&folder.path().join("nothing"), &to));
    }
}
