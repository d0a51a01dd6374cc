//! Container images that the steps name: whether they can still be fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use runbook_language::expr::{self, Scope};
use runbook_language::plan::{Step, Uses};
use runbook_language::prepare;
use runbook_model::call::{Answer, Command, ReadOp, SshRead, Target};
use runbook_packs::registry::{Client, Credentials, Options, Reference};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use super::{Check, State};
use crate::looks::Looks;
use crate::session::{Session, read_text, walk};

const SCRIPT: &str = include_str!("images.sh");

/// Images that this computer asks for at once.
const AT_ONCE: usize = 8;

/// How long it waits for each.
const PATIENCE: Duration = Duration::from_secs(20);

/// What the steps name.
#[derive(Default)]
pub(super) struct Named {
    /// Images, and folders of Compose stacks, by the host that needs them. [`Target::Controller`] has those of clusters, and of hosts that a
    /// step makes.
    by_target: BTreeMap<Target, BTreeSet<String>>,
    /// Steps that only know them when they run.
    open: BTreeSet<String>,
}

impl Named {
    /// What the steps of a runbook name.
    pub(super) fn of(session: &Session) -> Self {
        let scope = Scope {
            inputs: session.inputs.values.clone(),
            vars: session.inputs.vars.clone(),
            hosts: Arc::clone(&session.inputs.hosts),
            ..Scope::default()
        };
        let mut named = Self::default();
        for step in session.steps_that_may_run() {
            named.add(session, &step.id, step, Some(&scope));
            if let Uses::Include { runbook, .. } = &step.uses {
                // Its inputs have other values.
                walk(runbook, &mut |inner| named.add(session, &step.id, inner, None));
            }
        }
        named
    }

    fn add(&mut self, session: &Session, id: &str, step: &Step, scope: Option<&Scope>) {
        let is_there = |name: &String| session.inventory.hosts.get(name).is_some_and(|host| host.created_by.is_none());
        let mut targets: Vec<Target> = step.hosts().into_iter().filter(is_there).map(Target::Machine).collect();
        if targets.is_empty() {
            targets.push(Target::Controller);
        }
        let is_known = |name: &String| {
            !name.starts_with('-')
                && !name.contains(['$', '{'])
                && (targets != [Target::Controller] || !name.starts_with('/'))
        };
        match names(session, step, scope).filter(|names| names.iter().all(is_known)) {
            Some(names) if names.is_empty() => {}
            Some(names) => {
                for target in targets {
                    self.by_target.entry(target).or_default().extend(names.iter().cloned());
                }
            }
            None => {
                self.open.insert(id.to_owned());
            }
        }
    }
}

/// The images that a step names, or the folder of its stack. None: it only knows them when it runs.
fn names(session: &Session, step: &Step, scope: Option<&Scope>) -> Option<Vec<String>> {
    let value = |key: &str| step.with.get(key);
    let rendered = |key: &str| match scope {
        Some(scope) => {
            let rendered = expr::render(value(key)?, scope).ok()?;
            rendered.unknown.is_empty().then_some(rendered.value)
        }
        None => {
            let has_template = |text: &str| text.contains("{{") || text.contains("{%");
            value(key).filter(|value| !has_template(&value.to_string())).cloned()
        }
    };
    let text = |key: &str| rendered(key)?.as_str().map(str::to_owned);
    let objects = |key: &str| {
        let value = rendered(key)?;
        match without_secrets(&value) {
            Some(text) => in_yaml(&text),
            None => Some(in_objects(&value)),
        }
    };
    match step.uses.to_string().as_str() {
        _ if value("state").is_some_and(|state| state == "absent") => Some(Vec::new()),
        "container/image" if value("build").is_none() => Some(vec![text("name")?]),
        "container/run" | "volume/seed" if value("image").is_some() => Some(vec![text("image")?]),
        "container/compose" if value("file").is_some() => objects("file"),
        "container/compose" | "compose/up" => Some(vec![text("path")?]),
        "core/kube-apply" if value("manifest").is_some() => objects("manifest"),
        "core/kube-apply" => {
            let file = prepare::absolute(&text("file")?, &session.inventory.folder, &session.inventory.home);
            in_yaml(&read_text(Path::new(&file)).ok()?)
        }
        _ => Some(Vec::new()),
    }
}

/// A text, with another word in the place of each secret. None: it's no text.
fn without_secrets(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        _ => Some(value.get("$text")?.as_array()?.iter().map(|part| part.as_str().unwrap_or("secret")).collect()),
    }
}

/// The images of Kubernetes objects, or of Compose services. None: it can't be read.
fn in_yaml(text: &str) -> Option<Vec<String>> {
    let documents = serde_yaml_ng::Deserializer::from_str(text).map(Value::deserialize);
    let documents: Result<Vec<Value>, _> = documents.collect();
    Some(documents.ok()?.iter().flat_map(in_objects).collect())
}

fn in_objects(value: &Value) -> Vec<String> {
    match value {
        Value::Object(map) => {
            // What Compose builds isn't fetched, and a disk of Ceph is an image of another kind.
            let is_other = map.contains_key("build") || map.contains_key("monitors");
            let own = map.get("image").and_then(Value::as_str).filter(|_| !is_other).map(str::to_owned);
            own.into_iter().chain(map.values().flat_map(in_objects)).collect()
        }
        Value::Array(items) => items.iter().flat_map(in_objects).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// Asks the hosts, and the registries themselves for all others.
pub(super) async fn looked_at(looks: &Looks, named: &Named, deadline: Instant) -> Vec<Check> {
    let turns = &Semaphore::new(AT_ONCE);
    let of_targets = named.by_target.iter().map(|(target, names)| async move {
        let place = match target {
            Target::Machine(name) => name.as_str(),
            Target::Controller | Target::Cluster(_) | Target::Run => "clusters and new hosts",
        };
        let said = match asked_there(looks, target, names, deadline).await {
            Some(said) => said,
            None => join_all(names.iter().map(|name| asked_here(name, turns, deadline))).await.join("\n"),
        };
        judged(place, &said)
    });
    let mut checks: Vec<Check> = join_all(of_targets).await.into_iter().flatten().collect();
    // Several hosts may need the same one.
    let mut known = BTreeSet::new();
    checks.retain(|check| known.insert((check.what.clone(), check.found.clone())));
    if !named.open.is_empty() {
        let steps: Vec<&str> = named.open.iter().map(String::as_str).collect();
        let found = format!("only known when these steps run: {}", steps.join(", "));
        checks.push(Check::bad(State::Doubtful, "images", found, "make sure yourself that they can still be fetched"));
    }
    checks
}

/// What a host's own Docker or Podman says. None: it has neither, or doesn't answer, or is no host.
async fn asked_there(looks: &Looks, target: &Target, names: &BTreeSet<String>, deadline: Instant) -> Option<String> {
    if !matches!(target, Target::Machine(_)) {
        return None;
    }
    let argv = ["sh", "-c", SCRIPT, "images"].map(str::to_owned).into_iter().chain(names.iter().cloned());
    let command = Command { argv: argv.collect(), privileged: true, ..Command::default() };
    let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
    let Ok(Answer::Outputs(outputs)) = looks.read(target, &read, deadline).await else { return None };
    let output = outputs.first().filter(|output| output.exit.success())?;
    Some(output.stdout.lossy().into_owned())
}

/// What a registry tells this computer of an image, as a line of the script.
async fn asked_here(name: &str, turns: &Semaphore, deadline: Instant) -> String {
    let _turn = turns.acquire().await;
    match timeout_at(deadline.min(Instant::now() + PATIENCE).into(), is_there(name)).await {
        Ok(Ok(true)) => format!("there {name}"),
        Ok(Ok(false)) => format!("gone {name}"),
        Ok(Err(why)) => format!("unknown {name} {why}"),
        Err(_) => format!("unknown {name} no answer in time"),
    }
}

async fn is_there(name: &str) -> Result<bool, String> {
    if name.starts_with('/') {
        return Err("only the host itself can read this stack".to_owned());
    }
    let place = Reference::image(name).map_err(|error| error.to_string())?;
    let credentials = Credentials::kept(&place, None).await?;
    match Client::has(&place, Options { credentials, ..Options::default() }).await {
        Ok(true) => Ok(true),
        _ if place.is_loopback() => Err("only the machine that needs it can ask its registry".to_owned()),
        Ok(false) => Ok(false),
        Err(error) => Err(error.why.to_string()),
    }
}

fn unsure(place: &str, why: String) -> Check {
    let cure = "try it yourself: docker pull, or podman pull";
    Check::bad(State::Doubtful, format!("images for {place}"), why, cure)
}

/// Reads what the script said.
fn judged(place: &str, said: &str) -> Vec<Check> {
    let (mut checks, mut found) = (Vec::new(), BTreeSet::new());
    let mut unknown: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in said.lines().collect::<BTreeSet<_>>() {
        let mut words = line.splitn(3, ' ');
        let (Some(state), Some(name)) = (words.next(), words.next()) else { continue };
        let what = || format!("image {name}");
        match state {
            "there" | "unknown-kept" => {
                found.insert(name);
            }
            "gone-kept" => {
                let cure = format!("keep a copy: docker save -o FILE {name}");
                let only = format!("only {place} has it; its registry doesn't any more");
                checks.push(Check::bad(State::Doubtful, what(), only, cure));
            }
            "gone" => {
                let cure = "name another version, or put it into a registry of yours";
                checks.push(Check::bad(State::Missing, what(), "its registry doesn't have it", cure));
            }
            _ => unknown.entry(words.next().unwrap_or_default()).or_default().push(name),
        }
    }
    if !unknown.is_empty() {
        let why: Vec<String> = unknown.iter().map(|(why, names)| format!("{}: {why}", names.join(", "))).collect();
        checks.push(unsure(place, why.join("; ")));
    }
    if !found.is_empty() {
        checks.insert(0, Check::good(format!("images for {place}"), format!("{} found", found.len())));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_found_in_objects_and_stacks() {
        let pod = "kind: Pod\nspec:\n  initContainers: [{ name: a, image: a:1 }]\n  containers: [{ name: b, image: b:1 }]\n  \
                   volumes: [{ name: c, rbd: { monitors: [m], image: disk } }]\n---\n# nothing\n---\nkind: Service\n";
        assert_eq!(in_yaml(pod), Some(vec!["a:1".to_owned(), "b:1".to_owned()]));
        let stack = "services:\n  web: { image: nginx }\n  own: { image: own, build: . }\n";
        assert_eq!(in_yaml(stack), Some(vec!["nginx".to_owned()]));
        assert_eq!(in_yaml("a: ["), None);
    }

    #[test]
    fn an_image_is_missing_only_where_nobody_has_it() {
        let said = "there a:1\nthere a:1\nunknown-kept b:1 unauthorized\ngone-kept c:1\ngone d:1\nunknown e:1 denied\nunknown f:1 denied\n";
        let checks = judged("nas", said);
        let all: Vec<(&str, State, &str)> =
            checks.iter().map(|check| (check.what.as_str(), check.state, check.found.as_str())).collect();
        assert_eq!(
            all,
            [
                ("images for nas", State::Good, "2 found"),
                ("image d:1", State::Missing, "its registry doesn't have it"),
                ("image c:1", State::Doubtful, "only nas has it; its registry doesn't any more"),
                ("images for nas", State::Doubtful, "e:1, f:1: denied"),
            ]
        );
    }
}
