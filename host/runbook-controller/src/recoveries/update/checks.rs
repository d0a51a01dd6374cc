//! The checks that come before an update writes anything.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use runbook_language::diagnostic::has_errors;
use runbook_language::parse::{self, Document, join_path};

use super::FileChange;
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;
use crate::load::LoadedRunbook;
use crate::run_folders::{self, RunSettings};

/// The files as they will be after an update. `None` stands for one that is removed.
struct UpdatedFiles<'a>(BTreeMap<String, Option<&'a str>>);

impl parse::Files for UpdatedFiles<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        // An include may lead out of a folder that only the update creates.
        let direct = path.rsplit_once("/../").and_then(|(folder, rest)| {
            let is_updated = self.0.keys().any(|file| Path::new(file).parent() == Some(Path::new(folder)));
            is_updated.then(|| join_path(folder, rest))
        });
        let path = direct.as_deref().unwrap_or(path);
        match self.0.get(path) {
            Some(text) => text.map(str::to_owned).ok_or_else(|| io::ErrorKind::NotFound.into()),
            None => files::read_text(Path::new(path)).map_err(io::Error::other),
        }
    }
}

/// Checks the runbook as it will be after these changes.
pub(super) fn validate(
    file: &Path,
    changes: &[FileChange],
    frontend: &Frontend,
) -> Result<LoadedRunbook, ControllerError> {
    let name = file.to_string_lossy();
    let updated = UpdatedFiles(changes.iter().map(|it| (join_path(&name, &it.path), it.new.as_deref())).collect());
    let text = parse::Files::read(&updated, &name).map_err(ControllerError::usage)?;
    let document = Document::parse(&name, text);
    let catalog = Catalog::of(&document.mentions(&updated), file, frontend)?;
    let (runbook, diagnostics) = document.load(&updated, &catalog);
    if let Some(runbook) = runbook.filter(|_| !has_errors(&diagnostics)) {
        return Ok(LoadedRunbook::unstored(runbook, catalog));
    }
    frontend.notices.diagnostics(&diagnostics);
    Err(ControllerError::invalid(format!("{name} would have these mistakes after the update; nothing was changed"))
        .hint(format!("`runbook validate {name}` shows whether it has them already"))
        .hint("if an edit of yours doesn't fit the new version, take it out, update, and make it again"))
}

/// Fails if a run of this file is unfinished, because `resume` would continue it with other steps.
pub(super) fn no_open_run(file: &Path) -> Result<(), ControllerError> {
    let runs = run_folders::names()?;
    let canonical = file.canonicalize().ok();
    for (run, summary) in runs.iter().zip(run_folders::summaries(&runs)?) {
        if summary.as_ref().is_ok_and(|summary| !summary.is_open) {
            continue;
        }
        let is_of_file = match RunSettings::load(run) {
            Ok(settings) => settings.path.canonicalize().ok() == canonical,
            Err(_) => summary.is_ok_and(|summary| Path::new(&summary.file).file_name() == file.file_name()),
        };
        if is_of_file {
            let error = format!("the run {run} of {} is unfinished; nothing was changed", file.display());
            return Err(ControllerError::refused(error)
                .hint(format!("finish or undo it first: `runbook next {run}` says how"))
                .hint(
                    "with --force, `resume` continues it with the new steps, and may repeat what they have renamed",
                ));
        }
    }
    Ok(())
}
