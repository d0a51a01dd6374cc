//! The connection settings that the inventory gives for one host.

use std::path::PathBuf;

use crate::auth::Password;

/// A host as the inventory describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The name in the inventory. It can match a known_hosts entry, but isn't looked up in ssh_config.
    pub name: String,
    /// The host names, IP addresses or ssh_config aliases, in the order in which they are tried.
    pub addresses: Vec<String>,
    /// The addresses that the machine got later. The ssh_config settings of its first address apply to them too.
    pub later: LaterAddresses,
    /// The TCP port. `None` means the port from ssh_config, or else 22.
    pub port: Option<u16>,
    /// The login name. `None` means the name from ssh_config, or else the local one.
    pub user: Option<String>,
    /// The private key to try first. `~` stands for the home directory.
    pub identity_file: Option<PathBuf>,
    /// A known_hosts file in addition to those of the user and the system.
    pub known_hosts: Option<PathBuf>,
    /// The pinned fingerprint ("SHA256:..."). If it is set, no other key is accepted.
    pub host_key: Option<String>,
    /// The fingerprint that the host showed earlier in this run, before its address changed. If it is set, no other key
    /// is accepted.
    pub same_key: Option<String>,
    /// The jump host. `None` leaves the choice to ssh_config.
    pub jump: Option<Box<Endpoint>>,
    /// The login password, in case the server wants one.
    pub password: Option<Password>,
}

/// The addresses that a machine got from a change, rather than from the inventory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaterAddresses {
    /// The first address in the inventory.
    pub first: String,
    /// The addresses that were added since.
    pub addresses: Vec<String>,
}
