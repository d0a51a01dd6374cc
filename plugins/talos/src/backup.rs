//! Saves etcd's data to the host, and checks such files. `snapshot` does both for a cluster that works.

use runbook_bolt::{Database, Judgement, PageHeaders, parse_bytes};
use runbook_sdk::prelude::*;

use crate::talosctl::Talosctl;

const FILE: &str = include_str!("../scripts/file.sh");

/// The content of a file from which etcd can be restored.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backup {
    pub(crate) sha256: String,
    pub(crate) revision: u64,
    /// False for a copy of etcd's own file.
    pub(crate) has_checksum: bool,
    pub(crate) alarms: Vec<&'static str>,
}

#[derive(Deserialize)]
struct Digest {
    size: u64,
    sha256: String,
    /// The last 32 bytes, which in a snapshot are the SHA-256 of the others.
    stored: String,
    computed: String,
}

fn file<'a>(machine: &'a Machine, verb: &str, path: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", FILE, verb, path]).reads([format!("path:{path}")])
}

fn exists<'a>(machine: &'a Machine, path: &str) -> Cmd<'a> {
    machine.cmd(["test", "-e", path]).reads([format!("path:{path}")])
}

fn digest(machine: &Machine, path: &str) -> Result<Option<Digest>> {
    file(machine, "digest", path).observe()?.ok()?.json()
}

/// Fails unless a file is still the one that was checked.
pub(crate) fn require_unchanged(machine: &Machine, path: &str, sha256: &str) -> Result<()> {
    let is_same = digest(machine, path)?.is_some_and(|digest| digest.sha256 == sha256);
    ensure!(is_same, "{path} is gone, or isn't the file that was checked");
    Ok(())
}

/// Checks a snapshot, or a copy of etcd's own file.
pub(crate) fn check(machine: &Machine, path: &str) -> Result<Judgement<Backup>> {
    let fault = |words: &str| Ok(Err(words.to_owned()));
    let Some(digest) = digest(machine, path)? else { return fault("doesn't exist") };
    let read = |offset: u64, size: u64| {
        if offset >= digest.size {
            return Ok(Vec::new());
        }
        let output = file(machine, "bytes", path).args([offset.to_string(), size.to_string()]).observe()?.ok()?;
        parse_bytes(&output.text()).context(format!("{} gave no bytes of {path}", machine.name()))
    };
    let Database { meta, has_checksum } = match Database::open(digest.size, &read)? {
        Ok(database) => database,
        Err(words) => return fault(&words),
    };
    if has_checksum && (digest.stored.is_empty() || digest.stored != digest.computed) {
        return fault("is damaged: it doesn't match its checksum");
    }
    let headers = file(machine, "headers", path).arg(meta.page_size().to_string()).observe()?.ok()?.text();
    let headers = parse_headers(&headers).context(format!("`od` on {} gave no pages of {path}", machine.name()))?;
    let revision = match meta.revision(&read, &headers)? {
        Ok(revision) => revision,
        Err(words) => return fault(&words),
    };
    let Some(alarms) = meta.alarms(&read)? else { return fault("is damaged, or the database of another program") };
    Ok(Ok(Backup { sha256: digest.sha256.clone(), revision, has_checksum, alarms: alarms.into_iter().collect() }))
}

fn parse_headers(text: &str) -> Option<PageHeaders> {
    let header = |line: &str| {
        let (id, word) = line.split_once(' ')?;
        Some((u64::from_str_radix(id, 16).ok()?, u64::from_str_radix(word, 16).ok()?))
    };
    text.lines().map(header).collect::<Option<PageHeaders>>().filter(|headers| !headers.is_empty())
}

/// Saves what a node has, even if its etcd doesn't answer. A file that exists stays as it is.
pub(crate) fn rescue(talosctl: &Talosctl, node: &str, path: &str) -> Result<()> {
    let save = talosctl.command("save", node, &[path, "any"]).change(format!("save the data of {node} to {path}"));
    save.done_when(exists(&talosctl.machine, path)).harmless().alters([format!("path:{path}")]).run()?;
    Ok(())
}

/// Makes a private copy of a file. A copy that exists stays as it is.
pub(crate) fn copy(machine: &Machine, from: &str, to: &str) -> Result<()> {
    let copy = file(machine, "copy", from).arg(to).change(format!("copy {from} to {to}"));
    copy.done_when(exists(machine, to)).harmless().alters([format!("path:{to}")]).run()?;
    Ok(())
}

/// Saves a snapshot of a cluster that works, and checks it. A file that exists stays as it is.
pub(crate) fn take_snapshot(talosctl: &Talosctl, node: &str, path: &str) -> Result<()> {
    let save = talosctl.command("save", node, &[path, "snapshot"]).change(format!("save a snapshot to {path}"));
    save.done_when(exists(&talosctl.machine, path)).harmless().alters([format!("path:{path}")]).run()?;
    match check(&talosctl.machine, path).if_known()? {
        Some(Err(fault)) => fail!("the snapshot {path} {fault}. Remove it, and try again"),
        _ => Ok(()),
    }
}

/// The `with` of `snapshot`.
#[derive(Input)]
pub(crate) struct Snapshot {
    /// Address of a control-plane node.
    #[input(min_length = 1)]
    node: String,
    /// File for the snapshot, which only the user can read. If it exists, it's checked, and stays as it is.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
}

pub(crate) fn snapshot(Snapshot { node, path, talosconfig }: Snapshot) -> Result<()> {
    take_snapshot(&Talosctl::new(talosconfig)?, &node, &path)
}
