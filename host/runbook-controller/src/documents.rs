//! Produces the report of a run, and the printable sheet of a runbook.

use std::path::Path;
use std::sync::Arc;

use runbook_engine::options::Actions as _;
use runbook_language::expr;
use runbook_report::report::{Report, html, markdown};
use runbook_report::sheet::{Sheet, SheetHeader};

use crate::error::ControllerError;
use crate::frontend::Frontend;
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
    let made = jiff::Timestamp::now().to_zoned(clock::local_time()).strftime("%Y-%m-%d").to_string();
    let header = SheetHeader { printed_at: made, program: env!("CARGO_PKG_VERSION"), about: &about, render: &say };
    let sheet = Sheet::new(&runbook, &hosts, &clusters, &plan.records, &header);
    match format {
        DocumentFormat::Markdown => sheet.markdown().map_err(ControllerError::internal),
        DocumentFormat::Html => sheet.html().map_err(ControllerError::internal),
    }
}

/// Writes a document to a file that the user named.
pub fn save(file: &Path, text: &str) -> Result<(), ControllerError> {
    files::write(file, text)
}
