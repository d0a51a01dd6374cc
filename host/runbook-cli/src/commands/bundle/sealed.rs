//! The secrets of a bundle: encrypted with a passphrase, and opened where it is used.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_engine::vault::Vault;
use runbook_language::plan::{InputFrom, InputType, Kubeconfig, Transport};
use runbook_ssh::config::{Local, SshConfig, Wanted};
use serde::{Deserialize, Serialize};

use crate::error::CliError;
use crate::inputs::{self, Values};
use crate::prompts;
use crate::runs_dir::write_private;
use crate::session::Loaded;

/// Says the passphrase where there is no terminal.
const PASSPHRASE: &str = "RUNBOOK_PASSPHRASE";

/// What is sealed.
#[derive(Default, Serialize, Deserialize)]
struct Secrets {
    /// Values of secret inputs.
    inputs: BTreeMap<String, String>,
    /// Files below the home, in Base64.
    files: BTreeMap<PathBuf, String>,
}

/// The file in the bundle.
#[derive(Serialize, Deserialize)]
struct Sealed {
    version: u32,
    salt: String,
    sealed: String,
}

/// Paths below the home that hold keys, or lead to where they are: they are never copied in plain.
pub(super) fn key_files(loaded: &Loaded, vars: &[(String, String)]) -> Result<Vec<PathBuf>, CliError> {
    let scope = inputs::beforehand(&loaded.runbook, vars);
    let mut named: Vec<String> = Vec::new();
    for level in loaded.runbook.with_includes() {
        named.extend(level.hosts.iter().filter_map(|host| inputs::said(host.identity_file.as_deref()?, &scope)));
        for cluster in &level.clusters {
            if let Kubeconfig::File(files) = &cluster.kubeconfig
                && let Some(files) = inputs::said(files, &scope)
            {
                // It may be a list, as $KUBECONFIG has it.
                named.extend(files.split(':').filter(|file| !file.is_empty()).map(str::to_owned));
            }
        }
    }
    let mut files = Vec::new();
    for path in &named {
        let Some(below) = path.strip_prefix("~/") else {
            // Elsewhere, the home has another path.
            let cure = match Path::new(path).strip_prefix(&loaded.home) {
                Ok(below) => format!("name it ~/{}", below.display()),
                Err(_) => "keep it below your home, and name it with ~/".to_owned(),
            };
            return Err(CliError::usage(format!("the key {path} can't be taken along")).hint(cure));
        };
        files.push(PathBuf::from(below));
    }
    // What ssh tries by itself.
    if loaded.runbook.hosts.iter().any(|host| host.transport == Transport::Ssh) {
        files.extend(["id_ed25519", "id_ecdsa", "id_rsa"].map(|name| Path::new(".ssh").join(name)));
        files.extend(of_ssh_config(loaded, true));
    }
    files.sort();
    files.dedup();
    Ok(files)
}

/// The keys and certificates below the home that `~/.ssh/config` names: for the hosts, and with `all` for those that it has sections for, as the
/// way to a host may lead through them.
pub(crate) fn of_ssh_config(loaded: &Loaded, all: bool) -> Vec<PathBuf> {
    let home = Path::new(&loaded.home);
    let local = Local { home: home.to_owned(), user: std::env::var("USER").unwrap_or_default() };
    // What is wrong with it is told by whoever connects.
    let Ok(config) = SshConfig::read(&[home.join(".ssh/config")], &local) else { return Vec::new() };
    let mut names = config.names();
    if !all {
        names.clear();
    }
    names.extend(loaded.runbook.hosts.iter().flat_map(|host| host.addresses.iter().cloned()));
    let mut conditions = |_: &str| Ok(true);
    let found = names.iter().filter_map(|name| config.lookup(&Wanted::typed(name), &local, &mut conditions).ok());
    let files = found.flat_map(|host| host.identity_files.into_iter().flatten().chain(host.certificate_files));
    files.filter_map(|file| file.strip_prefix(home).ok().map(Path::to_path_buf)).collect()
}

/// Reads all secrets, and seals them.
pub(super) fn seal(loaded: &Loaded, keys: &[PathBuf]) -> Result<Vec<u8>, CliError> {
    let mut secrets = Secrets::default();
    let mut runbook = loaded.runbook.clone();
    // What a person knows, they know there, too.
    runbook
        .inputs
        .retain(|input| input.kind == InputType::Secret && !matches!(input.from, Some(InputFrom::Prompt(_)) | None));
    for (name, value) in inputs::read(&runbook, &Values::default(), &loaded.folder, &loaded.home) {
        let value = value.map_err(|why| CliError::invalid(format!("the secret {name}: {why}")))?;
        secrets.inputs.insert(name, value);
    }
    for path in keys {
        match std::fs::read(Path::new(&loaded.home).join(path)) {
            Ok(bytes) => drop(secrets.files.insert(path.clone(), STANDARD.encode(bytes))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(CliError::usage(format!("~/{}: {error}", path.display()))),
        }
    }
    let salt: [u8; 16] = rand::random();
    let vault = Vault::with_passphrase(&passphrase(true)?, &salt).map_err(CliError::internal)?;
    let sealed = vault.keep(&secrets).map_err(CliError::internal)?;
    serde_json::to_vec(&Sealed { version: 1, salt: STANDARD.encode(salt), sealed }).map_err(CliError::internal)
}

/// Opens the secrets of a bundle into a folder: files of the home, and `secrets.json` with the values of inputs.
pub(super) fn unseal(file: &Path, folder: &Path) -> Result<(), CliError> {
    let damaged = |why: &dyn std::fmt::Display| CliError::invalid(format!("{}: {why}", file.display()));
    let text = std::fs::read(file).map_err(|error| damaged(&error))?;
    let Sealed { version, salt, sealed } = serde_json::from_slice(&text).map_err(|error| damaged(&error))?;
    if version != 1 {
        return Err(damaged(&"a newer runbook made it: use the program of the bundle"));
    }
    let salt = STANDARD.decode(salt).map_err(|error| damaged(&error))?;
    let mut tries = 0;
    let secrets: Secrets = loop {
        tries += 1;
        let vault = Vault::with_passphrase(&passphrase(false)?, &salt).map_err(CliError::internal)?;
        match vault.recall(&sealed) {
            Ok(secrets) => break secrets,
            Err(_) if tries < 3 && std::env::var_os(PASSPHRASE).is_none() => {
                crate::display::hint("that isn't the passphrase; try again");
            }
            Err(_) => return Err(CliError::usage("that isn't the passphrase of these secrets")),
        }
    };
    let write = |path: &Path, bytes: &[u8]| {
        write_private(path, bytes).map_err(|error| CliError::internal(format!("{}: {error}", path.display())))
    };
    for (path, content) in &secrets.files {
        let is_below = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        if !is_below {
            return Err(damaged(&format!("{} leads out of the folder", path.display())));
        }
        let bytes = STANDARD.decode(content).map_err(|error| damaged(&error))?;
        write(&folder.join("home").join(path), &bytes)?;
    }
    let values = serde_json::to_vec(&secrets.inputs).map_err(CliError::internal)?;
    write(&folder.join("secrets.json"), &values)
}

fn passphrase(is_new: bool) -> Result<String, CliError> {
    let is_short = |said: &str| is_new && said.chars().count() < 12;
    let too_short =
        || CliError::usage("the passphrase is too short").hint("take 12 characters or more: sticks get lost");
    if let Ok(said) = std::env::var(PASSPHRASE) {
        return if is_short(&said) { Err(too_short()) } else { Ok(said) };
    }
    if !std::io::stdin().is_terminal() {
        return Err(CliError::usage("the secrets need a passphrase, and there is no terminal")
            .hint(format!("{PASSPHRASE} can say it")));
    }
    let ask = |text: &str| prompts::ask(text, false).ok_or_else(|| CliError::usage("nobody typed the passphrase"));
    let said = ask("Passphrase of the secrets: ")?;
    if is_short(&said) {
        return Err(too_short());
    }
    if is_new && ask("Once more: ")? != said {
        return Err(CliError::usage("these were two different ones"));
    }
    Ok(said)
}
