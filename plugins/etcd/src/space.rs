//! `free-space`: ends the alarm NOSPACE, during which etcd refuses all writes.

use runbook_sdk::prelude::*;

use crate::cluster::{Etcd, Server};

const ALTERS: [&str; 2] = ["etcd", "quorum:none"];

/// The inputs of `free-space`.
#[derive(Input)]
pub(crate) struct SpaceInput {
    /// Address of etcd. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s]+$")]
    endpoint: Option<String>,
}

pub(crate) fn converge(input: SpaceInput) -> Result<()> {
    let machine = Machine::target("host")?;
    let etcd = Etcd { machine: &machine, endpoint: input.endpoint.as_deref() };
    let alarms = etcd.alarms().context("asking etcd for its alarms, which needs a quorum")?;
    if let Some(other) = alarms.iter().find(|alarm| !alarm.contains("alarm:NOSPACE")) {
        conflict!("etcd has another alarm, which would be cleared, too: {other}. Replace that member first");
    }
    if alarms.is_empty() {
        return Ok(());
    }
    let cluster = etcd.cluster()?;
    let servers = &cluster.servers;
    for member in cluster.members.iter().filter(|member| servers.iter().all(|server| server.peer != member.peer)) {
        warn!(
            "{} isn't defragmented, since it doesn't answer or has no vote. If it raises the alarm again, repeat this",
            member.peer
        );
    }
    let Some(revision) = servers.iter().map(|server| server.revision).max().filter(|revision| *revision > 0) else {
        fail!("no member tells its revision at the address that it advertises to clients")
    };
    let revision = revision.to_string();

    etcd.ctl("compact", &[&revision])
        .change("drop the earlier versions of all keys")
        .done_when(etcd.ctl("compacted", &[&revision]))
        .irreversible("Earlier versions of keys can no longer be read. The current ones stay.")
        .alters(ALTERS)
        .run()?;
    // A member doesn't answer while it's defragmented, so the leader comes last.
    let mut order: Vec<&Server> = servers.iter().collect();
    order.sort_by_key(|server| server.leads);
    for server in order {
        let member = Etcd { machine: &machine, endpoint: Some(&server.endpoint) };
        let defragment = member.ctl("defragment", &[&revision]).change(format!("defragment {}", server.name));
        defragment.harmless().alters(ALTERS).run()?;
    }

    let endpoints: Vec<&str> = servers.iter().map(|server| server.endpoint.as_str()).collect();
    let disarm = etcd.ctl("disarm", &endpoints).change("clear the alarm, and test a write through each member");
    let Outcome::Done(output) = disarm.harmless().alters(ALTERS).run_unjudged()? else { return Ok(()) };
    if !output.success() && !output.stderr_text().contains("database space exceeded") {
        return Err(output.error());
    }
    if output.success() && etcd.alarms()?.is_empty() {
        return Ok(());
    }
    fail!(
        "etcd still refuses writes, since its current keys alone fill its quota: delete keys, or restart the members \
         one at a time with a larger --quota-backend-bytes. Then repeat this"
    )
}
