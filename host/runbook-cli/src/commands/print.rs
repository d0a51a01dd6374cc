//! `runbook print`.

use std::io::Write as _;
use std::sync::Arc;

use runbook_engine::run::Actions as _;
use runbook_language::expr::{self, Scope};
use runbook_model::exit_code;
use runbook_report::sheet::{Sheet, SheetHeader};

use crate::args;
use crate::commands::exec::make_plan;
use crate::display::{Records, hint};
use crate::error::CliError;
use crate::runs_dir;
use crate::session;

/// Puts a recovery on paper.
pub(crate) async fn run(args: &args::Print) -> Result<u8, CliError> {
    let session = session::prepare_without_secrets(&args.given.file, &args.given.vars).await?;
    let (runbook, catalog) = (session.runbook.clone(), Arc::clone(&session.catalog));
    let (hosts, clusters) = (session.inventory.hosts.clone(), session.inventory.clusters.clone());
    let scope = Scope {
        inputs: session.inputs.values.clone(),
        vars: session.inputs.vars.clone(),
        hosts: Arc::clone(&session.inputs.hosts),
        ..Scope::default()
    };
    let records = Arc::new(Records::default());
    make_plan(session, false, Arc::clone(&records) as _, true).await?;
    let about = |plugin: &str, action: &str| catalog.action(plugin, action).map(|(action, _)| action.summary.clone());
    // What only the run knows stays as it is written.
    let say = |text: &str| match expr::render(&text.into(), &scope) {
        Ok(rendered) => rendered.value.as_str().unwrap_or(text).to_owned(),
        Err(_) => text.to_owned(),
    };
    let made = jiff::Timestamp::now().to_zoned(runs_dir::local_time()).strftime("%Y-%m-%d").to_string();
    let imprint = SheetHeader { made, program: env!("CARGO_PKG_VERSION"), about: &about, say: &say };
    let sheet = Sheet::new(&runbook, &hosts, &clusters, &records.take(), &imprint);
    match &args.html {
        Some(file) => {
            let page = sheet.html().map_err(CliError::internal)?;
            std::fs::write(file, page).map_err(|error| CliError::usage(format!("{}: {error}", file.display())))?;
            hint(&format!("print {} now: when you need it, there may be no power", file.display()));
        }
        None => {
            let text = sheet.markdown().map_err(CliError::internal)?;
            // Whoever closed the pipe has seen enough.
            let _ = std::io::stdout().lock().write_all(text.as_bytes());
        }
    }
    Ok(exit_code::SUCCESS)
}
