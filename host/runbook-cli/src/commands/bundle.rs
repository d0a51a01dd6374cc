//! `runbook bundle`.

use runbook_controller::bundle::{self, Bundle, BundleOptions};
use runbook_controller::error::ControllerError;
use runbook_model::exit_code;
use runbook_report::sheet::shell_quote;

use crate::display::{hint, print};
use crate::{args, frontend};

/// Copies a runbook with everything that it needs into a folder.
pub(crate) async fn run(args: args::Bundle) -> Result<u8, ControllerError> {
    let args::RunbookAndVars { file, vars } = args.given;
    let options = BundleOptions {
        file,
        vars,
        folder: args.folder,
        programs: args.program,
        secrets: args.secrets,
        offline: args.offline,
    };
    let Bundle { folder: out, unencrypted_keys: keys, opened_files } =
        bundle::create(&options, &frontend::plain()).await?;
    print(&format!("{} is complete: sh {} exec", out.display(), shell_quote(&out.join("run").to_string_lossy())));
    if !keys.is_empty() {
        hint(&format!("it holds private keys in plain, since steps need them: {}", keys.join(", ")));
    }
    if !opened_files.is_empty() {
        hint(&format!("everybody can read its copies of these private files: {}", opened_files.join(", ")));
    }
    if !args.secrets {
        hint("it has no keys and no secrets; --secrets adds them, encrypted");
    }
    Ok(exit_code::SUCCESS)
}
