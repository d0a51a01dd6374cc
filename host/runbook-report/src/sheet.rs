//! A recovery on paper: what `runbook` would do, as commands that a person types when there is nothing to run it on.
//!
//! It is made of a plan in which nobody was asked: so it has all steps, whatever is so already today.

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

/// All that is printed.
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
    /// What must be known or opened: name, what it is, where it is. Never the thing itself.
    keys: Vec<Key>,
    /// Steps that can begin at the same time stand together.
    order: Vec<Vec<Mark>>,
    steps: Vec<Page>,
    /// Steps that these inputs leave out.
    left_out: Vec<String>,
}

/// A machine, and how to get there.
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

/// A step in the picture of the order.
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
    /// What it does beyond that depends on what it finds.
    open: bool,
}

/// Commands that are the same on some machines.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Part {
    /// The inner step, where the step includes a runbook.
    of: String,
    hosts: Vec<String>,
    shell: String,
}

/// What is printed besides the runbook and its plan.
pub struct SheetHeader<'a> {
    /// When it is printed, in words.
    pub made: String,
    /// Version of the program.
    pub program: &'a str,
    /// What an action does, in a sentence.
    pub about: &'a dyn Fn(&str, &str) -> Option<String>,
    /// A text with the values of the inputs in it.
    pub say: &'a dyn Fn(&str) -> String,
}

impl Sheet {
    /// A sheet of a runbook. `hosts` and `clusters` with the values of the inputs; `records`: a plan in which nobody was asked.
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

    /// As Markdown.
    ///
    /// # Errors
    ///
    /// The text could not be made: the program is at fault.
    pub fn markdown(&self) -> Result<String, Error> {
        let mut env = template::environment()?;
        markdown::prepare(&mut env);
        env.add_template("sheet", MARKDOWN)?;
        env.get_template("sheet")?.render(context! { s => Serde(self) })
    }

    /// As a page to print.
    ///
    /// # Errors
    ///
    /// The page could not be made: the program is at fault.
    pub fn html(&self) -> Result<String, Error> {
        let mut env = template::environment()?;
        html::prepare(&mut env);
        env.add_template("sheet", HTML)?;
        let style = Value::from_safe_string(STYLE.to_owned());
        env.get_template("sheet")?.render(context! { s => Serde(self), style, digest => html::digest(STYLE) })
    }
}

/// What the plan says of one step of the runbook.
#[derive(Default)]
struct Of {
    parts: Vec<Part>,
    notes: Vec<String>,
    /// Of these instances nothing was planned, or not all.
    open: bool,
    /// Instances in all, and those that were skipped.
    ended: usize,
    skipped: usize,
}

impl Of {
    fn is_skipped(&self) -> bool {
        self.ended > 0 && self.ended == self.skipped
    }
}

/// The commands of one step within an included runbook, on one machine.
type Shells = BTreeMap<(String, Option<String>), Vec<String>>;

fn gather(records: &[Record]) -> BTreeMap<String, Of> {
    let mut all: BTreeMap<String, Of> = BTreeMap::new();
    // Files whose content a step wanted to know, and didn't.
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

/// Steps in rows: those of a row wait for the rows above alone.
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
