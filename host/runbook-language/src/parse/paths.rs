//! Resolves paths that are written in a runbook relative to its folder.

use runbook_model::pack_source::PackSource;

/// Resolves the source of a pack that is written in `file`. A path is resolved by [`join_path`].
pub fn join_source(file: &str, source: &str) -> String {
    match PackSource::parse(source) {
        Ok(PackSource::Path(path)) => {
            let joined = join_path(file, &path);
            // Without a prefix, the result would be parsed as the name of a pack.
            if joined.starts_with(['.', '/', '~']) { joined } else { format!("./{joined}") }
        }
        Ok(PackSource::Stored(_)) | Err(_) => source.to_owned(),
    }
}

/// Resolves a path that is written in `file`. A relative path starts at the folder of `file`.
pub fn join_path(file: &str, path: &str) -> String {
    if path.starts_with('/') || path.starts_with('~') {
        return path.to_owned();
    }
    let path = path.trim_prefix("./");
    match file.rsplit_once('/') {
        Some((folder, _)) => format!("{folder}/{path}"),
        None => path.to_owned(),
    }
}
