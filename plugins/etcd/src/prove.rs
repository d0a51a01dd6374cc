//! `prove`: reads a key through each member of a restored cluster.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::cluster::{Etcd, Range};
use crate::facts::{Facts, inspect};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The token of the restore.
    token: String,
    /// The output `revision` of `etcd/check-restore`.
    revision: u64,
    /// Its output `folders`.
    folders: BTreeMap<String, String>,
    /// Its output `endpoints`. A host that isn't there is asked on its own port 2379.
    #[input(default)]
    endpoints: BTreeMap<String, String>,
    /// How long the members may take to answer.
    #[input(default = "5m")]
    timeout: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (mut clusters, mut members) = (BTreeSet::new(), BTreeSet::new());
    for machine in &Machine::targets("members") {
        let name = machine.name();
        let etcd = Etcd { machine, endpoint: wanted.endpoints.get(&name).map(String::as_str) };
        let Range { header, count } =
            wait_until(&format!("etcd on {name}"), wanted.timeout, Period::seconds(2), || {
                Ok(etcd.range("", "l")?.map_or_else(Probe::NotYet, Probe::Ready))
            })?;
        let path = wanted.folders.get(&name).context(format!("`folders` lacks {name}"))?;
        let folder = Facts(inspect(machine, "folder", &[path]).reads(["etcd"]).observe()?.ok()?.text());
        let token = folder.get("restored").and_then(|mark| mark.split(' ').next());
        ensure!(
            token == Some(&wanted.token) && folder.has("user"),
            "etcd on {name} answers, but not with the restored data in {path}: check its --data-dir"
        );
        ensure!(count > 0 && header.revision >= wanted.revision, "etcd on {name} lacks the keys of the snapshot");
        ensure!(members.insert(header.member_id), "another member has answered for {name}");
        clusters.insert(header.cluster_id);
        if let Some(alarm) = etcd.alarms()?.first() {
            fail!(
                "etcd has the snapshot's keys, but refuses all writes: {alarm}. For NOSPACE, run `etcdctl compact {}`, \
                 `etcdctl defrag --cluster` and `etcdctl alarm disarm` on a member. Then resume",
                header.revision
            );
        }
    }
    ensure!(clusters.len() == 1, "the members have formed different clusters");
    Ok(())
}
