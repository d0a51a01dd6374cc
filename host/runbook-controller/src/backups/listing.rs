//! The inputs and the outputs of the action that reads backups. Its plugin explains each field.
#![expect(missing_docs, reason = "the action documents them")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize)]
pub struct BackupQuery {
    pub what: String,
    pub night: String,
    pub restore: bool,
    pub beside: bool,
    pub to: String,
    pub keep: Vec<String>,
    pub accept: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct BackupListing {
    pub nights: Vec<ListedNight>,
    pub entries: Vec<BackupEntry>,
    pub suspects: Vec<String>,
    #[serde(skip_serializing)]
    pub recipes: Vec<Recipe>,
    pub notes: Vec<String>,
    /// A sentence for each repository that wasn't read.
    #[serde(default)]
    pub failures: Vec<String>,
}

impl BackupListing {
    pub(super) fn add(&mut self, other: Self, source: &str) {
        self.nights.extend(other.nights.into_iter().map(|it| ListedNight { repository: source.to_owned(), ..it }));
        self.recipes.extend(other.recipes.into_iter().map(|it| Recipe { source: source.to_owned(), ..it }));
        self.entries.extend(other.entries);
        self.suspects.extend(other.suspects);
        self.notes.extend(other.notes);
    }
}

#[derive(Serialize, Deserialize)]
pub struct ListedNight {
    #[serde(default)]
    pub repository: String,
    pub name: String,
    pub id: String,
    pub time: String,
    pub size: String,
    pub change: String,
    pub marks: Vec<String>,
}

impl ListedNight {
    /// Returns its marks and its change.
    pub fn remarks(&self) -> String {
        Vec::from_iter(self.marks.iter().chain([&self.change]).map(String::as_str).filter(|it| !it.is_empty()))
            .join("; ")
    }
}

#[derive(Serialize, Deserialize)]
pub struct BackupEntry {
    pub name: String,
    pub what: String,
    pub about: String,
    pub is_folder: bool,
}

#[derive(Default, Deserialize)]
pub struct Recipe {
    #[serde(default)]
    pub source: String,
    pub(super) name: String,
    pub what: String,
    pub time: String,
    pub id: String,
    pub(super) steps: Vec<RecipeStep>,
    pub recovery: Option<String>,
    pub(super) vars: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RecipeStep {
    pub(super) id: String,
    pub(super) uses: String,
    pub(super) with: serde_json::Value,
    pub(super) inherits: Vec<String>,
    pub(super) takes: Vec<String>,
}
