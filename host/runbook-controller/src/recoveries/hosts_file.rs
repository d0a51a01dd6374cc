//! Writes and edits the inventory that the recoveries in a folder share. Edits keep the user's comments and order.

use std::fmt::Write as _;
use std::path::Path;

use runbook_model::words::safe;
use toml::{Table, Value};

use super::INVENTORY_FILE;
use super::outline::{Outline, PieceName};
use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;

fn read() -> String {
    files::read_text(Path::new(INVENTORY_FILE)).unwrap_or_default()
}

fn section(text: &str, name: &str) -> Table {
    let mut document: Table = text.parse().unwrap_or_default();
    document.remove(name).and_then(|section| section.as_table().cloned()).unwrap_or_default()
}

fn has_label(host: &Value, label: &str) -> bool {
    host.get("labels").and_then(Value::as_array).is_some_and(|labels| labels.contains(&label.into()))
}

/// Returns the inventory's `[answers]`.
pub(crate) fn answers() -> Table {
    section(&read(), "answers")
}

/// Sets one of the inventory's `[answers]`.
pub(crate) fn set_answer(name: &str, value: &Value) -> Result<(), ControllerError> {
    let text = with_answer(&read(), name, value).ok_or_else(|| {
        ControllerError::usage(format!("{INVENTORY_FILE} can't be edited"))
            .hint(format!("write `{name} = {value}` below [answers] there"))
    })?;
    files::write(Path::new(INVENTORY_FILE), text)
}

fn with_answer(text: &str, name: &str, value: &Value) -> Option<String> {
    let (outline, line) = (Outline::of(text)?, format!("{name} = {value}\n"));
    let piece = |key: &str| outline.declaration(&PieceName { section: "answers".into(), key: key.into() });
    let edited = match (piece(name), piece("")) {
        (Some(old), _) => text.replacen(old.body.trim_end(), line.trim_end(), 1),
        (None, Some(header)) => {
            text.replacen(header.body.trim_end(), &format!("{}{}", header.body, line.trim_end()), 1)
        }
        (None, None) => {
            format!("{text}\n# These replace the defaults of the inputs in all runbooks.\n[answers]\n{line}")
        }
    };
    (section(&edited, "answers").get(name) == Some(value)).then_some(edited)
}

/// Returns the inventory's `[repositories]`.
pub(crate) fn repositories() -> Table {
    section(&read(), "repositories")
}

/// Declares a repository, in place of any other of that name.
pub(crate) fn set_repository(name: &str, keys: &Table) -> Result<(), ControllerError> {
    declare("repositories", name, keys)
}

/// Returns the keys of a host.
pub(crate) fn host(name: &str) -> Table {
    section(&read(), "hosts").get(name).and_then(Value::as_table).cloned().unwrap_or_default()
}

/// Writes the table of one name in a section, in place of any other of that name.
pub(crate) fn declare(kind: &str, name: &str, keys: &Table) -> Result<(), ControllerError> {
    let line = |(key, value): (&String, &Value)| match value.as_table().filter(|_| key == "env") {
        Some(env) => env.iter().map(|(variable, source)| format!("env.{variable} = {source}\n")).collect(),
        None => format!("{key} = {value}\n"),
    };
    let (text, new) = (read(), format!("[{kind}.{name}]\n{}", String::from_iter(keys.iter().map(line))));
    let outline = Outline::of(&text).unwrap_or_default();
    let edited = match outline.declaration(&PieceName { section: kind.into(), key: name.into() }) {
        Some(old) => text.replacen(old.body.trim_end(), new.trim_end(), 1),
        None => format!("{text}\n{new}"),
    };
    if section(&edited, kind).get(name).and_then(Value::as_table) != Some(keys) {
        return Err(ControllerError::usage(format!("{INVENTORY_FILE} can't be edited"))
            .hint(format!("write this there:\n{new}")));
    }
    files::write(Path::new(INVENTORY_FILE), edited)
}

/// Returns the names of all hosts.
pub(crate) fn hosts() -> Vec<String> {
    section(&read(), "hosts").into_iter().map(|(name, _)| name).collect()
}

/// Gives a host a label, unless it has that.
pub(crate) fn add_label(host: &str, label: &str) -> Result<(), ControllerError> {
    if labelled(label).iter().any(|it| it == host) {
        return Ok(());
    }
    let refused = || ControllerError::usage(format!("{INVENTORY_FILE} can't be edited: give {host} the label {label}"));
    files::write(Path::new(INVENTORY_FILE), with_label(&read(), host, label).ok_or_else(refused)?)
}

/// Returns the hosts that have a label, or that name.
pub(crate) fn labelled(label: &str) -> Vec<String> {
    let hosts = section(&read(), "hosts").into_iter();
    hosts.filter(|(name, host)| name == label || has_label(host, label)).map(|(name, _)| name).collect()
}

/// Returns the labels that are neither on a host of the inventory nor the name of one.
pub(crate) fn missing<'a>(labels: &[&'a str]) -> Vec<&'a str> {
    labels.iter().copied().filter(|label| labelled(label).is_empty()).collect()
}

/// Asks which hosts get a label, and gives it to them. Returns false if none got it.
pub(crate) fn ask_for_label(label: &str, frontend: &Frontend) -> Result<bool, ControllerError> {
    let (text, hosts) = (read(), hosts());
    let question = format!("Which of {} are the {label} machines? Put blanks between them: ", hosts.join(", "));
    while !hosts.is_empty() {
        let answer = frontend.ask(&safe(&question))?;
        let chosen: Vec<&str> = answer.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        if let Some(unknown) = chosen.iter().find(|word| !hosts.iter().any(|host| host == *word)) {
            frontend.hint(&format!("{unknown} isn't among them"));
            continue;
        }
        let edited = chosen.iter().try_fold(text.clone(), |text, host| with_label(&text, host, label));
        let Some(edited) = edited.filter(|_| !chosen.is_empty()) else { break };
        return files::write(Path::new(INVENTORY_FILE), edited).map(|()| true);
    }
    Ok(false)
}

/// Returns the text with one more label on a host. `None` if the host is written in a form that isn't edited.
fn with_label(text: &str, host: &str, label: &str) -> Option<String> {
    let outline = Outline::of(text)?;
    let piece = outline.declaration(&PieceName { section: "hosts".into(), key: host.into() })?;
    let header = piece.body.lines().next().filter(|_| piece.is_table())?;
    let (before, rest) = text.split_at(text.find(header)? + header.len());
    let label_value = Value::from(label);
    let edited = match piece.body.lines().find(|line| line.trim_start().starts_with("labels")) {
        Some(line) => {
            let comma = if line.replace(' ', "").contains("[]") { "" } else { ", " };
            before.to_owned() + &rest.replacen(line, &line.replacen('[', &format!("[{label_value}{comma}"), 1), 1)
        }
        None => format!("{before}\nlabels = [{label_value}]{rest}"),
    };
    has_label(section(&edited, "hosts").get(host)?, label).then_some(edited)
}

/// Writes a new inventory, and asks for its hosts if that is possible. Returns true if it only has an example.
pub(super) fn create(labels: &[&str], frontend: &Frontend) -> Result<bool, ControllerError> {
    let hosts = if frontend.prompts.is_interactive() { ask_for_hosts(labels, frontend)? } else { Vec::new() };
    files::write_new(INVENTORY_FILE, &render_inventory(&hosts, labels)).map(|()| hosts.is_empty())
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
        let addresses =
            frontend.ask(&format!("Addresses of the {} machines, with blanks between them: ", safe(label)))?;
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
    let user = frontend.ask("Your user there [ubuntu]: ")?;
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

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "[hosts.nas] # big\naddress = \"nas\"\n\n[hosts.pi]\nlabels = [\"small\"] # mine\n";

    #[test]
    fn a_label_is_added_and_the_rest_stays() {
        let both = with_label(&with_label(HOSTS, "pi", "a").expect("a table"), "nas", "a").expect("a table");
        assert_eq!(
            both,
            "[hosts.nas] # big\nlabels = [\"a\"]\naddress = \"nas\"\n\n[hosts.pi]\nlabels = [\"a\", \"small\"] # mine\n"
        );
        assert_eq!(with_label("[hosts]\nnas = { address = \"nas\" }\n", "nas", "a"), None);
    }

    #[test]
    fn an_answer_is_added_or_replaced() {
        let set = |text: &str, name, value: &str| with_answer(text, name, &value.into()).expect("it is TOML");
        let text = set(&set(&set(HOSTS, "a", "1"), "b", "\"2"), "a", "3");
        assert!(text.starts_with(HOSTS) && text.ends_with("[answers]\nb = '\"2'\na = \"3\"\n"), "{text}");
    }
}
