//! `runbook pack push` and `pull`.

use std::path::PathBuf;

use super::Signers;

/// The options for reaching a registry.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Registry {
    /// Connect without TLS; not needed for a registry on this computer
    #[arg(long)]
    pub(crate) plain_http: bool,
    /// CA certificates (PEM) to trust instead of the system's
    #[arg(long, value_name = "FILE", conflicts_with = "plain_http")]
    pub(crate) ca: Option<PathBuf>,
    /// File with logins, as `docker login` and `podman login` write it [default: their own files]
    ///
    /// Credential helpers that it names are asked, too.
    #[arg(long, value_name = "FILE", env = "REGISTRY_AUTH_FILE", hide_env_values = true)]
    pub(crate) auth_file: Option<PathBuf>,
}

/// `runbook pack push`.
#[derive(Debug, clap::Args)]
pub(crate) struct Push {
    /// The pack: a file or a directory
    #[arg(value_name = "PACK")]
    pub(crate) pack: PathBuf,
    /// HOST[:PORT]/NAME[:TAG]; the default tag is the pack's version
    #[arg(value_name = "REF")]
    pub(crate) reference: String,
    #[command(flatten)]
    pub(crate) registry: Registry,
}

/// `runbook pack pull`.
#[derive(Debug, clap::Args)]
pub(crate) struct Pull {
    /// HOST[:PORT]/NAME:TAG, HOST[:PORT]/NAME@sha256:..., or a git or https address
    #[arg(value_name = "REF")]
    pub(crate) reference: String,
    /// Write it to this file or directory instead of keeping it on this computer
    #[arg(long, short, value_name = "PATH")]
    pub(crate) output: Option<PathBuf>,
    /// Accept a version that is older than the one on this computer or in ./runbook.lock
    #[arg(long)]
    pub(crate) allow_older: bool,
    #[command(flatten)]
    pub(crate) registry: Registry,
    #[command(flatten)]
    pub(crate) signers: Signers,
}
