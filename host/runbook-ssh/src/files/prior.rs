//! What a change of files would meet.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_model::call::{Attributes, CallError, Content, FilePrior, FileWant, FilesWrite};
use runbook_model::delta::sha256;
use runbook_traits::backend::CallContext;

use super::ask::Asked;
use super::{Path, jail, stat};
use crate::command::materialise;
use crate::looks;
use crate::machine::Machine;

/// What is asked of a machine before a change.
pub(crate) fn question(op: &FilesWrite, ctx: &CallContext) -> Result<Asked, CallError> {
    let path = Path::new(&op.path)?;
    let attributes = attributes(op);
    check(attributes)?;
    let wanted_sha256 = wanted(op, ctx)?;
    let compare = match &op.want {
        FileWant::Directory { .. } => "-",
        _ => wanted_sha256.as_deref().unwrap_or_default(),
    };
    Ok(Asked {
        // Also in plans, which say whether a removal can be undone.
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

/// SHA-256 of the content that a file is to have.
pub(super) fn wanted(op: &FilesWrite, ctx: &CallContext) -> Result<Option<String>, CallError> {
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

/// Looks at what a change would meet, in one round trip; in none where that came along with the change that was made just now.
pub(crate) async fn prior(machine: &Arc<Machine>, op: &FilesWrite, ctx: &CallContext) -> Result<FilePrior, CallError> {
    let asked = question(op, ctx)?;
    let attributes = attributes(op);
    let wanted_sha256 = matches!(op.want, FileWant::File { .. }).then(|| asked.wanted.clone());
    let known = if ctx.read_only { machine.behind.found(&asked, ctx).await } else { None };
    let found = match known {
        Some(found) => found,
        None => looks::question(machine, asked, ctx).await?,
    };
    if found.stat.is_empty() {
        let wanted = [("user", &attributes.owner, &found.owner), ("group", &attributes.group, &found.group)];
        let strangers = wanted.into_iter().filter_map(|(sort, name, number)| stranger(sort, name.as_ref()?, number));
        let (strangers, missing_parents) = (strangers.collect(), found.missing_parents);
        return Ok(FilePrior { wanted_sha256, missing_parents, strangers, ..FilePrior::default() });
    }
    let is_fixed = found.stat.starts_with(super::FIXED);
    let (stat, uid, gid) = stat(machine, &found.stat, Some(found.link_target))?;
    let (mut ids, mut strangers) = (BTreeMap::new(), Vec::new());
    let pairs = [
        ("user", &attributes.owner, found.owner, uid, &stat.owner),
        ("group", &attributes.group, found.group, gid, &stat.group),
    ];
    for (sort, wanted, number, is, name) in pairs {
        let Some(wanted) = wanted else { continue };
        // In the form that the stat has, so that a number and a name compare equal.
        if *wanted == is || *wanted == *name || number == is {
            ids.insert(format!("{sort}:{wanted}"), name.clone());
        } else if number.is_empty() {
            strangers.extend(stranger(sort, wanted, &number));
        } else {
            ids.insert(format!("{sort}:{wanted}"), number);
        }
    }
    if is_fixed {
        ids.insert(FilePrior::FIXED.to_owned(), String::new());
    }
    Ok(FilePrior {
        stat: Some(stat),
        sha256: Some(found.sha256).filter(|hash| !hash.is_empty()),
        content: found.content.map(Into::into),
        wanted_sha256,
        ids,
        missing_parents: 0,
        strangers,
    })
}

/// A name that goes with no number there.
fn stranger(sort: &str, wanted: &str, number: &str) -> Option<String> {
    number.is_empty().then(|| format!("{sort} `{wanted}`"))
}

/// Owner and group as tools take them.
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
