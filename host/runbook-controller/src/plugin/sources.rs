//! A digest of a plugin project's sources, which tells whether its component is up to date.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use runbook_model::delta::sha256;

/// Files and folders that are build output, or don't go into the component.
const LEFT_OUT: [&str; 8] =
    ["__pycache__", "build", "cases", "cassettes", "examples", "node_modules", "target", "README.md"];

/// Hashes the names and contents of the project's source files, and the version of this program.
pub(super) fn digest(project: &Path) -> String {
    let mut list = env!("CARGO_PKG_VERSION").to_owned();
    add(project, project, &mut list);
    sha256(list.as_bytes())
}

/// Appends a line to `list` for each source file below `folder`.
fn add(top: &Path, folder: &Path, list: &mut String) {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with('.') || LEFT_OUT.contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            add(top, &path, list);
            continue;
        }
        let content = sha256(&runbook_files::read_data(&path).unwrap_or_default());
        // Writing to a string cannot fail.
        let _ = write!(list, "\n{content} {:?}", path.trim_prefix(top));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sources_count() {
        let project = tempfile::tempdir().expect("a folder of our own");
        let write = |name: &str, text: &str| {
            let path = project.path().join(name);
            fs::create_dir_all(path.parent().unwrap_or(&path)).expect("a folder of our own");
            fs::write(path, text).expect("a folder of our own");
        };
        write("src/plugin.py", "1");
        let first = digest(project.path());
        write("build/x.wasm", "1");
        write(".venv/lib/x.py", "1");
        assert_eq!(digest(project.path()), first);
        write("src/plugin.py", "2");
        assert_ne!(digest(project.path()), first);
    }
}
