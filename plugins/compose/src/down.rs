//! `down`: none of a stack's services runs. Volumes always stay.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::jobs::{Job, kit};
use crate::project::Project;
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
    let project =
        Project { name: wanted.project, folder: wanted.path.to_string(), files: wanted.files, ..Project::default() };
    let stack = Stack::open(&machine, project, BTreeMap::new(), &[])?;
    if stack.containers.is_some() && stack.running().is_empty() {
        return Ok(());
    }
    stop(&stack, Job::new("take_down").arg(&stack.project.name).args(stack.project.options(true)))
}

/// Removes the containers of the stack's services, for `state = "absent"` of `up`.
pub(crate) fn remove(stack: &Stack<'_>) -> Result<()> {
    let is_meant = |service: &String| stack.services.is_empty() || stack.services.contains(service);
    if stack.containers.as_ref().is_some_and(|all| !all.iter().any(|container| is_meant(&container.service))) {
        return Ok(());
    }
    // A profile that isn't in use may name a file that is missing.
    let is_readable = stack.containers.is_some() && stack.look(stack.project.config_job(true))?.failure().is_none();
    let profiles = if is_readable { Job::new("look_at_all_profiles") } else { Job::default() };
    let compose = profiles.and(stack.project.compose_live());
    let command: &[&str] =
        if stack.services.is_empty() { &["down", "--remove-orphans"] } else { &["rm", "--stop", "--force"] };
    stop(stack, compose.args(command).args(stack.services))
}

/// Runs a job that stops services. Its undo starts those that ran.
fn stop(stack: &Stack<'_>, job: Job) -> Result<()> {
    let running = stack.running();
    let up = match running.is_empty() {
        true => Job::new("look_is_nothing"),
        false => stack.project.compose().args(["up", "--detach", "--no-recreate"]).args(running),
    };
    let change =
        stack.site.long_change(format!("stop the services of {}", stack.project.folder), kit::DOCKER, &[job])?;
    let change = change.undo(up, Job::new("look_other_services").arg(&stack.project.name))?;
    change.with(|change| change.alters([stack.facet()]).alters(["quorum:down"])).run_all().map(drop)
}
