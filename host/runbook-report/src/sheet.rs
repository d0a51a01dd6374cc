//! The printable sheet of a runbook: its steps as commands that a person can type when runbook itself isn't available.
//!
//! The sheet has all steps, whatever the state of the targets is today. A step gets the first of these that it has: the
//! commands that its action has described from today's backup, the instructions of its action, the commands of a plan
//! that contacts no target, and the fallback instructions of its action.

mod by_hand;
mod clauses;
mod gather;
mod instructions;
mod legend;
mod names;
mod walk;

use std::collections::BTreeMap;

use minijinja::value::Serde;
use minijinja::{Error, Value, context};
use serde::Serialize;

pub use self::by_hand::shell_quote;
use self::legend::Legend;
use self::names::Names;
use self::walk::{Level, SheetStep, Walk};
use crate::report::{html, markdown, template};
use runbook_language::expr::Scope;
use runbook_language::plan::{
    Cluster, Host, InputDef, InputFrom, InputType, Kubeconfig, Repository, Runbook, Transport, Waits,
};
use runbook_model::event::{Instance, Record};
use runbook_model::manifest::Action;

const MARKDOWN: &str = include_str!("sheet/sheet.md.j2");
const HTML: &str = include_str!("sheet/sheet.html.j2");
const STYLE: &str = include_str!("sheet/sheet.css");

/// A line to write on.
const BLANK: &str = "........................................";

/// The data of a printable sheet.
#[derive(Debug, Serialize)]
pub struct Sheet {
    name: String,
    description: Option<String>,
    /// The command that recovers the whole home, for each of its repositories.
    pub recover: Vec<String>,
    file: String,
    digest: String,
    made: String,
    program: String,
    hosts: Vec<Machine>,
    clusters: Vec<(String, String)>,
    /// The name, value and description of each input that isn't a secret.
    inputs: Vec<(String, String, String)>,
    /// The secrets and keys that the reader needs, with their locations. Their values are never printed.
    keys: Vec<Key>,
    /// The steps in rows. The steps of one row can start at the same time.
    order: Vec<Vec<StepRef>>,
    steps: Vec<SheetStep>,
    /// The steps that are skipped with these inputs.
    left_out: Vec<String>,
    /// The steps that have neither commands nor instructions.
    #[serde(skip)]
    pub undescribed: Vec<String>,
    /// The steps whose actions couldn't describe their work from the backup, each with the reason.
    #[serde(skip)]
    pub unread: Vec<String>,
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
    number: String,
    id: String,
}

/// The way to log in to a machine without the user's SSH configuration.
#[derive(Debug, Default)]
pub struct SheetLogin {
    /// A command for each of its addresses.
    pub commands: Vec<String>,
    /// The private keys that it and its jump hosts take.
    pub key_files: Vec<String>,
}

/// The data for a sheet, besides the runbook.
pub struct SheetSource {
    /// The repositories of the inventory.
    pub repositories: Vec<Repository>,
    /// The formatted time of printing.
    pub printed_at: String,
    /// The version of the program.
    pub program: String,
    /// The absolute path of the runbook's folder.
    pub folder: String,
    /// The user's home folder.
    pub home: String,
    /// The values that are known before any step has run.
    pub scope: Scope,
    /// The hosts, with the inputs filled in.
    pub hosts: BTreeMap<String, Host>,
    /// The logins, by host.
    pub logins: BTreeMap<String, SheetLogin>,
    /// The clusters, with the inputs filled in.
    pub clusters: BTreeMap<String, Cluster>,
    /// The actions of all steps, by `plugin/action`.
    pub actions: BTreeMap<String, Action>,
    /// The records of a plan that contacted no target.
    pub records: Vec<Record>,
    /// The commands that actions have described from what they found today, or the reason why they couldn't.
    pub described: BTreeMap<Instance, Result<String, String>>,
    /// The entry of each instance that `described` lacks, although its action can describe.
    pub not_described: Result<String, String>,
}

impl Sheet {
    /// Builds the sheet of a runbook.
    pub fn new(runbook: &Runbook, source: &SheetSource) -> Self {
        let legend = Legend::default();
        let names = Names::new(source.scope.clone(), &legend);
        let plans = gather::gather(&source.records);
        let mut walk = Walk { source, plans, left_out: Vec::new(), undescribed: Vec::new(), unread: Vec::new() };
        let mut steps = walk.steps(runbook, Level { names, prefix: String::new(), folder: source.folder.clone() }, "");
        for step in &mut steps {
            step.legend = legend.resolve(step.paragraphs.iter_mut().map(|paragraph| &mut paragraph.text));
        }

        Self {
            name: runbook.name.clone(),
            recover: Vec::new(),
            description: runbook.description.as_ref().map(|text| text.trim_end_matches('.').to_owned()),
            file: runbook.file.clone(),
            digest: runbook.sha256.chars().take(12).collect(),
            made: source.printed_at.clone(),
            program: source.program.clone(),
            hosts: source.hosts.values().map(|host| machine(host, source.logins.get(&host.name))).collect(),
            clusters: source.clusters.values().map(|cluster| (cluster.name.clone(), kubeconfig(cluster))).collect(),
            inputs: inputs(runbook, &source.scope),
            keys: keys(runbook, &source.logins),
            order: order(runbook, &steps),
            steps,
            left_out: walk.left_out,
            undescribed: walk.undescribed,
            unread: walk.unread,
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

fn machine(host: &Host, login: Option<&SheetLogin>) -> Machine {
    let reached = match (host.transport, login) {
        (Transport::Local, _) => "the computer that has the runbook".to_owned(),
        (Transport::Ssh, Some(login)) => login.commands.join(" or "),
        (Transport::Ssh | Transport::None, _) => host.addresses.join(", "),
    };
    Machine { name: host.name.clone(), reached, labels: host.labels.join(", ") }
}

/// Returns the name, value and description of each input that is neither a secret nor empty.
fn inputs(runbook: &Runbook, scope: &Scope) -> Vec<(String, String, String)> {
    let row = |input: &InputDef| {
        let value = instructions::shown(scope.inputs.get(&input.name)?);
        let value = instructions::text(&input.name, &value.into());
        (!value.is_empty()).then(|| (input.name.clone(), value, input.description.clone().unwrap_or_default()))
    };
    runbook.inputs.iter().filter(|input| input.kind != InputType::Secret).filter_map(row).collect()
}

fn kubeconfig(cluster: &Cluster) -> String {
    match &cluster.kubeconfig {
        Kubeconfig::File(path) => path.clone(),
        Kubeconfig::Host { hosts, command, .. } => {
            format!("printed by {} on {}", command.join(" "), hosts.join(" or "))
        }
    }
}

fn keys(runbook: &Runbook, logins: &BTreeMap<String, SheetLogin>) -> Vec<Key> {
    let secret = |input: &&InputDef| input.kind == InputType::Secret;
    let of_inputs = runbook.inputs.iter().filter(secret).map(|input| Key {
        name: format!("<{}>", input.name),
        what: input.description.clone().unwrap_or_default(),
        place: match &input.from {
            Some(InputFrom::Env(name)) => format!("the environment variable {name}. It is kept at: {BLANK}"),
            Some(InputFrom::File(path)) => format!("the file {path}"),
            Some(InputFrom::FileKey { file, key }) => format!("the key {key} of the file {file}"),
            Some(InputFrom::Sops { file, key: None }) => format!("the file {file}, encrypted with sops"),
            Some(InputFrom::Sops { file, key: Some(key) }) => {
                format!("the key {key} of the file {file}, encrypted with sops")
            }
            Some(InputFrom::Age { file, .. }) => format!("the file {file}, encrypted with age"),
            Some(InputFrom::Command(argv)) => format!("printed by {}", argv.join(" ")),
            Some(InputFrom::Prompt(_)) | None => "known to a person".to_owned(),
        },
    });

    let mut hosts_of: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (host, login) in logins {
        login.key_files.iter().for_each(|file| hosts_of.entry(file).or_default().push(host));
    }

    let of_logins = hosts_of.into_iter().map(|(file, hosts)| Key {
        name: "SSH key".to_owned(),
        what: format!("to log in to {}", hosts.join(", ")),
        place: format!("the file {file}"),
    });
    of_inputs.chain(of_logins).collect()
}

/// Arranges the steps in rows. A step only waits for steps in the rows above it.
fn order(runbook: &Runbook, steps: &[SheetStep]) -> Vec<Vec<StepRef>> {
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
        let printed = steps.iter().find(|step| step.id == *id);
        rows[row].extend(printed.map(|step| StepRef { number: step.number.clone(), id: id.clone() }));
    }
    rows.retain(|row| !row.is_empty());
    rows
}
