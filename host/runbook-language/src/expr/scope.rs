//! The values of the names in expressions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use runbook_model::event::StepOutcome;
use serde_json::{Map, Value};

use crate::expr::syntax::{Reference, Segment};
use crate::expr::{ExprError, Trust};

/// The values of the names in expressions, for one instance of a step.
///
/// Inputs, vars, hosts and items may contain references to secrets (`{"$secret": "name"}`, `{"$text": [...]}`), which
/// [`crate::inputs`], [`crate::resolve`] and [`super::render`] create. Outputs may only contain them under the names in
/// [`InstanceView::secrets`]. Anything else in outputs that looks like a reference came from a host, and is refused.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The values of `inputs.NAME`.
    pub inputs: Map<String, Value>,
    /// The values of `vars.NAME`.
    pub vars: Map<String, Value>,
    /// The value of `host`: the host of this instance.
    pub host: Option<HostView>,
    /// The hosts from which `hosts.NAME` and `hosts("label")` select, in inventory order.
    pub hosts: Arc<Vec<HostView>>,
    /// The values of `steps.ID`: the instances of the steps that have ended. This must include steps that were skipped
    /// or deselected by `--only`.
    pub steps: Arc<BTreeMap<String, Vec<InstanceView>>>,
    /// The value of `item`.
    pub item: Option<Value>,
    /// The value of `chosen`: the option that a person picked for this step.
    pub chosen: Option<String>,
    /// The value of `run`.
    pub run: RunView,
    /// The names that were computed from outputs of steps, as "item", "inputs.NAME" or "vars.NAME". It contains "host"
    /// if the facts of one host would decide about another host.
    pub computed: BTreeMap<String, Trust>,
    /// The ids of the steps that are `trusted`.
    pub trusted_steps: Arc<BTreeSet<String>>,
    /// The vars of a `let` that have no value, by name. An expression that uses one fails with its error.
    pub undefined: Arc<BTreeMap<String, ExprError>>,
    /// The names that are unknown in this plan, in the same form, each with the step that it waits for. It contains
    /// "host" if the facts of the host can't be gathered yet.
    pub unknown: BTreeMap<String, String>,
}

/// A host as expressions see it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostView {
    /// The value of `host.name`.
    pub name: String,
    /// The value of `host.address`: the address that answered, or else the first one.
    pub address: Option<String>,
    /// The value of `host.labels`.
    pub labels: Vec<String>,
    /// The value of `host.vars`.
    pub vars: Map<String, Value>,
    /// The [`super::FACTS`] that have been gathered, such as `host.os`.
    pub facts: Map<String, Value>,
}

/// The run as expressions see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunView {
    /// The value of `run.id`.
    pub id: String,
    /// The value of `run.dir`.
    pub dir: String,
}

/// An instance of a step that has ended.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceView {
    /// The name of its host, if the step runs once per host.
    pub host: Option<String>,
    /// The name of its item, if the step has `for_each`.
    pub item: Option<String>,
    /// The outcome, or `None` if it is unknown in this plan.
    pub outcome: Option<StepOutcome>,
    /// The outputs.
    pub outputs: Outputs,
    /// The names of the outputs that the run keeps as secrets. Their values in `outputs` are references.
    pub secrets: BTreeSet<String>,
}

impl InstanceView {
    /// True if a reference with this path into the outputs does more with a secret than pass it on.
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

/// The outputs of an instance of a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Outputs {
    /// The outputs are available.
    Known(Value),
    /// The instance was skipped and has no outputs.
    None,
    /// The outputs are unknown in a plan, because the step would have to run first.
    Unknown,
}

/// The instance of a step that a reference selects.
pub(super) enum InstanceMatch<'s> {
    /// Exactly one instance matches.
    One(&'s InstanceView),
    /// The step has no instances, because it was skipped as a whole.
    Skipped,
    /// Several instances match.
    Ambiguous,
}

impl Scope {
    /// Selects the instance for `steps.ID.outputs`: the one on the same host, or else the only one.
    pub(super) fn select_instance<'s>(&self, instances: &'s [InstanceView]) -> InstanceMatch<'s> {
        if instances.is_empty() {
            return InstanceMatch::Skipped;
        }
        if let Some(host) = &self.host {
            let mut same = instances.iter().filter(|i| i.host.as_ref() == Some(&host.name));
            if let Some(first) = same.next() {
                return if same.next().is_none() { InstanceMatch::One(first) } else { InstanceMatch::Ambiguous };
            }
        }
        match instances {
            [one] => InstanceMatch::One(one),
            _ => InstanceMatch::Ambiguous,
        }
    }

    /// Finds the host for `hosts.NAME`: the one with that name, or else the first one with that label.
    pub(super) fn named_host(&self, name: &str) -> Option<&HostView> {
        let labelled = || self.hosts.iter().find(|host| host.labels.iter().any(|label| label == name));
        self.hosts.iter().find(|host| host.name == name).or_else(labelled)
    }

    /// True if a reference does more with a secret than pass it on: it computes with a value that contains a secret, or
    /// accesses a part of a secret.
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
            ("hosts", name) => {
                match (name.and_then(|name| self.named_host(name)), reference.key(1), reference.key(2)) {
                    (_, Some("name" | "address" | "labels"), _) => return false,
                    (Some(host), Some("vars"), Some(name)) => (host.vars.get(name), &reference.path[3..]),
                    (host, ..) => {
                        let hosts = host.map_or(self.hosts.as_slice(), std::slice::from_ref);
                        return !reference.passed_on && hosts.iter().flat_map(|it| it.vars.values()).any(holds_secret);
                    }
                }
            }
            ("steps", Some(id)) => {
                let (of_all, path) = match (reference.key(1), &reference.path[1..]) {
                    (Some("outputs"), [_, path @ ..]) => (true, path),
                    (Some("on"), [_, _, Segment::Key(what), path @ ..]) if what == "outputs" => (false, path),
                    (Some("outcome" | "outcome_here"), _) => return false,
                    (Some("on"), [_, _, Segment::Key(what), ..]) if what == "outcome" => return false,
                    // The reference covers all outputs, as `steps.ID.all` does.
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

    /// True if a reference names an output that is secret in every instance, even if its value isn't known yet.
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

    /// Returns the steps that must run before the value of a reference is known in this plan.
    pub(super) fn pending_steps(&self, reference: &Reference) -> BTreeSet<String> {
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

    /// True if the value at this path below `steps.ID` is unknown.
    fn is_unknown(&self, instances: &[InstanceView], path: &[Segment]) -> bool {
        let no_outputs = |i: &InstanceView| i.outputs == Outputs::Unknown;
        let no_outcome = |i: &InstanceView| i.outcome.is_none();
        let key = |index: usize| match path.get(index) {
            Some(Segment::Key(key)) => Some(key.as_str()),
            _ => None,
        };

        match key(0) {
            Some("outcome") => instances.iter().any(no_outcome),
            Some("outputs") => match self.select_instance(instances) {
                InstanceMatch::One(one) => no_outputs(one),
                InstanceMatch::Skipped => false,
                InstanceMatch::Ambiguous => instances.iter().any(no_outputs),
            },
            Some("outcome_here") => match self.select_instance(instances) {
                InstanceMatch::One(one) => no_outcome(one),
                InstanceMatch::Skipped => false,
                InstanceMatch::Ambiguous => instances.iter().any(no_outcome),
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

/// True if a value contains a reference to a secret, at any depth.
fn holds_secret(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(holds_secret),
        Value::Object(map) => super::is_reference(value) || map.values().any(holds_secret),
        _ => false,
    }
}
