//! Checks that no index has withdrawn a pack that a runbook uses, or was copied from.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Readiness, ReadyCheck};
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::third_party::{KnownIndex, withdrawal};
use crate::{files, recoveries};

pub(super) async fn check(file: &Path, catalog: &Catalog) -> Result<Vec<ReadyCheck>, ControllerError> {
    let used = catalog.packs().filter_map(|pack| Some((pack.config.name.clone(), pack.config.version.parse().ok()?)));
    let text = file.is_file().then(|| files::read_text(file).ok()).flatten().unwrap_or_default();
    let packs: BTreeSet<_> = used.chain(recoveries::copied_from_pack(&text)).collect();
    if packs.is_empty() {
        return Ok(Vec::new());
    }
    let (indexes, mut checks) = (KnownIndex::current().await?, Vec::new());
    for (name, version) in packs {
        let what = format!("pack {name}");
        let listing = Vec::from_iter(indexes.iter().filter(|it| it.index.packs.iter().any(|entry| entry.name == name)));
        if let Some(why) = withdrawal(&indexes, &name, &version) {
            let advice = format!("runbook pack upgrade {name}");
            checks.push(ReadyCheck::bad(Readiness::Doubtful, what, format!("{version} is {why}"), advice));
        } else if let Some(failure) = listing.iter().find_map(|index| index.failure()) {
            let found = format!("whether {name} {version} is withdrawn: {failure}");
            checks.push(ReadyCheck::unchecked(found, "try again later; the recovery doesn't need the index"));
        } else if !listing.is_empty() {
            checks.push(ReadyCheck::good(what, format!("{version} isn't withdrawn")));
        }
    }
    Ok(checks)
}
