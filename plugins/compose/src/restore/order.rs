//! Sorts containers into waves. All of one wave can be created or started side by side.

use crate::catalog::{Container, Endpoint, Stack};

/// Containers that one job creates or starts: those that Compose handles in a stack, or else a single one.
#[derive(Debug, Clone)]
pub(crate) struct Unit<'a> {
    pub(crate) stack: &'a Stack,
    pub(crate) containers: Vec<&'a Container>,
}

impl Unit<'_> {
    /// True if it can't start without the other one.
    pub(super) fn needs(&self, other: &Unit<'_>) -> bool {
        let mut names = self.containers.iter().flat_map(|container| container.needs.iter().chain(&container.after));
        names.any(|name| other.containers.iter().any(|container| container.name == *name))
    }

    /// True if Docker might give it an address that the other one asks for.
    pub(super) fn may_take_address(&self, other: &Unit<'_>) -> bool {
        let is_fixed = |it: &&Endpoint| !it.ipv4.is_empty() || !it.ipv6.is_empty();
        let mut theirs = other.containers.iter().flat_map(|it| &it.networks).filter(is_fixed);
        let ours = || self.containers.iter().flat_map(|it| &it.networks).filter(|it| !is_fixed(it));
        theirs.any(|fixed| ours().any(|it| it.network == fixed.network))
    }

    /// True if it can reach a database of another stack, which it may need.
    pub(super) fn may_use(&self, other: &Unit<'_>) -> bool {
        let theirs = other.containers.iter().filter(|it| it.has_database).flat_map(|it| &it.networks);
        let mut theirs = theirs.filter(|endpoint| !matches!(endpoint.network.as_str(), "none" | "bridge"));
        let is_ours =
            |network: &String| self.containers.iter().flat_map(|it| &it.networks).any(|it| it.network == *network);
        self.stack.name != other.stack.name && theirs.any(|endpoint| is_ours(&endpoint.network))
    }
}

/// Puts each unit after those that it needs, and if that makes no circle, after those whose address it may take,
/// or that it may use.
pub(crate) fn waves(units: Vec<Unit<'_>>) -> Vec<Vec<Unit<'_>>> {
    runbook_backup_core::order::waves(units, &[&|a, b| a.needs(b), &|a, b| a.may_take_address(b), &|a, b| a.may_use(b)])
}

#[cfg(test)]
mod tests {
    use runbook_sdk::prelude::*;

    use super::*;

    fn order(containers: &Value) -> Vec<String> {
        let stack = |container: &Value| json!({ "name": container["name"], "containers": [container] });
        let stacks: Vec<Stack> =
            serde_json::from_value(containers.as_array().unwrap().iter().map(stack).collect()).unwrap();
        let units = stacks.iter().map(|stack| Unit { stack, containers: stack.containers.iter().collect() }).collect();
        waves(units).iter().map(|wave| crate::words::list(wave.iter().map(|unit| &unit.stack.name))).collect()
    }

    #[test]
    fn a_vpn_and_a_shared_database_come_first() {
        let shared = json!([{ "network": "data" }]);
        let containers = json!([
            { "name": "app", "networks": shared }, { "name": "arr", "needs": ["vpn"] }, { "name": "blog" },
            { "name": "mongo", "networks": shared, "has_database": true }, { "name": "vpn" },
        ]);
        assert_eq!(order(&containers), ["blog, mongo, vpn", "app, arr"]);
    }

    #[test]
    fn a_fixed_address_is_taken_first() {
        let proxy = json!({ "name": "proxy", "networks": [{ "network": "web", "ipv4": "172.30.0.2" }] });
        assert_eq!(order(&json!([{ "name": "app", "networks": [{ "network": "web" }] }, proxy])), ["proxy", "app"]);
    }

    #[test]
    fn a_circle_keeps_nobody_from_starting() {
        let database = |name| json!({ "name": name, "networks": [{ "network": "proxy" }], "has_database": true });
        assert_eq!(order(&json!([database("a"), database("b")])), ["a, b"]);
        assert_eq!(order(&json!([{ "name": "a", "needs": ["b"] }, { "name": "b", "needs": ["a"] }])), ["a, b"]);
    }
}
