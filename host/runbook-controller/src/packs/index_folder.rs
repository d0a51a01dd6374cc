//! Writes the index of a folder that others read.

use std::path::{Path, PathBuf};

use runbook_packs::index::{Entry, INDEX, Index, MAX_INDEX};
use runbook_packs::pack::Pack;
use runbook_packs::{read_file, trust};

use super::offer::name_and_version;
use super::registry::{RegistryOptions, version};
use super::{fetch, read_valid};
use crate::error::ControllerError;
use crate::recoveries;

/// The depth of folders in which packs are looked for.
const MAX_DEPTH: usize = 4;

/// Lists the packs in a folder, and all versions at the `sources`, in the folder's index. Earlier sources and
/// withdrawals stay. Entries of files that are gone are dropped.
pub async fn build_index(
    folder: &Path,
    sources: &[String],
    options: &RegistryOptions,
) -> Result<Index, ControllerError> {
    std::fs::create_dir_all(folder).map_err(|why| ControllerError::usage(format!("{}: {why}", folder.display())))?;
    let mut index = read(folder)?;
    index.packs.retain(|it| it.remote().is_some() || it.withdrawn.is_some() || folder.join(&it.source).exists());
    let mut files = Vec::new();
    find_packs(folder, 0, &mut files)?;
    for file in files {
        let source = file.trim_prefix(folder).display().to_string();
        add(&mut index, &read_valid(&file)?.1, source)?;
    }
    for source in sources {
        let origin = fetch::parse(source)?.filter(|origin| !origin.is_local()).ok_or_else(|| {
            ControllerError::usage(format!("others can't fetch {source}")).hint("copy a pack's file into the folder")
        })?;
        let located = fetch::locate(origin, options).await?;
        let pack = fetch::fetch(&located.origin, options).await?;
        add(&mut index, &pack, located.origin.to_string())?;
        if located.is_floating {
            let name = &pack.config.name;
            for (version, origin) in fetch::versions(&located.origin, Some(name), options).await?.unwrap_or_default() {
                if index.entry(name, &version).is_none() {
                    add(&mut index, &fetch::fetch(&origin, options).await?, origin.to_string())?;
                }
            }
        }
    }
    write(folder, &index)
}

/// Marks `NAME:VERSION` as withdrawn in the index of a folder.
pub fn withdraw(folder: &Path, typed: &str, reason: &str) -> Result<(), ControllerError> {
    let (name, Some(version)) = name_and_version(typed)? else {
        return Err(ControllerError::usage(format!("say which version: {typed}:1.2.0")));
    };
    let mut index = read(folder)?;
    let missing = || ControllerError::usage(format!("{} doesn't list {typed}", folder.join(INDEX).display()));
    index.entry(name, &version).ok_or_else(missing)?.withdrawn = Some(reason.to_owned());
    write(folder, &index).map(drop)
}

fn add(index: &mut Index, pack: &Pack, source: String) -> Result<(), ControllerError> {
    let (config, version) = (&pack.config, version(&pack.config.version)?);
    let Some(key) = trust::keys(pack).into_iter().next() else {
        return Err(ControllerError::refused(format!("{source} isn't signed")).hint("runbook pack sign does that"));
    };
    if let Some(known) = index.entry(&config.name, &version) {
        if known.digest != pack.digest {
            let (name, other) = (&config.name, &known.source);
            return Err(ControllerError::refused(format!("{source} isn't the {name} {version} that {other} was"))
                .hint("a published version never changes: give the new pack another one"));
        }
        known.source = source;
        return Ok(());
    }
    let actions =
        config.plugins.iter().flat_map(|it| it.actions.iter().map(|action| format!("{}/{}", it.name, action.name)));
    index.packs.push(Entry {
        name: config.name.clone(),
        version,
        digest: pack.digest.clone(),
        summary: config.summary.clone(),
        signer: key.fingerprint(),
        has: actions.chain(recoveries::names_in_pack(pack)).collect(),
        source,
        withdrawn: None,
    });
    Ok(())
}

fn find_packs(folder: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), ControllerError> {
    let unreadable = |why| ControllerError::usage(format!("{}: {why}", folder.display()));
    let entries = std::fs::read_dir(folder).map_err(unreadable)?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
    paths.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
    paths.sort();
    for path in paths {
        if path.is_dir() && depth < MAX_DEPTH {
            find_packs(&path, depth + 1, found)?;
        } else if path.extension().is_some_and(|ending| ending == "pack") {
            found.push(path);
        }
    }
    Ok(())
}

fn read(folder: &Path) -> Result<Index, ControllerError> {
    let file = folder.join(INDEX);
    let wrong = |why: &dyn std::fmt::Display| ControllerError::invalid(format!("{}: {why}", file.display()));
    match read_file(&file, MAX_INDEX) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Index::default()),
        text => Index::parse(&text.map_err(|why| wrong(&why))?).map_err(|why| wrong(&why)),
    }
}

/// Replaces the index at once, since a web server may be reading it. One that others would refuse isn't written.
fn write(folder: &Path, index: &Index) -> Result<Index, ControllerError> {
    let (file, temporary, text) = (folder.join(INDEX), folder.join(format!(".{INDEX}")), index.to_text());
    let failed = |why: &dyn std::fmt::Display| ControllerError::usage(format!("{}: {why}", file.display()));
    let index = Index::parse(text.as_bytes()).map_err(|why| failed(&why))?;
    std::fs::write(&temporary, text).and_then(|()| std::fs::rename(&temporary, &file)).map_err(|why| failed(&why))?;
    Ok(index)
}
