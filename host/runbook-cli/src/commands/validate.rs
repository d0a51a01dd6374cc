//! `runbook validate`.

use std::io::Write as _;

use runbook_controller::consent;
use runbook_controller::error::ControllerError;
use runbook_controller::load::{self, FileCheck};
use runbook_controller::recoveries::Corrections;
use runbook_language::diagnostic::has_errors;
use runbook_model::exit_code;

use crate::{args, frontend};

/// Reports every mistake of the runbooks, the grants that they still need, and the corrections that they lack.
pub(crate) fn run(args: &args::Validate) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let mut code = exit_code::SUCCESS;
    for file in &args.files {
        let (loaded, mut diagnostics) = load::check(file, FileCheck::Strict, &frontend)?;
        if let Some(loaded) = &loaded {
            diagnostics.extend(consent::notes(&loaded.runbook, &loaded.catalog));
        }
        let mistakes = diagnostics.len();
        diagnostics.extend(Corrections::missing_in(file).map(|corrections| corrections.warning()));
        if args.json {
            let mut out = std::io::stdout().lock();
            for diagnostic in &diagnostics {
                let _ = writeln!(out, "{}", diagnostic.to_json());
            }
        } else {
            frontend.notices.diagnostics(&diagnostics);
        }
        match loaded {
            Some(loaded) if !has_errors(&diagnostics) => {
                if !args.json {
                    let count = loaded.runbook.steps.len();
                    let steps = if count == 1 { "step" } else { "steps" };
                    let _ = writeln!(anstream::stdout().lock(), "{}: {count} {steps}, no mistakes", file.display());
                }
            }
            _ => {
                code = exit_code::INVALID;
                let error = ControllerError::mistakes(&file.display().to_string(), mistakes);
                if !args.json {
                    crate::error::report(&error);
                }
            }
        }
    }
    Ok(code)
}
