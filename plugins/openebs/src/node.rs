//! On which node the data is.

use runbook_sdk::placement::{self, NoNode, hostname};
use runbook_sdk::{Result, conflict, invalid};
use serde_json::Value;

use crate::json::items;
use crate::volume::Volume;

/// The node of the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// Value of its label `kubernetes.io/hostname`.
    pub(crate) hostname: String,
    /// Otherwise an empty folder may mean: the wrong node.
    pub(crate) certain: bool,
    /// The Node object.
    pub(crate) node: Value,
}

/// What is known of where the data is, beside the volume.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hints {
    /// What the owner says.
    pub(crate) said: Option<String>,
    /// Nodes on which pods with the PVC run.
    pub(crate) running: Vec<String>,
    /// Nodes that were noted: by the scheduler for the first pod, or by an earlier try.
    pub(crate) noted: Vec<String>,
}

/// Finds the node of a volume's data.
///
/// # Errors
///
/// `conflict` where it cannot be known, is gone or is not ready; `invalid` where the owner names one that it cannot be.
pub(crate) fn find(volume: &Volume, nodes: &[Value], hints: &Hints) -> Result<Place> {
    let volume_name = volume.name();
    // A running pod sees the data now; notes may be old.
    let node = match (placement::find(&volume.0, nodes, &[&hints.running, &hints.noted]), &hints.said) {
        (Err(NoNode::NoneFits), _) => {
            let wanted = volume.affinity().map_or_else(String::new, |required| format!(" that fits {required}"));
            conflict!("volume {volume_name}: the cluster has no node{wanted}: bring back the node that has the data");
        }
        (_, Some(said)) => {
            let candidates = placement::candidates(&volume.0, nodes);
            let Some(node) = candidates.iter().copied().find(|node| placement::is_called(node, said)) else {
                let all: Vec<&str> = candidates.into_iter().map(hostname).collect();
                invalid!("node = {said:?}: the data of volume {volume_name} can be on: {}", all.join(", "));
            };
            node
        }
        (Ok(node), None) => node,
        (Err(NoNode::NoHint), None) => match placement::folder(&volume.0) {
            Some(path) => conflict!(
                "volume {volume_name} does not say on which node its data is, and no pod that uses it runs: find the node that \
                 has the folder {path}, and add node = \"NAME\" to the step"
            ),
            None => conflict!(
                "volume {volume_name} can be reached from every node, and no pod that uses it runs: add node = \"NAME\" of the node \
                 that the new volume is to be on to the step"
            ),
        },
        (Err(NoNode::Several(all)), None) => conflict!(
            "volume {volume_name}: pods that use it run on {}, and each may see a folder of its own: find out which has \
             the data, and add node = \"NAME\" to the step",
            all.join(" and ")
        ),
    };
    let hostname = hostname(node);
    if !is_ready(node) {
        conflict!(
            "node {hostname}, which has the data of volume {volume_name}, is not Ready: start it, then run this again"
        );
    }
    let certain = placement::folder(&volume.0).is_none()
        || (!volume.is_loose() && placement::candidates(&volume.0, nodes).len() == 1);
    Ok(Place { hostname: hostname.to_owned(), certain, node: node.clone() })
}

fn is_ready(node: &Value) -> bool {
    items(node, "/status/conditions").iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Kind;
    use serde_json::json;

    use super::*;
    use crate::volume::tests::hostpath;

    fn node(name: &str, ready: &str) -> Value {
        json!({
            "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        })
    }

    fn loose() -> Volume {
        let mut volume = hostpath();
        volume.0["spec"]["nodeAffinity"] = Value::Null;
        volume
    }

    fn hints(running: &[&str], noted: &[&str]) -> Hints {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Hints { said: None, running: owned(running), noted: owned(noted) }
    }

    #[test]
    fn the_volume_knows_best() {
        let nodes = [node("moe", "True"), node("larry", "True")];
        let place = find(&hostpath(), &nodes, &hints(&["larry"], &[])).unwrap();
        assert_eq!(place, Place { hostname: "moe".into(), certain: true, node: nodes[0].clone() });
        let gone = find(&hostpath(), &nodes[1..], &Hints::default()).unwrap_err();
        assert!(gone.kind() == Kind::Conflict && gone.message().contains("\"moe\""), "{gone}");
        let down = find(&hostpath(), &[node("moe", "Unknown")], &Hints::default()).unwrap_err();
        assert!(down.message().contains("not Ready"), "{down}");
    }

    #[test]
    fn a_volume_that_does_not_say_is_found_by_its_users() {
        let nodes = [node("moe", "True"), node("larry", "True")];
        let find = |hints: &Hints| find(&loose(), &nodes, hints);
        assert_eq!(
            find(&hints(&["larry", "larry"], &["moe"])).unwrap(),
            Place { hostname: "larry".into(), certain: false, node: nodes[1].clone() }
        );
        assert_eq!(find(&hints(&[], &["moe"])).unwrap().hostname, "moe");
        for (hints, expected) in
            [(hints(&[], &[]), "default-storage/x"), (hints(&["moe", "larry"], &[]), "larry and moe")]
        {
            let error = find(&hints).unwrap_err();
            assert!(error.kind() == Kind::Conflict && error.message().contains(expected), "{error}");
        }
        let said = |name: &str| Hints { said: Some(name.to_owned()), ..Hints::default() };
        assert_eq!(find(&said("moe")).unwrap().hostname, "moe");
        assert_eq!(find(&said("curly")).unwrap_err().kind(), Kind::Invalid);
    }

    #[test]
    fn a_single_node_needs_no_hint() {
        assert_eq!(find(&loose(), &[node("moe", "True")], &Hints::default()).unwrap().hostname, "moe");
    }
}
