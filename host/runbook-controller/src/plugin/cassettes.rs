//! Replays the cassettes of a plugin project, without hosts or clusters.

use std::path::{Path, PathBuf};

use runbook_engine::compare::{ActionUse, Comparison};
use runbook_engine::vault::Vault;
use runbook_language::parse::{Component, Mentions};
use runbook_model::cassette::{Cassette, MAX_CASSETTE_BYTES, manifest_digest};
use runbook_model::event::Instance;

use crate::catalog::Catalog;
use crate::engine::Replayer;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::standard;

/// Replays cassettes against one plugin.
pub struct CassettePlayer {
    plugin: String,
    catalog: Catalog,
}

/// The result of replaying one cassette.
pub struct CassetteResult {
    /// The comparison for each recorded attempt.
    pub attempts: Vec<(Instance, Comparison)>,
    /// The plugin's version at the time of the recording, if its manifest has changed since.
    pub other_version: Option<String>,
}

impl CassettePlayer {
    /// Loads and compiles the plugin. A standard plugin is used if its component wasn't built.
    pub async fn new(name: &str, component: &Path, frontend: &Frontend) -> Result<Self, ControllerError> {
        let path = component.to_string_lossy().into_owned();
        let mut mentions = Mentions::default();
        match standard::find(name) {
            Some(_) if !component.exists() => drop(mentions.plugins.insert(name.to_owned())),
            _ => drop(mentions.components.insert(Component { name: name.to_owned(), path })),
        }
        let catalog = Catalog::of_project(&mentions, frontend)?;
        catalog.host().prepare(name).await.map_err(ControllerError::refused)?;
        Ok(Self { plugin: name.to_owned(), catalog })
    }

    /// Replays one cassette.
    pub async fn replay(&self, file: &Path) -> Result<CassetteResult, ControllerError> {
        let (name, catalog) = (self.plugin.as_str(), &self.catalog);
        let shown = file.display();
        let wrong = |error: String| ControllerError::invalid(format!("{shown}: {error}"));
        let size = std::fs::metadata(file).map_err(|error| wrong(error.to_string()))?.len();
        if size > MAX_CASSETTE_BYTES as u64 {
            return Err(wrong(format!("it is larger than {} MiB", MAX_CASSETTE_BYTES >> 20)));
        }
        let text = runbook_files::read_data_to_string(file).map_err(|error| wrong(error.to_string()))?;
        let cassette = Cassette::read(&text).map_err(|error| wrong(error.to_string()))?;
        if cassette.plugin.name != name {
            return Err(wrong(format!("it is one of the plugin `{}`", cassette.plugin.name)));
        }

        let (attempts, history) = cassette.attempts().map_err(|error| wrong(error.to_string()))?;
        let vault = Vault::ephemeral().map_err(ControllerError::internal)?;
        let used = ActionUse {
            plugin: name,
            action: &cassette.action,
            cluster: cassette.cluster.as_deref(),
            allow: &cassette.allow,
        };
        let replayer = Replayer::new("cassette", history, vault, PathBuf::from("/artifacts"), catalog);
        let mut results = Vec::new();
        for attempt in &attempts {
            results.push((attempt.instance.clone(), replayer.replay_action(catalog, used, attempt).await));
        }
        let is_other =
            catalog.loaded(name).is_some_and(|now| manifest_digest(&now.manifest) != cassette.manifest_sha256);
        Ok(CassetteResult { attempts: results, other_version: is_other.then(|| cassette.plugin.version.clone()) })
    }
}

/// Lists the cassettes in a folder, sorted by name. A missing folder has none.
pub fn cassette_files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = entries.filter(|path| path.extension().is_some_and(|it| it == "json")).collect();
    files.sort();
    files
}
