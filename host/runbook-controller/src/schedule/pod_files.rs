//! Collects the files of a pod: the runbook and its packs for a ConfigMap, and the SSH files for a Secret.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_model::pack_source::PackSource;
use runbook_packs::image::Digest;
use serde_json::{Map, Value, json};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::LoadedRunbook;
use crate::third_party::{self, SignersFile};
use crate::{dirs, ssh_config, transport};

/// The size limit of a ConfigMap in bytes, less some room for its keys.
const MAX_CONFIG_MAP: usize = 1_000_000;

/// The contents of a ConfigMap.
pub(super) struct ConfigMapFiles<'a> {
    frontend: &'a Frontend,
    pub(super) texts: Map<String, Value>,
    pub(super) binaries: Map<String, Value>,
    /// The path at which each key is mounted.
    pub(super) items: Vec<Value>,
    size: usize,
}

impl<'a> ConfigMapFiles<'a> {
    pub(super) fn new(frontend: &'a Frontend) -> Self {
        Self { frontend, texts: Map::new(), binaries: Map::new(), items: Vec::new(), size: 0 }
    }

    /// Adds a file or a folder recursively. It is mounted at `path`, which is relative to `base` on this computer.
    pub(super) fn add_tree(&mut self, base: &Path, path: &Path) -> Result<(), ControllerError> {
        let whole = base.join(path);
        if !whole.is_dir() {
            return self.add_file(&whole, path);
        }
        let failed = |error| ControllerError::usage(format!("{}: {error}", whole.display()));
        let mut names = std::fs::read_dir(&whole).map_err(failed)?.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        names.sort_by_key(std::fs::DirEntry::file_name);
        names.iter().try_for_each(|entry| self.add_tree(base, &path.join(entry.file_name())))
    }

    fn add_file(&mut self, from: &Path, to: &Path) -> Result<(), ControllerError> {
        let bytes = runbook_files::read(from)
            .map_err(|error| ControllerError::usage(format!("{}: {error}", from.display())))?;
        self.size += bytes.len();
        if self.size > MAX_CONFIG_MAP {
            return Err(ControllerError::usage("the runbook's files have more than 1 MB, which no ConfigMap can hold")
                .hint("keep large files on a host, and let the steps take them from there"));
        }
        let key = format!("file{}", self.items.len());
        self.items.push(json!({ "key": key, "path": to }));
        match String::from_utf8(bytes) {
            Ok(text) => {
                if text.contains("PRIVATE KEY-----") {
                    self.frontend.hint(&format!("{} holds a private key, and a ConfigMap isn't secret", to.display()));
                }
                self.texts.insert(key, text.into())
            }
            Err(error) => self.binaries.insert(key, STANDARD.encode(error.as_bytes()).into()),
        };
        Ok(())
    }

    /// Adds the allowed signers, and the runbook's packs from the local store. Returns the environment variables that
    /// point to them, with paths relative to the mount.
    pub(super) fn add_packs(
        &mut self,
        loaded: &LoadedRunbook,
    ) -> Result<Vec<(&'static str, &'static str)>, ControllerError> {
        let levels = loaded.runbook.with_includes();
        if levels.iter().all(|level| level.packs.is_empty()) {
            return Ok(Vec::new());
        }
        let mut variables = Vec::new();
        let signers = SignersFile::from_env().path()?;
        if signers.exists() {
            self.add_file(&signers, Path::new(".allowed_signers"))?;
            variables.push(("RUNBOOK_ALLOWED_SIGNERS", ".allowed_signers"));
        }

        let stored = levels.iter().flat_map(|level| &level.packs);
        let stored = stored.filter(|(_, source)| matches!(PackSource::parse(source), Ok(PackSource::Stored(_))));
        let used = stored.filter_map(|(name, _)| loaded.catalog.pack(name)).map(|(_, pack)| &pack.digest);
        let used: Vec<&Digest> = used.collect();
        let data = dirs::data()?;
        let kept = third_party::pack_store()?.list().map_err(ControllerError::internal)?;
        for pack in kept.iter().filter(|pack| used.contains(&&pack.digest)) {
            let below = pack.path.strip_prefix(&data).map_err(ControllerError::internal)?;
            self.add_file(&pack.path, &Path::new(".data/runbook").join(below))?;
            variables.push(("XDG_DATA_HOME", ".data"));
        }
        variables.dedup();
        Ok(variables)
    }
}

/// Returns the names of the files in `~/.ssh` that a pod needs to log in as this user does. Returns none if no host
/// uses SSH.
pub(super) fn ssh_files(loaded: &LoadedRunbook, frontend: &Frontend) -> BTreeSet<String> {
    let hosts = || loaded.runbook.hosts.iter().filter(|host| transport::uses_ssh(host));
    if hosts().next().is_none() {
        return BTreeSet::new();
    }
    let folder = Path::new(&loaded.home).join(".ssh");
    let is_there = |name: &str| folder.join(name).exists();
    let named = hosts().filter_map(|host| host.identity_file.as_deref()).filter(|path| !path.contains("{{"));
    let named = named.map(|path| PathBuf::from(path.trim_prefix("~/")));
    let keys: BTreeSet<PathBuf> =
        named.chain(ssh_config::key_files(Path::new(&loaded.home), &loaded.runbook.hosts, false)).collect();

    let mut names = BTreeSet::new();
    for key in &keys {
        match key.strip_prefix(".ssh").ok().and_then(Path::to_str).filter(|name| !name.contains('/')) {
            Some(name) if is_there(name) => drop(names.insert(name.to_owned())),
            Some(_) => {}
            None => frontend.hint(&format!(
                "a pod doesn't have the SSH key {}: put it into ~/.ssh, and name it ~/.ssh/NAME",
                key.display()
            )),
        }
    }
    let has_own_key = |host: &runbook_language::plan::Host| {
        let configured = ssh_config::key_files(Path::new(&loaded.home), std::slice::from_ref(host), false);
        host.identity_file.is_some() || !configured.is_empty()
    };
    if names.is_empty() || !hosts().all(has_own_key) {
        names.extend(["id_ed25519", "id_ecdsa", "id_rsa"].into_iter().filter(|it| is_there(it)).map(str::to_owned));
    }
    if names.is_empty() {
        names.insert("id_ed25519".to_owned());
    }
    if is_there("config") {
        names.insert("config".to_owned());
    }
    names.insert("known_hosts".to_owned());
    names
}
