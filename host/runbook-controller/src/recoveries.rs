//! The recoveries that are shipped with the program, and copies of them for the user to adapt.

use std::fmt::Write as _;
use std::path::Path;

use runbook_language::diagnostic::name_help;
use toml::{Table, Value};

use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;

/// A runbook from the repository's `runbooks/` folder.
pub struct Recovery {
    /// The name of its file, without `.toml`.
    pub name: &'static str,
    text: &'static str,
    /// The other files that it needs, as paths and contents.
    extra_files: &'static [(&'static str, &'static str)],
}

/// All recoveries, sorted by name. `build.rs` generates the list.
pub const RECOVERIES: &[Recovery] = include!(concat!(env!("OUT_DIR"), "/recoveries.rs"));

/// The name of the inventory that most recoveries use.
pub const INVENTORY_FILE: &str = "hosts.toml";

/// A file that [`Recovery::copy`] has handled.
pub enum CopyEvent<'a> {
    /// The inventory was written.
    WroteInventory {
        /// True if it only has an example host, which the user has to replace.
        is_example: bool,
    },
    /// The inventory exists already, but has no host with this label.
    MissingLabel(&'a str),
    /// An accompanying file exists already, and was kept.
    Kept(&'a str),
    /// An accompanying file was written.
    Wrote(&'a str),
    /// The runbook was written. This is the last event.
    WroteRunbook(&'a str),
}

impl Recovery {
    /// Finds a recovery by name.
    pub fn find(asked: &str) -> Result<&'static Self, ControllerError> {
        let found = RECOVERIES.iter().find(|recovery| recovery.name == asked);
        found.ok_or_else(|| {
            let error = ControllerError::usage(format!("there is no recovery `{asked}`"));
            match name_help(asked, "recoveries", RECOVERIES.iter().map(|recovery| recovery.name)) {
                Some(help) => error.hint(help),
                None => error.hint("`runbook new` lists them"),
            }
        })
    }

    /// Returns the runbook's description.
    pub fn description(&self) -> String {
        let document: Table = self.text.parse().unwrap_or_default();
        document.get("description").and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    /// Copies the recovery into the current folder, and reports each file to `report`. If the frontend is interactive,
    /// the user is asked for the defaults of inputs, and for the hosts.
    pub fn copy(&self, frontend: &Frontend, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
        let Self { name, text, extra_files } = self;
        let file = format!("{name}.toml");
        if Path::new(&file).exists() {
            return Err(
                ControllerError::usage(format!("{file} is there already")).hint("go to another folder, or remove it")
            );
        }
        let document: Table = text.parse().map_err(|error| ControllerError::internal(format!("{file}: {error}")))?;
        let is_interactive = frontend.prompts.is_interactive();
        let text = if is_interactive { ask_for_inputs(text, &document, frontend)? } else { (*text).to_owned() };

        let needs_hosts = document.get("inventory").and_then(Value::as_str) == Some(INVENTORY_FILE);
        let labels = labels(&document);
        if needs_hosts && !Path::new(INVENTORY_FILE).exists() {
            let hosts = if is_interactive { ask_for_hosts(&labels, frontend)? } else { Vec::new() };
            files::write_new(INVENTORY_FILE, &render_inventory(&hosts, &labels))?;
            report(CopyEvent::WroteInventory { is_example: hosts.is_empty() });
        } else if needs_hosts {
            let known = std::fs::read_to_string(INVENTORY_FILE).unwrap_or_default();
            for label in labels.iter().filter(|label| !known.contains(&format!("\"{label}\""))) {
                report(CopyEvent::MissingLabel(label));
            }
        }

        for (path, text) in *extra_files {
            // Several recoveries of one site share an inventory.
            if Path::new(path).exists() {
                report(CopyEvent::Kept(path));
                continue;
            }
            files::write_new(path, text)?;
            report(CopyEvent::Wrote(path));
        }
        files::write_new(&file, &text)?;
        report(CopyEvent::WroteRunbook(&file));
        Ok(())
    }
}

/// Returns the labels that the runbook's steps run on.
fn labels(document: &Table) -> Vec<&str> {
    fn words(on: &Value) -> Vec<&str> {
        match on {
            Value::String(on) => vec![on],
            Value::Array(on) => on.iter().flat_map(words).collect(),
            Value::Table(on) => on.values().flat_map(words).collect(),
            _ => Vec::new(),
        }
    }
    let steps = document.get("step").and_then(Value::as_array);
    let on = steps.into_iter().flatten().filter_map(|step| step.get("on")).flat_map(words);
    let mut labels = Vec::new();
    for label in on.filter(|label| !label.contains("{{") && *label != "here") {
        if !labels.contains(&label) {
            labels.push(label);
        }
    }
    if labels.is_empty() { vec!["nodes"] } else { labels }
}

/// Asks for the value of each simple input, and returns the runbook's text with the answers as defaults.
fn ask_for_inputs(text: &str, document: &Table, frontend: &Frontend) -> Result<String, ControllerError> {
    let inputs = document.get("inputs").and_then(Value::as_table);
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let mut at = 0;
    while at < lines.len() {
        let name = lines[at].strip_prefix("[inputs.").and_then(|rest| rest.strip_suffix(']')).map(str::to_owned);
        at += 1;
        let Some(input) = name.as_ref().and_then(|name| inputs?.get(name)) else { continue };
        let Some(default @ (Value::String(_) | Value::Integer(_) | Value::Boolean(_))) = input.get("default") else {
            continue;
        };
        let question = input.get("description").and_then(Value::as_str).or(name.as_deref()).unwrap_or_default();
        let shown = default.as_str().map_or_else(|| default.to_string(), str::to_owned);
        let value = loop {
            let answer = ask(&format!("{question} [{shown}]: "), frontend)?;
            let value = match default {
                _ if answer.is_empty() => Some(default.clone()),
                Value::String(_) => Some(Value::String(answer)),
                // Numbers and booleans are parsed as TOML.
                _ => format!("v = {answer}").parse::<Table>().ok().and_then(|mut table| table.remove("v")),
            };
            if let Some(value) = value.filter(|value| value.same_type(default)) {
                break value;
            }
        };
        let section = lines[at..].iter().position(|line| line.starts_with('[')).map_or(lines.len(), |end| at + end);
        if let Some(line) = lines[at..section].iter_mut().find(|line| line.starts_with("default = ")) {
            *line = format!("default = {value}");
        }
    }
    Ok(lines.join("\n") + "\n")
}

/// A host for the new inventory.
struct NewHost<'a> {
    address: String,
    user: String,
    labels: Vec<&'a str>,
}

/// Asks for the hosts of each label. A host may have several labels.
fn ask_for_hosts<'a>(labels: &[&'a str], frontend: &Frontend) -> Result<Vec<NewHost<'a>>, ControllerError> {
    let mut machines: Vec<NewHost<'a>> = Vec::new();
    for label in labels {
        let addresses = ask(&format!("Addresses of the {label} machines, with blanks between them: "), frontend)?;
        for address in addresses.split_whitespace() {
            match machines.iter_mut().find(|machine| machine.address == address) {
                Some(machine) => machine.labels.push(label),
                None => {
                    machines.push(NewHost { address: address.to_owned(), user: String::new(), labels: vec![label] })
                }
            }
        }
    }
    if machines.is_empty() {
        return Ok(machines);
    }
    let user = ask("Your user there [ubuntu]: ", frontend)?;
    let user = if user.is_empty() { "ubuntu" } else { &user };
    machines.iter_mut().for_each(|machine| user.clone_into(&mut machine.user));
    Ok(machines)
}

fn render_inventory(machines: &[NewHost<'_>], labels: &[&str]) -> String {
    let example = [NewHost { address: "192.168.1.11".to_owned(), user: "ubuntu".to_owned(), labels: labels.to_vec() }];
    let machines = if machines.is_empty() { &example[..] } else { machines };
    let mut text = "# Your machines. One table for each.\n".to_owned();
    for (at, NewHost { address, user, labels }) in machines.iter().enumerate() {
        let [address, user] = [address, user].map(|text| Value::String(text.clone()));
        let labels = labels.iter().map(|label| Value::String((*label).to_owned()).to_string()).collect::<Vec<_>>();
        let _ = write!(
            text,
            "\n[hosts.node{}]\naddress = {address}\nuser = {user}\nbecome = \"sudo\"\nlabels = [{}]\n",
            at + 1,
            labels.join(", ")
        );
    }
    text
}

/// Asks a question, and returns the trimmed answer. Without an answer, the operation ends before it writes a file.
pub fn ask(question: &str, frontend: &Frontend) -> Result<String, ControllerError> {
    let line = frontend
        .prompts
        .ask(question, true)
        .ok_or_else(|| ControllerError::usage("nothing was written: there is no answer"))?;
    Ok(line.trim().to_owned())
}
