//! `keep`: saves the data of every node, checks them, and chooses those from which etcd starts again.

use runbook_bolt::Judgement;
use runbook_sdk::prelude::*;

use crate::backup::{self, Backup};
use crate::config::Outline;
use crate::survey::{State, Survey};
use crate::talosctl::Talosctl;

/// The value of `source` that stands for the user's snapshot.
const SNAPSHOT: &str = "snapshot";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of all control-plane nodes that aren't gone for good.
    #[input(min_items = 1, item_pattern = "^[^\\s,]+$")]
    nodes: Vec<String>,
    /// Beginning of the paths of the copies, to which "-ADDRESS.db" is added. Use another one for each run.
    #[input(pattern = "^/")]
    prefix: TargetPath,
    /// A snapshot, or a copy of etcd's own file. It's used if no node has intact data that are as new.
    #[input(pattern = "^(/.*)?$")]
    snapshot: Option<String>,
    /// The data to use even if others are newer: the address of a node, or "snapshot".
    source: Option<String>,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
}

/// A node whose data were saved.
#[derive(Debug, Clone, Input, Output)]
pub(crate) struct SavedNode {
    /// Its address.
    pub(crate) address: String,
    /// Its last Raft entry at that time, or 0 if etcd didn't say.
    pub(crate) index: u64,
}

/// The data from which a cluster is recovered.
#[derive(Debug, Clone, Default, Input, Output)]
pub(crate) struct Plan {
    /// The checked copy from which etcd starts. It's empty if the cluster works.
    pub(crate) file: String,
    /// Its SHA-256.
    pub(crate) sha256: String,
    /// The revision of its newest key.
    pub(crate) revision: u64,
    /// True for a snapshot, and false for a copy of etcd's own file.
    pub(crate) has_checksum: bool,
    /// The nodes whose data were saved, the oldest data first.
    pub(crate) saved: Vec<SavedNode>,
}

/// The outputs of the step.
#[derive(Default, Output)]
pub(crate) struct Kept {
    /// The input of `talos/wipe` and `talos/bootstrap`.
    plan: Plan,
    /// A text for people: what each node has, what is wiped, and what is lost.
    summary: String,
}

/// Data from which etcd might start.
#[derive(Debug)]
struct Candidate {
    /// The address of a node, or [`SNAPSHOT`].
    origin: String,
    path: String,
    content: Judgement<Backup>,
}

impl Candidate {
    fn revision(&self) -> Option<u64> {
        self.content.as_ref().ok().map(|backup| backup.revision)
    }

    fn name(&self) -> String {
        if self.origin == SNAPSHOT { "the snapshot".to_owned() } else { format!("the copy of {}", self.origin) }
    }

    fn describe(&self) -> String {
        match &self.content {
            Ok(backup) => format!("{} has revision {} ({})", self.name(), backup.revision, self.path),
            Err(fault) => format!("{} {fault} ({})", self.name(), self.path),
        }
    }
}

pub(crate) fn converge(Wanted { nodes, prefix, snapshot, source, talosconfig }: Wanted) -> Result<Kept> {
    let talosctl = Talosctl::new(talosconfig)?;
    let (snapshot, source) = (snapshot.filter(|path| !path.is_empty()), source.filter(|name| !name.is_empty()));
    let survey = Survey::take(&talosctl, &nodes)?;
    match survey.state() {
        State::Well => {
            if let Some(path) = snapshot {
                warn!("{path} isn't used, since etcd has a leader, and all its members are healthy");
            }
            return Ok(Kept::default());
        }
        State::Degraded => conflict!(
            "etcd has a leader, so nothing is wiped, but not all of its members are healthy:\n{}\nRepair these nodes, or \
             take them out with `retire` of talos-ladder",
            survey.describe()
        ),
        State::Lost | State::Empty => require_recoverable(&talosctl, &survey)?,
    }

    let machine = &talosctl.machine;
    let mut named = None;
    if let Some(path) = snapshot {
        let content = backup::check(machine, &path)?;
        let candidate = Candidate { origin: SNAPSHOT.to_owned(), path, content };
        ensure!(candidate.content.is_ok(), "{}", candidate.describe());
        named = Some(candidate);
    }
    let path_of = |origin: &str| format!("{prefix}-{origin}.db");
    let mut saved = Vec::new();
    for node in survey.nodes.iter().filter(|node| node.has_data) {
        let address = node.address.clone();
        // A copy from an earlier attempt stays, and so does the index that belongs to it.
        let index = run::baseline(&format!("index of {address}"), &node.index)?;
        backup::rescue(&talosctl, &address, &path_of(&address)).context(format!(
            "{address} isn't wiped without a copy of its data. If they can't be read, switch it off and leave it out"
        ))?;
        saved.push(SavedNode { address, index });
    }
    let mut candidates = Vec::new();
    for node in &saved {
        let path = path_of(&node.address);
        candidates.push(Candidate { origin: node.address.clone(), content: backup::check(machine, &path)?, path });
    }
    candidates.extend(named);
    // If the wipe is interrupted, the nodes that still have data should be those with the newest.
    saved.sort_by_key(|node| candidates.iter().find(|it| it.origin == node.address).and_then(Candidate::revision));

    let (chosen, content) = choose(&candidates, source.as_deref())?;
    let file = path_of(&chosen.origin);
    if chosen.origin == SNAPSHOT {
        backup::copy(machine, &chosen.path, &file)?;
        backup::require_unchanged(machine, &file, &content.sha256)?;
    }
    let Backup { sha256, revision, has_checksum, .. } = content.clone();
    let losses = losses(&candidates, chosen, content);
    losses.iter().for_each(|line| warn!("{line}"));
    let mut lines: Vec<String> = candidates.iter().map(Candidate::describe).collect();
    lines.push(format!("etcd starts again from {}.", chosen.name()));
    lines.extend(losses);
    lines.extend(describe_wipe(&survey));
    Ok(Kept { plan: Plan { file, sha256, revision, has_checksum, saved }, summary: lines.join("\n") })
}

fn require_recoverable(talosctl: &Talosctl, survey: &Survey) -> Result<()> {
    survey.require_a_verdict()?;
    survey.require_all_answers()?;
    for node in &survey.nodes {
        if Outline::read(talosctl, "config", &node.address)?.value("spec.machine.type") == Some("init") {
            conflict!(
                "{} has the machine type `init`, so it would start an empty cluster after the wipe. Change that to \
                 `controlplane`: `talosctl edit machineconfig`",
                node.address
            );
        }
    }
    Ok(())
}

/// Returns the data that `source` names, or else the newest intact ones. Of equally new ones, the first are taken.
fn choose<'a>(candidates: &'a [Candidate], source: Option<&str>) -> Result<(&'a Candidate, &'a Backup)> {
    let allowed = candidates.iter().filter(|candidate| source.is_none_or(|source| source == candidate.origin));
    let intact = allowed.filter_map(|candidate| Some((candidate, candidate.content.as_ref().ok()?)));
    if let Some(chosen) = intact.rev().max_by_key(|(_, content)| content.revision) {
        return Ok(chosen);
    }
    let found = candidates.iter().fold(String::new(), |text, candidate| text + "\n" + &candidate.describe());
    let advice = "name a snapshot with `--var snapshot=/path/of/etcd.db`";
    match source {
        Some(source) => invalid!("`source` is {source}, but there are no intact data of that name{found}"),
        None if candidates.is_empty() => fail!(
            "no node has any etcd data: {advice}, such as a copy that an earlier run has saved. For a new cluster, use \
             `talosctl bootstrap` instead"
        ),
        None => fail!("no node has intact etcd data, and nothing was wiped: {advice}{found}"),
    }
}

/// Names what the recovered cluster won't have, and why a snapshot isn't used.
fn losses(candidates: &[Candidate], chosen: &Candidate, content: &Backup) -> Vec<String> {
    let mut lines = Vec::new();
    for other in candidates.iter().filter(|other| other.origin != chosen.origin) {
        match other.revision() {
            None => lines.push(format!("Changes that only {} had are lost, since its data are damaged.", other.origin)),
            Some(revision) if revision > content.revision => lines.push(format!(
                "The changes from revision {} to {revision} are left out. They stay in {}.",
                content.revision + 1,
                other.path
            )),
            Some(_) if other.origin == SNAPSHOT => lines.push(format!(
                "The snapshot isn't used, since it's no newer than {}. `--var source=snapshot` uses it anyway.",
                chosen.name()
            )),
            Some(_) => {}
        }
    }
    if chosen.origin == SNAPSHOT {
        lines.push("The cluster won't have the changes that were made after the snapshot.".to_owned());
    }
    lines.extend(content.alarms.iter().map(|alarm| {
        format!("These data have the alarm {alarm}, so etcd refuses writes until `talosctl etcd alarm disarm`.")
    }));
    lines
}

fn describe_wipe(survey: &Survey) -> Option<String> {
    let wiped = survey.nodes.iter().filter(|node| !node.is_waiting_to_join());
    let wiped: Vec<&str> = wiped.map(|node| node.address.as_str()).collect();
    (!wiped.is_empty()).then(|| {
        format!(
            "/var on {} is wiped, including the local volumes of pods there. To start again, a wiped node needs a time \
             server, and the registries of its images.",
            wiped.join(" and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the choice among data with these revisions, and the losses. 0 stands for damaged data.
    fn choice(revisions: &[(&str, u64)], source: Option<&str>) -> Result<(String, String)> {
        let candidate = |&(origin, revision): &(&str, u64)| Candidate {
            origin: origin.to_owned(),
            path: format!("/{origin}.db"),
            content: if revision > 0 { Ok(Backup { revision, ..Backup::default() }) } else { Err("is bad".to_owned()) },
        };
        let candidates: Vec<Candidate> = revisions.iter().map(candidate).collect();
        let (chosen, content) = choose(&candidates, source)?;
        Ok((chosen.origin.clone(), losses(&candidates, chosen, content).join("\n")))
    }

    #[test]
    fn the_newest_intact_data_are_chosen() {
        assert_eq!(choice(&[("a", 5), ("b", 9), ("c", 9)], None), Ok(("b".to_owned(), String::new())));
        let (origin, losses) = choice(&[("a", 0), ("b", 3), (SNAPSHOT, 7)], None).unwrap();
        assert_eq!(origin, SNAPSHOT);
        assert!(losses.contains("only a had are lost") && losses.contains("after the snapshot"), "{losses}");
        assert!(choice(&[("a", 0)], None).unwrap_err().message().contains("the copy of a is bad"));
        assert!(choice(&[], None).unwrap_err().message().contains("no node has any etcd data"));
    }

    #[test]
    fn an_older_snapshot_is_used_on_request_and_never_ignored_silently() {
        let all = [("a", 9), (SNAPSHOT, 7)];
        let (origin, losses) = choice(&all, None).unwrap();
        assert!(origin == "a" && losses.contains("source=snapshot"), "{origin}: {losses}");
        let (origin, losses) = choice(&all, Some(SNAPSHOT)).unwrap();
        assert!(origin == SNAPSHOT && losses.contains("revision 8 to 9 are left out"), "{origin}: {losses}");
        assert!(choice(&all, Some("b")).is_err());
        assert!(choice(&[("a", 9), ("b", 0)], Some("b")).is_err());
    }
}
