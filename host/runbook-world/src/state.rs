//! The state of the simulated world, and comparisons between two states. A clone is a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use runbook_model::call::{CallError, Output, Prior, Target, WriteOp};
use runbook_model::delta::comparable;
use runbook_model::event::Instance;
use runbook_traits::backend::{CallContext, DueNote};
use serde_json::Value;

use crate::kube::Cluster;
use crate::machine::{Invocation, Machine};
use crate::tree::{Kind, Node, Tree};

/// The state of the world at one moment. Cloning it costs microseconds.
#[derive(Clone, Default)]
pub struct State {
    /// The machines by name.
    pub machines: BTreeMap<String, Machine>,
    /// The clusters by name.
    pub clusters: BTreeMap<String, Cluster>,
    /// The commands that have begun, by target, run and journal record. The value is the output, once the command has
    /// ended.
    pub(crate) marks: BTreeMap<(String, String, u64), Option<Output>>,
    /// The notes that steps are due, by target and step.
    pub(crate) dues: BTreeMap<(String, String), DueNote>,
    /// The lock of each target.
    pub(crate) leases: BTreeMap<String, Lease>,
    /// The writes that are still running after their connection was lost.
    pub(crate) running: Vec<RunningWrite>,
    /// The writes that have arrived, in order.
    pub done: Vec<Done>,
    /// The requests that the description doesn't cover. The simulation can't know how a real system would answer them.
    pub gaps: BTreeSet<String>,
    /// The number of writes that were requested in read-only mode, or without a mark.
    pub violations: usize,
}

/// The lifetime of a lock that isn't renewed.
pub(crate) const LEASE: Duration = Duration::from_secs(15 * 60);

/// The lock of a target.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    pub(crate) run: String,
    /// The session of the run that holds the lock.
    pub(crate) session: u32,
    /// The expiry time. `None` while the connection lives and renews the lock.
    pub(crate) until: Option<Instant>,
}

impl Lease {
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }
}

/// A write that is still running.
#[derive(Clone)]
pub(crate) struct RunningWrite {
    pub(crate) ends: Instant,
    pub(crate) target: Target,
    pub(crate) op: WriteOp,
    pub(crate) prior: Prior,
    pub(crate) ctx: CallContext,
}

/// A write that has arrived.
#[derive(Debug, Clone)]
pub struct Done {
    /// The target of the write.
    pub target: Target,
    /// The operation.
    pub op: WriteOp,
    /// The step instance and the number of its call. `None` if the program itself made the write.
    pub call: Option<(Instance, u32)>,
    /// True if the write undid another one.
    pub is_undo: bool,
    /// The parts of the world that it changed.
    pub touched: BTreeSet<Thing>,
}

/// Identifies a part of the world that can differ between two states.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thing {
    /// A path on a machine, in a pod (`cluster/namespace/pod`), or in a volume (`cluster/volume of namespace/claim`).
    Path(String, String),
    /// A named value of a machine or pod.
    Value(String, String),
    /// An object in a cluster, by kind, group, namespace and name.
    Object(String, [String; 4]),
}

impl fmt::Display for Thing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(place, path) => write!(f, "{path} on {place}"),
            Self::Value(place, name) => write!(f, "`{name}` of {place}"),
            Self::Object(cluster, [kind, _, namespace, name]) if namespace.is_empty() => {
                write!(f, "{kind} {name} in {cluster}")
            }
            Self::Object(cluster, [kind, _, namespace, name]) => write!(f, "{kind} {namespace}/{name} in {cluster}"),
        }
    }
}

/// The content of a [`Thing`].
#[derive(Debug, Clone, PartialEq)]
pub enum Is {
    /// A file, directory or link.
    Node(Node),
    /// A named value.
    Text(String),
    /// An object, without the fields that an API server changes by itself.
    Object(Value),
}

/// Describes the first difference in a part of the world between two states.
pub fn contrast(thing: &Thing, now: &State, wanted: &State) -> String {
    let (now, wanted) = (now.things().remove(thing), wanted.things().remove(thing));
    match (&now, &wanted) {
        (Some(Is::Object(now)), Some(Is::Object(wanted))) => {
            let (pointer, now, wanted) = first_difference(now, wanted, String::new());
            format!("{pointer} is {} instead of {}", describe_value(now), describe_value(wanted))
        }
        _ => {
            let said = |is: &Option<Is>| is.as_ref().map_or_else(|| "nothing".to_owned(), ToString::to_string);
            format!("{} instead of {}", said(&now), said(&wanted))
        }
    }
}

/// Returns the JSON pointer of the first difference between two values, and what each has there.
fn first_difference<'a>(
    one: &'a Value,
    other: &'a Value,
    pointer: String,
) -> (String, Option<&'a Value>, Option<&'a Value>) {
    let (Value::Object(ones), Value::Object(others)) = (one, other) else { return (pointer, Some(one), Some(other)) };
    let keys: BTreeSet<&String> = ones.keys().chain(others.keys()).collect();
    match keys.into_iter().find(|key| ones.get(*key) != others.get(*key)) {
        None => (pointer, Some(one), Some(other)),
        Some(key) => {
            let below = format!("{pointer}/{key}");
            match (ones.get(key), others.get(key)) {
                (Some(one), Some(other)) => first_difference(one, other, below),
                (one, other) => (below, one, other),
            }
        }
    }
}

fn describe_value(value: Option<&Value>) -> String {
    value.map_or_else(|| "nothing".to_owned(), |value| brief(&value.to_string()))
}

/// Shortens a string for a message.
fn brief(text: &str) -> String {
    const SHOWN: usize = 60;
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

impl fmt::Display for Is {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(&brief(&format!("{text:?}"))),
            Self::Object(_) => f.write_str("an object"),
            Self::Node(node) => {
                let Node { kind, mode, owner, group } = node;
                match kind {
                    Kind::File(content) => {
                        f.write_str(&brief(&format!("{:?}", String::from_utf8_lossy(content))))?;
                    }
                    Kind::Directory => f.write_str("a directory")?,
                    Kind::Link(target) => return write!(f, "a link to {target}"),
                }
                write!(f, " ({mode:04o} {owner}:{group})")
            }
        }
    }
}

/// Returns the parts of the world that differ between two states.
pub fn differences(one: &State, other: &State) -> BTreeSet<Thing> {
    let (one, other) = (one.things(), other.things());
    let keys: BTreeSet<&Thing> = one.keys().chain(other.keys()).collect();
    keys.into_iter().filter(|thing| one.get(thing) != other.get(thing)).cloned().collect()
}

impl State {
    /// Finishes the running writes whose end time has come.
    pub(crate) fn finish_running(&mut self, now: Instant) {
        while let Some(next) =
            (0..self.running.len()).filter(|at| self.running[*at].ends <= now).min_by_key(|at| self.running[*at].ends)
        {
            let work = self.running.remove(next);
            // The caller's connection is gone, so the response is dropped.
            let _ = self.change(&work.target, &work.op, &work.prior, false, &work.ctx);
        }
    }

    /// Returns all parts of the world, in the form in which two states are compared.
    pub fn things(&self) -> BTreeMap<Thing, Is> {
        let mut things = BTreeMap::new();
        for (name, machine) in &self.machines {
            of_machine(name, machine, &mut things);
        }
        for (name, cluster) in &self.clusters {
            for (pod, machine) in &cluster.pods {
                of_machine(&format!("{name}/{pod}"), machine, &mut things);
            }
            for (claim, tree) in &cluster.volumes {
                of_tree(&format!("{name}/volume of {claim}"), tree, &mut things);
            }
            let names = cluster.names_of_uids();
            for (key, object) in cluster.objects() {
                let mut object = comparable(object);
                name_uids(&mut object, &names);
                things.insert(Thing::Object(name.clone(), key.clone()), Is::Object(object));
            }
        }
        things
    }

    /// Resets a part of the world to what it is in another state, as somebody outside of the run would.
    pub fn sabotage(&mut self, thing: &Thing, other: &Self) {
        match thing {
            Thing::Path(place, path) => {
                let node = other.tree_of(place).and_then(|tree| tree.get(path)).cloned();
                let Some(tree) = self.tree_mut(place) else { return };
                match node {
                    Some(node) => tree.put(path, node),
                    None => tree.remove(path),
                }
            }
            Thing::Value(place, name) => {
                let value = other.place(place).and_then(|machine| machine.values.get(name)).cloned();
                let Some(machine) = self.place_mut(place) else { return };
                match value {
                    Some(value) => drop(machine.values.insert(name.clone(), value)),
                    None => drop(machine.values.remove(name)),
                }
            }
            Thing::Object(cluster, key) => {
                let object = other.clusters.get(cluster).and_then(|cluster| cluster.object(key)).cloned();
                if let Some(cluster) = self.clusters.get_mut(cluster) {
                    cluster.set(key, object);
                }
            }
        }
    }

    fn tree_of(&self, place: &str) -> Option<&Tree> {
        match place.split_once("/volume of ") {
            Some((cluster, claim)) => self.clusters.get(cluster)?.volumes.get(claim),
            None => self.place(place).map(|machine| &machine.tree),
        }
    }

    fn tree_mut(&mut self, place: &str) -> Option<&mut Tree> {
        match place.split_once("/volume of ") {
            Some((cluster, claim)) => self.clusters.get_mut(cluster)?.volumes.get_mut(claim),
            None => self.place_mut(place).map(|machine| &mut machine.tree),
        }
    }

    fn place(&self, name: &str) -> Option<&Machine> {
        let in_pod = || name.split_once('/').and_then(|(cluster, pod)| self.clusters.get(cluster)?.pods.get(pod));
        self.machines.get(name).or_else(in_pod)
    }

    fn place_mut(&mut self, name: &str) -> Option<&mut Machine> {
        if self.machines.contains_key(name) {
            return self.machines.get_mut(name);
        }
        let (cluster, pod) = name.split_once('/')?;
        self.clusters.get_mut(cluster)?.pods.get_mut(pod)
    }

    pub(crate) fn machine(&self, target: &Target) -> Result<&Machine, CallError> {
        self.machines.get(&target.to_string()).ok_or_else(|| unknown_machine(target))
    }

    pub(crate) fn machine_mut(&mut self, target: &Target) -> Result<&mut Machine, CallError> {
        self.machines.get_mut(&target.to_string()).ok_or_else(|| unknown_machine(target))
    }

    pub(crate) fn tree(&self, target: &Target) -> Result<&Tree, CallError> {
        self.machine(target).map(|machine| &machine.tree)
    }

    /// Runs a command. If no program accepts it, that is recorded as a gap, and the call fails.
    pub(crate) fn execute(&mut self, target: &Target, call: &Invocation, killed: bool) -> Result<Output, CallError> {
        let output = self.machine_mut(target)?.run(call, killed);
        output.ok_or_else(|| self.gap(format!("{target} has no program for {}", call.describe())))
    }

    pub(crate) fn gap(&mut self, what: String) -> CallError {
        self.gaps.insert(what.clone());
        CallError::Failed(format!("this world does not say: {what}"))
    }
}

/// Replaces UIDs with the names of their objects, so that a recreated object compares equal to the original.
fn name_uids(value: &mut Value, names: &BTreeMap<&str, String>) {
    match value {
        Value::String(text) => match names.get(text.as_str()) {
            Some(name) => name.clone_into(text),
            None if crate::kube::is_uid(text) => "the UID of something that is gone".clone_into(text),
            None => {}
        },
        Value::Array(items) => items.iter_mut().for_each(|item| name_uids(item, names)),
        Value::Object(map) => map.values_mut().for_each(|value| name_uids(value, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn unknown_machine(target: &Target) -> CallError {
    CallError::Unreachable(format!("{target}: there is no such machine in this world"))
}

fn of_tree(name: &str, tree: &Tree, things: &mut BTreeMap<Thing, Is>) {
    for (path, node) in tree.iter() {
        things.insert(Thing::Path(name.to_owned(), path.clone()), Is::Node(node.clone()));
    }
}

fn of_machine(name: &str, machine: &Machine, things: &mut BTreeMap<Thing, Is>) {
    of_tree(name, &machine.tree, things);
    for (key, value) in &machine.values {
        things.insert(Thing::Value(name.to_owned(), key.clone()), Is::Text(value.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_first_difference_is_told() {
        let state = |file: Option<Node>, value: &str, object: Value| {
            let mut machine = Machine::default();
            file.into_iter().for_each(|node| machine.tree.put("/a", node));
            machine.values.insert("v".to_owned(), value.to_owned());
            let mut cluster = Cluster::default();
            cluster.add(object).expect("an object");
            let mut state = State::default();
            state.machines.insert("n1".to_owned(), machine);
            state.clusters.insert("c".to_owned(), cluster);
            state
        };
        let map = |data: Value| {
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": "m", "namespace": "default"}, "data": data})
        };
        let one = state(Some(Node::file("x\n", 0o600)), "1", map(json!({"a": "1", "b": {"c": 2}})));
        let other = state(None, "2", map(json!({"a": "1", "b": {"c": 3}})));
        let told: Vec<String> = differences(&one, &other).iter().map(|thing| contrast(thing, &one, &other)).collect();
        assert_eq!(
            told,
            [r#""x\n" (0600 root:root) instead of nothing"#, r#""1" instead of "2""#, "/data/b/c is 2 instead of 3"]
        );
        let long = state(Some(Node::file("y".repeat(100), 0o644)), "2", map(json!({})));
        let told: Vec<String> = differences(&long, &other).iter().map(|thing| contrast(thing, &long, &other)).collect();
        assert!(told[0].contains("yyy...") && told[1] == r#"/data/a is nothing instead of "1""#, "{told:?}");
    }
}
