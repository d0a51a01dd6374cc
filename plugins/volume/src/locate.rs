//! `locate`: finds the node and folder of each PVC, and the workloads to stop so that nothing writes there.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::claim::{COPIES, ORIGIN, RESTORED, RESTORING};
use runbook_sdk::placement::{self, NoNode};
use runbook_sdk::prelude::*;
use serde_json::Map;

use crate::located::{Found, Located};
use crate::servers;
use crate::users::{items, text};
use crate::writers::{Workload, Writer, writers};

/// The fields of a volume's `spec` that aren't its source.
const NO_SOURCE: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// One PVC, as NAMESPACE/NAME. By default, all PVCs of the cluster that have data.
    #[input(pattern = "^[a-z0-9-]+/[a-z0-9.-]+$")]
    claim: Option<String>,
    /// PVCs to leave out, each as NAMESPACE/NAME.
    #[input(default = [])]
    except: Vec<String>,
    /// Names of the nodes that the runbook can log in to. A PVC on any other node is refused. By default, all nodes.
    nodes: Option<Vec<String>>,
    /// Instead of `nodes`: these hosts, as `hosts("LABEL")` gives them. A node is found by the name, the address or the var `node` of its host.
    #[input(secret)] // The vars of a host may hold secrets.
    hosts: Option<Vec<Map<String, Value>>>,
    /// The host that copies a volume through a pod, if it's in no folder of a node, or on a node of Talos. If this is empty, such PVCs are refused.
    #[input(default = "")]
    mover: String,
    /// Lets the `mover` copy a PostgreSQL while it runs, if it has a PVC to itself.
    #[input(default = false)]
    live_databases: bool,
}

/// A machine that the runbook can log in to.
struct KnownHost {
    name: String,
    address: String,
    /// The name of its node, as its var `node` gives it.
    node: Option<String>,
}

impl KnownHost {
    /// True if a node has its address, or its name as `runbook init` spells that. `check-node` makes sure.
    fn may_be(&self, node: &Value) -> bool {
        let name = placement::name(node);
        self.node.as_deref() == Some(name)
            || self.name == name.replace(['-', '.'], "_")
            || self.address == name
            || items(node, "/status/addresses").iter().any(|it| it["address"] == self.address)
    }
}

impl Wanted {
    /// Returns the nodes that the runbook can log in to, or `None` for all.
    fn known_nodes(&self) -> Result<Option<Vec<KnownHost>>> {
        let Some(hosts) = &self.hosts else {
            let known = |name: &String| KnownHost { name: name.clone(), address: name.clone(), node: None };
            return Ok(self.nodes.as_ref().map(|names| names.iter().map(known).collect()));
        };
        if self.nodes.is_some() {
            invalid!("give `nodes` or `hosts`, not both");
        }
        let known = hosts.iter().map(|host| match ["name", "address"].map(|key| host.get(key)?.as_str()) {
            [Some(name), address] => {
                let node = host.get("vars").and_then(|vars| vars["node"].as_str()).map(str::to_owned);
                Ok(KnownHost { name: name.to_owned(), address: address.unwrap_or(name).to_owned(), node })
            }
            [None, _] => invalid!("hosts: one of them has no `name`"),
        });
        known.collect::<Result<_>>().map(Some)
    }
}

/// The objects that decide where PVCs are.
struct Surroundings<'a> {
    volumes: &'a [Value],
    nodes: &'a [Value],
    /// The pods of the PVC's namespace that use a PVC.
    writers: &'a [Writer],
    known_nodes: Option<&'a [KnownHost]>,
    mover: &'a str,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Located> {
    let known_nodes = wanted.known_nodes()?;
    if !wanted.mover.is_empty()
        && known_nodes.as_ref().is_some_and(|known| known.iter().all(|it| it.name != wanted.mover))
    {
        invalid!("`mover` is {}, which hosts.toml doesn't have with the label `nodes`", wanted.mover);
    }
    let cluster = Cluster::target()?;
    let claims: Vec<Value> = match wanted.claim.as_deref().and_then(|claim| claim.split_once('/')) {
        Some((namespace, name)) => {
            cluster.get(&ObjectRef::new("PersistentVolumeClaim", name).namespace(namespace))?.into_iter().collect()
        }
        None => cluster.list(&Selector::new("PersistentVolumeClaim"))?,
    };
    let volumes: Vec<Value> = cluster.list(&Selector::new("PersistentVolume"))?;
    let nodes: Vec<Value> = cluster.list(&Selector::new("Node"))?;

    let mut located = Located::default();
    if wanted.claim.is_none() {
        let exists = |name: &String| claims.iter().any(|claim| key(claim) == *name);
        located.unmatched = wanted.except.iter().filter(|name| !exists(name)).cloned().collect();
    }
    let mut namespaces: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for claim in claims.iter().filter(|claim| !wanted.except.contains(&key(claim))) {
        match reason_to_leave_out(claim) {
            Some(DELETED) if is_in_use(&cluster, claim)? => located.refused.push(format!(
                "{} was deleted, and its data will go when its pod stops. Set its PV's reclaim policy to Retain",
                key(claim)
            )),
            Some(why) => located.left_out.push(format!("{} is left out: {why}", key(claim))),
            None => namespaces.entry(text(claim, "/metadata/namespace")).or_default().push(claim),
        }
    }
    for sentence in &located.left_out {
        warn!("{sentence}");
    }

    for (namespace, claims) in namespaces {
        let writers = match writers(&cluster, namespace) {
            Ok(writers) => writers,
            Err(error) if error.kind() == Kind::Failed => {
                located.refused.extend(claims.iter().map(|claim| format!("{} may be in use: {error}", key(claim))));
                continue;
            }
            Err(error) => return Err(error),
        };
        let around = Surroundings {
            volumes: &volumes,
            nodes: &nodes,
            writers: &writers,
            known_nodes: known_nodes.as_deref(),
            mover: &wanted.mover,
        };
        let mut found = Vec::new();
        for claim in claims {
            match around.locate(claim) {
                Ok(one) => found.push(one),
                Err(why) => located.refused.push(format!("{} {why}", key(claim))),
            }
        }
        if wanted.live_databases && !wanted.mover.is_empty() {
            servers::spare(&cluster, namespace, &wanted.mover, &mut found)?;
        }
        located.add_namespace(namespace, &found);
    }
    Ok(located)
}

fn key(claim: &Value) -> String {
    format!("{}/{}", text(claim, "/metadata/namespace"), text(claim, "/metadata/name"))
}

const DELETED: &str = "it is being deleted";

fn is_in_use(cluster: &Cluster, claim: &Value) -> Result<bool> {
    let pods: Vec<Value> = cluster.list(&Selector::new("Pod").namespace(text(claim, "/metadata/namespace")))?;
    let runs = |pod: &&Value| pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["phase"] == "Running";
    let mut volumes = pods.iter().filter(runs).flat_map(|pod| items(pod, "/spec/volumes"));
    Ok(volumes.any(|it| it["persistentVolumeClaim"]["claimName"] == claim["metadata"]["name"]))
}

/// Returns why a PVC has no data that are meant to last, if that is so.
fn reason_to_leave_out(claim: &Value) -> Option<&'static str> {
    if !matches!(text(claim, "/status/phase"), "Bound" | "Lost") {
        Some("it is Pending, and has no volume yet")
    } else if !claim["metadata"]["deletionTimestamp"].is_null() {
        Some(DELETED)
    } else if items(claim, "/metadata/ownerReferences").iter().any(|owner| owner["kind"] == "Pod") {
        Some("it is deleted with its pod")
    } else {
        None
    }
}

impl Surroundings<'_> {
    /// The error completes a sentence that begins with the PVC.
    fn locate(&self, claim: &Value) -> Result<Found, String> {
        if claim["metadata"]["annotations"][RESTORING].is_string() {
            return Err(format!("isn't restored yet: finish its restore, or remove its annotation {RESTORING}"));
        }
        let volume = self.volumes.iter().find(|volume| volume["metadata"]["name"] == claim["spec"]["volumeName"]);
        let Some(volume) = volume.filter(|_| claim["status"]["phase"] == "Bound") else {
            return Err(format!("has lost its volume {}", text(claim, "/spec/volumeName")));
        };
        if volume["spec"]["volumeMode"] == "Block" {
            return Err("is a disk without files".to_owned());
        }
        let own: Vec<&Writer> =
            self.writers.iter().filter(|writer| writer.claim == text(claim, "/metadata/name")).collect();
        let folder = placement::folder(volume).filter(|_| !self.nodes.iter().any(placement::is_talos));
        let (node, machine_id, path) = match folder {
            Some(path) => {
                let (host, node) = self.node_with(volume, path, &own)?;
                (host, text(node, "/status/nodeInfo/machineID"), path.to_owned())
            }
            None if self.mover.is_empty() => {
                return Err(format!("is on {}, not in a folder of a node: set `mover`", source(volume)));
            }
            None => (self.mover, "", format!("{COPIES}/{}", key(claim))),
        };
        Ok(Found {
            name: text(claim, "/metadata/name").to_owned(),
            created: text(claim, "/metadata/creationTimestamp").to_owned(),
            origin: claim["metadata"]["annotations"][ORIGIN]
                .as_str()
                .unwrap_or(text(claim, "/metadata/uid"))
                .to_owned(),
            is_restored: claim["metadata"]["annotations"][RESTORED].is_string(),
            node: node.to_owned(),
            machine_id: machine_id.to_owned(),
            path,
            through_pod: folder.is_none(),
            server: None,
            workloads: self.workloads(&own)?,
        })
    }

    /// Returns the host and the node that have the folder of a volume, if that node answers.
    fn node_with(&self, volume: &Value, path: &str, writers: &[&Writer]) -> Result<(&str, &Value), String> {
        let running: Vec<String> = writers.iter().map(|writer| writer.node.clone()).collect();
        // The scheduler's note on the PVC is no evidence here: a backup of an outdated folder would look fine.
        let node = placement::find(volume, self.nodes, &[&running]).map_err(|why| match why {
            NoNode::NoneFits => format!("is in {path} of a node that the cluster no longer has"),
            NoNode::NoHint => format!("is in {path}, and nothing says on which node"),
            NoNode::Several(nodes) => format!("is in {path}, which its pods see on {}", nodes.join(" and on ")),
        })?;
        let name = placement::name(node);
        let host = self.known_nodes.map_or(Some(name), |known| {
            let found = known.iter().find(|it| it.name == name).or_else(|| known.iter().find(|it| it.may_be(node)));
            found.map(|it| it.name.as_str())
        });
        let host = host.ok_or_else(|| {
            format!(
                "is on {name}, which hosts.toml doesn't have with the label `nodes`, by that name or as `vars.node`"
            )
        })?;
        if self.is_silent(name) {
            return Err(format!("is on {name}, which doesn't answer the cluster"));
        }
        Ok((host, node))
    }

    /// Returns the workloads of these pods, if scaling them to 0 would end all their pods.
    fn workloads(&self, own: &[&Writer]) -> Result<BTreeSet<Workload>, String> {
        let stuck: Vec<&str> =
            own.iter().filter(|writer| writer.workload.is_none()).map(|writer| writer.pod.as_str()).collect();
        if !stuck.is_empty() {
            return Err(format!(
                "is used by the pod {}, which can't be stopped for a while by scaling",
                stuck.join(", ")
            ));
        }
        let workloads: BTreeSet<Workload> = own.iter().filter_map(|writer| writer.workload.clone()).collect();
        let mut related =
            self.writers.iter().filter(|writer| writer.workload.as_ref().is_some_and(|of| workloads.contains(of)));
        match related.find(|writer| self.is_silent(&writer.node)) {
            Some(writer) => {
                Err(format!("belongs to an app that also runs on {}, which doesn't answer the cluster", writer.node))
            }
            None => Ok(workloads),
        }
    }

    /// True if the cluster doesn't hear from this node, so that its pods never end.
    fn is_silent(&self, name: &str) -> bool {
        let node = self.nodes.iter().find(|node| placement::name(node) == name);
        let conditions = node.map(|node| items(node, "/status/conditions")).unwrap_or_default();
        conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
    }
}

/// Names the kind of a volume, or its CSI driver.
fn source(volume: &Value) -> &str {
    let mut fields = volume["spec"].as_object().into_iter().flat_map(|spec| spec.keys());
    let kind = fields.find(|field| !NO_SOURCE.contains(&field.as_str())).map_or("an unknown volume", String::as_str);
    volume["spec"]["csi"]["driver"].as_str().unwrap_or(kind)
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    fn node(name: &str, hostname: &str, ready: &str) -> Value {
        json!({
            "metadata": { "name": name, "labels": { "kubernetes.io/hostname": hostname } },
            "status": { "conditions": [{ "type": "Ready", "status": ready }], "nodeInfo": { "machineID": format!("id-of-{name}") } },
        })
    }

    fn claim(name: &str, volume: &str) -> Value {
        json!({
            "metadata": { "name": name, "namespace": "x", "uid": format!("uid-of-{name}") },
            "spec": { "volumeName": volume }, "status": { "phase": "Bound" },
        })
    }

    fn volume(name: &str, spec: Value) -> Value {
        json!({ "metadata": { "name": name }, "spec": spec })
    }

    fn local(name: &str, hostname: &str) -> Value {
        let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [hostname] }] });
        volume(
            name,
            json!({ "local": { "path": format!("/srv/{name}") }, "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } }),
        )
    }

    fn pod(name: &str, owner: (&str, &str), node: &str, claim: &str) -> Value {
        let owners = json!([{ "kind": owner.0, "name": owner.1, "controller": true }]);
        json!({
            "metadata": { "name": name, "namespace": "x", "ownerReferences": owners, "labels": { "pod-template-hash": "5d" } },
            "spec": { "nodeName": node, "volumes": [{ "persistentVolumeClaim": { "claimName": claim } }] },
            "status": { "phase": "Running" },
        })
    }

    #[test]
    fn each_claim_is_located_or_refused_with_its_reason() {
        let mut scratch = claim("scratch", "csi");
        scratch["metadata"]["ownerReferences"] = json!([{ "kind": "Pod", "name": "a" }]);
        let named = [
            ("except", "csi"),
            ("ceph", "csi"),
            ("raw", "raw"),
            ("loose", "loose"),
            ("far", "far"),
            ("orphan", "orphan"),
            ("lost", "none"),
        ];
        let used = [("logs", "near"), ("db", "near"), ("part-0", "near"), ("part-1", "off"), ("web", "loose")];
        let claims = named.iter().chain(&used).map(|(name, volume)| claim(name, volume)).chain([scratch]);
        let volumes = [
            volume("csi", json!({ "capacity": { "storage": "1Gi" }, "csi": { "driver": "rbd.csi.ceph.com" } })),
            volume("raw", json!({ "volumeMode": "Block", "local": { "path": "/dev/sdb" } })),
            volume("loose", json!({ "hostPath": { "path": "/srv/loose" } })),
            local("far", "lisa"),
            local("near", "moe"),
            local("off", "bart"),
            local("orphan", "gone"),
        ];
        let helper = |name: &str, claim: &str, is_read_only: bool, deleted: Option<&str>| {
            let mut pod = pod(&format!("runbook-bind-copy-{name}"), ("", ""), "node1", claim);
            pod["spec"]["containers"] = json!([{ "volumeMounts": [{ "readOnly": is_read_only }] }]);
            pod["metadata"]["deletionTimestamp"] = json!(deleted);
            pod
        };
        let pods = [
            helper("forgotten", "web", true, None),
            helper("ending", "web", false, Some("2026-12-24T03:00:00Z")),
            helper("restoring", "logs", false, None),
            pod("logs-1", ("DaemonSet", "logs"), "node1", "logs"),
            pod("db-0", ("StatefulSet", "db"), "node1", "db"),
            pod("part-0", ("StatefulSet", "part"), "node1", "part-0"),
            pod("part-1", ("StatefulSet", "part"), "node3", "part-1"),
            pod("web-5d-a", ("ReplicaSet", "web-5d"), "node1", "web"),
        ];
        let deleting = json!({
            "metadata": { "name": "db", "namespace": "x" }, "spec": { "persistentVolumeClaimRetentionPolicy": { "whenScaled": "Delete" } },
        });
        let cluster = fake::Cluster::new("home")
            .objects(
                "Node",
                [node("node1", "moe", "True"), node("node2", "lisa", "True"), node("node3", "bart", "Unknown")],
            )
            .objects("PersistentVolumeClaim", claims)
            .objects("PersistentVolume", volumes)
            .objects("Pod", pods)
            .objects("StatefulSet", [deleting]);
        let run = World::new()
            .cluster(cluster)
            .plan(converge, json!({ "except": ["x/except"], "nodes": ["node1", "node3"] }));
        let outputs = run.outputs.unwrap();
        let refused = json!([
            "x/ceph is on rbd.csi.ceph.com, not in a folder of a node: set `mover`",
            "x/raw is a disk without files",
            "x/loose is in /srv/loose, and nothing says on which node",
            "x/far is on node2, which hosts.toml doesn't have with the label `nodes`, by that name or as `vars.node`",
            "x/orphan is in /srv/orphan of a node that the cluster no longer has",
            "x/lost has lost its volume none",
            "x/logs is used by the pod runbook-bind-copy-restoring, logs-1, which can't be stopped for a while by scaling",
            "x/db is used by the pod db-0, which can't be stopped for a while by scaling",
            "x/part-0 belongs to an app that also runs on node3, which doesn't answer the cluster",
            "x/part-1 is on node3, which doesn't answer the cluster",
        ]);
        assert_eq!(outputs["refused"], refused);
        let web = json!({
            "namespace": "x", "name": "web", "created": "", "node": "node1", "machine_id": "id-of-node1", "path": "/srv/loose",
            "workloads": ["Deployment/x/web"], "key": "web", "through_pod": false,
            "series": ["runbook", "origin:uid-of-web"], "tags": ["runbook", "origin:uid-of-web"],
        });
        assert_eq!(outputs["claims"], json!([web]));
    }

    /// Two nodes. The app `web` has a PVC on each of them, and the PVC `new` waits for its volume.
    fn two_nodes() -> World {
        let mut pending = claim("new", "");
        pending["status"]["phase"] = json!("Pending");
        let mut deleted = claim("old", "near");
        deleted["metadata"]["deletionTimestamp"] = json!("2026-01-31T03:00:00Z");
        let pods =
            [pod("web-0", ("StatefulSet", "web"), "node1", "a"), pod("web-1", ("StatefulSet", "web"), "node2", "b")];
        let cluster = fake::Cluster::new("home")
            .objects("Node", [node("node1", "moe", "True"), node("node2", "lisa", "True")])
            .objects("PersistentVolumeClaim", [claim("a", "near"), claim("b", "far"), pending, deleted])
            .objects("PersistentVolume", [local("near", "moe"), local("far", "lisa")])
            .objects("Pod", pods)
            .objects("StatefulSet", []);
        World::new().cluster(cluster)
    }

    #[test]
    fn a_namespace_lists_each_of_its_nodes_and_apps_once() {
        let outputs = two_nodes().plan(converge, json!({})).outputs.unwrap();
        let apps = json!([{ "kind": "StatefulSet", "namespace": "x", "name": "web", "key": "x.StatefulSet.web" }]);
        let namespace = json!({
            "name": "x", "nodes": ["node1", "node2"], "machine_ids": { "node1": "id-of-node1", "node2": "id-of-node2" },
            "claims": outputs["claims"], "workloads": ["StatefulSet/x/web"], "apps": apps,
        });
        assert_eq!(outputs["namespaces"], json!([namespace]));
        assert_eq!(outputs["apps"], apps);
        assert_eq!(outputs["claims"][1]["path"], "/srv/far");
    }

    #[test]
    fn claims_without_lasting_data_and_misspelt_exceptions_are_named() {
        let run = two_nodes().plan(converge, json!({ "except": ["x/a", "x/b", "x/bb", "b"] }));
        let left_out =
            ["x/new is left out: it is Pending, and has no volume yet", "x/old is left out: it is being deleted"];
        assert!(left_out.iter().all(|line| run.messages.iter().any(|said| said.contains(line))), "{:?}", run.messages);
        let outputs = run.outputs.unwrap();
        assert_eq!(outputs["left_out"], json!(left_out));
        assert_eq!(outputs["unmatched"], json!(["x/bb", "b"]));
        assert_eq!(outputs["namespaces"], json!([]));

        let outputs = two_nodes().plan(converge, json!({ "except": ["x/new", "x/old"] })).outputs.unwrap();
        assert_eq!((&outputs["left_out"], &outputs["unmatched"]), (&json!([]), &json!([])));
    }

    #[test]
    fn hosts_count_by_their_names() {
        let hosts = json!([{ "name": "node1", "address": "192.0.2.1", "vars": { "token": { "$secret": "token" } } }]);
        let outputs = two_nodes().plan(converge, json!({ "hosts": hosts })).outputs.unwrap();
        assert_eq!(outputs["namespaces"][0]["nodes"], json!(["node1"]));
        assert_eq!(
            outputs["refused"],
            json!([
                "x/b is on node2, which hosts.toml doesn't have with the label `nodes`, by that name or as `vars.node`"
            ])
        );

        let aliases = json!([{ "name": "a", "address": "node1" }, { "name": "b", "vars": { "node": "node2" } }]);
        let outputs = two_nodes().plan(converge, json!({ "hosts": aliases })).outputs.unwrap();
        assert_eq!(outputs["namespaces"][0]["nodes"], json!(["a", "b"]));

        for wrong in [json!({ "hosts": hosts, "nodes": ["node1"] }), json!({ "hosts": [{}] })] {
            assert_eq!(two_nodes().plan(converge, wrong).outputs.unwrap_err().kind(), Kind::Invalid);
        }
    }
}
