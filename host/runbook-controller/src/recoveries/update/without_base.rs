//! Updates a copy whose base is unknown. Its edits can't be told from the old recovery's own text, so it gets the
//! shipped text with the user's answers, and the diff shows the rest.

use toml::{Table, Value};

use super::{FileChange, Side, Update, read};
use crate::error::ControllerError;
use crate::recoveries::base::RecoveryText;
use crate::recoveries::merge::{Merger, Three};
use crate::recoveries::outline::input_table;

/// The keys of a runbook that describe the user's site, apart from its inputs and hosts.
const SITE_KEYS: [&str; 4] = ["name", "inventory", "targets", "clusters"];

impl Update {
    /// Replaces the runbook with this text, and its other files, with the shipped ones.
    pub(super) fn replace(&mut self, text: &str, shipped: &RecoveryText) -> Result<(), ControllerError> {
        self.keeps_only_answers = true;
        let old: Table = text.parse().map_err(ControllerError::internal)?;
        let mut plain: Table = shipped.text.parse().map_err(ControllerError::internal)?;
        plain.remove("step");
        let mut answered = plain.clone();
        for key in SITE_KEYS {
            carry_over(&old, &mut answered, key);
        }
        if let (Some(Value::Table(old)), Some(Value::Table(new))) = (old.get("defaults"), answered.get_mut("defaults"))
        {
            // An expression was the old recovery's own, and may use what the new one lacks.
            if !old.get("on").is_some_and(|on| on.to_string().contains("{{")) {
                carry_over(old, new, "on");
            }
        }
        carry_over_hosts(&old, &mut answered);
        self.carry_over_inputs(&old, &mut answered);

        // The answers are the only edit between these two, which the merge writes into the shipped layout.
        let mut merger = Merger::new("answers.toml", Side::Shipped);
        let new = merger.merge(Three { base: &plain.to_string(), mine: &answered.to_string(), shipped: &shipped.text });
        if let Some(conflict) = merger.conflicts.first() {
            let error = format!("the answers of {} don't fit the new version: {}", self.file.display(), conflict.place);
            let advice = format!("`runbook new --from {}` makes a new copy in another folder", self.recovery);
            return Err(ControllerError::usage(error).hint(advice));
        }

        for path in self.without_secrets(text, shipped.extra_files.keys()) {
            let old = read(&self.file.with_file_name(path))?;
            // An inventory has nothing but answers.
            if old.is_some() && plain.get("inventory").and_then(Value::as_str) == Some(path) {
                continue;
            }
            let change = FileChange { path: path.clone(), old, new: shipped.extra_files.get(path).cloned() };
            self.change_extra_file(change, &new);
        }
        self.change_runbook(text, &new);
        Ok(())
    }

    /// Carries over the default and the source of each input, and the inputs that the user has added.
    fn carry_over_inputs(&mut self, old: &Table, new: &mut Table) {
        let Some(old_inputs) = old.get("inputs").and_then(Value::as_table) else { return };
        let Value::Table(new_inputs) = new.entry("inputs").or_insert_with(|| Table::new().into()) else { return };
        for (name, declared) in old_inputs {
            let Some(mut input) = new_inputs.get(name).map(input_table) else {
                new_inputs.insert(name.clone(), declared.clone());
                continue;
            };
            let old_input = input_table(declared);
            let shipped = input.clone();
            if let Some(from) = old_input.get("from") {
                input.insert("from".to_owned(), from.clone());
                carry_over(&old_input, &mut input, "type");
            }
            if let Some(answer) = old_input.get("default") {
                input.insert("default".to_owned(), answer.clone());
                // The old recovery's own default looks like an answer, although it may have been corrected since.
                let is_secret = input.get("type").and_then(Value::as_str) == Some("secret");
                if let Some(default) = shipped.get("default").filter(|default| *default != answer && !is_secret) {
                    self.notes.push(format!("the input `{name}` keeps its value; new copies have {default}"));
                }
            }
            if input != shipped {
                new_inputs.insert(name.clone(), input.into());
            }
        }
    }
}

/// Gives `new` the value that `old` has for a key. A table keeps the entries that only `new` has.
fn carry_over(old: &Table, new: &mut Table, key: &str) {
    match (old.get(key), new.get_mut(key)) {
        (Some(Value::Table(old)), Some(Value::Table(new))) => new.extend(old.clone()),
        (Some(value), _) => drop(new.insert(key.to_owned(), value.clone())),
        (None, _) => {}
    }
}

/// Carries over the user's hosts. They get the labels that the new steps need of a host of their name.
fn carry_over_hosts(old: &Table, new: &mut Table) {
    let shipped = new.get("hosts").and_then(Value::as_table).cloned().unwrap_or_default();
    let mut hosts = old.get("hosts").and_then(Value::as_table).cloned().unwrap_or_default();
    for (name, shipped_host) in shipped {
        match hosts.get_mut(&name) {
            Some(Value::Table(host)) => add_labels(host, &shipped_host),
            // A shipped host with an address is only an example, and must never be contacted.
            _ if shipped_host.get("address").or(shipped_host.get("addresses")).is_some() => {}
            _ => drop(hosts.insert(name, shipped_host)),
        }
    }
    new.remove("hosts");
    new.extend((!hosts.is_empty()).then(|| ("hosts".to_owned(), hosts.into())));
}

fn add_labels(host: &mut Table, shipped: &Value) {
    for label in shipped.get("labels").and_then(Value::as_array).into_iter().flatten() {
        if let Value::Array(labels) = host.entry("labels").or_insert_with(|| Value::Array(Vec::new()))
            && !labels.contains(label)
        {
            labels.push(label.clone());
        }
    }
}
