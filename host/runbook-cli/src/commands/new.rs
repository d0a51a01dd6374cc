//! `runbook new`: a recovery that comes with the program, as a file of one's own.

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use runbook_language::diagnostic::name_help;
use runbook_model::exit_code;
use toml::{Table, Value};

use crate::args;
use crate::display::Styles;
use crate::error::CliError;
use crate::prompts;

/// A recovery of `runbooks/`.
struct Recovery {
    name: &'static str,
    text: &'static str,
    /// Files that belong beside it, with their paths.
    beside: &'static [(&'static str, &'static str)],
}

/// All of them, by name. `build.rs` finds them.
const RECOVERIES: &[Recovery] = include!(concat!(env!("OUT_DIR"), "/recoveries.rs"));

/// The inventory that a recovery may name.
const HOSTS: &str = "hosts.toml";

/// Lists the recoveries, or copies one.
pub(crate) fn run(args: &args::NewRecovery) -> Result<u8, CliError> {
    let mut out = anstream::stdout().lock();
    let Some(asked) = &args.from else {
        let bold = Styles::BOLD;
        let width = RECOVERIES.iter().map(|recovery| recovery.name.len()).max().unwrap_or_default() + 2;
        for Recovery { name, text, .. } in RECOVERIES {
            let _ = writeln!(out, "{bold}{name:width$}{bold:#}{}", described(text));
        }
        return Ok(exit_code::SUCCESS);
    };
    let found = RECOVERIES.iter().find(|recovery| recovery.name == asked);
    let Recovery { name, text, beside } = found.ok_or_else(|| {
        let error = CliError::usage(format!("there is no recovery `{asked}`"));
        match name_help(asked, "recoveries", RECOVERIES.iter().map(|recovery| recovery.name)) {
            Some(help) => error.hint(help),
            None => error.hint("`runbook new` lists them"),
        }
    })?;
    let file = format!("{name}.toml");
    if Path::new(&file).exists() {
        return Err(CliError::usage(format!("{file} is there already")).hint("go to another folder, or remove it"));
    }
    let document: Table = text.parse().map_err(|error| CliError::internal(format!("{file}: {error}")))?;
    let asks = io::stdin().is_terminal() && io::stderr().is_terminal();
    let text = if asks { asked_for(text, &document)? } else { (*text).to_owned() };
    let needs_hosts = document.get("inventory").and_then(Value::as_str) == Some(HOSTS);
    let labels = labels(&document);
    if needs_hosts && !Path::new(HOSTS).exists() {
        let hosts = if asks { hosts_asked_for(&labels)? } else { Vec::new() };
        write(HOSTS, &inventory(&hosts, &labels))?;
        let _ =
            writeln!(out, "wrote {HOSTS}: your machines{}", if hosts.is_empty() { ", to be filled in" } else { "" });
    } else if needs_hosts {
        let known = std::fs::read_to_string(HOSTS).unwrap_or_default();
        for label in labels.iter().filter(|label| !known.contains(&format!("\"{label}\""))) {
            let _ = writeln!(out, "in {HOSTS}, give the machines for it the label \"{label}\"");
        }
    }
    for (path, text) in *beside {
        // Several recoveries of one site share an inventory.
        if Path::new(path).exists() {
            let _ = writeln!(out, "kept {path}, which is there already");
            continue;
        }
        write(path, text)?;
        let _ = writeln!(out, "wrote {path}");
    }
    write(&file, &text)?;
    let _ = writeln!(out, "wrote {file}: {}\nnext: runbook plan {file}", described(&text));
    Ok(exit_code::SUCCESS)
}

fn described(text: &str) -> String {
    let document: Table = text.parse().unwrap_or_default();
    document.get("description").and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// The labels that its steps run on.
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

/// The text with the values that a person gives for its inputs, as their defaults.
fn asked_for(text: &str, document: &Table) -> Result<String, CliError> {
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
            let said = ask(&format!("{question} [{shown}]: "))?;
            let value = match default {
                _ if said.is_empty() => Some(default.clone()),
                Value::String(_) => Some(Value::String(said)),
                // A number or true and false, as TOML has them.
                _ => format!("v = {said}").parse::<Table>().ok().and_then(|mut table| table.remove("v")),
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

/// A machine of the inventory.
struct Machine<'a> {
    address: String,
    user: String,
    labels: Vec<&'a str>,
}

/// The machines for each label; one may have several.
fn hosts_asked_for<'a>(labels: &[&'a str]) -> Result<Vec<Machine<'a>>, CliError> {
    let mut machines: Vec<Machine<'a>> = Vec::new();
    for label in labels {
        let addresses = ask(&format!("Addresses of the {label} machines, with blanks between them: "))?;
        for address in addresses.split_whitespace() {
            match machines.iter_mut().find(|machine| machine.address == address) {
                Some(machine) => machine.labels.push(label),
                None => {
                    machines.push(Machine { address: address.to_owned(), user: String::new(), labels: vec![label] })
                }
            }
        }
    }
    if machines.is_empty() {
        return Ok(machines);
    }
    let user = ask("Your user there [ubuntu]: ")?;
    let user = if user.is_empty() { "ubuntu" } else { &user };
    machines.iter_mut().for_each(|machine| user.clone_into(&mut machine.user));
    Ok(machines)
}

fn inventory(machines: &[Machine<'_>], labels: &[&str]) -> String {
    let example = [Machine { address: "192.168.1.11".to_owned(), user: "ubuntu".to_owned(), labels: labels.to_vec() }];
    let machines = if machines.is_empty() { &example[..] } else { machines };
    let mut text = "# Your machines. One table for each.\n".to_owned();
    for (at, Machine { address, user, labels }) in machines.iter().enumerate() {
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

pub(super) fn ask(question: &str) -> Result<String, CliError> {
    let line =
        prompts::ask(question, true).ok_or_else(|| CliError::usage("nothing was written: there is no answer"))?;
    Ok(line.trim().to_owned())
}

/// Never over a file that is there.
pub(super) fn write(path: &str, text: &str) -> Result<(), CliError> {
    let failed = |error: io::Error| CliError::usage(format!("{path} cannot be written: {error}"));
    if let Some(folder) = Path::new(path).parent().filter(|folder| !folder.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).open(path).map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)
}
