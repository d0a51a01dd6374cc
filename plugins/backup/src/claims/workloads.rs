//! Finds the workloads of a namespace that use a PVC or a Secret. It reads their templates, since they may be stopped.

use std::collections::BTreeSet;
use std::path::Path;

use runbook_sdk::prelude::*;

use super::record::{items, name, text};

/// The start of the names of the pods that make PVCs bind.
pub(super) const BINDER: &str = "runbook-bind-";

/// The kinds of workloads, with the place of their pods' specification. An Ingress only has its certificates.
const KINDS: [(&str, &str); 7] = [
    ("Deployment", "/spec/template/spec"),
    ("StatefulSet", "/spec/template/spec"),
    ("ReplicaSet", "/spec/template/spec"),
    ("DaemonSet", "/spec/template/spec"),
    ("CronJob", "/spec/jobTemplate/spec/template/spec"),
    ("Pod", "/spec"),
    ("Ingress", "/spec"),
];

pub(super) struct Workload {
    pub(super) kind: &'static str,
    pub(super) object: Value,
    pod: Value,
}

/// Lists the workloads of a namespace, and its pods that haven't ended.
pub(super) fn list(cluster: &Cluster, namespace: &str) -> Result<Vec<Workload>> {
    let mut all = Vec::new();
    for (kind, pointer) in KINDS {
        for object in cluster.list::<Value>(&Selector::new(kind).namespace(namespace))? {
            let workload = Workload { kind, pod: object.pointer(pointer).cloned().unwrap_or_default(), object };
            let has_ended = matches!(text(&workload.object, "/status/phase"), "Succeeded" | "Failed");
            if !has_ended && workload.owner() != "Deployment" && !workload.name().starts_with(BINDER) {
                all.push(workload);
            }
        }
    }
    Ok(all)
}

impl Workload {
    pub(super) fn name(&self) -> &str {
        name(&self.object)
    }

    /// Returns the kind of its controller, or nothing.
    pub(super) fn owner(&self) -> &str {
        let owners = items(&self.object, "/metadata/ownerReferences");
        owners.iter().find(|owner| owner["controller"] == true).map_or("", |owner| text(owner, "/kind"))
    }

    pub(super) fn mounts(&self, claim: &str) -> bool {
        self.volume_of(claim).is_some()
    }

    /// Returns the name that a PVC has among the volumes of its pods.
    fn volume_of(&self, claim: &str) -> Option<&str> {
        let is_member = |template: &&Value| {
            let ordinal = claim.strip_prefix(&format!("{}-{}-", name(template), self.name()));
            ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
        };
        let named = items(&self.pod, "/volumes").iter().find(|it| it["persistentVolumeClaim"]["claimName"] == claim);
        let member = || items(&self.object, "/spec/volumeClaimTemplates").iter().find(is_member).map(name);
        named.map(|volume| text(volume, "/name")).or_else(member)
    }

    fn mounts_of(&self, claim: &str) -> Vec<&Value> {
        let volume = self.volume_of(claim);
        let mounts = items(&self.pod, "/containers").iter().flat_map(|container| items(container, "/volumeMounts"));
        mounts.filter(|mount| mount["name"].as_str() == volume).collect()
    }

    /// Returns the folders of a PVC that its containers mount. The whole volume is the empty path.
    pub(super) fn sub_paths(&self, claim: &str) -> Vec<String> {
        self.mounts_of(claim).iter().map(|it| [text(it, "/subPath"), text(it, "/subPathExpr")].concat()).collect()
    }

    /// Returns the places at which its containers see a PVC.
    pub(super) fn mount_paths(&self, claim: &str) -> Vec<String> {
        self.mounts_of(claim).iter().map(|it| text(it, "/mountPath").trim_end_matches('/').to_owned()).collect()
    }

    /// Returns the folders of its node to which it may write data without a PVC. DaemonSets serve the node itself.
    pub(super) fn host_folders(&self) -> Vec<&str> {
        const SYSTEM: [&str; 8] = ["/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/var/log", "/var/run"];
        let is_written = |volume: &&Value| {
            let mut mounts = items(&self.pod, "/containers").iter().flat_map(|it| items(it, "/volumeMounts"));
            mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
        };
        let is_app = self.kind != "DaemonSet" && (self.kind != "Pod" || self.owner().is_empty());
        let paths =
            items(&self.pod, "/volumes").iter().filter(is_written).filter_map(|it| it["hostPath"]["path"].as_str());
        paths.filter(|path| is_app && !SYSTEM.iter().any(|top| Path::new(path).starts_with(top))).collect()
    }

    pub(super) fn service_account(&self) -> &str {
        self.pod["serviceAccountName"].as_str().unwrap_or("default")
    }

    pub(super) fn secrets(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::from_iter(items(&self.pod, "/imagePullSecrets").iter().map(|it| text(it, "/name")));
        collect_secrets(&self.pod, &mut names);
        names.remove("");
        names
    }

    pub(super) fn serves_dns(&self) -> bool {
        let mut ports = items(&self.pod, "/containers").iter().flat_map(|container| items(container, "/ports"));
        ports.any(|port| port["containerPort"] == 53 || port["hostPort"] == 53)
    }

    pub(super) fn has_replicas(&self) -> bool {
        matches!(self.kind, "Deployment" | "StatefulSet" | "ReplicaSet")
    }

    /// Returns why it can't be stopped for a while, if that is so.
    pub(super) fn obstacle(&self) -> Option<String> {
        let name = self.name();
        if text(&self.object, "/spec/persistentVolumeClaimRetentionPolicy/whenScaled") == "Delete" {
            return Some(format!(
                "the StatefulSet {name} deletes its PVCs when it's stopped: set whenScaled to Retain"
            ));
        }
        let is_loose = self.kind == "Pod" && !matches!(self.owner(), "ReplicaSet" | "StatefulSet");
        is_loose.then(|| format!("the pod {name} can't be stopped for a while by scaling: stop it first"))
    }
}

fn collect_secrets<'a>(value: &'a Value, names: &mut BTreeSet<&'a str>) {
    const REFERENCES: [&str; 4] = ["/secretKeyRef/name", "/secretRef/name", "/secretName", "/secret/name"];
    match value {
        Value::Object(fields) => {
            names.extend(REFERENCES.map(|pointer| text(value, pointer)));
            fields.values().for_each(|field| collect_secrets(field, names));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_secrets(item, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_use_a_secret_or_a_pvc_is_found() {
        let pod = json!({
            "imagePullSecrets": [{ "name": "a" }],
            "initContainers": [{ "env": [{ "name": "X", "valueFrom": { "secretKeyRef": { "name": "b" } } }] }],
            "containers": [{ "envFrom": [{ "secretRef": { "name": "c" } }, { "configMapRef": { "name": "no" } }] }],
            "volumes": [
                { "name": "secret", "secret": { "secretName": "d" } },
                { "projected": { "sources": [{ "secret": { "name": "e" } }] } },
                { "persistentVolumeClaim": { "claimName": "shared" } },
            ],
        });
        let object = json!({ "metadata": { "name": "db" }, "spec": { "volumeClaimTemplates": [{ "metadata": { "name": "data" } }] } });
        let set = Workload { kind: "StatefulSet", object, pod };
        assert_eq!(Vec::from_iter(set.secrets()), ["a", "b", "c", "d", "e"]);
        assert_eq!(
            ["shared", "data-db-12", "data-db-2-0", "data"].map(|it| set.mounts(it)),
            [true, true, false, false]
        );
    }
}
