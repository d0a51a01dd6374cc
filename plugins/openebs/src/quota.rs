//! Parses the API server's message when a ResourceQuota refuses a dry run. The application still runs then, and uses
//! room that the copy will get.
//!
//! The message has the form `exceeded quota: NAME, requested: pods=1,limits.cpu=1, used: pods=2,..., limited:
//! pods=2,...`. The API server's answer has no field for the quota or its amounts.

use runbook_sdk::prelude::*;

use crate::json::{items, text};
use crate::quantity;

const EXCEEDED: &str = "exceeded quota: ";

/// True if this is such a refusal.
pub(crate) fn is_exceeded(refusal: &str) -> bool {
    refusal.contains(EXCEEDED)
}

/// True if a pod counts against quotas: it hasn't ended.
pub(crate) fn is_counted(pod: &Value) -> bool {
    !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

/// True if the refusal is a quota's, and the quota has room once these pods are gone.
pub(crate) fn fits_without(refusal: &str, pods: &[&Value]) -> bool {
    let Some((_, refusal)) = refusal.split_once(EXCEEDED) else { return false };
    let [requested, used, limited] = ["requested: ", "used: ", "limited: "].map(|label| amounts(refusal, label));
    let of =
        |amounts: &[(&str, Option<u128>)], wanted: &str| amounts.iter().find(|(resource, _)| *resource == wanted)?.1;
    let fits = |(resource, amount): &(&str, Option<u128>)| {
        let freed: u128 = pods.iter().map(|pod| usage(pod, resource)).sum();
        Some(of(&used, resource)?.saturating_sub(freed).checked_add((*amount)?)? <= of(&limited, resource)?)
    };
    !requested.is_empty() && requested.iter().all(|request| fits(request) == Some(true))
}

/// Parses the list of `resource=amount` after a label. Amounts are in thousandths.
fn amounts<'a>(refusal: &'a str, label: &str) -> Vec<(&'a str, Option<u128>)> {
    let list = refusal.split_once(label).and_then(|(_, rest)| rest.split(' ').next()).unwrap_or_default();
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(resource, amount)| (resource, quantity::thousandths(amount))).collect()
}

/// Returns how much of a quota's resource a pod uses at least, in thousandths.
fn usage(pod: &Value, resource: &str) -> u128 {
    let (side, resource) = match resource.split_once('.') {
        _ if matches!(resource, "pods" | "count/pods") => return 1000,
        Some((side @ ("limits" | "requests"), resource)) => (side, resource),
        _ => ("requests", resource),
    };
    let amounts =
        items(pod, "/spec/containers").iter().filter_map(|container| container["resources"][side][resource].as_str());
    amounts.filter_map(quantity::thousandths).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_of_the_application_counts_as_free() {
        let pod = json!({ "spec": { "containers": [{ "resources": { "limits": { "cpu": "500m" } } }] } });
        let refusal = |cpu: &str| {
            format!(
                "pods \"p\" is forbidden: exceeded quota: q, requested: limits.cpu={cpu},pods=1, used: limits.cpu=900m,pods=2, \
                 limited: limits.cpu=1,pods=2"
            )
        };
        assert!(fits_without(&refusal("600m"), &[&pod]));
        assert!(!fits_without(&refusal("601m"), &[&pod]));
        assert!(!fits_without(&refusal("1m"), &[]));
        assert!(!fits_without(&refusal("much"), &[&pod]));
        assert!(!fits_without("failed quota: q: must specify limits.cpu", &[&pod]));
        assert!(!fits_without("exceeded quota: in other words", &[&pod]));
    }
}
