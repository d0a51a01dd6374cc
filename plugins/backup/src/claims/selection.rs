//! Decides which saved PVCs a restore is about, which names they get, and what it may replace.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use super::history::Histories;
use super::record::split;

/// The start of an entry of `except` or `replace` that names a Secret.
pub(super) const SECRET: &str = "secret:";

/// The user's selection.
#[derive(Input)]
pub(crate) struct Selection {
    /// One PVC, as NAMESPACE/NAME, whose data and Secrets are replaced in any case. `snapshot` may be of another PVC.
    #[input(default = "")]
    pub(super) claim: String,
    /// Only these saved PVCs, each as NAMESPACE/NAME or NAMESPACE. By default, all of them.
    #[input(default = [])]
    only: Vec<String>,
    /// PVCs to leave out, in the same form, and Secrets to leave as they are, as secret:NAMESPACE/NAME.
    #[input(default = [])]
    except: Vec<String>,
    /// The PVCs and Secrets that may be replaced, as in `except`, or "*". A PVC includes the Secrets of its workloads.
    #[input(default = [])]
    replace: Vec<String>,
    /// Other namespaces or names, such as { old = "apps", "media/pics" = "media/photos" }.
    #[input(default)]
    rename: BTreeMap<String, String>,
    /// IDs of snapshots to take in place of the newest ones of their PVCs, separated by commas.
    #[input(default = "", pattern = "^([0-9a-f]{8,64}[, ]*)*$")]
    snapshot: String,
}

/// True if an entry stands for the PVC NAMESPACE/NAME.
fn covers(entry: &str, key: &str) -> bool {
    entry == "*" || entry == key || entry == split(key).0
}

fn is_key(key: &str) -> bool {
    let is_name = |name: &str, signs: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || signs.contains(c))
    };
    is_name(split(key).0, "-") && is_name(split(key).1, "-.")
}

impl Selection {
    pub(super) fn snapshots(&self) -> Vec<&str> {
        self.snapshot.split([',', ' ']).filter(|id| !id.is_empty()).collect()
    }

    pub(super) fn is_partial(&self) -> bool {
        !self.claim.is_empty() || !self.only.is_empty()
    }

    /// Returns the selected PVCs, each with the name that it gets. Fails for a name or ID that fits nothing.
    pub(super) fn select<'a>(&self, saved: &'a Histories<'_>) -> Result<BTreeMap<&'a str, String>> {
        let keys = || saved.keys().map(String::as_str);
        let lacks = |what: &str| {
            format!("the repository has no backup of {what}. It has {}", Vec::from_iter(keys()).join(", "))
        };
        let owner = |id: &str| {
            let found = keys().find(|key| saved[*key].iter().any(|snapshot| snapshot.id.starts_with(id)));
            found.context(format!("no PVC has the snapshot {id}"))
        };
        let owners: Vec<&str> = self.snapshots().into_iter().map(owner).collect::<Result<_>>()?;
        if !self.claim.is_empty() {
            ensure!(is_key(&self.claim), "name the PVC as NAMESPACE/NAME: --var claim=media/photos");
            let is_alone = self.only.is_empty() && self.rename.is_empty() && owners.len() < 2;
            ensure!(is_alone, "`claim` goes with one `snapshot` at most, and with neither `only` nor `rename`");
            let source = owners.first().copied().or_else(|| keys().find(|key| *key == self.claim));
            return Ok(BTreeMap::from([(source.context(lacks(&self.claim))?, self.claim.clone())]));
        }

        for entry in self.rename.keys() {
            ensure!(entry != "*" && keys().any(|key| covers(entry, key)), "{}", lacks(entry));
        }
        for entry in self.only.iter().chain(&self.replace).chain(&self.except).filter(|it| !it.starts_with(SECRET)) {
            ensure!(keys().any(|key| self.names(std::slice::from_ref(entry), key)), "{}", lacks(entry));
        }
        let mut selected = BTreeMap::new();
        for key in keys().filter(|key| (self.only.is_empty() || self.names(&self.only, key)) && !self.leaves_out(key)) {
            let target = self.target(key);
            ensure!(is_key(&target), "`rename` makes {target:?} of {key}, which isn't a NAMESPACE/NAME");
            ensure!(
                !selected.values().any(|it| *it == target),
                "two backups would become {target}: put one into `except`"
            );
            selected.insert(key, target);
        }
        if let Some(other) = owners.iter().find(|key| !selected.contains_key(*key)) {
            fail!("`snapshot` names a backup of {other}, which isn't selected");
        }
        Ok(selected)
    }

    pub(super) fn target(&self, key: &str) -> String {
        let (namespace, name) = split(key);
        let moved = self.rename.get(namespace).map(|namespace| format!("{namespace}/{name}"));
        self.rename.get(key).cloned().or(moved).unwrap_or_else(|| key.to_owned())
    }

    /// True if one of the entries stands for a saved PVC, under its old or its new name.
    fn names(&self, entries: &[String], key: &str) -> bool {
        entries.iter().any(|entry| covers(entry, key) || covers(entry, &self.target(key)))
    }

    /// True if the PVC's whole namespace is restored, so that all of its Secrets are wanted.
    pub(super) fn takes_namespace_of(&self, key: &str) -> bool {
        let is_single = self.only.iter().any(|entry| entry == key) || self.rename.contains_key(key);
        self.claim.is_empty() && !is_single
    }

    pub(super) fn leaves_out(&self, key: &str) -> bool {
        self.except.iter().any(|entry| covers(entry, key))
    }

    pub(super) fn replaces(&self, key: &str) -> bool {
        !self.claim.is_empty() || self.names(&self.replace, key)
    }

    pub(super) fn leaves_secret(&self, key: &str) -> bool {
        self.except.contains(&format!("{SECRET}{key}"))
    }

    pub(super) fn replaces_secret(&self, key: &str) -> bool {
        self.replace.iter().any(|entry| entry.strip_prefix(SECRET) == Some(key) || covers(entry, split(key).0))
    }

    /// Returns the Secrets that `replace` names.
    pub(super) fn named_secrets(&self) -> impl Iterator<Item = &str> {
        self.replace.iter().filter_map(|entry| entry.strip_prefix(SECRET))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(input: Value) -> Result<String> {
        let saved = ["a/x", "a/y", "b/x"].map(|key| (key.to_owned(), Vec::new())).into();
        let selection: Selection = serde_json::from_value(input)?;
        Ok(Vec::from_iter(selection.select(&saved)?.into_values()).join(" "))
    }

    #[test]
    fn pvcs_are_selected_and_renamed() {
        assert_eq!(targets(json!({})).unwrap(), "a/x a/y b/x");
        assert_eq!(targets(json!({ "only": ["a"], "except": ["a/y"] })).unwrap(), "a/x");
        assert_eq!(targets(json!({ "rename": { "a": "c", "a/y": "d/z" } })).unwrap(), "c/x d/z b/x");
        assert_eq!(targets(json!({ "rename": { "a": "b" }, "except": ["b/x"] })).unwrap(), "b/x b/y");
    }

    #[test]
    fn a_mistake_selects_nothing() {
        for (input, said) in [
            (json!({ "only": ["a/z"] }), "no backup of a/z"),
            (json!({ "except": ["c"] }), "no backup of c"),
            (json!({ "replace": ["x"] }), "no backup of x"),
            (json!({ "rename": { "a": "b" } }), "two backups would become b/x"),
            (json!({ "rename": { "a/x": "z" } }), "isn't a NAMESPACE/NAME"),
            (json!({ "snapshot": "12345678" }), "no PVC has the snapshot"),
        ] {
            assert!(targets(input).unwrap_err().message().contains(said), "{said}");
        }
    }
}
