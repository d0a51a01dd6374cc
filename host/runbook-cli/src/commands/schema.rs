//! `runbook schema`.

use std::io::Write as _;

use runbook_controller::catalog::Catalog;
use runbook_controller::error::ControllerError;
use runbook_controller::load::{self, FileCheck};
use runbook_model::exit_code;
use runbook_model::manifest::Manifest;

use crate::{args, frontend};

/// Prints the JSON Schema of the language.
pub(crate) fn run(args: &args::Schema) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let standard = Catalog::standard(&frontend)?;
    let loaded = args.file.as_deref().map(|file| load::load(file, FileCheck::Skip, &frontend)).transpose()?;
    let third_party = loaded.map(|loaded| loaded.catalog);
    let is_third_party = |manifest: &&Manifest| standard.loaded(&manifest.name).is_none();
    let third_party = third_party.iter().flat_map(Catalog::manifests).filter(is_third_party);
    let schema = runbook_language::schema_json::schema(standard.manifests().chain(third_party));
    let text = serde_json::to_string_pretty(&schema).map_err(ControllerError::internal)?;
    let _ = writeln!(std::io::stdout().lock(), "{text}");
    Ok(exit_code::SUCCESS)
}
