//! Prepares the update of a copy from a pack: from the version that was copied to the newest installed one.

use std::path::Path;

use runbook_model::text;
use runbook_model::words::safe;

use super::{Side, Update, checks, read};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::grants::GrantProposal;
use crate::kept_packs;
use crate::recoveries::base::RecoveryText;
use crate::recoveries::packed::PackRecovery;
use crate::third_party::SignersFile;

/// The pack version that a copy is updated to.
pub struct PackUpdate {
    /// The fingerprint of the key that signed it.
    pub signer: String,
    recovery: PackRecovery,
}

impl Update {
    /// Merges a copy, whose record names this pack, recovery and version, with the newest installed version.
    pub(super) fn prepare_from_pack(
        file: &Path,
        text: &str,
        (pack, name, version): (&str, &str, semver::Version),
        preferred: Side,
    ) -> Result<Self, ControllerError> {
        let shown = file.display();
        let usage = |why: &str| ControllerError::usage(safe(&format!("{shown} is a copy of {pack}/{name}, but {why}")));
        let is_current = |it: &str| it.parse::<semver::Version>().is_ok_and(|it| it >= version);
        let kept = kept_packs::newest(pack)?.filter(|kept| is_current(&kept.pack.config.version));
        let kept = kept.ok_or_else(|| usage(&format!("neither version {version} nor a newer one is installed")))?;
        let to = kept.pack.config.version.clone();
        let mut update = Self::new(file, safe(&format!("{pack}/{name}")), version.to_string(), to.clone());
        if update.from == update.to {
            return Ok(update);
        }

        let base = kept_packs::version(pack, &version)?.ok_or_else(|| {
            usage(&format!("version {version} is no longer installed"))
                .hint("install that version again: your edits are found by comparing the copy with it")
        })?;
        let lacking = |version: &str| usage(&format!("version {version} has no such recovery"));
        let base = PackRecovery::of(&base, name)?.ok_or_else(|| lacking(&update.from))?;
        let newest = PackRecovery::of(&kept.pack, name)?.ok_or_else(|| lacking(&to))?;
        for (path, bytes) in newest.extra_files.iter().filter(|(path, it)| base.extra_files.get(*path) != Some(it)) {
            let Ok(new) = text::read(bytes) else {
                return Err(usage(&format!("{path} has changed, and isn't text that could be merged"))
                    .hint(format!("`runbook new --from {pack}/{name}` makes a new copy in another folder")));
            };
            if !base.extra_files.contains_key(path) && read(&file.with_file_name(path))?.is_some_and(|it| it != new) {
                return Err(usage(&format!("version {to} brings {path}, and you have another file of that name"))
                    .hint("move yours away; nothing was changed"));
            }
        }

        let versions = [&base, &newest].map(|recovery| {
            let texts = recovery.extra_files.iter().filter_map(|(path, it)| Some((path.clone(), text::read(it).ok()?)));
            RecoveryText { text: recovery.text.clone(), extra_files: texts.collect() }
        });
        update.merge(text, versions.each_ref(), &versions, preferred)?;
        update.pack = Some(PackUpdate { signer: kept.signer, recovery: newest });
        Ok(update)
    }

    /// Checks an update from a pack, and returns the grants that the copy needs afterwards. `None` for the copy of a
    /// shipped recovery.
    pub fn grants(&self, frontend: &Frontend) -> Result<Option<GrantProposal>, ControllerError> {
        let Some(PackUpdate { recovery, .. }) = &self.pack else { return Ok(None) };
        // The new version must be complete by itself, so that it uses no file of the user's that the diff doesn't show.
        recovery.load(&self.file, frontend)?;
        let loaded = checks::validate(&self.file, &self.changes, frontend)?;
        GrantProposal::of_loaded(loaded, &self.file, &SignersFile::from_env(), false).map(Some)
    }
}
