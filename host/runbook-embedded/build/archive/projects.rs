//! Packs the template and the SDK that a new plugin gets, for each language.

use std::path::Path;

use super::index::{FileEntry, ProjectEntry};
use super::{Contents, SourceFile, files_below, read_text, watch};

const TEMPLATES: &str = "host/runbook-controller/templates";

/// The crates in `plugins/` that a project in Rust gets.
const SDK_CRATES: [&str; 6] = ["sdk", "sdk-macros", "manifest", "filters", "yaml", "backup-core"];

/// All templates implement the same action, so they share the example and the test case of the one in Rust.
const SHARED_FILES: [&str; 3] = ["examples/settings.toml", "cases/settings.toml", "cases/settings.world.toml"];

pub(super) fn pack_rust(root: &Path, contents: &mut Contents) -> Result<ProjectEntry, String> {
    let mut template = template_files(root, "rust")?;
    // The template's manifest is `Cargo.toml.in`, because cargo treats every Cargo.toml in a repository as a package.
    for file in &mut template {
        file.name.truncate(file.name.trim_suffix(".in").len());
    }
    // A project starts with the versions that the standard plugins are tested with. Cargo drops the unused entries.
    template.push(SourceFile { name: "Cargo.lock".to_owned(), path: root.join("plugins/Cargo.lock") });

    let mut vendor = Vec::new();
    for folder in SDK_CRATES.map(|name| root.join("plugins").join(name)).into_iter().chain([root.join("wit")]) {
        vendor.extend(contents.add_files(&files_below(root, &folder)?)?);
    }
    // The copy of the plugins' workspace has only the SDK's crates as members.
    let workspace = read_text(&root.join("plugins/Cargo.toml"))?;
    let members = workspace.lines().find(|line| line.starts_with("members = "));
    let members = members.ok_or("plugins/Cargo.toml has no members")?;
    let workspace = workspace.replace(members, &format!("members = {SDK_CRATES:?}"));
    vendor.push(FileEntry { path: "plugins/Cargo.toml".to_owned(), content: contents.add(workspace.as_bytes()) });
    Ok(ProjectEntry { template: contents.add_files(&template)?, vendor })
}

pub(super) fn pack_other(root: &Path, language: &str, contents: &mut Contents) -> Result<ProjectEntry, String> {
    let mut template = template_files(root, language)?;
    let rust = root.join(TEMPLATES).join("rust");
    template.extend(SHARED_FILES.map(|name| SourceFile { name: name.to_owned(), path: rust.join(name) }));
    // Only the SDK's files are watched, and not its folder, in which tests and builds keep leaving output.
    let mut vendor = files_below(root, &root.join("plugins").join(language).join("sdk"))?;
    vendor.extend(files_below(root, &root.join("wit"))?);
    Ok(ProjectEntry { template: contents.add_files(&template)?, vendor: contents.add_files(&vendor)? })
}

fn template_files(root: &Path, language: &str) -> Result<Vec<SourceFile>, String> {
    let folder = root.join(TEMPLATES).join(language);
    watch(&folder);
    files_below(&folder, &folder)
}
