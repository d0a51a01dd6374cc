//! `watch-apps`: has a node start the apps that a backup has stopped, if the computer that runs the backup is lost.

use runbook_sdk::prelude::*;

use super::pod::SCRIPT;
use super::record::text;
use super::stage::temporary;

const WATCHER: &str = include_str!("../../scripts/claims-watch.sh");

/// The inputs of `watch-apps`.
#[derive(Input)]
pub(crate) struct WatchInput {
    /// The namespace.
    #[input(pattern = "^[a-z0-9-]+$")]
    namespace: String,
    /// The workloads that later steps of the block stop, from `volume/locate`.
    apps: Vec<Value>,
}

pub(crate) fn converge(WatchInput { namespace, apps }: WatchInput) -> Result<()> {
    let (machine, cluster) = (Machine::target("host")?, Cluster::target()?);
    let (mut first, mut running) = (None, Vec::new());
    for (kind, name) in apps.iter().map(|app| (text(app, "/kind"), text(app, "/name"))) {
        let all = cluster.list::<Value>(&Selector::new(kind).namespace(&namespace))?;
        let Some(app) = all.iter().find(|it| it["metadata"]["name"] == name) else { continue };
        if let Some(replicas @ 1..) = app["spec"]["replicas"].as_u64() {
            first.get_or_insert([name, text(app, "/metadata/uid"), kind, WATCHER].map(str::to_owned));
            running.push(format!("{kind}/{name} --replicas={replicas}"));
        }
    }
    let Some(first) = first else { return Ok(()) };
    let script = |verb| machine.cmd(["sh", "-c", SCRIPT, verb, &namespace]).privileged();
    temporary(script("unwatch").args(["-"; 3]), "end the watch over the apps").at_block_end().run()?;
    let start = temporary(script("watch").args(first).args(running), "watch over the apps, in case this run is lost");
    if let Outcome::Done(output) = start.run_unjudged()?
        && let Err(error) = output.ok()
    {
        warn!("if this run is lost, the apps of {namespace} stay stopped until the next one: {}", error.message());
    }
    Ok(())
}
