//! Merges and checks the hosts and clusters of a runbook, its inventory file and the including runbook.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::diagnostic::{Diagnostic, name_help};
use crate::expr::syntax::is_template;
use crate::parse::declarations::Declarations;
use crate::parse::load::{Document, IncludeContext, Loader};
use crate::parse::names::Names;
use crate::parse::paths::join_path;
use crate::plan::{Cluster, Host, Kubeconfig, Step, Transport};
use crate::syntax::node::Entry;
use crate::syntax::{self, InventoryFile, Reporter, RunbookFile, Spanned};

/// The hosts and clusters that a runbook can use.
pub(super) struct Inventory {
    pub(super) hosts: Vec<Host>,
    pub(super) clusters: Vec<Cluster>,
}

/// The file that a runbook names as its `inventory`.
pub(super) struct SharedInventory<'l> {
    pub(super) file: InventoryFile,
    pub(super) reporter: Reporter<'l>,
    /// The path as written in the runbook.
    pub(super) path: String,
}

/// Merges and checks the hosts and clusters from all three sources.
pub(super) fn assemble(
    r: &Reporter<'_>,
    file: &RunbookFile,
    shared: Option<&SharedInventory<'_>>,
    declared: &Declarations<'_>,
    outer: Option<&IncludeContext<'_>>,
) -> Inventory {
    let mut builder = InventoryBuilder { hosts: Vec::new(), clusters: Vec::new(), outer };
    let prefix = outer.map(|o| o.path.clone());
    builder.add(r, &file.hosts, &file.clusters, prefix.as_deref());
    let mut parts = vec![(r, &file.hosts, &file.clusters)];
    if let Some(SharedInventory { file, reporter, path }) = shared {
        // Paths in the inventory are relative to its own folder, and all others to the runbook's folder.
        let relative_path = join_path(prefix.as_deref().unwrap_or_default(), path);
        builder.add(reporter, &file.hosts, &file.clusters, Some(&relative_path));
        parts.push((reporter, &file.hosts, &file.clusters));
    }

    let mut inventory = Inventory {
        hosts: builder.hosts.into_iter().map(|(h, _)| h).collect(),
        clusters: builder.clusters.into_iter().map(|(c, _)| c).collect(),
    };
    for cluster in &mut inventory.clusters {
        if let Kubeconfig::Host { hosts, .. } = &mut cluster.kubeconfig {
            let all = Vec::from_iter(inventory.hosts.iter().chain(outer.iter().flat_map(|it| it.hosts)));
            *hosts = hosts.iter().flat_map(|name| named(all.iter().copied(), name)).map(|it| it.name.clone()).collect();
        }
    }
    if let Some(outer) = outer {
        let new_host = |h: &&Host| !inventory.hosts.iter().any(|own| own.name == h.name);
        let inherited: Vec<Host> = outer.hosts.iter().filter(new_host).cloned().collect();
        inventory.hosts.extend(inherited);
        let new_cluster = |c: &&Cluster| !inventory.clusters.iter().any(|own| own.name == c.name);
        let inherited: Vec<Cluster> = outer.clusters.iter().filter(new_cluster).cloned().collect();
        inventory.clusters.extend(inherited);
    }

    for (reporter, hosts, clusters) in parts {
        check_hosts(reporter, hosts, &inventory.hosts, declared);
        check_clusters(reporter, clusters, &inventory.hosts, declared);
    }
    inventory
}

/// Reads the file that `inventory` names.
pub(super) fn read<'l>(
    loader: &'l Loader<'_>,
    r: &Reporter<'_>,
    inventory: &Spanned<String>,
) -> Option<SharedInventory<'l>> {
    let path = join_path(&r.source.name, &inventory.value);
    match loader.files.read(&path) {
        Ok(text) => {
            let (root, reporter) = loader.open(Document::parse(&path, text), false);
            let file = InventoryFile::read(&reporter, &root?)?;
            Some(SharedInventory { file, reporter, path: inventory.value.clone() })
        }
        Err(reason) => {
            r.report(
                &inventory.span,
                Diagnostic::error("unreadable", format!("cannot read the inventory {path}: {reason}")),
            );
            None
        }
    }
}

/// Merges the hosts and clusters of several files. Each is stored with the name of the file that declares it.
struct InventoryBuilder<'o> {
    hosts: Vec<(Host, String)>,
    clusters: Vec<(Cluster, String)>,
    outer: Option<&'o IncludeContext<'o>>,
}

impl InventoryBuilder<'_> {
    /// Adds the hosts and clusters of one file. `relative_path` is that file's path from the folder of the outermost
    /// runbook, or `None` for the outermost runbook itself.
    fn add(
        &mut self,
        r: &Reporter<'_>,
        hosts: &[Entry<syntax::Host>],
        clusters: &[Entry<syntax::Cluster>],
        relative_path: Option<&str>,
    ) {
        for host in hosts {
            let mut plan = host.value.to_plan(&host.key);
            for path in [&mut plan.identity_file, &mut plan.known_hosts].into_iter().flatten() {
                rebase(path, relative_path);
            }
            let same = |known: &Host| *known == plan;
            let name = plan.name.clone();
            let own = self.hosts.iter().find(|(h, _)| h.name == name).map(|(_, file)| file.clone());
            let of_outer = self.outer.and_then(|o| o.hosts.iter().find(|h| h.name == name));
            match (own, of_outer) {
                (Some(file), _) => report_duplicate(r, "host", &name, &host.key_span, &file),
                (None, Some(known)) if !same(known) => report_mismatch(r, "host", &name, &host.key_span),
                (None, known) => {
                    if known.is_none() && self.outer.is_some() {
                        refuse_templates(r, "host", &host.value.templates());
                    }
                    self.hosts.push((plan, r.source.name.clone()));
                }
            }
        }

        for cluster in clusters {
            let mut plan = cluster.value.to_plan(&cluster.key);
            if let Kubeconfig::File(paths) = &mut plan.kubeconfig {
                if paths.contains("{{") {
                    rebase(paths, relative_path);
                } else {
                    // Like $KUBECONFIG, the value may be a list of paths.
                    let mut all: Vec<String> = paths.split(':').map(str::to_owned).collect();
                    all.iter_mut().for_each(|path| rebase(path, relative_path));
                    *paths = all.join(":");
                }
            }
            let name = plan.name.clone();
            let own = self.clusters.iter().find(|(c, _)| c.name == name).map(|(_, file)| file.clone());
            let of_outer = self.outer.and_then(|o| o.clusters.iter().find(|c| c.name == name));
            match (own, of_outer) {
                (Some(file), _) => report_duplicate(r, "cluster", &name, &cluster.key_span, &file),
                (None, Some(known)) if *known != plan => report_mismatch(r, "cluster", &name, &cluster.key_span),
                (None, known) => {
                    if known.is_none() && self.outer.is_some() {
                        refuse_templates(r, "cluster", &cluster.value.templates());
                    }
                    self.clusters.push((plan, r.source.name.clone()));
                }
            }
        }
    }
}

/// Makes a path relative to the outermost runbook, unless it begins with an expression.
fn rebase(path: &mut String, relative_path: Option<&str>) {
    if let Some(relative_path) = relative_path
        && !path.is_empty()
        && !path.trim_start().starts_with("{{")
    {
        *path = join_path(relative_path, path);
    }
}

fn report_duplicate(r: &Reporter<'_>, what: &str, name: &str, span: &Range<usize>, file: &str) {
    r.report(span, Diagnostic::error("duplicate", format!("the {what} `{name}` is declared in {file} already")));
}

fn report_mismatch(r: &Reporter<'_>, what: &str, name: &str, span: &Range<usize>) {
    let diagnostic =
        Diagnostic::error("conflict", format!("the including runbook declares the {what} `{name}` otherwise"))
            .help("let both use the same `inventory`, or leave the declaration out here");
    r.report(span, diagnostic);
}

/// Reports templates in a host or cluster of an included runbook. Its inputs may differ between includes, but a name
/// must always mean the same machine.
fn refuse_templates(r: &Reporter<'_>, what: &str, templates: &[Spanned<String>]) {
    for text in templates.iter().filter(|t| is_template(&t.value)) {
        let message = format!("a {what} of an included runbook cannot hold expressions");
        r.report(
            &text.span,
            Diagnostic::error("bad-value", message).help(format!("declare the {what} in the including runbook")),
        );
    }
}

fn check_hosts(r: &Reporter<'_>, entries: &[Entry<syntax::Host>], all: &[Host], declared: &Declarations<'_>) {
    let names = || all.iter().map(|h| h.name.as_str());
    for Entry { key: name, value: host, .. } in entries {
        let plan = host.to_plan(name);
        for label in &host.labels {
            if names().any(|n| n == label.value) {
                let diagnostic =
                    Diagnostic::error("conflict", format!("`{}` is both a label and the name of a host", label.value))
                        .help("`on` could mean either: rename one of them");
                r.report(&label.span, diagnostic);
            }
        }

        for (key, reference) in [("jump", &host.jump), ("via", &host.via)] {
            let Some(reference) = reference else { continue };
            let Some(target) = all.iter().find(|h| h.name == reference.value) else {
                report_undefined(r, key, reference, all);
                continue;
            };
            let wrong = match target.transport {
                Transport::None => Some("nothing can be reached through it"),
                Transport::Local if key == "jump" => Some("it is this machine, so there is nothing to jump over"),
                _ => None,
            };
            if let Some(wrong) = wrong {
                let message = format!("`{key}` cannot be the host `{}`: {wrong}", reference.value);
                r.report(&reference.span, Diagnostic::error("bad-value", message));
            } else if let Some(cycle) = cycle_of(&plan, all) {
                r.report(
                    &reference.span,
                    Diagnostic::error("cycle", format!("hosts are reached through one another: {cycle}")),
                );
            }
        }

        let secret_ok: Vec<&str> =
            plan.vars.values().chain(&plan.elevation.password).chain(&plan.password).flat_map(strings_in).collect();
        // A password only counts as a use of its inputs if the runbook logs in to that host, which isn't known yet.
        let unused = RefCell::default();
        let of_password = Declarations { used: &unused, outer: None, ..*declared };
        for text in &host.templates() {
            let is_password = [&host.password, &host.elevation.password].into_iter().flatten().any(|it| it == text);
            // The passwords of an included runbook's hosts are those of the including one, which has checked them.
            if is_password && declared.outer.is_some() {
                continue;
            }
            let names = Names::of_values(if is_password { &of_password } else { declared }, declared.vars.len());
            names.check_text(r, &text.value, &text.span, secret_ok.contains(&text.value.as_str()));
        }
    }
}

/// Returns all strings in a value.
fn strings_in(value: &serde_json::Value) -> Vec<&str> {
    match value {
        serde_json::Value::String(text) => vec![text],
        serde_json::Value::Array(items) => items.iter().flat_map(strings_in).collect(),
        serde_json::Value::Object(map) => map.values().flat_map(strings_in).collect(),
        _ => Vec::new(),
    }
}

fn report_undefined(r: &Reporter<'_>, key: &str, reference: &Spanned<String>, all: &[Host]) {
    let diagnostic = Diagnostic::error(
        "undefined-host",
        format!("`{key}` names the host `{}`, which is not declared", reference.value),
    )
    .maybe_help(name_help(&reference.value, "hosts", all.iter().map(|h| h.name.as_str())));
    r.report(&reference.span, diagnostic);
}

/// Follows `jump` and `via` from a host. If they lead back to it, returns the cycle as text.
fn cycle_of(start: &Host, all: &[Host]) -> Option<String> {
    let mut path = vec![start.name.clone()];
    let mut at = start;
    while let Some(next) = at.jump.as_ref().or(at.via.as_ref()) {
        path.push(next.clone());
        if *next == start.name {
            return Some(path.join(" -> "));
        }
        at = all.iter().find(|h| h.name == *next)?;
        if path.len() > all.len() + 1 {
            return None;
        }
    }
    None
}

/// Returns the host of a name, or else the hosts with that label.
fn named<'h>(all: impl Iterator<Item = &'h Host> + Clone, name: &str) -> Vec<&'h Host> {
    let own = all.clone().find(|host| host.name == name);
    own.map_or_else(|| all.filter(|host| host.labels.iter().any(|label| label == name)).collect(), |host| vec![host])
}

fn check_clusters(r: &Reporter<'_>, entries: &[Entry<syntax::Cluster>], all: &[Host], declared: &Declarations<'_>) {
    for Entry { value: cluster, .. } in entries {
        let hosts = cluster.kubeconfig_hosts().iter().map(|h| ("host", h));
        for (key, reference) in hosts.chain(cluster.via.iter().map(|v| ("via", v))) {
            let found = named(all.iter(), &reference.value);
            match found.into_iter().find(|host| key == "host" || host.name == reference.value) {
                None => report_undefined(r, key, reference, all),
                Some(host) if host.transport == Transport::None => {
                    let message = format!("`{key}` cannot be the host `{}`: it runs no commands", host.name);
                    r.report(&reference.span, Diagnostic::error("bad-value", message));
                }
                Some(_) => {}
            }
        }
        for text in &cluster.templates() {
            Names::of_values(declared, declared.vars.len()).check_text(r, &text.value, &text.span, false);
        }
    }
}

/// Checks `created_by` in the runbook's own hosts and clusters. Those of an inventory aren't checked: they may name a
/// step of another runbook, and then count as existing already.
pub(super) fn check_creators(r: &Reporter<'_>, file: &RunbookFile, steps: &[Step]) {
    let of_hosts = file.hosts.iter().filter_map(|h| h.value.created_by.as_ref());
    for reference in of_hosts.chain(file.clusters.iter().filter_map(|c| c.value.created_by.as_ref())) {
        if !steps.iter().any(|s| s.id == reference.value) {
            let diagnostic = Diagnostic::error(
                "undefined-step",
                format!("`created_by` names the step `{}`, which is not there", reference.value),
            )
            .maybe_help(name_help(&reference.value, "steps", steps.iter().map(|s| s.id.as_str())));
            r.report(&reference.span, diagnostic);
        }
    }
}

/// Clears `created_by` of the hosts where it names a step of another runbook.
pub(super) fn without_foreign_creators(mut hosts: Vec<Host>, steps: &[Step]) -> Vec<Host> {
    for host in &mut hosts {
        host.created_by = host.created_by.take().filter(|id| steps.iter().any(|s| s.id == *id));
    }
    hosts
}

/// Clears `created_by` of the clusters where it names a step of another runbook.
pub(super) fn clusters_without_foreign_creators(mut clusters: Vec<Cluster>, steps: &[Step]) -> Vec<Cluster> {
    for cluster in &mut clusters {
        cluster.created_by = cluster.created_by.take().filter(|id| steps.iter().any(|s| s.id == *id));
    }
    clusters
}

/// Returns the id of the step that creates each host and cluster. The key is a flag that is true for a cluster, and the
/// name.
pub(super) fn creators<'i>(hosts: &'i [Host], clusters: &'i [Cluster]) -> BTreeMap<(bool, &'i str), &'i str> {
    let hosts = hosts.iter().filter_map(|h| Some(((false, h.name.as_str()), h.created_by.as_deref()?)));
    let clusters = clusters.iter().filter_map(|c| Some(((true, c.name.as_str()), c.created_by.as_deref()?)));
    hosts.chain(clusters).collect()
}
