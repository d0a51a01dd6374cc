//! `compose`: the services of a Compose project run as its file says.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// What the project does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// All services run.
    #[default]
    Started,
    /// No service runs, and the containers are removed. Volumes stay.
    Absent,
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The project's folder on the host, with its Compose file. Use `core/copy` or `core/file` to get it there.
    #[input(image = "compose-folder", image_unless = ["state=absent", "file"])]
    path: TargetPath,
    /// Content of the Compose file, which is written as compose.yaml. By default, the existing file is used.
    #[input(image = "manifest", image_unless = ["state=absent"])]
    file: Option<Text>,
    /// What the services should do.
    #[input(default = "started")]
    state: State,
    /// Downloads the images again in every run, in case their tags have moved.
    #[input(default = false)]
    pull: bool,
    /// Builds the images in every run, if the file says how.
    #[input(default = false)]
    build: bool,
    /// Only these services, and those that they need. By default, all of them.
    #[input(default)]
    services: Vec<String>,
    /// How long to wait until the services run and, if they have a health check, are healthy. By default, the step doesn't wait.
    wait: Option<Period>,
    /// Additional variables for the file. `COMPOSE_FILE` names another file, and `COMPOSE_PROJECT_NAME` sets the project's name.
    #[input(default)]
    env: std::collections::BTreeMap<String, Text>,
}

/// `docker compose`, or the program that was there before it.
pub(crate) const COMPOSE: &str = include_str!("../scripts/compose.sh");

/// Whether each service runs as the file says: Compose labels containers with a digest of that.
pub(crate) const SAME: &str = include_str!("../scripts/compose-same.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let path = &*wanted.path;
    let own = format!("compose:{path}");
    let facets = [format!("path:{path}"), own.clone()];
    let compose = |words: &[&str]| {
        let cmd = machine.cmd(["sh", "-e", "-c", COMPOSE, "compose", path]).args(words.iter().copied());
        cmd.envs(wanted.env.clone()).privileged()
    };
    if let Some(wrong) = wanted.services.iter().find(|name| name.is_empty() || name.starts_with('-')) {
        invalid!("services: {wrong:?} isn't the name of a service");
    }
    let services: Vec<&str> = wanted.services.iter().map(String::as_str).collect();
    let same = |what: &str| {
        let cmd = machine.cmd(["sh", "-c", SAME, "same", path, what]).args(services.iter().copied());
        cmd.envs(wanted.env.clone()).privileged().reads(&facets)
    };
    if let Some(text) = &wanted.file {
        let files = machine.files();
        files.directory(path).ensure()?;
        files.file(format!("{path}/compose.yaml")).text(text.clone()).ensure()?;
    }
    let is_none = same("none").observe().if_known()?;
    if let Some(output) = is_none.as_ref().filter(|output| output.code() == Some(2)) {
        fail!("{path} on {} isn't a Compose project: {}", machine.name(), output.stderr_text().trim());
    }
    let is_none = is_none.is_none_or(|output| output.success());
    let up = [&["up", "--detach", "--remove-orphans"], services.as_slice()].concat();
    let down = match services.as_slice() {
        [] => vec!["down", "--remove-orphans"],
        some => [&["rm", "--stop", "--force"], some].concat(),
    };
    if wanted.state == State::Absent {
        let change = compose(&down).follow().change(format!("stop the services of {path}")).undo(compose(&up));
        change.checked_by(same("gone")).done_when(same("gone")).alters([&own, "quorum:down"]).run()?;
        return Ok(());
    }
    if wanted.pull {
        let pull =
            compose(&[&["pull"], services.as_slice()].concat()).follow().change(format!("fetch the images of {path}"));
        pull.harmless().repeats().alters(["container:image"]).run()?;
    }
    if wanted.build {
        let build = compose(&[&["build"], services.as_slice()].concat()).follow();
        let build = build.change(format!("build the images of {path}"));
        build.harmless().repeats().alters(["container:image"]).run()?;
    }
    let change = compose(&up).follow().change(format!("start the services of {path}"));
    let change = match is_none {
        true => change.undo(compose(&down)).checked_by(same("none")).alters(["quorum:up"]),
        // The file is as it was when an undo comes to it, where a step of the run wrote it.
        false => change.undo_by_hand(format!("`docker compose up -d` in {path} on {}", machine.name())),
    };
    let change = if wanted.pull || wanted.build { change.repeats() } else { change.done_when(same("all")) };
    change.alters([&own]).run()?;
    let Some(timeout) = wanted.wait else { return Ok(()) };
    let healthy = || {
        let output = same("healthy").observe()?;
        Ok(if output.success() { Probe::Ready(()) } else { Probe::NotYet(output.text()) })
    };
    wait_until(&format!("the services of {path}"), timeout, Period::seconds(2), healthy).if_known()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_service_that_only_prepares_something_has_ended_well() {
        let same = |init: &str| {
            let docker = format!(
                "docker() {{\ncase $* in\n'compose ps'*) echo 1 2 ;;\n'compose config'*) echo 'init a'; echo 'web b' ;;\n\
                 *depends_on*) echo db:service_healthy:false,init:service_completed_successfully:false ;;\n\
                 inspect*) echo 'init a {init}'; echo 'web b true 0' ;;\nesac\n}}\n"
            );
            let script = docker + SAME;
            let output = Command::new("sh").args(["-c", &script, "same", "/", "all"]).output().unwrap();
            (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.success())
        };
        assert_eq!(same("false 0"), (String::new(), true));
        assert_eq!(same("false 1"), ("init\n".to_owned(), false));
    }
}
