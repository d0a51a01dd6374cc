//! `find`: the kind of cluster that a node belongs to, and the place of its objects.

use runbook_sdk::prelude::*;

const NODE: &str = include_str!("../scripts/node.sh");

/// Returns the command for a verb of `node.sh`.
pub(crate) fn script<'a>(machine: &'a Machine, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", NODE]).args(words.iter().copied()).privileged()
}

/// A kind of cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Distribution {
    /// MicroK8s with dqlite.
    Microk8s,
    /// k3s with SQLite or its own etcd.
    K3s,
    /// kubeadm with etcd as a static pod.
    Kubeadm,
    /// Talos.
    Talos,
}

impl Distribution {
    pub(crate) fn named(word: &str) -> Option<Self> {
        [Self::Microk8s, Self::K3s, Self::Kubeadm, Self::Talos].into_iter().find(|it| it.word() == word)
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Microk8s => "microk8s",
            Self::K3s => "k3s",
            Self::Kubeadm => "kubeadm",
            Self::Talos => "talos",
        }
    }

    /// Returns the ends of the names of the files without which its datastore can't be used.
    pub(crate) fn keys(self) -> &'static [&'static str] {
        match self {
            Self::Microk8s => &["/backend/cluster.key", "/certs/ca.key", "/certs/serviceaccount.key"],
            Self::K3s => &["token"],
            Self::Kubeadm => &["/pki/etcd/ca.crt", "/manifests/etcd.yaml", "/kubelet.conf"],
            Self::Talos => &["talosconfig", ".yaml"],
        }
    }
}

/// The answers of `node.sh facts`.
pub(crate) struct Node {
    name: String,
    facts: Vec<String>,
}

impl Node {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let facts = script(machine, &["facts"]).reads(["elsewhere"]).observe()?.ok()?.lines();
        let node = Self { name: machine.name(), facts };
        ensure!(node.has("end yes"), "{} doesn't say what runs there", node.name);
        Ok(node)
    }

    pub(crate) fn has(&self, line: &str) -> bool {
        self.facts.iter().any(|it| it == line)
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.facts.iter().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))
    }

    pub(crate) fn distribution(&self) -> Option<Distribution> {
        Distribution::named(self.value("kind")?)
    }

    /// Returns its kind of cluster and of datastore. Refuses a node whose objects can't be saved.
    pub(crate) fn store(&self) -> Result<(Distribution, &str)> {
        let name = &self.name;
        let Some(distribution) = self.distribution() else {
            fail!("{name} runs none of MicroK8s, k3s and kubeadm. If it was reinstalled, run its recovery")
        };
        match self.value("store") {
            Some(store @ ("dqlite" | "sqlite" | "etcd")) => Ok((distribution, store)),
            Some(_) => fail!(
                "{name} has no datastore in the usual place. One in an external database or etcd, or in another folder, \
                 can't be saved this way: use backup/save or etcd/snapshot"
            ),
            None => fail!("{name} is a worker, which has no datastore: take its label `datastore` away"),
        }
    }
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// True for a host that has talosctl, and is no node itself.
    #[input(default = false)]
    talos: bool,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Found {
    /// The packages that `datastore/save` needs on this host.
    packages: Vec<String>,
}

pub(crate) fn converge(Wanted { talos }: Wanted) -> Result<Found> {
    let node = Node::read(&Machine::target("host")?)?;
    let store = if talos { "" } else { node.store()?.1 };
    let needs = [
        ("restic", true),
        ("python3", store != "dqlite" && !node.has("tool python3")),
        ("etcd-client", store == "etcd" && !node.has("tool etcdctl")),
    ];
    Ok(Found { packages: needs.iter().filter(|(_, is_due)| *is_due).map(|(name, _)| (*name).to_owned()).collect() })
}
