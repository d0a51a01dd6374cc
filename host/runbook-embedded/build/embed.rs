//! The build script of `runbook-embedded`. It packs the archive that the crate embeds, or says where it is on the disk.
#![allow(clippy::print_stdout, reason = "build scripts talk to cargo on stdout")]

mod archive;

use std::process::ExitCode;

fn main() -> ExitCode {
    archive::run_script(|build| {
        println!("cargo::rustc-check-cfg=cfg(from_disk)");
        if !build.is_debug || !cfg!(feature = "from-disk") {
            return archive::write(build, &build.out.join(archive::NAME));
        }
        println!("cargo::rustc-cfg=from_disk");
        println!("cargo::rustc-env=RUNBOOK_DEBUG_FILES={}", build.profile_folder.join(archive::NAME).display());
        Ok(())
    })
}
