//! `runbook plugin test`.

use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Frontend;
use runbook_controller::plugin::{self, CassettePlayer, CassetteResult, LawResults, PluginProject};
use runbook_model::exit_code;

use crate::display::{print, safe, status};
use crate::{args, frontend};

/// Runs a project's unit tests, build, cassettes and cases, and stops at the first failure.
pub(crate) async fn run(args: &args::Project) -> Result<u8, ControllerError> {
    Ok(test_project(&args.dir).await?.1)
}

/// Tests a project. Returns the plugin's name, the exit code, and the judgements if it has cases.
pub(crate) async fn test_project(dir: &Path) -> Result<(String, u8, Option<LawResults>), ControllerError> {
    let frontend = frontend::plain();
    let project = PluginProject::open(dir)?;
    status("compiling and running the unit tests ...");
    project.unit_tests()?;
    status("unit tests passed");

    status("building the component ...");
    let path = project.build()?;
    plugin::load_component(&project.name, &path, &frontend).await?;
    status("the component loads, and says of itself what its manifest says");

    let cassettes = replay_cassettes(&project, &path, &frontend).await?;
    status(&format!("{cassettes} cassettes: it acts as it did when they were recorded"));
    if !project.dir.join("cases").is_dir() {
        return Ok((project.name, exit_code::SUCCESS, None));
    }
    status("holding the cases against the laws ...");
    let (code, results) = super::verify::judge(&args::Laws::of_project(dir)).await?;
    Ok((project.name, code, Some(results)))
}

/// Replays all cassettes of a project, and returns their number. Fails if the plugin acts differently in any of them.
async fn replay_cassettes(
    project: &PluginProject,
    component: &Path,
    frontend: &Frontend,
) -> Result<usize, ControllerError> {
    let files = plugin::cassette_files(&project.dir.join("cassettes"));
    if files.is_empty() {
        return Ok(0);
    }
    let player = CassettePlayer::new(&project.name, component, frontend).await?;
    let mut different = 0;
    for file in &files {
        different += usize::from(!show_cassette(file, &player.replay(file).await?));
    }
    if different == 0 {
        return Ok(files.len());
    }
    Err(ControllerError::failed(format!("{different} of {} cassettes: the plugin acts differently now", files.len()))
        .hint("where that is meant, record them anew with `runbook plugin record`"))
}

/// Prints the result of a cassette, and returns true if the plugin acts as recorded.
fn show_cassette(file: &Path, result: &CassetteResult) -> bool {
    let file = file.display();
    let (mut same, mut calls) = (true, 0);
    for (instance, compared) in &result.attempts {
        calls += compared.same;
        if let Some(difference) = &compared.difference {
            same = false;
            print(&format!("{file}: {instance}: differs after {} calls: {}", compared.same, safe(difference)));
        }
    }
    if same {
        status(&format!("{file}: the same, {calls} calls"));
    } else if let Some(version) = &result.other_version {
        status(&format!("{file}: it was recorded with another manifest (version {version})"));
    }
    same
}
