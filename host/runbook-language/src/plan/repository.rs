//! The repositories that an inventory declares.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::InputFrom;

/// True if an input of this name, of a runbook or of an action, takes a repository.
pub fn is_repository_input(name: &str) -> bool {
    name == "repository" || name.ends_with("_repository")
}

/// A repository of backups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Repository {
    /// Its name in the inventory.
    pub name: String,
    /// Its address.
    pub address: String,
    /// The source of the input `password`.
    pub password: Option<InputFrom>,
    /// The source of each further variable.
    pub env: BTreeMap<String, InputFrom>,
    /// The repository of which it is the second copy.
    pub copy_of: Option<String>,
    /// The host that has it on its disk.
    pub host: Option<String>,
    /// True if it's in another building.
    pub off_site: bool,
}

impl Repository {
    /// Finds a repository by its name or its address.
    pub fn find<'r>(all: &'r [Self], text: &str) -> Option<&'r Self> {
        all.iter().find(|it| it.name == text || it.address == text)
    }

    /// Returns the path in its SFTP address, if that is absolute.
    pub(crate) fn folder(&self) -> Option<&str> {
        let rest = self.address.strip_prefix("sftp:")?;
        let (_, path) = rest.strip_prefix("//").map_or_else(|| rest.split_once(':'), |url| url.split_once('/'))?;
        Some(path).filter(|path| path.starts_with('/'))
    }
}
