//! `down`: none of a stack's services runs. Volumes always stay.

use runbook_sdk::prelude::*;

use crate::stack::Stack;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the stack.
    path: TargetPath,
    /// Name of the project. By default, the one that its containers have.
    #[input(default = "", pattern = "^[a-z0-9_-]*$")]
    project: String,
    /// Its Compose files. By default, those that Compose finds by itself.
    #[input(default)]
    files: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let stack = Stack { machine: &machine, path: &wanted.path, project: &wanted.project, files: &wanted.files };
    let down = stack.cmd("down").follow().change(format!("stop the services of {}", stack.path));
    let change = down.done_when(stack.cmd("is-down")).undo(stack.cmd("up")).checked_by(stack.cmd("is-down"));
    change.alters([stack.facet()]).alters(["quorum:down"]).run()?;
    Ok(())
}
