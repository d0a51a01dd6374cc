//! `runbook plugin record`.

use runbook_controller::error::ControllerError;
use runbook_controller::plugin::{self, RecordOptions, Recording};
use runbook_model::exit_code;

use crate::display::{hint, safe, status};
use crate::{args, frontend};

/// Records a step of a run as a cassette.
pub(crate) fn run(args: &args::Record) -> Result<u8, ControllerError> {
    let options = RecordOptions {
        run: args.run.clone(),
        step: args.step.clone(),
        with_private: args.with_private,
        output: args.output.clone(),
    };
    let Recording { file, step, records, private } = plugin::record(&options, &frontend::plain())?;
    status(&format!(
        "{}: {records} records of `{step}`; read it before you share it: what the plugin was answered stands in it",
        file.display()
    ));
    if !private.is_empty() {
        hint(&format!(
            "it has no contents of files, so it can't be replayed past them: {} may be private; --with-private \
             includes them",
            safe(&private.join(", "))
        ));
    }
    Ok(exit_code::SUCCESS)
}
