//! Adds the `[secrets]` of an inventory to the inputs of a runbook.
//!
//! Many runbooks share an inventory, so a run only asks for those of its secrets that it needs.

use std::collections::BTreeSet;

use crate::diagnostic::Diagnostic;
use crate::expr::syntax::references_of_text;
use crate::parse::declarations::Outer;
use crate::parse::inventory::SharedInventory;
use crate::parse::paths::join_path;
use crate::plan::{Host, InputDef, InputFrom, InputType, Kubeconfig, Runbook};

/// Declares the secrets that the runbook doesn't declare, and returns their names. For the others, the inventory says
/// where they come from.
pub(super) fn declare(inventory: &SharedInventory<'_>, inputs: &mut Vec<InputDef>) -> Vec<String> {
    let mut added = Vec::new();
    for secret in &inventory.file.secrets {
        let (name, from) = (secret.key.clone(), Some(rebased(secret.value.clone(), &inventory.path)));
        match inputs.iter_mut().find(|input| input.name == name) {
            Some(input) if input.kind == InputType::Secret => input.from = from,
            Some(input) => {
                let message = format!("the runbook has an input `{name}` of the type \"{}\"", input.kind.word());
                let help = "rename the secret, or give that input `type = \"secret\"`";
                inventory.reporter.report(&secret.key_span, Diagnostic::error("conflict", message).help(help));
            }
            None => {
                added.push(name.clone());
                let kind = InputType::Secret;
                inputs.push(InputDef { name, kind, default: None, description: None, from, choices: Vec::new() });
            }
        }
    }
    added
}

/// Warns about secrets in the inventory of an included runbook that it can't inherit, since nothing reads them.
pub(super) fn warn_unless_inherited(inventory: &SharedInventory<'_>, outer: Outer<'_>) {
    let is_inherited = |name: &str| outer.declared.all_inputs().any(|input| input.name == name);
    for secret in inventory.file.secrets.iter().filter(|secret| !is_inherited(&secret.key)) {
        let message = format!("the secret `{}` is not read, because this inventory is included", secret.key);
        let help = "let the including runbook use the same `inventory`";
        inventory.reporter.report(&secret.key_span, Diagnostic::warning("unused", message).help(help));
    }
}

/// Makes the paths of a source relative to the runbook, from the path of the inventory.
pub(super) fn rebased(from: InputFrom, inventory: &str) -> InputFrom {
    let rebase = |path: String| join_path(inventory, &path);
    match from {
        InputFrom::File(file) => InputFrom::File(rebase(file)),
        InputFrom::FileKey { file, key } => InputFrom::FileKey { file: rebase(file), key },
        InputFrom::Sops { file, key } => InputFrom::Sops { file: rebase(file), key },
        InputFrom::Age { file, identity } => InputFrom::Age { file: rebase(file), identity: identity.map(rebase) },
        other @ (InputFrom::Env(_) | InputFrom::Command(_) | InputFrom::Prompt(_)) => other,
    }
}

/// Removes the `added` secrets that the runbook doesn't need. `used` holds the inputs that it refers to anywhere but
/// in the passwords of hosts.
pub(super) fn remove_unneeded(runbook: &mut Runbook, added: &[String], used: &BTreeSet<String>) {
    if added.is_empty() {
        return;
    }
    let logins = hosts_logged_in_to(runbook);
    let passwords_of = |is_logged_in: bool| -> BTreeSet<String> {
        let hosts = runbook.hosts.iter().filter(|host| logins.contains(&host.name) == is_logged_in);
        hosts.flat_map(inputs_in_passwords).collect()
    };
    let (needed, only_named) = (passwords_of(true), passwords_of(false));

    runbook.inputs.retain_mut(|input| {
        if !added.contains(&input.name) || used.contains(&input.name) || needed.contains(&input.name) {
            return true;
        }
        // The password of a host without steps must still have a value, but nobody is asked for it.
        (input.default, input.from) = (Some(String::new().into()), None);
        only_named.contains(&input.name)
    });
}

fn inputs_in_passwords(host: &Host) -> Vec<String> {
    let passwords = host.password.iter().chain(&host.elevation.password).filter_map(|it| it.as_str());
    let references = passwords.flat_map(references_of_text).filter(|reference| reference.root == "inputs");
    references.filter_map(|reference| reference.key(0).map(str::to_owned)).collect()
}

/// Returns the hosts that a run may log in to: for its steps, its clusters and its quorums, or on the way to those.
fn hosts_logged_in_to(runbook: &Runbook) -> BTreeSet<String> {
    let levels = runbook.with_includes();
    let mut open = Vec::new();
    for level in &levels {
        open.extend(level.steps.iter().flat_map(|step| step.hosts()));
        open.extend(level.quorums.iter().flat_map(|quorum| quorum.hosts.clone()));
        for cluster in level.steps.iter().filter_map(|step| level.cluster(step.cluster.as_ref()?)) {
            open.extend(cluster.via.clone());
            if let Kubeconfig::Host { hosts, .. } = &cluster.kubeconfig {
                open.extend(hosts.iter().cloned());
            }
        }
    }

    let mut found = BTreeSet::new();
    while let Some(name) = open.pop() {
        if let Some(host) = levels.iter().find_map(|level| level.host(&name)).filter(|_| found.insert(name.clone())) {
            open.extend(host.jump.iter().chain(&host.via).cloned());
        }
    }
    found
}
