//! The recoveries that are shipped with the program, and copies of them for the user to adapt.

mod answers;
mod history;
mod merge;
mod origin;
mod outline;
pub mod update;

use std::fmt::Write as _;
use std::path::Path;

use runbook_language::diagnostic::name_help;
use toml::{Table, Value};

use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;

pub use origin::Corrections;

/// A runbook from the repository's `runbooks/` folder.
pub struct Recovery {
    /// The name of its file, without `.toml`.
    pub name: &'static str,
    /// The real programs and the stand-ins that its tests use, as its page says.
    pub tested_against: &'static str,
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
        let Self { name, text, extra_files, .. } = self;
        let file = format!("{name}.toml");
        if Path::new(&file).exists() {
            return Err(
                ControllerError::usage(format!("{file} is there already")).hint("go to another folder, or remove it")
            );
        }
        let document: Table = text.parse().map_err(|error| ControllerError::internal(format!("{file}: {error}")))?;
        let is_interactive = frontend.prompts.is_interactive();
        let text = if is_interactive {
            answers::fill_in(text, &|question| ask(question, frontend))?
        } else {
            (*text).to_owned()
        };
        let text = origin::with_record(&text, self, self.newest().number);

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
    let steps = steps.into_iter().flatten().flat_map(|step| [Some(step), step.get("defaults")]);
    let places = [document.get("defaults")].into_iter().chain(steps).flatten();
    let on = places.flat_map(|place| [place.get("on"), place.get("among")]).flatten().flat_map(words);
    let mut labels = Vec::new();
    for label in on.filter(|label| !label.contains("{{") && *label != "here") {
        if !labels.contains(&label) {
            labels.push(label);
        }
    }
    if labels.is_empty() { vec!["nodes"] } else { labels }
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
