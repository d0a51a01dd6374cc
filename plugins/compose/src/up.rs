//! `up`: a stack's services run and are healthy, with the data that they had.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::docker::Container;
use crate::project::Project;
use crate::stack::{DataCheck, Stack, Start};

/// What the services should do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// They run.
    #[default]
    Started,
    /// They don't run, and their containers are removed. Volumes stay.
    Absent,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the stack.
    #[input(image = "compose-folder", image_unless = ["state=absent", "file"])]
    path: TargetPath,
    /// Content of the Compose file, which is written as compose.yaml. By default, the existing file is used.
    #[input(image = "manifest", image_unless = ["state=absent"])]
    file: Option<Text>,
    /// Name of the project. By default, the one that its containers have, or else the one that Compose chooses.
    #[input(default = "", pattern = "^[a-z0-9_-]*$")]
    project: String,
    /// Its Compose files. By default, those that Compose finds by itself.
    #[input(default)]
    files: Vec<String>,
    /// Files with its variables, as for `--env-file`. By default, those that its containers were started with, or else `.env`.
    #[input(default)]
    env_files: Vec<String>,
    /// Additional variables for its files.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// What the services should do.
    #[input(default = "started")]
    state: State,
    /// Only these services, and those that they depend on. By default, all of them.
    #[input(default)]
    services: Vec<String>,
    /// Downloads the images again in every run, in case their tags have moved.
    #[input(default = false)]
    pull: bool,
    /// Builds the images in every run, if the file says how.
    #[input(default = false)]
    build: bool,
    /// Images to download in exactly this version if they're missing, such as { "nginx:latest" = "nginx@sha256:..." }.
    #[input(default, image = "name", image_unless = ["newest_images"])]
    images: BTreeMap<String, String>,
    /// If the registry no longer has a version in `images`, uses whatever its tag stands for today.
    #[input(default = false)]
    newest_images: bool,
    /// Removes the containers of services that the files no longer have.
    #[input(default = false)]
    remove_orphans: bool,
    /// Fails if a volume, a mounted path or the value of a variable is missing. Compose would go on with empty ones.
    #[input(default = true)]
    check_data: bool,
    /// Volumes and mounted paths that Compose may create empty.
    #[input(default)]
    new_volumes: Vec<String>,
    /// Variables that are meant to have no value.
    #[input(default)]
    unset: Vec<String>,
    /// Waits until the services run and, if they have a health check, are healthy.
    #[input(default = true)]
    check_health: bool,
    /// How long to wait for that.
    #[input(default = "9m")]
    timeout: Period,
    /// The same as `timeout`, but it also switches `check_health` on.
    wait: Option<Period>,
    /// How long the services must run without a restart.
    #[input(default = "5s")]
    steady: Period,
}

/// What later steps can refer to.
#[derive(Default, Output)]
pub(crate) struct Started {
    /// The container of each running service.
    containers: BTreeMap<String, String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Started> {
    let machine = Machine::target("host")?;
    if let Some(text) = &wanted.file {
        machine.files().directory(&*wanted.path).ensure()?;
        machine.files().file(format!("{}/compose.yaml", &*wanted.path)).text(text.clone()).ensure()?;
    }
    let (name, folder) = (wanted.project, wanted.path.to_string());
    let project = Project { name, folder, files: wanted.files, env_files: wanted.env_files, is_folder_given: false };
    let stack = Stack::open(&machine, project, wanted.env, &wanted.services)?;
    if wanted.state == State::Absent {
        return crate::down::remove(&stack).map(|()| Started::default());
    }
    let start = Start {
        images: &wanted.images,
        newest_images: wanted.newest_images,
        pull: wanted.pull,
        build: wanted.build,
        remove_orphans: wanted.remove_orphans,
        check: wanted.check_data.then_some(DataCheck { new_volumes: &wanted.new_volumes, unset: &wanted.unset }),
        wait: wanted.wait.or(wanted.check_health.then_some(wanted.timeout)),
        steady: wanted.steady,
    };
    let running = stack.start(&start)?.into_iter().filter(Container::is_running);
    Ok(Started { containers: running.map(|container| (container.service, container.name)).collect() })
}
