//! The files that a runbook is made of, wherever they are: so that they can be copied with it.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use runbook_language::parse::{join_path, join_source};
use runbook_language::plan::InputFrom;
use runbook_model::pack_source::PackSource;

use crate::args;
use crate::error::CliError;
use crate::session::{self, Loaded, ReadOp};

/// A runbook with its files.
pub(crate) struct Belongings {
    /// The folder that all of them are in, but for those of `home`.
    pub(crate) base: PathBuf,
    /// The runbook, from there.
    pub(crate) main: PathBuf,
    /// Files and folders, from there.
    pub(crate) files: BTreeSet<PathBuf>,
    /// Files and folders below the user's home.
    pub(crate) home: BTreeSet<PathBuf>,
}

/// Reads a runbook, and finds all that it names. From then on, the program works in the runbook's folder.
pub(crate) fn gather(given: &args::Given) -> Result<(Loaded, Belongings), CliError> {
    let whole = given.file.canonicalize();
    let whole = whole.map_err(|error| CliError::usage(format!("{}: {error}", given.file.display())))?;
    let (Some(folder), Some(name)) = (whole.parent(), whole.file_name()) else {
        return Err(CliError::usage(format!("{} is no file", given.file.display())));
    };
    // A path that begins at the runbook is told from an absolute one that way.
    std::env::set_current_dir(folder).map_err(|error| CliError::usage(format!("{}: {error}", folder.display())))?;
    let name = Path::new(name);
    let loaded = session::load(name, ReadOp::Yes)?;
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
        if let InputFrom::File(path) = from {
            named.insert(path.clone());
        }
    }
    if Path::new("runbook.lock").exists() {
        named.insert("runbook.lock".to_owned());
    }
    let belongings = sorted(folder, name, &named)?;
    Ok((loaded, belongings))
}

fn sorted(folder: &Path, name: &Path, named: &BTreeSet<String>) -> Result<Belongings, CliError> {
    let (mut beside, mut home, mut far) = (Vec::new(), BTreeSet::new(), Vec::new());
    for path in named {
        match path.strip_prefix("~/") {
            Some(rest) => drop(home.insert(plain(Path::new(rest)))),
            None if path.starts_with('/') => far.push(path.as_str()),
            None => beside.push(plain(Path::new(path))),
        }
    }
    if !far.is_empty() {
        let error = CliError::usage(format!("these files can't be taken along: {}", far.join(", ")));
        return Err(
            error.hint("name them relative to the runbook, or with ~/: an absolute path isn't the same elsewhere")
        );
    }
    let up = |path: &PathBuf| path.components().take_while(|part| *part == Component::ParentDir).count();
    let up = beside.iter().map(up).max().unwrap_or_default();
    let base = folder.ancestors().nth(up).unwrap_or(Path::new("/")).to_path_buf();
    let from_base = |path: &Path| plain(&folder.strip_prefix(&base).unwrap_or(Path::new("")).join(path));
    Ok(Belongings { main: from_base(name), files: beside.iter().map(|path| from_base(path)).collect(), base, home })
}

/// A path without `.`, and with `..` at its beginning alone.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if plain.file_name().is_some() => drop(plain.pop()),
            other => plain.push(other),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(named: &[&str]) -> Result<Belongings, CliError> {
        let named = named.iter().map(|path| (*path).to_owned()).collect();
        sorted(Path::new("/home/ann/lab/dr"), Path::new("dr.toml"), &named)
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
        assert!(error.what.contains("/srv/image"), "{}", error.what);
    }
}
