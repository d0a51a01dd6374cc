//! `runbook status`.

use runbook_controller::error::ControllerError;
use runbook_controller::session::SessionRequest;
use runbook_controller::{documents, status};
use runbook_model::exit_code;

use crate::display::{print, print_status};
use crate::{args, frontend};

/// Shows whether the runbooks of a folder could recover their hosts today.
pub(crate) async fn run(args: &args::Status) -> Result<u8, ControllerError> {
    if let Some(file) = &args.export {
        print(&status::export(file)?);
        return Ok(exit_code::SUCCESS);
    }
    if let Some(file) = args.open.clone() {
        let request = SessionRequest { file, vars: args.vars.clone(), ..SessionRequest::default() };
        print(&status::export_repositories(&request, &frontend::plain()).await?);
        return Ok(exit_code::SUCCESS);
    }
    if args.refresh {
        status::refresh(&args.folder, &frontend::plain()).await?;
    }
    if !args.retire.is_empty() {
        status::retire(&args.folder, &args.retire)?;
    }
    if !args.waive.is_empty() {
        status::waive(&args.folder, &args.waive)?;
    }
    let status = status::gather(&args.folder)?;
    if let Some(file) = &args.html {
        documents::save(file, &runbook_report::status::html(&status).map_err(ControllerError::internal)?)?;
    }
    if args.json {
        print(&serde_json::to_string(&status).map_err(ControllerError::internal)?);
    } else {
        print_status(&status);
    }
    Ok(if status.attention.is_empty() { exit_code::SUCCESS } else { exit_code::CHANGES })
}
