//! Checks the `[repositories]` of an inventory.

use super::inventory::SharedInventory;
use super::shared_secrets::rebased;
use crate::diagnostic::{Diagnostic, name_help};
use crate::plan::{InputFrom, Repository};
use crate::syntax::node::unspanned_option;

pub(super) fn resolve(inventory: &SharedInventory<'_>) -> Vec<Repository> {
    let SharedInventory { file, reporter, path } = inventory;
    let source = |from: &InputFrom| rebased(from.clone(), path);
    let first_ones = file.repositories.iter().filter(|it| it.value.copy_of.is_none());
    let first_ones = Vec::from_iter(first_ones.map(|it| it.key.as_str()));
    let hosts = Vec::from_iter(file.hosts.iter().map(|it| it.key.as_str()));
    let mut all: Vec<Repository> = Vec::new();
    for entry in &file.repositories {
        let own = &entry.value;
        let Some(address) = &own.address else { continue };
        for (name, what, known) in [(&own.copy_of, "first repositories", &first_ones), (&own.host, "hosts", &hosts)] {
            if let Some(name) = name.as_ref().filter(|name| !known.contains(&name.value.as_str())) {
                let error = Diagnostic::error("bad-value", format!("`{}` isn't among the {what}", name.value));
                reporter.report(&name.span, error.maybe_help(name_help(&name.value, what, known.iter().copied())));
            }
        }
        let repository = Repository {
            name: entry.key.clone(),
            address: address.value.clone(),
            password: own.password.as_ref().map(source),
            env: own.env.iter().map(|it| (it.key.clone(), source(&it.value))).collect(),
            copy_of: unspanned_option(&own.copy_of),
            host: unspanned_option(&own.host),
            off_site: own.off_site,
        };
        let mistake = if all.iter().any(|it| it.address == repository.address) {
            "another repository has this address"
        } else if !address.value.starts_with('/') && !address.value.contains(':') || address.value.contains("{{") {
            "this is neither an absolute path nor an address such as \"sftp:backup@vault:/srv/restic\""
        } else if repository.host.is_some() && repository.folder().is_none() {
            "with `host`, this has to be an SFTP address with an absolute path"
        } else {
            all.push(repository);
            continue;
        };
        reporter.report(&address.span, Diagnostic::error("bad-value", mistake));
    }
    all
}
