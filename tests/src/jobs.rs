//! Jobs that `runbook schedule --on` installs on a lab host.

use crate::env::shared_cache;
use crate::sshd::SshHost;

/// Gives the jobs of a host the plugins that the tests have compiled, which would take a debug build minutes.
///
/// # Panics
///
/// When they can't be copied.
pub fn lend_plugins_to_jobs(host: &SshHost) {
    let script = "umask 077; mkdir -p \"$1\"; [ ! -d \"$0\" ] || cp -a \"$0\" \"$1\"";
    let cache = shared_cache().join("runbook/components");
    let mut copy = std::process::Command::new("sh");
    copy.args(["-ec", script]).arg(cache).arg(host.path("/var/lib/runbook-jobs/home/.cache/runbook"));
    // Another test may rename a file in the cache meanwhile. Then the job compiles that plugin.
    copy.output().expect("sh runs");
}
