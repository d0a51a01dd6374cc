//! Packs the recoveries that are shipped with the program.

use std::path::Path;

use super::index::{FileEntry, RecoveryEntry};
use super::{Contents, files_below, read_text, watch};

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

/// A file in the folder of the recoveries.
struct TextFile {
    name: String,
    text: String,
}

impl TextFile {
    fn is_recovery(&self) -> bool {
        !self.name.contains('/') && self.text.contains("\n[[step]]\n")
    }

    fn names(&self, other: &Self) -> bool {
        self.text.contains(&format!("\"{}\"", other.name))
    }

    /// True if this is a part in a folder, and includes another one.
    fn includes_part(&self, other: &Self) -> bool {
        let Some((folder, file)) = other.name.rsplit_once('/') else { return false };
        let is_beside = self.name.starts_with(&format!("{folder}/"));
        let path = if is_beside { file.to_owned() } else { format!("../{}", other.name) };
        self.name.contains('/') && self.text.contains(&format!("include = \"{path}\""))
    }
}

/// Packs the recoveries of a folder. A recovery is a file directly in it that has steps. Its extra files are those in
/// the folder of its name, others that it names, and those that these include.
pub(super) fn pack(folder: &Path, docs: &Path, contents: &mut Contents) -> Result<Vec<RecoveryEntry>, String> {
    watch(folder);
    let mut files = Vec::new();
    for file in files_below(folder, folder)? {
        files.push(TextFile { text: read_text(&file.path)?, name: file.name });
    }

    let mut packed = Vec::new();
    for recovery in files.iter().filter(|file| file.is_recovery()) {
        let Some(name) = recovery.name.strip_suffix(".toml") else { continue };
        let named: Vec<&TextFile> = files.iter().filter(|file| recovery.names(file) && !file.is_recovery()).collect();
        let is_needed = |file: &&TextFile| {
            file.name.starts_with(&format!("{name}/"))
                || named.iter().any(|part| part.name == file.name || part.includes_part(file))
        };
        let extra_files = files.iter().filter(is_needed);
        let extra_files = extra_files
            .map(|file| FileEntry { path: file.name.clone(), content: contents.add(file.text.as_bytes()) })
            .collect();
        packed.push(RecoveryEntry {
            name: name.to_owned(),
            tested_against: tested_against(name, docs),
            text: contents.add(recovery.text.as_bytes()),
            extra_files,
        });
    }
    Ok(packed)
}

/// Returns the first paragraph below "Tested against" on a recovery's page, or nothing if there is none yet.
fn tested_against(name: &str, docs: &Path) -> String {
    let shared = SHARED_PAGES.iter().find(|(start, _)| name.starts_with(start));
    let part = if name == "quickstart" { "getting-started" } else { "guides" };
    let page = docs.join(part).join(shared.map_or(name, |(_, page)| page)).with_extension("md");
    let text = read_text(&page).unwrap_or_default();
    let lines = text.lines().skip_while(|line| *line != "## Tested against").skip(2);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}
