//! Writes a first inventory and runbook from the hosts, clusters and Compose projects that the user already has.
//! [`backups`] goes on from there, up to a nightly backup.

pub mod access;
mod ansible;
pub mod backups;
mod discover;
pub mod home;
mod inspect;
pub mod installed;
pub mod recover;
mod render;
mod repositories;
mod scheme;
pub mod system;
mod vault;

use std::path::{Path, PathBuf};

use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;
use discover::{ComposeProject, DiscoveredCluster, DiscoveredHost, Discovery};

pub use inspect::{HostReport, Software};
pub use scheme::Scheme;

/// The name of the inventory that is written.
pub const INVENTORY_FILE: &str = "hosts.toml";

/// The name of the runbook that is written.
pub const RUNBOOK_FILE: &str = "home.toml";

/// The usual locations of an Ansible inventory.
const INVENTORIES: [&str; 8] = [
    "inventory.yml",
    "inventory.yaml",
    "inventory.ini",
    "inventory/hosts.yml",
    "inventory/hosts.yaml",
    "inventory/hosts",
    "inventory",
    "hosts.yml",
];

/// A function that gets a title and the names that were discovered, and returns the names to keep.
pub type Picker<'a> = &'a dyn Fn(&str, &[&str]) -> Result<Vec<String>, ControllerError>;

/// Writes both files into the current folder. Without a picker, everything that is discovered is included.
/// Returns what runs on each host.
pub async fn write_files(
    ansible_inventory: Option<PathBuf>,
    picker: Option<Picker<'_>>,
    frontend: &Frontend,
) -> Result<Vec<HostReport>, ControllerError> {
    if let Some(there) = [INVENTORY_FILE, RUNBOOK_FILE].into_iter().find(|file| Path::new(file).exists()) {
        return Err(ControllerError::usage(format!("{there} is there already"))
            .hint("go to another folder, or remove it")
            .hint("`runbook init --backups` goes on with the nightly backup"));
    }
    let inventory = match ansible_inventory {
        Some(file) => Some(file),
        None => INVENTORIES.iter().map(Path::new).find(|file| file.exists() && ansible::is_installed()).map(Into::into),
    };

    let mut found = Discovery::default();
    if let Some(file) = inventory {
        (found.hosts, found.left_out) = ansible::hosts(&file)?;
        let title = format!("Hosts of {}", file.display());
        found.hosts = pick(picker, &title, std::mem::take(&mut found.hosts), |host| &host.name)?;
    }
    let more =
        discover::ssh_hosts()?.into_iter().filter(|host| !found.hosts.iter().any(|known| known.is_same_as(host)));
    found.hosts.extend(pick(picker, "Hosts of ~/.ssh/config", more.collect(), |host: &DiscoveredHost| &host.name)?);
    if found.hosts.is_empty() && picker.is_some() {
        let answer = frontend.ask("Your machines, as you type them after ssh, with blanks between them: ")?;
        found.hosts = answer.split([' ', ',']).filter(|word| !word.is_empty()).map(DiscoveredHost::typed).collect();
    }
    // The nodes of Talos have no SSH.
    if Path::new(&crate::dirs::home()).join(".talos/config").exists() && !found.hosts.iter().any(|host| host.is_local) {
        found.hosts.push(DiscoveredHost { is_local: true, ..DiscoveredHost::typed("laptop") });
    }
    found.clusters =
        pick(picker, "Clusters of your kubeconfig", discover::clusters(), |cluster: &DiscoveredCluster| {
            &cluster.context
        })?;
    found.projects = pick(picker, "Compose projects", discover::projects(), |project: &ComposeProject| &project.path)?;
    found.assign_ids();
    let mut reports = inspect::label_hosts(&mut found.hosts, frontend).await?;
    found.rename_clashing_hosts();
    reports.iter_mut().zip(&found.hosts).for_each(|(report, host)| report.id.clone_from(&host.id));
    // The backup of a cluster gets the kubeconfig from its nodes, so a second name for it would count as unprotected.
    if found.clusters.len() == 1 && found.hosts.iter().flat_map(|host| &host.labels).any(|label| label == "datastore") {
        found.clusters.clear();
    }

    files::write_new(INVENTORY_FILE, &render::inventory(&found))?;
    files::write_new(RUNBOOK_FILE, &render::runbook(&found))?;
    Ok(reports)
}

/// Logs in to the host that `ssh` reaches with a word, and returns its id and its table for an inventory.
pub(crate) async fn declare_host(
    word: &str,
    is_local: bool,
    frontend: &Frontend,
) -> Result<(String, String), ControllerError> {
    let mut host = DiscoveredHost { is_local, ..DiscoveredHost::typed(word) };
    host.id = discover::to_id(&host.name, &mut Default::default());
    for report in inspect::label_hosts(std::slice::from_mut(&mut host), frontend).await? {
        report.software.map_err(|why| ControllerError::failed(format!("{word} wasn't reached: {why}")))?;
    }
    host.labels.retain(|label| *label != host.id);
    let mut text = String::new();
    render::write_host(&mut text, &host);
    Ok((host.id, text))
}

/// Returns the items that the picker keeps.
fn pick<T>(
    picker: Option<Picker<'_>>,
    title: &str,
    all: Vec<T>,
    name: impl Fn(&T) -> &String,
) -> Result<Vec<T>, ControllerError> {
    let Some(picker) = picker.filter(|_| !all.is_empty()) else { return Ok(all) };
    let names: Vec<&str> = all.iter().map(|item| name(item).as_str()).collect();
    let picked = picker(title, &names)?;
    Ok(all.into_iter().filter(|item| picked.contains(name(item))).collect())
}
