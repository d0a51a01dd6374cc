//! The datasets of a host, with the properties of those that a service uses.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use super::ALL;
use crate::dataset::{is_within, parent};
use crate::place::{AFTER, ASIDE};

const COLUMNS: &str = "name,origin,readonly,runbook:moved,runbook:active,runbook:idle";

/// A dataset in the list of all. The properties may be inherited.
#[derive(Debug, Clone, Default)]
pub(super) struct Listed {
    /// The dataset that it's a clone of.
    pub(super) origin: Option<String>,
    pub(super) is_readonly: bool,
    /// The time at which it was moved aside.
    pub(super) moved: Option<u64>,
    pub(super) is_active: bool,
    pub(super) idle: Option<String>,
}

/// The properties of a dataset.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    values: BTreeMap<String, String>,
    /// The properties that are set on the dataset itself.
    pub(super) own: BTreeMap<String, String>,
}

impl Node {
    /// Returns a property, or an empty text.
    pub(super) fn get(&self, property: &str) -> &str {
        self.values.get(property).map_or("", String::as_str)
    }

    pub(super) fn bytes(&self, property: &str) -> u64 {
        self.get(property).parse().unwrap_or_default()
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.get("mounted") == "yes"
    }
}

/// The datasets of a host.
#[derive(Debug, Default)]
pub(super) struct Pools {
    pub(super) host: String,
    pub(super) listed: BTreeMap<String, Listed>,
    nodes: BTreeMap<String, Node>,
}

impl Pools {
    /// Lists all datasets, and reads the properties of these, of those below them, and of their parents.
    pub(super) fn read(machine: &Machine, roots: &[&str]) -> Result<Self> {
        let list = machine.cmd(["zfs", "list", "-H", "-o", COLUMNS, "-t", "filesystem,volume"]);
        let list = list.privileged().reads(ALL).observe()?.ok()?.text();
        let mut pools = Self { host: machine.name(), listed: parse_list(&list), nodes: BTreeMap::new() };
        pools.load(machine, roots)?;
        Ok(pools)
    }

    /// Reads the properties of more datasets.
    pub(super) fn load(&mut self, machine: &Machine, roots: &[&str]) -> Result<()> {
        let is_wanted = |name: &&String| roots.iter().any(|root| is_within(name, root) || parent(root) == *name);
        let names: Vec<&String> = self.listed.keys().filter(is_wanted).collect();
        if names.is_empty() {
            return Ok(());
        }
        let get = machine.cmd(["zfs", "get", "-Hp", "-o", "name,property,value,source", "all"]).args(names.clone());
        let nodes = parse_nodes(&get.privileged().reads(ALL).observe()?.ok()?.text());
        if let Some(name) = names.iter().find(|name| nodes.get(**name).is_none_or(|node| node.get("type").is_empty())) {
            fail!("zfs on {} lists {name}, but doesn't give its properties", self.host);
        }
        self.nodes.extend(nodes);
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Node> {
        self.nodes.get(name)
    }

    /// Returns a dataset that has to be there.
    pub(super) fn existing(&self, name: &str) -> Result<&Node> {
        let missing = || Error::new(Kind::NotFound, format!("there is no dataset {name} on {}", self.host));
        self.get(name).ok_or_else(missing)
    }

    /// Returns these datasets and those below them.
    pub(super) fn within(&self, roots: &[&str]) -> Vec<(&str, &Node)> {
        let all = self.nodes.iter().map(|(name, node)| (name.as_str(), node));
        all.filter(|(name, _)| roots.iter().any(|root| is_within(name, root))).collect()
    }

    /// Returns the names of these datasets and of those below them, without those that were moved aside.
    ///
    /// The name counts, too: a dataset that a person has renamed back still has the property, and its children inherit it.
    pub(super) fn in_use(&self, roots: &[&str]) -> Vec<&str> {
        let is_aside = |name: &str| {
            let mut rests = roots.iter().filter(|root| is_within(name, root)).map(|root| &name[root.len()..]);
            rests.any(|rest| rest.contains(ASIDE) || rest.contains(AFTER))
                && self.listed.get(name).is_some_and(|listed| listed.moved.is_some())
        };
        self.within(roots).into_iter().map(|(name, _)| name).filter(|name| !is_aside(name)).collect()
    }

    /// Returns a sentence for each of these datasets that should be mounted, and isn't.
    pub(super) fn unmounted(&self, roots: &[&str]) -> Vec<String> {
        let sentence = |name: &str| {
            let node = self.get(name)?;
            let (folder, host) = (node.get("mountpoint"), &self.host);
            (folder.starts_with('/') && node.get("canmount") == "on" && !node.is_mounted())
                .then(|| format!("{name} on {host} isn't mounted, so anything written to {folder} there isn't copied."))
        };
        self.in_use(roots).into_iter().filter_map(sentence).collect()
    }

    /// Refuses if one of these datasets can't be created, or its key isn't loaded.
    pub(super) fn require_usable(&self, roots: &[&str]) -> Result<()> {
        let host = &self.host;
        for root in roots {
            let above = parent(root);
            let Some(node) = self.get(above) else {
                conflict!("there is no {above} on {host}. Import its pool, or create it: sudo zfs create -p '{above}'");
            };
            let used = self.in_use(&[root]);
            let mut needed = used.iter().filter_map(|name| Some((*name, self.get(name)?))).chain([(above, node)]);
            if let Some((name, node)) = needed.find(|(_, node)| node.get("keystatus") == "unavailable") {
                let owner = node.get("encryptionroot");
                conflict!("{name} on {host} is encrypted, and its key isn't loaded: sudo zfs load-key '{owner}'");
            }
        }
        Ok(())
    }
}

fn parse_list(text: &str) -> BTreeMap<String, Listed> {
    let line = |line: &str| {
        let [name, origin, readonly, moved, active, idle] = line.split('\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        let listed = Listed {
            origin: origin.split_once('@').map(|(dataset, _)| dataset.to_owned()),
            is_readonly: readonly == "on",
            moved: moved.parse().ok(),
            is_active: active != "-",
            idle: Some(idle.to_owned()).filter(|idle| idle != "-"),
        };
        Some((name.to_owned(), listed))
    };
    text.lines().filter_map(line).collect()
}

fn parse_nodes(text: &str) -> BTreeMap<String, Node> {
    let mut nodes: BTreeMap<String, Node> = BTreeMap::new();
    for line in text.lines() {
        let Some((fields, source)) = line.rsplit_once('\t') else { continue };
        let [name, property, value] = fields.splitn(3, '\t').collect::<Vec<_>>()[..] else { continue };
        let node = nodes.entry(name.to_owned()).or_default();
        node.values.insert(property.to_owned(), value.to_owned());
        if matches!(source, "local" | "received") {
            node.own.insert(property.to_owned(), value.to_owned());
        }
    }
    nodes
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Makes datasets from their properties, as in "mountpoint=/srv !quota=5". A `!` sets one on the dataset itself.
    pub(in crate::site) fn pools(datasets: &[(&str, &str)]) -> Pools {
        let mut lines = Vec::new();
        for (name, properties) in datasets {
            for word in ["type=filesystem"].into_iter().chain(properties.split_whitespace()) {
                let (word, source) = word.strip_prefix('!').map_or((word, "default"), |word| (word, "local"));
                lines.push(format!("{name}\t{}\t{source}", word.replacen('=', "\t", 1)));
            }
        }
        Pools { host: "nas".into(), nodes: parse_nodes(&lines.join("\n")), ..Pools::default() }
    }

    #[test]
    fn datasets_that_were_moved_aside_are_not_in_use() {
        let mut found = pools(&[("t/a", ""), ("t/a/db", ""), ("t/a/db.before-x", ""), ("t/ab", "")]);
        found.listed = parse_list("t/a\tt/c@x\toff\t-\tyes\t-\nt/a/db.before-x\t-\ton\t17\t-\t-");
        assert_eq!(found.in_use(&["t/a"]), ["t/a", "t/a/db"]);
        assert!(found.listed["t/a"].is_active && found.listed["t/a"].origin.as_deref() == Some("t/c"));
    }

    #[test]
    fn a_dataset_that_was_renamed_back_is_in_use() {
        let mut found = pools(&[("t/a", ""), ("t/a/db", ""), ("t/b.before-x", "")]);
        let moved = ["t/a", "t/a/db", "t/b.before-x"].map(|name| format!("{name}\t-\toff\t17\t-\t-"));
        found.listed = parse_list(&moved.join("\n"));
        assert_eq!(found.in_use(&["t/a", "t/b.before-x"]), ["t/a", "t/a/db", "t/b.before-x"]);
    }

    #[test]
    fn only_datasets_that_should_be_mounted_are_missed() {
        let found = pools(&[
            ("t/a", "mountpoint=/a canmount=on mounted=yes"),
            ("t/a/db", "mountpoint=/a/db canmount=on mounted=no"),
            ("t/a/pvc", "mountpoint=legacy canmount=on mounted=no"),
            ("t/a/spare", "mountpoint=/a/db canmount=noauto mounted=no"),
        ]);
        let missed = found.unmounted(&["t/a"]);
        assert_eq!(missed, ["t/a/db on nas isn't mounted, so anything written to /a/db there isn't copied."]);
    }

    #[test]
    fn a_missing_pool_or_key_is_named() {
        let found = pools(&[("t", ""), ("t/a", ""), ("t/a/db", "keystatus=unavailable encryptionroot=t/a/db")]);
        let refusal = |root| found.require_usable(&[root]).unwrap_err().message().to_owned();
        assert!(refusal("t/a").ends_with("sudo zfs load-key 't/a/db'"));
        assert!(refusal("t/a/db/new").ends_with("sudo zfs load-key 't/a/db'"));
        assert!(refusal("u/k3s/a").ends_with("sudo zfs create -p 'u/k3s'"));
        assert!(found.require_usable(&["t/new"]).is_ok());
    }
}
