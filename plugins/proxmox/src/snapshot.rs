//! `snapshot`: gives each guest of a machine a recent snapshot, and removes those that are no longer needed.

use runbook_sdk::prelude::*;

use crate::api::{HOST, Node, flag, get, pvesh};
use crate::config::Config;
use crate::guest::Guest;

const SNAPSHOT: &str = include_str!("../scripts/snapshot.sh");
/// The beginning of the names of the snapshots that this action takes and removes.
const PREFIX: &str = "runbook-";
/// The age in seconds up to which a snapshot counts as a new one.
const RECENT: u64 = 3600;
const DAY: u64 = 86_400;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the new snapshots. It begins with `runbook-`; snapshots with other names are never removed.
    #[input(pattern = "^runbook-[A-Za-z0-9_-]{1,32}$")]
    name: String,
    /// Takes no snapshots, and removes all of this action's.
    #[input(default = false)]
    remove: bool,
    /// Numbers of the guests. By default, all.
    #[input(default)]
    only: Vec<u32>,
    /// After how many days a snapshot is removed, once its guest has a new one.
    #[input(default = 7)]
    days: u32,
    /// How full a storage may be, in percent. If it's fuller, its guests get no snapshot.
    #[input(default = 85)]
    full: u32,
}

/// The outputs of the step.
#[derive(Debug, Default, Output)]
pub(crate) struct Covered {
    /// The numbers of the guests that it has looked at, without templates.
    guests: Vec<u32>,
    /// A sentence for each guest that can't have a snapshot.
    refused: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Snapshot {
    name: String,
    #[serde(default)]
    snaptime: u64,
    /// Proxmox sets this while it takes or removes the snapshot.
    snapstate: Option<String>,
}

#[derive(Deserialize)]
struct Feature {
    #[serde(rename = "hasFeature", default, deserialize_with = "flag")]
    is_supported: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Covered> {
    let machine = Machine::target("host")?;
    let node = Node::read(&machine)?;
    node.require_quorum()?;
    let now = machine.cmd(["date", "+%s"]).reads([HOST]).observe()?.ok()?.text();
    let now = now.parse().ok().context("`date +%s` gives no number")?;
    let round = Round { machine: &machine, node: &node, wanted: &wanted, now };
    let (mut covered, mut failures) = (Covered::default(), Vec::new());
    let own = node.guests.iter().filter(|listed| listed.node == node.name);
    for listed in own.filter(|listed| wanted.only.is_empty() || wanted.only.contains(&listed.vmid)) {
        match round.cover(listed.guest(), &mut covered) {
            Err(error) if error.kind() == Kind::Failed => failures.push(error.message().to_owned()),
            other => other?,
        }
    }
    ensure!(failures.is_empty(), "{}", [failures.as_slice(), &covered.refused].concat().join("\n"));
    if !covered.refused.is_empty() {
        warn!("{}", covered.refused.join("\n"));
    }
    Ok(covered)
}

/// One pass over the guests of a machine.
struct Round<'a> {
    machine: &'a Machine,
    node: &'a Node,
    wanted: &'a Wanted,
    /// The machine's time, in seconds since 1970.
    now: u64,
}

impl Round<'_> {
    fn cover(&self, guest: Guest, covered: &mut Covered) -> Result<()> {
        let config = guest.config(self.machine)?;
        if config.is_on("template") {
            return Ok(());
        }
        covered.guests.push(guest.number);
        let (label, wanted) = (config.label(guest.number), self.wanted);
        let ours = self.snapshots(guest)?;
        if !wanted.remove && !ours.iter().any(|snapshot| self.is_recent(snapshot)) {
            if let Some(obstacle) = self.obstacle(guest, &config)? {
                covered.refused.push(format!("{label} gets no snapshot: {obstacle}"));
                return Ok(());
            }
            self.take(guest, &label)?;
        }
        let is_old =
            |snapshot: &Snapshot| self.age(snapshot) >= u64::from(wanted.days) * DAY && !self.is_recent(snapshot);
        for Snapshot { name, .. } in ours.iter().filter(|snapshot| wanted.remove || is_old(snapshot)) {
            let change = guest
                .cmd(self.machine, "delsnapshot")
                .arg(name)
                .change(format!("remove the snapshot {name} of {label}"));
            change
                .done_when(self.is(guest, name, "gone"))
                .harmless()
                .alters(guest.facet(&format!("snapshot:{name}")))
                .run()?;
        }
        Ok(())
    }

    /// Lists the snapshots of a guest that this action has taken.
    fn snapshots(&self, guest: Guest) -> Result<Vec<Snapshot>> {
        let list = pvesh(self.machine, &guest.path("snapshot")).reads(guest.facet("snapshot"));
        let mut snapshots: Vec<Snapshot> = list.observe()?.ok()?.json()?;
        snapshots.retain(|snapshot| snapshot.name.starts_with(PREFIX));
        snapshots.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(snapshots)
    }

    fn age(&self, snapshot: &Snapshot) -> u64 {
        self.now.saturating_sub(snapshot.snaptime)
    }

    fn is_recent(&self, snapshot: &Snapshot) -> bool {
        let is_new = snapshot.name == self.wanted.name || self.now.abs_diff(snapshot.snaptime) < RECENT;
        is_new && snapshot.snapstate.is_none()
    }

    /// Says why a guest can't have a snapshot now.
    fn obstacle(&self, guest: Guest, config: &Config) -> Result<Option<String>> {
        if let Some(lock) = config.get("lock") {
            return Ok(Some(format!("it's locked ({lock})")));
        }
        let full = self.wanted.full;
        for name in config.volumes().iter().filter_map(|volume| volume.storage()) {
            match self.node.storage(name).and_then(|storage| storage.used_fraction) {
                None => return Ok(Some(format!("{name} doesn't say how full it is"))),
                Some(used) if used > f64::from(full) / 100.0 => {
                    return Ok(Some(format!("{name} is more than {full} % full. Make room there first")));
                }
                Some(_) => {}
            }
        }
        let feature: Feature = get(self.machine, &guest.path("feature"), &["--feature", "snapshot"])?;
        let advice = format!("Make a backup instead: `vzdump {}`", guest.number);
        Ok((!feature.is_supported).then(|| format!("one of its disks or mount points can't have any. {advice}")))
    }

    /// Takes a snapshot, and checks that Proxmox lists it as complete.
    fn take(&self, guest: Guest, label: &str) -> Result<()> {
        let name = &self.wanted.name;
        let take = guest.cmd(self.machine, "snapshot").args([name, "--description", "before maintenance"]);
        let change = take.timeout(Period::minutes(30)).change(format!("take the snapshot {name} of {label}"));
        let change = change.done_when(self.is(guest, name, "there")).harmless();
        if change.alters(guest.facet(&format!("snapshot:{name}"))).run()? != Outcome::Planned {
            let is_complete = self.snapshots(guest)?.iter().any(|snapshot| self.is_recent(snapshot));
            ensure!(is_complete, "{label} has no complete snapshot {name}: see its tasks in Proxmox");
        }
        Ok(())
    }

    /// Returns the command that succeeds if a snapshot is "there", or "gone".
    fn is(&self, guest: Guest, name: &str, state: &str) -> Cmd<'_> {
        let argv = ["sh", "-c", SNAPSHOT, "snapshot", &guest.path("snapshot"), name, state];
        self.machine.cmd(argv).privileged().reads(guest.facet(&format!("snapshot:{name}")))
    }
}
