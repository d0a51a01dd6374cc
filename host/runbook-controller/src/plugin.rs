//! Tools for plugin authors: creating, building, testing and documenting a plugin.

mod cassettes;
mod examples;
mod laws;
mod project;
mod record;
mod scaffold;
mod sources;

use std::path::Path;
use std::sync::Arc;

use runbook_packs::MAX_COMPONENT;
use runbook_plugins::{Host, Loaded, Options};

use crate::dirs;
use crate::error::ControllerError;
use crate::frontend::Frontend;

pub use cassettes::{CassettePlayer, CassetteResult, cassette_files};
pub use examples::{PluginExample, example_files, find_documented, read_example};
pub use laws::{LawOptions, LawResults, verify};
pub use project::PluginProject;
pub use record::{RecordOptions, Recording, record};
pub use scaffold::{PluginLanguage, Scaffolded, create_project, update_sdk};

/// Loads a component as a run would: it is parsed, checked against the host's interfaces, compiled, and its description
/// is compared with its manifest. Also returns its size in bytes.
pub async fn load_component(
    name: &str,
    path: &Path,
    frontend: &Frontend,
) -> Result<(Arc<Loaded>, usize), ControllerError> {
    let bytes = runbook_files::read_data(path)
        .map_err(|error| ControllerError::refused(format!("{}: {error}", path.display())))?;
    let size = bytes.len();
    let (compiling, compile_timeout) = (frontend.on_slow_compile, crate::catalog::compile_timeout()?);
    let options = Options { cache_dir: dirs::plugin_cache().ok(), compiling, compile_timeout, ..Options::default() };
    let host = Host::new(options).map_err(ControllerError::internal)?;
    let loaded = host.load(name, bytes).map_err(ControllerError::refused)?;
    host.prepare(name).await.map_err(|error| ControllerError::refused(format!("plugin `{name}`: {error}")))?;
    Ok((loaded, size))
}

/// Reads the manifest and imports of a component file, without compiling it.
pub fn read_component(path: &Path) -> Result<Loaded, ControllerError> {
    let bytes = runbook_packs::read_file(path, MAX_COMPONENT)
        .map_err(|error| ControllerError::usage(format!("{}: {error}", path.display())))?;
    let component = runbook_packs::read(&bytes)
        .map_err(|error| ControllerError::refused(format!("{} is not a plugin: {error}", path.display())))?;
    Ok(Loaded { manifest: component.manifest, sha256: component.sha256, imports: component.imports })
}
