//! Reads of files: stat, content, directory listing, hash, and opening a file as the source of a copy.

use std::sync::Arc;

use runbook_model::call::{self, CallError, Entry, FilesRead, Response, SourceRef, Target};
use runbook_traits::backend::CallContext;

use crate::files::{controller, jail, stat};
use crate::machine::{Machine, batch};
use crate::protocol::file_answer::{FILE_FUNCTIONS, FileAnswer, garbled};
use crate::protocol::file_query::FileQuery;
use crate::protocol::item::{JobItem, Library, OUTPUT_LIMIT};
use crate::protocol::output::MachineLabel;
use crate::protocol::path::CheckedPath;
use crate::shell::pool::Lane;

/// The number of attempts to list a directory that keeps changing.
const LIST_ATTEMPTS: usize = 3;

/// Defines the shell function that reads a file or lists a directory. Its arguments are `read` or `list`, the path, its
/// parent, its name, the granted path, and the most bytes to read.
const READ_FUNCTIONS: Library = include_str!("../sh/files-read.sh");

/// Answers a file read.
pub(crate) async fn read(machine: &Arc<Machine>, read: &FilesRead, ctx: &CallContext) -> Response {
    if machine.target == Target::Controller {
        return controller::read(read, ctx).await;
    }
    let path = CheckedPath::new(read.path())?;

    match read {
        FilesRead::Stat { .. } => {
            let info = batch::query(machine, file_query("stat", "-", path, ctx)?, ctx).await?;
            if info.stat.is_empty() {
                return Ok(call::Answer::Stat(None));
            }
            Ok(call::Answer::Stat(Some(stat(&machine.label, &info.stat, Some(info.link_target))?.0)))
        }
        FilesRead::Read { limit, .. } => {
            if ctx.checks_last_change
                && let Some(written) =
                    machine.pipelining.written_content(read, &path, &jail(ctx.jail.as_deref())?).await
            {
                return Ok(call::Answer::Bytes(written.into()));
            }
            let limit = (*limit).min(OUTPUT_LIMIT - 1024);
            let reading = run_read_script(machine, "read", &path, limit + 1, ctx);
            let bytes = if ctx.read_only {
                // A step that edits the file needs its metadata next, so fetch that in the same round trip.
                let query = FileQuery::for_metadata(&path, &jail(ctx.jail.as_deref())?);
                let before = machine.pipelining.writes_before_read(ctx);
                let (read, info) = futures::join!(reading, batch::query(machine, query.clone(), ctx));
                let bytes = read?.rest();
                if let Ok(info) = info {
                    machine.pipelining.cache_read(query, info, &bytes, before, ctx);
                }
                bytes
            } else {
                reading.await?.rest()
            };
            if bytes.len() as u64 > limit {
                let text = format!("{} on {} is larger than {limit} bytes", path.whole, machine.name);
                return Err(CallError::Invalid(text));
            }
            Ok(call::Answer::Bytes(bytes.into()))
        }
        FilesRead::List { .. } => list(machine, &path, ctx).await.map(call::Answer::Entries),
        FilesRead::Sha256 { .. } => batch::query(machine, file_query("sha256", "", path, ctx)?, ctx)
            .await
            .map(|info| call::Answer::Text(info.sha256)),
        FilesRead::Source { .. } => {
            let info = batch::query(machine, file_query("sha256", "", path.clone(), ctx)?, ctx).await?;
            let size = stat(&machine.label, &info.stat, None)?.0.size;
            let target = machine.target.clone();
            Ok(call::Answer::Source(SourceRef { target, path: path.whole, size, sha256: info.sha256 }))
        }
    }
}

fn file_query(what: &'static str, wanted: &str, path: CheckedPath, ctx: &CallContext) -> Result<FileQuery, CallError> {
    let (wanted, jail) = (wanted.to_owned(), jail(ctx.jail.as_deref())?);
    Ok(FileQuery { what, path, jail, wanted, keep: 0, owner: String::new(), group: String::new(), alone: false })
}

async fn run_read_script(
    machine: &Arc<Machine>,
    what: &'static str,
    path: &CheckedPath,
    limit: u64,
    ctx: &CallContext,
) -> Result<FileAnswer, CallError> {
    let jail = jail(ctx.jail.as_deref())?;
    let item = || {
        let limit = limit.to_string();
        let arguments = [what, &path.whole, &path.parent, &path.name, &jail, &limit];
        let arguments = arguments.iter().map(|argument| argument.as_bytes().to_vec()).collect();
        let item = JobItem::script(format!("{what} of {}", path.whole), "look \"$@\"", arguments)
            .with_libraries(&[FILE_FUNCTIONS, READ_FUNCTIONS]);
        if what == "read" { item.or_worker_operation("look") } else { item }
    };
    let bytes = machine.script(machine.privileged(), Lane::Read, item, ctx, &[]).await?;
    FileAnswer::of(&machine.label, &path.whole, bytes)
}

async fn list(machine: &Arc<Machine>, path: &CheckedPath, ctx: &CallContext) -> Result<Vec<Entry>, CallError> {
    for _ in 0..LIST_ATTEMPTS {
        let answer = run_read_script(machine, "list", path, 0, ctx).await?;
        if let Some(entries) = entries(&machine.label, answer)? {
            return Ok(entries);
        }
    }
    Err(CallError::Conflict(format!("{} on {} keeps changing while it is listed", path.whole, machine.name)))
}

/// Parses a directory listing. `None` if an entry appeared or vanished between listing the names and reading their
/// stats.
pub(super) fn entries(label: &MachineLabel, mut answer: FileAnswer) -> Result<Option<Vec<Entry>>, CallError> {
    let mut names = Vec::new();
    loop {
        let name = answer.text(label)?;
        if name.is_empty() {
            break;
        }
        let name = name.strip_prefix("./").ok_or_else(|| garbled(label))?;
        // Callers append these names to a path, so a name must not lead out of the directory.
        if name.is_empty() || name == "." || name == ".." || name.contains('/') {
            return Err(garbled(label));
        }
        names.push(name.to_owned());
    }

    let lines = answer.text(label)?;
    let lines: Vec<&str> = lines.lines().collect();
    if lines.len() != names.len() {
        return Ok(None);
    }

    let mut entries = Vec::new();
    for (name, line) in names.into_iter().zip(lines) {
        let mut stat = stat(label, line, Some(String::new()))?.0;
        if stat.link_target.is_some() {
            stat.link_target = Some(answer.text(label)?);
        }
        entries.push(Entry { name, stat });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Some(entries))
}
