//! Renders the part of a runbook that comes before the plugin's steps.

use std::fmt::Write as _;

use toml::{Table, Value};

use super::access::{Access, Source};
use super::{Findings, Machine};
use crate::init::INVENTORY_FILE;

/// The name and the host of a runbook.
pub(super) struct Head<'a> {
    pub(super) name: &'a str,
    pub(super) description: &'a str,
    pub(super) machine: &'a Machine,
    /// True if a host that the inventory lacks is declared in the runbook itself.
    pub(super) is_inline: bool,
}

/// Returns a value that stands for this text, which is never evaluated as a template.
pub(super) fn literal(text: &str) -> Value {
    let starts_template = |at: usize| text[at + 1..].starts_with(['{', '%', '#']);
    let escape =
        |(at, c): (usize, char)| if c == '{' && starts_template(at) { "{{ '{' }}".to_owned() } else { c.to_string() };
    text.char_indices().map(escape).collect::<String>().into()
}

/// Renders the runbook that only looks.
pub(super) fn inspection(head: &Head<'_>, access: &Access, with: Table) -> String {
    let step = "[[step]]\nid = \"inspect\"\nuses = \"foreign/inspect\"\ntimeout = \"24h\"";
    format!("{}\n{step}\nwith = {}\n", begin(head, access), Value::Table(with))
}

pub(super) fn restore(head: &Head<'_>, access: &Access, findings: &Findings) -> String {
    let mut text = format!(
        "# Written by `runbook inspect`. The backup is only read, and data that are on the host already stay.\n#\n\
         #   runbook plan {0}.toml    shows what will be restored\n\
         #   runbook exec {0}.toml    does it\n",
        head.name
    );
    for (index, lack) in findings.lacks.iter().enumerate() {
        let line = format!("{}: {}", lack.what, lack.found).replace(char::is_control, " ");
        let _ = writeln!(text, "{}#   {line}", if index == 0 { "#\n# To look at:\n" } else { "" });
    }
    format!("{text}\n{}{}", begin(head, access), findings.restore)
}

pub(super) fn prove(head: &Head<'_>, access: &Access, findings: &Findings) -> String {
    let Head { name, machine: Machine { id, .. }, .. } = head;
    format!(
        "# Written by `runbook inspect`. It restores into a scratch folder, and touches nothing that runs.\n#\n\
         #   runbook exec {name}.toml\n\
         #   runbook schedule {name}.toml --exec --on {id} --at 'sun 05:00'\n\n{}{}",
        begin(head, access),
        findings.prove
    )
}

/// Renders the answers that the steps follow, for the next inspection.
pub(super) fn answers(all: &[(String, String)]) -> String {
    let line = |(id, answer): &(String, String)| {
        format!("#   --answer '{}'\n", format!("{id}={answer}").replace(char::is_control, " ").replace('\'', "'\\''"))
    };
    all.first()
        .map(|_| "\n# These steps follow your answers:\n".to_owned())
        .into_iter()
        .chain(all.iter().map(line))
        .collect()
}

/// Renders all up to the defaults of the plugin's actions, whose table stays open.
fn begin(Head { name, description, machine, is_inline }: &Head<'_>, access: &Access) -> String {
    let mut text = format!("schema = 1\nname = {}\ndescription = {}\n", Value::from(*name), Value::from(*description));
    let inventory = format!("inventory = \"{INVENTORY_FILE}\"\n");
    text += machine.declaration.as_ref().filter(|_| *is_inline).unwrap_or(&inventory);
    let mut defaults = String::new();
    let mut add = |key: String, input: &str, description: &str, source: &Source| {
        let declared = match (source, source.from()) {
            (Source::Plain(value), _) => format!("default = {}", Value::from(value.as_str())),
            (_, from) => format!("type = \"secret\"\nfrom = {}", Value::Table(from.unwrap_or_default())),
        };
        let _ = writeln!(text, "\n[inputs.{input}]\n{declared}\ndescription = {}", Value::from(description));
        let _ = writeln!(defaults, "{key} = \"{{{{ inputs.{input} }}}}\"");
    };
    // An inventory's `repository` and `password` belong to the backups of runbook itself.
    add("repository".to_owned(), "backup_at", "The backup, as the host reaches it", &access.repository);
    if let Some(password) = &access.password {
        add("password".to_owned(), "backup_password", "Password of the backup", password);
    }
    if let Some(key) = &access.key {
        add("key".to_owned(), "backup_key", "Key of the backup", key);
    }
    for (name, source) in &access.env {
        let input = format!("env_{}", name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        add(format!("env.{}", Value::from(name.as_str())), &input, name, source);
    }
    format!(
        "{text}\n[rehearse]\nwhy_not = \"a throw-away machine can't reach this backup; its test restore tries it out\"\n\n\
         [defaults]\non = {}\n\n[defaults.with.\"foreign/*\"]\n{defaults}",
        Value::from(machine.id.as_str())
    )
}
