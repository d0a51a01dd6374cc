//! Hosts and clusters: their addresses and credentials.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A host. Some fields may contain templates over inputs and vars, which [`crate::resolve::host`] renders.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// The name of the host. Its host key is first looked up under this name.
    pub name: String,
    /// The addresses to try, in order (templates). The list is empty for the transports `local` and `none`.
    pub addresses: Vec<String>,
    /// The SSH port. The default comes from the SSH configuration, or is 22.
    pub port: Option<u16>,
    /// The login user (a template). The default comes from the SSH configuration, or is the local user.
    pub user: Option<String>,
    /// The path of the private key, relative to the runbook's folder (a template).
    pub identity_file: Option<String>,
    /// A file of host keys to use instead of the user's (a template).
    pub known_hosts: Option<String>,
    /// The only host key to accept, as `SHA256:...` (a template).
    pub host_key: Option<String>,
    /// The login password, in the same forms as [`Become::password`]. Without one, keys are used or the user is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Value>,
    /// The name of the jump host.
    pub jump: Option<String>,
    /// The way to get root for changes that need it.
    #[serde(rename = "become")]
    pub elevation: Become,
    /// The groups that the host belongs to.
    pub labels: Vec<String>,
    /// The values of `host.vars.NAME` (templates).
    pub vars: Map<String, Value>,
    /// The way to reach the host.
    pub transport: Transport,
    /// The name of the host from which this host's API is reached.
    pub via: Option<String>,
    /// The id of the step that creates the host.
    pub created_by: Option<String>,
}

/// The way to reach a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    /// The host is reached over SSH.
    #[default]
    Ssh,
    /// The host is the machine that the program runs on.
    Local,
    /// The host only has an API, and runs no commands.
    None,
}

/// The way to get root on a host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Become {
    /// The program that gives root.
    pub method: BecomeMethod,
    /// The password for that program, if it needs one. This is a template, which [`crate::resolve::host`] renders to a
    /// string, `{"$secret": ..}` or `{"$text": ..}`.
    pub password: Option<Value>,
}

/// A program that gives root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BecomeMethod {
    /// No program: commands have the login user's own rights.
    #[default]
    None,
    /// `sudo`.
    Sudo,
    /// `doas`, without a password.
    Doas,
    /// `su`, with root's password.
    Su,
}

/// A Kubernetes cluster. Some fields may contain templates over inputs and vars, which [`crate::resolve::cluster`]
/// renders.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// The name of the cluster.
    pub name: String,
    /// The source of the kubeconfig.
    pub kubeconfig: Kubeconfig,
    /// The context of the kubeconfig (a template). The default is its current context.
    pub context: Option<String>,
    /// A URL to use instead of the one in the kubeconfig (a template).
    pub server: Option<String>,
    /// The name of the host through which the API is reached.
    pub via: Option<String>,
    /// The UID of the kube-system namespace (a template). A cluster with another UID is refused.
    pub uid: Option<String>,
    /// The id of the step that creates the cluster.
    pub created_by: Option<String>,
}

/// The source of a cluster's kubeconfig.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kubeconfig {
    /// A file on the controller (a template). The path is relative to the runbook's folder, or begins with `~/`.
    File(String),
    /// The output of a command on a host.
    Host {
        /// The hosts to try, in order. There is at least one.
        hosts: Vec<String>,
        /// The program and its arguments (templates).
        command: Vec<String>,
        /// True if the command runs as root, through `become`.
        privileged: bool,
    },
}
