//! Parses the TOML in which a plugin author describes a simulated world.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use crate::kube::Cluster;
use crate::machine::{Machine, Program};
use crate::rules::Rule;
use crate::state::State;
use crate::tree::{Node, normal};

/// The maximum size of a description in bytes.
pub const LARGEST: usize = 1 << 20;

/// The reason why a description can't be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The text isn't TOML, or has unknown keys.
    #[error(transparent)]
    Toml(#[from] toml::de::Error),
    /// The objects of a cluster aren't YAML.
    #[error("the objects of cluster {0}: {1}")]
    Yaml(String, runbook_yaml::Error),
    /// An object has no name or no kind.
    #[error("an object of cluster {0}: {1}")]
    Object(String, String),
    /// A path isn't absolute, or its entry is invalid.
    #[error("{0}: {1}")]
    Path(String, String),
}

/// The top level of a description.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct WorldFile {
    /// The machines of the inventory, by name.
    #[serde(default)]
    machine: BTreeMap<String, MachineFile>,
    /// The controller's files, as the plugin sees them. The runbook's folder is `/case`.
    #[serde(default)]
    controller: MachineFile,
    /// The clusters of the inventory, by name.
    #[serde(default)]
    cluster: BTreeMap<String, ClusterFile>,
    /// Programs that all machines have. A machine's own programs take precedence.
    #[serde(default)]
    program: Vec<Rule>,
    /// Sabotage that the plugin must notice, in addition to each of its own changes being reverted.
    #[serde(default)]
    sabotage: Vec<Sabotage>,
    /// Sabotage that the plugin needn't notice, with the reason. The key is the name that [`Thing`](crate::Thing)
    /// displays.
    #[serde(default)]
    unnoticed: BTreeMap<String, String>,
}

/// A parsed description.
pub struct Read {
    /// The initial state of the world.
    pub state: State,
    /// Sabotage that the plugin must notice.
    pub sabotage: Vec<Sabotage>,
    /// Sabotage that the plugin needn't notice, with the reason.
    pub unnoticed: BTreeMap<String, String>,
}

/// A change that somebody makes to a machine outside of any run.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sabotage {
    /// The name of the machine.
    pub on: String,
    /// The values to set. An empty string removes the value.
    #[serde(default)]
    set: BTreeMap<String, String>,
    /// The files to write.
    #[serde(default)]
    write: BTreeMap<String, String>,
    /// The paths to remove.
    #[serde(default)]
    remove: Vec<String>,
}

impl Sabotage {
    /// Applies the sabotage.
    pub fn strike(&self, state: &mut State) {
        let Some(machine) = state.machines.get_mut(&self.on) else { return };
        for (name, value) in &self.set {
            match value.is_empty() {
                true => drop(machine.values.remove(name)),
                false => drop(machine.values.insert(name.clone(), value.clone())),
            }
        }
        for (path, text) in &self.write {
            machine.tree.put(path, Node::file(text, 0o644));
        }
        self.remove.iter().for_each(|path| machine.tree.remove(path));
    }
}

impl fmt::Display for Sabotage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let touched: Vec<&str> =
            self.set.keys().chain(self.write.keys()).chain(&self.remove).map(String::as_str).collect();
        write!(f, "{} on {}", touched.join(", "), self.on)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct MachineFile {
    /// The operating system, such as "ubuntu 24.04".
    os: Option<String>,
    arch: Option<String>,
    /// The files by path. A string is a file with mode 0644, and a path that ends in `/` is a directory.
    #[serde(default)]
    files: BTreeMap<String, FileEntry>,
    /// The named values in which the machine's programs keep their state.
    #[serde(default)]
    values: BTreeMap<String, String>,
    #[serde(default)]
    program: Vec<Rule>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum FileEntry {
    Text(String),
    Detailed(DetailedFile),
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct DetailedFile {
    content: Option<String>,
    link: Option<String>,
    mode: Option<String>,
    owner: Option<String>,
    group: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterFile {
    /// The objects as YAML documents, as `kubectl get -o yaml` prints them.
    #[serde(default)]
    objects: String,
    /// Extra kinds to serve, besides the built-in ones and those of its objects: "Application.argoproj.io".
    #[serde(default)]
    serves: Vec<String>,
    /// The files in volumes. The key is the volume's name, or `namespace/name` of the PVC if no volume is described.
    #[serde(default)]
    volumes: BTreeMap<String, BTreeMap<String, FileEntry>>,
    /// The programs in pods, including those that jobs run.
    #[serde(default)]
    program: Vec<Rule>,
}

/// Parses a description.
///
/// # Errors
///
/// Returns the first mistake in it.
pub fn read(text: &str) -> Result<Read, FileError> {
    let WorldFile { machine, controller, cluster, program, sabotage, unnoticed } = toml::from_str(text)?;
    let mut state = State::default();
    let shared = programs(program);
    for (name, file) in machine.into_iter().chain([("controller".to_owned(), controller)]) {
        let made = file.machine(&name, &shared)?;
        state.machines.insert(name, made);
    }
    for (name, file) in cluster {
        let made = file.cluster(&name)?;
        state.clusters.insert(name, made);
    }
    Ok(Read { state, sabotage, unnoticed })
}

fn programs(rules: Vec<Rule>) -> Vec<Arc<dyn Program>> {
    rules.into_iter().map(|rule| Arc::new(rule) as Arc<dyn Program>).collect()
}

impl MachineFile {
    fn machine(self, name: &str, shared: &[Arc<dyn Program>]) -> Result<Machine, FileError> {
        let mut machine = Machine { values: self.values, programs: programs(self.program), ..Machine::default() };
        machine.programs.extend(shared.iter().cloned());
        machine.facts.hostname = name.to_owned();
        if let Some((id, version)) = self.os.as_deref().map(|os| os.split_once(' ').unwrap_or((os, ""))) {
            (machine.facts.os_id, machine.facts.os_version) = (id.to_owned(), version.to_owned());
        }
        if let Some(arch) = self.arch {
            machine.facts.arch = arch;
        }
        // Every machine has /tmp.
        machine.tree.put("/tmp", Node::directory(0o1777));
        for (path, entry) in self.files {
            let plain = normal(&path).map_err(|error| FileError::Path(path.clone(), error.to_string()))?;
            machine.tree.put(&plain, entry.node(&path)?);
        }
        Ok(machine)
    }
}

impl FileEntry {
    fn node(self, path: &str) -> Result<Node, FileError> {
        let file = match self {
            Self::Text(content) => DetailedFile { content: Some(content), ..DetailedFile::default() },
            Self::Detailed(file) => file,
        };
        let wrong = |what: &str| FileError::Path(path.to_owned(), what.to_owned());
        let mode = file.mode.as_deref().map(|mode| u32::from_str_radix(mode, 8)).transpose();
        let mode = mode.map_err(|_| wrong("the mode is no octal number"))?;
        let mut node = match (file.content, file.link, path.ends_with('/')) {
            (None, Some(target), false) => Node::link(target),
            (Some(content), None, false) => Node::file(content, mode.unwrap_or(0o644)),
            (None, None, true) => Node::directory(mode.unwrap_or(0o755)),
            _ => return Err(wrong("a file has `content`, a link has `link`, and the path of a directory ends in `/`")),
        };
        node.owner = file.owner.unwrap_or(node.owner);
        node.group = file.group.unwrap_or(node.group);
        Ok(node)
    }
}

impl ClusterFile {
    fn cluster(self, name: &str) -> Result<Cluster, FileError> {
        let mut cluster = Cluster::default();
        cluster.programs = programs(self.program);
        for kind in &self.serves {
            let (kind, group) = kind.split_once('.').unwrap_or((kind, ""));
            cluster.serve(group, kind);
        }
        let objects = runbook_yaml::documents::<Value>(&self.objects);
        for object in objects.map_err(|error| FileError::Yaml(name.to_owned(), error))? {
            if !object.is_null() {
                cluster.admit(object).map_err(|error| FileError::Object(name.to_owned(), error))?;
            }
        }
        for (volume, files) in self.volumes {
            let tree = cluster.volumes.entry(volume).or_default();
            for (path, entry) in files {
                let plain = normal(&path).map_err(|error| FileError::Path(path.clone(), error.to_string()))?;
                tree.put(&plain, entry.node(&path)?);
            }
        }
        cluster.start_controllers();
        Ok(cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORLD: &str = r#"
[machine.node1]
os = "ubuntu 24.04"
values = { "service web" = "active" }
[machine.node1.files]
"/etc/motd" = "hello\n"
"/etc/secret" = { content = "x", mode = "0600", owner = "app" }
"/srv/data/" = { mode = "0750" }
"/srv/now" = { link = "data" }
[[machine.node1.program]]
argv = ["uptime"]
stdout = "up"
[cluster.home]
serves = ["Application.argoproj.io"]
objects = """
apiVersion: v1
kind: ConfigMap
metadata: {name: a, namespace: shop}
---
apiVersion: v1
kind: Node
metadata: {name: node1}
"""
"#;

    #[test]
    fn a_world_is_read() {
        let Read { state, .. } = read(WORLD).expect("a world");
        let node = &state.machines["node1"];
        assert_eq!(node.tree.get("/etc/secret").map(|node| (node.mode, node.owner.as_str())), Some((0o600, "app")));
        assert!(node.tree.is_directory("/srv/data") && node.tree.is_directory("/srv"));
        assert_eq!(node.facts.os_version, "24.04");
        assert!(state.machines.contains_key("controller"));
        assert_eq!(state.clusters["home"].objects().count(), 5, "two, their namespace, and two that are always there");
    }

    #[test]
    fn mistakes_are_told() {
        for (text, told) in [
            ("[machine.a]\nfile = 1", "unknown field"),
            ("[machine.a.files]\n\"etc\" = \"\"", "not absolute"),
            ("[machine.a.files]\n\"/x\" = { mode = \"9\", content = \"\" }", "octal"),
            ("[machine.a.files]\n\"/x/\" = \"\"", "ends in `/`"),
            ("[cluster.a]\nobjects = \"kind: X\"", "no apiVersion"),
        ] {
            let error = read(text).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(told), "{text}: {error}");
        }
    }
}
