//! `runbook done`.

use runbook_controller::error::ControllerError;
use runbook_controller::run::{self, DoneOptions, DoneResult};
use runbook_model::exit_code;

use crate::display::{Styles, hint, print, safe, status};
use crate::{args, frontend};

/// Records a step as done by hand, if the step agrees.
pub(crate) async fn run(args: args::Done) -> Result<u8, ControllerError> {
    let options =
        DoneOptions { run: args.run, moved_runbook: args.moved.file, step: args.step.clone(), because: args.because };
    let DoneResult { run, remaining } = run::mark_done(options, &frontend::with_progress(false)).await?;
    if remaining.is_empty() {
        print(&format!("{}: done by hand, and the step agrees", args.step));
        hint(&format!("runbook resume {run} continues after it"));
        return Ok(exit_code::SUCCESS);
    }
    for change in &remaining {
        let bad = Styles::BAD;
        status(&format!("{bad}not yet:{bad:#} {}", safe(change)));
    }
    print(&format!("{}: the step still finds something to do", args.step));
    Ok(exit_code::STEP_FAILED)
}
