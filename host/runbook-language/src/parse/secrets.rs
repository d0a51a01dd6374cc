//! Finds out, before the run, which expressions refer to secrets.

use serde_json::Value;

use crate::expr::syntax::{Analysis, Reference, Segment, is_template, uses};
use crate::parse::declarations::Declarations;
use crate::parse::names::Names;
use crate::plan::{Host, InputType};
use crate::syntax::node::Data;

impl Names<'_> {
    /// True if a reference evaluates to a secret, or to a value that contains one.
    pub(super) fn is_secret(&self, reference: &Reference) -> bool {
        is_secret(self.declared, reference)
            || match (reference.root.as_str(), reference.key(0), &self.host) {
                ("host", Some("vars"), Some(hosts)) => hosts.iter().any(|it| self.is_secret_var(it, reference.key(1))),
                ("hosts", Some(name), _) if reference.key(1) == Some("vars") => {
                    self.hosts_named(name).iter().any(|host| self.is_secret_var(host, reference.key(2)))
                }
                ("steps", Some(id), _) => self.is_secret_output(id, reference),
                _ => false,
            }
    }

    /// True if a var of a host holds a secret. Without a name, all its vars count.
    fn is_secret_var(&self, host: &Host, name: Option<&str>) -> bool {
        let mut vars = host.vars.iter().filter(|(key, _)| name.is_none_or(|name| name == *key));
        vars.any(|(_, value)| json_holds_secret(self.declared, value))
    }

    fn is_secret_output(&self, id: &str, reference: &Reference) -> bool {
        let Some(steps) = &self.steps else { return false };
        let of_all = reference.key(1) == Some("outputs");
        let output = match (of_all, reference.key(1), reference.key(3)) {
            (true, ..) => reference.key(2),
            (false, Some("on"), Some("outputs")) => reference.key(4),
            _ => None,
        };
        let step = steps.indices.get(id).and_then(|index| steps.all.get(*index));
        output.zip(step).is_some_and(|(output, step)| step.secret_outputs.contains(output))
    }

    /// True if a template refers to a secret.
    pub(super) fn text_is_secret(&self, text: &str) -> bool {
        expressions(text).iter().any(|a| a.references.iter().any(|r| self.is_secret(r)))
    }
}

/// True if a reference into `inputs` or `vars` leads to a secret.
fn is_secret(declared: &Declarations<'_>, reference: &Reference) -> bool {
    match (reference.root.as_str(), reference.key(0)) {
        ("inputs", Some(name)) => {
            declared.all_inputs().find(|i| i.name == name).is_some_and(|i| i.kind == InputType::Secret)
        }
        ("inputs", None) => declared.inputs.iter().any(|i| i.kind == InputType::Secret),
        ("vars", Some(name)) => {
            let Some(index) = declared.vars.iter().position(|v| v.key == name) else {
                let outer = declared.outer.filter(|outer| !outer.lets.contains(&name));
                return outer.is_some_and(|outer| is_secret(outer.declared, reference));
            };
            let asked = reference.display();
            if let Some(answer) = declared.secrets.borrow().get(&asked) {
                return *answer;
            }

            let above = Declarations { vars: &declared.vars[..index], ..*declared };
            let mut node = &declared.vars[index].value;
            for segment in &reference.path[1..] {
                match (segment, &node.data) {
                    (Segment::Key(key), Data::Table(entries)) => match entries.iter().find(|e| e.key == *key) {
                        Some(entry) => node = &entry.value,
                        None => return false,
                    },
                    _ => break,
                }
            }
            let answer = json_holds_secret(&above, &node.to_json());
            declared.secrets.borrow_mut().insert(asked, answer);
            answer
        }
        ("vars", None) => (0..declared.vars.len()).any(|i| {
            let above = Declarations { vars: &declared.vars[..i], ..*declared };
            json_holds_secret(&above, &declared.vars[i].value.to_json())
        }),
        _ => false,
    }
}

fn json_holds_secret(declared: &Declarations<'_>, value: &Value) -> bool {
    match value {
        Value::String(text) => expressions(text).iter().any(|a| a.references.iter().any(|r| is_secret(declared, r))),
        Value::Array(items) => items.iter().any(|v| json_holds_secret(declared, v)),
        Value::Object(map) => map.values().any(|v| json_holds_secret(declared, v)),
        _ => false,
    }
}

fn expressions(text: &str) -> Vec<Analysis> {
    if !is_template(text) {
        return Vec::new();
    }
    uses(text).unwrap_or_default().into_iter().map(|(found, _)| found).collect()
}
