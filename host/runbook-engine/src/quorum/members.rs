//! Works out which member of a quorum a change concerns, and what it does to it.

use runbook_language::plan::Quorum;
use runbook_model::call::{Change, FileWant, KubeWrite, ObjectRef, SshWrite, Target, WriteOp};
use runbook_model::facet::{Facet, at_or_below, normalize_path};
use serde_json::Value;

/// In `alters`: the change only starts what its other facets name.
const UP: &str = "quorum:up";
/// In `alters`: the change stops what its other facets name, and leaves it stopped.
const DOWN: &str = "quorum:down";
/// In `alters`: the change takes nothing down.
const NONE: &str = "quorum:none";

/// The effect of a change on a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impact {
    /// The change starts the member.
    Starts,
    /// The change is a command that doesn't say what it alters.
    Unknown,
    /// The change alters a part of the member, which may take it down.
    Alters,
    /// The change stops the member and leaves it stopped.
    Stops,
    /// The change reboots the member's machine, or takes its node out of the cluster.
    TakesMachine,
}

/// Returns the member that a change concerns.
pub(super) fn impact(quorum: &Quorum, target: &Target, change: &Change) -> Option<(String, Impact)> {
    let (member, impact) = match (target, &change.op) {
        (Target::Cluster(_), WriteOp::Kube(op)) => (leaving_node(op)?, Impact::TakesMachine),
        (Target::Machine(name), _) => (name.clone(), on_machine(quorum, target, change)?),
        _ => return None,
    };
    (quorum.hosts.len() >= 2 && quorum.hosts.contains(&member)).then_some((member, impact))
}

fn on_machine(quorum: &Quorum, target: &Target, change: &Change) -> Option<Impact> {
    let alters = &change.effect.alters;
    let says = |word: &str| alters.iter().any(|part| part == word);
    let hits = |part: &String| quorum.alters.iter().any(|own| facet(target, own).overlaps(&facet(target, part)));
    // Every service declares that it writes below /var, so only a service's name shows that it is the member.
    let names_it = alters.iter().any(|part| !part.starts_with("path:") && hits(part));
    match &change.op {
        WriteOp::Ssh(SshWrite::Reboot { .. }) => Some(Impact::TakesMachine),
        _ if says(NONE) => None,
        _ if says(UP) => names_it.then_some(Impact::Starts),
        _ if says(DOWN) && names_it => Some(Impact::Stops),
        WriteOp::Ssh(SshWrite::Run { .. } | SshWrite::Confirm { .. }) if alters.iter().all(|part| part == DOWN) => {
            Some(if says(DOWN) { Impact::Stops } else { Impact::Unknown })
        }
        WriteOp::Files(op) if op.want == FileWant::Absent && removes_it(quorum, &op.path) => Some(Impact::Stops),
        WriteOp::Files(op) if hits(&format!("path:{}", op.path)) => Some(Impact::Alters),
        _ => alters.iter().any(hits).then_some(Impact::Alters),
    }
}

/// A service and a container of one name count as the same member.
fn facet(target: &Target, part: &str) -> Facet {
    match part.strip_prefix("container:") {
        Some(name) => Facet::part(target, format!("service:{name}")),
        None => Facet::part(target, part),
    }
}

/// True if removing this path removes a whole part of the member.
fn removes_it(quorum: &Quorum, path: &str) -> bool {
    let mut own = quorum.alters.iter().filter_map(|part| part.strip_prefix("path:"));
    own.any(|own| at_or_below(&normalize_path(own), &normalize_path(path)))
}

/// Returns the services that the quorum names in its `alters`.
pub(crate) fn services(quorum: &Quorum) -> impl Iterator<Item = &str> {
    quorum.alters.iter().filter_map(|part| part.strip_prefix("service:")?.split(':').next())
}

/// Returns the node that a change cordons or deletes. A node has the name of its host.
fn leaving_node(op: &KubeWrite) -> Option<String> {
    match op {
        KubeWrite::Delete { object, .. } => node_name(object.clone()),
        op => cordoned_node(op),
    }
}

/// Returns the node that a change cordons.
pub(crate) fn cordoned_node(op: &KubeWrite) -> Option<String> {
    match op {
        KubeWrite::Patch { object, patch, .. } if cordons(patch) => node_name(object.clone()),
        KubeWrite::Apply { manifest, .. } if cordons(manifest) => node_name(ObjectRef::of(manifest).ok()?),
        _ => None,
    }
}

fn node_name(object: ObjectRef) -> Option<String> {
    (object.kind.kind == "Node" && object.kind.group.is_empty()).then_some(object.name)
}

/// Returns true if a manifest or a patch of any type keeps new pods from a node.
fn cordons(wanted: &Value) -> bool {
    let is_one = |change: &Value| change["path"] == "/spec/unschedulable" && change["value"] == true;
    wanted["spec"]["unschedulable"] == true || wanted.as_array().is_some_and(|changes| changes.iter().any(is_one))
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{Command, Effect, PatchType, Undo};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_command_is_judged_by_what_it_says_it_alters() {
        let quorum = Quorum {
            name: "etcd".to_owned(),
            hosts: ["n1", "n2", "n3"].map(str::to_owned).into(),
            healthy: Vec::new(),
            alters: ["service:etcd", "path:/var/lib/etcd"].map(str::to_owned).into(),
            within_ms: None,
            data: None,
        };
        let cases: [(&[&str], Option<Impact>); 9] = [
            (&[], Some(Impact::Unknown)),
            (&["service:etcd.service:active", DOWN], Some(Impact::Stops)),
            (&["container:etcd"], Some(Impact::Alters)),
            (&["service:etcd:active", "path:/var", UP], Some(Impact::Starts)),
            (&["service:nginx:active", "path:/var", UP], None),
            (&["service:nginx:active", "path:/var", DOWN], Some(Impact::Alters)),
            (&["service:etcd:enabled", NONE], None),
            (&["path:/var/lib/etcd/snapshot.db", NONE], None),
            (&["path:/srv"], None),
        ];
        for (alters, expected) in cases {
            let op = WriteOp::Ssh(SshWrite::Run {
                pipeline: vec![Command::default()],
                done_when: None,
                undo: Undo::Harmless,
            });
            let effect = Effect { alters: alters.iter().map(|part| (*part).to_owned()).collect(), ..Effect::default() };
            let found = impact(&quorum, &Target::Machine("n1".to_owned()), &Change { op, effect });
            assert_eq!(found.map(|(_, impact)| impact), expected, "{alters:?}");
        }
    }

    #[test]
    fn a_node_leaves_however_it_is_cordoned() {
        let node = |spec: Value| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": spec});
        let object = ObjectRef::of(&node(json!({}))).expect("it is one");
        let patch =
            |patch_type, patch| KubeWrite::Patch { object: object.clone(), patch_type, patch, subresource: None };
        let apply = |unschedulable: bool| KubeWrite::Apply {
            manifest: node(json!({"unschedulable": unschedulable})),
            force: false,
        };
        let change = |value: bool| json!([{"op": "add", "path": "/spec/unschedulable", "value": value}]);
        let merge = |value: bool| json!({"spec": {"unschedulable": value}});
        for value in [true, false] {
            let acts =
                [patch(PatchType::Merge, merge(value)), patch(PatchType::JsonPatch, change(value)), apply(value)];
            for op in acts {
                assert_eq!(leaving_node(&op).as_deref(), value.then_some("n1"), "{op:?}");
            }
        }
    }
}
