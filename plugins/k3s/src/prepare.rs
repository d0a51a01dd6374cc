//! `prepare`: copies a backup to the server, and only then stops k3s and moves its data aside.
//!
//! The backup may be in the very folder that is moved.

use runbook_sdk::prelude::*;

use crate::plan::{Plan, PlannedFile, SERVICE, Workspace};

pub(crate) const STAGE: &str = include_str!("../scripts/stage.sh");
pub(crate) const DATA: &str = include_str!("../scripts/data.sh");
const SERVICE_SCRIPT: &str = include_str!("../scripts/service.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder with the backup.
    path: TargetPath,
    /// k3s' data folder on the server.
    #[input(default = "/var/lib/rancher/k3s")]
    data: TargetPath,
    /// A new name for each recovery, such as that of the run. The server's data are kept in `server.before-NAME`.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_-]*$")]
    name: String,
    /// The output `plan` of `k3s/inspect`.
    plan: Plan,
}

pub(crate) fn converge(Wanted { path, data, name, plan }: Wanted) -> Result<()> {
    let (machine, holder) = (Machine::target("server")?, Machine::target("backup")?);
    let workspace = Workspace { machine: &machine, data: &data, name: &name };
    let is_kept = workspace.look(DATA, "kept").observe().if_known()?.is_some_and(|output| output.success());
    if !is_kept {
        for file in &plan.files {
            if !file.path.starts_with(path.trim_end_matches('/')) || file.path.contains("/../") {
                invalid!("plan: {} isn't in {path}", file.path);
            }
            copy(file, &holder, &workspace)?;
        }
    }
    let service = |verb: &str| machine.cmd(["sh", "-e", "-c", SERVICE_SCRIPT, verb]).privileged();
    let stop = service("stop").change("stop k3s").done_when(is_stopped(&machine));
    stop.undo(service("start")).checked_by(is_stopped(&machine)).alters([SERVICE]).run()?;
    workspace
        .run(DATA, "keep")
        .change(format!("move the server's data to {data}/server.before-{name}"))
        .done_when(workspace.look(DATA, "kept"))
        .undo(workspace.run(DATA, "put-back"))
        .checked_by(workspace.look(DATA, "identity"))
        .alters([workspace.facet()])
        .run()?;
    Ok(())
}

pub(crate) fn is_stopped(machine: &Machine) -> Cmd<'_> {
    machine.cmd(["sh", "-c", SERVICE_SCRIPT, "stopped"]).privileged().reads([SERVICE])
}

/// Copies a file to the server, and unpacks it there. Some versions of k3s don't find a packed snapshot by its path.
fn copy(file: &PlannedFile, holder: &Machine, workspace: &Workspace<'_>) -> Result<()> {
    if !["token", "config.yaml", "registries.yaml", "data", "data-wal"].contains(&file.name.as_str()) {
        invalid!("plan: {} is no part of a backup", file.name);
    }
    let packing = file.path.rsplit('.').next().filter(|extension| ["zip", "gz"].contains(extension));
    let size = file.size.to_string();
    let words = [file.name.as_str(), packing.unwrap_or_default(), &size, &file.sha256];
    let content = holder.files().source(&file.path).if_known()?;
    let receive = workspace.run(STAGE, "receive").args(words);
    let receive = match &content {
        Some(content) => receive.stdin_from(content),
        None => receive,
    };
    let verb = if packing.is_some() { "copy and unpack" } else { "copy" };
    receive
        .change(format!("{verb} {} from {}", file.path, holder.name()))
        .done_when(workspace.look(STAGE, "received").arg(&file.name))
        .harmless()
        .alters([format!("{}/restore-{}", workspace.facet(), workspace.name)])
        .run()?;
    Ok(())
}
