//! The printable sheet of a runbook: its steps as commands that a person can type when runbook itself isn't available.
//!
//! The sheet is built from a plan that contacts no target. So it has all steps, whatever the state of the targets is
//! today.

mod by_hand;

use std::collections::{BTreeMap, BTreeSet};

use minijinja::value::Serde;
use minijinja::{Error, Value, context};
use serde::Serialize;

pub use self::by_hand::word;
use crate::report::{html, markdown, template};
use runbook_language::plan::{
    Cluster, Host, InputDef, InputFrom, InputType, Kubeconfig, Runbook, Step, Transport, Uses, Waits,
};
use runbook_model::call::{Call, CallError, FilesRead, FilesWrite, Level, ReadOp, Target};
use runbook_model::event::{Event, Instance, Record, StepOutcome};
use runbook_model::words;

const MARKDOWN: &str = include_str!("sheet/sheet.md.j2");
const HTML: &str = include_str!("sheet/sheet.html.j2");
const STYLE: &str = include_str!("sheet/sheet.css");

/// The data of a printable sheet.
#[derive(Debug, Serialize)]
pub struct Sheet {
    name: String,
    description: Option<String>,
    file: String,
    digest: String,
    made: String,
    program: String,
    hosts: Vec<Machine>,
    clusters: Vec<(String, String)>,
    /// The secrets and keys that the reader needs, with their locations. Their values are never printed.
    keys: Vec<Key>,
    /// The steps in rows. The steps of one row can start at the same time.
    order: Vec<Vec<Mark>>,
    steps: Vec<Page>,
    /// The steps that are skipped with these inputs.
    left_out: Vec<String>,
}

/// A machine, and the way to reach it.
#[derive(Debug, Serialize)]
struct Machine {
    name: String,
    reached: String,
    labels: String,
}

#[derive(Debug, Serialize)]
struct Key {
    name: String,
    what: String,
    place: String,
}

/// A step in the diagram of the order.
#[derive(Debug, Serialize)]
struct Mark {
    number: usize,
    id: String,
}

/// A step with its commands.
#[derive(Debug, Default, Serialize)]
struct Page {
    number: usize,
    id: String,
    about: String,
    why: Option<String>,
    when: Option<String>,
    ask: Option<String>,
    manual: Option<String>,
    parts: Vec<Part>,
    notes: Vec<String>,
    /// True if the step may do more, depending on what it finds.
    open: bool,
}

/// Commands that are the same on some machines.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Part {
    /// The inner step, if the step includes a runbook.
    of: String,
    hosts: Vec<String>,
    shell: String,
}

/// The data for a sheet that come from neither the runbook nor its plan.
pub struct SheetHeader<'a> {
    /// The formatted time of printing.
    pub made: String,
    /// The version of the program.
    pub program: &'a str,
    /// Returns the summary of an action, given the names of its plugin and the action.
    pub about: &'a dyn Fn(&str, &str) -> Option<String>,
    /// Fills the values of the inputs into a template string.
    pub say: &'a dyn Fn(&str) -> String,
}

impl Sheet {
    /// Builds the sheet of a runbook. `hosts` and `clusters` must have the inputs filled in, and `records` must come
    /// from a plan that contacted no target.
    pub fn new(
        runbook: &Runbook,
        hosts: &BTreeMap<String, Host>,
        clusters: &BTreeMap<String, Cluster>,
        records: &[Record],
        imprint: &SheetHeader<'_>,
    ) -> Self {
        let mut found = gather(records);
        let (mut steps, mut left_out) = (Vec::new(), Vec::new());
        for (index, step) in runbook.steps.iter().enumerate() {
            match found.remove(&step.id).unwrap_or_default() {
                found if found.is_skipped() => left_out.push(step.id.clone()),
                found => steps.push(page(index + 1, step, found, imprint)),
            }
        }
        Self {
            name: runbook.name.clone(),
            description: runbook.description.as_ref().map(|text| text.trim_end_matches('.').to_owned()),
            file: runbook.file.clone(),
            digest: runbook.sha256.chars().take(12).collect(),
            made: imprint.made.clone(),
            program: imprint.program.to_owned(),
            hosts: hosts.values().map(machine).collect(),
            clusters: clusters.values().map(|cluster| (cluster.name.clone(), kubeconfig(cluster))).collect(),
            keys: keys(runbook, hosts),
            order: order(runbook, &left_out),
            steps,
            left_out,
        }
    }

    /// Renders the sheet as Markdown.
    ///
    /// # Errors
    ///
    /// The template fails, which is a bug in the program.
    pub fn markdown(&self) -> Result<String, Error> {
        let mut env = template::environment()?;
        markdown::prepare(&mut env);
        env.add_template("sheet", MARKDOWN)?;
        env.get_template("sheet")?.render(context! { s => Serde(self) })
    }

    /// Renders the sheet as an HTML page for printing.
    ///
    /// # Errors
    ///
    /// The template fails, which is a bug in the program.
    pub fn html(&self) -> Result<String, Error> {
        let mut env = template::environment()?;
        html::prepare(&mut env);
        env.add_template("sheet", HTML)?;
        let style = Value::from_safe_string(STYLE.to_owned());
        env.get_template("sheet")?.render(context! { s => Serde(self), style, digest => html::digest(STYLE) })
    }
}

/// The planned commands and warnings of one top-level step.
#[derive(Default)]
struct Of {
    parts: Vec<Part>,
    notes: Vec<String>,
    /// True if some instance planned nothing, or didn't finish planning.
    open: bool,
    /// The number of instances that ended, including the skipped ones.
    ended: usize,
    skipped: usize,
}

impl Of {
    fn is_skipped(&self) -> bool {
        self.ended > 0 && self.ended == self.skipped
    }
}

/// The commands of a top-level step, by inner step and machine.
type Shells = BTreeMap<(String, Option<String>), Vec<String>>;

fn gather(records: &[Record]) -> BTreeMap<String, Of> {
    let mut all: BTreeMap<String, Of> = BTreeMap::new();
    // The files that a step tried to read and got no answer for.
    let mut unread: BTreeSet<(&Instance, &str)> = BTreeSet::new();
    let mut planned: BTreeMap<&Instance, Vec<String>> = BTreeMap::new();
    let mut shells: BTreeMap<String, Shells> = BTreeMap::new();
    let mut order: Vec<(String, String)> = Vec::new();
    for record in records {
        match &record.event {
            Event::Looked { instance, request, response: Err(CallError::Unknown(_)), .. } => {
                if let Call::Read(ReadOp::Files(FilesRead::Read { path, .. })) = &request.call {
                    unread.insert((instance, path));
                }
            }
            Event::Planned { instance, request, .. } => {
                let Call::Change(change) = &request.call else { continue };
                let edits = match &change.op {
                    runbook_model::call::WriteOp::Files(FilesWrite { path, .. }) => {
                        unread.contains(&(instance, path.as_str()))
                    }
                    _ => false,
                };
                let mut lines = by_hand::lines(change, edits);
                if let Target::Cluster(name) = &request.target {
                    lines = format!("# Cluster {name}:\n{lines}");
                }
                planned.entry(instance).or_default().push(lines);
            }
            Event::Log { instance, level: Level::Warn, message } => {
                let of = all.entry(top(&instance.step)).or_default();
                if !of.notes.contains(message) {
                    of.notes.push(message.clone());
                }
            }
            Event::StepFinished { instance, outcome, .. } => {
                let step = top(&instance.step);
                let of = all.entry(step.clone()).or_default();
                let lines = planned.remove(instance).unwrap_or_default();
                of.ended += 1;
                of.skipped += usize::from(*outcome == StepOutcome::Skipped);
                of.open |= (lines.is_empty() || !outcome.is_ok()) && *outcome != StepOutcome::Skipped;
                if lines.is_empty() {
                    continue;
                }
                let inner = instance.step.split_once('/').map_or("", |(_, inner)| inner).to_owned();
                if !order.contains(&(step.clone(), inner.clone())) {
                    order.push((step.clone(), inner.clone()));
                }
                shells.entry(step).or_default().entry((inner, instance.host.clone())).or_default().extend(lines);
            }
            _ => {}
        }
    }
    for (step, inner) in order {
        let Some(of) = all.get_mut(&step) else { continue };
        let of_inner = shells.get(&step).into_iter().flatten().filter(|((of, _), _)| *of == inner);
        for ((_, host), lines) in of_inner {
            let shell = lines.join("\n");
            match of.parts.iter_mut().find(|part| part.of == inner && part.shell == shell) {
                Some(part) => part.hosts.extend(host.clone()),
                None => of.parts.push(Part { of: inner.clone(), hosts: host.iter().cloned().collect(), shell }),
            }
        }
    }
    all
}

/// The step of the outermost runbook that an instance belongs to.
fn top(step: &str) -> String {
    step.split(['/', '[']).next().unwrap_or(step).to_owned()
}

fn page(number: usize, step: &Step, found: Of, imprint: &SheetHeader<'_>) -> Page {
    let about = match &step.uses {
        Uses::Action { plugin, action } => {
            (imprint.about)(plugin, action).unwrap_or_else(|| format!("{plugin}/{action}"))
        }
        Uses::Include { runbook, file } => runbook.description.clone().unwrap_or_else(|| format!("all of {file}")),
    };
    let manual = step.manual.clone().or_else(|| {
        let instructions = step.with.get("instructions")?.as_str()?;
        (step.uses.to_string() == "core/manual").then(|| instructions.to_owned())
    });
    let condition = match (&step.when, &step.unless) {
        (Some(when), _) => Some(format!("only if {when}")),
        (None, Some(unless)) => Some(format!("not if {unless}")),
        (None, None) => None,
    };
    Page {
        number,
        id: step.id.clone(),
        about: about.trim_end_matches('.').to_owned(),
        why: step.why.as_ref().map(|why| why.trim_end_matches('.').to_owned()),
        when: condition,
        ask: step.confirm.as_ref().map(|confirm| (imprint.say)(&confirm.text)),
        manual: manual.map(|text| (imprint.say)(&text)),
        parts: found.parts,
        notes: found.notes.iter().map(|note| words::safe(note)).collect(),
        open: found.open,
    }
}

fn machine(host: &Host) -> Machine {
    let reached = match host.transport {
        Transport::Local => "the computer that has the runbook".to_owned(),
        Transport::None => host.addresses.join(", "),
        Transport::Ssh => {
            let user = host.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
            let port = host.port.filter(|port| *port != 22).map(|port| format!(" -p {port}")).unwrap_or_default();
            let jump = host.jump.as_ref().map(|jump| format!(" through {jump}")).unwrap_or_default();
            let all: Vec<String> =
                host.addresses.iter().map(|address| format!("ssh{port} {user}{address}{jump}")).collect();
            all.join(" or ")
        }
    };
    Machine { name: host.name.clone(), reached, labels: host.labels.join(", ") }
}

fn kubeconfig(cluster: &Cluster) -> String {
    match &cluster.kubeconfig {
        Kubeconfig::File(path) => path.clone(),
        Kubeconfig::Host { hosts, command, .. } => {
            format!("printed by {} on {}", command.join(" "), hosts.join(" or "))
        }
    }
}

fn keys(runbook: &Runbook, hosts: &BTreeMap<String, Host>) -> Vec<Key> {
    let secret = |input: &&InputDef| input.kind == InputType::Secret;
    let of_inputs = runbook.inputs.iter().filter(secret).map(|input| Key {
        name: format!("<{}>", input.name),
        what: input.description.clone().unwrap_or_default(),
        place: match &input.from {
            Some(InputFrom::Env(name)) => format!("the environment variable {name}"),
            Some(InputFrom::File(path)) => format!("the file {path}"),
            Some(InputFrom::Age { file, .. }) => format!("the file {file}, encrypted with age"),
            Some(InputFrom::Command(argv)) => format!("printed by {}", argv.join(" ")),
            Some(InputFrom::Prompt(_)) | None => "known to a person".to_owned(),
        },
    });
    let mut logins: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in hosts.values() {
        if let Some(file) = &host.identity_file {
            logins.entry(file).or_default().push(&host.name);
        }
    }
    let of_logins = logins.into_iter().map(|(file, hosts)| Key {
        name: "SSH key".to_owned(),
        what: format!("to log in to {}", hosts.join(", ")),
        place: format!("the file {file}"),
    });
    of_inputs.chain(of_logins).collect()
}

/// Arranges the steps in rows. A step only waits for steps in the rows above it.
fn order(runbook: &Runbook, left_out: &[String]) -> Vec<Vec<Mark>> {
    let mut rows: Vec<Vec<Mark>> = Vec::new();
    let mut row_of: Vec<usize> = Vec::new();
    for (index, waits) in runbook.waits().iter().enumerate() {
        let row = match waits {
            Waits::AllAbove => row_of.iter().max().map_or(0, |last| last + 1),
            Waits::For(steps) => steps.iter().filter_map(|step| row_of.get(*step)).max().map_or(0, |last| last + 1),
        };
        row_of.push(row);
        if rows.len() <= row {
            rows.resize_with(row + 1, Vec::new);
        }
        let id = &runbook.steps[index].id;
        if !left_out.contains(id) {
            rows[row].push(Mark { number: index + 1, id: id.clone() });
        }
    }
    rows.retain(|row| !row.is_empty());
    rows
}
