//! The planned state of files, directories and links.

use std::collections::BTreeMap;

use super::{At, Overlay, OverlayRead, unknown, unknown_error};
use crate::bytes::Bytes;
use crate::call::{
    Answer, Attributes, CallError, Content, Entry, FileKind, FilePrior, FileWant, FilesRead, FilesWrite, Response,
    SourceRef, Stat, Target,
};
use crate::facet::{ACCOUNTS, Facet, at_or_below, plain};

/// The state of a path after all planned changes.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    File {
        content: Kept,
        stat: Stat,
        sha256: Option<String>,
        doubt: Doubt,
    },
    /// A directory. If `fresh` is true, it is new and contains only what the overlay holds.
    Directory {
        stat: Stat,
        fresh: bool,
        doubt: Doubt,
    },
    Link {
        stat: Stat,
    },
    Absent,
    /// The path is below a planned link, whose destination hasn't been read.
    Beyond,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Kept {
    Bytes(Bytes),
    Source(SourceRef),
    /// The existing content stays, and only the attributes change.
    Real,
}

impl Kept {
    /// True if the content is fully known and has this hash. It isn't if it contains a secret.
    fn is_whole(&self, sha256: &str) -> bool {
        match self {
            Self::Bytes(bytes) => crate::delta::sha256(&bytes.0) == sha256,
            Self::Source(source) => source.sha256 == sha256,
            Self::Real => false,
        }
    }
}

/// The attributes of a planned entry that no change has specified. The `Stat` has guesses for them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Doubt {
    mode: bool,
    owner: bool,
    group: bool,
    /// A directory that is only inferred from a path below it may be a link to one.
    kind: bool,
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

fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty())
}

/// The state of a path's parent directories after the planned changes.
enum Above {
    /// The parent exists, or only the backend can tell.
    Fine,
    /// This many parents are missing.
    Missing(u32),
    /// This parent isn't a directory.
    NoDirectory(String),
}

impl Overlay {
    /// Returns the planned state of a path, either recorded directly or inferred from one of its parents.
    pub(super) fn node(&self, target: &Target, path: &str) -> Option<At<Node>> {
        if let Some(node) = self.files.get(&(target.clone(), path.to_owned())) {
            let what =
                if self.has_changed_by_another_name(target, path, node.at) { Node::Beyond } else { node.what.clone() };
            return Some(At { at: node.at, what });
        }
        let mut above = path;
        while let Some(next) = parent(above) {
            above = next;
            let Some(At { at, what }) = self.files.get(&(target.clone(), above.to_owned())) else { continue };
            let what = match what {
                Node::Absent | Node::Directory { fresh: true, .. } | Node::File { .. } => Node::Absent,
                Node::Link { .. } | Node::Beyond => Node::Beyond,
                Node::Directory { fresh: false, .. } => continue,
            };
            return Some(At { at: *at, what });
        }
        None
    }

    /// True if the path goes through a planned link, and a file that was planned after `since` may be the same one
    /// under another name.
    fn has_changed_by_another_name(&self, target: &Target, path: &str, since: u64) -> bool {
        let mut above = std::iter::successors(parent(path), |path| parent(path));
        above.any(|above| {
            let node = self.files.get(&(target.clone(), above.to_owned()));
            node.is_some_and(|node| matches!(node.what, Node::Link { .. }))
        }) && self.files.iter().any(|((other, _), node)| other == target && node.at > since)
    }

    /// True if the path goes through a planned link.
    pub(super) fn lies_beyond(&self, target: &Target, path: &str) -> bool {
        let path = plain(path);
        let above = parent(&path).and_then(|above| self.node(target, above));
        above.is_some_and(|above| matches!(above.what, Node::Link { .. } | Node::Beyond))
    }

    /// Returns the step whose command may have altered a path since `node` was planned. Changes below a directory don't
    /// count, because it stays a directory.
    pub(super) fn overtaken(&self, target: &Target, path: &str, node: Option<&At<Node>>) -> Option<&str> {
        let (since, is_directory) = match node {
            Some(At { at, what }) => (*at, matches!(what, Node::Directory { .. })),
            None => (0, false),
        };
        let facet = Facet::path(target, path);
        let later = self.unknown.iter().rev().take_while(|entry| entry.at > since);
        let mut later = later.filter(|entry| entry.what.facet.overlaps(&facet));
        let found = later.find(|entry| !(is_directory && entry.what.facet.is_below(path)));
        found.map(|entry| entry.what.step.as_str())
    }

    /// Returns the step whose command may have removed a parent directory of the path.
    fn may_lack_its_folder(&self, target: &Target, path: &str) -> Option<&str> {
        let above = parent(path)?;
        let since = self.node(target, above).map_or(0, |node| node.at);
        let facet = Facet::path(target, above);
        let later = self.unknown.iter().rev().take_while(|entry| entry.at > since);
        let mut later = later.filter(|entry| entry.what.facet.overlaps(&facet) && !entry.what.facet.is_below(above));
        later.next().map(|entry| entry.what.step.as_str())
    }

    fn above(&self, target: &Target, path: &str) -> Above {
        let mut missing = 0;
        let mut above = path;
        while let Some(next) = parent(above) {
            above = next;
            match self.node(target, above).map(|node| node.what) {
                Some(Node::Absent) => missing += 1,
                Some(Node::File { .. }) => return Above::NoDirectory(above.to_owned()),
                Some(Node::Directory { .. } | Node::Link { .. } | Node::Beyond) | None => break,
            }
        }
        if missing == 0 { Above::Fine } else { Above::Missing(missing) }
    }

    pub(super) fn file_prior(
        &self,
        target: &Target,
        op: &FilesWrite,
        wanted: impl Fn(&Content) -> String,
    ) -> Option<Result<FilePrior, CallError>> {
        let path = plain(&op.path);
        let node = self.node(target, &path);
        if let Some(step) = self.overtaken(target, &path, node.as_ref()) {
            return Some(Err(unknown_error(step)));
        }
        let wanted_sha256 = wanted_sha256(&op.want, wanted);
        let same = |sha256: &Option<String>| sha256.is_some() && *sha256 == wanted_sha256;
        let prior = FilePrior { wanted_sha256: wanted_sha256.clone(), ..FilePrior::default() };
        let (stat, is_in_doubt) = match node?.what {
            Node::Absent => {
                // A planned removal doesn't tell whether the parent directory still exists.
                let needs_folder = matches!(op.want, FileWant::File { .. } | FileWant::Link { .. });
                let lacks_folder = self.may_lack_its_folder(target, &path).filter(|_| needs_folder);
                return Some(match (self.above(target, &path), lacks_folder) {
                    (Above::Fine, Some(step)) => Err(unknown_error(step)),
                    (Above::Fine, None) => Ok(prior),
                    (Above::Missing(missing_parents), _) => Ok(FilePrior { missing_parents, ..prior }),
                    (Above::NoDirectory(above), _) => {
                        Err(CallError::Conflict(format!("{path} on {target}: {above} is no directory")))
                    }
                });
            }
            Node::Beyond => return Some(Err(unknown_error(self.step_of(target)))),
            Node::Link { stat } => return Some(Ok(FilePrior { stat: Some(stat), ..prior })),
            Node::File { content, stat, sha256, doubt } => {
                let content = match content {
                    Kept::Bytes(bytes) => Some(bytes),
                    Kept::Source(_) | Kept::Real => None,
                };
                // A plugin that edits the file writes secrets back as tokens, so equal visible content means an equal
                // file.
                let is_written_back =
                    content.as_ref().is_some_and(|bytes| visible(&op.want).as_ref() == Some(&bytes.0));
                let sha256 = if is_written_back { wanted_sha256.clone() } else { sha256 };
                let (stat, is_in_doubt) = doubt.applied(stat, &attributes(&op.want));
                let is_in_doubt = is_in_doubt && same(&sha256);
                let prior = FilePrior { stat: Some(stat), sha256, content, ..prior };
                return Some(if is_in_doubt { Err(unknown_error(self.step_of(target))) } else { Ok(prior) });
            }
            Node::Directory { doubt, .. }
                if doubt.kind && matches!(op.want, FileWant::File { .. } | FileWant::Link { .. }) =>
            {
                return Some(Err(unknown_error(self.step_of(target))));
            }
            Node::Directory { stat, doubt, .. } => doubt.applied(stat, &attributes(&op.want)),
        };
        let is_in_doubt = is_in_doubt && matches!(op.want, FileWant::Directory { .. });
        Some(match is_in_doubt {
            true => Err(unknown_error(self.step_of(target))),
            false => Ok(FilePrior { stat: Some(stat), ..prior }),
        })
    }

    /// Adjusts the prior of a path from the backend for planned parent directories, users and groups.
    pub(super) fn file_beside(
        &self,
        target: &Target,
        op: &FilesWrite,
        mut prior: FilePrior,
    ) -> Result<FilePrior, CallError> {
        let path = plain(&op.path);
        if let Some(above) = parent(&path).filter(|_| prior.missing_parents > 0) {
            let node = self.node(target, above);
            let makes_them = matches!(op.want, FileWant::Directory { .. } | FileWant::Tree { .. });
            match (self.overtaken(target, above, node.as_ref()), node) {
                (Some(step), _) if !makes_them => return Err(unknown_error(step)),
                (_, Some(At { what: Node::Directory { .. }, .. })) => prior.missing_parents = 0,
                _ => {}
            }
        }
        if !prior.strangers.is_empty() {
            // Installing a package can create users.
            let parts = ["package", "user", "group"].map(|part| Facet::part(target, part));
            let who = [ACCOUNTS.map(|path| Facet::path(target, path)), parts].concat();
            if let Some(step) = self.disturbed(&who, 0) {
                return Err(unknown_error(step));
            }
        }
        Ok(prior)
    }

    /// Records a planned change of a path. If `is_known` is false, the prior only has the wanted digest, not the path's
    /// state.
    pub(super) fn record_file(&mut self, target: &Target, op: &FilesWrite, prior: &FilePrior, is_known: bool) {
        let path = plain(&op.path);
        if !is_known && !matches!(op.want, FileWant::Absent | FileWant::AbsentIfEmpty) {
            self.keep_above(target, &path);
        }
        let own = self.files.get(&(target.clone(), path.clone())).map(|node| node.what.clone());
        let what = match &op.want {
            FileWant::File { content, attributes, .. } => {
                let old = prior.stat.as_ref().filter(|stat| stat.kind == FileKind::File);
                let same = prior.sha256.is_some() && prior.sha256 == prior.wanted_sha256;
                let is_itself = |source: &SourceRef| source.target == *target && plain(&source.path) == path;
                let (kept, size) = match content {
                    Content::CopyOf(source) if same || is_itself(source) => match &own {
                        Some(Node::File { content, .. }) => (content.clone(), source.size),
                        _ => (Kept::Real, source.size),
                    },
                    Content::CopyOf(source) => (Kept::Source(source.clone()), source.size),
                    Content::Bytes(_) | Content::Text(_) => {
                        let bytes = crate::delta::visible(content).unwrap_or_default();
                        let size = bytes.len() as u64;
                        (Kept::Bytes(Bytes(bytes)), size)
                    }
                };
                let before = match own {
                    Some(Node::File { doubt, .. }) => doubt,
                    _ => Doubt::default(),
                };
                let doubt = Doubt::after(attributes, old.map(|_| before), is_known);
                let stat = stat(FileKind::File, size, 0o644, attributes, old);
                Node::File { content: kept, stat, sha256: prior.wanted_sha256.clone(), doubt }
            }
            FileWant::Directory { attributes } => {
                let old = prior.stat.as_ref().filter(|stat| stat.kind == FileKind::Directory);
                let (before, was_fresh) = match own {
                    Some(Node::Directory { doubt, fresh, .. }) => (doubt, fresh),
                    _ => (Doubt::default(), false),
                };
                let doubt = Doubt::after(attributes, old.map(|_| before), is_known);
                self.make_parents(target, &path, prior.missing_parents);
                let stat = stat(FileKind::Directory, 0, 0o755, attributes, old);
                Node::Directory { stat, fresh: was_fresh || (is_known && old.is_none()), doubt }
            }
            FileWant::Tree { .. } => {
                let none = Attributes::default();
                let (stat, doubt) =
                    (stat(FileKind::Directory, 0, 0o755, &none, None), Doubt::after(&none, None, false));
                Node::Directory { stat, fresh: false, doubt }
            }
            FileWant::Link { target: link } => {
                let mut stat = stat(FileKind::Link, 0, 0o777, &Attributes::default(), None);
                stat.link_target = Some(link.clone());
                Node::Link { stat }
            }
            FileWant::Absent | FileWant::AbsentIfEmpty => Node::Absent,
        };
        if !matches!(what, Node::Directory { .. }) {
            self.files.retain(|(other, p), _| other != target || p == &path || !at_or_below(p, &path));
        }
        let at = self.next();
        self.files.insert((target.clone(), path), At { at, what });
    }

    /// Marks the parents of a path as directories, whatever was planned for them before, because the path now exists.
    fn keep_above(&mut self, target: &Target, path: &str) {
        let above: Vec<String> = std::iter::successors(parent(path), |path| parent(path)).map(str::to_owned).collect();
        for above in above {
            let node = self.node(target, &above);
            let is_overtaken = self.overtaken(target, &above, node.as_ref()).is_some();
            match node.map(|node| node.what) {
                Some(Node::Link { .. } | Node::Beyond) => return,
                Some(Node::Directory { .. }) | None if !is_overtaken => continue,
                _ => {}
            }
            let none = Attributes::default();
            let stat = stat(FileKind::Directory, 0, 0o755, &none, None);
            let doubt = Doubt { kind: true, ..Doubt::after(&none, None, false) };
            let what = Node::Directory { stat, fresh: false, doubt };
            let at = self.next();
            self.files.insert((target.clone(), above), At { at, what });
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
            let what = Node::Directory { stat, fresh: true, doubt: Doubt::after(&none, None, true) };
            let at = self.next();
            self.files.insert((target.clone(), above.to_owned()), At { at, what });
        }
    }

    pub(super) fn file_look(&self, target: &Target, read: &FilesRead) -> OverlayRead {
        let path = plain(read.path());
        let node = self.node(target, &path);
        let is_listed = matches!(read, FilesRead::List { .. });
        let facet = [Facet::path(target, &path)];
        let since = node.as_ref().map_or(0, |node| node.at);
        let altered = match is_listed {
            true => self.altered(&facet, since),
            false => self.overtaken(target, &path, node.as_ref()),
        };
        if let Some(step) = altered {
            return unknown(step);
        }
        let Some(At { what: node, .. }) = node else {
            let any_below = self.files.keys().any(|(t, p)| t == target && *p != path && at_or_below(p, &path));
            return match read {
                FilesRead::List { .. } | FilesRead::Stat { .. } if any_below => OverlayRead::Merge,
                _ => OverlayRead::Through,
            };
        };
        let missing = || OverlayRead::Answer(Err(CallError::NotFound(path.clone())));
        match (read, node) {
            (_, Node::Beyond) => unknown(self.step_of(target)),
            (FilesRead::Stat { .. }, Node::Absent) => OverlayRead::Answer(Ok(Answer::Stat(None))),
            (FilesRead::Stat { .. }, Node::File { stat, .. } | Node::Directory { stat, .. } | Node::Link { stat }) => {
                OverlayRead::Answer(Ok(Answer::Stat(Some(stat))))
            }
            (FilesRead::List { .. }, Node::Directory { fresh: true, .. }) => {
                OverlayRead::Answer(Ok(self.merge_entries(target, &path, Vec::new())))
            }
            (FilesRead::List { .. }, Node::Directory { fresh: false, .. }) => OverlayRead::Merge,
            (FilesRead::Read { limit, .. }, Node::File { content: Kept::Bytes(bytes), .. }) => {
                if bytes.0.len() as u64 > *limit {
                    OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is larger than {limit} bytes"))))
                } else {
                    OverlayRead::Answer(Ok(Answer::Bytes(bytes)))
                }
            }
            (FilesRead::Sha256 { .. }, Node::File { sha256: Some(sha256), .. }) => {
                OverlayRead::Answer(Ok(Answer::Text(sha256)))
            }
            (FilesRead::Read { .. } | FilesRead::Source { .. }, Node::File { content: Kept::Real, .. }) => {
                OverlayRead::Through
            }
            (FilesRead::Source { .. }, Node::File { content, stat, sha256: Some(sha256), .. })
                if content.is_whole(&sha256) =>
            {
                let source = SourceRef { target: target.clone(), path: path.clone(), size: stat.size, sha256 };
                OverlayRead::Answer(Ok(Answer::Source(source)))
            }
            (
                FilesRead::Read { .. } | FilesRead::Source { .. } | FilesRead::Sha256 { .. },
                Node::File { .. } | Node::Link { .. },
            )
            | (FilesRead::List { .. }, Node::Link { .. }) => unknown(self.step_of(target)),
            (_, Node::Absent) => missing(),
            (FilesRead::List { .. }, Node::File { .. }) => {
                OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is not a directory"))))
            }
            (FilesRead::Read { .. } | FilesRead::Sha256 { .. } | FilesRead::Source { .. }, Node::Directory { .. }) => {
                OverlayRead::Answer(Err(CallError::Invalid(format!("{path} is not a regular file"))))
            }
        }
    }

    pub(super) fn merge_files(&self, target: &Target, read: &FilesRead, response: Response) -> Response {
        let path = plain(read.path());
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
            match &node.what {
                Node::File { stat, .. } | Node::Directory { stat, .. } | Node::Link { stat } => {
                    merged.insert(name.to_owned(), stat.clone());
                }
                Node::Absent | Node::Beyond => {
                    merged.remove(name);
                }
            }
        }
        Answer::Entries(merged.into_iter().map(|(name, stat)| Entry { name, stat }).collect())
    }
}

impl Doubt {
    /// Returns the guessed attributes after a change. `before` belongs to the existing entry, which keeps the
    /// attributes that the change doesn't name; it is `None` for a new entry.
    fn after(said: &Attributes, before: Option<Self>, is_known: bool) -> Self {
        let unsaid =
            Self { mode: said.mode.is_none(), owner: said.owner.is_none(), group: said.group.is_none(), kind: false };
        match before {
            Some(before) => Self {
                mode: unsaid.mode && before.mode,
                owner: unsaid.owner && before.owner,
                group: unsaid.group && before.group,
                kind: false,
            },
            // A new file has the default mode, but its owner depends on who creates it.
            None => Self { mode: unsaid.mode && !is_known, ..unsaid },
        }
    }

    /// Replaces the guessed attributes in `stat` with the wanted ones. Also returns true if a wanted attribute can't be
    /// compared with certainty.
    fn applied(self, mut stat: Stat, wanted: &Attributes) -> (Stat, bool) {
        let mut is_in_doubt = false;
        if let Some(mode) = wanted.mode.filter(|_| self.mode) {
            stat.mode = mode;
            is_in_doubt = true;
        }
        let names = [(&wanted.owner, self.owner, &mut stat.owner), (&wanted.group, self.group, &mut stat.group)];
        for (wanted, doubt, is) in names {
            let Some(wanted) = wanted else { continue };
            // A numeric id may be the same account as a name.
            let is_number = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit());
            if doubt || (wanted != is && is_number(wanted) != is_number(is)) {
                wanted.clone_into(is);
                is_in_doubt = true;
            }
        }
        (stat, is_in_doubt)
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

/// Builds the metadata of a planned entry. Attributes that the change doesn't name come from `old`, the existing entry.
fn stat(kind: FileKind, size: u64, mode: u32, attributes: &Attributes, old: Option<&Stat>) -> Stat {
    let root = || "root".to_owned();
    Stat {
        kind,
        size,
        mode: attributes.mode.or(old.map(|old| old.mode)).unwrap_or(mode),
        owner: attributes.owner.clone().or_else(|| old.map(|old| old.owner.clone())).unwrap_or_else(root),
        group: attributes.group.clone().or_else(|| old.map(|old| old.group.clone())).unwrap_or_else(root),
        link_target: None,
    }
}
