//! `keep` and `start`: stop MicroK8s and copy its datastore, and start it again.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

use crate::node::STARTED;
use crate::nodes::{SERVICE, Script, microk8s, script};

const STOPPED: Script = ("stopped", include_str!("../../scripts/stopped.sh"));
const FOLDER: &str = include_str!("../../scripts/folder.sh");

/// Returns the command that keeps, replaces or restores the files of a datastore.
pub(super) fn folder<'a>(machine: &'a Machine, verb: &str, path: &str, copy: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", FOLDER, "folder", verb, path, copy]).privileged()
}

/// Returns the command that succeeds if root has written an archive. Everybody can write to /var/tmp.
pub(super) fn has_archive<'a>(machine: &'a Machine, archive: &str) -> Cmd<'a> {
    machine.cmd(["test", "-O", archive]).privileged().reads([format!("path:{archive}")])
}

/// The `with` of `keep`.
#[derive(Input)]
pub(crate) struct Keep {
    /// Folder of the datastore.
    #[input(default = "/var/snap/microk8s/current/var/kubernetes/backend")]
    path: TargetPath,
    /// The archive to write, which only root can read. If it exists, it stays as it is.
    #[input(pattern = "^/.*\\.tgz$")]
    copy: TargetPath,
}

pub(crate) fn keep(Keep { path, copy }: Keep) -> Result<()> {
    let machine = Machine::target("host")?;
    let is_stopped = || script(&machine, STOPPED, &[]);
    let stop = microk8s(&machine, ["stop"]).change("stop MicroK8s, and kill its pods").done_when(is_stopped());
    stop.undo(microk8s(&machine, ["start"])).checked_by(is_stopped()).alters([SERVICE]).run()?;
    let pack = folder(&machine, "keep", &path, &copy).change(format!("copy the datastore to {}", &*copy));
    pack.done_when(has_archive(&machine, &copy)).harmless().alters([format!("path:{}", &*copy)]).run()?;
    Ok(())
}

/// The `with` of `start`.
#[derive(Input)]
pub(crate) struct Start {}

pub(crate) fn start(_: Start) -> Result<()> {
    let machine = Machine::target("host")?;
    let is_started = || script(&machine, STARTED, &[]);
    let start = microk8s(&machine, ["start"]).change("start MicroK8s").done_when(is_started());
    start.undo(microk8s(&machine, ["stop"])).checked_by(is_started()).alters([SERVICE]).run()?;
    Ok(())
}
