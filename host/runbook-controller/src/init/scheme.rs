//! The kinds of nightly backup that `init` sets up, and the runbooks that it writes for each.

use std::path::Path;

use runbook_traits::backend::Secrets;
use toml::{Table, Value};

use super::system;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::recoveries::{CopyEvent, INVENTORY_FILE, Recovery, hosts_file};
use crate::setup::table;
use crate::survey::Survey;
use crate::{files, session, ssh_config};

/// The variable with the password of a repository, unless a cluster needs one of its own.
const PASSWORD: &str = "RESTIC_PASSWORD";
const CLUSTER_PASSWORD: &str = "CLUSTER_PASSWORD";

/// Something that `init` can protect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// The stacks of Docker hosts, and whole hosts. They share a repository.
    Hosts,
    /// A cluster's datastore, keys and volumes.
    Cluster(&'static Distribution),
    /// The backups that UniFi's controller makes.
    Unifi,
}

/// A kind of Kubernetes cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct Distribution {
    /// The label by which its recovery finds its hosts.
    label: &'static str,
    recovery: &'static str,
    /// The command that prints its kubeconfig on a host with the label `datastore`.
    kubeconfig: &'static [&'static str],
}

const TALOS: &str = "talos";

static DISTRIBUTIONS: [Distribution; 4] = [
    Distribution { label: "microk8s", recovery: "microk8s-recover", kubeconfig: &["microk8s", "config"] },
    Distribution { label: "server", recovery: "k3s-restore", kubeconfig: &["cat", "/etc/rancher/k3s/k3s.yaml"] },
    Distribution { label: "etcd", recovery: "etcd-restore", kubeconfig: &["cat", "/etc/kubernetes/admin.conf"] },
    Distribution { label: TALOS, recovery: "talos-recover", kubeconfig: &["talosctl", "kubeconfig", "-"] },
];

impl Scheme {
    /// Returns those that the labels of the current folder's inventory call for.
    pub fn of_inventory() -> Result<Vec<Self>, ControllerError> {
        let saved = hosts_file::labelled("datastore");
        let is_saved = |it: &&Distribution| hosts_file::labelled(it.label).iter().any(|host| saved.contains(host));
        let clusters = Vec::from_iter(DISTRIBUTIONS.iter().filter(is_saved).map(Self::Cluster));
        if clusters.len() > 1 {
            return Err(ControllerError::usage("hosts of several kinds of cluster have the label \"datastore\"")
                .hint(format!("give each cluster a folder, with a {INVENTORY_FILE} of its own")));
        }
        let [docker, unifi] = [Self::Hosts, Self::Unifi].map(|it| (!it.hosts().is_empty()).then_some(it));
        Ok(docker.into_iter().chain(clusters).chain(unifi).collect())
    }

    /// Says what it protects, such as "the cluster on node1, node2".
    pub fn subject(self) -> String {
        let hosts = hosts_file::labelled(self.label()).join(", ");
        match self {
            Self::Hosts => self.hosts().join(", "),
            Self::Cluster(_) => format!("the cluster on {hosts}"),
            Self::Unifi => format!("UniFi on {hosts}"),
        }
    }

    /// The label of the hosts that it's about.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Hosts => "docker",
            Self::Cluster(_) => "datastore",
            Self::Unifi => "controller",
        }
    }

    /// Returns the hosts that it saves.
    pub fn hosts(self) -> Vec<String> {
        let mut hosts = hosts_file::labelled(self.label());
        let nodes = hosts_file::labelled("nodes").into_iter().filter(|_| matches!(self, Self::Cluster(_)));
        let nodes = nodes.chain(hosts_file::labelled(system::LABEL).into_iter().filter(|_| self == Self::Hosts));
        hosts.extend(Vec::from_iter(nodes.filter(|node| !hosts.contains(node))));
        hosts
    }

    /// Returns the hosts of the inventory's cluster, if it has one.
    pub(super) fn cluster_hosts() -> Vec<String> {
        Self::Cluster(&DISTRIBUTIONS[0]).hosts()
    }

    /// True if a Docker host is no node of the cluster.
    pub(super) fn has_outsiders() -> bool {
        Self::Hosts.hosts().iter().any(|host| !Self::cluster_hosts().contains(host))
    }

    /// Returns those of two values that the inventory calls for: one for the containers, and one for whole hosts.
    fn for_hosts(containers: &'static str, whole: &'static str) -> Vec<&'static str> {
        match ["docker", system::LABEL].map(|label| !hosts_file::labelled(label).is_empty()) {
            [true, true] => vec![containers, whole],
            [false, true] => vec![whole],
            [_, false] => vec![containers],
        }
    }

    /// The runbooks that make the backup, in their order.
    pub fn saves(self) -> Vec<&'static str> {
        match self {
            Self::Hosts => Self::for_hosts("compose-save.toml", system::SAVE),
            Self::Cluster(_) => vec!["cluster-save.toml"],
            Self::Unifi => vec!["network-controller-backup.toml"],
        }
    }

    /// The first of them.
    pub fn save(self) -> &'static str {
        self.saves()[0]
    }

    /// The runbooks that make a test restore. UniFi's backup is tested when it's copied.
    pub fn proofs(self) -> Vec<&'static str> {
        match self {
            Self::Hosts => Self::for_hosts("compose-prove.toml", "system-prove.toml"),
            Self::Cluster(_) => vec!["cluster-prove.toml"],
            Self::Unifi => Vec::new(),
        }
    }

    /// The runbook that checks its repository.
    pub fn check(self) -> Option<String> {
        self.repository_input().map(|_| self.upkeep("check"))
    }

    /// The runbook that keeps the second copy, if the inventory declares one.
    pub fn second_copy(self) -> Option<String> {
        super::repositories::copy_of(self).map(|_| self.upkeep("copy"))
    }

    fn upkeep(self, task: &str) -> String {
        format!("{}repository-{task}.toml", if self == Self::Hosts { "" } else { "cluster-" })
    }

    /// Returns all runbooks that get a job.
    pub(super) fn jobs(self) -> Vec<String> {
        let own = self.saves().into_iter().chain(self.proofs()).map(str::to_owned);
        own.chain(self.check()).chain(self.second_copy()).collect()
    }

    /// Writes one of those two runbooks. Each repository has its own, since a job has one name and one password.
    pub(super) fn write_upkeep(
        self,
        task: &str,
        answers: &Table,
        report: &dyn Fn(CopyEvent<'_>),
    ) -> Result<(), ControllerError> {
        let (recovery, file) = (Recovery::find(&format!("repository-{task}"))?, self.upkeep(task));
        let adapt = |text: String| match self {
            Self::Hosts => text,
            _ => {
                let text = text.replace(recovery.name, file.trim_end_matches(".toml"));
                text.replace("on = \"docker\"", "on = \"nodes\"").replace(PASSWORD, self.password_variable())
            }
        };
        recovery.copy_with(&file, answers, &adapt, report)?;
        // The check records the keys of each saved host, also of one that was added later.
        let labels = Self::for_hosts("docker", system::LABEL);
        if self == Self::Hosts && task == "check" && labels != ["docker"] {
            let text = files::read_text(Path::new(&file)).map_err(ControllerError::usage)?;
            files::write(Path::new(&file), text.replace("\non = \"docker\"", &format!("\non = {labels:?}")))?;
        }
        Ok(())
    }

    /// The runbook that restores it.
    pub fn restore(self) -> String {
        let name = match self {
            Self::Hosts => Self::for_hosts("compose-host", "system-restore")[0],
            Self::Cluster(distribution) => distribution.recovery,
            Self::Unifi => "network-controller",
        };
        format!("{name}.toml")
    }

    /// The input with its restic repository, if it has one.
    pub(super) fn repository_input(self) -> Option<&'static str> {
        match self {
            Self::Hosts => Some("repository"),
            Self::Cluster(_) => Some("cluster_repository"),
            Self::Unifi => None,
        }
    }

    /// Returns the variable with the repository's password. Other saved hosts must not get that of a cluster.
    pub(super) fn password_variable(self) -> &'static str {
        let is_shared = matches!(self, Self::Cluster(_)) && Self::has_outsiders();
        if is_shared { CLUSTER_PASSWORD } else { PASSWORD }
    }

    /// Writes the runbooks that don't depend on the retention.
    pub(super) async fn write(
        self,
        frontend: &Frontend,
        report: &dyn Fn(CopyEvent<'_>),
    ) -> Result<(), ControllerError> {
        let Self::Cluster(distribution) = self else {
            let mut files = vec![self.restore()];
            let whole = Self::for_hosts("", system::RESTORE).into_iter().skip(1).filter(|_| self == Self::Hosts);
            files.extend(whole.chain(self.proofs()).map(str::to_owned));
            return files.iter().try_for_each(|file| self.copy(file, &Table::new(), report));
        };
        let mut answers = self.answers();
        if distribution.label == TALOS && !Path::new(self.save()).exists() {
            let control = loop {
                let answer = frontend.ask("Addresses of Talos' control-plane nodes, with blanks between them: ")?;
                if !answer.trim().is_empty() {
                    break answer;
                }
            };
            let workers = frontend.ask("Addresses of its workers [none]: ")?;
            for (name, typed) in [("control", control), ("workers", workers.replace("none", ""))] {
                hosts_file::set_answer(
                    name,
                    &Vec::from_iter(typed.replace(',', " ").split_whitespace()).join(" ").into(),
                )?;
            }
        }
        self.copy(&self.restore(), &answers, report)?;
        let mut files = Vec::new();
        if distribution.label == "server" && !hosts_file::labelled("agent").is_empty() {
            let inventory =
                session::prepare_without_secrets(Path::new(&self.restore()), &[], frontend).await?.inventory;
            let (reader, server) =
                (TargetReader::new(inventory.clone(), Secrets([].into()), frontend), self.hosts().swap_remove(0));
            let survey =
                Survey::of(&reader, &server).await.map_err(|error| ControllerError::failed(format!("{error}")));
            reader.close().await;
            let login = ssh_config::login(&inventory.hosts[&server], &inventory).map(|login| login.address);
            let name = survey?.all("name").next().unwrap_or(&server).to_lowercase();
            answers.extend(table([("old", name.into()), ("old_address", login.unwrap_or_default().into())]));
            files.push("k3s-promote.toml".to_owned());
        }
        files.extend(CLAIMS.iter().chain(&["cluster-prove"]).map(|name| format!("{name}.toml")));
        files.iter().try_for_each(|file| self.copy(file, &answers, report))
    }

    /// Writes the runbook that makes the backup.
    pub(super) fn write_save(self, keep: &str, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
        let mut answers = self.answers();
        answers.insert("keep".to_owned(), keep.into());
        self.saves().iter().try_for_each(|file| self.copy(file, &answers, report))
    }

    /// Notes the repository in the inventory. The runbooks for PVCs have the same input as those for Docker.
    pub(super) fn set_repository(self, input: &str, repository: &str) -> Result<(), ControllerError> {
        hosts_file::set_answer(input, &repository.into())?;
        let own = Value::from(table([("repository", repository.into())]));
        let runbooks = CLAIMS.iter().chain(&["cluster-repository-check", "cluster-repository-copy"]);
        let mut runbooks = runbooks.filter(|_| matches!(self, Self::Cluster(_)));
        runbooks.try_for_each(|name| hosts_file::set_answer(&name.replace('-', "_"), &own))
    }

    fn answers(self) -> Table {
        Table::from_iter(self.hosts().into_iter().take(1).map(|first| ("mover".to_owned(), first.into())))
    }

    fn copy(self, file: &str, answers: &Table, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
        let adapt = |text: String| match self {
            Self::Cluster(distribution) => {
                let (host, control) = (self.hosts().swap_remove(0), hosts_file::answers().remove("control"));
                let control = control.as_ref().and_then(Value::as_str).unwrap_or_default();
                distribution.adapt(file, &text, &host, control).replace(PASSWORD, self.password_variable())
            }
            Self::Hosts | Self::Unifi => text,
        };
        Recovery::find(file.trim_end_matches(".toml"))?.copy_with(file, answers, &adapt, report)
    }
}

/// The recoveries for PVCs. Those of a cluster include the first two.
const CLAIMS: [&str; 3] = ["claims-save", "claims-prove", "claims-restore"];

impl Distribution {
    /// Makes the edits that a user of this cluster would make. `host` is the first one with the label `datastore`.
    fn adapt(&self, file: &str, text: &str, host: &str, control: &str) -> String {
        let on = |from: &str, to: &str| {
            let forms = [
                "on = \"{}\"",
                "backup = \"{}\"",
                "hosts('{}')",
                "hosts = [\"{}\"]",
                "host = \"{}\"",
                "mover = \"{}\"",
            ];
            forms
                .iter()
                .fold(text.to_owned(), |text, form| text.replace(&form.replace("{}", from), &form.replace("{}", to)))
        };
        match file {
            // The machine that gets the backup fetches it itself.
            "k3s-restore.toml" => on("backup", "server"),
            "k3s-promote.toml" => on("backup", "agent"),
            "talos-recover.toml" => {
                let own = "# Where talosctl runs: this computer, or a host with `address`, `user` and so on.\n\
                           [hosts.here]\ntransport = \"local\"\n\n";
                on("here", host)
                    .replace(own, "")
                    .replace("\ntargets =", &format!("\ninventory = \"{INVENTORY_FILE}\"\ntargets ="))
            }
            // A copied kubeconfig would expire within a year, and wouldn't fit a new installation.
            _ => {
                let mut command = self.kubeconfig.to_vec();
                let node = control.split(' ').next().filter(|_| self.label == TALOS);
                command.extend(node.iter().flat_map(|node| ["--nodes", node]));
                let source =
                    format!("{{ host = {host:?}, command = {command:?}, privileged = {} }}", self.label != TALOS);
                let lines = text.lines().filter(|line| !line.starts_with("kubeconfig = { default"));
                String::from_iter(lines.map(|line| line.replace("\"{{ inputs.kubeconfig }}\"", &source) + "\n"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edits_fit_the_shipped_runbooks() {
        for (at, name, gone, added) in [
            (1, "k3s-restore", "= \"backup\"", "backup = \"server\""),
            (1, "k3s-promote", "= \"backup\"", "backup = \"agent\""),
            (3, "talos-recover", "here]", "inventory = \"hosts.toml\""),
            (0, "claims-save", "inputs.kubeconfig", "command = [\"microk8s\", \"config\"], privileged = true"),
            (2, "claims-prove", "inputs.kubeconfig", "admin.conf"),
            (3, "claims-restore", "inputs.kubeconfig", "\"--nodes\", \"10.0.0.11\"], privileged = false"),
        ] {
            let recovery = Recovery::find(name).expect("it is shipped");
            let text = DISTRIBUTIONS[at].adapt(&recovery.file(), recovery.text, "n1", "10.0.0.11 10.0.0.12");
            assert!(recovery.text.contains(gone) && !text.contains(gone) && text.contains(added), "{name}: {text}");
            assert!(text.parse::<Table>().is_ok(), "{text}");
        }
    }
}
