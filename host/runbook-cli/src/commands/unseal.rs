//! `runbook unseal`, which the script of a bundle calls.

use runbook_controller::bundle;
use runbook_controller::error::ControllerError;
use runbook_model::exit_code;

use crate::{args, frontend};

/// Decrypts the secrets of a bundle.
pub(crate) fn run(args: &args::Unseal) -> Result<u8, ControllerError> {
    bundle::unseal(&args.file, &args.folder, &frontend::plain())?;
    Ok(exit_code::SUCCESS)
}
