//! `runbook pack` and `runbook grant`.

use std::path::PathBuf;

use clap::Subcommand;

/// `runbook pack`.
#[derive(Debug, Subcommand)]
pub(crate) enum Pack {
    /// Install a pack, and copy a recovery from it
    ///
    /// It has to be signed by a key that you trust; for a new key, you're asked. Nothing in it runs before you have
    /// seen its permissions. Without a source, installs exactly the packs of ./runbook.lock.
    #[command(after_help = "Examples:
  runbook pack install https://git.home.example/bob/wiki         the newest version
  runbook pack install https://git.home.example/bob/wiki#1.2.0
  runbook pack install bob/wiki                                  from an index
  runbook pack install                                           on a new computer")]
    Install(super::PackInstall),
    /// Search your indexes for packs
    Search(super::PackSearch),
    /// Show a pack without installing it: README, permissions, laws, versions and signer
    Show(super::PackShow),
    /// List newer and withdrawn versions; the exit code is 10 unless all is known to be current
    Outdated(super::Fetching),
    /// Show what is new in a pack, install it, and update the runbooks in this folder
    Upgrade(super::PackUpgrade),
    /// Remove a pack from this computer
    Remove(super::PackRemove),
    /// Trust a signer's key
    #[command(after_help = "Examples:
  runbook pack trust bob.pub
  runbook pack trust bob/wiki --fingerprint SHA256:...")]
    Trust(super::PackTrust),
    /// Add, build and maintain indexes of packs
    #[command(subcommand)]
    Index(super::PackIndex),
    /// Test, verify, build, sign and publish a pack
    ///
    /// In a git repository, it gets a tag of its own, and no branch changes. A folder also gets an index. A published
    /// version is never replaced.
    #[command(after_help = "Examples:
  runbook pack publish                                      to the git remote `origin`
  runbook pack publish --to registry.home.example/bob/zfs
  runbook pack publish --to /srv/www/packs")]
    Publish(super::PackPublish),
    /// Build a pack from the plugins, runbooks, documents and cassettes in pack.toml
    ///
    /// The same files always give the same digest. Plugins whose sources have changed are built again.
    #[command(after_help = "Example of a pack.toml:
  schema = 1
  name = \"bob/zfs\"
  version = \"1.2.0\"
  summary = \"Snapshots and replication\"
  plugins = [\"zfs\"]            # a component, or the folder of a plugin that was built
  runbooks = [\"runbooks\"]      # files or folders; likewise `docs` and `cassettes`

Examples:
  runbook pack build
  runbook pack build zfs -o /media/usb/zfs.pack")]
    Build(PackBuild),
    /// Sign a pack with your SSH key
    ///
    /// `ssh-keygen` asks for the passphrase or for a touch of your security key. Others need the line that is printed
    /// to trust your packs.
    #[command(after_help = "Examples:
  runbook pack sign bob-zfs-1.2.0.pack --key ~/.ssh/id_ed25519
  runbook pack sign bob-zfs-1.2.0.pack --key ~/.ssh/id_ed25519.pub    with the agent")]
    Sign(PackSign),
    /// Check a pack's contents and signature
    #[command(after_help = "Examples:
  runbook pack verify bob-zfs-1.2.0.pack
  runbook pack verify bob-zfs-1.2.0.pack --keep    also keep it here, for runbooks that name it")]
    Verify(PackVerify),
    /// List the packs on this computer
    List,
    /// Push a pack and its signatures to an OCI registry
    #[command(after_help = "Examples:
  runbook pack push bob-zfs-1.2.0.pack registry.home.example/bob/zfs:1.2.0
  runbook pack push bob-zfs-1.2.0.pack localhost:5000/bob/zfs")]
    Push(super::Push),
    /// Pull a pack from a registry, a git repository or a web server, and check it as `verify` does
    ///
    /// It's kept only if it matches its digest and is signed by someone you trust.
    #[command(after_help = "Examples:
  runbook pack pull registry.home.example/bob/zfs:1.2.0
  runbook pack pull registry.home.example/bob/zfs@sha256:... -o /media/usb/zfs.pack")]
    Pull(super::Pull),
    /// Unpack a pack's runbooks, documents and cassettes into a folder
    #[command(after_help = "Examples:
  runbook pack unpack bob-zfs-1.2.0.pack
  runbook pack unpack bob/zfs                one that was pulled, by its name")]
    Unpack(PackUnpack),
}

/// The file of allowed signers.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Signers {
    /// Trusted signers, in OpenSSH's format [default: ~/.config/runbook/allowed_signers]
    #[arg(long, value_name = "FILE", env = "RUNBOOK_ALLOWED_SIGNERS", hide_env_values = true)]
    pub(crate) allowed_signers: Option<PathBuf>,
}

/// `runbook pack build`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackBuild {
    /// The folder with the pack.toml
    #[arg(value_name = "DIR", default_value = ".")]
    pub(crate) folder: PathBuf,
    /// File to write, or folder (ending in `/`) for an OCI layout [default: NAME-VERSION.pack]
    #[arg(long, short, value_name = "PATH")]
    pub(crate) output: Option<PathBuf>,
}

/// `runbook pack sign`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackSign {
    /// The pack: a file or a directory
    #[arg(value_name = "PACK")]
    pub(crate) pack: PathBuf,
    /// The SSH key; a public one if your agent has the private one
    #[arg(long, value_name = "FILE")]
    pub(crate) key: PathBuf,
}

/// `runbook pack verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackVerify {
    /// The pack: a file or a directory
    #[arg(value_name = "PACK")]
    pub(crate) pack: PathBuf,
    #[command(flatten)]
    pub(crate) signers: Signers,
    /// Keep it on this computer, for runbooks that name it
    #[arg(long)]
    pub(crate) keep: bool,
}

/// `runbook pack unpack`.
#[derive(Debug, clap::Args)]
pub(crate) struct PackUnpack {
    /// A file, a directory, or the name of a pack on this computer
    #[arg(value_name = "PACK")]
    pub(crate) pack: PathBuf,
    /// A new folder [default: the pack's name]
    #[arg(long, short, value_name = "DIR")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) signers: Signers,
}

/// `runbook grant`.
#[derive(Debug, clap::Args)]
pub(crate) struct Grant {
    /// The runbook
    #[arg(value_name = "FILE", required_unless_present = "unused")]
    pub(crate) file: Option<PathBuf>,
    /// Grant everything without asking
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Accept a pack that is older than the granted one
    #[arg(long)]
    pub(crate) allow_older: bool,
    /// Show what this run was granted but didn't use
    #[arg(long, value_name = "RUN", conflicts_with_all = ["file", "yes", "allow_older"])]
    pub(crate) unused: Option<String>,
    #[command(flatten)]
    pub(crate) signers: Signers,
}
