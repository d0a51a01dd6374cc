//! Finds the plugins and packs that a runbook names, before it is checked. Invalid values are skipped silently.

use std::collections::{BTreeMap, BTreeSet};

use crate::parse::load::{Document, Files, IncludeTotals, MAX_DEPTH};
use crate::parse::paths::{join_path, join_source};
use crate::syntax::{node, valid_renames};

/// The plugins and packs that a runbook and its includes name. The names aren't checked until [`Document::load`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mentions {
    /// The plugins whose actions are used, whether they exist or not.
    pub plugins: BTreeSet<String>,
    /// The components of `[plugins]`.
    pub components: BTreeSet<Component>,
    /// The packs of `[packs]`.
    pub packs: BTreeSet<PackMention>,
}

/// A component that a runbook names in `[plugins]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Component {
    /// The name of the plugin.
    pub name: String,
    /// The path of the component, a result of [`join_path`].
    pub path: String,
}

/// A pack that a runbook names in `[packs]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PackMention {
    /// The name of the pack in the runbook.
    pub name: String,
    /// The source of the pack, a result of [`join_source`].
    pub source: String,
    /// The renamed plugins, as a map from the plugin's own name to its name in the runbook.
    pub rename: BTreeMap<String, String>,
}

impl PackMention {
    /// Returns the name that a plugin of the pack has in the runbook.
    pub fn name_of<'a>(&'a self, plugin: &'a str) -> &'a str {
        self.rename.get(plugin).map_or(plugin, String::as_str)
    }
}

impl Document {
    /// Finds the plugins and packs that the catalog for [`Document::load`] must contain.
    pub fn mentions(&self, files: &dyn Files) -> Mentions {
        let mut found = Mentions::default();
        self.gather(files, 0, &mut IncludeTotals::default(), &mut found);
        found
    }

    fn gather(&self, files: &dyn Files, depth: usize, included: &mut IncludeTotals, found: &mut Mentions) {
        for entry in self.table("plugins") {
            if let Some(path) = entry.value.as_str() {
                let path = join_path(&self.source.name, path);
                found.components.insert(Component { name: entry.key.clone(), path });
            }
        }
        for entry in self.table("packs") {
            let source = entry.value.as_str().or_else(|| entry.value.entry("source")?.value.as_str());
            if let Some(source) = source {
                let source = join_source(&self.source.name, source);
                let rename = valid_renames(&entry.value);
                found.packs.insert(PackMention { name: entry.key.clone(), source, rename });
            }
        }

        let Some(node::Data::List(steps)) = self.root.entry("step").map(|e| &e.value.data) else { return };
        let inner = |step: &node::Node| {
            let lists = ["do", "rescue"].into_iter().filter_map(|key| match &step.entry(key)?.value.data {
                node::Data::List(steps) => Some(steps.clone()),
                _ => None,
            });
            lists.flatten().collect::<Vec<_>>()
        };
        let of_blocks: Vec<node::Node> = steps.iter().flat_map(inner).collect();
        for step in steps.iter().chain(&of_blocks) {
            if let Some(uses) = step.entry("uses").and_then(|e| e.value.as_str()) {
                let plugin = uses.split_once('/').map_or(uses, |(plugin, _)| plugin);
                if !found.plugins.contains(plugin) {
                    found.plugins.insert(plugin.to_owned());
                }
            }
            if let Some(file) = step.entry("include").and_then(|e| e.value.as_str())
                && depth < MAX_DEPTH
                && included.excess().is_none()
            {
                let path = join_path(&self.source.name, file);
                if let Ok(text) = files.read(&path) {
                    *included = included.and(&text);
                    Self::parse(&path, text).gather(files, depth + 1, included, found);
                }
            }
        }
    }

    /// Returns the entries of a top-level table.
    fn table(&self, key: &str) -> &[node::Entry] {
        self.root.entry(key).and_then(|e| e.value.as_table()).unwrap_or_default()
    }
}
