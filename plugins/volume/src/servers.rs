//! Finds the PVCs that a running PostgreSQL can copy by itself, so that it needn't be stopped.

use runbook_backup_core::claim::COPIES;
use runbook_backup_core::jobs::POSTGRES_IN_POD;
use runbook_sdk::prelude::*;

use crate::located::Found;
use crate::users::{Users, items, text};

/// The words in the names of images that may run PostgreSQL.
const IMAGES: [&str; 5] = ["postgres", "postgis", "timescale", "pgvecto", "vectorchord"];

/// A database server that has a PVC to itself.
#[derive(Output, Clone)]
pub(crate) struct Server {
    /// The name of its pod.
    pod: String,
    /// The UID of that pod.
    uid: String,
    /// Its container.
    container: String,
    /// The place of the volume in that container.
    mount: String,
    /// The host that has the volume's folder, or else the `mover`.
    node: String,
    /// That folder. It's empty if there is none.
    path: String,
}

/// Hands each such PVC of a namespace to the mover, and spares its workload.
pub(crate) fn spare(cluster: &Cluster, namespace: &str, mover: &str, all: &mut [Found]) -> Result<()> {
    let pods: Vec<Value> = cluster.list(&Selector::new("Pod").namespace(namespace))?;
    for at in 0..all.len() {
        // A workload with several PVCs is stopped for the others.
        let is_alone = all.iter().filter(|other| !other.workloads.is_disjoint(&all[at].workloads)).count() == 1;
        let (users, found) = (Users::of(&pods, &all[at].name, ""), &mut all[at]);
        let pod = pods.iter().find(|pod| users.pods == [text(pod, "/metadata/name")]);
        let Some((pod, [window])) = pod.filter(|_| is_alone).map(|pod| (pod, &users.windows[..])) else { continue };
        let is_postgres =
            |it: &Value| it["name"] == window.container && IMAGES.iter().any(|word| text(it, "/image").contains(word));
        if !items(pod, "/spec/containers").iter().any(is_postgres) {
            continue;
        }
        let [script, servers, postgres] = POSTGRES_IN_POD;
        let probe = cluster.exec(&window.pod, ["sh", "-c", script, "place", &window.top, servers, postgres]);
        let obstacle = match probe.container(&window.container).observe() {
            Ok(output) => (!output.success()).then(|| output.stderr_text()),
            Err(error) if error.kind() == Kind::Unknown => return Err(error),
            Err(error) => Some(error.message().to_owned()),
        };
        if let Some(said) = obstacle {
            info!("{namespace}/{} is stopped for its copy: {}", found.name, said.lines().last().unwrap_or_default());
            continue;
        }
        let folder = std::mem::replace(&mut found.path, format!("{COPIES}/{namespace}/{}", found.name));
        found.server = Some(Server {
            pod: window.pod.name.clone(),
            uid: text(pod, "/metadata/uid").to_owned(),
            container: window.container.clone(),
            mount: window.top.clone(),
            node: std::mem::replace(&mut found.node, mover.to_owned()),
            path: if found.through_pod { String::new() } else { folder },
        });
        found.through_pod = true;
        found.machine_id.clear();
        found.workloads.clear();
    }
    Ok(())
}
