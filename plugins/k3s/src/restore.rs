//! `restore`: gives a stopped server the settings, the token and the data that `prepare` has copied to it.

use runbook_sdk::prelude::*;

use crate::database;
use crate::facts::Datastore;
use crate::plan::{Plan, Workspace};
use crate::prepare::{DATA, STAGE, is_stopped};

pub(crate) const SETTINGS: &str = include_str!("../scripts/settings.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// k3s' data folder on the server.
    #[input(default = "/var/lib/rancher/k3s")]
    data: TargetPath,
    /// The `name` that `k3s/prepare` was given.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_-]*$")]
    name: String,
    /// The output `plan` of `k3s/inspect`.
    plan: Plan,
}

pub(crate) fn converge(Wanted { data, name, plan }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let workspace = Workspace { machine: &machine, data: &data, name: &name };
    let is_placed = || workspace.look(DATA, "placed").arg(&plan.mark);
    let fails = |look: Cmd<'_>| -> Result<bool> { Ok(look.observe().if_known()?.is_some_and(|said| !said.success())) };
    // A reboot starts k3s again.
    if fails(is_placed())? && fails(is_stopped(&machine))? {
        conflict!("k3s runs on {}, so its data can't be replaced: stop it, and resume", machine.name());
    }

    workspace
        .run(SETTINGS, "apply")
        .arg(if plan.promote { "agent" } else { "server" })
        .change("add the cluster's settings to /etc/rancher/k3s, and remove those for joining another server")
        .done_when(workspace.look(SETTINGS, "applied"))
        .undo(workspace.run(SETTINGS, "put-back"))
        .checked_by(workspace.look(SETTINGS, "checksums"))
        .alters(["path:/etc/rancher/k3s".to_owned(), workspace.facet()])
        .run()?;

    let (datastore, summary) = match plan.datastore {
        Datastore::Sqlite => ("sqlite", "give the server the token and the database of the backup"),
        Datastore::Etcd => ("etcd", "give the server the token, and restore the snapshot of etcd"),
        Datastore::External => ("external", "give the server the token of the backup"),
    };
    // The undo of `prepare` moves these data aside.
    let place = workspace.run(DATA, "place").args([datastore, &plan.mark]).change(summary);
    if let Outcome::Done(output) = place.done_when(is_placed()).harmless().alters([workspace.facet()]).run()? {
        output.lines().iter().filter_map(|line| line.strip_prefix("note: ")).for_each(|note| warn!("{note}"));
    }

    if plan.datastore == Datastore::External && plan.files.iter().any(|file| file.name == "data") {
        let aside = if plan.replace { format!("before-{name}") } else { String::new() };
        database::load(&machine, &plan.settings, &format!("{data}/restore-{name}/data"), &aside)?;
    }

    let discard = workspace.run(STAGE, "discard").change("remove the copy of the backup");
    discard.done_when(workspace.look(STAGE, "discarded")).harmless().alters([workspace.facet()]).run()?;
    Ok(())
}
