//! `runbook report`.

use runbook_controller::documents::{self, DocumentFormat};
use runbook_controller::error::ControllerError;
use runbook_controller::run_folders;
use runbook_model::exit_code;

use crate::args;
use crate::display::{hint, print_raw};

/// Prints or saves the report of a run.
pub(crate) fn run(args: &args::Report) -> Result<u8, ControllerError> {
    let name = run_folders::find(args.run.as_deref())?;
    let (format, output) = match (&args.html, args.format) {
        (Some(file), _) => (DocumentFormat::Html, Some(file)),
        (None, args::Format::Html) => (DocumentFormat::Html, args.output.as_ref()),
        (None, args::Format::Md) => (DocumentFormat::Markdown, args.output.as_ref()),
    };
    let text = documents::report(&name, format)?;
    match output {
        Some(file) => {
            documents::save(file, &text)?;
            hint(&format!("{} tells of the run {name}", file.display()));
        }
        None => print_raw(&text),
    }
    Ok(exit_code::SUCCESS)
}
