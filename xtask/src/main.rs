//! Chores of this repository that take longer than a test may: `cargo xtask soak` and `cargo xtask dist`.

mod deb;
mod dist;
mod image;
#[cfg(test)]
mod reference;
mod soak;

/// The program's command line, for its man pages and completions. It is included by path, because a dependency on
/// `runbook-cli` would make xtask compile the whole program.
#[path = "../../host/runbook-cli/src"]
#[allow(dead_code, reason = "only its help is needed here")]
mod program {
    pub(crate) mod args;
}

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if env::set_current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).is_err() {
        say("the repository is not where it was compiled");
        return ExitCode::FAILURE;
    }
    match args[..] {
        ["soak", ref rest @ ..] => soak::run(rest),
        ["dist", ref rest @ ..] => dist::run(rest),
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    say("usage:
  cargo xtask soak [NAME] [SEEDS]     run the tests that take hours, or one of them
      NAME:  see \"Soaks\" in tests/README.md
      SEEDS: a range FROM..TO (without TO), or a number of new seeds
  cargo xtask soak fuzz SECONDS       fuzz each target for this long
  cargo xtask dist [--key FILE]       what users download, into target/download; signed with an SSH key
                   [--programs FOLDER]  with programs that were compiled elsewhere");
    ExitCode::from(2)
}

#[allow(clippy::print_stderr, reason = "a program for developers")]
fn say(line: &str) {
    eprintln!("xtask: {line}");
}

fn ends_well(command: &mut Command) -> bool {
    match command.status() {
        Ok(status) => status.success(),
        Err(error) => {
            say(&format!("{}: {error}", command.get_program().to_string_lossy()));
            false
        }
    }
}

fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(env::var_os("CARGO").as_deref().unwrap_or(OsStr::new("cargo")));
    command.args(args);
    command
}
