//! Questions about a host's transport. Each is an exhaustive match, so that a new transport has to answer all of them.

use runbook_language::plan::{Host, Transport};

/// True if logging in to the host needs the user's SSH keys and configuration.
pub(crate) fn uses_ssh(host: &Host) -> bool {
    match host.transport {
        Transport::Ssh => true,
        Transport::Local | Transport::None => false,
    }
}

/// True if the host is the computer that runs this program.
pub(crate) fn is_local(host: &Host) -> bool {
    match host.transport {
        Transport::Local => true,
        Transport::Ssh | Transport::None => false,
    }
}

/// True if commands can run on the host. Other hosts only have an API.
pub(crate) fn runs_commands(host: &Host) -> bool {
    match host.transport {
        Transport::Ssh | Transport::Local => true,
        Transport::None => false,
    }
}
