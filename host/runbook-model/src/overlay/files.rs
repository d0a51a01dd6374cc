//! The planned state of files, directories and links.

use super::attributes::{GuessedAttributes, stat};
use super::{Overlay, Sequenced};
use crate::bytes::Bytes;
use crate::call::{Attributes, Content, FileKind, FilePrior, FileWant, FilesWrite, SourceRef, Stat, Target};
use crate::facet::{Facet, at_or_below, normalize_path};

/// The state of a path after all planned changes.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PlannedEntry {
    File {
        content: PlannedContent,
        stat: Stat,
        sha256: Option<String>,
        guessed: GuessedAttributes,
    },
    /// A directory. If `fresh` is true, it is new and contains only what the overlay holds.
    Directory {
        stat: Stat,
        fresh: bool,
        guessed: GuessedAttributes,
    },
    Link {
        stat: Stat,
    },
    Absent,
    /// The path is below a planned link, whose destination hasn't been read.
    BelowLink,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum PlannedContent {
    Bytes(Bytes),
    Source(SourceRef),
    /// The existing content stays, and only the attributes change.
    Existing,
}

impl PlannedContent {
    /// True if the content is fully known and has this hash. It isn't if it contains a secret.
    pub(super) fn is_whole(&self, sha256: &str) -> bool {
        match self {
            Self::Bytes(bytes) => crate::delta::sha256(&bytes.0) == sha256,
            Self::Source(source) => source.sha256 == sha256,
            Self::Existing => false,
        }
    }
}

pub(super) fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty())
}

impl Overlay {
    /// Returns the planned state of a path, either recorded directly or inferred from one of its parents.
    pub(super) fn node(&self, target: &Target, path: &str) -> Option<Sequenced<PlannedEntry>> {
        if let Some(node) = self.files.get(&(target.clone(), path.to_owned())) {
            let item = if self.has_changed_by_another_name(target, path, node.seq) {
                PlannedEntry::BelowLink
            } else {
                node.item.clone()
            };
            return Some(Sequenced { seq: node.seq, item });
        }

        let mut above = path;
        while let Some(next) = parent(above) {
            above = next;
            let Some(Sequenced { seq, item }) = self.files.get(&(target.clone(), above.to_owned())) else { continue };
            let item = match item {
                PlannedEntry::Absent | PlannedEntry::Directory { fresh: true, .. } | PlannedEntry::File { .. } => {
                    PlannedEntry::Absent
                }
                PlannedEntry::Link { .. } | PlannedEntry::BelowLink => PlannedEntry::BelowLink,
                PlannedEntry::Directory { fresh: false, .. } => continue,
            };
            return Some(Sequenced { seq: *seq, item });
        }
        None
    }

    /// True if the path goes through a planned link, and a file that was planned after `since` may be the same one
    /// under another name.
    fn has_changed_by_another_name(&self, target: &Target, path: &str, since: u64) -> bool {
        let mut above = std::iter::successors(parent(path), |path| parent(path));
        above.any(|above| {
            let node = self.files.get(&(target.clone(), above.to_owned()));
            node.is_some_and(|node| matches!(node.item, PlannedEntry::Link { .. }))
        }) && self.files.iter().any(|((other, _), node)| other == target && node.seq > since)
    }

    /// True if the path goes through a planned link.
    pub(super) fn is_below_link(&self, target: &Target, path: &str) -> bool {
        let path = normalize_path(path);
        let above = parent(&path).and_then(|above| self.node(target, above));
        above.is_some_and(|above| matches!(above.item, PlannedEntry::Link { .. } | PlannedEntry::BelowLink))
    }

    /// Returns the step whose command may have altered a path since `node` was planned. Changes below a directory don't
    /// count, because it stays a directory.
    pub(super) fn overriding_step(
        &self,
        target: &Target,
        path: &str,
        node: Option<&Sequenced<PlannedEntry>>,
    ) -> Option<&str> {
        let (since, is_directory) = match node {
            Some(Sequenced { seq, item }) => (*seq, matches!(item, PlannedEntry::Directory { .. })),
            None => (0, false),
        };
        let facet = Facet::path(target, path);
        let later = self.unknown.iter().rev().take_while(|entry| entry.seq > since);
        let mut later = later.filter(|entry| entry.item.facet.overlaps(&facet));
        let found = later.find(|entry| !(is_directory && entry.item.facet.is_below(path)));
        found.map(|entry| entry.item.step.as_str())
    }

    /// Records a planned change of a path. If `is_known` is false, the prior only has the wanted digest, not the path's
    /// state.
    pub(super) fn record_file(&mut self, target: &Target, op: &FilesWrite, prior: &FilePrior, is_known: bool) {
        let path = normalize_path(&op.path);
        if !is_known && !matches!(op.want, FileWant::Absent | FileWant::AbsentIfEmpty) {
            self.ensure_parents(target, &path);
        }

        let own = self.files.get(&(target.clone(), path.clone())).map(|node| node.item.clone());
        let item = match &op.want {
            FileWant::File { content, attributes, .. } => {
                let old = prior.stat.as_ref().filter(|stat| stat.kind == FileKind::File);
                let same = prior.sha256.is_some() && prior.sha256 == prior.wanted_sha256;
                let is_itself = |source: &SourceRef| source.target == *target && normalize_path(&source.path) == path;
                let (kept, size) = match content {
                    Content::CopyOf(source) if same || is_itself(source) => match &own {
                        Some(PlannedEntry::File { content, .. }) => (content.clone(), source.size),
                        _ => (PlannedContent::Existing, source.size),
                    },
                    Content::CopyOf(source) => (PlannedContent::Source(source.clone()), source.size),
                    Content::Bytes(_) | Content::Text(_) => {
                        let bytes = crate::delta::visible(content).unwrap_or_default();
                        let size = bytes.len() as u64;
                        (PlannedContent::Bytes(Bytes(bytes)), size)
                    }
                };
                let before = match own {
                    Some(PlannedEntry::File { guessed, .. }) => guessed,
                    _ => GuessedAttributes::default(),
                };
                let guessed = GuessedAttributes::after(attributes, old.map(|_| before), is_known);
                let stat = stat(FileKind::File, size, 0o644, attributes, old);
                PlannedEntry::File { content: kept, stat, sha256: prior.wanted_sha256.clone(), guessed }
            }
            FileWant::Directory { attributes } => {
                let old = prior.stat.as_ref().filter(|stat| stat.kind == FileKind::Directory);
                let (before, was_fresh) = match own {
                    Some(PlannedEntry::Directory { guessed, fresh, .. }) => (guessed, fresh),
                    _ => (GuessedAttributes::default(), false),
                };
                let guessed = GuessedAttributes::after(attributes, old.map(|_| before), is_known);
                self.make_parents(target, &path, prior.missing_parents);
                let stat = stat(FileKind::Directory, 0, 0o755, attributes, old);
                PlannedEntry::Directory { stat, fresh: was_fresh || (is_known && old.is_none()), guessed }
            }
            FileWant::Tree { .. } => {
                let none = Attributes::default();
                let (stat, guessed) =
                    (stat(FileKind::Directory, 0, 0o755, &none, None), GuessedAttributes::after(&none, None, false));
                PlannedEntry::Directory { stat, fresh: false, guessed }
            }
            FileWant::Link { target: link } => {
                let mut stat = stat(FileKind::Link, 0, 0o777, &Attributes::default(), None);
                stat.link_target = Some(link.clone());
                PlannedEntry::Link { stat }
            }
            FileWant::Absent | FileWant::AbsentIfEmpty => PlannedEntry::Absent,
        };

        if !matches!(item, PlannedEntry::Directory { .. }) {
            self.files.retain(|(other, p), _| other != target || p == &path || !at_or_below(p, &path));
        }
        let seq = self.next_seq();
        self.files.insert((target.clone(), path), Sequenced { seq, item });
    }

    /// Marks the parents of a path as directories, whatever was planned for them before, because the path now exists.
    fn ensure_parents(&mut self, target: &Target, path: &str) {
        let above: Vec<String> = std::iter::successors(parent(path), |path| parent(path)).map(str::to_owned).collect();
        for above in above {
            let node = self.node(target, &above);
            let is_overridden = self.overriding_step(target, &above, node.as_ref()).is_some();
            match node.map(|node| node.item) {
                Some(PlannedEntry::Link { .. } | PlannedEntry::BelowLink) => return,
                Some(PlannedEntry::Directory { .. }) | None if !is_overridden => continue,
                _ => {}
            }
            let none = Attributes::default();
            let stat = stat(FileKind::Directory, 0, 0o755, &none, None);
            let guessed = GuessedAttributes { kind: true, ..GuessedAttributes::after(&none, None, false) };
            let item = PlannedEntry::Directory { stat, fresh: false, guessed };
            let seq = self.next_seq();
            self.files.insert((target.clone(), above), Sequenced { seq, item });
        }
    }

    /// Records the missing parents that are created together with a directory.
    fn make_parents(&mut self, target: &Target, path: &str, missing: u32) {
        let mut above = path;
        for _ in 0..missing {
            let Some(next) = parent(above) else { break };
            above = next;
            let none = Attributes::default();
            let stat = stat(FileKind::Directory, 0, 0o755, &none, None);
            let item =
                PlannedEntry::Directory { stat, fresh: true, guessed: GuessedAttributes::after(&none, None, true) };
            let seq = self.next_seq();
            self.files.insert((target.clone(), above.to_owned()), Sequenced { seq, item });
        }
    }
}
