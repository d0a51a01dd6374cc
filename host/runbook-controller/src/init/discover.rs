//! Discovers SSH hosts, clusters and Compose projects on this computer.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_language::plan::Host;
use toml::Table;

use crate::error::ControllerError;
use crate::inventory::Inventory;
use crate::ssh_config::Login;
use crate::{files, ssh_config};

/// A host from an Ansible inventory or the SSH configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct DiscoveredHost {
    /// The name that it has there.
    pub(super) name: String,
    /// The id that it gets in the new inventory.
    pub(super) id: String,
    pub(super) address: String,
    pub(super) port: Option<u16>,
    pub(super) user: Option<String>,
    pub(super) identity_file: Option<String>,
    pub(super) becomes: Option<String>,
    pub(super) labels: Vec<String>,
    pub(super) vars: Table,
    /// True if it is this computer.
    pub(super) is_local: bool,
    /// True if `becomes` is a guess, which the host can correct.
    pub(super) is_become_guessed: bool,
}

impl DiscoveredHost {
    /// Returns the host that `ssh` reaches with this word: an alias or an address, with or without a user.
    pub(super) fn typed(word: &str) -> Self {
        let (user, address) = word.rsplit_once('@').map_or((None, word), |(user, host)| (Some(user.to_owned()), host));
        let (name, address, becomes) = (address.to_owned(), address.to_owned(), Some("sudo".to_owned()));
        Self { name, address, user, becomes, is_become_guessed: true, ..Self::default() }
    }

    /// True if both have the same name or address.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.name == other.name || self.address == other.address
    }
}

/// A context of the kubeconfig.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct DiscoveredCluster {
    pub(super) context: String,
    pub(super) id: String,
    pub(super) kubeconfig: String,
}

/// A folder with a Compose file.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ComposeProject {
    pub(super) path: String,
    pub(super) id: String,
}

/// Everything that was discovered.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Discovery {
    pub(super) hosts: Vec<DiscoveredHost>,
    pub(super) clusters: Vec<DiscoveredCluster>,
    pub(super) projects: Vec<ComposeProject>,
    /// Messages about what couldn't be imported.
    pub(super) left_out: Vec<String>,
}

impl Discovery {
    /// Gives each host, cluster and project a unique id.
    pub(super) fn assign_ids(&mut self) {
        let mut hosts = HashSet::from(["here".to_owned()]);
        self.hosts.iter_mut().for_each(|host| host.id = to_id(&host.name, &mut hosts));
        self.rename_clashing_labels(&hosts);
        // Each cluster and project gets a step with its id, and the step `hosts` exists already.
        let mut clusters = HashSet::from(["hosts".to_owned()]);
        self.clusters.iter_mut().for_each(|cluster| cluster.id = to_id(&cluster.context, &mut clusters));
        let mut steps = HashSet::from(["hosts".to_owned()]);
        steps.extend(self.clusters.iter().map(|cluster| cluster.id.clone()));
        for project in &mut self.projects {
            let name = Path::new(&project.path).file_name().map(|name| name.to_string_lossy().into_owned());
            project.id = to_id(&name.unwrap_or_default(), &mut steps);
        }
    }

    /// Renames the hosts whose id is a label that the recoveries expect, such as a host called `docker`.
    pub(super) fn rename_clashing_hosts(&mut self) {
        let labels: BTreeSet<String> = self.hosts.iter().flat_map(|host| host.labels.iter().cloned()).collect();
        let mut taken: HashSet<String> = self.hosts.iter().map(|host| host.id.clone()).chain(labels.clone()).collect();
        for host in self.hosts.iter_mut().filter(|host| labels.contains(&host.id)) {
            host.id = to_id(&format!("{}_host", host.id), &mut taken);
        }
    }

    /// Renames labels that are also the id of a host, because `on` accepts both. A label that only this same host has
    /// is dropped: in Ansible, the group `nas` often has just the host `nas`.
    fn rename_clashing_labels(&mut self, hosts: &HashSet<String>) {
        let labels: BTreeSet<String> = self.hosts.iter().flat_map(|host| host.labels.iter().cloned()).collect();
        let mut taken: HashSet<String> = hosts.iter().chain(&labels).cloned().collect();
        for label in labels.iter().filter(|label| hosts.contains(*label)) {
            let means_host = self.hosts.iter().all(|host| host.labels.contains(label) == (host.id == *label));
            let other = (!means_host).then(|| to_id(&format!("{label}_group"), &mut taken));
            for host in self.hosts.iter_mut().filter(|host| host.labels.contains(label)) {
                host.labels.retain(|own| own != label);
                host.labels.extend(other.clone());
            }
        }
    }
}

/// Turns a name into an unused id of lower-case letters, digits and `_` that starts with a letter.
pub(super) fn to_id(name: &str, taken: &mut HashSet<String>) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let mut id: String = name.chars().map(plain).collect();
    id = id.trim_matches('_').to_owned();
    if !id.starts_with(|c: char| c.is_ascii_lowercase()) {
        id.insert(0, 'n');
    }
    let free = (1..).map(|number| if number == 1 { id.clone() } else { format!("{id}_{number}") });
    let id = free.into_iter().find(|id| !taken.contains(id)).unwrap_or_default();
    taken.insert(id.clone());
    id
}

fn home() -> PathBuf {
    std::env::var_os("HOME").map_or_else(|| PathBuf::from("/"), PathBuf::from)
}

/// Returns the hosts of `~/.ssh/config`.
pub(super) fn ssh_hosts() -> Result<Vec<DiscoveredHost>, ControllerError> {
    let inventory = Inventory { home: home().to_string_lossy().into_owned(), ..Inventory::default() };
    let mut seen = HashSet::new();
    // `Host pi pihole` gives two names to one machine.
    let is_first_name = |name: &String| {
        let login = ssh_config::login(&Host { addresses: vec![name.clone()], ..Host::default() }, &inventory);
        login.map_or(true, |login| seen.insert(Login { user: String::new(), ..login }.command()))
    };
    let names = ssh_config::host_names(home())?.into_iter().filter(is_first_name);
    Ok(names.map(|name| DiscoveredHost::typed(&name)).collect())
}

/// Returns the contexts of the kubeconfig. An unreadable kubeconfig gives none, and is reported when it is used.
pub(super) fn clusters() -> Vec<DiscoveredCluster> {
    let named = std::env::var("KUBECONFIG").ok().and_then(|all| all.split(':').next().map(str::to_owned));
    let file = named.filter(|name| !name.is_empty()).unwrap_or_else(|| "~/.kube/config".to_owned());
    let path = file.strip_prefix("~/").map_or_else(|| PathBuf::from(&file), |below| home().join(below));
    let text = runbook_files::read_to_string(path).unwrap_or_default();
    let contexts = runbook_kube::contexts(&text).unwrap_or_default();
    let cluster = |context| DiscoveredCluster { context, id: String::new(), kubeconfig: file.clone() };
    contexts.into_iter().map(cluster).collect()
}

const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// The largest number of folders to search.
const MAX_FOLDERS: usize = 10_000;

/// Finds folders with a Compose file below the current folder, the home, `/srv` and `/opt`. Finds none if neither
/// Docker nor Podman answers.
pub(super) fn projects() -> Vec<ComposeProject> {
    let answers = |program: &str| {
        files::is_on_path(program) && Command::new(program).arg("ps").output().is_ok_and(|it| it.status.success())
    };
    if !["docker", "podman"].into_iter().any(answers) {
        return Vec::new();
    }
    let here = std::env::current_dir().unwrap_or_default();
    let mut pending: Vec<(PathBuf, u8)> = [here, home(), "/srv".into(), "/opt".into()].map(|path| (path, 3)).into();
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    while let Some((folder, depth)) = pending.pop() {
        if seen.len() >= MAX_FOLDERS || !seen.insert(folder.clone()) {
            continue;
        }
        if COMPOSE_FILES.iter().any(|name| folder.join(name).is_file()) {
            found.push(ComposeProject { path: folder.display().to_string(), id: String::new() });
            continue;
        }
        let inner = std::fs::read_dir(&folder).into_iter().flatten().flatten().filter(|_| depth > 0);
        let is_plain = |name: &str| !name.starts_with('.') && name != "node_modules";
        let folders = inner.filter(|entry| {
            is_plain(&entry.file_name().to_string_lossy()) && entry.file_type().is_ok_and(|kind| kind.is_dir())
        });
        pending.extend(folders.map(|entry| (entry.path(), depth - 1)));
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_ids() {
        let mut taken = HashSet::new();
        let ids = ["NAS.home", "nas-home", "3d-printer", "Büro"].map(|name| to_id(name, &mut taken));
        assert_eq!(ids, ["nas_home", "nas_home_2", "n3d_printer", "b_ro"]);
    }

    #[test]
    fn no_label_is_called_as_a_host_is() {
        let host = |name: &str, labels: &[&str]| DiscoveredHost {
            name: name.to_owned(),
            labels: labels.iter().map(|&label| label.to_owned()).collect(),
            ..DiscoveredHost::default()
        };
        let hosts = vec![host("nas", &["nas", "pi", "here"]), host("pi", &["pi", "small"]), host("web", &["small"])];
        let mut found = Discovery { hosts, ..Discovery::default() };
        found.assign_ids();
        let labels: Vec<&[String]> = found.hosts.iter().map(|host| host.labels.as_slice()).collect();
        assert_eq!(labels, [&["here_group", "pi_group"][..], &["small", "pi_group"], &["small"]]);
    }
}
