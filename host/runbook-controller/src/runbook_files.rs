//! Collects the local files that a runbook needs, so that a bundle or a pod can have a copy of them.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use runbook_language::parse::{join_path, join_source};
use runbook_language::plan::InputFrom;
use runbook_model::pack_source::PackSource;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck, LoadedRunbook};

/// The files of a runbook.
pub(crate) struct RunbookFiles {
    /// The deepest folder that contains all of `files`.
    pub(crate) base: PathBuf,
    /// The runbook, relative to `base`.
    pub(crate) main: PathBuf,
    /// Files and folders, relative to `base`.
    pub(crate) files: BTreeSet<PathBuf>,
    /// Files and folders that are named with `~/`, relative to the user's home.
    pub(crate) home: BTreeSet<PathBuf>,
}

/// Loads a runbook and collects its files. This changes the process's current folder to the runbook's.
pub(crate) fn collect(file: &Path, frontend: &Frontend) -> Result<(LoadedRunbook, RunbookFiles), ControllerError> {
    let canonical = file.canonicalize();
    let canonical = canonical.map_err(|error| ControllerError::usage(format!("{}: {error}", file.display())))?;
    let (Some(folder), Some(name)) = (canonical.parent(), canonical.file_name()) else {
        return Err(ControllerError::usage(format!("{} is no file", file.display())));
    };
    // Loaded from its own folder, the runbook's relative paths stay relative, and so differ from absolute ones.
    std::env::set_current_dir(folder)
        .map_err(|error| ControllerError::usage(format!("{}: {error}", folder.display())))?;
    let name = Path::new(name);
    let loaded = load::load(name, FileCheck::Exists, frontend)?;

    let mut named = loaded.files.clone();
    named.insert(name.to_string_lossy().into_owned());
    for level in loaded.runbook.with_includes() {
        named.extend(level.plugins.values().map(|path| join_path(&level.file, path)));
        for source in level.packs.values() {
            if let Ok(PackSource::Path(path)) = PackSource::parse(&join_source(&level.file, source)) {
                named.insert(path);
            }
        }
    }
    let inputs = loaded.runbook.inputs.iter().filter(|input| input.kind != runbook_language::plan::InputType::Secret);
    for from in inputs.filter_map(|input| input.from.as_ref()) {
        if let InputFrom::File(path) | InputFrom::FileKey { file: path, .. } = from {
            named.insert(path.clone());
        }
    }
    if Path::new("runbook.lock").exists() {
        named.insert("runbook.lock".to_owned());
    }

    let runbook_files = arrange(folder, name, &named)?;
    Ok((loaded, runbook_files))
}

/// Sorts the named paths into those below the home and those near the runbook. Absolute paths are refused.
fn arrange(folder: &Path, name: &Path, named: &BTreeSet<String>) -> Result<RunbookFiles, ControllerError> {
    let (mut relative, mut home, mut absolute) = (Vec::new(), BTreeSet::new(), Vec::new());
    for path in named {
        match path.strip_prefix("~/") {
            Some(rest) => drop(home.insert(normalize(Path::new(rest)))),
            None if path.starts_with('/') => absolute.push(path.as_str()),
            None => relative.push(normalize(Path::new(path))),
        }
    }
    if !absolute.is_empty() {
        let error = ControllerError::usage(format!("these files can't be taken along: {}", absolute.join(", ")));
        return Err(
            error.hint("name them relative to the runbook, or with ~/: an absolute path isn't the same elsewhere")
        );
    }

    let up = |path: &PathBuf| path.components().take_while(|part| *part == Component::ParentDir).count();
    let up = relative.iter().map(up).max().unwrap_or_default();
    let base = folder.ancestors().nth(up).unwrap_or(Path::new("/")).to_path_buf();
    let from_base = |path: &Path| normalize(&folder.strip_prefix(&base).unwrap_or(Path::new("")).join(path));
    Ok(RunbookFiles { main: from_base(name), files: relative.iter().map(|path| from_base(path)).collect(), base, home })
}

/// Removes `.` from a path, and resolves each `..` that isn't at its beginning.
fn normalize(path: &Path) -> PathBuf {
    let mut normalize = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if normalize.file_name().is_some() => drop(normalize.pop()),
            other => normalize.push(other),
        }
    }
    normalize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(named: &[&str]) -> Result<RunbookFiles, ControllerError> {
        let named = named.iter().map(|path| (*path).to_owned()).collect();
        arrange(Path::new("/home/ann/lab/dr"), Path::new("dr.toml"), &named)
    }

    #[test]
    fn files_keep_their_places_to_one_another() {
        let found =
            of(&["dr.toml", "../hosts.toml", "files/./a/../b.conf", "~/.ssh/id"]).expect("all can be taken along");
        assert_eq!((found.base.as_path(), found.main.as_path()), (Path::new("/home/ann/lab"), Path::new("dr/dr.toml")));
        let files: Vec<_> = found.files.iter().map(|path| path.display().to_string()).collect();
        assert_eq!(files, ["dr/dr.toml", "dr/files/b.conf", "hosts.toml"]);
        assert!(found.home.contains(Path::new(".ssh/id")));
        let Err(error) = of(&["dr.toml", "/srv/image"]) else { panic!("it can't be taken along") };
        assert!(error.message.contains("/srv/image"), "{}", error.message);
    }
}
