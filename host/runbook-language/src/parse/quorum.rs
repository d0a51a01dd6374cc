//! Resolves the members of quorums, and checks the steps that have `quorum_lost`.

use crate::diagnostic::{Diagnostic, name_help};
use crate::parse::on::HostResolver;
use crate::plan::{Host, Quorum};
use crate::syntax::node::Entry;
use crate::syntax::{self, Reporter, RunbookFile};

/// Returns the file's own quorums. Its steps may also name those in `outer`, which belong to an including runbook.
pub(super) fn resolve(r: &Reporter<'_>, file: &RunbookFile, hosts: &[Host], outer: &[Quorum]) -> Vec<Quorum> {
    let resolver = HostResolver { r, hosts };
    let resolve = |entry: &Entry<syntax::Quorum>| {
        let selector = entry.value.hosts.as_ref()?;
        let members = resolver.resolve_hosts(selector)?;
        if members.len() < 3 {
            let why = match members.len() {
                1 => "a single member has nobody to leave things to: nothing is checked before it goes",
                _ => "of two members neither may be away: a third one would make room for that",
            };
            r.report(&selector.span, Diagnostic::warning("quorum", why));
        }
        Some(entry.value.to_plan(&entry.key, members))
    };
    let quorums: Vec<Quorum> = file.quorums.iter().filter_map(resolve).collect();

    // A step may also name a quorum whose members couldn't be resolved, without a second error.
    let declared = file.quorums.iter().map(|entry| entry.value.to_plan(&entry.key, Vec::new()));
    let all: Vec<Quorum> = declared.chain(outer.iter().cloned()).collect();
    for step in &file.body.steps {
        let Some(name) = &step.quorum_lost else { continue };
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
