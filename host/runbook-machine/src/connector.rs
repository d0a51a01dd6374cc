//! The trait through which the backend connects to the machines of the inventory.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use runbook_model::call::CallError;

use crate::transport::Transport;

/// Opens connections to the machines of the inventory.
#[async_trait]
pub trait Connector: Send + Sync {
    /// Opens a new connection.
    ///
    /// # Errors
    ///
    /// `unreachable` if nobody answered, `denied` if the login was refused, and `timed_out` at the deadline.
    async fn connect(&self, machine: &str, deadline: Instant) -> Result<Arc<dyn Transport>, CallError>;

    /// Opens a new connection to a machine whose address may have changed. It dials `address`, or the usual addresses
    /// for `None`. If `host_key` is given, a server with another key is rejected. The default, for machines without an
    /// address, is [`Connector::connect`].
    ///
    /// # Errors
    ///
    /// See [`Connector::connect`].
    async fn connect_again(
        &self,
        machine: &str,
        address: Option<&str>,
        host_key: Option<&str>,
        deadline: Instant,
    ) -> Result<Arc<dyn Transport>, CallError> {
        let _ = (address, host_key);
        self.connect(machine, deadline).await
    }

    /// Records that a machine has moved. From now on, `address` is tried first, and a server with another host key is
    /// rejected.
    fn moved(&self, machine: &str, address: &str, host_key: Option<&str>) {
        let _ = (machine, address, host_key);
    }

    /// True if the last connection to a machine failed for a reason that another try doesn't remove, such as its key.
    fn was_refused(&self, machine: &str) -> bool {
        let _ = machine;
        false
    }

    /// Returns the way in which commands become root on a machine.
    fn become_of(&self, machine: &str) -> Become;

    /// Asks the user for a password that sudo or su wants, and that [`Become`] doesn't name. `None`, the default, if
    /// there is no answer.
    async fn ask_password(&self, question: PasswordQuestion<'_>) -> Option<String> {
        let _ = question;
        None
    }
}

/// A request for the password that makes commands root on a machine.
#[derive(Debug, Clone, Copy)]
pub struct PasswordQuestion<'a> {
    /// The name of the machine.
    pub machine: &'a str,
    /// The program that wants it: "sudo" or "su".
    pub program: &'a str,
    /// True if the last answer was refused.
    pub is_repeated: bool,
}

/// The way in which commands become root on a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Become {
    /// Commands don't become root. They run as the login user.
    #[default]
    None,
    /// Commands become root through sudo.
    Sudo {
        /// The name of the secret that holds the password. With `None`, the user is asked if sudo wants one.
        password: Option<String>,
    },
    /// Commands become root through doas. It must not ask for a password, because it only reads one from a terminal.
    Doas,
    /// Commands become root through su.
    Su {
        /// The name of the secret that holds root's password. With `None`, the user is asked if su wants it.
        password: Option<String>,
    },
}

impl Become {
    /// Returns the name of the secret that holds the password.
    pub(crate) fn password(&self) -> Option<&String> {
        match self {
            Self::Sudo { password } | Self::Su { password } => password.as_ref(),
            Self::None | Self::Doas => None,
        }
    }
}
