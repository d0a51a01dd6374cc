//! The printable sheet of a runbook: its steps as commands that a person can type when runbook itself isn't available.
//!
//! The sheet is built from a plan that contacts no target. So it has all steps, whatever the state of the targets is
//! today.

mod by_hand;
mod gather;
mod instructions;

use std::collections::BTreeMap;

use minijinja::value::Serde;
use minijinja::{Error, Value, context};
use serde::Serialize;

pub use self::by_hand::shell_quote;
use self::gather::{StepPlan, gather};
pub use self::instructions::{Instructions, StepValues};
use crate::report::{html, markdown, template};
use runbook_language::plan::{
    Cluster, Host, InputDef, InputFrom, InputType, Kubeconfig, Runbook, Step, Transport, Uses, Waits,
};
use runbook_model::event::{Instance, Record};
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
    order: Vec<Vec<StepRef>>,
    steps: Vec<SheetStep>,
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
struct StepRef {
    number: usize,
    id: String,
}

/// A step with its commands.
#[derive(Debug, Default, Serialize)]
struct SheetStep {
    number: usize,
    id: String,
    about: String,
    why: Option<String>,
    when: Option<String>,
    ask: Option<String>,
    /// The instructions of the step and of its action, as paragraphs.
    manual: Vec<String>,
    parts: Vec<CommandGroup>,
    notes: Vec<String>,
    /// True if the step may do more, depending on what it finds.
    open: bool,
}

/// Commands that are the same on some machines.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct CommandGroup {
    /// The inner step, if the step includes a runbook.
    of: String,
    hosts: Vec<String>,
    shell: String,
}

/// The data for a sheet that come from neither the runbook nor its plan.
pub struct SheetHeader<'a> {
    /// The formatted time of printing.
    pub printed_at: String,
    /// The version of the program.
    pub program: &'a str,
    /// Returns the summary of an action, given the names of its plugin and the action.
    pub about: &'a dyn Fn(&str, &str) -> Option<String>,
    /// Fills the values of the inputs into a template string.
    pub render: &'a dyn Fn(&str) -> String,
    /// Returns the instructions of a step's action, given the values of the instance if the plan has started it.
    pub by_hand: &'a dyn Fn(&Instance, Option<StepValues>) -> Option<Instructions>,
}

impl Sheet {
    /// Builds the sheet of a runbook. `hosts` and `clusters` must have the inputs filled in, and `records` must come
    /// from a plan that contacted no target.
    pub fn new(
        runbook: &Runbook,
        hosts: &BTreeMap<String, Host>,
        clusters: &BTreeMap<String, Cluster>,
        records: &[Record],
        header: &SheetHeader<'_>,
    ) -> Self {
        let mut plan = gather(records, header);
        let (mut steps, mut left_out) = (Vec::new(), Vec::new());
        for (index, step) in runbook.steps.iter().enumerate() {
            match plan.remove(&step.id).unwrap_or_default() {
                plan if plan.is_skipped() => left_out.push(step.id.clone()),
                plan => steps.push(sheet_step(index + 1, step, plan, header)),
            }
        }

        Self {
            name: runbook.name.clone(),
            description: runbook.description.as_ref().map(|text| text.trim_end_matches('.').to_owned()),
            file: runbook.file.clone(),
            digest: runbook.sha256.chars().take(12).collect(),
            made: header.printed_at.clone(),
            program: header.program.to_owned(),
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

fn sheet_step(number: usize, step: &Step, plan: StepPlan, header: &SheetHeader<'_>) -> SheetStep {
    let about = match &step.uses {
        Uses::Action { plugin, action } => {
            (header.about)(plugin, action).unwrap_or_else(|| format!("{plugin}/{action}"))
        }
        Uses::None if step.require.is_empty() => "Names values for later steps".to_owned(),
        Uses::None => "Checks that the run can go on".to_owned(),
        Uses::Include { runbook, inline: true, .. } => {
            let ids: Vec<&str> = runbook.steps.iter().map(|step| step.id.as_str()).collect();
            format!("For each item: {}", ids.join(", "))
        }
        Uses::Include { runbook, file, .. } => runbook.description.clone().unwrap_or_else(|| format!("all of {file}")),
    };

    let requirements =
        step.require.iter().map(|it| format!("Stop if this applies: {}", (header.render)(&it.otherwise)));
    let manual = step.manual.as_deref().map(header.render);
    let condition = match (&step.when, &step.unless) {
        (Some(when), _) => Some(format!("only if {when}")),
        (None, Some(unless)) => Some(format!("not if {unless}")),
        (None, None) => None,
    };
    SheetStep {
        number,
        id: step.id.clone(),
        about: about.trim_end_matches('.').to_owned(),
        why: step.why.as_ref().map(|why| why.trim_end_matches('.').to_owned()),
        when: condition,
        ask: step.confirm.as_ref().map(|confirm| (header.render)(&confirm.text)),
        manual: requirements.chain(manual).chain(plan.texts).collect(),
        parts: plan.parts,
        notes: plan.notes.iter().map(|note| words::safe(note)).collect(),
        open: plan.open && step.manual.is_none() && step.uses != Uses::None,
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
fn order(runbook: &Runbook, left_out: &[String]) -> Vec<Vec<StepRef>> {
    let mut rows: Vec<Vec<StepRef>> = Vec::new();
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
            rows[row].push(StepRef { number: index + 1, id: id.clone() });
        }
    }
    rows.retain(|row| !row.is_empty());
    rows
}
