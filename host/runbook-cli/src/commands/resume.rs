//! `runbook resume`.

use runbook_controller::error::ControllerError;
use runbook_controller::gate::Approvals;
use runbook_controller::run::{self, ResumeOptions};

use super::exec::show_result;
use crate::{args, frontend};

/// Continues an unfinished run.
pub(crate) async fn run(args: args::Resume) -> Result<u8, ControllerError> {
    let options = ResumeOptions {
        faults: args.drill.faults()?,
        run: args.run,
        moved_runbook: args.moved.file,
        vars: args.vars,
        asks_about_edits: false,
        approvals: Approvals { all: args.yes, steps: args.approve },
    };
    let (frontend, short) = frontend::with_output(args.json, args.detail.verbose);
    let result = run::resume(options, &frontend).await;
    short.iter().for_each(|short| short.flush());
    Ok(show_result(&result?, args.json, short.as_deref()))
}
