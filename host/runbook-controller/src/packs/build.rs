//! Builds a pack from a folder with a `pack.toml`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runbook_packs::config::FileKind;
use runbook_packs::pack::Pack;
use runbook_packs::secret_files;
use runbook_packs::source::{self, BuildError};

use super::write_or_hint;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::plugin::PluginProject;
use crate::recoveries::{self, INVENTORY_FILE};

/// Builds the pack of a folder and writes it. Returns the pack and its path, which is `NAME-VERSION.pack` by default.
pub fn build(folder: &Path, output: Option<PathBuf>, frontend: &Frontend) -> Result<(Pack, PathBuf), ControllerError> {
    let convert = |error: BuildError| match &error {
        BuildError::Source { .. } | BuildError::Config(_) => ControllerError::invalid(&error),
        BuildError::Component { .. } | BuildError::Pack(_) => ControllerError::refused(&error),
        BuildError::Io { path, .. } if path.ends_with(source::SOURCE) => {
            ControllerError::usage(&error).hint("runbook pack build --help shows a pack.toml")
        }
        BuildError::Io { .. } | BuildError::NotOne { .. } | BuildError::Odd(_) => ControllerError::usage(&error),
    };
    // Outdated plugins are rebuilt, so that what others receive matches the sources.
    for project in source::plugins(folder).map_err(convert)?.iter().filter_map(|path| PluginProject::open(path).ok()) {
        if project.has_changed() {
            frontend.hint(&format!("{} has changed since it was built: building it again", project.dir.display()));
            project.build()?;
        }
    }

    let pack = source::build(folder).map_err(convert)?;
    note_inventories(folder, &pack, frontend);
    for source in secret_files::declared_in_pack(&pack).iter().filter(|it| it.is_relative() && folder.join(it).exists())
    {
        frontend.hint(&format!("{} is left out: a secret is read from it", source.display()));
    }
    recoveries::check_pack(&pack, frontend)?;
    let config = &pack.config;
    let name = format!("{}-{}.pack", config.name.replace('/', "-"), config.version);
    let path = output.unwrap_or_else(|| PathBuf::from(name));
    write_or_hint(&pack, &path, "-o names another file, or an empty folder")?;
    Ok((pack, path))
}

/// Tells the author of each inventory beside a runbook whether others get it.
fn note_inventories(folder: &Path, pack: &Pack, frontend: &Frontend) {
    let runbooks = pack.config.files.iter().filter(|file| file.kind == FileKind::Runbook);
    let paths: BTreeSet<PathBuf> = runbooks.map(|file| Path::new(&file.path).with_file_name(INVENTORY_FILE)).collect();
    for path in paths.iter().filter(|path| folder.join(path).exists()) {
        let path = path.to_string_lossy();
        frontend.hint(&match pack.file(&path) {
            Some(_) => format!("{path} is in the pack, because pack.toml names it: everybody can read your hosts"),
            None => format!("{path} is left out: `runbook new` asks others for their own hosts"),
        });
    }
}
