//! What the names of an expression stand for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use runbook_model::event::StepOutcome;
use serde_json::{Map, Value};

use crate::expr::syntax::{Reference, Segment};

/// What the names of an expression stand for, for one instance of a step.
///
/// Values of inputs, vars, hosts and items may hold secrets as references (`{"$secret": "name"}`, `{"$text": [...]}`), as
/// [`crate::inputs`], [`crate::resolve`] and [`super::render`] give them. Of outputs only those do that are named in
/// [`InstanceView::secrets`]: what looks like a reference anywhere else in them came from a host, and is refused.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// `inputs.NAME`.
    pub inputs: Map<String, Value>,
    /// `vars.NAME`.
    pub vars: Map<String, Value>,
    /// `host`: the one that this instance is for.
    pub host: Option<HostView>,
    /// What `hosts("label")` chooses from, in the order of the inventory.
    pub hosts: Arc<Vec<HostView>>,
    /// `steps.ID`: the instances of the steps that have ended. A step that was left out (`--only`) or skipped must be here too.
    pub steps: Arc<BTreeMap<String, Vec<InstanceView>>>,
    /// `item`.
    pub item: Option<Value>,
    /// `chosen`: what a person picked for this step.
    pub chosen: Option<String>,
    /// `run`.
    pub run: RunView,
    /// Of "item", "inputs.NAME" and "vars.NAME" those that were computed from outputs of steps; and "host" where what a host says of
    /// itself would decide about another one.
    pub computed: BTreeSet<String>,
    /// Of the same those that are unknown in this plan, with the step that they wait for; and "host" where that cannot be asked yet.
    pub unknown: BTreeMap<String, String>,
}

/// A host as expressions see it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostView {
    /// `host.name`.
    pub name: String,
    /// `host.address`: the one that answered, else the first.
    pub address: Option<String>,
    /// `host.labels`.
    pub labels: Vec<String>,
    /// `host.vars`.
    pub vars: Map<String, Value>,
    /// `host.os` and the like, as far as they were asked for: see [`super::FACTS`].
    pub facts: Map<String, Value>,
}

/// The run as expressions see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunView {
    /// `run.id`.
    pub id: String,
    /// `run.dir`.
    pub dir: String,
}

/// An instance of a step that has ended.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceView {
    /// Its host, where the step fans out.
    pub host: Option<String>,
    /// The name of its item, where it has one.
    pub item: Option<String>,
    /// How it ended; none: unknown in this plan.
    pub outcome: Option<StepOutcome>,
    /// What it gave.
    pub outputs: Outputs,
    /// Names of those outputs that the run keeps as secrets: references stand there.
    pub secrets: BTreeSet<String>,
}

impl InstanceView {
    /// Whether a reference with this path into its outputs uses one that is secret, other than to pass it on.
    fn misuses_secret(&self, path: &[Segment], passed_on: bool) -> bool {
        let Outputs::Known(Value::Object(outputs)) = &self.outputs else { return false };
        let holds = |name: &String| outputs.get(name).is_some_and(super::is_reference);
        match path {
            [Segment::Key(name), rest @ ..] => {
                self.secrets.contains(name) && holds(name) && !(passed_on && rest.is_empty())
            }
            [] | [Segment::Dynamic, ..] => !passed_on && self.secrets.iter().any(holds),
        }
    }
}

/// What an instance of a step gave.
#[derive(Debug, Clone, PartialEq)]
pub enum Outputs {
    /// This.
    Known(Value),
    /// None: it was skipped.
    None,
    /// In a plan: it would only be known afterwards.
    Unknown,
}

/// The instance that a reference means.
pub(super) enum Chosen<'s> {
    /// This one.
    One(&'s InstanceView),
    /// The step has none, and was skipped as a whole.
    Skipped,
    /// Several could be meant.
    Ambiguous,
}

impl Scope {
    /// The instance that `steps.ID.outputs` means: the one of the same host, else the only one.
    pub(super) fn choose<'s>(&self, instances: &'s [InstanceView]) -> Chosen<'s> {
        if instances.is_empty() {
            return Chosen::Skipped;
        }
        if let Some(host) = &self.host {
            let mut same = instances.iter().filter(|i| i.host.as_ref() == Some(&host.name));
            if let Some(first) = same.next() {
                return if same.next().is_none() { Chosen::One(first) } else { Chosen::Ambiguous };
            }
        }
        match instances {
            [one] => Chosen::One(one),
            _ => Chosen::Ambiguous,
        }
    }

    /// Whether an expression computes with a secret by this reference: one lies there (or in what lies there), and it is not
    /// only passed on, or a part of it is asked for.
    pub(super) fn misuses_secret(&self, reference: &Reference) -> bool {
        let (mut value, path) = match (reference.root.as_str(), reference.key(0)) {
            ("inputs" | "vars", None) => {
                let map = if reference.root == "vars" { &self.vars } else { &self.inputs };
                return !reference.passed_on && map.values().any(holds_secret);
            }
            ("inputs", Some(name)) => (self.inputs.get(name), &reference.path[1..]),
            ("vars", Some(name)) => (self.vars.get(name), &reference.path[1..]),
            ("item", _) => (self.item.as_ref(), &reference.path[..]),
            ("host", Some("vars")) => match (&self.host, reference.key(1)) {
                (Some(host), Some(name)) => (host.vars.get(name), &reference.path[2..]),
                (Some(host), None) => return !reference.passed_on && host.vars.values().any(holds_secret),
                (None, _) => return false,
            },
            ("host", None) => {
                return !reference.passed_on && self.host.as_ref().is_some_and(|h| h.vars.values().any(holds_secret));
            }
            ("steps", Some(id)) => {
                let (of_all, path) = match (reference.key(1), &reference.path[1..]) {
                    (Some("outputs"), [_, path @ ..]) => (true, path),
                    (Some("on"), [_, _, Segment::Key(what), path @ ..]) if what == "outputs" => (false, path),
                    (Some("outcome" | "outcome_here"), _) => return false,
                    (Some("on"), [_, _, Segment::Key(what), ..]) if what == "outcome" => return false,
                    // All of it, such as the table `all`.
                    _ => (true, &[][..]),
                };
                let instances = self.steps.get(id).map(Vec::as_slice).unwrap_or_default();
                let named = |i: &&InstanceView| {
                    let name = reference.key(2);
                    of_all || name.is_none() || i.host.as_deref() == name || i.item.as_deref() == name
                };
                return instances.iter().filter(named).any(|i| i.misuses_secret(path, reference.passed_on));
            }
            _ => return false,
        };
        for segment in path {
            let Some(Value::Object(map)) = value else { break };
            if value.is_some_and(super::is_reference) {
                return true;
            }
            match segment {
                Segment::Key(key) => value = map.get(key),
                Segment::Dynamic => break,
            }
        }
        !reference.passed_on && value.is_some_and(holds_secret)
    }

    /// Whether a reference means an output that is a secret in any case, also where it is not known yet.
    pub(super) fn is_secret_output(&self, reference: &Reference) -> bool {
        let (Some(id), "steps") = (reference.key(0), reference.root.as_str()) else { return false };
        let name = match (reference.key(1), &reference.path[1..]) {
            (Some("outputs"), [_, Segment::Key(name)]) => name,
            (Some("on"), [_, _, Segment::Key(what), Segment::Key(name)]) if what == "outputs" => name,
            _ => return false,
        };
        let instances = self.steps.get(id).map(Vec::as_slice).unwrap_or_default();
        !instances.is_empty() && instances.iter().all(|instance| instance.secrets.contains(name))
    }

    /// The steps for which a reference has to wait in this plan.
    pub(super) fn unknown_behind(&self, reference: &Reference) -> BTreeSet<String> {
        let mut waits = BTreeSet::new();
        match reference.root.as_str() {
            "item" | "chosen" => waits.extend(self.unknown.get(&reference.root).cloned()),
            "inputs" | "vars" => match reference.key(0) {
                Some(name) => waits.extend(self.unknown.get(&format!("{}.{name}", reference.root)).cloned()),
                None => {
                    let prefix = format!("{}.", reference.root);
                    waits.extend(self.unknown.iter().filter(|(k, _)| k.starts_with(&prefix)).map(|(_, v)| v.clone()));
                }
            },
            "host" if reference.key(0).is_some_and(|name| super::FACTS.contains(&name)) => {
                waits.extend(self.unknown.get("host").cloned());
            }
            "steps" => {
                let of_interest: Vec<(&String, &Vec<InstanceView>)> = match reference.key(0) {
                    Some(id) => self.steps.get_key_value(id).into_iter().collect(),
                    None => self.steps.iter().collect(),
                };
                for (id, instances) in of_interest {
                    if self.is_unknown(instances, &reference.path[1.min(reference.path.len())..]) {
                        waits.insert(id.clone());
                    }
                }
            }
            _ => {}
        }
        waits
    }

    /// Whether what lies at this path of a step is unknown.
    fn is_unknown(&self, instances: &[InstanceView], path: &[Segment]) -> bool {
        let no_outputs = |i: &InstanceView| i.outputs == Outputs::Unknown;
        let no_outcome = |i: &InstanceView| i.outcome.is_none();
        let key = |index: usize| match path.get(index) {
            Some(Segment::Key(key)) => Some(key.as_str()),
            _ => None,
        };
        match key(0) {
            Some("outcome") => instances.iter().any(no_outcome),
            Some("outputs") => match self.choose(instances) {
                Chosen::One(one) => no_outputs(one),
                Chosen::Skipped => false,
                Chosen::Ambiguous => instances.iter().any(no_outputs),
            },
            Some("outcome_here") => match self.choose(instances) {
                Chosen::One(one) => no_outcome(one),
                Chosen::Skipped => false,
                Chosen::Ambiguous => instances.iter().any(no_outcome),
            },
            Some("on") => match key(1) {
                Some(name) => instances
                    .iter()
                    .filter(|i| i.host.as_deref() == Some(name) || i.item.as_deref() == Some(name))
                    .any(|i| {
                        if key(2) == Some("outcome") {
                            no_outcome(i)
                        } else {
                            no_outputs(i) || (key(2).is_none() && no_outcome(i))
                        }
                    }),
                None => instances.iter().any(|i| no_outputs(i) || no_outcome(i)),
            },
            _ => instances.iter().any(|i| no_outputs(i) || no_outcome(i)),
        }
    }
}

/// Whether a reference to a secret stands somewhere in a value.
fn holds_secret(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(holds_secret),
        Value::Object(map) => super::is_reference(value) || map.values().any(holds_secret),
        _ => false,
    }
}
