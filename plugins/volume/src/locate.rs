//! `locate`: finds the node and folder of each PVC, and the workloads to stop so that nothing writes there.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::placement::{self, NoNode};
use runbook_sdk::prelude::*;

use crate::users::{items, text};
use crate::writers::{Writer, writers};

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
}

/// What later steps can refer to.
#[derive(Output, Default)]
pub(crate) struct Located {
    /// The PVCs that can be copied from a node's disk. Each has `namespace`, `name`, `created`, `node`, the node's `machine_id`, `path`,
    /// and `workloads`: what to scale to 0 for it, each as KIND/NAMESPACE/NAME.
    claims: Vec<Value>,
    /// A sentence for each of the other PVCs, with the reason.
    refused: Vec<String>,
}

/// The objects that decide where PVCs are.
struct Surroundings<'a> {
    volumes: &'a [Value],
    nodes: &'a [Value],
    /// The pods of the PVC's namespace that use a PVC.
    writers: &'a [Writer],
    known_nodes: Option<&'a [String]>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Located> {
    let cluster = Cluster::target()?;
    let claims: Vec<Value> = match wanted.claim.as_deref().and_then(|claim| claim.split_once('/')) {
        Some((namespace, name)) => {
            cluster.get(&ObjectRef::new("PersistentVolumeClaim", name).namespace(namespace))?.into_iter().collect()
        }
        None => cluster.list(&Selector::new("PersistentVolumeClaim"))?,
    };
    let volumes: Vec<Value> = cluster.list(&Selector::new("PersistentVolume"))?;
    let nodes: Vec<Value> = cluster.list(&Selector::new("Node"))?;
    let mut namespaces: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for claim in claims.iter().filter(|claim| has_data(claim) && !wanted.except.contains(&key(claim))) {
        namespaces.entry(text(claim, "/metadata/namespace")).or_default().push(claim);
    }
    let mut located = Located::default();
    for (namespace, claims) in namespaces {
        let writers = match writers(&cluster, namespace) {
            Ok(writers) => writers,
            Err(error) if error.kind() == Kind::Failed => {
                located.refused.extend(claims.iter().map(|claim| format!("{} may be in use: {error}", key(claim))));
                continue;
            }
            Err(error) => return Err(error),
        };
        let around =
            Surroundings { volumes: &volumes, nodes: &nodes, writers: &writers, known_nodes: wanted.nodes.as_deref() };
        for claim in claims {
            match around.locate(claim) {
                Ok(found) => located.claims.push(found),
                Err(why) => located.refused.push(format!("{} {why}", key(claim))),
            }
        }
    }
    Ok(located)
}

fn key(claim: &Value) -> String {
    format!("{}/{}", text(claim, "/metadata/namespace"), text(claim, "/metadata/name"))
}

/// False for a PVC that has never had a volume, is being deleted, or goes with its pod.
fn has_data(claim: &Value) -> bool {
    matches!(text(claim, "/status/phase"), "Bound" | "Lost")
        && claim["metadata"]["deletionTimestamp"].is_null()
        && !items(claim, "/metadata/ownerReferences").iter().any(|owner| owner["kind"] == "Pod")
}

impl Surroundings<'_> {
    /// The error completes a sentence that begins with the PVC.
    fn locate(&self, claim: &Value) -> Result<Value, String> {
        let volume = self.volumes.iter().find(|volume| volume["metadata"]["name"] == claim["spec"]["volumeName"]);
        let Some(volume) = volume.filter(|_| claim["status"]["phase"] == "Bound") else {
            return Err(format!("has lost its volume {}", text(claim, "/spec/volumeName")));
        };
        let Some(path) = placement::folder(volume) else {
            return Err(format!("is on {}, not in a folder of a node", source(volume)));
        };
        if volume["spec"]["volumeMode"] == "Block" {
            return Err("is a disk without files".to_owned());
        }
        let own: Vec<&Writer> =
            self.writers.iter().filter(|writer| writer.claim == text(claim, "/metadata/name")).collect();
        let running: Vec<String> = own.iter().map(|writer| writer.node.clone()).collect();
        // The scheduler's note on the PVC is no evidence here: a backup of an outdated folder would look fine.
        let node = placement::find(volume, self.nodes, &[&running]).map_err(|why| match why {
            NoNode::NoneFits => format!("is in {path} of a node that the cluster no longer has"),
            NoNode::NoHint => format!("is in {path}, and nothing says on which node"),
            NoNode::Several(nodes) => format!("is in {path}, which its pods see on {}", nodes.join(" and on ")),
        })?;
        let name = placement::name(node);
        if self.known_nodes.is_some_and(|known| !known.iter().any(|known| known == name)) {
            return Err(format!("is on {name}, which hosts.toml doesn't have with the label `nodes`"));
        }
        if self.is_silent(name) {
            return Err(format!("is on {name}, which doesn't answer the cluster"));
        }
        Ok(json!({
            "namespace": claim["metadata"]["namespace"], "name": claim["metadata"]["name"], "created": text(claim, "/metadata/creationTimestamp"),
            "node": name, "machine_id": text(node, "/status/nodeInfo/machineID"), "path": path, "workloads": self.workloads(&own)?,
        }))
    }

    /// Returns the workloads of these pods, if scaling them to 0 would end all their pods.
    fn workloads<'w>(&self, own: &[&'w Writer]) -> Result<BTreeSet<&'w str>, String> {
        let stuck: Vec<&str> =
            own.iter().filter(|writer| writer.workload.is_none()).map(|writer| writer.pod.as_str()).collect();
        if !stuck.is_empty() {
            return Err(format!(
                "is used by the pod {}, which can't be stopped for a while by scaling",
                stuck.join(", ")
            ));
        }
        let workloads: BTreeSet<&str> = own.iter().filter_map(|writer| writer.workload.as_deref()).collect();
        let mut related =
            self.writers.iter().filter(|writer| writer.workload.as_deref().is_some_and(|of| workloads.contains(of)));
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
        json!({ "metadata": { "name": name, "namespace": "x" }, "spec": { "volumeName": volume }, "status": { "phase": "Bound" } })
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
        let pods = [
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
            "x/ceph is on rbd.csi.ceph.com, not in a folder of a node",
            "x/raw is a disk without files",
            "x/loose is in /srv/loose, and nothing says on which node",
            "x/far is on node2, which hosts.toml doesn't have with the label `nodes`",
            "x/orphan is in /srv/orphan of a node that the cluster no longer has",
            "x/lost has lost its volume none",
            "x/logs is used by the pod logs-1, which can't be stopped for a while by scaling",
            "x/db is used by the pod db-0, which can't be stopped for a while by scaling",
            "x/part-0 belongs to an app that also runs on node3, which doesn't answer the cluster",
            "x/part-1 is on node3, which doesn't answer the cluster",
        ]);
        assert_eq!(outputs["refused"], refused);
        let web = json!({
            "namespace": "x", "name": "web", "created": "", "node": "node1", "machine_id": "id-of-node1", "path": "/srv/loose",
            "workloads": ["Deployment/x/web"],
        });
        assert_eq!(outputs["claims"], json!([web]));
    }
}
