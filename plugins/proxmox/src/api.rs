//! Reads Proxmox's API with `pvesh`.

use runbook_sdk::prelude::*;
use serde::Deserializer;
use serde::de::DeserializeOwned;

use crate::guest::{Guest, GuestKind};

/// The facet of all that no action of this plugin changes in a way that matters to a plan.
pub(crate) const HOST: &str = "proxmox-host";

/// Returns the command that prints a path of the API as JSON.
pub(crate) fn pvesh<'a>(machine: &'a Machine, path: &str) -> Cmd<'a> {
    machine.cmd(["pvesh", "get", path, "--output-format", "json"]).privileged().timeout(Period::minutes(5))
}

pub(crate) fn get<T: DeserializeOwned>(machine: &Machine, path: &str, options: &[&str]) -> Result<T> {
    pvesh(machine, path).args(options.iter().copied()).reads([HOST]).observe()?.ok()?.json()
}

/// Returns a string or a number as a string. Perl prints either for the same field.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// True for each spelling of "yes" that Proxmox accepts.
pub(crate) fn is_on(word: &str) -> bool {
    ["1", "on", "yes", "true"].contains(&word.to_lowercase().as_str())
}

pub(crate) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(is_on(&text(&Value::deserialize(deserializer)?)))
}

/// A guest in the cluster's list. The list's names and statuses come from pvestatd, and are missing while that hangs.
#[derive(Debug, Deserialize)]
pub(crate) struct ListedGuest {
    pub(crate) vmid: u32,
    #[serde(rename = "type")]
    kind: GuestKind,
    pub(crate) node: String,
    #[serde(default)]
    pub(crate) status: String,
    #[serde(default)]
    pub(crate) tags: String,
    pub(crate) lock: Option<String>,
    pub(crate) hastate: Option<String>,
}

impl ListedGuest {
    pub(crate) fn guest(&self) -> Guest {
        Guest { number: self.vmid, kind: self.kind }
    }
}

/// An entry of /cluster/status: a node, or the cluster itself.
#[derive(Debug, Deserialize)]
struct StatusEntry {
    #[serde(rename = "type")]
    kind: String,
    name: String,
    #[serde(default, deserialize_with = "flag")]
    local: bool,
    #[serde(default, deserialize_with = "flag")]
    online: bool,
    #[serde(default, deserialize_with = "flag")]
    quorate: bool,
}

/// A storage as one node sees it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Storage {
    #[serde(rename = "storage")]
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    content: String,
    /// False if it's switched off, or only for other nodes.
    #[serde(deserialize_with = "flag")]
    enabled: bool,
    #[serde(deserialize_with = "flag")]
    pub(crate) active: bool,
    pub(crate) avail: u64,
    pub(crate) used_fraction: Option<f64>,
}

impl Storage {
    pub(crate) fn holds(&self, content: &str) -> bool {
        self.content.split(',').any(|one| one == content)
    }
}

/// A Proxmox machine, and what it knows of its cluster.
#[derive(Debug)]
pub(crate) struct Node {
    /// Its name in Proxmox.
    pub(crate) name: String,
    pub(crate) has_quorum: bool,
    /// The names of the nodes that are online.
    pub(crate) online: Vec<String>,
    /// The guests of all nodes, by number.
    pub(crate) guests: Vec<ListedGuest>,
    pub(crate) storages: Vec<Storage>,
}

impl Node {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let status: Vec<StatusEntry> = get(machine, "/cluster/status", &[])?;
        let Some(own) = status.iter().find(|entry| entry.local) else {
            fail!("Proxmox on {} doesn't list this machine as a node: see `pvecm status`", machine.name());
        };
        let mut guests: Vec<ListedGuest> = get(machine, "/cluster/resources", &["--type", "vm"])?;
        guests.sort_by_key(|guest| guest.vmid);
        let mut storages: Vec<Storage> = get(machine, "/nodes/localhost/storage", &[])?;
        storages.retain(|storage| storage.enabled);
        Ok(Self {
            name: own.name.clone(),
            has_quorum: status.iter().all(|entry| entry.kind != "cluster" || entry.quorate),
            online: status.iter().filter(|entry| entry.online).map(|entry| entry.name.clone()).collect(),
            guests,
            storages,
        })
    }

    pub(crate) fn storage(&self, name: &str) -> Option<&Storage> {
        self.storages.iter().find(|storage| storage.name == name)
    }

    pub(crate) fn require_quorum(&self) -> Result<()> {
        if !self.has_quorum {
            conflict!("{} has no quorum, so Proxmox changes no guest there: see `pvecm status`", self.name);
        }
        Ok(())
    }
}
