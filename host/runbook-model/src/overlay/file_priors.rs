//! Computes the prior of a write to a file from the planned state.

use super::files::{PlannedContent, PlannedEntry, parent};
use super::{Overlay, Sequenced, unknown_error};
use crate::call::{Attributes, CallError, Content, FilePrior, FileWant, FilesWrite, Target};
use crate::facet::{ACCOUNTS, Facet, normalize_path};

impl Overlay {
    /// Returns the prior of a write to a file. `None` if no planned change affects its path.
    pub(super) fn file_prior(
        &self,
        target: &Target,
        op: &FilesWrite,
        wanted: impl Fn(&Content) -> String,
    ) -> Option<Result<FilePrior, CallError>> {
        let path = normalize_path(&op.path);
        let node = self.node(target, &path);
        if let Some(step) = self.overriding_step(target, &path, node.as_ref()) {
            return Some(Err(unknown_error(step)));
        }

        let wanted_sha256 = wanted_sha256(&op.want, wanted);
        let same = |sha256: &Option<String>| sha256.is_some() && *sha256 == wanted_sha256;
        let prior = FilePrior { wanted_sha256: wanted_sha256.clone(), ..FilePrior::default() };
        let (stat, is_uncertain) = match node?.item {
            PlannedEntry::Absent => {
                // A planned removal doesn't tell whether the parent directory still exists.
                let needs_folder = matches!(op.want, FileWant::File { .. } | FileWant::Link { .. });
                let lacks_folder = self.step_removing_parent(target, &path).filter(|_| needs_folder);
                return Some(match (self.parent_state(target, &path), lacks_folder) {
                    (ParentState::Present, Some(step)) => Err(unknown_error(step)),
                    (ParentState::Present, None) => Ok(prior),
                    (ParentState::Missing(missing_parents), _) => Ok(FilePrior { missing_parents, ..prior }),
                    (ParentState::NoDirectory(above), _) => {
                        Err(CallError::Conflict(format!("{path} on {target}: {above} is no directory")))
                    }
                });
            }
            PlannedEntry::BelowLink => return Some(Err(unknown_error(self.pending_step(target)))),
            PlannedEntry::Link { stat } => return Some(Ok(FilePrior { stat: Some(stat), ..prior })),
            PlannedEntry::File { content, stat, sha256, guessed } => {
                let content = match content {
                    PlannedContent::Bytes(bytes) => Some(bytes),
                    PlannedContent::Source(_) | PlannedContent::Existing => None,
                };
                // A plugin that edits the file writes secrets back as tokens, so equal visible content means an equal
                // file.
                let is_written_back =
                    content.as_ref().is_some_and(|bytes| visible(&op.want).as_ref() == Some(&bytes.0));
                let sha256 = if is_written_back { wanted_sha256.clone() } else { sha256 };
                let (stat, is_uncertain) = guessed.assume_wanted(stat, &attributes(&op.want));
                let is_uncertain = is_uncertain && same(&sha256);
                let prior = FilePrior { stat: Some(stat), sha256, content, ..prior };
                return Some(if is_uncertain { Err(unknown_error(self.pending_step(target))) } else { Ok(prior) });
            }
            PlannedEntry::Directory { guessed, .. }
                if guessed.kind && matches!(op.want, FileWant::File { .. } | FileWant::Link { .. }) =>
            {
                return Some(Err(unknown_error(self.pending_step(target))));
            }
            PlannedEntry::Directory { stat, guessed, .. } => guessed.assume_wanted(stat, &attributes(&op.want)),
        };

        let is_uncertain = is_uncertain && matches!(op.want, FileWant::Directory { .. });
        Some(match is_uncertain {
            true => Err(unknown_error(self.pending_step(target))),
            false => Ok(FilePrior { stat: Some(stat), ..prior }),
        })
    }

    /// Adjusts the prior of a path from the backend for planned parent directories, users and groups.
    pub(super) fn adjust_file_prior(
        &self,
        target: &Target,
        op: &FilesWrite,
        mut prior: FilePrior,
    ) -> Result<FilePrior, CallError> {
        let path = normalize_path(&op.path);
        if let Some(above) = parent(&path).filter(|_| prior.missing_parents > 0) {
            let node = self.node(target, above);
            let makes_them = matches!(op.want, FileWant::Directory { .. } | FileWant::Tree { .. });
            match (self.overriding_step(target, above, node.as_ref()), node) {
                (Some(step), _) if !makes_them => return Err(unknown_error(step)),
                (_, Some(Sequenced { item: PlannedEntry::Directory { .. }, .. })) => prior.missing_parents = 0,
                _ => {}
            }
        }

        if !prior.unknown_accounts.is_empty() {
            // Installing a package can create users.
            let parts = ["package", "user", "group"].map(|part| Facet::part(target, part));
            let account_facets = [ACCOUNTS.map(|path| Facet::path(target, path)), parts].concat();
            if let Some(step) = self.blocking_step(&account_facets, 0) {
                return Err(unknown_error(step));
            }
        }
        Ok(prior)
    }

    /// Returns the step whose command may have removed a parent directory of the path.
    fn step_removing_parent(&self, target: &Target, path: &str) -> Option<&str> {
        let above = parent(path)?;
        let since = self.node(target, above).map_or(0, |node| node.seq);
        let facet = Facet::path(target, above);
        let later = self.unknown.iter().rev().take_while(|entry| entry.seq > since);
        let mut later = later.filter(|entry| entry.item.facet.overlaps(&facet) && !entry.item.facet.is_below(above));
        later.next().map(|entry| entry.item.step.as_str())
    }

    fn parent_state(&self, target: &Target, path: &str) -> ParentState {
        let mut missing = 0;
        let mut above = path;
        while let Some(next) = parent(above) {
            above = next;
            match self.node(target, above).map(|node| node.item) {
                Some(PlannedEntry::Absent) => missing += 1,
                Some(PlannedEntry::File { .. }) => return ParentState::NoDirectory(above.to_owned()),
                Some(PlannedEntry::Directory { .. } | PlannedEntry::Link { .. } | PlannedEntry::BelowLink) | None => {
                    break;
                }
            }
        }
        if missing == 0 { ParentState::Present } else { ParentState::Missing(missing) }
    }
}

/// The state of a path's parent directories after the planned changes.
enum ParentState {
    /// The parent exists, or only the backend can tell.
    Present,
    /// This many parents are missing.
    Missing(u32),
    /// This parent isn't a directory.
    NoDirectory(String),
}

/// Returns the attributes that a change wants.
fn attributes(want: &FileWant) -> Attributes {
    match want {
        FileWant::File { attributes, .. } | FileWant::Directory { attributes } => attributes.clone(),
        FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => {
            Attributes::default()
        }
    }
}

/// Returns the wanted content of a file, with tokens in place of secrets.
fn visible(want: &FileWant) -> Option<Vec<u8>> {
    match want {
        FileWant::File { content, .. } => crate::delta::visible(content),
        FileWant::Directory { .. }
        | FileWant::Link { .. }
        | FileWant::Absent
        | FileWant::AbsentIfEmpty
        | FileWant::Tree { .. } => None,
    }
}

/// Returns the SHA-256 of the wanted content, if a file is wanted.
pub(super) fn wanted_sha256(want: &FileWant, wanted: impl Fn(&Content) -> String) -> Option<String> {
    match want {
        FileWant::File { content, .. } => Some(wanted(content)),
        FileWant::Directory { .. }
        | FileWant::Link { .. }
        | FileWant::Absent
        | FileWant::AbsentIfEmpty
        | FileWant::Tree { .. } => None,
    }
}
