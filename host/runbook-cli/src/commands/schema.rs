//! `runbook schema`.

use std::io::Write as _;

use runbook_controller::catalog::Catalog;
use runbook_controller::error::ControllerError;
use runbook_controller::load::{self, FileCheck};
use runbook_language::schema_json;
use runbook_model::exit_code;

use crate::{args, frontend};

/// Prints the JSON Schema of the language.
pub(crate) fn run(args: &args::Schema) -> Result<u8, ControllerError> {
    let schema = if args.inventory { schema_json::inventory_schema() } else { runbook_schema(args)? };
    let text = serde_json::to_string_pretty(&schema).map_err(ControllerError::internal)?;
    let _ = writeln!(std::io::stdout().lock(), "{text}");
    Ok(exit_code::SUCCESS)
}

fn runbook_schema(args: &args::Schema) -> Result<serde_json::Value, ControllerError> {
    let frontend = frontend::plain();
    let standard = Catalog::standard(&frontend)?;
    let loaded = args.file.as_deref().map(|file| load::load(file, FileCheck::Skip, &frontend)).transpose()?;
    let mut manifests = standard.manifests_for_editors();
    let mut third_party = loaded.map(|loaded| loaded.catalog.manifests_for_editors()).unwrap_or_default();
    third_party.retain(|manifest| manifests.iter().all(|known| known.name != manifest.name));
    manifests.append(&mut third_party);
    Ok(schema_json::schema(&manifests))
}
