//! Writes the steps of a scenario as a runbook.

use serde_json::{Value, json};

use crate::scenario::{APPEND, Op, READ, Step, TREE, UNDO_APPEND, UNDO_CREATE, WaitKind, id};

/// The archive that steps unpack, beside the runbook.
pub(crate) const ARCHIVE: &str = "site.tar";

/// The `[[step]]` tables.
pub(crate) fn steps(steps: &[Step]) -> String {
    (0..steps.len()).map(|index| step(steps, index)).collect()
}

fn step(steps: &[Step], index: usize) -> String {
    let step = &steps[index];
    let on = match &step.op {
        Op::Copy { from, .. } => json!({ "from": from.name, "to": step.on[0].name }),
        _ => step.on.iter().map(|host| host.name.as_str()).collect(),
    };
    let when = step.when.as_ref().map(|when| {
        format!("when = \"{}{}.exists\"\n", if when.exists { "" } else { "not " }, looked_at(steps, when.look))
    });
    let (action, with) = action(steps, index);
    format!(
        "\n[[step]]\nid = \"{}\"\nuses = \"core/{action}\"\non = {}\n{}with = {}\n",
        id(index),
        inline(&on),
        when.unwrap_or_default(),
        inline(&with)
    )
}

/// The action and its inputs. Inputs that are null are left out.
fn action(steps: &[Step], index: usize) -> (&'static str, Value) {
    let octal = |mode: &Option<u32>| mode.map(|mode| format!("{mode:04o}"));
    match &steps[index].op {
        Op::File { path, content, mode } => {
            ("file", json!({ "path": at(path), "content": content, "mode": octal(mode) }))
        }
        Op::Line { path, key, value: Some(value) } => (
            "line",
            json!({ "path": at(path), "match": format!("^{key}="), "line": format!("{key}={value}"), "create": true }),
        ),
        Op::Line { path, key, value: None } => {
            ("line", json!({ "path": at(path), "match": format!("^{key}="), "state": "absent" }))
        }
        Op::Replace { path, key, value } => {
            ("replace", json!({ "path": at(path), "match": format!("^{key}=.*$"), "with": format!("{key}={value}") }))
        }
        Op::Block { path, content } => {
            ("block", json!({ "path": at(path), "marker": "mark", "content": content, "create": true }))
        }
        Op::Directory { path, mode } => ("directory", json!({ "path": at(path), "mode": octal(mode) })),
        Op::Link { path, target } => ("link", json!({ "path": at(path), "target": target })),
        Op::Absent { path } => ("absent", json!({ "path": at(path) })),
        Op::Copy { source, path, .. } => ("copy", json!({ "source": at(source), "path": at(path) })),
        Op::Unpack { path } => ("unpack", json!({ "file": ARCHIVE, "path": at(path) })),
        Op::Append { path, guarded, declares_alters } => (
            "script",
            json!({
                "script": APPEND,
                "undo": if *guarded { UNDO_CREATE } else { UNDO_APPEND },
                "args": [path, id(index)],
                "cwd": TREE,
                "creates": guarded.then(|| at(path)),
                "alters": declares_alters.then(|| [format!("path:{}", at(path))]),
            }),
        ),
        Op::Look { path } => ("look", json!({ "paths": [at(path)] })),
        Op::Read { path } => ("script", json!({ "script": READ, "args": [at(path)], "changed_when": "never" })),
        Op::Record { of } => {
            let content = match &steps[*of].op {
                Op::Look { .. } => {
                    let found = looked_at(steps, *of);
                    format!("{{{{ ({found}.mode ~ ' ' ~ {found}.size) if {found}.exists else 'missing' }}}}")
                }
                _ => format!("{{{{ steps.{}.outputs.stdout }}}}", id(*of)),
            };
            ("file", json!({ "path": at(&format!("seen/{}", id(index))), "content": format!("saw {content}\n") }))
        }
        Op::Wait { kind, .. } => wait(*kind, index),
    }
}

/// A wait tells the outside process that it has begun, and ends when that has opened its gate.
fn wait(kind: WaitKind, index: usize) -> (&'static str, Value) {
    let gate = format!("{TREE}/../gates/{}", id(index));
    let polling = format!(": > {gate}.waiting; [ -e {gate}.open ]");
    let blocking = format!(": > {gate}.waiting; until [ -e {gate}.open ]; do sleep 0.05; done");
    match kind {
        WaitKind::Blocking => ("wait", json!({ "command": ["sh", "-c", blocking] })),
        WaitKind::Polling => ("wait", json!({ "command": ["sh", "-c", polling], "interval": "50ms" })),
        WaitKind::ReadOnlyScript => ("script", json!({ "script": blocking, "changed_when": "never" })),
        WaitKind::ChangingScript => {
            ("script", json!({ "script": blocking, "harmless": true, "alters": ["path:/srv/lab/gates"] }))
        }
    }
}

/// The expression for what a look has found.
fn looked_at(steps: &[Step], look: usize) -> String {
    let Op::Look { path } = &steps[look].op else { panic!("step {look} is no look") };
    format!("steps.{}.outputs.paths['{}']", id(look), at(path))
}

fn at(path: &str) -> String {
    format!("{TREE}/{path}")
}

/// A value as TOML on one line. JSON's strings, booleans and lists of them are valid TOML.
fn inline(value: &Value) -> String {
    let Value::Object(table) = value else { return value.to_string() };
    let pairs = table.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| format!("{key} = {value}"));
    format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
}
