//! `look`, and what the other actions know of a cluster.

use std::collections::BTreeSet;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

/// Runs etcdctl as what it is called says: with the certificates of kubeadm or k3s where they are, in etcd's container where the host has
/// none. A member that has just started is refused for some seconds.
pub(crate) const ETCDCTL: &str = include_str!("../scripts/etcdctl.sh");

/// What each action needs to find its etcd.
pub(crate) struct Etcd<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) endpoint: Option<&'a str>,
}

impl<'a> Etcd<'a> {
    pub(crate) fn ctl(&self, verb: &str, words: &[&str]) -> Cmd<'a> {
        let cmd = self.machine.cmd(["sh", "-c", ETCDCTL, verb, self.endpoint.unwrap_or_default()]);
        cmd.args(words.iter().copied()).privileged().reads(["etcd", "service:etcd"])
    }

    /// The members, and how they are.
    pub(crate) fn cluster(&self) -> Result<Cluster> {
        let list = self.ctl("run", &["member", "list", "-w", "json"]).observe()?;
        if !list.success() {
            let said = last_line(&list.stderr_text());
            fail!(
                "etcd on {} can't list its members, so it isn't running or has no quorum: {said}. `etcd/snapshot` works without a quorum, too",
                self.machine.name()
            );
        }
        let list: List = list.json()?;
        // Members that do not answer are left out, with exit code 1.
        let status = self.ctl("run", &["endpoint", "status", "--cluster", "-w", "json"]).observe()?.ok_if(&[0, 1])?;
        let status: Vec<Endpoint> = status.json().unwrap_or_default();
        let of = |id: u64| status.iter().find(|one| one.status.header.member_id == id);
        let leader = status.iter().map(|one| one.status.leader).find(|id| *id != 0);
        let server = |one: &Listed| {
            let Endpoint { address, status } = of(one.id).filter(|_| !one.learner)?;
            Some(Server {
                name: one.name.clone(),
                peer: one.peers.first().cloned().unwrap_or_default(),
                endpoint: address.clone(),
                revision: status.header.revision,
                leads: leader == Some(one.id),
            })
        };
        let servers = list.members.iter().filter_map(server).collect();
        let errors = status.iter().flat_map(|one| &one.status.errors).filter(|error| error.contains("alarm:"));
        let known_alarms = errors.map(|alarm| alarm.trim().to_owned()).collect();
        let member = |one: Listed| Member {
            healthy: of(one.id).is_some_and(|one| one.status.leader != 0),
            leads: leader == Some(one.id),
            name: one.name,
            peer: one.peers.into_iter().next().unwrap_or_default(),
            learner: one.learner,
        };
        let asked = list.members.iter().find(|one| one.id == list.header.member_id);
        let asked = asked.and_then(|one| one.peers.first()).cloned().unwrap_or_default();
        Ok(Cluster { members: list.members.into_iter().map(member).collect(), asked, servers, known_alarms })
    }

    /// Counts the keys with a prefix, or says why it can't. The consistency "s" asks only this member, and "l" the quorum.
    pub(crate) fn range(&self, prefix: &str, consistency: &str) -> Result<std::result::Result<Range, String>> {
        let output = self.ctl("count", &[prefix, consistency]).observe()?;
        if output.success() { output.json().map(Ok) } else { Ok(Err(last_line(&output.stderr_text()))) }
    }

    /// Returns the active alarms. Fails without a quorum.
    pub(crate) fn alarms(&self) -> Result<Vec<String>> {
        Ok(self.ctl("run", &["alarm", "list"]).observe()?.ok()?.lines())
    }
}

/// The last line that a program said: older ones repeat their tries before it.
pub(crate) fn last_line(text: &str) -> String {
    text.trim().lines().last().unwrap_or_default().to_owned()
}

#[derive(Deserialize)]
struct List {
    #[serde(default)]
    header: Header,
    members: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "ID")]
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs", default)]
    peers: Vec<String>,
    #[serde(rename = "isLearner", default)]
    learner: bool,
}

#[derive(Deserialize)]
struct Endpoint {
    #[serde(rename = "Endpoint", default)]
    address: String,
    #[serde(rename = "Status")]
    status: Status,
}

#[derive(Deserialize)]
struct Status {
    header: Header,
    #[serde(default)]
    leader: u64,
    #[serde(default)]
    errors: Vec<String>,
}

/// Who answered.
#[derive(Default, Deserialize)]
pub(crate) struct Header {
    #[serde(default)]
    pub(crate) cluster_id: u64,
    #[serde(default)]
    pub(crate) member_id: u64,
    #[serde(default)]
    pub(crate) revision: u64,
}

/// The answer to a question for keys.
#[derive(Deserialize)]
pub(crate) struct Range {
    pub(crate) header: Header,
    #[serde(default)]
    pub(crate) count: u64,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq, Output)]
pub(crate) struct Member {
    /// Its name. Empty until it has run for the first time.
    pub(crate) name: String,
    /// Address at which the others reach it.
    pub(crate) peer: String,
    /// Whether it has no vote yet.
    pub(crate) learner: bool,
    /// Whether it answers, and knows the leader.
    pub(crate) healthy: bool,
    /// Whether it's the leader.
    pub(crate) leads: bool,
}

/// A member that has a vote, and answers.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) peer: String,
    /// Its address for clients.
    pub(crate) endpoint: String,
    pub(crate) revision: u64,
    pub(crate) leads: bool,
}

pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    /// The alarms that the members report by themselves, even without a quorum.
    known_alarms: BTreeSet<String>,
    pub(crate) members: Vec<Member>,
    /// Peer address of the member that said so. Empty where it isn't known.
    pub(crate) asked: String,
}

impl Cluster {
    pub(crate) fn voters(&self) -> usize {
        self.members.iter().filter(|member| !member.learner).count()
    }

    pub(crate) fn healthy(&self) -> usize {
        self.members.iter().filter(|member| !member.learner && member.healthy).count()
    }

    /// "ann=http://..,bob=http://..", with a name for the one that never ran.
    pub(crate) fn initial(&self, new: &str) -> String {
        let pair = |member: &Member| {
            let name = if member.name.is_empty() { new } else { &member.name };
            format!("{name}={}", member.peer)
        };
        self.members.iter().map(pair).collect::<Vec<_>>().join(",")
    }
}

/// So many votes decide.
pub(crate) fn needed(voters: usize) -> usize {
    voters / 2 + 1
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address of etcd. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s]+$")]
    endpoint: Option<String>,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Seen {
    /// All members.
    members: Vec<Member>,
    /// How many have a vote.
    voters: u64,
    /// How many of the members with a vote are healthy.
    healthy: u64,
    /// How many members with a vote have to be healthy.
    needed: u64,
    /// Active alarms, such as "memberID:1 alarm:NOSPACE". During this one, etcd refuses all writes.
    alarms: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Seen> {
    let machine = Machine::target("host")?;
    let etcd = Etcd { machine: &machine, endpoint: wanted.endpoint.as_deref() };
    let cluster = etcd.cluster()?;
    let alarms = match etcd.alarms() {
        Err(error) if error.kind() == Kind::Failed => {
            warn!("etcd can't list its alarms, so only those are known that its members report by themselves");
            cluster.known_alarms.iter().cloned().collect()
        }
        listed => listed?,
    };
    let count = |number: usize| u64::try_from(number).unwrap_or_default();
    Ok(Seen {
        voters: count(cluster.voters()),
        healthy: count(cluster.healthy()),
        needed: count(needed(cluster.voters())),
        members: cluster.members,
        alarms,
    })
}
