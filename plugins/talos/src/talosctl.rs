//! Runs talosctl for one node at a time, and reads the answers that several actions need.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};
use serde::de::DeserializeOwned;

use crate::versions::{Version, version};

const LOOK: &str = include_str!("../scripts/look.sh");
const CHANGE: &str = include_str!("../scripts/change.sh");

/// The facet that stands for the state of the nodes.
pub(crate) const NODES: &str = "talos";
/// The time between two questions to a node that is waited for.
pub(crate) const INTERVAL: Period = Period::seconds(2);
/// How often a node is seen unchanged after a command has failed, before the failure counts.
const PATIENCE: u32 = 8;

/// A talosctl on the step's host.
pub(crate) struct Talosctl {
    pub(crate) machine: Machine,
    program: String,
    config: String,
}

/// One of the objects that `talosctl get --output json` prints.
#[derive(Debug, Deserialize)]
pub(crate) struct Resource<T> {
    metadata: Metadata,
    pub(crate) spec: T,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    /// The name. It's a number for extensions.
    id: Value,
}

/// A node as Talos' discovery knows it, which doesn't depend on etcd.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DiscoveredNode {
    pub(crate) addresses: Vec<String>,
    pub(crate) hostname: String,
    pub(crate) machine_type: String,
}

impl DiscoveredNode {
    pub(crate) fn is_among(&self, names: &[String]) -> bool {
        names.iter().any(|name| self.addresses.contains(name) || *name == self.hostname)
    }
}

/// The state of a service of Talos. talosctl prints it only for people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// Such as "Running", "Waiting" or "Preparing".
    pub(crate) state: String,
    pub(crate) is_healthy: bool,
    /// The latest event, such as "Waiting for time sync".
    pub(crate) event: String,
}

impl Service {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let event = field("EVENTS ").and_then(|event| event.split_once("]: ")).map_or("", |(_, event)| event);
        let event = event.rsplit_once(" (").filter(|(_, age)| age.ends_with(" ago)")).map_or(event, |(event, _)| event);
        Some(Self {
            state: field("STATE ")?.to_owned(),
            is_healthy: field("HEALTH ") == Some("OK"),
            event: event.to_owned(),
        })
    }

    /// Describes it for people: "Waiting (Waiting for time sync)".
    pub(crate) fn describe(&self) -> String {
        if self.event.is_empty() { self.state.clone() } else { format!("{} ({})", self.state, self.event) }
    }
}

/// A node's progress after a command that restarts it.
pub(crate) enum Progress {
    Done,
    /// It answers as it did before the command.
    Unchanged(String),
    Underway(String),
}

impl Talosctl {
    /// Uses the talosctl in the host's `PATH`.
    pub(crate) fn new(config: Option<String>) -> Result<Self> {
        Self::at("talosctl".to_owned(), config)
    }

    pub(crate) fn at(program: String, config: Option<String>) -> Result<Self> {
        Ok(Self { machine: Machine::target("host")?, program, config: config.unwrap_or_default() })
    }

    /// Returns the command for a question of `look.sh`.
    pub(crate) fn question(&self, question: &str, node: &str, args: &[&str]) -> Cmd<'_> {
        let argv = ["sh", "-c", LOOK, question, &self.program, &self.config, node];
        self.machine.cmd(argv).args(args.iter().copied()).reads([NODES])
    }

    /// Returns the command for a verb of `change.sh`.
    pub(crate) fn command(&self, verb: &str, node: &str, args: &[&str]) -> Cmd<'_> {
        self.machine.cmd(["sh", "-c", CHANGE, verb, &self.program, &self.config, node]).args(args.iter().copied())
    }

    pub(crate) fn ask(&self, question: &str, node: &str, args: &[&str]) -> Result<Output> {
        let output = self.question(question, node, args).observe()?;
        ensure!(
            output.code() != Some(127),
            "{} is missing on {}: see https://www.talos.dev, or run this where you use it",
            self.program,
            self.machine.name()
        );
        Ok(output)
    }

    /// Returns the state of a service, or why the node doesn't tell it.
    pub(crate) fn service(&self, node: &str, name: &str) -> Result<Result<Service, String>> {
        let output = self.ask("service", node, &[name])?;
        Ok(Service::parse(&output.text()).ok_or_else(|| reason(&output)))
    }

    /// Returns the node's version of Talos, or why it doesn't tell it.
    pub(crate) fn tag(&self, node: &str) -> Result<Result<String, String>> {
        let output = self.ask("version", node, &[])?;
        let text = output.text();
        let mut server = text.lines().skip_while(|line| !line.starts_with("Server"));
        let tag = server.find_map(|line| line.trim().strip_prefix("Tag:"));
        Ok(tag.map(|tag| tag.trim().to_owned()).ok_or_else(|| reason(&output)))
    }

    /// Returns the version of a node that has to answer.
    pub(crate) fn version(&self, node: &str) -> Result<Version> {
        let tag = self.tag(node)?.map_err(|reason| Error::failed(format!("{node} does not answer: {reason}")))?;
        version(&tag).context(format!("{node} has Talos {tag:?}, which isn't a final release"))
    }

    /// Returns all resources of a kind. A Talos that is too old to know the kind has none.
    pub(crate) fn get<T: DeserializeOwned>(&self, node: &str, kind: &str) -> Result<Vec<Resource<T>>> {
        parse_resources(&self.ask("get", node, &[kind])?).context(format!("reading `{kind}` of {node}"))
    }

    pub(crate) fn discovered(&self, node: &str) -> Result<Vec<DiscoveredNode>> {
        Ok(self.get(node, "members")?.into_iter().map(|member| member.spec).collect())
    }

    /// Returns the partitions that have to be wiped for etcd's data to go. Since Talos 1.14, etcd may have one of its
    /// own. Where it has only a folder in /var, Talos refuses to wipe it by name.
    pub(crate) fn etcd_partitions(&self, node: &str) -> Result<&'static str> {
        let is_partition = |volume: &Resource<Value>| {
            volume.metadata.id == "ETCD" && volume.spec["location"].as_str().is_some_and(|at| at.starts_with("/dev/"))
        };
        Ok(if self.get(node, "volumestatus")?.iter().any(is_partition) { "EPHEMERAL,ETCD" } else { "EPHEMERAL" })
    }
}

/// Waits for the effect of a command. talosctl may lose its connection although the command succeeds, so its failure
/// counts only if the node stays as it was.
pub(crate) fn await_effect(
    what: &str,
    outcome: Outcome,
    timeout: Period,
    mut progress: impl FnMut() -> Result<Progress>,
) -> Result<()> {
    let failure = outcome.output()?.filter(|output| !output.success());
    let mut unchanged = 0;
    wait_until(what, timeout, INTERVAL, || match (progress()?, &failure) {
        (Progress::Done, _) => Ok(Probe::Ready(())),
        (Progress::Unchanged(seen), Some(failure)) if unchanged >= PATIENCE => {
            Err(failure.error().context(format!("{seen}, since talosctl has failed")))
        }
        (Progress::Unchanged(seen), _) => {
            unchanged += 1;
            Ok(Probe::NotYet(seen))
        }
        (Progress::Underway(seen), _) => Ok(Probe::NotYet(seen)),
    })
}

/// Returns talosctl's error in one line.
pub(crate) fn reason(output: &Output) -> String {
    let text = output.stderr_text().split_whitespace().collect::<Vec<_>>().join(" ");
    match output.code() {
        Some(124) => "no answer in time".to_owned(),
        _ if text.is_empty() => format!("an unknown answer, {}", output.exit),
        _ => text,
    }
}

fn parse_resources<T: DeserializeOwned>(output: &Output) -> Result<Vec<Resource<T>>> {
    let error = output.stderr_text();
    if error.contains("is not registered") {
        return Ok(Vec::new());
    }
    // An old talosctl prints a node's error, and ends with 0.
    ensure!(output.success() && !error.contains("rpc error"), "{}", reason(output));
    Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Exit;

    use super::*;

    #[test]
    fn the_latest_event_of_a_service_is_read_without_its_age() {
        let text = "NODE     10.0.0.11\nID       etcd\nSTATE    Waiting\nHEALTH   ?\n\
                    EVENTS   [Waiting]: Waiting for time sync (3m2s ago)\n         [Starting]: Starting service (4m ago)";
        assert_eq!(Service::parse(text).unwrap().describe(), "Waiting (Waiting for time sync)");
        assert_eq!(Service::parse(""), None);
    }

    #[test]
    fn a_failed_question_is_no_empty_list() {
        let count = |code, stdout: &str, stderr: &str| {
            parse_resources::<Value>(&Output::new("", Exit::Code(code), stdout, stderr)).map(|all| all.len()).ok()
        };
        let one = "{\n \"metadata\": {\"id\": 0},\n \"spec\": {}\n}\n";
        assert_eq!(count(0, &one.repeat(2), "WARNING: server version is older"), Some(2));
        assert_eq!(count(1, "", "resource \"extensions\" is not registered"), Some(0));
        assert_eq!(count(1, "", "connection refused"), None);
        assert_eq!(count(0, "", "10.0.0.11: rpc error: code = PermissionDenied"), None);
        assert_eq!(count(0, &one[..20], ""), None);
    }
}
