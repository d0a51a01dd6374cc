//! Current versions of the programs that Debian 12 has only old ones of.

use std::path::PathBuf;

use crate::sshd::SshHost;
use crate::tools::{must, tests_dir, text};

/// The folder of a set of `tests/conda/sets.toml`, with the programs in its `bin`. Installs the set if it's missing.
///
/// # Panics
///
/// When it can't be installed.
pub fn programs(set: &str) -> PathBuf {
    PathBuf::from(must(&[text(&tests_dir().join("programs")), set]).trim_end())
}

/// Returns the folder in which `tests/programs` keeps the sets of root.
pub(crate) fn all_programs() -> PathBuf {
    std::env::var_os("RUNBOOK_TEST_PROGRAMS").map_or("/var/cache/runbook-tests".into(), PathBuf::from)
}

/// Links programs of a set into `/usr/bin` of a host, in place of any others with these names. The host must be on.
///
/// # Panics
///
/// When the host can't see one of them.
pub fn install_programs(host: &SshHost, set: &str, names: &[&str]) {
    let link = r#"for name; do ls -L "$0/$name"; rm -f "/usr/local/bin/$name" "/usr/sbin/$name"; ln -sf "$0/$name" /usr/bin/; done"#;
    let output = host.run(&[&["sh", "-ec", link, text(&programs(set).join("bin"))], names].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
