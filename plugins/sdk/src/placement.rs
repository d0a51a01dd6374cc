//! Finds the node that has the data of a PersistentVolume. Volumes and nodes are JSON, as [`Cluster`](crate::Cluster) returns them.
//!
//! ```
//! # use runbook_sdk::{placement, prelude::*};
//! let nodes = ["moe", "lisa"].map(|name| json!({ "metadata": { "name": name } }));
//! let on_lisa = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["lisa"] }] });
//! let volume = json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [on_lisa] } } } });
//! assert_eq!(placement::find(&volume, &nodes, &[]), Ok(&nodes[1]));
//! ```

use serde_json::Value;

/// The reason why no node can be named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoNode {
    /// No node of the cluster fits the volume's node affinity.
    NoneFits,
    /// Several nodes fit, and no hint names one of them.
    NoHint,
    /// The hints name all of these nodes, each of which may have a folder of its own.
    Several(Vec<String>),
}

/// Finds the volume's node.
///
/// The node affinity decides. If several nodes fit it, the first of the `hints` that names any of them decides, so put the best evidence
/// first, such as the nodes of running pods. A hint may use a node's name or its hostname label.
///
/// # Errors
///
/// [`NoNode`] if the answer isn't exactly one node.
pub fn find<'a>(volume: &Value, nodes: &'a [Value], hints: &[&[String]]) -> Result<&'a Value, NoNode> {
    let candidates = candidates(volume, nodes);
    match candidates.as_slice() {
        [] => return Err(NoNode::NoneFits),
        [only] => return Ok(only),
        _ => {}
    }
    for names in hints.iter().filter(|names| !names.is_empty()) {
        let named: Vec<&Value> =
            candidates.iter().copied().filter(|node| names.iter().any(|name| is_called(node, name))).collect();
        match named.as_slice() {
            [] => {}
            [node] => return Ok(node),
            several => {
                let mut names: Vec<String> = several.iter().map(|node| name(node).to_owned()).collect();
                names.sort();
                return Err(NoNode::Several(names));
            }
        }
    }
    Err(NoNode::NoHint)
}

/// Returns the nodes on which a pod can use the volume.
pub fn candidates<'a>(volume: &Value, nodes: &'a [Value]) -> Vec<&'a Value> {
    nodes.iter().filter(|node| affinity(volume).is_none_or(|selector| fits(selector, node))).collect()
}

/// Returns the node selector that the volume requires, if it has one.
pub fn affinity(volume: &Value) -> Option<&Value> {
    volume.pointer("/spec/nodeAffinity/required").filter(|selector| selector.is_object())
}

/// Returns the path on the node of a `local` or `hostPath` volume.
pub fn folder(volume: &Value) -> Option<&str> {
    ["local", "hostPath"].iter().find_map(|source| volume["spec"][source]["path"].as_str())
}

/// Returns the name of a node.
pub fn name(node: &Value) -> &str {
    node["metadata"]["name"].as_str().unwrap_or_default()
}

/// True for a node of Talos, on which nobody can log in.
pub fn is_talos(node: &Value) -> bool {
    node["status"]["nodeInfo"]["osImage"].as_str().is_some_and(|system| system.starts_with("Talos"))
}

/// Returns a node's label `kubernetes.io/hostname`, which may differ from its name.
pub fn hostname(node: &Value) -> &str {
    node["metadata"]["labels"]["kubernetes.io/hostname"].as_str().unwrap_or_else(|| name(node))
}

/// True if this is the node's name or its hostname label.
pub fn is_called(node: &Value, called: &str) -> bool {
    name(node) == called || hostname(node) == called
}

/// True if the node fits a node selector, by the scheduler's rules: all requirements of any one term hold. An empty term, or one that
/// isn't understood, fits no node.
pub fn fits(selector: &Value, node: &Value) -> bool {
    items(&selector["nodeSelectorTerms"]).iter().any(|term| {
        let (labels, fields) = (items(&term["matchExpressions"]), items(&term["matchFields"]));
        let label = |rule: &Value| node["metadata"]["labels"][rule["key"].as_str().unwrap_or_default()].as_str();
        !(labels.is_empty() && fields.is_empty())
            && labels.iter().all(|rule| holds(rule, label(rule)))
            && fields.iter().all(|rule| rule["key"] == "metadata.name" && holds(rule, Some(name(node))))
    })
}

fn holds(requirement: &Value, value: Option<&str>) -> bool {
    let values = items(&requirement["values"]);
    let is_listed = value.is_some_and(|value| values.iter().any(|listed| listed == value));
    let number = |text: Option<&str>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first().and_then(Value::as_str)));
    match requirement["operator"].as_str() {
        Some("In") => is_listed,
        Some("NotIn") => !is_listed,
        Some("Exists") => value.is_some(),
        Some("DoesNotExist") => value.is_none(),
        Some("Gt") => numbers.is_some_and(|(value, limit)| value > limit),
        Some("Lt") => numbers.is_some_and(|(value, limit)| value < limit),
        _ => false,
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nodes() -> [Value; 3] {
        [
            json!({ "metadata": { "name": "a", "labels": { "kubernetes.io/hostname": "moe", "zone": "cellar", "rack": "2" } } }),
            json!({ "metadata": { "name": "b", "labels": { "zone": "cellar", "rack": "10", "ssd": "" } } }),
            json!({ "metadata": { "name": "c" } }),
        ]
    }

    fn rule(key: &str, operator: &str, values: &[&str]) -> Value {
        json!({ "key": key, "operator": operator, "values": values })
    }

    fn volume(terms: &Value) -> Value {
        json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } } })
    }

    #[test]
    fn every_form_of_affinity_is_understood() {
        let labels = |rules: &[Value]| json!([{ "matchExpressions": rules }]);
        let named = |operator: &str, name: &str| json!({ "matchFields": [rule("metadata.name", operator, &[name])] });
        for (terms, expected) in [
            (labels(&[rule("kubernetes.io/hostname", "In", &["x", "moe"])]), "a"),
            (labels(&[rule("zone", "In", &["cellar"]), rule("ssd", "Exists", &[])]), "b"),
            (labels(&[rule("zone", "NotIn", &["cellar"])]), "c"),
            (labels(&[rule("ssd", "DoesNotExist", &[])]), "ac"),
            (labels(&[rule("rack", "Gt", &["9"])]), "b"),
            (labels(&[rule("rack", "Lt", &["9"])]), "a"),
            (labels(&[rule("zone", "Gt", &["1"])]), ""),
            (labels(&[rule("zone", "Near", &["cellar"])]), ""),
            (json!([named("In", "b")]), "b"),
            (json!([named("In", "gone"), named("NotIn", "b")]), "ac"),
            (
                json!([{ "matchFields": [rule("metadata.name", "In", &["c"])], "matchExpressions": [rule("zone", "Exists", &[])] }]),
                "",
            ),
            (json!([{}]), ""),
        ] {
            let found: String = candidates(&volume(&terms), &nodes()).into_iter().map(name).collect();
            assert_eq!(found, expected, "{terms}");
        }
    }

    #[test]
    fn hints_only_choose_among_the_nodes_that_fit() {
        let (nodes, cellar) = (nodes(), volume(&json!([{ "matchExpressions": [rule("zone", "In", &["cellar"])] }])));
        let found = |volume: &Value, best: &[&str], next: &[&str]| {
            let [best, next] = [best, next].map(|names| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>());
            find(volume, &nodes, &[&best, &next]).map(name)
        };
        assert_eq!(found(&cellar, &["b", "b"], &["a"]), Ok("b"));
        assert_eq!(found(&cellar, &["c"], &["moe"]), Ok("a"));
        assert_eq!(found(&cellar, &["c"], &[]), Err(NoNode::NoHint));
        assert_eq!(found(&json!({}), &["c", "a"], &["b"]), Err(NoNode::Several(vec!["a".into(), "c".into()])));
        assert_eq!(found(&volume(&json!([])), &["a"], &[]), Err(NoNode::NoneFits));
    }
}
