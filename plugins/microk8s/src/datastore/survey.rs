//! Compares the datastores of all nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use super::facts::{Facts, Folder, Member};
use super::founding;
use super::history::{History, Positions, Reach, Run, runs};

/// The address of a node that has never been in a cluster with others.
pub(super) const LOCALHOST: &str = "127.0.0.1";

/// The advice for a machine that was set up anew, beside nodes that still have the cluster.
pub(super) const LET_IT_JOIN: &str = "Take a new machine's label `microk8s` away, recover the others, and let it join with \
    microk8s-ha.toml. Or give all of them the backup, with `--var source=backup`. Nothing was stopped";

/// Reads the facts of the step's hosts. Unless `backup` is empty, that folder takes the place of their data.
pub(super) fn read_all(machines: &[Machine], path: &str, backup: &str) -> Result<Vec<Facts>> {
    let read = |machine| {
        let mut facts = Facts::read(machine, path)?;
        if !backup.is_empty() && !facts.is_worker {
            facts.folder = Folder { yaml: facts.folder.yaml, ..Facts::read(machine, backup)?.folder };
        }
        Ok(facts)
    };
    let mut all: Vec<Facts> = machines.iter().map(read).collect::<Result<_>>()?;
    if let [only] = &mut Vec::from_iter(all.iter_mut().filter(|it| !it.is_worker))[..] {
        founding::replace_if_lost(&mut only.folder);
    }
    Ok(all)
}

/// A control-plane node, with what its files give.
#[derive(Debug)]
pub(super) struct Node<'a> {
    pub(super) facts: &'a Facts,
    pub(super) runs: Vec<Run<'a>>,
    /// The most that can be recovered from its folder.
    pub(super) data: History<'a>,
    /// The part of its folder that dqlite can load, which is what it has while it runs.
    pub(super) loadable: History<'a>,
    pub(super) problems: Vec<String>,
}

impl<'a> Node<'a> {
    pub(super) fn new(facts: &'a Facts, elsewhere: &Positions<'_>) -> Self {
        let runs = runs(&facts.folder, elsewhere);
        let data = History::best(&facts.folder, &runs, Reach::Everything);
        let loadable = History::best(&facts.folder, &runs, Reach::Loadable);
        let mut node = Self { facts, runs, data, loadable, problems: Vec::new() };
        node.problems = [node.problems_of_log(), node.problems_of_other_files()].concat();
        node
    }

    pub(super) fn name(&self) -> &'a str {
        &self.facts.node
    }

    pub(super) fn has_ip(&self, ip: &str) -> bool {
        ip != LOCALHOST && self.facts.addresses.iter().flatten().any(|own| own == ip)
    }

    fn problems_of_log(&self) -> Vec<String> {
        let folder = &self.facts.folder;
        let mut problems =
            Vec::from_iter(founding::founder(folder).map(|_| "the first entry of its log is lost".to_owned()));
        for snapshot in &folder.snapshots {
            if snapshot.holds.is_none() {
                problems.push(format!("{} is damaged", snapshot.name));
            } else if snapshot.members.is_none() {
                problems.push(format!("{}.meta is missing or damaged", snapshot.name));
            }
        }
        let used = self.loadable.segments();
        for segment in folder.segments.iter().filter(|one| one.set_aside_at().is_none()) {
            let run = self.runs.iter().find(|run| run.segment.name == segment.name);
            // A write may be under way.
            let is_written = self.facts.is_in_use && segment.counter().is_some() && segment.runs.len() == 1;
            if !segment.is_whole() && !is_written {
                problems.push(format!("{} is damaged", segment.name));
            } else if segment.len() > 0 && !used.contains(segment.name.as_str()) {
                match run {
                    None => problems.push(format!("{} is left over from other data", segment.name)),
                    Some(run) if run.first > self.loadable.end() => {
                        problems.push(format!("{} doesn't follow on entry {}", segment.name, self.loadable.end()));
                    }
                    Some(_) => {}
                }
            }
        }
        if self.data.segments().iter().any(|name| name.starts_with("corrupt-")) {
            problems.push("dqlite has set entries aside, in the files corrupt-*".to_owned());
        }
        problems
    }

    fn problems_of_other_files(&self) -> Vec<String> {
        let folder = &self.facts.folder;
        let mut damaged: Vec<&str> = folder.votes().filter(|(_, vote)| vote.is_none()).map(|(name, _)| name).collect();
        let checks = [
            ("info.yaml", folder.identity().is_some()),
            ("cluster.yaml", folder.yaml_values("cluster.yaml", "Address").next().is_some()),
            ("cluster.crt", folder.certificate.is_some()),
            ("cluster.key", folder.has_key),
        ];
        damaged.extend(checks.iter().filter(|(_, is_whole)| !is_whole).map(|(name, _)| name));
        let mut problems: Vec<String> = damaged.iter().map(|name| format!("{name} is missing or damaged")).collect();
        let versions: Vec<u64> = folder.votes().filter_map(|(_, vote)| Some(vote?.0)).collect();
        if matches!(versions[..], [first, second] if first == second) {
            problems.push("metadata1 and metadata2 have the same version".to_owned());
        }
        if let Some((_, address)) = folder.identity().filter(|(_, address)| !self.can_listen_on(address)) {
            problems.push(format!("info.yaml has the address {address}, which the machine doesn't have"));
        }
        problems
    }

    pub(super) fn can_listen_on(&self, address: &str) -> bool {
        let ip = super::facts::ip_of(address);
        let may_be_own = ip.parse::<std::net::IpAddr>().ok().is_none_or(|ip| ip.is_loopback());
        may_be_own || self.facts.addresses.is_none() || self.has_ip(ip)
    }

    /// Returns the members that dqlite goes by with this history of the node.
    pub(super) fn members_in(&self, history: &History<'a>) -> &'a [Member] {
        history.memberships(&self.facts.folder).next().map_or(&[], |(members, _)| members)
    }

    /// Returns its members, and those that `.reconfigure` has taken out, since they may still have data.
    pub(super) fn known_members(&self) -> Vec<Member> {
        let mut known = self.members_in(&self.data).to_vec();
        let agreed = self.data.memberships(&self.facts.folder).find(|(_, is_forced)| !is_forced);
        for member in agreed.map_or(&[][..], |(members, _)| members) {
            if !known.iter().any(|other| other.id == member.id || other.address == member.address) {
                known.push(member.clone());
            }
        }
        known
    }
}

/// The control-plane nodes of one cluster.
#[derive(Debug)]
pub(super) struct Survey<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    workers: Vec<&'a str>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(all: &'a [Facts]) -> Result<Self> {
        let (workers, members): (Vec<&Facts>, Vec<&Facts>) = all.iter().partition(|facts| facts.is_worker);
        ensure!(!members.is_empty(), "all of these nodes are workers: name the nodes of the control plane");
        require_one_cluster(&members)?;
        let alone: Vec<Node<'a>> = members.iter().map(|facts| Node::new(facts, &Positions::new())).collect();
        let with_the_others = |facts: &&'a Facts| {
            let mut elsewhere = Positions::new();
            let others = alone.iter().filter(|other| other.name() != facts.node);
            // A missing segment makes numbers too low, so the highest one counts.
            for (index, entry, _) in others.flat_map(|other| other.data.writes()) {
                let known = elsewhere.entry(&entry.mark).or_default();
                *known = index.max(*known);
            }
            Node::new(facts, &elsewhere)
        };
        let nodes = members.iter().map(with_the_others).collect();
        Ok(Self { nodes, workers: workers.iter().map(|facts| facts.node.as_str()).collect() })
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node<'a>> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    /// Returns the node whose history goes on from those of all others. Refuses if there is none.
    pub(super) fn newest(&self) -> Result<&Node<'a>> {
        let longest = self.longest()?;
        self.refuse_diverged(longest, &longest.data, &self.nodes)?;
        Ok(longest)
    }

    /// Refuses if another node has gone a different way than this history of `node`. Only a person can choose between them.
    pub(super) fn refuse_diverged<'n>(
        &self,
        node: &Node<'a>,
        history: &History<'a>,
        others: impl IntoIterator<Item = &'n Node<'a>>,
    ) -> Result<()>
    where
        'a: 'n,
    {
        let name = node.name();
        let difference = |other: &Node<'a>| {
            let (its_name, own, its) =
                (other.name(), history.writes_beyond(&other.data), other.data.writes_beyond(history));
            if self.has_run_without(node, other) {
                return Some(format!("{name} has run without {its_name}, whose data can't be compared with its own"));
            }
            (own > 0 && its > 0).then(|| format!("{its} writes are only on {its_name}, and {own} only on {name}"))
        };
        let differences = Vec::from_iter(others.into_iter().filter_map(difference));
        if !differences.is_empty() {
            conflict!(
                "the nodes have different histories, and the longest needn't be the right one:\n{}\n{}\nChoose the node \
                 whose data all get, with `--var source=NODE`. Nothing was stopped",
                differences.join("\n"),
                self.describe(None).join("\n")
            );
        }
        Ok(())
    }

    /// True if a node has gone on without another one, for so long that their logs have no entry to compare.
    pub(super) fn has_run_without(&self, node: &Node<'a>, other: &Node<'a>) -> bool {
        let members = self.with_hosts(node.members_in(&node.data));
        let is_member = other.name() == node.name() || members.iter().any(|member| member.host == other.name());
        !is_member && (1..node.data.first()).contains(&other.data.end())
    }

    /// Returns the node with the most writes. Terms only break ties, because a stale node gets a higher one by starting alone.
    pub(super) fn longest(&self) -> Result<&Node<'a>> {
        let rank = |node: &Node<'a>, other: &Node<'a>| {
            (node.data.writes_beyond(&other.data), node.data.term, Reverse(node.problems.len()), node.facts.is_in_use)
        };
        let with_data = self.nodes.iter().filter(|node| node.data.end() > 0);
        match with_data.reduce(|best, node| if rank(node, best) > rank(best, node) { node } else { best }) {
            Some(newest) => Ok(newest),
            None => {
                fail!(
                    "no node has data that dqlite could load: restore a backup, with `cluster_repository`\n{}",
                    self.describe(None).join("\n")
                )
            }
        }
    }

    /// Returns the members with the names of their hosts, which are found by their addresses, or else by their numbers.
    /// A single node is its only member.
    pub(super) fn with_hosts(&self, members: &[Member]) -> Vec<Member> {
        let mut members = members.to_vec();
        let by_address = |node: &Node<'a>, member: &Member| node.has_ip(member.ip());
        let by_number =
            |node: &Node<'a>, member: &Member| node.facts.folder.identity().is_some_and(|(id, _)| id == member.id);
        let is_alone = self.nodes.len() == 1 && members.len() == 1;
        let as_only_one = |_: &Node<'a>, _: &Member| is_alone;
        for is_same in [&by_address as &dyn Fn(&Node<'a>, &Member) -> bool, &by_number, &as_only_one] {
            for node in &self.nodes {
                let is_found = members.iter().any(|member| member.host == node.name());
                let free = members.iter_mut().find(|member| member.host.is_empty() && is_same(node, member));
                if let Some(member) = free.filter(|_| !is_found) {
                    node.name().clone_into(&mut member.host);
                }
            }
        }
        members
    }

    /// Returns the state of each node, for people.
    pub(super) fn describe(&self, newest: Option<&History<'a>>) -> Vec<String> {
        let mut lines = Vec::new();
        for node in &self.nodes {
            let (name, data) = (node.name(), &node.data);
            let rank = match newest.map(|newest| (newest.writes_beyond(data), data.writes_beyond(newest))) {
                Some((1.., 0)) => ", which is older",
                Some((1.., _)) => ", with a different history",
                _ => "",
            };
            let written = data.written_at().map(|time| format!(", written {time}")).unwrap_or_default();
            lines.push(match data.end() {
                0 => format!("{name}: no data that dqlite could load"),
                end => format!("{name}: whole up to entry {end}{written}{rank}"),
            });
            let shown = node.problems.iter().take(6).map(|problem| format!("  {problem}"));
            lines.extend(
                shown.chain((node.problems.len() > 6).then(|| format!("  and {} more", node.problems.len() - 6))),
            );
        }
        lines.extend(self.workers.iter().map(|name| format!("{name}: a worker, which is left out")));
        lines
    }
}

fn require_one_cluster(nodes: &[&Facts]) -> Result<()> {
    let mut clusters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for facts in nodes {
        if let Some(certificate) = &facts.folder.certificate {
            clusters.entry(certificate).or_default().push(&facts.node);
        }
    }
    let mut groups: Vec<String> = clusters.values().map(|names| names.join(", ")).collect();
    groups.sort();
    ensure!(
        groups.len() <= 1,
        "these nodes are of different clusters, since their cluster.crt differs: {}. Name only the nodes of one cluster.\n{LET_IT_JOIN}",
        groups.join(" against ")
    );
    Ok(())
}
