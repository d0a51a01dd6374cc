//! `runbook serve`.

use std::net::SocketAddr;
use std::path::PathBuf;

/// `runbook serve`.
#[derive(Debug, clap::Args)]
pub(crate) struct Serve {
    /// The folder with your runbooks
    #[arg(value_name = "FOLDER", default_value = ".")]
    pub(crate) folder: PathBuf,
    /// The address and port; any other than loopback needs TLS or a proxy
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:8787")]
    pub(crate) listen: SocketAddr,
    /// Only show; start, answer and cancel nothing
    #[arg(long)]
    pub(crate) read_only: bool,
    /// The address that browsers use, if it isn't the one to listen on
    #[arg(long, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// The certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The certificate's private key (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// A proxy adds TLS, and passes the Host header on
    #[arg(long, requires = "url")]
    pub(crate) behind_proxy: bool,
}

/// `runbook serve-task`, for the server and for the script of a bundle.
#[derive(Debug, clap::Args)]
pub(crate) struct ServeTask {
    /// The task's folder
    pub(crate) folder: PathBuf,
    /// Only wait for the runs that were started for this folder of runbooks
    #[arg(long)]
    pub(crate) wait: bool,
}
