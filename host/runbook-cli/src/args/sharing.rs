//! The subcommands of `runbook pack` that publish, find and install packs.

use std::path::PathBuf;

use clap::Subcommand;

use super::{Registry, Signers};

/// The options of each command that fetches packs.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Fetching {
    #[command(flatten)]
    pub(crate) registry: Registry,
    #[command(flatten)]
    pub(crate) signers: Signers,
}

/// `runbook pack publish`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackPublish {
    /// The folder with the pack.toml
    #[arg(value_name = "DIR", default_value = ".")]
    pub(crate) folder: PathBuf,
    /// A git address, a registry's HOST/NAME, or a folder [default: the git remote `origin`]
    #[arg(long, value_name = "TARGET")]
    pub(crate) to: Option<String>,
    /// The SSH key; a public one if your agent has the private one [default: ~/.ssh/id_ed25519]
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) registry: Registry,
}

/// `runbook pack install`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackInstall {
    /// A name in an index, a git or https address, a registry's HOST/NAME, a file, or a lock
    #[arg(value_name = "SOURCE", default_value = "runbook.lock")]
    pub(crate) source: String,
    /// Trust the key with this fingerprint, if it has signed the pack
    #[arg(long, value_name = "SHA256:...")]
    pub(crate) trust: Vec<String>,
    /// Also copy this recovery of the pack into the current folder
    #[arg(long, value_name = "RECOVERY")]
    pub(crate) new: Option<String>,
    /// Agree to the recovery's permissions without being asked; this trusts no key
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Accept a version that is older than a known one
    #[arg(long)]
    pub(crate) allow_older: bool,
    /// Accept a version that an index has withdrawn
    #[arg(long)]
    pub(crate) allow_withdrawn: bool,
    /// Accept another signer than the installed version has
    #[arg(long)]
    pub(crate) new_signer: bool,
    #[command(flatten)]
    pub(crate) fetching: Fetching,
}

/// `runbook pack show`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackShow {
    /// A pack's name, address or file
    #[arg(value_name = "SOURCE")]
    pub(crate) source: String,
    #[command(flatten)]
    pub(crate) fetching: Fetching,
}

/// `runbook pack search`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackSearch {
    /// Words of a pack's name, summary, actions or recoveries [default: all packs]
    #[arg(value_name = "WORD")]
    pub(crate) words: Vec<String>,
}

/// `runbook pack upgrade`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackUpgrade {
    /// An installed pack [default: all]
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Agree to the differences without being asked
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) fetching: Fetching,
}

/// `runbook pack remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackRemove {
    /// An installed pack, with all its versions or with one
    #[arg(value_name = "NAME[:VERSION]")]
    pub(crate) name: String,
    /// Remove it even if a runbook in this folder needs it
    #[arg(long)]
    pub(crate) force: bool,
}

/// `runbook pack trust`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackTrust {
    /// A public key's file, ending in .pub; or a pack that the key has signed
    #[arg(value_name = "SOURCE")]
    pub(crate) source: String,
    /// The key's owner [default: the file's name, or the pack's owner]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// The key's fingerprint, as its owner has told you; without it, you're asked
    #[arg(long, value_name = "SHA256:...")]
    pub(crate) fingerprint: Option<String>,
    #[command(flatten)]
    pub(crate) fetching: Fetching,
}

/// `runbook pack index`.
#[derive(Debug, Subcommand)]
pub(crate) enum PackIndex {
    /// Add an index, to search it and install from it
    #[command(after_help = "Examples:
  runbook pack index add https://packs.home.example
  runbook pack index add https://git.home.example/club/packs.git --name club")]
    Add {
        /// A folder, its https address, or a git repository
        #[arg(value_name = "ADDRESS")]
        address: String,
        /// Your name for it [default: the end of its address]
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// CA certificates (PEM) to trust for it and its packs, instead of the system's
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
    },
    /// List your indexes
    List,
    /// Forget an index; installed packs stay
    Remove {
        /// Its name
        name: String,
    },
    /// Write the index.json of a folder, which anybody can host
    #[command(after_help = "Examples:
  runbook pack index build site                                    the packs in this folder
  runbook pack index build site https://git.home.example/bob/wiki   and all versions there")]
    Build {
        /// The folder
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Packs that stay elsewhere: git or https addresses, or a registry's HOST/NAME
        #[arg(value_name = "SOURCE")]
        sources: Vec<String>,
        #[command(flatten)]
        registry: Registry,
    },
    /// Mark a version in a folder's index as one that nobody should use
    Withdraw {
        /// The folder
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// The version
        #[arg(value_name = "NAME:VERSION")]
        pack: String,
        /// The reason, which its users will read
        #[arg(long, value_name = "TEXT")]
        because: String,
    },
}
