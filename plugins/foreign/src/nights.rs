//! `nights`: lists another tool's snapshots and their files, and says how a path comes back. Nothing present is replaced.

use runbook_backup_core::browse::{Answer, Entry, Night, Query, Recipe};
use runbook_backup_core::paths::{file_name, join};
use runbook_backup_core::words::size;
use runbook_backup_core::{dates, snapshots, time};
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::catalog::Snapshot;
use crate::tree::Tree;

/// The most snapshots that are searched for a path. Each has to be read whole.
const MAX_SEARCHED: usize = 14;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The backup, as in `foreign/look`.
    repository: Text,
    #[input(flatten)]
    access: Access,
    /// The saved host.
    name: String,
    #[input(flatten)]
    query: Query,
}

/// Returns a snapshot in the core's form. The name of an archive is too long for an id, so it gets a digest.
fn as_night(it: &Snapshot) -> snapshots::Snapshot {
    let digest = it.id.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(16_777_619) ^ u32::from(byte));
    let id = if it.id.len() == 64 && it.id.chars().all(|c| c.is_ascii_hexdigit()) {
        it.id.clone()
    } else {
        format!("{digest:08x}")
    };
    snapshots::Snapshot::of(&id, &time::format(it.time), "", &[])
}

pub(crate) fn converge(Wanted { repository, mut access, name, query }: Wanted) -> Result<Answer> {
    let (machine, (only, path), mut answer) = (Machine::target("host")?, query.subject(), Answer::default());
    access.by_contents = true;
    let (backup, mut meant) = (Backup::open(&machine, &repository, &access)?, Vec::new());
    for snapshot in backup.catalog.of_host(&name).filter(|_| only.is_none_or(|it| it == name)) {
        meant.extend(dates::is_meant(&as_night(snapshot), &query.night, time::now())?.then_some(snapshot));
    }
    let row = |it: &Snapshot, bytes: Option<u64>| {
        let (night, size) = (as_night(it), bytes.filter(|it| *it > 0).map(size).unwrap_or_default());
        let (id, time) = (format!("{:.8}", night.id), dates::with_weekday(&night));
        Night { name: name.clone(), id, time, size, change: it.series.clone(), marks: Vec::new() }
    };
    if path.is_empty() && query.night.is_empty() {
        answer.nights.extend(meant.iter().map(|it| row(it, it.bytes.or(Some(it.packed)))));
        return Ok(answer);
    }
    answer.notes.push(format!(
        "of another tool's backup, paths are found in the last {MAX_SEARCHED} snapshots, or in those of a night"
    ));
    let path = &join("/", path);
    for snapshot in meant.into_iter().rev().take(MAX_SEARCHED) {
        let tree = backup.tree(snapshot)?;
        match (query.restore, query.night.is_empty()) {
            _ if path != "/" && tree.lacks(path) => {}
            (true, _) => return Ok(Answer { recipes: vec![recipe(&name, snapshot, path, &query)], ..answer }),
            (false, true) => answer.nights.insert(0, row(snapshot, tree.get(path).map(|it| it.bytes))),
            (false, false) => return Ok(Answer { entries: entries(&name, &tree, path), ..Answer::default() }),
        }
    }
    Ok(answer)
}

fn entries(name: &str, tree: &Tree, folder: &str) -> Vec<Entry> {
    let is_partial = tree.nearest(folder).is_partial;
    let entry = |path: &str| {
        let own = tree.nearest(path);
        let about =
            if path == folder && is_partial { "not all of its entries are listed".to_owned() } else { size(own.bytes) };
        Entry { name: file_name(path).to_owned(), what: format!("{name}:{path}"), about, is_folder: own.is_folder }
    };
    let children = tree.children(folder);
    (is_partial || children.is_empty()).then_some(folder).into_iter().chain(children).map(entry).collect()
}

fn recipe(name: &str, snapshot: &Snapshot, path: &str, query: &Query) -> Recipe {
    let night = as_night(snapshot);
    let to = match (&*query.to, query.beside) {
        ("", false) => path.to_owned(),
        ("", true) => format!("{path}.{:.10}", night.time),
        (folder, _) => join(folder, file_name(path)),
    };
    let with = json!({
        "name": name, "snapshot": snapshot.handle, "existing": "refuse", "by_contents": true, "into": { format!("{}:{path}", snapshot.series): to },
        "accept": if query.accept { &snapshot.handle } else { "" },
    });
    let steps = vec![json!({ "id": "restore", "uses": "foreign/restore", "with": with, "inherits": ["key"] })];
    Recipe {
        name: name.to_owned(),
        what: format!("{name}:{path}"),
        time: night.said(),
        id: format!("{:.8}", night.id),
        steps,
        ..Recipe::default()
    }
}
