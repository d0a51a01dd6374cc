//! Builds the minijinja context for an expression from a [`Scope`], with only the values that the expression uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minijinja::value::{Object, ObjectRepr, from_args};
use minijinja::{Error, ErrorKind, State, Value as Jinja};
use runbook_model::event::StepOutcome;
use serde_json::{Map, Value};

use super::convert::{ConvertError, Importer, Origin, SkippedOutputs};
use super::scope::{HostView, InstanceMatch, InstanceView, Outputs, Scope};
use super::syntax::{Analysis, Reference, Segment};

/// The reason why a name in an expression has no value.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct LookupError {
    pub(super) message: String,
    /// Advice on how to correct the expression.
    pub(super) help: Option<String>,
}

impl LookupError {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), help: None }
    }
}

impl From<ConvertError> for LookupError {
    fn from(error: ConvertError) -> Self {
        Self::new(error.to_string())
    }
}

/// Builds the context for one expression.
///
/// # Errors
///
/// Fails if a name can't be resolved, or if a value can't be converted.
pub(super) fn build(scope: &Scope, analysis: &Analysis, importer: &mut Importer) -> Result<Jinja, LookupError> {
    let mut roots: Vec<(&str, Jinja)> = Vec::new();
    let uses = |root: &str| analysis.references.iter().any(|r| r.root == root);
    for (root, values) in [("inputs", &scope.inputs), ("vars", &scope.vars)] {
        if uses(root) {
            roots.push((root, used_values(values, analysis, root, importer)?));
        }
    }
    if uses("host")
        && let Some(host) = &scope.host
    {
        roots.push(("host", host_value(host, importer)?));
    }
    if uses("item")
        && let Some(item) = &scope.item
    {
        roots.push(("item", importer.value(item, Origin::Runbook)?));
    }
    if uses("chosen")
        && let Some(chosen) = &scope.chosen
    {
        roots.push(("chosen", importer.value(&Value::String(chosen.clone()), Origin::Untrusted)?));
    }
    if uses("run") {
        roots.push(("run", Jinja::from_pairs([("id", scope.run.id.clone()), ("dir", scope.run.dir.clone())])));
    }
    if uses("steps") {
        roots.push(("steps", steps(scope, analysis, importer)?));
    }

    let calls_hosts = analysis.functions.iter().any(|f| f.name == "hosts");
    if calls_hosts || uses("hosts") {
        let wanted = used_keys(analysis, "hosts").filter(|_| !calls_hosts);
        let is_wanted = |name: &String| wanted.as_ref().is_none_or(|wanted| wanted.contains(name.as_str()));
        let mut hosts = Vec::new();
        for host in scope.hosts.iter().filter(|host| is_wanted(&host.name) || host.labels.iter().any(is_wanted)) {
            let value = host_value(host, importer)?;
            hosts.push(HostEntry { name: host.name.clone(), labels: host.labels.clone(), value });
        }
        roots.push(("hosts", Jinja::from_object(Hosts(hosts))));
    }
    Ok(Jinja::from_pairs(roots))
}

/// Returns the keys of `root` that the expression uses, or `None` if it may use all of them.
fn used_keys<'a>(analysis: &'a Analysis, root: &str) -> Option<BTreeSet<&'a str>> {
    analysis.references.iter().filter(|r| r.root == root).map(|r| r.key(0)).collect()
}

fn used_values(
    values: &Map<String, Value>,
    analysis: &Analysis,
    root: &str,
    importer: &mut Importer,
) -> Result<Jinja, ConvertError> {
    let wanted = used_keys(analysis, root);
    let mut entries = Vec::new();
    for (name, value) in values {
        if wanted.as_ref().is_none_or(|w| w.contains(name.as_str())) {
            entries.push((name.clone(), importer.value(value, Origin::Runbook)?));
        }
    }
    Ok(Jinja::from_pairs(entries))
}

fn host_value(host: &HostView, importer: &mut Importer) -> Result<Jinja, ConvertError> {
    let mut known = vec![
        ("name", Jinja::from(host.name.clone())),
        ("labels", Jinja::from(host.labels.clone())),
        ("vars", importer.map(&host.vars, Origin::Runbook)?),
    ];
    if let Some(address) = &host.address {
        known.insert(1, ("address", Jinja::from(address.clone())));
    }
    for (name, value) in &host.facts {
        known.push((name, importer.value(value, Origin::Untrusted)?));
    }
    Ok(Jinja::from_pairs(known))
}

/// The value of `hosts`, which is both a table, as in `hosts.NAME`, and a function, as in `hosts("LABEL")`.
#[derive(Debug)]
struct Hosts(Vec<HostEntry>);

#[derive(Debug)]
struct HostEntry {
    name: String,
    labels: Vec<String>,
    value: Jinja,
}

impl Hosts {
    fn labelled(&self, label: &str) -> Vec<Jinja> {
        let found = self.0.iter().filter(|host| host.labels.iter().any(|it| it == label));
        found.map(|host| host.value.clone()).collect()
    }
}

impl Object for Hosts {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, key: &Jinja) -> Option<Jinja> {
        let name = key.as_str()?;
        let named = self.0.iter().find(|host| host.name == name).map(|host| host.value.clone());
        named.or_else(|| <[Jinja; 1]>::try_from(self.labelled(name)).ok().map(|[only]| only))
    }

    fn call(self: &Arc<Self>, _state: &mut State<'_, '_>, args: &[Jinja]) -> Result<Jinja, Error> {
        let (label,): (&str,) = from_args(args)?;
        let found = self.labelled(label);
        if found.is_empty() {
            return Err(Error::new(ErrorKind::InvalidOperation, format!("no host has the label `{label}`")));
        }
        Ok(Jinja::from(found))
    }
}

fn steps(scope: &Scope, analysis: &Analysis, importer: &mut Importer) -> Result<Jinja, LookupError> {
    let mut entries = Vec::new();
    let references: Vec<&Reference> = analysis.references.iter().filter(|r| r.root == "steps").collect();
    let ids: BTreeSet<&str> = match used_keys(analysis, "steps") {
        Some(ids) => ids,
        None => scope.steps.keys().map(String::as_str).collect(),
    };
    for id in ids {
        let Some(instances) = scope.steps.get(id) else {
            return Err(LookupError::new(format!("step `{id}` has not run before this one")));
        };
        let of_step: Vec<&&Reference> = references.iter().filter(|r| r.key(0).is_none_or(|k| k == id)).collect();
        let value = step_value(scope, id, instances, &of_step, importer)?;
        entries.push((id.to_owned(), value));
    }
    Ok(Jinja::from_pairs(entries))
}

fn step_value(
    scope: &Scope,
    id: &str,
    instances: &[InstanceView],
    references: &[&&Reference],
    importer: &mut Importer,
) -> Result<Jinja, LookupError> {
    let mut entries: Vec<(&str, Jinja)> = Vec::new();
    let worst =
        instances.iter().filter_map(|i| i.outcome).max().or(instances.is_empty().then_some(StepOutcome::Skipped));
    entries.push(("outcome", outcome_value(worst)));

    match scope.select_instance(instances) {
        InstanceMatch::One(one) => {
            entries.push(("outputs", outputs_value(one, importer)?));
            entries.push(("outcome_here", outcome_value(one.outcome)));
        }
        InstanceMatch::Skipped => {
            entries.push(("outputs", Jinja::from_object(SkippedOutputs)));
            entries.push(("outcome_here", outcome_value(Some(StepOutcome::Skipped))));
        }
        InstanceMatch::Ambiguous => {
            if references.iter().any(|r| !matches!(r.key(1), Some("outcome" | "on" | "all"))) {
                let names: Vec<String> =
                    instances.iter().filter_map(|i| i.item.clone().or_else(|| i.host.clone())).collect();
                let example = names.first().map_or("NAME", String::as_str);
                let count = instances.len();
                return Err(LookupError {
                    message: format!("step `{id}` ran {count} times, so `steps.{id}.outputs` could be any of them"),
                    help: Some(format!("name one: `steps.{id}.on[\"{example}\"].outputs`")),
                });
            }
        }
    }

    if references.iter().any(|r| matches!(r.key(1), Some("all") | None)) {
        let rows = instances.iter().map(|instance| row(instance, importer)).collect::<Result<Vec<_>, _>>()?;
        entries.push(("all", Jinja::from(rows)));
    }
    if references.iter().any(|r| matches!(r.key(1), Some("on") | None)) {
        entries.push(("on", by_name(instances, importer)?));
    }
    Ok(Jinja::from_pairs(entries))
}

/// Builds `steps.ID.on`: the instances by host and by item. A name that matches several instances is left out.
fn by_name(instances: &[InstanceView], importer: &mut Importer) -> Result<Jinja, ConvertError> {
    let named = || instances.iter().flat_map(|one| one.host.iter().chain(&one.item).map(move |name| (name, one)));
    let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
    for (name, _) in named() {
        *counts.entry(name).or_default() += 1;
    }
    let mut on = Vec::new();
    for (name, one) in named().filter(|(name, _)| counts[name] == 1) {
        let fields = [("outcome", outcome_value(one.outcome)), ("outputs", outputs_value(one, importer)?)];
        on.push((name.clone(), Jinja::from_pairs(fields)));
    }
    Ok(Jinja::from_pairs(on))
}

/// Builds one element of `steps.ID.all`. An instance without outputs gets an empty table of outputs.
fn row(instance: &InstanceView, importer: &mut Importer) -> Result<Jinja, ConvertError> {
    let outputs = match &instance.outputs {
        Outputs::None => Jinja::from_pairs(std::iter::empty::<(String, Jinja)>()),
        _ => outputs_value(instance, importer)?,
    };
    let mut row = vec![("outcome", outcome_value(instance.outcome)), ("outputs", outputs)];
    for (name, value) in [("host", &instance.host), ("item", &instance.item)] {
        row.extend(value.clone().map(|value| (name, Jinja::from(value))));
    }
    Ok(Jinja::from_pairs(row))
}

fn outcome_value(outcome: Option<StepOutcome>) -> Jinja {
    let word = outcome.and_then(|o| serde_json::to_value(o).ok());
    word.and_then(|w| w.as_str().map(Jinja::from)).unwrap_or(Jinja::UNDEFINED)
}

fn outputs_value(instance: &InstanceView, importer: &mut Importer) -> Result<Jinja, ConvertError> {
    match &instance.outputs {
        Outputs::Known(Value::Object(outputs)) if !instance.secrets.is_empty() => {
            let value = |(name, value): (&String, &Value)| {
                let origin = if instance.secrets.contains(name) { Origin::Runbook } else { Origin::Untrusted };
                Ok((name.clone(), importer.value(value, origin)?))
            };
            let entries: Result<Vec<_>, ConvertError> = outputs.iter().map(value).collect();
            entries.map(Jinja::from_pairs)
        }
        Outputs::Known(value) => importer.value(value, Origin::Untrusted),
        Outputs::None => Ok(Jinja::from_object(SkippedOutputs)),
        // This is never used: an expression that refers to unknown outputs isn't evaluated.
        Outputs::Unknown => Ok(Jinja::UNDEFINED),
    }
}

/// Finds the first reference that is undefined, and explains why.
pub(super) fn explain(scope: &Scope, references: &[Reference]) -> Option<LookupError> {
    references.iter().find_map(|reference| explain_one(scope, reference))
}

fn explain_one(scope: &Scope, reference: &Reference) -> Option<LookupError> {
    let path = &reference.path;
    let missing = |value: &Value, skip: usize, shown: &str| {
        let mut value = value;
        let mut shown = shown.to_owned();
        for segment in &path[skip..] {
            let Segment::Key(key) = segment else { return None };
            match value.get(key) {
                Some(inner) => value = inner,
                None => {
                    let help = value.as_object().map(|o| {
                        let names: Vec<&str> = o.keys().map(String::as_str).collect();
                        crate::diagnostic::name_help(key, "names in it", names).unwrap_or_default()
                    });
                    return Some(LookupError {
                        message: format!("`{shown}` has no `{key}`"),
                        help: help.filter(|h| !h.is_empty()),
                    });
                }
            }
            shown = format!("{shown}.{key}");
        }
        None
    };

    match reference.root.as_str() {
        "inputs" => missing(&Value::Object(scope.inputs.clone()), 0, "inputs"),
        "vars" => missing(&Value::Object(scope.vars.clone()), 0, "vars"),
        "item" => match &scope.item {
            Some(item) => missing(item, 0, "item"),
            None => Some(LookupError::new("`item` is known only in a step with `for_each`")),
        },
        "host" => match &scope.host {
            None => Some(LookupError::new("`host` is not known: this step does not run on one host")),
            Some(host) if reference.key(0) == Some("vars") => {
                missing(&Value::Object(host.vars.clone()), 1, "host.vars")
            }
            Some(host) if reference.key(0).is_some_and(|name| super::FACTS.contains(&name)) => {
                let name = reference.key(0).filter(|name| !host.facts.contains_key(*name))?;
                Some(LookupError::new(format!("`host.{name}` is not known of {}: it does not say", host.name)))
            }
            Some(host) if reference.key(0) == Some("address") && host.address.is_none() => {
                Some(LookupError::new(format!("host `{}` has no address", host.name)))
            }
            Some(_) => None,
        },
        "steps" => {
            let id = reference.key(0)?;
            let instances = scope.steps.get(id)?;
            let skipped = || {
                let message = format!("step `{id}` was skipped, so it has no outputs");
                let help = format!("say what to use instead: `{} | default(...)`", reference.display());
                LookupError { message, help: Some(help) }
            };
            let (one, skip) = match reference.key(1)? {
                "outputs" => match scope.select_instance(instances) {
                    InstanceMatch::One(one) => (one, 2),
                    InstanceMatch::Skipped => return Some(skipped()),
                    InstanceMatch::Ambiguous => return None,
                },
                "on" => {
                    let name = reference.key(2)?;
                    let mut matching =
                        instances.iter().filter(|i| i.host.as_deref() == Some(name) || i.item.as_deref() == Some(name));
                    match (matching.next(), matching.next()) {
                        (Some(one), None) => (one, 4),
                        (None, _) => return Some(LookupError::new(format!("step `{id}` did not run for `{name}`"))),
                        (Some(_), Some(_)) => {
                            return Some(LookupError::new(format!("step `{id}` ran more than once for `{name}`")));
                        }
                    }
                }
                _ => return None,
            };
            match &one.outputs {
                Outputs::None if one.outcome.is_some_and(|outcome| !outcome.is_ok()) => {
                    Some(LookupError::new(format!("step `{id}` did not succeed, so it has no outputs")))
                }
                Outputs::None => Some(skipped()),
                Outputs::Known(value) if path.len() > skip => missing(value, skip, &format!("steps.{id}.outputs")),
                Outputs::Known(_) | Outputs::Unknown => None,
            }
        }
        "hosts" => match reference.key(0) {
            Some(name) => {
                let host = scope.named_host(name)?;
                match reference.key(1)? {
                    "vars" => missing(&Value::Object(host.vars.clone()), 2, &format!("hosts.{name}.vars")),
                    "address" if host.address.is_none() => Some(LookupError::new(format!("`{name}` has no address"))),
                    _ => None,
                }
            }
            None => Some(LookupError::new("`hosts[...]` needs the name of a host, or a label that only one host has")),
        },
        "chosen" => Some(LookupError::new("nothing was chosen for this step")),
        "run" => None,
        root => Some(LookupError::new(format!("`{root}` is not defined"))),
    }
}
