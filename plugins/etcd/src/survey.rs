//! Inspects all members and their snapshots before a restore, and refuses whatever would stop it halfway.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::facts::Facts;
use crate::folder::{Folder, Signs, USUAL, normalized};
use crate::snapshot_file::{Content, SnapshotFile};

const MIB: u64 = 1 << 20;

/// etcd reserves two files of 64 MB for its log.
const LOG_SIZE: u64 = 128 * MIB;

/// A host that is restored.
pub(crate) struct Host<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) name: String,
    pub(crate) folder: Folder,
    pub(crate) snapshot: Option<SnapshotFile>,
    /// True if its tool has `--bump-revision`.
    pub(crate) bumps: bool,
    /// The answers of `inspect.sh` about the whole host.
    pub(crate) facts: Facts,
    tool: Option<&'static str>,
}

/// The snapshot that all members get.
pub(crate) struct Chosen<'a> {
    pub(crate) holder: &'a Host<'a>,
    pub(crate) file: &'a SnapshotFile,
    pub(crate) content: Content,
}

/// Finds the data folder, the tool and the snapshot of each host.
pub(crate) fn survey<'a>(machines: &'a [Machine], snapshot: &str, data: Option<&str>) -> Result<Vec<Host<'a>>> {
    let given = data.filter(|data| !data.is_empty()).map(normalized);
    if given.as_ref().is_some_and(|data| data.is_empty() || data.contains('\n')) {
        invalid!("`data` must be etcd's data folder, such as {USUAL}");
    }
    let mut seen = Vec::new();
    for machine in machines {
        let facts = Facts::gather(machine, "host", &[])?;
        let signs = Signs::of(&facts);
        let path = if given.is_some() { given.clone() } else { signs.folder(&machine.name())? };
        seen.push((machine, facts, signs, path));
    }
    let known: BTreeSet<String> = seen.iter().filter_map(|(.., path)| path.clone()).collect();
    let common = known.first().filter(|_| known.len() == 1);

    let mut hosts = Vec::new();
    for (machine, facts, signs, own) in seen {
        let name = machine.name();
        let path = own.as_ref().or(common).map_or(USUAL, String::as_str);
        let folder = Facts::gather(machine, "folder", &[path])?;
        let folder = Folder::judge(&name, path, &normalized(snapshot), &signs, &folder)?;
        if own.is_none() {
            if common.is_none() && !(known.is_empty() && folder.exists) {
                invalid!("nothing on {name} shows where etcd keeps its data: set `data` to the folder of --data-dir");
            }
            warn!("nothing on {name} shows where etcd keeps its data. Its --data-dir must be {path}; else set `data`");
        }
        let tool = ["etcdutl", "etcdctl"].into_iter().find(|tool| facts.get("tool") == Some(*tool));
        let snapshot = SnapshotFile::find(machine, snapshot)?;
        hosts.push(Host { machine, name, folder, snapshot, bumps: facts.has("bumps"), facts, tool });
    }
    Ok(hosts)
}

impl Host<'_> {
    pub(crate) fn tool(&self) -> Result<&'static str> {
        self.tool.context(format!(
            "{} has no program that restores snapshots: install etcdutl from the release of your etcd, or the package \
             etcd-client. The one in etcd's container can't be used, since that has to be stopped",
            self.name
        ))
    }

    pub(crate) fn has(&self, file: &SnapshotFile) -> bool {
        self.snapshot.as_ref().is_some_and(|own| own.sha256 == file.sha256)
    }

    /// Refuses a host that lacks the tool or the room to restore this file.
    pub(crate) fn check_can_restore(&self, file: &SnapshotFile) -> Result<()> {
        self.tool()?;
        let copies = if self.has(file) { 1 } else { 2 };
        let needed = file.size.saturating_mul(copies).saturating_add(LOG_SIZE);
        ensure!(
            self.folder.free_bytes >= needed,
            "{} needs {} MiB for {}, and has {} MiB free: make room first",
            self.name,
            needed.div_ceil(MIB),
            self.folder.path,
            self.folder.free_bytes / MIB
        );
        Ok(())
    }
}

/// Returns the hosts whose snapshot may be used: `source`, or else all.
pub(crate) fn sources<'a>(hosts: &'a [Host<'a>], source: Option<&str>) -> Result<Vec<&'a Host<'a>>> {
    let source = source.filter(|name| !name.is_empty());
    let sources: Vec<_> = hosts.iter().filter(|host| source.is_none_or(|name| name == host.name)).collect();
    if sources.is_empty() {
        invalid!("`source` must be one of the step's hosts: {}", names(hosts));
    }
    Ok(sources)
}

/// Returns the one snapshot that these hosts have, if it can be restored.
pub(crate) fn choose<'a>(sources: &[&'a Host<'a>], path: &str) -> Result<Chosen<'a>> {
    let mut holders: BTreeMap<&str, (&Host<'_>, &SnapshotFile)> = BTreeMap::new();
    for host in sources {
        if let Some(file) = &host.snapshot {
            holders.entry(&file.sha256).or_insert((host, file));
        }
    }
    let mut lines = Vec::new();
    for (holder, file) in holders.values().copied() {
        let place = names(sources.iter().copied().filter(|host| host.has(file)));
        match file.judge(holder.machine, path, holder.tool()?)? {
            Ok(content) if holders.len() == 1 => return Ok(Chosen { holder, file, content }),
            Err(fault) if holders.len() == 1 => fail!("{path} on {place} {fault}"),
            Ok(content) => lines.push(format!("on {place}, it has revision {}", content.revision)),
            Err(fault) => lines.push(format!("on {place}, it {fault}")),
        }
    }
    ensure!(!lines.is_empty(), "there is no file {path} on {}", names(sources.iter().copied()));
    lines.sort();
    conflict!(
        "the members have different files as {path}: {}. Set `source` to the host whose file all of them should get",
        lines.join("; ")
    )
}

pub(crate) fn names<'a>(hosts: impl IntoIterator<Item = &'a Host<'a>>) -> String {
    hosts.into_iter().map(|host| host.name.as_str()).collect::<Vec<_>>().join(", ")
}
