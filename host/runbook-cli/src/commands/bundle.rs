//! `runbook bundle`.

use runbook_controller::bundle::{self, Bundle, BundleOptions};
use runbook_controller::error::ControllerError;
use runbook_model::exit_code;

use crate::display::{hint, print};
use crate::{args, frontend};

/// Copies a runbook with everything that it needs into a folder.
pub(crate) fn run(args: args::Bundle) -> Result<u8, ControllerError> {
    let args::RunbookAndVars { file, vars } = args.given;
    let options = BundleOptions { file, vars, folder: args.folder, programs: args.program, secrets: args.secrets };
    let Bundle { folder: out, unencrypted_keys: keys } = bundle::create(&options, &frontend::plain())?;
    print(&format!("{} is complete: sh {}", out.display(), out.join("run exec").display()));
    if !keys.is_empty() {
        hint(&format!("it holds private keys in plain, since steps need them: {}", keys.join(", ")));
    }
    if !args.secrets {
        hint("it has no keys and no secrets; --secrets adds them, encrypted");
    }
    Ok(exit_code::SUCCESS)
}
