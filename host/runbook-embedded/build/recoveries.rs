//! Generates the list of the recoveries that are shipped with the program, and compresses their history.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The pages in `docs/guides/` that describe several recoveries, each after the start of their names. Any other
/// recovery has the page of its own name.
const SHARED_PAGES: [(&str, &str); 8] = [
    ("claims-", "claims"),
    ("cluster-", "cluster"),
    ("compose-", "compose-host"),
    ("dr-site-", "dr-site"),
    ("network-controller", "network-controller"),
    ("proxmox-guests-", "proxmox-guests"),
    ("repository-", "repositories"),
    ("system-", "system"),
];

/// Returns the list of recoveries. A recovery is a file directly in `runbooks/` that has steps. Its
/// extra files are those in the folder of its name, others that it names, and those that these include.
pub(crate) fn list(files: &[(String, PathBuf)], docs: &Path) -> io::Result<String> {
    let texts = files.iter().map(|(name, path)| Ok((name, path, fs::read_to_string(path)?)));
    let texts: Vec<_> = texts.collect::<io::Result<_>>()?;
    let is_recovery = |name: &str, text: &str| !name.contains('/') && text.contains("\n[[step]]\n");
    let mut list = "&[\n".to_owned();
    for (file, path, text) in &texts {
        let Some(name) = file.strip_suffix(".toml").filter(|_| is_recovery(file, text)) else { continue };
        let mut extra_files = String::new();
        for (other, path, other_text) in &texts {
            let own = other.split_once('/').is_some_and(|(folder, _)| folder == name);
            let is_named = |file: &str| text.contains(&format!("\"{file}\""));
            let is_included = other.rsplit_once('/').is_some_and(|(folder, file)| {
                texts.iter().filter(|(part, ..)| is_named(part) && part.contains('/')).any(|(part, _, text)| {
                    let is_beside = part.starts_with(&format!("{folder}/"));
                    let path = if is_beside { file.to_owned() } else { format!("../{other}") };
                    text.contains(&format!("include = \"{path}\""))
                })
            });
            if own || is_included || is_named(other) && !is_recovery(other, other_text) {
                let _ = write!(extra_files, "({other:?}, include_str!({path:?})), ");
            }
        }
        let tested_against = tested_against(name, docs);
        // Writing to a string cannot fail.
        let _ = writeln!(
            list,
            "    RecoveryFiles {{ name: {name:?}, tested_against: {tested_against:?}, text: include_str!({path:?}), \
             extra_files: &[{extra_files}] }},"
        );
    }
    list.push_str("]\n");
    Ok(list)
}

/// Returns the first paragraph below "Tested against" on a recovery's page, or nothing if there is none yet.
fn tested_against(name: &str, docs: &Path) -> String {
    let shared = SHARED_PAGES.iter().find(|(start, _)| name.starts_with(start));
    let part = if name == "quickstart" { "getting-started" } else { "guides" };
    let page = docs.join(part).join(shared.map_or(name, |(_, page)| page)).with_extension("md");
    println!("cargo::rerun-if-changed={}", page.display());
    let text = fs::read_to_string(&page).unwrap_or_default();
    let lines = text.lines().skip_while(|line| *line != "## Tested against").skip(2);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Returns a deflated JSON object with the text of each file.
pub(crate) fn compress(files: &[(String, PathBuf)]) -> io::Result<Vec<u8>> {
    let texts = files.iter().map(|(name, path)| Ok((name, fs::read_to_string(path)?)));
    let texts: BTreeMap<_, _> = texts.collect::<io::Result<_>>()?;
    Ok(miniz_oxide::deflate::compress_to_vec(&serde_json::to_vec(&texts)?, 9))
}
