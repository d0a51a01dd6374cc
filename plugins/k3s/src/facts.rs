//! Reads what the scripts report about a backup and a server: one fact on each line, with tabs between its parts.

use runbook_sdk::prelude::*;

pub(crate) const BACKUP: &str = include_str!("../scripts/backup.sh");
pub(crate) const SERVER: &str = include_str!("../scripts/server.sh");

/// The place where a cluster stores its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Output)]
pub(crate) enum Datastore {
    /// A file, which is the default for a single server.
    Sqlite,
    /// Embedded etcd.
    Etcd,
    /// PostgreSQL, MySQL or a separate etcd.
    External,
}

/// A point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Seconds since 1970.
    pub(crate) seconds: u64,
    /// The time for people, with its zone.
    pub(crate) text: String,
}

impl Moment {
    fn new(seconds: &str, utc: &str) -> Result<Self> {
        Ok(Self { seconds: number(seconds)?, text: format!("{utc} UTC") })
    }
}

/// A file of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BackupFile {
    pub(crate) path: String,
    /// Its size in bytes, after unpacking.
    pub(crate) size: u64,
    /// Its SHA-256 after unpacking. It's empty for the token and the settings, whose passwords it could reveal.
    pub(crate) sha256: String,
}

impl BackupFile {
    fn new(path: &str, size: &str, sha256: &str) -> Result<Self> {
        Ok(Self { path: path.to_owned(), size: number(size)?, sha256: sha256.to_owned() })
    }

    pub(crate) fn name(&self) -> &str {
        file_name(&self.path)
    }
}

/// A snapshot, database or dump with a cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) datastore: Datastore,
    pub(crate) file: BackupFile,
    /// SQLite's write-ahead log, which has the newest writes.
    pub(crate) wal: Option<BackupFile>,
    /// The size of the file as it's stored.
    pub(crate) stored_size: u64,
    pub(crate) made: Moment,
    pub(crate) is_whole: bool,
    /// True if only its length could be checked.
    pub(crate) is_shallow: bool,
    /// True if the token opens the certificates in it. `None` if it has none.
    pub(crate) fits: Option<bool>,
    /// The newest version of k3s that it mentions.
    pub(crate) version: String,
    /// The addresses of the members of its etcd.
    pub(crate) members: Vec<String>,
    /// The names of its nodes. Stray characters may follow them.
    pub(crate) nodes: Vec<String>,
}

impl Snapshot {
    fn add(&mut self, fact: &[&str]) -> Result<()> {
        match *fact {
            ["content", size, sha256] => self.file = BackupFile::new(&self.file.path, size, sha256)?,
            ["wal", size, sha256] => {
                self.wal = Some(BackupFile::new(&format!("{}-wal", self.file.path), size, sha256)?);
            }
            ["whole"] => self.is_whole = true,
            ["shallow"] => self.is_shallow = true,
            ["fits", answer] => self.fits = Some(answer == "yes"),
            ["version", version] if release(version) > release(&self.version) => version.clone_into(&mut self.version),
            ["version", _] => {}
            ["member", address] if self.members.iter().any(|known| known == address) => {}
            ["member", address] => self.members.push(address.to_owned()),
            ["node", name] => self.nodes.push(name.to_owned()),
            _ => return Err(unexpected(fact)),
        }
        Ok(())
    }
}

/// A folder with a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Backup {
    /// The folder and its host, for messages.
    pub(crate) place: String,
    pub(crate) token: Option<BackupFile>,
    /// The cluster that the token names. It's empty for a token in the short form.
    pub(crate) cluster: String,
    /// config.yaml and registries.yaml.
    pub(crate) settings: Vec<BackupFile>,
    /// The kind of external datastore that the settings name, such as "postgres".
    pub(crate) endpoint: String,
    /// The URL of the server that the lost one had joined.
    pub(crate) joined: String,
    /// The setting `data-dir`.
    pub(crate) data_dir: String,
    /// The newest one comes first.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The files that are named like snapshots, but aren't any.
    pub(crate) unreadable: Vec<String>,
}

impl Backup {
    pub(crate) fn of(machine: &Machine, path: &str) -> Result<Self> {
        let said = machine.cmd(["sh", "-c", BACKUP, "backup", path]).privileged().observe()?.ok()?;
        Self::parse(format!("{path} on {}", machine.name()), &String::from_utf8_lossy(&said.stdout))
    }

    pub(crate) fn parse(place: String, text: &str) -> Result<Self> {
        let mut this = Self { place, ..Self::default() };
        for fact in facts(text) {
            match fact[..] {
                ["token", path, size] => this.token = Some(BackupFile::new(path, size, "")?),
                ["cluster", cluster] => this.cluster = cluster.to_owned(),
                ["settings", path, size] => this.settings.push(BackupFile::new(path, size, "")?),
                ["endpoint", kind] => this.endpoint = kind.to_owned(),
                ["server", url] => this.joined = url.to_owned(),
                ["data-dir", path] => this.data_dir = path.to_owned(),
                ["unreadable", path] => this.unreadable.push(file_name(path).to_owned()),
                ["data", kind, path, size, seconds, time] => this.snapshots.push(Snapshot {
                    datastore: match kind {
                        "sqlite" => Datastore::Sqlite,
                        "etcd" => Datastore::Etcd,
                        "external" => Datastore::External,
                        _ => return Err(unexpected(&fact)),
                    },
                    file: BackupFile::new(path, size, "")?,
                    wal: None,
                    stored_size: number(size)?,
                    made: Moment::new(seconds, time)?,
                    is_whole: false,
                    is_shallow: false,
                    fits: None,
                    version: String::new(),
                    members: Vec::new(),
                    nodes: Vec::new(),
                }),
                _ => this.snapshots.last_mut().ok_or_else(|| unexpected(&fact))?.add(&fact)?,
            }
        }
        this.snapshots.sort_by(|a, b| b.made.seconds.cmp(&a.made.seconds).then_with(|| a.file.path.cmp(&b.file.path)));
        Ok(this)
    }
}

/// The machine that a backup is for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Server {
    /// Its name in the inventory.
    pub(crate) name: String,
    /// Its name in the cluster.
    pub(crate) node: String,
    /// The version of its k3s, or empty if it has none.
    pub(crate) version: String,
    /// True if it has the service of a server.
    pub(crate) is_installed: bool,
    pub(crate) is_agent: bool,
    /// The names of the options in the agent's service.
    pub(crate) agent_options: Vec<String>,
    pub(crate) runs: bool,
    /// True if its API server is ready.
    pub(crate) is_ready: bool,
    pub(crate) cluster: String,
    /// The mark of the backup that was restored here.
    pub(crate) restored: String,
    /// The last write to its own data.
    pub(crate) written: Option<Moment>,
    /// The creation of the cluster that it serves.
    pub(crate) created: Option<Moment>,
    /// The namespaces other than the built-in ones, if they could be listed.
    pub(crate) namespaces: Option<Vec<String>>,
    /// True if it has a config.yaml.
    pub(crate) is_configured: bool,
    /// The file of its settings that names an external datastore.
    pub(crate) endpoint_in: Option<String>,
    /// True if its service names an external datastore.
    pub(crate) has_endpoint_in_service: bool,
    /// The URL of the server that its settings tell it to join.
    pub(crate) joined: String,
    /// The setting `data-dir`.
    pub(crate) data_dir: String,
    /// The data folder that its service names, which overrides the setting.
    pub(crate) data_dir_in_service: String,
    pub(crate) tools: Vec<String>,
    pub(crate) addresses: Vec<String>,
    /// True if its folder `server` is a mount point.
    pub(crate) is_mounted: bool,
    /// The free bytes on the disk of its data.
    pub(crate) free: Option<u64>,
}

impl Server {
    pub(crate) fn of(machine: &Machine, data: &str) -> Result<Self> {
        let said = machine.cmd(["sh", "-c", SERVER, "server", data]).privileged().observe()?.ok()?;
        Self::parse(machine.name(), &String::from_utf8_lossy(&said.stdout))
    }

    pub(crate) fn parse(name: String, text: &str) -> Result<Self> {
        let mut this = Self { name, ..Self::default() };
        for fact in facts(text) {
            match fact[..] {
                ["node", node] => this.node = node.to_lowercase(),
                ["version", version] => this.version = version.to_owned(),
                ["installed"] => this.is_installed = true,
                ["agent"] => this.is_agent = true,
                ["agent-option", option] => this.agent_options.push(option.to_owned()),
                ["runs"] => this.runs = true,
                ["ready"] => this.is_ready = true,
                ["cluster", cluster] => this.cluster = cluster.to_owned(),
                ["restored", mark] => this.restored = mark.to_owned(),
                ["written", seconds, time] => this.written = Some(Moment::new(seconds, time)?),
                ["created", seconds, time] => this.created = Some(Moment::new(seconds, time)?),
                ["namespaces", names] => {
                    let built_in = ["default", "kube-system", "kube-public", "kube-node-lease"];
                    let names = names.split_whitespace().map(file_name).filter(|name| !built_in.contains(name));
                    this.namespaces = Some(names.map(str::to_owned).collect());
                }
                ["configured"] => this.is_configured = true,
                ["endpoint-in", path] => this.endpoint_in = Some(path.to_owned()),
                ["endpoint-in-service"] => this.has_endpoint_in_service = true,
                ["server", url] => this.joined = url.to_owned(),
                ["data-dir", path] => this.data_dir = path.to_owned(),
                ["data-dir-in-service", path] => this.data_dir_in_service = path.to_owned(),
                ["tool", tool] => this.tools.push(tool.to_owned()),
                ["address", address] => this.addresses.push(address.to_owned()),
                ["mounted"] => this.is_mounted = true,
                ["free", kib] => this.free = number(kib).ok().map(|kib| kib.saturating_mul(1024)),
                _ => return Err(unexpected(&fact)),
            }
        }
        Ok(this)
    }

    pub(crate) fn has_tool(&self, name: &str) -> bool {
        self.tools.iter().any(|tool| tool == name)
    }
}

fn facts(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter(|line| !line.is_empty()).map(|line| line.split('\t').collect())
}

fn unexpected(fact: &[&str]) -> Error {
    Error::failed(format!("the host has reported something unexpected: {}", fact.join(" ")))
}

fn number(text: &str) -> Result<u64> {
    text.trim().parse().map_err(|_| Error::failed(format!("the host has reported {text:?} in place of a number")))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the numbers of a version: "v1.31.4+k3s1" is [1, 31, 4, 1]. There are none for an empty string.
pub(crate) fn release(version: &str) -> Vec<u32> {
    version.trim_start_matches('v').replace("+k3s", ".").split('.').map_while(|part| part.parse().ok()).collect()
}
