//! Answers reads of files from the planned state.

use std::collections::BTreeMap;

use super::attributes::stat;
use super::files::{PlannedContent, PlannedEntry};
use super::{Overlay, OverlayRead, Sequenced, unknown};
use crate::call::{Answer, Attributes, CallError, Entry, FileKind, FilesRead, Response, SourceRef, Stat, Target};
use crate::facet::{Facet, at_or_below, normalize_path};

impl Overlay {
    /// Answers a read of a file or directory, as far as planned changes decide it.
    pub(super) fn read_file(&self, target: &Target, read: &FilesRead) -> OverlayRead {
        let path = normalize_path(read.path());
        let node = self.node(target, &path);
        let is_listed = matches!(read, FilesRead::List { .. });
        let facet = [Facet::path(target, &path)];
        let since = node.as_ref().map_or(0, |node| node.seq);
        let altered = match is_listed {
            true => self.altering_step(&facet, since),
            false => self.overriding_step(target, &path, node.as_ref()),
        };
        if let Some(step) = altered {
            return unknown(step);
        }

        let Some(Sequenced { item: node, .. }) = node else {
            let any_below = self.files.keys().any(|(t, p)| t == target && *p != path && at_or_below(p, &path));
            return match read {
                FilesRead::List { .. } | FilesRead::Stat { .. } if any_below => OverlayRead::Merge,
                _ => OverlayRead::Through,
            };
        };

        let missing = || OverlayRead::Answer(Err(CallError::NotFound(path.clone())));
        match (read, node) {
            (_, PlannedEntry::BelowLink) => unknown(self.pending_step(target)),
            (FilesRead::Stat { .. }, PlannedEntry::Absent) => OverlayRead::Answer(Ok(Answer::Stat(None))),
            (
                FilesRead::Stat { .. },
                PlannedEntry::File { stat, .. } | PlannedEntry::Directory { stat, .. } | PlannedEntry::Link { stat },
            ) => OverlayRead::Answer(Ok(Answer::Stat(Some(stat)))),
            (FilesRead::List { .. }, PlannedEntry::Directory { fresh: true, .. }) => {
                OverlayRead::Answer(Ok(self.merge_entries(target, &path, Vec::new())))
            }
            (FilesRead::List { .. }, PlannedEntry::Directory { fresh: false, .. }) => OverlayRead::Merge,
            (FilesRead::Read { limit, .. }, PlannedEntry::File { content: PlannedContent::Bytes(bytes), .. }) => {
                if bytes.0.len() as u64 > *limit {
                    OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is larger than {limit} bytes"))))
                } else {
                    OverlayRead::Answer(Ok(Answer::Bytes(bytes)))
                }
            }
            (FilesRead::Sha256 { .. }, PlannedEntry::File { sha256: Some(sha256), .. }) => {
                OverlayRead::Answer(Ok(Answer::Text(sha256)))
            }
            (
                FilesRead::Read { .. } | FilesRead::Source { .. },
                PlannedEntry::File { content: PlannedContent::Existing, .. },
            ) => OverlayRead::Through,
            (FilesRead::Source { .. }, PlannedEntry::File { content, stat, sha256: Some(sha256), .. })
                if content.is_whole(&sha256) =>
            {
                let source = SourceRef { target: target.clone(), path: path.clone(), size: stat.size, sha256 };
                OverlayRead::Answer(Ok(Answer::Source(source)))
            }
            (
                FilesRead::Read { .. } | FilesRead::Source { .. } | FilesRead::Sha256 { .. },
                PlannedEntry::File { .. } | PlannedEntry::Link { .. },
            )
            | (FilesRead::List { .. }, PlannedEntry::Link { .. }) => unknown(self.pending_step(target)),
            (_, PlannedEntry::Absent) => missing(),
            (FilesRead::List { .. }, PlannedEntry::File { .. }) => {
                OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is not a directory"))))
            }
            (
                FilesRead::Read { .. } | FilesRead::Sha256 { .. } | FilesRead::Source { .. },
                PlannedEntry::Directory { .. },
            ) => OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is not a regular file")))),
        }
    }

    pub(super) fn merge_files(&self, target: &Target, read: &FilesRead, response: Response) -> Response {
        let path = normalize_path(read.path());
        match (read, response) {
            (FilesRead::List { .. }, Ok(Answer::Entries(entries))) => Ok(self.merge_entries(target, &path, entries)),
            // The directory isn't on the machine, but an entry below it is planned, which creates its parents too.
            (FilesRead::List { .. }, Err(CallError::NotFound(_))) => Ok(self.merge_entries(target, &path, Vec::new())),
            (FilesRead::Stat { .. }, Ok(Answer::Stat(None))) => {
                Ok(Answer::Stat(Some(stat(FileKind::Directory, 0, 0o755, &Attributes::default(), None))))
            }
            (_, response) => response,
        }
    }

    fn merge_entries(&self, target: &Target, path: &str, entries: Vec<Entry>) -> Answer {
        let mut merged: BTreeMap<String, Stat> = entries.into_iter().map(|entry| (entry.name, entry.stat)).collect();
        let prefix = format!("{}/", path.trim_end_matches('/'));
        for ((t, p), node) in &self.files {
            let Some(name) = p.strip_prefix(&prefix).filter(|name| t == target && !name.contains('/')) else {
                continue;
            };
            match &node.item {
                PlannedEntry::File { stat, .. }
                | PlannedEntry::Directory { stat, .. }
                | PlannedEntry::Link { stat } => {
                    merged.insert(name.to_owned(), stat.clone());
                }
                PlannedEntry::Absent | PlannedEntry::BelowLink => {
                    merged.remove(name);
                }
            }
        }
        Answer::Entries(merged.into_iter().map(|(name, stat)| Entry { name, stat }).collect())
    }
}
