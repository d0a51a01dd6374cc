//! Queries for the state of paths. Concurrent queries are sent together, and start no more processes than a single one.

use runbook_model::call::CallError;
use runbook_model::delta::sha256;

use crate::protocol::file_answer::{FILE_FUNCTIONS, FileAnswer, NO_MODES, garbled};
use crate::protocol::frame::Frame;
use crate::protocol::item::{JobItem, Library};
use crate::protocol::output::MachineLabel;
use crate::protocol::path::CheckedPath;

/// Defines the shell function `ask`, which reports the state of paths.
///
/// Each query has nine arguments: its kind, the path, its parent, its name, the granted path, the wanted SHA-256 (`-`
/// if no hash is needed), the most bytes of content to return if the hash differs, the wanted owner, and the wanted
/// group. The kinds are `stat`, `sha256` (which follows a link and requires a regular file), `prior`, and `tree` (which
/// also archives a directory).
///
/// Each answer has these fields: `K`, the stat line, the link target, the SHA-256, the ids of the wanted owner and
/// group, the number of missing parent directories, the size of the content, and the content.
const QUERY_FUNCTIONS: Library = include_str!("../sh/files-query.sh");

/// A query for the state of one path.
#[derive(Clone, PartialEq)]
pub(crate) struct FileQuery {
    /// The kind of query: `stat`, `sha256`, `prior` or `tree`.
    pub(crate) what: &'static str,
    pub(crate) path: CheckedPath,
    /// The granted path.
    pub(crate) jail: String,
    /// The wanted SHA-256, or `-` if no hash is needed.
    pub(crate) wanted: String,
    /// The most bytes of content to return if the file's hash isn't the wanted one.
    pub(crate) keep: u64,
    pub(crate) owner: String,
    pub(crate) group: String,
    /// True if the query must be sent on its own, because its answer couldn't be separated from the others in a batch.
    pub(crate) alone: bool,
}

impl FileQuery {
    pub(crate) fn path(&self) -> &str {
        &self.path.whole
    }

    /// Creates the query for the metadata of a file whose content is read at the same time. A file of more than 8 MiB
    /// isn't hashed for it.
    pub(crate) fn for_metadata(path: &CheckedPath, jail: &str) -> Self {
        let (jail, text) = (jail.to_owned(), String::new);
        Self {
            what: "prior",
            path: path.clone(),
            jail,
            wanted: "small".to_owned(),
            keep: 0,
            owner: text(),
            group: text(),
            alone: false,
        }
    }

    /// True if this query can stand in for the query of a write: it is for the same path, and the write names no owner
    /// or group.
    pub(crate) fn can_answer(&self, change: &Self) -> bool {
        self.is_at(&change.path, &change.jail)
            && self.what == change.what
            && change.owner.is_empty()
            && change.group.is_empty()
    }

    pub(crate) fn is_at(&self, path: &CheckedPath, jail: &str) -> bool {
        self.path == *path && self.jail == jail
    }
}

/// The state of a path, as the answer to a [`FileQuery`].
pub(crate) struct FileInfo {
    /// The stat line. Empty if the path doesn't exist.
    pub(crate) stat: String,
    pub(crate) link_target: String,
    pub(crate) sha256: String,
    /// The id of the wanted owner. Empty if the file already has that owner, or if the user doesn't exist.
    pub(crate) owner: String,
    /// The id of the wanted group, by the same rules as `owner`.
    pub(crate) group: String,
    /// The number of missing parent directories, if the path doesn't exist.
    pub(crate) missing_parents: u32,
    pub(crate) content: Option<Vec<u8>>,
}

impl FileInfo {
    /// Adds content that was read separately, if the query asks for it. `None` if the content doesn't match the file's
    /// hash.
    pub(crate) fn with_content(self, content: Vec<u8>, query: &FileQuery) -> Option<Self> {
        let is_it = self.stat.trim_start_matches(NO_MODES).starts_with('8') && self.sha256 == sha256(&content);
        let wants = self.sha256 != query.wanted && content.len() as u64 <= query.keep;
        is_it.then_some(Self { content: wants.then_some(content), ..self })
    }

    /// True if the path is a regular file with the content that the query wanted.
    pub(crate) fn is_wanted_file(&self, query: &FileQuery) -> bool {
        self.stat.trim_start_matches(NO_MODES).starts_with('8') && self.sha256 == query.wanted
    }
}

/// Combines queries into one item for a helper shell.
pub(crate) fn item<'a>(query: impl Iterator<Item = &'a FileQuery>) -> JobItem {
    let arguments = query.flat_map(arguments).collect();
    JobItem::script("looking at files", "ask \"$@\"", arguments)
        .with_libraries(&[FILE_FUNCTIONS, QUERY_FUNCTIONS])
        .or_worker_operation("ask")
}

/// Reads the answers to a batch of queries.
pub(crate) struct QueryAnswers(FileAnswer);

impl QueryAnswers {
    pub(crate) fn of(label: &MachineLabel, frame: Frame) -> Result<Self, CallError> {
        label.script_output("looking at files", frame).map(Self::from_bytes)
    }

    pub(crate) fn from_bytes(output: Vec<u8>) -> Self {
        Self(FileAnswer { rest: output, at: 0 })
    }

    /// Reads the next answer. The outer error means that this answer and all later ones are unreadable.
    pub(crate) fn next(
        &mut self,
        label: &MachineLabel,
        query: &FileQuery,
    ) -> Result<Result<FileInfo, CallError>, CallError> {
        let answer = &mut self.0;
        if let Err(error) = answer.kind(label, &query.path.whole)? {
            return Ok(Err(error));
        }
        let mut next = || answer.text(label);
        let (stat, link_target, sha256) = (next()?, next()?, next()?);
        let (owner, group, missing, size) = (next()?, next()?, next()?, next()?);
        let missing_parents = missing.parse().map_err(|_| garbled(label))?;
        let content = match size.as_str() {
            "" => None,
            size => {
                let size = size.parse().map_err(|_| garbled(label))?;
                let changing = |_| {
                    let (path, name) = (&query.path.whole, &label.name);
                    CallError::Conflict(format!("{path} on {name} keeps changing while it is read"))
                };
                Some(answer.bytes(label, size).map_err(changing)?)
            }
        };
        Ok(Ok(FileInfo { stat, link_target, sha256, owner, group, missing_parents, content }))
    }
}

fn arguments(query: &FileQuery) -> [Vec<u8>; 9] {
    let CheckedPath { whole, parent, name } = &query.path;
    let keep = query.keep.to_string();
    [query.what, whole, parent, name, &query.jail, &query.wanted, &keep, &query.owner, &query.group]
        .map(|argument| argument.as_bytes().to_vec())
}
