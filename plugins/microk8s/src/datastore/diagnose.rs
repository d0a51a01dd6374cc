//! `diagnose`: decides how a cluster is recovered, and refuses what would stop halfway. It changes nothing.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::facts::{Facts, Member, Role, ip_of};
use super::history::History;
use super::integrity::Integrity;
use super::loss::Loss;
use super::survey::{LET_IT_JOIN, LOCALHOST, Node, Survey, read_all};
use crate::node::fails_with_sudo;
use crate::nodes::{NOT_INSTALLED, Status, status};

const MIB: u64 = 1 << 20;
/// dqlite reserves three open segments when it starts to write.
const OPEN_SEGMENTS: u64 = 24 * MIB;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the datastore.
    #[input(default = "/var/snap/microk8s/current/var/kubernetes/backend")]
    path: TargetPath,
    /// The node whose data all others get. By default, the one with the newest data. It's needed if their histories differ.
    #[input(default)]
    source: String,
    /// The IP addresses of the nodes. If a node no longer has the address that dqlite knows, it gets the one in this list that it has.
    #[input(default)]
    addresses: Vec<String>,
    /// The folder that `datastore/fetch` has filled. Unless it's empty, all nodes get those data.
    #[input(default = "", pattern = "^(/.*)?$")]
    backup: String,
    /// The output `entry` of `datastore/fetch`. The step refuses data that end before it.
    #[input(default = 0)]
    saved_entry: u64,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Diagnosis {
    /// The state of each node, what will be done, and what will be lost.
    pub(super) summary: String,
    /// The addresses of members that have to be off first.
    pub(super) fence: Vec<String>,
    /// The decision, for `microk8s/rebuild` and `microk8s/prove`.
    pub(super) plan: Plan,
}

/// How a cluster is recovered.
#[derive(Debug, Clone, Default, Input, Output)]
pub(crate) struct Plan {
    /// The nodes that are stopped and get new data. It's empty if the cluster works.
    pub(super) stop: Vec<String>,
    /// The node whose data they get.
    pub(super) source: String,
    /// True if a person chose the source.
    pub(super) is_chosen: bool,
    /// The members of the recovered cluster.
    pub(super) members: Vec<Member>,
    /// True if the members differ from those in the data.
    pub(super) reconfigure: bool,
    /// The number of lost entries that the summary names. It's left out if the cluster still serves, since its data keep changing.
    pub(super) lost: Option<u64>,
    /// The index of the last write that the recovered cluster must have.
    pub(super) last_index: u64,
    /// The checksum of that write, or empty if only a snapshot has it.
    pub(super) last_mark: String,
}

impl Plan {
    fn from(source: &Node<'_>, data: &History<'_>) -> Self {
        let last = data.writes().next_back().map(|(index, entry, _)| (index, entry.mark.clone()));
        let (last_index, last_mark) = last.unwrap_or((data.base(), String::new()));
        Self { source: source.name().to_owned(), last_index, last_mark, ..Self::default() }
    }

    /// True if the source keeps serving, and only other nodes get new data.
    pub(super) fn is_repair(&self) -> bool {
        !self.stop.contains(&self.source)
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Diagnosis> {
    let machines = Machine::targets("nodes");
    let states = machines.iter().map(status).collect::<Result<Vec<Status>>>()?;
    if let Some(at) = states.iter().position(|state| *state == Status::Down(NOT_INSTALLED.to_owned())) {
        conflict!("{} has no MicroK8s. {LET_IT_JOIN}", machines[at].name());
    }
    let facts = read_all(&machines, &wanted.path, &wanted.backup)?;
    let check = |name: &str| {
        let machine = machines.iter().find(|machine| machine.name() == name).context("the node is no host")?;
        Integrity::read(machine, &wanted.path)
    };
    let diagnosis = match wanted.backup.is_empty() {
        true => diagnose(&facts, &states, &wanted.source, &wanted.addresses, check)?,
        false => from_backup(&facts, &wanted.addresses)?,
    };
    if wanted.backup.is_empty() && wanted.saved_entry > 0 {
        refuse_behind_backup(&Survey::new(&facts)?, &diagnosis.plan, wanted.saved_entry)?;
    }
    diagnosis.summary.lines().for_each(|line| warn!("{line}"));
    Ok(diagnosis)
}

/// Decides on the recovery. `check` asks a node that serves for the state of the database.
pub(super) fn diagnose(
    facts: &[Facts],
    states: &[Status],
    source: &str,
    addresses: &[String],
    check: impl FnOnce(&str) -> Result<Integrity>,
) -> Result<Diagnosis> {
    let survey = Survey::new(facts)?;
    let having = |wanted: Status| -> BTreeSet<&str> {
        facts.iter().zip(states).filter(|(_, state)| **state == wanted).map(|(one, _)| one.node.as_str()).collect()
    };
    let stopped = having(Status::Stopped);
    if let Some(node) = survey.nodes.iter().find(|node| node.facts.is_in_use && stopped.contains(node.name())) {
        conflict!("MicroK8s is stopped on {}, but a process uses its datastore: end that process first", node.name());
    }
    let chosen = match survey.node(source) {
        _ if source.is_empty() => None,
        Some(node) if node.data.end() > 0 => Some(node),
        Some(_) => invalid!("source: {source} has no data that dqlite could load"),
        None => invalid!("source: {source} isn't one of the control-plane nodes: {}", names(&survey.nodes)),
    };
    let serving = Serving::find(&survey, &having(Status::Running));
    if let Some(serving) = serving.as_ref().filter(|_| chosen.is_none()) {
        let others = survey.nodes.iter().filter(|node| !serving.has(node));
        survey.refuse_diverged(serving.lead, &serving.lead.loadable, others)?;
    }
    let diagnosis = match &serving {
        Some(serving) if serving.keeps_its_quorum(&survey) && serving.keeps_its_data(&survey, chosen) => {
            match check(serving.lead.name())? {
                Integrity::Whole => repair(&survey, serving, None)?,
                Integrity::Unknown(said) => repair(&survey, serving, Some(&said))?,
                Integrity::Damaged(_) if chosen.is_some() => rebuild(&survey, chosen, Some(serving), addresses)?,
                Integrity::Damaged(said) => conflict!(
                    "the cluster serves on {}, but its database is damaged: {said}. Name a node whose data may be \
                     whole as `source`, which stops all nodes, or restore a backup with `source=backup`. Nothing was stopped\n{}",
                    names(serving.nodes.iter().copied()),
                    survey.describe(None).join("\n")
                ),
            }
        }
        _ => rebuild(&survey, chosen, serving.as_ref(), addresses)?,
    };
    require_restartable(&survey, &diagnosis.plan)?;
    require_room(&survey, &diagnosis.plan)?;
    Ok(diagnosis)
}

fn refuse_behind_backup(survey: &Survey<'_>, plan: &Plan, saved: u64) -> Result<()> {
    let (name, end) = (&plan.source, survey.node(&plan.source).map_or(0, |node| node.data.end()));
    if end < saved {
        conflict!(
            "the backup is newer than the nodes: it goes up to entry {saved}, and {name} only to {end}.\nTo take it, add \
             `--var source=backup`. To go on with less, `--var source={name}`. Nothing was stopped"
        );
    }
    Ok(())
}

/// Plans to give all nodes the data of a backup, which the facts have in place of their own.
fn from_backup(facts: &[Facts], addresses: &[String]) -> Result<Diagnosis> {
    let survey = Survey::new(facts)?;
    let source = survey.longest()?;
    let known = survey.with_hosts(source.members_in(&source.data));
    let members = present_members(&survey, &known, addresses)?;
    let absent = known.iter().filter(|member| member.host.is_empty() && member.ip() != LOCALHOST);
    let list = Vec::from_iter(members.iter().map(|one| format!("{} at {}", one.host, one.address))).join(", ");
    let plan = Plan {
        stop: survey.nodes.iter().map(|node| node.name().to_owned()).collect(),
        is_chosen: true,
        reconfigure: members != known,
        members,
        ..Plan::from(source, &source.data)
    };
    let name = source.name();
    ensure!(!plan.reconfigure || source.facts.has_shell, "the members have to change, but {name} has no dqlite shell");
    require_restartable(&survey, &plan)?;
    require_room(&survey, &plan)?;
    let summary = format!(
        "MicroK8s stops on {}, which kills all pods there, and gets the backup\nThe members will be {list}",
        names(&survey.nodes)
    );
    Ok(Diagnosis { summary, fence: absent.map(|member| member.ip().to_owned()).collect(), plan })
}

fn names<'n, 'a: 'n>(nodes: impl IntoIterator<Item = &'n Node<'a>>) -> String {
    nodes.into_iter().map(Node::name).collect::<Vec<_>>().join(", ")
}

/// The nodes that still serve together.
struct Serving<'n, 'a> {
    /// The one with the newest data.
    lead: &'n Node<'a>,
    nodes: Vec<&'n Node<'a>>,
    members: Vec<Member>,
}

impl<'n, 'a> Serving<'n, 'a> {
    fn find(survey: &'n Survey<'a>, running: &BTreeSet<&str>) -> Option<Self> {
        let running: Vec<&Node<'a>> = survey.nodes.iter().filter(|node| running.contains(node.name())).collect();
        let rank = |node: &Node<'a>, other: &Node<'a>| {
            let members = node.members_in(&node.loadable).len();
            (node.loadable.writes_beyond(&other.loadable), members, node.problems.is_empty())
        };
        let with_data = running.iter().copied().filter(|node| node.loadable.end() > 0);
        let lead = with_data.reduce(|best, node| if rank(node, best) > rank(best, node) { node } else { best })?;
        let members = survey.with_hosts(lead.members_in(&lead.loadable));
        // A node that was wiped or reconfigured may serve a cluster of its own.
        let is_with_lead = |node: &&Node<'a>| {
            let own = node.members_in(&node.loadable);
            let is_known =
                |other: &Member| other.host != node.name() && own.iter().any(|one| one.address == other.address);
            members.iter().any(|one| one.host == node.name()) && (own.is_empty() || members.iter().any(is_known))
        };
        let nodes = running.into_iter().filter(|node| node.name() == lead.name() || is_with_lead(node)).collect();
        Some(Self { lead, nodes, members })
    }

    fn has(&self, node: &Node<'a>) -> bool {
        self.nodes.iter().any(|one| one.name() == node.name())
    }

    fn has_member(&self, node: &Node<'a>) -> bool {
        self.has(node) || self.members.iter().any(|one| one.host == node.name() && node.can_listen_on(&one.address))
    }

    /// Returns the number of a node's writes that the cluster lacks.
    fn lacks(&self, node: &Node<'a>) -> u64 {
        // A member that follows the leader is ahead if it was read later.
        let follows = node.facts.is_in_use && node.problems.is_empty() && !self.has(node) && self.has_member(node);
        let is_ahead = follows && self.lead.loadable.writes_beyond(&node.data) == 0;
        if is_ahead { 0 } else { node.data.writes_beyond(&self.lead.loadable) }
    }

    fn is_behind(&self, node: &Node<'a>) -> bool {
        self.lacks(node) > self.lead.loadable.writes_beyond(&node.data)
    }

    /// True if most voters are left when the other nodes stop. A node's API also works through the datastores of others.
    fn keeps_its_quorum(&self, survey: &Survey<'a>) -> bool {
        let voters = || self.members.iter().filter(|member| member.role == Role::Voter);
        let stopped = || voters().filter_map(|member| survey.node(&member.host)).filter(|node| !self.has(node));
        // Members that weren't read may be off, so they only count if no stopped voter takes part.
        let unread = voters().filter(|member| member.host.is_empty()).count();
        !stopped().any(|node| node.facts.is_in_use)
            || (voters().count() - stopped().count() - unread) * 2 > voters().count()
    }

    fn keeps_its_data(&self, survey: &Survey<'a>, chosen: Option<&Node<'a>>) -> bool {
        match chosen {
            Some(node) => {
                self.has(node) && !self.is_behind(node) && survey.nodes.iter().all(|one| self.has_member(one))
            }
            None => survey.nodes.iter().all(|node| self.has(node) || !self.is_behind(node)),
        }
    }
}

/// Plans to give the nodes that don't serve the data of one that does. `unchecked` says why SQLite's check is missing.
fn repair<'a>(survey: &Survey<'a>, serving: &Serving<'_, 'a>, unchecked: Option<&str>) -> Result<Diagnosis> {
    let (lead, well) = (serving.lead, names(serving.nodes.iter().copied()));
    let sick: Vec<&Node<'a>> = survey.nodes.iter().filter(|node| !serving.has(node)).collect();
    if let Some(node) = sick.iter().find(|node| !serving.has_member(node)) {
        conflict!(
            "the cluster serves on {well}, and {0} isn't a member of it at its present address. Let {0} leave and join again. Or \
             choose {1} as `source`, which stops all nodes, and makes {0} a member",
            node.name(),
            lead.name()
        );
    }
    let mut lines = survey.describe((!sick.is_empty()).then_some(&lead.loadable));
    lines.extend(Loss::describe_absent(&serving.members));
    lines.extend(unchecked.map(|said| format!("SQLite's check of the running database couldn't be made: {said}")));
    for node in survey.nodes.iter().filter(|node| serving.lacks(node) > 0) {
        let (name, count) = (node.name(), serving.lacks(node));
        let time = node.data.written_at().unwrap_or_default();
        lines.push(format!(
            "The cluster lacks {count} writes that {name} has, up to {time}. To get them, choose it as `source`"
        ));
    }
    let sick_names = names(sick.iter().copied());
    if sick.is_empty() {
        lines.push(format!("The cluster serves on {well}, so nothing is changed"));
    } else {
        if sick.iter().all(|node| node.problems.is_empty() && lead.loadable.writes_beyond(&node.data) == 0) {
            lines.push(format!(
                "The datastore of {sick_names} is whole, so the cause may be elsewhere: try `microk8s inspect`"
            ));
        }
        lines.push(format!("The cluster still serves on {well}, which keeps running and keeps its data"));
        lines.push(format!(
            "MicroK8s stops on {sick_names}, which kills the pods there, and gets the data of {}",
            lead.name()
        ));
    }
    let stop = sick.iter().map(|node| node.name().to_owned()).collect();
    let plan = Plan { stop, members: serving.members.clone(), ..Plan::from(lead, &lead.loadable) };
    Ok(Diagnosis { summary: lines.join("\n"), fence: Vec::new(), plan })
}

/// Plans to stop all nodes, and to give them the data of one.
fn rebuild<'a>(
    survey: &Survey<'a>,
    chosen: Option<&Node<'a>>,
    serving: Option<&Serving<'_, 'a>>,
    addresses: &[String],
) -> Result<Diagnosis> {
    let source = chosen.map_or_else(|| survey.newest(), Ok)?;
    let loss = Loss::of(source, survey);
    let present = present_members(survey, &loss.members, addresses)?;
    let logged = survey.with_hosts(source.members_in(&source.data));
    let is_logged = |one: &Member| logged.iter().any(|other| (&other.id, &other.address) == (&one.id, &one.address));
    let absent: Vec<&Member> = loss.members.iter().filter(|member| member.host.is_empty()).collect();
    // A member that comes back with newer data than the cluster's would damage it.
    let has_certificate = survey.nodes.iter().any(|node| node.facts.has_certificate());
    let reconfigure = !present.iter().all(is_logged) || !(absent.is_empty() || loss.is_agreed && has_certificate);
    ensure!(
        !reconfigure || source.facts.has_shell,
        "the members have to change, but {} has no /snap/microk8s/current/bin/dqlite",
        source.name()
    );
    ensure!(
        has_certificate || source.facts.has_openssl,
        "no node has a whole cluster.crt and cluster.key: install openssl on {}, so that it can make new ones",
        source.name()
    );

    let mut lines = survey.describe(Some(&source.data));
    lines.extend(Loss::describe_absent(&loss.members));
    let claim = if chosen.is_some() { "is the source that you chose" } else { "has the newest data" };
    let verdict = match serving {
        Some(_) => ", and whatever else the running cluster has or writes is lost".to_owned(),
        None => loss.describe(&source.data),
    };
    lines.push(format!("{} {claim}{verdict}", source.name()));
    let is_equal = |node: &Node<'a>| node.problems.is_empty() && node.data.end() == source.data.end();
    if let Some(serving) = serving {
        let (running, count) = (names(serving.nodes.iter().copied()), loss.count);
        lines.push(format!("The cluster still serves on {running}. So far, {count} entries would be lost"));
    } else if !reconfigure && loss.count == 0 && survey.nodes.iter().all(is_equal) {
        lines.push(
            "All datastores are whole and equal, so the cause may be elsewhere: try `microk8s inspect`".to_owned(),
        );
    }
    let (all, name) = (names(&survey.nodes), source.name());
    lines.push(format!("MicroK8s stops on {all}, which kills all pods there, and gets the data of {name}"));
    lines
        .extend((!has_certificate).then(|| "No node has the datastore's certificate, so all get a new one".to_owned()));
    let mut fence = Vec::new();
    if reconfigure {
        let list: Vec<String> = present.iter().map(|one| format!("{} at {}", one.host, one.address)).collect();
        lines.push(format!("The members will be {}", list.join(", ")));
        fence.extend(absent.iter().map(|one| one.ip().to_owned()).filter(|ip| ip != LOCALHOST));
    }
    if !fence.is_empty() {
        lines.push(format!(
            "{} must stay off. To come back, a machine has to join again, without its data",
            fence.join(", ")
        ));
    }
    let plan = Plan {
        stop: survey.nodes.iter().map(|node| node.name().to_owned()).collect(),
        is_chosen: chosen.is_some(),
        members: if reconfigure { present } else { logged },
        reconfigure,
        lost: serving.is_none().then_some(loss.count),
        ..Plan::from(source, &source.data)
    };
    Ok(Diagnosis { summary: lines.join("\n"), fence, plan })
}

/// Returns each node as a member, at an address that it has. The first three vote.
fn present_members(survey: &Survey<'_>, known: &[Member], addresses: &[String]) -> Result<Vec<Member>> {
    let mut present: Vec<Member> = Vec::new();
    for node in &survey.nodes {
        let name = node.name();
        let member = known.iter().find(|member| member.host == name);
        let own = node.facts.folder.identity();
        let Some((id, earlier)) = member.map(|one| (one.id.clone(), one.address.clone())).or(own.clone()) else {
            fail!(
                "{name} has no info.yaml, and none of its addresses is that of a member: leave it out, and let it join later"
            )
        };
        let is_usable =
            |address: &String| node.can_listen_on(address) && (ip_of(address) != LOCALHOST || survey.nodes.len() == 1);
        let port = earlier.rsplit(':').next().unwrap_or_default();
        let listed = addresses.iter().find(|ip| node.has_ip(ip));
        let listed = listed.map(|ip| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") });
        let candidates = [Some(earlier.clone()), own.map(|(_, address)| address), listed];
        let Some(address) = candidates.into_iter().flatten().find(is_usable) else {
            fail!("{name} no longer has the address {earlier}: give the host its new IP address in the inventory")
        };
        // A node that was wiped or reconfigured may have the number of another one.
        let is_taken = |id: &String| known.iter().chain(&present).any(|other| other.id == *id && other.host != name);
        let mut numbers = [id].into_iter().chain((2_u64..).map(|number| number.to_string()));
        let id = numbers.find(|id| !is_taken(id)).unwrap_or_default();
        let role = if present.len() < 3 { Role::Voter } else { Role::Standby };
        present.push(Member { id, address, role, host: name.to_owned() });
    }
    Ok(present)
}

/// Refuses to stop a node that couldn't get its new data, or wouldn't start again.
fn require_restartable(survey: &Survey<'_>, plan: &Plan) -> Result<()> {
    let is_used = |node: &&Node<'_>| plan.stop.iter().any(|it| it == node.name()) || node.name() == plan.source;
    for Node { facts, .. } in survey.nodes.iter().filter(is_used).filter(|_| !plan.stop.is_empty()) {
        let (name, is_stopped) = (&facts.node, plan.stop.contains(&facts.node));
        for (place, disk) in [("its datastore", facts.disk), ("/var/tmp", facts.disk_of_copies)] {
            ensure!(
                !disk.is_read_only,
                "{name} can't write to {place}, as happens when a disk is dying. Repair that, or switch it off and leave it \
                 out. Nothing was stopped"
            );
        }
        ensure!(
            !(is_stopped && fails_with_sudo(&facts.version, &facts.sudo)),
            "MicroK8s {} can't start with the sudo-rs of {name}. Install the package `sudo` there, and choose it with \
             `update-alternatives --config sudo`. Nothing was stopped",
            facts.version
        );
    }
    Ok(())
}

/// Refuses if a node has no room for the copy of its old data, or for the new ones.
fn require_room(survey: &Survey<'_>, plan: &Plan) -> Result<()> {
    let Some(source) = survey.node(&plan.source).filter(|_| !plan.stop.is_empty()) else { return Ok(()) };
    let data = &source.data;
    let used: BTreeSet<(&str, u64)> =
        data.entries.range(data.base() + 1..).map(|(_, (_, one))| (&*one.name, one.size)).collect();
    let new = used.iter().map(|(_, size)| *size).chain(data.snapshot.map(|one| one.size)).fold(0, u64::saturating_add);
    for Node { facts, .. } in &survey.nodes {
        let is_replaced = plan.stop.contains(&facts.node);
        let for_copy = if is_replaced { facts.folder.size().saturating_add(MIB) } else { 0 };
        let for_copies = for_copy.saturating_add(if facts.node == plan.source { new.saturating_mul(2) } else { 0 });
        let for_data = if is_replaced { new.saturating_add(OPEN_SEGMENTS) } else { 0 };
        let shared = if facts.disk.device == facts.disk_of_copies.device { for_data } else { 0 };
        let needs = [
            ("/var/tmp", facts.disk_of_copies, for_copies.saturating_add(shared)),
            ("its datastore", facts.disk, for_data),
        ];
        for (place, disk, needed) in needs {
            ensure!(
                disk.free >= needed,
                "{} needs {} MiB on the disk of {place}, and has {}: make room there. Nothing was stopped",
                facts.node,
                needed.div_ceil(MIB),
                disk.free / MIB
            );
        }
    }
    Ok(())
}
