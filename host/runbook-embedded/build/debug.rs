//! The build script of `runbook-debug-files`. It keeps the archive beside the debug program up to date.
#![allow(clippy::print_stdout, reason = "build scripts talk to cargo on stdout")]

mod archive;

use std::process::ExitCode;

fn main() -> ExitCode {
    archive::run_script(|build| {
        if build.is_debug { archive::write(build, &build.profile_folder.join(archive::NAME)) } else { Ok(()) }
    })
}
