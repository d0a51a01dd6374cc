//! Quorums: their members, and the steps that bring a lost one back.

use crate::diagnostic::{Diagnostic, name_help};
use crate::parse::on::Inventory;
use crate::plan::{Host, Quorum};
use crate::schema::read::Reading;
use crate::schema::{v1, v1_quorum};

/// Resolves the members. Those of an including runbook are known to its steps, too.
pub(super) fn resolve(r: &Reading<'_>, file: &v1::File, hosts: &[Host], outer: &[Quorum]) -> Vec<Quorum> {
    let inventory = Inventory { r, hosts };
    let resolve = |raw: &v1_quorum::Quorum| {
        let members = inventory.machines(&raw.hosts)?;
        if members.len() < 3 {
            let why = match members.len() {
                1 => "a single member has nobody to leave things to: nothing is checked before it goes",
                _ => "of two members neither may be away: a third one would make room for that",
            };
            r.report(&raw.hosts.span, Diagnostic::warning("quorum", why));
        }
        Some(Quorum { hosts: members, ..raw.quorum.clone() })
    };
    let quorums: Vec<Quorum> = file.quorums.iter().filter_map(resolve).collect();
    for step in &file.steps {
        let Some(name) = &step.quorum_lost else { continue };
        let of_file = file.quorums.iter().map(|quorum| &quorum.quorum);
        let all: Vec<&Quorum> = of_file.chain(outer).collect();
        let Some(quorum) = all.iter().find(|quorum| quorum.name == name.value) else {
            let known = all.iter().map(|quorum| quorum.name.as_str());
            let diagnostic = Diagnostic::error("undefined-quorum", format!("there is no quorum `{}`", name.value));
            r.report(&name.span, diagnostic.maybe_help(name_help(&name.value, "quorums", known)));
            continue;
        };
        if quorum.data.is_none() {
            let message = format!("`{}` does not say where its members keep their data", name.value);
            let help = "add `data = \"/var/lib/...\"`: such a step needs a copy of what each member has";
            r.report(&name.span, Diagnostic::error("quorum", message).help(help));
        }
        if step.confirm.as_ref().is_none_or(|confirm| confirm.typed.is_none()) {
            let help = "add `confirm = { text = \"...\", type = \"yes, I have copies\" }`";
            let message = "a step that goes on without a quorum needs the typed word of a person";
            r.report(&name.span, Diagnostic::error("quorum", message).help(help));
        }
    }
    quorums
}
