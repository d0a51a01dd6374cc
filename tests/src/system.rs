//! The operating systems of test hosts. `tests/debian` makes each once, when the first test asks for it.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use sha2::{Digest as _, Sha256};

use crate::tools::{must, read, tests_dir, text};

/// The folder with the root file systems and their layers.
const SYSTEMS: &str = "/var/cache/runbook-systems";

/// The packages of a server that was installed with nothing but SSH. It has no Python, curl, wget, git or certificates.
const MINIMAL: &str =
    "systemd-sysv libpam-systemd dbus openssh-server sudo iproute2 ifupdown procps kmod mount passwd netbase tzdata";

/// The operating system of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum System {
    /// A minimal Debian 13, with these further packages, separated by spaces.
    Debian13(&'static str),
    /// The same from Debian testing. It changes daily, so only `tests/run all` may use it.
    Testing(&'static str),
    /// A copy of `tests/chroot`: Debian 12, with every program that any test needs.
    Debian12,
}

impl Default for System {
    fn default() -> Self {
        Self::Debian13("")
    }
}

impl System {
    /// Debian 13 with its Docker, and the programs that a backup of it needs.
    pub const DOCKER: Self = Self::Debian13("docker.io docker-cli restic sqlite3");

    /// A host like Ubuntu 26.04: a current Docker with the containerd image store, a current runc, sudo-rs and the Rust coreutils.
    pub const NEWEST_DOCKER: Self =
        Self::Testing("docker.io docker-cli restic sqlite3 util-linux-extra sudo-rs rust-coreutils");

    /// Returns the lower layers of a machine's overlay, the topmost first. `more` are packages that its lab needs.
    pub(crate) fn layers(self, more: &str) -> Vec<PathBuf> {
        let (suite, packages, week) = match self {
            Self::Debian13(packages) => ("trixie", packages, 0),
            Self::Testing(packages) => ("testing", packages, this_week()),
            Self::Debian12 => return vec![PathBuf::from("/")],
        };
        let script = tests_dir().join("debian");
        let make = |verb: &str, from: &str, packages: &str| {
            let inputs = format!("{from} {packages} {week} {}", read(&script));
            let folder = Path::new(SYSTEMS).join(format!("{suite}-{}", hex::encode(&Sha256::digest(inputs)[..6])));
            if !folder.exists() {
                let argv = [text(&script), verb, from, text(&folder)];
                must(&Vec::from_iter(argv.into_iter().chain(packages.split_whitespace())));
            }
            folder
        };
        let base = make("base", suite, MINIMAL);
        match format!("{packages} {more}").trim() {
            "" => vec![base],
            packages => vec![make("layer", text(&base), packages), base],
        }
    }
}

fn this_week() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() / (7 * 86_400))
}
