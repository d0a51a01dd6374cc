//! The `runbook` program that the tests run.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::env::profile_dir;

/// Returns the program that `RUNBOOK_TEST_BIN` names, else the one that `cargo build` has made. Cargo tells the path of a
/// binary only to tests of its own package.
pub(crate) fn program() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
        let built = profile_dir();
        std::env::var_os("RUNBOOK_TEST_BIN").map(PathBuf::from).unwrap_or_else(|| {
            with_its_files(&built)
                .unwrap_or_else(|error| panic!("{}: {error}: run `cargo build` first", built.display()))
        })
    });
    &PROGRAM
}

/// Returns a copy of the debug program without debug information, and with its archive of plugins appended. Jobs,
/// bundles and rehearsals send the program to hosts that don't see the target folder.
fn with_its_files(built: &Path) -> io::Result<PathBuf> {
    let folder = built.join("for-tests");
    fs::create_dir_all(&folder)?;
    let lock = File::create(folder.join("lock"))?;
    lock.lock()?;

    // There is no archive if the program was only built by itself, with its files inside.
    let archive = Some(built.join("runbook.files")).filter(|archive| archive.exists());
    let parts: Vec<PathBuf> = [built.join("runbook")].into_iter().chain(archive).collect();
    let mut stamps = Vec::new();
    for part in &parts {
        let found = part.metadata()?;
        stamps.push(format!("{} {} {:?}", found.ino(), found.len(), found.modified()?));
    }
    let stamps = stamps.join("\n");

    let program = folder.join("runbook");
    if !fs::read_to_string(folder.join("stamps")).is_ok_and(|known| known == stamps) {
        // Another process writes it. If this one did, a child that another thread starts could keep it open for writing.
        let script =
            r#"strip -g -o runbook.new "$1" && shift && cat /dev/null "$@" >> runbook.new && mv runbook.new runbook"#;
        let status =
            std::process::Command::new("sh").args(["-c", script, "sh"]).args(&parts).current_dir(&folder).status()?;
        if !status.success() {
            return Err(io::Error::other("the program can't be copied"));
        }
        fs::write(folder.join("stamps"), stamps)?;
    }
    Ok(program)
}
