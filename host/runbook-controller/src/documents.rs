//! Produces the report of a run, and the printable sheet of a runbook.

use std::path::Path;
use std::sync::Arc;

use runbook_engine::options::Actions as _;
use runbook_language::expr::{self, Scope};
use runbook_language::plan::Runbook;
use runbook_model::event::Instance;
use runbook_report::report::{Report, html, markdown};
use runbook_report::sheet::{Instructions, Sheet, SheetHeader, StepValues};

use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::known_inputs::known_inputs;
use crate::{clock, files, launch, run_folders, session};

/// The format of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DocumentFormat {
    /// Markdown.
    Markdown,
    /// A single HTML page.
    Html,
}

/// Renders the report of a run, by the run's full name.
pub fn report(run: &str, format: DocumentFormat) -> Result<String, ControllerError> {
    let report =
        Report::of(run_folders::read(run)?).map_err(|error| ControllerError::invalid(format!("{run}: {error}")))?;
    let zone = clock::local_time();
    let text = match format {
        DocumentFormat::Markdown => markdown::markdown(&report, &zone),
        DocumentFormat::Html => html::html(&report, &zone),
    };
    text.map_err(ControllerError::internal)
}

/// Renders a runbook as a sheet for paper. No target is contacted, and no secret is read.
pub async fn sheet(
    file: &Path,
    vars: &[(String, String)],
    format: DocumentFormat,
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    let session = session::prepare_without_secrets(file, vars, frontend).await?;
    let (runbook, catalog) = (session.runbook.clone(), Arc::clone(&session.catalog));
    let (hosts, clusters) = (session.inventory.hosts.clone(), session.inventory.clusters.clone());
    let scope = session.scope();
    let plan = launch::plan_offline(session, frontend).await?;

    let about = |plugin: &str, action: &str| catalog.action(plugin, action).map(|(action, _)| action.summary.clone());
    // A template that needs values from a run is printed as it is written.
    let say = |text: &str| match expr::render(&text.into(), &scope) {
        Ok(rendered) => rendered.value.as_str().unwrap_or(text).to_owned(),
        Err(_) => text.to_owned(),
    };
    let by_hand = |instance: &Instance, planned| instructions(&runbook, &catalog, &scope, instance, planned);
    let made = jiff::Timestamp::now().to_zoned(clock::local_time()).strftime("%Y-%m-%d").to_string();
    let header = SheetHeader {
        printed_at: made,
        program: env!("CARGO_PKG_VERSION"),
        about: &about,
        render: &say,
        by_hand: &by_hand,
    };
    let sheet = Sheet::new(&runbook, &hosts, &clusters, &plan.records, &header);
    match format {
        DocumentFormat::Markdown => sheet.markdown().map_err(ControllerError::internal),
        DocumentFormat::Html => sheet.html().map_err(ControllerError::internal),
    }
}

/// Returns the instructions that an action's manifest has for an instance of a step. `planned` has its values, unless
/// the plan couldn't start it because some of them depend on the run.
fn instructions(
    runbook: &Runbook,
    catalog: &Catalog,
    scope: &Scope,
    instance: &Instance,
    planned: Option<StepValues>,
) -> Option<Instructions> {
    let trail = runbook.trail(&instance.step)?;
    let step = trail.last()?;
    let action = catalog.action_of(&step.uses).filter(|action| !action.by_hand.is_empty())?;
    let values = planned.unwrap_or_else(|| {
        let roles = step.on.iter().map(|role| match (&instance.host, step.fan_out()) {
            (Some(host), Some(each)) if each == role => (role.role.clone(), vec![host.clone()]),
            _ => (role.role.clone(), role.on.candidates().to_vec()),
        });
        // An included runbook has its own inputs, so the scope doesn't apply to it.
        StepValues { inputs: known_inputs(step, action, (trail.len() == 1).then_some(scope)), roles: roles.collect() }
    });
    Some(match (Instructions::of(&action.by_hand, &values)?, &step.cluster) {
        (Instructions::Shell(lines), Some(cluster)) => Instructions::Shell(format!("# Cluster {cluster}:\n{lines}")),
        (instructions, _) => instructions,
    })
}

/// Writes a document to a file that the user named.
pub fn save(file: &Path, text: &str) -> Result<(), ControllerError> {
    files::write(file, text)
}
