//! Reads the state that a file write would replace.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_model::call::{Attributes, CallError, Content, FilePrior, FileWant, FilesWrite};
use runbook_model::delta::sha256;
use runbook_traits::backend::CallContext;

use crate::files::{jail, stat};
use crate::machine::{Machine, batch};
use crate::protocol::file_answer::NO_MODES;
use crate::protocol::file_query::FileQuery;
use crate::protocol::path::CheckedPath;
use crate::protocol::secrets::materialise;

/// Builds the query for the prior state of a write.
pub(crate) fn prior_query(op: &FilesWrite, ctx: &CallContext) -> Result<FileQuery, CallError> {
    let path = CheckedPath::new(&op.path)?;
    let attributes = attributes(op);
    check(attributes)?;
    let wanted_sha256 = wanted_sha256_of(op, ctx)?;
    let compare = match &op.want {
        FileWant::Directory { .. } => "-",
        _ => wanted_sha256.as_deref().unwrap_or_default(),
    };
    Ok(FileQuery {
        // A plan also archives the directory, because it says whether a removal can be undone.
        what: if op.want == FileWant::Absent { "tree" } else { "prior" },
        path,
        jail: jail(ctx.jail.as_deref())?,
        wanted: compare.to_owned(),
        keep: FilePrior::KEEP,
        owner: attributes.owner.clone().unwrap_or_default(),
        group: attributes.group.clone().unwrap_or_default(),
        alone: false,
    })
}

fn attributes(op: &FilesWrite) -> &Attributes {
    const NONE: &Attributes = &Attributes { mode: None, owner: None, group: None };
    match &op.want {
        FileWant::File { attributes, .. } | FileWant::Directory { attributes } => attributes,
        FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => NONE,
    }
}

/// Returns the SHA-256 of the content that the write wants the file to have.
pub(super) fn wanted_sha256_of(op: &FilesWrite, ctx: &CallContext) -> Result<Option<String>, CallError> {
    Ok(match &op.want {
        FileWant::File { content: Content::CopyOf(source), .. } => Some(source.sha256.clone()),
        FileWant::File { content, .. } => materialise(content, &ctx.secrets)?.map(|bytes| sha256(&bytes)),
        FileWant::Directory { .. }
        | FileWant::Link { .. }
        | FileWant::Absent
        | FileWant::AbsentIfEmpty
        | FileWant::Tree { .. } => None,
    })
}

/// Reads the prior state of a write. That takes one round trip, or none if the answer came with the write that was just
/// made.
pub(crate) async fn prior(machine: &Arc<Machine>, op: &FilesWrite, ctx: &CallContext) -> Result<FilePrior, CallError> {
    let query = prior_query(op, ctx)?;
    let attributes = attributes(op);
    let wanted_sha256 = matches!(op.want, FileWant::File { .. }).then(|| query.wanted.clone());
    let cached = if ctx.read_only { machine.pipelining.cached_info(&query, ctx).await } else { None };
    let info = match cached {
        Some(info) => info,
        None => batch::query(machine, query, ctx).await?,
    };

    if info.stat.is_empty() {
        let wanted = [("user", &attributes.owner, &info.owner), ("group", &attributes.group, &info.group)];
        let unknown_accounts =
            wanted.into_iter().filter_map(|(sort, name, number)| unknown_account(sort, name.as_ref()?, number));
        let (unknown_accounts, missing_parents) = (unknown_accounts.collect(), info.missing_parents);
        return Ok(FilePrior { wanted_sha256, missing_parents, unknown_accounts, ..FilePrior::default() });
    }

    let is_fixed = info.stat.starts_with(NO_MODES);
    let (stat, uid, gid) = stat(&machine.label, &info.stat, Some(info.link_target))?;
    let (mut ids, mut unknown_accounts) = (BTreeMap::new(), Vec::new());
    let pairs = [
        ("user", &attributes.owner, info.owner, uid, &stat.owner),
        ("group", &attributes.group, info.group, gid, &stat.group),
    ];

    for (sort, wanted, number, is, name) in pairs {
        let Some(wanted) = wanted else { continue };
        // The id is stored in the form that the stat uses, so that a numeric id and its name compare equal.
        if *wanted == is || *wanted == *name || number == is {
            ids.insert(format!("{sort}:{wanted}"), name.clone());
        } else if number.is_empty() {
            unknown_accounts.extend(unknown_account(sort, wanted, &number));
        } else {
            ids.insert(format!("{sort}:{wanted}"), number);
        }
    }

    if is_fixed {
        ids.insert(FilePrior::FIXED.to_owned(), String::new());
    }
    Ok(FilePrior {
        stat: Some(stat),
        sha256: Some(info.sha256).filter(|hash| !hash.is_empty()),
        content: info.content.map(Into::into),
        wanted_sha256,
        ids,
        missing_parents: 0,
        unknown_accounts,
    })
}

/// Describes a user or group for a message, if the machine has no id for it.
fn unknown_account(sort: &str, wanted: &str, number: &str) -> Option<String> {
    number.is_empty().then(|| format!("{sort} `{wanted}`"))
}

/// Rejects owners, groups and modes that chown and chmod would misread.
fn check(attributes: &Attributes) -> Result<(), CallError> {
    for name in [&attributes.owner, &attributes.group].into_iter().flatten() {
        if name.is_empty() || name.starts_with('-') || name.contains([':', '/', '\n', '\0']) {
            return Err(CallError::Invalid(format!("{name:?} is no name of a user or group")));
        }
    }
    match attributes.mode {
        Some(mode) if mode > 0o7777 => Err(CallError::Invalid(format!("{mode:o} is no file mode"))),
        _ => Ok(()),
    }
}
