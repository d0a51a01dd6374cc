//! Decides whether a runbook's third-party plugins may run: they must be signed, locked and granted.

use std::cell::RefCell;
use std::collections::BTreeMap;

use runbook_language::diagnostic::Diagnostic;
use runbook_language::plan::{Runbook, Step, Uses};
use runbook_model::consent::GrantedPower;
use runbook_model::words::safe;
use runbook_packs::image::Digest;
use runbook_packs::lock::{LOCK, LockStatus, LockedPack, LockedPlugin, Use};
use runbook_packs::pack::Pack;

use crate::catalog::{Catalog, PluginOrigin};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::steps::walk;
use crate::third_party::{SignersFile, origin_for_lock};

/// Returns the lock entries that a runbook's third-party plugins would need. `signer` returns the fingerprint of the
/// key that signed a pack.
pub(crate) fn lock_entries(
    runbook: &Runbook,
    catalog: &Catalog,
    signer: impl Fn(&str, &Pack) -> Result<String, ControllerError>,
) -> Result<Vec<Use>, ControllerError> {
    let Some(lock_file) = catalog.lock_file() else { return Ok(Vec::new()) };
    let mut asked: BTreeMap<String, Vec<GrantedPower>> = BTreeMap::new();
    walk(runbook, &mut |step: &Step| {
        let Uses::Action { plugin, action } = &step.uses else { return };
        if catalog.origin(plugin).is_none() {
            return;
        }
        let powers = asked.entry(plugin.clone()).or_default();
        let of_action = catalog.find(plugin, action).map(GrantedPower::of_action).unwrap_or_default();
        for power in of_action {
            if !powers.contains(&power) {
                powers.push(power);
            }
        }
    });

    let mut entries = Vec::new();
    for (name, granted) in asked {
        let (Some(origin), Some(loaded)) = (catalog.origin(&name), catalog.loaded(&name)) else { continue };
        let (pack, in_pack, source) = match origin {
            PluginOrigin::Pack { pack, original_name } => (Some(pack.as_str()), original_name.clone(), None),
            PluginOrigin::File(path) => (None, None, Some(path.clone())),
        };
        let plugin = LockedPlugin {
            runbook: lock_file.runbook.clone(),
            name,
            pack: pack.map(str::to_owned),
            in_pack,
            source,
            version: loaded.manifest.version.parse().map_err(ControllerError::internal)?,
            digest: Digest::parse(&format!("sha256:{}", loaded.sha256)).map_err(ControllerError::internal)?,
            granted,
        };
        let pack = match pack.and_then(|name| catalog.pack(name).map(|found| (name, found))) {
            Some((name, (source, pack))) => Some(LockedPack {
                runbook: lock_file.runbook.clone(),
                name: name.to_owned(),
                source: source.clone(),
                version: pack.config.version.parse().map_err(ControllerError::internal)?,
                digest: pack.digest.clone(),
                signer: signer(name, pack)?,
                origin: origin_for_lock(pack, &lock_file.lock),
            }),
            None => None,
        };
        entries.push(Use { plugin, pack });
    }
    Ok(entries)
}

/// Allows the plugins for a replay. Packs must be signed, but the lock is ignored: a replay reaches no target, and its
/// purpose is to try a plugin that has changed.
pub(crate) fn allow_replay(runbook: &Runbook, catalog: &mut Catalog) -> Result<(), ControllerError> {
    let file = SignersFile::from_env();
    let allowed = file.read()?;
    lock_entries(runbook, catalog, |name, pack| file.signer_of(&allowed, name, pack))?;
    catalog.consent();
    Ok(())
}

/// The result of comparing a runbook's third-party plugins with the signers and the lock.
struct GrantCheck {
    /// All reasons why plugins may not run.
    refused: Vec<ControllerError>,
    /// A message for each plugin that may run, but is newer than the version that was granted.
    newer: Vec<String>,
}

/// Compares the third-party plugins of a runbook with the allowed signers and the lock.
fn check_grants(runbook: &Runbook, catalog: &Catalog) -> Result<GrantCheck, ControllerError> {
    let mut found = GrantCheck { refused: Vec::new(), newer: Vec::new() };
    let Some(lock_file) = catalog.lock_file() else { return Ok(found) };
    let file = SignersFile::from_env();
    let allowed = file.read()?;

    // An untrusted pack doesn't end the check, so that the user learns about all problems at once.
    let not_trusted: RefCell<BTreeMap<String, ControllerError>> = RefCell::default();
    let entries = lock_entries(runbook, catalog, |name, pack| {
        let signer = file.signer_of(&allowed, name, pack);
        Ok(signer.unwrap_or_else(|error| {
            not_trusted.borrow_mut().insert(name.to_owned(), error);
            String::new()
        }))
    })?;
    let not_trusted = not_trusted.into_inner();

    let command = format!("runbook grant {}", lock_file.path.with_file_name(&lock_file.runbook).display());
    for wanted in &entries {
        if wanted.pack.as_ref().is_some_and(|pack| not_trusted.contains_key(&pack.name)) {
            continue;
        }
        match lock_file.lock.check(wanted) {
            Ok(LockStatus::Locked) => {}
            Ok(LockStatus::Newer) => {
                let (name, version) = (&wanted.plugin.name, &wanted.plugin.version);
                found.newer.push(format!(
                    "`{name}` {version} is newer than what was granted, and asks for no more; {command} locks it"
                ));
            }
            Err(refusal) => {
                let hint = format!("{command} shows what they ask for and why, and writes {LOCK}");
                found.refused.push(ControllerError::refused(safe_lines(&refusal.to_string())).hint(hint));
            }
        }
    }
    found.refused.extend(not_trusted.into_values());
    Ok(found)
}

/// Marks the catalog's third-party plugins as granted, or refuses them. This is called before a run.
pub(crate) fn require(runbook: &Runbook, catalog: &mut Catalog, frontend: &Frontend) -> Result<(), ControllerError> {
    if catalog.lock_file().is_none() {
        return Ok(());
    }
    let GrantCheck { refused, newer } = check_grants(runbook, catalog)?;
    newer.iter().for_each(|message| frontend.hint(message));
    if let Some(error) = ControllerError::together("plugins are refused", refused) {
        return Err(error.hint("nothing was touched"));
    }
    catalog.consent();
    Ok(())
}

/// Returns notes about the grants that a valid runbook still needs before it can run. They aren't mistakes.
pub fn notes(runbook: &Runbook, catalog: &Catalog) -> Vec<Diagnostic> {
    let not_granted = |error: ControllerError| {
        let note = Diagnostic::note("not-granted", error.message);
        if error.hints.is_empty() { note } else { note.help(error.hints.join("\n")) }
    };
    match check_grants(runbook, catalog) {
        Ok(GrantCheck { refused, newer }) => {
            let newer = newer.into_iter().map(|message| Diagnostic::note("newer-than-granted", message));
            refused.into_iter().map(not_granted).chain(newer).collect()
        }
        Err(error) => vec![not_granted(error)],
    }
}

/// Removes control characters from untrusted text, but keeps its line breaks.
fn safe_lines(text: &str) -> String {
    text.lines().map(safe).collect::<Vec<_>>().join("\n")
}
