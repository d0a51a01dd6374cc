//! Opens a datastore with `objects.py`, and judges what is in it.

use std::collections::BTreeMap;

use runbook_backup_core::measure::{Measure, Origin};
use runbook_sdk::prelude::*;

use crate::node::Distribution;

const PYTHON: &str = include_str!("../../microk8s/scripts/python.sh");
const DQLITE: &str = include_str!("../../microk8s/scripts/dqlite_files.py");
const OBJECTS: &str = include_str!("../scripts/objects.py");

/// The kinds of objects that come and go by themselves.
const PASSING: [&str; 4] = ["events", "leases", "masterleases", "pods"];

/// The content of a datastore, and of the folder that it's in.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Objects {
    kinds: BTreeMap<String, u64>,
    pub(crate) revision: u64,
    /// The index of the last write in dqlite's log, or 0.
    pub(crate) entry: u64,
    pub(crate) has_alarm: bool,
    /// The UID of the namespace kube-system. It's empty if that is encrypted, and `None` if there is no such namespace.
    pub(crate) cluster: Option<String>,
    fits_token: Option<bool>,
    /// The revision that dqlite's leader had before the copy.
    leader: u64,
    is_spare: bool,
    files: Vec<String>,
}

impl Objects {
    pub(crate) fn read(machine: &Machine, folder: &str) -> Result<Self> {
        let open = machine.cmd(["sh", "-c", PYTHON, "objects", DQLITE, OBJECTS, folder]).privileged();
        let output = open.reads([format!("path:{folder}")]).timeout(Period::minutes(30)).observe()?;
        ensure!(output.success(), "{}", output.stderr_text().lines().last().unwrap_or("the datastore doesn't open"));
        output.json()
    }

    pub(crate) fn measure(&self) -> Measure {
        let lasting = self.kinds.iter().filter(|(kind, _)| !PASSING.contains(&kind.as_str()));
        Measure {
            tables: lasting.map(|(kind, count)| (kind.clone(), *count)).collect(),
            origin: Origin { cluster: self.cluster.clone().unwrap_or_default(), ..Origin::default() },
            ..Measure::default()
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.measure().tables.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    pub(crate) fn has_file(&self, name: &str) -> bool {
        self.files.iter().any(|file| file.ends_with(name))
    }

    pub(crate) fn check_keys(&self, distribution: Distribution) -> Result<()> {
        match distribution.keys().iter().find(|key| !self.has_file(key)) {
            Some(key) => fail!("the datastore is useless without {key}, which is missing or empty"),
            None => Ok(()),
        }
    }

    /// Fails unless a recovery could start from this copy. Returns false for a spare member, which only has its keys.
    pub(crate) fn check(&self, distribution: Distribution) -> Result<bool> {
        self.check_keys(distribution)?;
        if self.revision < self.leader {
            let (own, leader) = (self.revision, self.leader);
            ensure!(self.is_spare, "this node is at revision {own}, and its cluster at {leader}: it no longer follows");
            return Ok(false);
        }
        ensure!(self.cluster.is_some(), "the datastore is empty: it has no namespace kube-system");
        ensure!(self.fits_token != Some(false), "the datastore has no certificates for the server's token");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(change: impl FnOnce(&mut Objects)) -> Result<bool> {
        let files = vec!["token".to_owned()];
        let mut objects = Objects { revision: 9, cluster: Some(String::new()), files, ..Objects::default() };
        change(&mut objects);
        objects.check(Distribution::K3s)
    }

    #[test]
    fn a_copy_needs_its_keys_a_cluster_and_the_newest_objects() {
        assert_eq!(check(|_| {}), Ok(true));
        assert_eq!(check(|it| (it.leader, it.is_spare) = (10, true)), Ok(false));
        let refusal = |change: fn(&mut Objects)| check(change).unwrap_err().message().to_owned();
        assert!(refusal(|it| it.leader = 10).contains("no longer follows"));
        assert!(refusal(|it| it.files.clear()).contains("without token"));
        assert!(refusal(|it| it.cluster = None).contains("is empty"));
        assert!(refusal(|it| it.fits_token = Some(false)).contains("no certificates"));
    }
}
