//! Grants permissions to a runbook's third-party plugins by writing its lock file.

mod usage;

use std::path::Path;

use runbook_model::consent::missing;
use runbook_packs::lock::{Lock, LockedPlugin, Use, not_older};

use crate::consent;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck, LoadedRunbook};
use crate::third_party::{PluginLock, SignersFile};

pub(crate) use usage::{AskFinder, partly_used};
pub use usage::{UnusedGrants, unused_in_run};

/// The update of a lock file that would grant what a runbook's third-party plugins ask for.
pub struct GrantProposal {
    /// The runbook and its plugins.
    pub loaded: LoadedRunbook,
    /// The entries that the lock would get, one for each third-party plugin.
    pub entries: Vec<Use>,
    current: PluginLock,
    updated: Lock,
}

impl GrantProposal {
    /// Works out the update for a runbook. Refuses untrusted packs, and downgrades unless `allow_older` is set.
    pub fn new(
        file: &Path,
        signers: &SignersFile,
        allow_older: bool,
        frontend: &Frontend,
    ) -> Result<Self, ControllerError> {
        Self::of_loaded(load::load(file, FileCheck::Skip, frontend)?, file, signers, allow_older)
    }

    /// Works out the update for a runbook that is loaded already, and that is or will be stored as `file`.
    pub(crate) fn of_loaded(
        loaded: LoadedRunbook,
        file: &Path,
        signers: &SignersFile,
        allow_older: bool,
    ) -> Result<Self, ControllerError> {
        let allowed = signers.read()?;
        let entries = consent::lock_entries(&loaded.runbook, &loaded.catalog, |name, pack| {
            signers.signer_of(&allowed, name, pack)
        })?;
        let current = PluginLock::of(file)?;
        if !allow_older {
            refuse_older(&current.lock, &entries)?;
        }
        let mut updated = current.lock.clone();
        updated.grant(&current.runbook, &entries);
        Ok(Self { loaded, entries, current, updated })
    }

    /// Returns the path of the lock file.
    pub fn lock_path(&self) -> &Path {
        &self.current.path
    }

    /// True if the lock file already has exactly these entries.
    pub fn changes_nothing(&self) -> bool {
        self.updated.to_text() == self.current.lock.to_text()
    }

    /// True if the user has to agree to the update before it is saved.
    pub fn needs_consent(&self) -> bool {
        self.entries.iter().any(|entry| asks_for_more(&self.current.lock, entry))
    }

    /// Returns the current lock entry of a plugin.
    pub fn granted_before(&self, plugin: &LockedPlugin) -> Option<&LockedPlugin> {
        granted_before(&self.current.lock, plugin)
    }

    /// Writes the updated lock file.
    pub fn save(self) -> Result<(), ControllerError> {
        PluginLock { lock: self.updated, ..self.current }.save()
    }
}

fn refuse_older(lock: &Lock, uses: &[Use]) -> Result<(), ControllerError> {
    for Use { plugin, pack } in uses {
        let older = match pack.as_ref().and_then(|pack| Some((pack, lock.pack(&pack.runbook, &pack.name)?))) {
            Some((pack, known)) => not_older(&format!("the pack `{}`", pack.name), &pack.version, &known.version),
            None => match granted_before(lock, plugin) {
                Some(known) => not_older(&format!("the plugin `{}`", plugin.name), &plugin.version, &known.version),
                None => Ok(()),
            },
        };
        older.map_err(|refusal| {
            ControllerError::refused(refusal).hint("if you want to go back to it: --allow-older; nothing was written")
        })?;
    }
    Ok(())
}

/// Returns the lock entry of a plugin. An entry of a different plugin with the same name doesn't count.
fn granted_before<'l>(lock: &'l Lock, plugin: &LockedPlugin) -> Option<&'l LockedPlugin> {
    lock.plugin(&plugin.runbook, &plugin.name).filter(|before| before.is_same_as(plugin))
}

/// True if an entry has a new plugin, a new signer, changed content that nobody signed, or more permissions than
/// before.
fn asks_for_more(lock: &Lock, Use { plugin, pack }: &Use) -> bool {
    let Some(before) = granted_before(lock, plugin) else { return true };
    let is_other_source = match pack {
        Some(pack) => lock.pack(&pack.runbook, &pack.name).is_none_or(|known| known.signer != pack.signer),
        None => before.digest != plugin.digest,
    };
    is_other_source || !missing(&plugin.granted, &before.granted).is_empty()
}
