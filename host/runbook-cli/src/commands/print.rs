//! `runbook print`.

use runbook_controller::documents::{self, DocumentFormat};
use runbook_controller::error::ControllerError;
use runbook_model::exit_code;

use crate::display::{hint, print_raw};
use crate::{args, frontend};

/// Prints or saves a runbook as a sheet for paper.
pub(crate) async fn run(args: &args::Print) -> Result<u8, ControllerError> {
    let format = if args.html.is_some() { DocumentFormat::Html } else { DocumentFormat::Markdown };
    let frontend = frontend::with_progress(false);
    let text = documents::sheet(&args.given.file, &args.given.vars, format, args.offline, &frontend).await?;
    match &args.html {
        Some(file) => {
            documents::save(file, &text)?;
            hint(&format!("print {} now: when you need it, there may be no power", file.display()));
        }
        None => print_raw(&text),
    }
    Ok(exit_code::SUCCESS)
}
