//! Builds a pack from an author's folder: `pack.toml` and the files that it names.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::component::{self, MAX_COMPONENT, ReadError};
use crate::config::{
    CONFIG_TYPE, Config, ConfigError, FileKind, PACK_TYPE, PackedFile, PackedPlugin, TITLE, check_path, check_words,
};
use crate::file::read_file;
use crate::image::{Descriptor, Digest, Image, MANIFEST_TYPE, Manifest};
use crate::lock::is_lock_path;
use crate::pack::{Pack, PackError, parts};
use crate::private::{SecretSources, not_ignored};

/// The name of the file that describes a pack.
pub const SOURCE: &str = "pack.toml";

/// The maximum bytes of a file that isn't a component.
const MAX_FILE: usize = 16 << 20;

/// The maximum nesting of folders.
const MAX_DEPTH: usize = 8;

/// The folders that may hold a plugin project's built component, relative to the project: that of
/// `runbook plugin build`, those of other tools, cargo's target folder, and that of a cargo workspace.
const BUILD_FOLDERS: [&str; 5] =
    ["build", ".", "dist", "target/wasm32-wasip2/release", "../target/wasm32-wasip2/release"];

/// The inventory with the author's own hosts. It is packed only if `pack.toml` names the file itself.
const INVENTORY: &str = "hosts.toml";

/// The folders that tools write into an author's folder, which `"."` doesn't stand for.
const GENERATED_FOLDERS: [&str; 6] = ["build", "dist", "target", "vendor", "node_modules", "__pycache__"];

/// The content of `pack.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Source {
    /// The version of this format: 1.
    pub schema: u32,
    /// The pack's name; see [`Config::name`].
    pub name: String,
    /// The semantic version.
    pub version: String,
    /// A one-line description.
    pub summary: String,
    /// The licence as an SPDX expression.
    pub license: Option<String>,
    /// The paths of components, or of plugin projects that have been built.
    #[serde(default)]
    pub plugins: Vec<String>,
    /// The files or folders with runbooks.
    #[serde(default)]
    pub runbooks: Vec<String>,
    /// The files or folders with documentation.
    #[serde(default)]
    pub docs: Vec<String>,
    /// The files or folders with recorded runs.
    #[serde(default)]
    pub cassettes: Vec<String>,
}

/// The reason why a pack couldn't be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A file can't be read.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// `pack.toml` can't be parsed.
    #[error("{}: {message}", path.display())]
    Source {
        /// The file.
        path: PathBuf,
        /// The problem and its location.
        message: String,
    },
    /// The pack's description fails validation.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A component isn't a valid plugin.
    #[error("{}: {error}", path.display())]
    Component {
        /// The file.
        path: PathBuf,
        /// The problem.
        error: ReadError,
    },
    /// A project folder doesn't have exactly one built component.
    #[error("{}: {found} components were found there, not one; build the plugin, or name the file", path.display())]
    NotOne {
        /// The folder.
        path: PathBuf,
        /// The number of components found.
        found: usize,
    },
    /// A path is neither a file nor a folder, is nested too deeply, or is too large.
    #[error("{}: it is no file, or lies too deep, or is larger than {} MiB", .0.display(), MAX_FILE >> 20)]
    Odd(PathBuf),
    /// The built pack can't be read back.
    #[error(transparent)]
    Pack(#[from] PackError),
}

/// Builds the pack of a folder. The build is reproducible: the same files always give the same bytes.
///
/// The sources of secrets are left out. So is what git ignores, unless `pack.toml` names it.
///
/// # Errors
///
/// Returns the first problem with the folder.
pub fn build(folder: &Path) -> Result<Pack, BuildError> {
    let source = read_source(&folder.join(SOURCE))?;
    let mut blobs = BTreeMap::new();
    let mut keep = |bytes: Vec<u8>| {
        let digest = Digest::of(&bytes);
        blobs.insert(digest.clone(), bytes);
        digest
    };

    let mut plugins = Vec::new();
    for path in &source.plugins {
        let (path, bytes) = read_component(&folder.join(path))?;
        let component = component::read(&bytes).map_err(|error| BuildError::Component { path, error })?;
        plugins.push(PackedPlugin::of(&component, keep(bytes)));
    }

    plugins.sort_by(|a, b| a.name.cmp(&b.name));
    let mut contents: Vec<(FileKind, String, Vec<u8>)> = Vec::new();
    let kinds =
        [(FileKind::Runbook, &source.runbooks), (FileKind::Doc, &source.docs), (FileKind::Cassette, &source.cassettes)];
    let named = kinds.into_iter().flat_map(|(kind, named)| named.iter().map(move |path| (kind, plain_path(path))));
    // The whole folder comes last, and stands for the files that nothing else names.
    let (whole, parts): (Vec<_>, Vec<_>) = named.partition(|(_, path)| path.is_empty());
    for (kind, path) in parts.into_iter().chain(whole) {
        let mut found = Vec::new();
        if path.is_empty() {
            collect_whole_folder(folder, &source, &mut found)?;
            found.retain(|(path, _)| !contents.iter().any(|(_, known, _)| known == path));
        } else {
            collect_files(folder, path, 0, &mut found)?;
        }
        contents.extend(found.into_iter().map(|(path, bytes)| (kind, path, bytes)));
    }

    let secrets = SecretSources::around(folder, contents.iter().map(|(_, path, _)| path.as_str()));
    contents.retain(|(_, path, bytes)| !secrets.contains(&folder.join(path), bytes));
    let mut files =
        Vec::from_iter(contents.into_iter().map(|(kind, path, bytes)| PackedFile { path, kind, digest: keep(bytes) }));
    files.sort_by(|a, b| (a.kind, &a.path).cmp(&(b.kind, &b.path)));
    let Source { name, version, summary, license, .. } = source;
    let config = Config { schema: 1, name, version, summary, license, plugins, files };
    config.check()?;
    Ok(Pack::read(assemble(&config, blobs))?)
}

/// Returns the paths of the plugins that a folder's `pack.toml` names.
///
/// # Errors
///
/// Fails if `pack.toml` is missing or invalid.
pub fn plugins(folder: &Path) -> Result<Vec<PathBuf>, BuildError> {
    let source = read_source(&folder.join(SOURCE))?;
    Ok(source.plugins.iter().map(|path| folder.join(path)).collect())
}

fn read_source(path: &Path) -> Result<Source, BuildError> {
    let text = runbook_files::read_to_string(path).map_err(|error| BuildError::Io { path: path.to_owned(), error })?;
    Source::parse(path, &text)
}

impl Source {
    /// Parses the text of a `pack.toml`. `path` is only used in messages.
    ///
    /// # Errors
    ///
    /// Fails with [`BuildError::Source`] or [`BuildError::Config`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, BuildError> {
        let wrong = |message: String| BuildError::Source { path: path.to_owned(), message };
        // The parser's message quotes the faulty line, which may contain control characters.
        let source: Self = toml::from_str(text).map_err(|error| wrong(strip_controls(&error.to_string())))?;
        if source.schema != 1 {
            let schema = source.schema;
            return Err(wrong(format!("this version of runbook reads `schema = 1`, and the file says {schema}")));
        }
        check_words(&source.name, &source.version, &source.summary, source.license.as_deref())?;
        Ok(source)
    }
}

/// Replaces all control characters but newlines, so that the text is safe for a terminal.
fn strip_controls(text: &str) -> String {
    let escaped = |c: char| c.is_control() && c != '\n';
    text.chars().map(|c| if escaped(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Reads a component file, or the built component of a project folder.
fn read_component(path: &Path) -> Result<(PathBuf, Vec<u8>), BuildError> {
    let found = if path.is_dir() { built(path) } else { vec![path.to_owned()] };
    let [file] = found.as_slice() else {
        return Err(BuildError::NotOne { path: path.to_owned(), found: found.len() });
    };
    Ok((file.clone(), read_whole(file, MAX_COMPONENT)?))
}

fn built(project: &Path) -> Vec<PathBuf> {
    let project_name = project.canonicalize().ok();
    let name = project_name.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().replace('-', "_"));
    for place in BUILD_FOLDERS {
        let Ok(entries) = fs::read_dir(project.join(place)) else { continue };
        let mut found: Vec<PathBuf> = entries
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.extension().is_some_and(|ending| ending == "wasm") && path.is_file())
            .collect();
        // The target folder of a workspace holds the components of its other members, too.
        let is_its_own = |path: &PathBuf| path.file_stem().map(|stem| stem.to_string_lossy().replace('-', "_")) == name;
        if found.iter().any(is_its_own) {
            found.retain(is_its_own);
        }
        if !found.is_empty() {
            return found;
        }
    }
    Vec::new()
}

/// Returns a path of `pack.toml` as the pack has it. The path of the folder itself is empty.
fn plain_path(path: &str) -> &str {
    match path.trim_start_matches("./").trim_end_matches('/') {
        "." => "",
        "" if path.starts_with('/') => path,
        plain => plain,
    }
}

/// Collects the files of the author's folder, without `pack.toml`, packs, plugins and generated folders.
fn collect_whole_folder(root: &Path, source: &Source, found: &mut Vec<(String, Vec<u8>)>) -> Result<(), BuildError> {
    for name in entries(root)? {
        let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
        let is_skipped = name == SOURCE
            || GENERATED_FOLDERS.contains(&name.as_str())
            || ["pack", "wasm"].contains(&ending)
            || root.join(&name).join("oci-layout").exists()
            || source.plugins.iter().any(|plugin| plain_path(plugin).split('/').next() == Some(&name));
        if !is_skipped {
            collect_files(root, &name, 1, found)?;
        }
    }
    Ok(())
}

/// Lists a folder by name, without hidden and ignored files, the author's inventory, and backup copies.
fn entries(folder: &Path) -> Result<Vec<String>, BuildError> {
    let io = |error| BuildError::Io { path: folder.to_owned(), error };
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(io)? {
        names.push(entry.map_err(io)?.file_name().to_string_lossy().into_owned());
    }
    let is_backup = |name: &str| {
        name.contains(".before-update") || ["~", ".bak", ".orig", ".old"].iter().any(|end| name.ends_with(end))
    };
    let visible = not_ignored(folder);
    names.retain(|name| visible.contains(name) && !name.starts_with('.') && name != INVENTORY && !is_backup(name));
    names.sort_unstable();
    Ok(names)
}

/// Collects the files at or below a path, sorted by name, with their paths in the pack. Lock files are skipped.
fn collect_files(root: &Path, path: &str, depth: usize, found: &mut Vec<(String, Vec<u8>)>) -> Result<(), BuildError> {
    check_path(path)?;
    if is_lock_path(path) {
        return Ok(());
    }
    let whole = root.join(path);
    let io = |error| BuildError::Io { path: whole.clone(), error };

    // Don't follow links, which could lead out of the folder.
    let kind = fs::symlink_metadata(&whole).map_err(io)?.file_type();
    if kind.is_file() {
        found.push((path.to_owned(), read_whole(&whole, MAX_FILE)?));
        return Ok(());
    }

    if !kind.is_dir() || depth == MAX_DEPTH {
        return Err(BuildError::Odd(whole));
    }
    for name in entries(&whole)? {
        collect_files(root, &format!("{path}/{name}"), depth + 1, found)?;
    }
    Ok(())
}

fn read_whole(path: &Path, limit: usize) -> Result<Vec<u8>, BuildError> {
    let bytes = read_file(path, limit).map_err(|error| BuildError::Io { path: path.to_owned(), error })?;
    if bytes.len() > limit {
        return Err(BuildError::Odd(path.to_owned()));
    }
    Ok(bytes)
}

/// Builds the image of a pack.
pub(crate) fn assemble(config: &Config, mut blobs: BTreeMap<Digest, Vec<u8>>) -> Image {
    // This can't fail: all map keys are strings, and all numbers are finite.
    let text = serde_json::to_vec(config).unwrap_or_default();
    let layer = |(media_type, digest, title): (&str, &Digest, String)| Descriptor {
        annotations: BTreeMap::from([(TITLE.to_owned(), title)]),
        ..Descriptor::of(media_type, blobs.get(digest).map(Vec::as_slice).unwrap_or_default())
    };
    let manifest = Manifest {
        schema_version: 2,
        media_type: MANIFEST_TYPE.to_owned(),
        artifact_type: Some(PACK_TYPE.to_owned()),
        config: Descriptor::of(CONFIG_TYPE, &text),
        layers: parts(config).map(layer).collect(),
        subject: None,
        annotations: BTreeMap::new(),
    };
    blobs.insert(Digest::of(&text), text);
    Image { manifest: serde_json::to_vec(&manifest).unwrap_or_default(), blobs, signatures: Vec::new() }
}
