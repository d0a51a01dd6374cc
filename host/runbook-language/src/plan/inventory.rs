//! Hosts and clusters: where they are, and how they are entered.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A host. Texts marked T may hold templates over inputs and vars: [`crate::resolve::host`] renders them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// Its name, under which its key is looked up first.
    pub name: String,
    /// Tried in this order (T). Empty for `local` and `none`.
    pub addresses: Vec<String>,
    /// Where left out: what the SSH configuration says, else 22.
    pub port: Option<u16>,
    /// Where left out: what the SSH configuration says, else the name of the user here (T).
    pub user: Option<String>,
    /// Private key, relative to the runbook's folder (T).
    pub identity_file: Option<String>,
    /// File of host keys to use instead of the user's (T).
    pub known_hosts: Option<String>,
    /// The one key to accept: `SHA256:...` (T).
    pub host_key: Option<String>,
    /// The login password: a template; after [`crate::resolve::host`] as [`Become::password`]. None: keys, or the person is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Value>,
    /// Name of the host to connect through.
    pub jump: Option<String>,
    /// How changes that need root get it.
    #[serde(rename = "become")]
    pub elevation: Become,
    /// Groups that it belongs to.
    pub labels: Vec<String>,
    /// `host.vars.NAME` (T).
    pub vars: Map<String, Value>,
    /// How it is reached.
    pub transport: Transport,
    /// Name of the host from which the API of this one is reached.
    pub via: Option<String>,
    /// Id of the step before which it does not exist.
    pub created_by: Option<String>,
}

/// How a host is reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    /// By SSH.
    #[default]
    Ssh,
    /// It is the machine that the program runs on.
    Local,
    /// It has an API alone; nothing runs on it.
    None,
}

/// How changes that need root get it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Become {
    /// By which program.
    pub method: BecomeMethod,
    /// Its password: a template; after [`crate::resolve::host`] a string, `{"$secret": ..}` or `{"$text": ..}`. None: it asks for none.
    pub password: Option<Value>,
}

/// By which program root is got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BecomeMethod {
    /// By none: the user's own rights.
    #[default]
    None,
    /// By sudo.
    Sudo,
    /// By doas, without a password.
    Doas,
    /// By su, with root's password.
    Su,
}

/// A Kubernetes cluster. Texts marked T may hold templates over inputs and vars: [`crate::resolve::cluster`] renders them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// How to find and enter it.
    pub kubeconfig: Kubeconfig,
    /// Context of the kubeconfig; its current one where left out (T).
    pub context: Option<String>,
    /// URL to use instead of the one in the kubeconfig (T).
    pub server: Option<String>,
    /// Name of the host through which its API is reached.
    pub via: Option<String>,
    /// UID of its kube-system namespace; another cluster is refused (T).
    pub uid: Option<String>,
    /// Id of the step before which it does not exist.
    pub created_by: Option<String>,
}

/// How to find and enter a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kubeconfig {
    /// A file here, relative to the runbook's folder; may begin with `~/` (T).
    File(String),
    /// What a command prints.
    Host {
        /// The hosts to try, in this order; never empty.
        hosts: Vec<String>,
        /// Program and arguments (T).
        command: Vec<String>,
        /// With the rights of `become`.
        privileged: bool,
    },
}
