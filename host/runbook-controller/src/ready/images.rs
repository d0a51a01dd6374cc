//! Checks that the container images which the steps name can still be pulled. Manifests say which inputs name images.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::join_all;
use runbook_language::expr::{self, Scope};
use runbook_language::plan::{Step, Uses};
use runbook_language::prepare;
use runbook_model::call::{Answer, Command, ReadOp, SshRead, Target};
use runbook_model::manifest::condition::{self, Condition};
use runbook_model::manifest::{ImageInput, ImageSource};
use runbook_packs::registry::{Client, Credentials, Options, Reference};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use super::{Readiness, ReadyCheck};
use crate::files;
use crate::known_inputs::known_inputs;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::steps::walk;

const SCRIPT: &str = include_str!("images.sh");

/// The number of images that this computer looks up at once.
const AT_ONCE: usize = 8;

/// The time limit for each of those lookups.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The images that a runbook's steps name.
#[derive(Default)]
pub(super) struct NamedImages {
    /// Images and folders of Compose stacks, by the host that needs them. Those of clusters, and of hosts that don't
    /// exist yet, are under [`Target::Controller`].
    by_target: BTreeMap<Target, BTreeSet<String>>,
    /// The steps whose images are only known when they run.
    open: BTreeSet<String>,
}

impl NamedImages {
    /// Collects the images of the steps that may run.
    pub(super) fn of(session: &Session) -> Self {
        let scope = session.scope();
        let mut named = Self::default();
        for step in session.steps_that_may_run() {
            named.add(session, &step.id, step, Some(&scope));
            let Uses::Include { runbook, inline, .. } = &step.uses else { continue };
            for inner in &runbook.steps {
                // An included runbook has its own inputs, so this scope only applies to the steps of a block.
                named.add(session, &step.id, inner, inline.then_some(&scope));
                if let Uses::Include { runbook, .. } = &inner.uses {
                    walk(runbook, &mut |included| named.add(session, &step.id, included, None));
                }
            }
        }
        named
    }

    fn add(&mut self, session: &Session, id: &str, step: &Step, scope: Option<&Scope>) {
        let Some(action) = session.catalog.action_of(&step.uses) else { return };
        if action.image_inputs().next().is_none() {
            return;
        }
        let exists = |name: &String| session.inventory.hosts.get(name).is_some_and(|host| host.created_by.is_none());
        let mut targets: Vec<Target> = step.hosts().into_iter().filter(exists).map(Target::Machine).collect();
        if targets.is_empty() {
            targets.push(Target::Controller);
        }
        let is_known = |name: &String| match name.starts_with('/') {
            _ if name.contains(['$', '{']) => false,
            true => targets != [Target::Controller],
            false => !name.starts_with('-') && !name.contains(char::is_whitespace),
        };

        let inputs = known_inputs(step, action, scope);
        for input in action.image_inputs().filter(|input| is_pulled(input, &inputs)) {
            let Some(value) = condition::input(&inputs, input.name) else { continue };
            match names(session, input.source, value).filter(|names| names.iter().all(is_known)) {
                Some(names) if names.is_empty() => {}
                Some(names) => {
                    for target in &targets {
                        self.by_target.entry(target.clone()).or_default().extend(names.iter().cloned());
                    }
                }
                None => {
                    self.open.insert(id.to_owned());
                }
            }
        }
    }
}

/// True unless a condition of the manifest rules the input out. An input that is only known during the run counts as
/// set, and as different from any value.
fn is_pulled(input: &ImageInput<'_>, inputs: &Value) -> bool {
    !input.unless.iter().any(|unless| unless.holds(inputs).unwrap_or(matches!(unless, Condition::Set(_))))
}

/// Returns the images that an input names, or the folder of its stack. Returns `None` if they are only known at run
/// time.
fn names(session: &Session, source: ImageSource, value: &Value) -> Option<Vec<String>> {
    if condition::is_unknown(value) {
        return None;
    }
    match source {
        ImageSource::Name => in_names(value),
        ImageSource::ComposeFolder => Some(vec![value.as_str().filter(|path| path.starts_with('/'))?.to_owned()]),
        ImageSource::Manifest => match without_secrets(value) {
            Some(text) => in_yaml(&text),
            None => Some(in_objects(value)),
        },
        ImageSource::ManifestFile => {
            let file = prepare::absolute(value.as_str()?, &session.inventory.folder, &session.inventory.home);
            in_yaml(&files::read_text(Path::new(&file)).ok()?)
        }
    }
}

/// Returns a name, or those in a list or table, except empty ones. Returns `None` for anything else, such as a secret.
fn in_names(value: &Value) -> Option<Vec<String>> {
    let all: Vec<&Value> = match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) if !expr::is_reference(value) => map.values().collect(),
        _ => vec![value],
    };
    all.into_iter().filter(|name| *name != "").map(|name| name.as_str().map(str::to_owned)).collect()
}

/// Returns a string value with a placeholder for each secret in it, or `None` for any other value.
fn without_secrets(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        _ => Some(value.get("$text")?.as_array()?.iter().map(|part| part.as_str().unwrap_or("secret")).collect()),
    }
}

/// Returns the images in Kubernetes objects or Compose services, or `None` if the YAML is invalid.
fn in_yaml(text: &str) -> Option<Vec<String>> {
    Some(runbook_yaml::documents(text).ok()?.iter().flat_map(in_objects).collect())
}

fn in_objects(value: &Value) -> Vec<String> {
    match value {
        Value::Object(map) => {
            // An image that Compose builds isn't pulled, and the `image` of a Ceph volume is a disk.
            let is_other = map.contains_key("build") || map.contains_key("monitors");
            let own = map.get("image").and_then(Value::as_str).filter(|_| !is_other).map(str::to_owned);
            own.into_iter().chain(map.values().flat_map(in_objects)).collect()
        }
        Value::Array(items) => items.iter().flat_map(in_objects).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// Checks all images: on the host that needs them if it can, and otherwise from this computer.
pub(super) async fn check(reader: &TargetReader, named: &NamedImages, deadline: Instant) -> Vec<ReadyCheck> {
    let turns = &Semaphore::new(AT_ONCE);
    let of_targets = named.by_target.iter().map(|(target, names)| async move {
        let place = match target {
            Target::Machine(name) => name.as_str(),
            Target::Controller | Target::Cluster(_) | Target::Run => "clusters and new hosts",
        };
        let output = match ask_host(reader, target, names, deadline).await {
            Some(output) => output,
            None => join_all(names.iter().map(|name| ask_registry(name, turns, deadline))).await.join("\n"),
        };
        to_checks(place, &output)
    });
    let mut checks: Vec<ReadyCheck> = join_all(of_targets).await.into_iter().flatten().collect();
    // Several hosts may need the same image.
    let mut known = BTreeSet::new();
    checks.retain(|check| known.insert((check.what.clone(), check.found.clone())));
    if !named.open.is_empty() {
        let steps: Vec<&str> = named.open.iter().map(String::as_str).collect();
        let found = format!("only known when these steps run: {}", steps.join(", "));
        checks.push(ReadyCheck::bad(
            Readiness::Doubtful,
            "images",
            found,
            "make sure yourself that they can still be fetched",
        ));
    }
    checks
}

/// Runs `images.sh` on a host, and returns its output. Returns `None` if the target isn't a host, doesn't answer, or
/// has neither Docker nor Podman.
async fn ask_host(
    reader: &TargetReader,
    target: &Target,
    names: &BTreeSet<String>,
    deadline: Instant,
) -> Option<String> {
    if !matches!(target, Target::Machine(_)) {
        return None;
    }
    let argv = ["sh", "-c", SCRIPT, "images"].map(str::to_owned).into_iter().chain(names.iter().cloned());
    let command = Command { argv: argv.collect(), privileged: true, ..Command::default() };
    let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
    let Ok(Answer::Outputs(outputs)) = reader.read(target, &read, deadline).await else { return None };
    let output = outputs.first().filter(|output| output.exit.success())?;
    Some(output.stdout.lossy().into_owned())
}

/// Asks an image's registry from this computer. Returns a line in the output format of `images.sh`.
async fn ask_registry(name: &str, turns: &Semaphore, deadline: Instant) -> String {
    let _turn = turns.acquire().await;
    match timeout_at(deadline.min(Instant::now() + LOOKUP_TIMEOUT).into(), exists(name)).await {
        Ok(Ok(true)) => format!("there {name}"),
        Ok(Ok(false)) => format!("gone {name}"),
        Ok(Err(why)) => format!("unknown {name} {why}"),
        Err(_) => format!("unknown {name} no answer in time"),
    }
}

/// The reason why this computer can't tell whether an image exists.
#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("only the host itself can read this stack")]
    Stack,
    #[error("only the machine that needs it can ask its registry")]
    Loopback,
    #[error("{0}")]
    Registry(String),
}

async fn exists(name: &str) -> Result<bool, LookupError> {
    if name.starts_with('/') {
        return Err(LookupError::Stack);
    }
    let place = Reference::image(name).map_err(|error| LookupError::Registry(error.to_string()))?;
    let credentials =
        Credentials::kept(&place, None).await.map_err(|error| LookupError::Registry(error.to_string()))?;
    match Client::has(&place, Options { credentials, ..Options::default() }).await {
        Ok(true) => Ok(true),
        _ if place.is_loopback() => Err(LookupError::Loopback),
        Ok(false) => Ok(false),
        Err(error) => Err(LookupError::Registry(error.why.to_string())),
    }
}

fn unsure(place: &str, why: String) -> ReadyCheck {
    let advice = "try it yourself: docker pull, or podman pull";
    ReadyCheck::bad(Readiness::Doubtful, format!("images for {place}"), why, advice)
}

/// Converts the output of `images.sh` into checks.
fn to_checks(place: &str, output: &str) -> Vec<ReadyCheck> {
    let (mut checks, mut found) = (Vec::new(), BTreeSet::new());
    let mut unknown: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in output.lines().collect::<BTreeSet<_>>() {
        let mut words = line.splitn(3, ' ');
        let (Some(state), Some(name)) = (words.next(), words.next()) else { continue };
        let what = || format!("image {name}");
        match state {
            "there" | "unknown-kept" => {
                found.insert(name);
            }
            "gone-kept" => {
                let advice = format!("keep a copy: docker save -o FILE {name}");
                let only = format!("only {place} has it; its registry doesn't any more");
                checks.push(ReadyCheck::bad(Readiness::Doubtful, what(), only, advice));
            }
            "gone" => {
                let advice = "name another version, or put it into a registry of yours";
                checks.push(ReadyCheck::bad(Readiness::Missing, what(), "its registry doesn't have it", advice));
            }
            _ => unknown.entry(words.next().unwrap_or_default()).or_default().push(name),
        }
    }

    if !unknown.is_empty() {
        let why: Vec<String> = unknown.iter().map(|(why, names)| format!("{}: {why}", names.join(", "))).collect();
        checks.push(unsure(place, why.join("; ")));
    }
    if !found.is_empty() {
        checks.insert(0, ReadyCheck::good(format!("images for {place}"), format!("{} found", found.len())));
    }
    checks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn images_are_found_in_objects_and_stacks() {
        let pod = "kind: Pod\nspec:\n  initContainers: [{ name: a, image: a:1 }]\n  \
                   containers: [{ name: b, image: b:1 }]\n  \
                   volumes: [{ name: c, rbd: { monitors: [m], image: disk } }]\n---\n# nothing\n---\nkind: Service\n";
        assert_eq!(in_yaml(pod), Some(vec!["a:1".to_owned(), "b:1".to_owned()]));
        let stack = "services:\n  web: { image: nginx }\n  own: { image: own, build: . }\n";
        assert_eq!(in_yaml(stack), Some(vec!["nginx".to_owned()]));
        assert_eq!(in_yaml("a: ["), None);
    }

    #[test]
    fn names_come_alone_or_in_lists_and_tables() {
        for value in [json!("a:1"), json!(["a:1", ""]), json!({"a:latest": "a:1"})] {
            assert_eq!(in_names(&value), Some(vec!["a:1".to_owned()]), "{value}");
        }
        for value in [json!({"$secret": "a"}), json!([{"name": "a:1"}])] {
            assert_eq!(in_names(&value), None, "{value}");
        }
    }

    #[test]
    fn an_image_is_missing_only_where_nobody_has_it() {
        let output = "there a:1\nthere a:1\nunknown-kept b:1 unauthorized\ngone-kept c:1\ngone d:1\n\
                      unknown e:1 denied\nunknown f:1 denied\n";
        let checks = to_checks("nas", output);
        let all: Vec<(&str, Readiness, &str)> =
            checks.iter().map(|check| (check.what.as_str(), check.state, check.found.as_str())).collect();
        assert_eq!(
            all,
            [
                ("images for nas", Readiness::Good, "2 found"),
                ("image d:1", Readiness::Missing, "its registry doesn't have it"),
                ("image c:1", Readiness::Doubtful, "only nas has it; its registry doesn't any more"),
                ("images for nas", Readiness::Doubtful, "e:1, f:1: denied"),
            ]
        );
    }
}
