//! Adapts a saved PVC to the storage of the cluster that it's restored into.

use runbook_sdk::placement;
use runbook_sdk::prelude::*;

use super::record::{self, LAST_APPLIED, Record, annotation, items, name, remove, text};

/// The provisioners that refuse every access mode for several nodes.
const SINGLE_NODE: [&str; 2] = ["openebs.io/local", "rancher.io/local-path"];

/// The user's wishes for the storage of new PVCs.
#[derive(Input)]
pub(crate) struct Classes {
    /// The storage class of all PVCs that are created. If empty, each gets the one that it had.
    #[input(default = "")]
    class: String,
    /// The storage class of those PVCs whose manifest named none, or one that the cluster lacks.
    #[input(default = "")]
    prefer_class: String,
}

impl Classes {
    /// Returns the manifests of the PVC `target`, and of its volume if no provisioner makes that.
    pub(super) fn manifests(
        &self,
        record: &Record,
        target: &str,
        classes: &[Value],
        node: &Value,
    ) -> Result<(Value, Option<Value>)> {
        let mut claim = record.claim.clone();
        record::relocate(&mut claim, target);
        let is_same = record::key(&record.claim) == target;
        if let Some(volume) = record.volume.as_ref().filter(|_| is_same && self.class.is_empty()) {
            claim["spec"]["storageClassName"] = json!(text(volume, "/spec/storageClassName"));
            return Ok((claim, Some(static_volume(volume, target, node))));
        }

        let class = self.choose(&claim, classes)?;
        remove(&mut claim, "/spec", &["volumeName", "selector", "dataSource", "dataSourceRef"]);
        if claim["spec"]["storageClassName"] != name(class) {
            if names_its_class(&claim) {
                warn!("{target} gets the storage class {}: change that in its manifest, too", name(class));
            }
            claim["spec"]["storageClassName"] = json!(name(class));
            remove(&mut claim, "/spec", &["volumeAttributesClassName"]);
            remove(&mut claim, "/metadata/annotations", &[LAST_APPLIED]);
        }
        if !fits(&claim, class) {
            warn!("{target} becomes ReadWriteOnce, since {} has no other access mode", name(class));
            claim["spec"]["accessModes"] = json!(["ReadWriteOnce"]);
        }
        Ok((claim, None))
    }

    fn choose<'a>(&self, claim: &Value, classes: &'a [Value]) -> Result<&'a Value> {
        let usable = || classes.iter().filter(|class| class["provisioner"] != "kubernetes.io/no-provisioner");
        let find = |wanted: &str| {
            usable().find(|class| name(class) == wanted).ok_or_else(|| {
                let names = Vec::from_iter(usable().map(name)).join(", ");
                Error::failed(format!(
                    "needs the storage class {wanted:?}, but the cluster has [{names}]. Install it, or set `class`"
                ))
            })
        };
        if !self.class.is_empty() {
            return find(&self.class);
        }
        let former = find(text(claim, "/spec/storageClassName"));
        if self.prefer_class.is_empty() {
            return former;
        }
        // The class and the access modes of a PVC can't change, so its manager would have to replace it.
        let preferred = find(&self.prefer_class)?;
        Ok(former.ok().filter(|_| names_its_class(claim) || !fits(claim, preferred)).unwrap_or(preferred))
    }
}

fn fits(claim: &Value, class: &Value) -> bool {
    let is_shared =
        items(claim, "/spec/accessModes").iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany");
    !(is_shared && SINGLE_NODE.contains(&text(class, "/provisioner")))
}

/// True if the class is from the PVC's manifest, and not the cluster's default.
fn names_its_class(claim: &Value) -> bool {
    let managers = items(claim, "/metadata/managedFields");
    managers.iter().any(|manager| manager.pointer("/fieldsV1/f:spec/f:storageClassName").is_some())
        || annotation(claim, LAST_APPLIED).is_some_and(|applied| applied.contains("\"storageClassName\""))
}

/// Returns a saved volume, reserved for its PVC, on this node.
fn static_volume(saved: &Value, target: &str, node: &Value) -> Value {
    let (mut volume, (namespace, name)) = (saved.clone(), record::split(target));
    volume["spec"]["claimRef"] = json!({ "namespace": namespace, "name": name });
    if placement::affinity(saved).is_some_and(|affinity| !placement::fits(affinity, node)) {
        let term = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [placement::hostname(node)] });
        volume["spec"]["nodeAffinity"] =
            json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [term] }] } });
        warn!("the volume of {target} moves to {}: change that in its manifest, too", placement::name(node));
    }
    volume
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preferred_class_is_taken_unless_the_manager_of_the_pvc_would_object() {
        let all = [("ebs", "openebs.io/local"), ("host", "microk8s.io/hostpath")];
        let all = all.map(|(name, by)| json!({ "metadata": { "name": name }, "provisioner": by }));
        let chosen = |[class, prefer_class]: [&str; 2], had: &str, field: &str, mode: &str| {
            let metadata = json!({ "managedFields": [{ "fieldsV1": { "f:spec": { field: {} } } }] });
            let claim = json!({ "metadata": metadata, "spec": { "storageClassName": had, "accessModes": [mode] } });
            let classes = Classes { class: class.to_owned(), prefer_class: prefer_class.to_owned() };
            classes.choose(&claim, &all).ok().map(name)
        };
        let (once, named) = ("ReadWriteOnce", "f:storageClassName");
        assert_eq!(chosen(["", "ebs"], "host", "", once), Some("ebs"));
        assert_eq!(chosen(["", "ebs"], "host", named, once), Some("host"));
        assert_eq!(chosen(["", "ebs"], "host", "", "ReadWriteMany"), Some("host"));
        assert_eq!(chosen(["", "ebs"], "gone", named, once), Some("ebs"));
        assert_eq!(chosen(["ebs", ""], "host", named, once), Some("ebs"));
        assert_eq!(chosen(["", ""], "gone", "", once), None);
        assert_eq!(chosen(["", "gone"], "host", "", once), None);
    }
}
