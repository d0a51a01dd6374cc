//! The secrets of a bundle, which are encrypted with a passphrase.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runbook_engine::vault::Vault;
use runbook_language::plan::{InputFrom, InputType, Kubeconfig};
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::{self, InputValues};
use crate::load::LoadedRunbook;
use crate::{files, ssh_config, transport};

/// The environment variable that supplies the passphrase without a terminal.
const PASSPHRASE_VARIABLE: &str = "RUNBOOK_PASSPHRASE";

/// The content that is encrypted.
#[derive(Default, Serialize, Deserialize)]
struct BundleSecrets {
    /// The values of secret inputs.
    inputs: BTreeMap<String, String>,
    /// Files in Base64, by their paths relative to the home.
    files: BTreeMap<PathBuf, String>,
}

/// The format of the bundle's file `secrets`.
#[derive(Serialize, Deserialize)]
struct SecretsFile {
    version: u32,
    salt: String,
    sealed: String,
}

/// Returns the SSH keys and kubeconfigs of a runbook, relative to the home. They are never copied unencrypted.
pub(super) fn key_files(loaded: &LoadedRunbook, vars: &[(String, String)]) -> Result<Vec<PathBuf>, ControllerError> {
    let scope = inputs::early_scope(&loaded.runbook, vars);
    let mut named: Vec<String> = Vec::new();
    for level in loaded.runbook.with_includes() {
        named.extend(level.hosts.iter().filter_map(|host| inputs::render(host.identity_file.as_deref()?, &scope)));
        for cluster in &level.clusters {
            if let Kubeconfig::File(files) = &cluster.kubeconfig
                && let Some(files) = inputs::render(files, &scope)
            {
                // The path may be a list, as in $KUBECONFIG.
                named.extend(files.split(':').filter(|file| !file.is_empty()).map(str::to_owned));
            }
        }
    }

    let mut files = Vec::new();
    for path in &named {
        let Some(below) = path.strip_prefix("~/") else {
            // An absolute path doesn't work on another computer, where the home is elsewhere.
            let advice = match Path::new(path).strip_prefix(&loaded.home) {
                Ok(below) => format!("name it ~/{}", below.display()),
                Err(_) => "keep it below your home, and name it with ~/".to_owned(),
            };
            return Err(ControllerError::usage(format!("the key {path} can't be taken along")).hint(advice));
        };
        files.push(PathBuf::from(below));
    }
    // SSH also tries its default keys, and those of its configuration.
    if loaded.runbook.hosts.iter().any(transport::uses_ssh) {
        files.extend(["id_ed25519", "id_ecdsa", "id_rsa"].map(|name| Path::new(".ssh").join(name)));
        files.extend(ssh_config::key_files(Path::new(&loaded.home), &loaded.runbook.hosts, true));
    }
    files.sort();
    files.dedup();
    Ok(files)
}

/// Reads the secret inputs and the key files, and returns them encrypted.
pub(super) fn seal(loaded: &LoadedRunbook, keys: &[PathBuf], frontend: &Frontend) -> Result<Vec<u8>, ControllerError> {
    let mut secrets = BundleSecrets::default();
    let mut runbook = loaded.runbook.clone();
    // Secrets that the user types are left out, since the user knows them on the other computer, too.
    runbook
        .inputs
        .retain(|input| input.kind == InputType::Secret && !matches!(input.from, Some(InputFrom::Prompt(_)) | None));
    for (name, value) in inputs::read(&runbook, &InputValues::default(), &loaded.folder, &loaded.home, frontend) {
        let value = value.map_err(|why| ControllerError::invalid(format!("the secret {name}: {why}")))?;
        secrets.inputs.insert(name, value);
    }
    for path in keys {
        match runbook_files::read_data(Path::new(&loaded.home).join(path)) {
            Ok(bytes) => drop(secrets.files.insert(path.clone(), STANDARD.encode(bytes))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(ControllerError::usage(format!("~/{}: {error}", path.display()))),
        }
    }

    let salt: [u8; 16] = rand::random();
    let vault = Vault::with_passphrase(&passphrase(true, frontend)?, &salt).map_err(ControllerError::internal)?;
    let sealed = vault.store(&secrets).map_err(ControllerError::internal)?;
    serde_json::to_vec(&SecretsFile { version: 1, salt: STANDARD.encode(salt), sealed })
        .map_err(ControllerError::internal)
}

/// Decrypts the secrets of a bundle into a folder: key files below `home`, and the inputs in `secrets.json`.
pub fn unseal(file: &Path, folder: &Path, frontend: &Frontend) -> Result<(), ControllerError> {
    let damaged = |why: &dyn std::fmt::Display| ControllerError::invalid(format!("{}: {why}", file.display()));
    let text = runbook_files::read_data(file).map_err(|error| damaged(&error))?;
    let SecretsFile { version, salt, sealed } = serde_json::from_slice(&text).map_err(|error| damaged(&error))?;
    if version != 1 {
        return Err(damaged(&"a newer runbook made it: use the program of the bundle"));
    }
    let salt = STANDARD.decode(salt).map_err(|error| damaged(&error))?;

    let mut tries = 0;
    let secrets: BundleSecrets = loop {
        tries += 1;
        let vault = Vault::with_passphrase(&passphrase(false, frontend)?, &salt).map_err(ControllerError::internal)?;
        match vault.load(&sealed) {
            Ok(secrets) => break secrets,
            Err(_) if tries < 3 && std::env::var_os(PASSPHRASE_VARIABLE).is_none() => {
                frontend.hint("that isn't the passphrase; try again");
            }
            Err(_) => return Err(ControllerError::usage("that isn't the passphrase of these secrets")),
        }
    };

    let write = |path: &Path, bytes: &[u8]| {
        files::write_private(path, bytes)
            .map_err(|error| ControllerError::internal(format!("{}: {error}", path.display())))
    };
    for (path, content) in &secrets.files {
        let is_below = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        if !is_below {
            return Err(damaged(&format!("{} leads out of the folder", path.display())));
        }
        let bytes = STANDARD.decode(content).map_err(|error| damaged(&error))?;
        write(&folder.join("home").join(path), &bytes)?;
    }
    let values = serde_json::to_vec(&secrets.inputs).map_err(ControllerError::internal)?;
    write(&folder.join("secrets.json"), &values)
}

/// Gets the passphrase from the environment or the user. A new one must be long enough, and is asked for twice.
fn passphrase(is_new: bool, frontend: &Frontend) -> Result<String, ControllerError> {
    let is_short = |answer: &str| is_new && answer.chars().count() < 12;
    let too_short =
        || ControllerError::usage("the passphrase is too short").hint("take 12 characters or more: sticks get lost");
    if let Ok(answer) = std::env::var(PASSPHRASE_VARIABLE) {
        return if is_short(&answer) { Err(too_short()) } else { Ok(answer) };
    }
    if !frontend.prompts.can_read_input() {
        return Err(ControllerError::usage("the secrets need a passphrase, and there is no terminal")
            .hint(format!("{PASSPHRASE_VARIABLE} can say it")));
    }
    let ask = |text: &str| {
        frontend.prompts.ask(text, false).ok_or_else(|| ControllerError::usage("nobody typed the passphrase"))
    };
    let answer = ask("Passphrase of the secrets: ")?;
    if is_short(&answer) {
        return Err(too_short());
    }
    if is_new && ask("Once more: ")? != answer {
        return Err(ControllerError::usage("these were two different ones"));
    }
    Ok(answer)
}
