//! The config blob of a pack's image, which describes the pack. Its claims about plugins and files must agree with the
//! layers.

use runbook_model::manifest::{Ask, Manifest as PluginManifest};
use serde::{Deserialize, Serialize};

use crate::component::Component;
use crate::image::Digest;

/// The `artifactType` of a pack.
pub const PACK_TYPE: &str = "application/vnd.runbook.pack.v1+json";

/// The media type of a pack's config.
pub const CONFIG_TYPE: &str = "application/vnd.runbook.pack.config.v1+json";

/// The media type of components, as other WebAssembly tools use it.
pub const COMPONENT_TYPE: &str = "application/wasm";

/// The media type of all other files.
pub const FILE_TYPE: &str = "application/vnd.runbook.file.v1";

/// The annotation that holds the path of a layer.
pub const TITLE: &str = "org.opencontainers.image.title";

/// The maximum bytes of a config. That of a plugin with 200 asks has about 50 KiB.
pub const MAX_CONFIG: usize = 4 << 20;

/// The maximum characters of a path in a pack.
const MAX_PATH: usize = 200;

/// The description of a pack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The version of this format: 1.
    pub schema: u32,
    /// The name, such as "zfs", or "bob/zfs" with its owner.
    pub name: String,
    /// The semantic version.
    pub version: String,
    /// A one-line description.
    pub summary: String,
    /// The licence as an SPDX expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub license: Option<String>,
    /// The plugins in the pack.
    pub plugins: Vec<PackedPlugin>,
    /// The other files in the pack.
    pub files: Vec<PackedFile>,
}

/// A plugin of a pack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackedPlugin {
    /// The plugin's name.
    pub name: String,
    /// The plugin's version.
    pub version: String,
    /// The digest of its component.
    pub digest: Digest,
    /// The imports, which show the interface versions that the plugin was built for.
    pub imports: Vec<String>,
    /// The actions, with the permissions that they ask for.
    pub actions: Vec<PackedAction>,
}

/// An action of a plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackedAction {
    /// The action's name.
    pub name: String,
    /// The permissions that the action asks for.
    pub asks: Vec<Ask>,
}

/// A file of a pack that isn't a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackedFile {
    /// The path in the author's folder. It has only safe characters, and never leads outside.
    pub path: String,
    /// The purpose of the file.
    pub kind: FileKind,
    /// The digest of its content.
    pub digest: Digest,
}

/// The purpose of a file in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// A runbook.
    Runbook,
    /// Documentation.
    Doc,
    /// A recorded run, which tests of the plugins replay.
    Cassette,
}

impl PackedPlugin {
    /// Builds the config entry for a component.
    pub fn of(component: &Component, digest: Digest) -> Self {
        Self {
            name: component.manifest.name.clone(),
            version: component.manifest.version.clone(),
            digest,
            imports: component.imports.clone(),
            actions: packed_actions(&component.manifest),
        }
    }

    /// Returns the title of the plugin's layer.
    pub fn title(&self) -> String {
        format!("{}.wasm", self.name)
    }
}

/// Returns the actions of a plugin, with the permissions that they ask for.
pub fn packed_actions(manifest: &PluginManifest) -> Vec<PackedAction> {
    let packed = |action: &runbook_model::manifest::Action| PackedAction {
        name: action.name.clone(),
        asks: action.asks.clone(),
    };
    manifest.actions.iter().map(packed).collect()
}

/// A mistake in a config, or in the `pack.toml` that it is built from.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The name is invalid.
    #[error("`{0}` is not the name of a pack: use lower-case letters, digits and `-`, with at most one `/`")]
    Name(String),
    /// The version is invalid.
    #[error("`{0}` is not a semantic version such as 1.2.3 (what stands behind a `+` has no place in a registry)")]
    Version(String),
    /// A description isn't one short line.
    #[error("`{0}` must be one line of 1 to 500 characters")]
    Line(&'static str),
    /// A path leaves the pack, or has forbidden characters.
    #[error("the path `{0}` leads out of the pack, or has characters that files of a pack must not have")]
    Path(String),
    /// A plugin or file is listed twice.
    #[error("`{0}` is there twice")]
    Twice(String),
    /// The pack has neither a plugin nor a runbook.
    #[error("it has neither a plugin nor a runbook")]
    Empty,
}

/// Checks the metadata that an author writes: name, version, summary and licence.
///
/// # Errors
///
/// Returns the first mistake.
pub fn check_words(name: &str, version: &str, summary: &str, license: Option<&str>) -> Result<(), ConfigError> {
    let part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase())
            && part.len() <= 64
            && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    let parts: Vec<&str> = name.split('/').collect();
    if parts.len() > 2 || !parts.iter().all(|text| part(text)) {
        return Err(ConfigError::Name(crate::image::sanitize(name)));
    }
    if !semver::Version::parse(version).is_ok_and(|version| version.build.is_empty()) {
        return Err(ConfigError::Version(crate::image::sanitize(version)));
    }
    for (what, text) in [("summary", Some(summary)), ("license", license)] {
        let Some(text) = text else { continue };
        if text.trim().is_empty() || text.chars().count() > 500 || text.chars().any(char::is_control) {
            return Err(ConfigError::Line(what));
        }
    }
    Ok(())
}

/// Checks that a path is relative, has no `..`, and has nothing that a shell, a terminal or another file system could
/// misread.
///
/// # Errors
///
/// Fails for any other path.
pub fn check_path(path: &str) -> Result<(), ConfigError> {
    let good = |c: char| c.is_ascii_alphanumeric() || "-_.+ ".contains(c);
    let part = |part: &str| !part.is_empty() && part != "." && part != ".." && part.chars().all(good);
    if path.len() <= MAX_PATH && !path.starts_with('-') && path.split('/').all(part) {
        return Ok(());
    }
    Err(ConfigError::Path(crate::image::sanitize(path)))
}

impl Config {
    /// Validates the config, without comparing it with the layers.
    ///
    /// # Errors
    ///
    /// Returns the first mistake.
    pub fn check(&self) -> Result<(), ConfigError> {
        check_words(&self.name, &self.version, &self.summary, self.license.as_deref())?;
        let has_runbook = self.files.iter().any(|file| file.kind == FileKind::Runbook);
        if self.plugins.is_empty() && !has_runbook {
            return Err(ConfigError::Empty);
        }
        let mut names = std::collections::BTreeSet::new();
        for name in self.plugins.iter().map(PackedPlugin::title).chain(self.files.iter().map(|file| file.path.clone()))
        {
            check_path(&name)?;
            if let Some(twice) = names.replace(name) {
                return Err(ConfigError::Twice(twice));
            }
        }
        Ok(())
    }
}
