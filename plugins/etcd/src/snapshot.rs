//! `snapshot`: all data of a cluster in a file, checked, with a receipt.

use runbook_sdk::prelude::*;
use runbook_sdk::run;

use crate::cluster::Etcd;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// File for the snapshot. An existing one is replaced. If etcdctl is only in etcd's container, choose a path that exists both there and on
    /// the host, such as "/var/lib/etcd/snapshot.db".
    path: TargetPath,
    /// Subject of the receipt, whose kind is "backup". By default, "HOST:/var/lib/etcd".
    subject: Option<String>,
    /// Address of etcd. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s]+$")]
    endpoint: Option<String>,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Saved {
    /// SHA-256 of the file, in lower-case hex.
    sha256: String,
    /// Size of the file in bytes.
    size: u64,
}

/// A snapshot ends with the digest of all before. `etcdctl snapshot status` does not look at it.
pub(crate) const WHOLE: &str = include_str!("../scripts/snapshot-whole.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let etcd = Etcd { machine: &machine, endpoint: wanted.endpoint.as_deref() };
    let path = &*wanted.path;
    // Without a limit it waits for ever on an endpoint that is dead.
    let save = etcd.ctl("run", &["--command-timeout=10m", "snapshot", "save", path]).follow();
    let save = save.change(format!("save a snapshot to {path}")).harmless().repeats();
    save.alters([format!("path:{path}"), "quorum:none".to_owned()]).run()?;
    let whole = machine.cmd(["sh", "-c", WHOLE, "whole", path]).privileged().reads([format!("path:{path}")]);
    ensure!(whole.observe()?.success(), "{path} on {} is damaged: its digest is another one", machine.name());
    let file = machine.files().source(path)?;
    let made = machine.cmd(["stat", "-L", "-c", "%Y", path]).privileged().observe()?.ok()?.text();
    let subject = wanted.subject.unwrap_or_else(|| format!("{}:/var/lib/etcd", machine.name()));
    run::receipt_of("backup", &subject, &file, &made, "by the time of the snapshot")?;
    Ok(Saved { sha256: file.sha256(), size: file.size() })
}
