//! The files that a pod has: those of the runbook and its packs in a ConfigMap, those of ssh in a secret.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_language::plan::Transport;
use runbook_model::pack_source::PackSource;
use runbook_packs::image::Digest;
use serde_json::{Map, Value, json};

use crate::commands::bundle::of_ssh_config;
use crate::display::hint;
use crate::elsewhere;
use crate::error::CliError;
use crate::runs_dir;
use crate::session::Loaded;

/// Bytes: what Kubernetes takes as one ConfigMap, less room for its names.
const LARGEST: usize = 1_000_000;

/// Files as a ConfigMap has them.
#[derive(Default)]
pub(super) struct Files {
    pub(super) texts: Map<String, Value>,
    pub(super) binaries: Map<String, Value>,
    /// Where each of them goes.
    pub(super) items: Vec<Value>,
    size: usize,
}

impl Files {
    /// Takes a file along, or a folder with all that is in it, to the same place below another base.
    pub(super) fn take_all(&mut self, base: &Path, path: &Path) -> Result<(), CliError> {
        let whole = base.join(path);
        if !whole.is_dir() {
            return self.take(&whole, path);
        }
        let failed = |error| CliError::usage(format!("{}: {error}", whole.display()));
        let mut names = std::fs::read_dir(&whole).map_err(failed)?.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        names.sort_by_key(std::fs::DirEntry::file_name);
        names.iter().try_for_each(|entry| self.take_all(base, &path.join(entry.file_name())))
    }

    fn take(&mut self, from: &Path, to: &Path) -> Result<(), CliError> {
        let bytes = std::fs::read(from).map_err(|error| CliError::usage(format!("{}: {error}", from.display())))?;
        self.size += bytes.len();
        if self.size > LARGEST {
            return Err(CliError::usage("the runbook's files have more than 1 MB, which no ConfigMap can hold")
                .hint("keep large files on a host, and let the steps take them from there"));
        }
        let key = format!("file{}", self.items.len());
        self.items.push(json!({ "key": key, "path": to }));
        match String::from_utf8(bytes) {
            Ok(text) => {
                if text.contains("PRIVATE KEY-----") {
                    hint(&format!("{} holds a private key, and a ConfigMap isn't secret", to.display()));
                }
                self.texts.insert(key, text.into())
            }
            Err(error) => self.binaries.insert(key, STANDARD.encode(error.as_bytes()).into()),
        };
        Ok(())
    }

    /// Takes along the packs that are kept on this computer, and whose signatures count. Gives the variables that say where they are then.
    pub(super) fn take_packs(&mut self, loaded: &Loaded) -> Result<Vec<(&'static str, &'static str)>, CliError> {
        let levels = loaded.runbook.with_includes();
        if levels.iter().all(|level| level.packs.is_empty()) {
            return Ok(Vec::new());
        }
        let mut variables = Vec::new();
        let signers = elsewhere::allowed_signers()?;
        if signers.exists() {
            self.take(&signers, Path::new(".allowed_signers"))?;
            variables.push(("RUNBOOK_ALLOWED_SIGNERS", ".allowed_signers"));
        }
        let stored = levels.iter().flat_map(|level| &level.packs);
        let stored = stored.filter(|(_, source)| matches!(PackSource::parse(source), Ok(PackSource::Stored(_))));
        let used = stored.filter_map(|(name, _)| loaded.catalog.pack(name)).map(|(_, pack)| &pack.digest);
        let used: Vec<&Digest> = used.collect();
        let data = runs_dir::data()?;
        let kept = elsewhere::store()?.list().map_err(CliError::internal)?;
        for pack in kept.iter().filter(|pack| used.contains(&&pack.digest)) {
            let below = pack.path.strip_prefix(&data).map_err(CliError::internal)?;
            self.take(&pack.path, &Path::new(".data/runbook").join(below))?;
            variables.push(("XDG_DATA_HOME", ".data"));
        }
        variables.dedup();
        Ok(variables)
    }
}

/// Names of the files in `~/.ssh` that a pod needs to log in as this user does. None where no host is entered.
pub(super) fn of_ssh(loaded: &Loaded) -> BTreeSet<String> {
    let hosts = || loaded.runbook.hosts.iter().filter(|host| host.transport == Transport::Ssh);
    if hosts().next().is_none() {
        return BTreeSet::new();
    }
    let folder = Path::new(&loaded.home).join(".ssh");
    let is_there = |name: &str| folder.join(name).exists();
    let named = hosts().filter_map(|host| host.identity_file.as_deref()).filter(|path| !path.contains("{{"));
    let named = named.map(|path| PathBuf::from(path.strip_prefix("~/").unwrap_or(path)));
    let keys: BTreeSet<PathBuf> = named.chain(of_ssh_config(loaded, false)).collect();
    let mut names = BTreeSet::new();
    for key in &keys {
        match key.strip_prefix(".ssh").ok().and_then(Path::to_str).filter(|name| !name.contains('/')) {
            Some(name) if is_there(name) => drop(names.insert(name.to_owned())),
            Some(_) => {}
            None => hint(&format!(
                "a pod doesn't have the SSH key {}: put it into ~/.ssh, and name it ~/.ssh/NAME",
                key.display()
            )),
        }
    }
    if names.is_empty() {
        let usual = ["id_ed25519", "id_ecdsa", "id_rsa"].into_iter().find(|name| is_there(name));
        names.insert(usual.unwrap_or("id_ed25519").to_owned());
    }
    if is_there("config") {
        names.insert("config".to_owned());
    }
    names.insert("known_hosts".to_owned());
    names
}
