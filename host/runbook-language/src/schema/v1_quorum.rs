//! `[quorum.NAME]` of version 1, as it is written.

use crate::diagnostic::Diagnostic;
use crate::plan;
use crate::schema::node::{Entry, Node};
use crate::schema::read::{Fields, Reading, Spanned};

/// A quorum as it is written. Its hosts are not resolved yet.
#[derive(Debug)]
pub struct Quorum {
    /// Its name.
    pub name: Spanned<String>,
    /// `hosts`.
    pub hosts: Node,
    /// The rest.
    pub quorum: plan::Quorum,
}

/// Reads `[quorum]`.
pub fn read_all(r: &Reading<'_>, f: &Fields<'_, '_>) -> Vec<Quorum> {
    f.named("quorum", "a quorum").into_iter().filter_map(|entry| read(r, entry)).collect()
}

fn read(r: &Reading<'_>, entry: &Entry) -> Option<Quorum> {
    let f = r.fields(&entry.value, &entry.key, "a quorum")?;
    let hosts = f.required("hosts", "its members: a label, or a list of hosts").cloned();
    let healthy = f.required("healthy", "a command with exit code 0 on a member that takes part");
    let healthy = healthy.and_then(|node| {
        let argv = r.texts("healthy", node)?;
        if argv.is_empty() {
            r.report(&node.span, Diagnostic::error("empty", "`healthy` names no program"));
        }
        for text in argv.iter().filter(|text| text.value.contains("{{")) {
            r.report(&text.span, Diagnostic::error("bad-value", "`healthy` cannot hold an expression"));
        }
        Some(argv.into_iter().map(|text| text.value).collect::<Vec<_>>())
    });
    let alters = f.texts("alters").unwrap_or_default();
    let quorum = plan::Quorum {
        name: entry.key.clone(),
        hosts: Vec::new(),
        healthy: healthy.unwrap_or_default(),
        alters: alters.into_iter().map(|text| text.value).collect(),
        data: f.text("data").map(|text| text.value),
        within_ms: f.duration("within"),
    };
    f.finish();
    Some(Quorum { name: Spanned::new(entry.key.clone(), entry.key_span.clone()), hosts: hosts?, quorum })
}
