//! `runbook plugin doc`.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

use runbook_controller::error::{ControllerError, ErrorKind};
use runbook_controller::{documents, plugin};
use runbook_model::exit_code;

use super::page;
use crate::display::{print_raw, status};
use crate::{args, frontend};

/// Prints or saves the reference page of a plugin.
pub(crate) async fn run(args: &args::Doc) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let (loaded, own_examples) = plugin::find_documented(&args.plugin, &frontend).await?;
    let mut examples = Vec::new();
    for file in plugin::example_files(args.examples.as_deref().or(own_examples.as_deref()))? {
        status(&format!("trying {}", file.display()));
        let example = plugin::read_example(&file, &frontend)?;
        let planned = example.can_plan.then(|| plan(&file)).transpose()?;
        examples.push((example, planned));
    }
    let page = page::page(&loaded, &examples);
    match &args.output {
        None => print_raw(&page),
        Some(file) => documents::save(file, &page)?,
    }
    Ok(exit_code::SUCCESS)
}

/// Returns the output of `runbook plan` for an example. A child process keeps that output apart from the page.
fn plan(file: &Path) -> Result<String, ControllerError> {
    let program = env::current_exe().map_err(ControllerError::internal)?;
    let mut command = Command::new(program);
    let output = command.args(["plan", "--verbose"]).arg(file).env("NO_COLOR", "1").stdin(Stdio::null()).output();
    let output = output.map_err(ControllerError::internal)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr = stderr.trim().trim_start_matches("error: ");
    let error = ControllerError::invalid(format!("{} cannot be planned: {stderr}", file.display()));
    // A refusal keeps its exit code. It usually means that the newly built component isn't granted yet.
    let refused = output.status.code() == Some(i32::from(exit_code::REFUSED));
    Err(if refused { ControllerError { kind: ErrorKind::Refused, ..error } } else { error })
}
