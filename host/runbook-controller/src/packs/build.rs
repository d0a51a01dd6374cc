//! Builds a pack from a folder with a `pack.toml`.

use std::path::{Path, PathBuf};

use runbook_language::diagnostic::has_errors;
use runbook_language::parse::{Document, Files};
use runbook_language::plan::Runbook;
use runbook_model::words::safe;
use runbook_packs::config::FileKind;
use runbook_packs::pack::Pack;
use runbook_packs::source::{self, BuildError};

use super::write_or_hint;
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::plugin::PluginProject;

/// Reads the files of a pack for the parser.
struct PackFiles<'a>(&'a Pack);

impl Files for PackFiles<'_> {
    fn read(&self, path: &str) -> std::io::Result<String> {
        let bytes = self.0.file(path).ok_or_else(|| std::io::Error::other("it is no file of the pack"))?;
        String::from_utf8(bytes.to_vec()).map_err(std::io::Error::other)
    }
}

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
    check_runbooks(&pack, frontend)?;
    let config = &pack.config;
    let name = format!("{}-{}.pack", config.name.replace('/', "-"), config.version);
    let path = output.unwrap_or_else(|| PathBuf::from(name));
    write_or_hint(&pack, &path, "-o names another file, or an empty folder")?;
    Ok((pack, path))
}

/// Validates each runbook of a pack against the standard plugins and those of the pack.
fn check_runbooks(pack: &Pack, frontend: &Frontend) -> Result<(), ControllerError> {
    for file in pack.config.files.iter().filter(|file| file.kind == FileKind::Runbook && is_toml(&file.path)) {
        let files = PackFiles(pack);
        let text =
            files.read(&file.path).map_err(|error| ControllerError::invalid(format!("{}: {error}", file.path)))?;
        let document = Document::parse(&file.path, text);
        let catalog = Catalog::of_pack(&document.mentions(&files), pack, frontend)?;
        let (runbook, diagnostics) = document.load(&files, &catalog);
        frontend.notices.diagnostics(&diagnostics);
        if has_errors(&diagnostics) {
            return Err(ControllerError::mistakes(&file.path, diagnostics.len()));
        }
        let levels = runbook.iter().flat_map(Runbook::with_includes);
        for (plugin, path) in levels.flat_map(|level| &level.plugins) {
            let (runbook, name, version) = (&file.path, &pack.config.name, &pack.config.version);
            frontend.hint(&format!(
                "{runbook} takes `{plugin}` from {}, which nobody else has; a plugin of this pack is named under \
                 [packs], as {plugin} = \"{name}:{version}\"",
                safe(path)
            ));
        }
    }
    Ok(())
}

fn is_toml(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|ending| ending == "toml")
}
