//! The facts about a machine that is to get Ceph.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use runbook_sdk::prelude::*;

const HOST: &str = include_str!("../scripts/host.sh");

/// The most seconds by which two clocks may differ.
const CLOCK_TOLERANCE: i64 = 5;

/// Returns the run's time, in seconds since 1970.
pub(crate) fn now() -> i64 {
    run::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

/// The lines of `host.sh`: a key and a value.
#[derive(Debug)]
pub(crate) struct HostFacts {
    pub(crate) name: String,
    text: String,
    /// The least and the most seconds by which its clock is ahead of the run's. They differ by the time that the answer took.
    lead: (i64, i64),
}

impl HostFacts {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let asked = now();
        let text = machine.cmd(["sh", "-c", HOST, "host"]).privileged().observe()?.ok()?.text();
        let facts = Self { name: machine.name(), text, lead: (0, 0) };
        let time: u32 = facts.get("time").parse().ok().context(format!("{} didn't tell its time", facts.name))?;
        Ok(Self { lead: (i64::from(time) - now(), i64::from(time) - asked), ..facts })
    }

    fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.text.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '))
    }

    pub(crate) fn get<'a>(&'a self, key: &'a str) -> &'a str {
        self.all(key).next().unwrap_or_default()
    }

    /// Returns one name in /dev/disk/by-id for each device. The first one in the alphabet usually has the model in it.
    pub(crate) fn disk_ids(&self) -> BTreeMap<&str, &str> {
        let mut ids = BTreeMap::new();
        for (device, id) in self.all("link").filter_map(|link| link.split_once(' ')) {
            ids.entry(device).or_insert(id);
        }
        ids
    }

    pub(crate) fn require_rbd(&self) -> Result<()> {
        ensure!(self.get("module") == "rbd", "the kernel of {} lacks the module rbd, which volumes need", self.name);
        Ok(())
    }

    /// Refuses a machine that has the keys of an earlier Ceph. The volume driver also has logs there for an external one.
    pub(crate) fn require_no_earlier_ceph(&self) -> Result<()> {
        ensure!(
            self.all("rook").all(|entry| entry.ends_with(".csi.ceph.com")),
            "{}: /var/lib/rook is of an earlier Ceph cluster: bring that back, or remove the folder if its data aren't needed",
            self.name
        );
        Ok(())
    }
}

/// Refuses clocks that differ, since Ceph's monitors need them to agree.
pub(crate) fn require_same_time(hosts: &[HostFacts]) -> Result<()> {
    let (ahead, behind) = (hosts.iter().max_by_key(|one| one.lead.0), hosts.iter().min_by_key(|one| one.lead.1));
    let Some((ahead, behind)) = ahead.zip(behind) else { return Ok(()) };
    let apart = ahead.lead.0 - behind.lead.1;
    ensure!(
        apart <= CLOCK_TOLERANCE,
        "the clock of {} is {apart} s ahead of that of {}: `timedatectl set-ntp true` on all machines",
        ahead.name,
        behind.name
    );
    Ok(())
}
