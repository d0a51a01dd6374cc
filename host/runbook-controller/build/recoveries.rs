//! Generates the list of the recoveries that are shipped with the program, and compresses their history.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{fs, io};

/// Returns the list that `src/recoveries.rs` includes. A recovery is a file directly in `runbooks/` that has steps. Its
/// extra files are those in the folder of its name, and others that it names.
pub(crate) fn list(files: &[(String, PathBuf)]) -> io::Result<String> {
    let texts = files.iter().map(|(name, path)| Ok((name, path, fs::read_to_string(path)?)));
    let texts: Vec<_> = texts.collect::<io::Result<_>>()?;
    let is_recovery = |name: &str, text: &str| !name.contains('/') && text.contains("\n[[step]]\n");
    let mut list = "&[\n".to_owned();
    for (file, path, text) in &texts {
        let Some(name) = file.strip_suffix(".toml").filter(|_| is_recovery(file, text)) else { continue };
        let mut extra_files = String::new();
        for (other, path, other_text) in &texts {
            let own = other.split_once('/').is_some_and(|(folder, _)| folder == name);
            if own || text.contains(&format!("\"{other}\"")) && !is_recovery(other, other_text) {
                let _ = write!(extra_files, "({other:?}, include_str!({path:?})), ");
            }
        }
        // Writing to a string cannot fail.
        let _ = writeln!(
            list,
            "    Recovery {{ name: {name:?}, text: include_str!({path:?}), extra_files: &[{extra_files}] }},"
        );
    }
    list.push_str("]\n");
    Ok(list)
}

/// Returns a deflated JSON object with the text of each file, for `src/recoveries/history.rs`.
pub(crate) fn compress(files: &[(String, PathBuf)]) -> io::Result<Vec<u8>> {
    let texts = files.iter().map(|(name, path)| Ok((name, fs::read_to_string(path)?)));
    let texts: BTreeMap<_, _> = texts.collect::<io::Result<_>>()?;
    Ok(miniz_oxide::deflate::compress_to_vec(&serde_json::to_vec(&texts)?, 9))
}
