//! Finds the Ansible variables that come from encrypted files. `ansible-inventory` decrypts those, and prints their
//! values like any other.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_yaml::Value as Yaml;

use crate::error::ControllerError;

/// The first bytes of an encrypted file.
const HEADER: &[u8; 15] = b"$ANSIBLE_VAULT;";

/// The deepest level of folders to search, since links can form loops.
const MAX_DEPTH: usize = 16;

/// The group or host that a file has variables for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum VarsOwner {
    Group(String),
    Host(String),
}

/// The names of the variables in one encrypted file.
#[derive(Debug)]
pub(super) struct VaultFile {
    pub(super) owner: VarsOwner,
    pub(super) names: BTreeSet<String>,
}

/// Reads the encrypted files of an inventory. Files of owners that aren't `in_use` are skipped, because they may have
/// another password.
pub(super) fn files(inventory: &Path, in_use: impl Fn(&VarsOwner) -> bool) -> Result<Vec<VaultFile>, ControllerError> {
    let mut found = Vec::new();
    let is_vars = |path: &Path| path.ends_with("group_vars") || path.ends_with("host_vars");
    for source in encrypted_below(inventory, &is_vars, 0) {
        found.push(VaultFile {
            owner: VarsOwner::Group("all".to_owned()),
            names: names_in_inventory(&decrypt(&source)?),
        });
    }
    for folder in vars_folders(inventory) {
        for (name, owner) in
            [("group_vars", VarsOwner::Group as fn(String) -> VarsOwner), ("host_vars", VarsOwner::Host)]
        {
            for path in entries(&folder.join(name)) {
                // Both the file's name and its stem are tried: the host `nas.home` may have `nas.home` or
                // `nas.home.yml`.
                let names = [path.file_name(), path.file_stem()].into_iter().flatten();
                let owners: BTreeSet<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
                let owners: Vec<VarsOwner> = owners.into_iter().map(owner).filter(&in_use).collect();
                for file in encrypted_below(&path, &|_| owners.is_empty(), 0) {
                    let names = names_in_vars(&decrypt(&file)?)
                        .ok_or_else(|| cannot_decrypt(&file, "it isn't a YAML table"))?;
                    found.extend(owners.iter().map(|owner| VaultFile { owner: owner.clone(), names: names.clone() }));
                }
            }
        }
    }
    Ok(found)
}

/// Returns the folders in which Ansible looks for `group_vars` and `host_vars`.
fn vars_folders(inventory: &Path) -> BTreeSet<PathBuf> {
    let spellings = [std::path::absolute(inventory).ok(), inventory.canonicalize().ok()].into_iter().flatten();
    let beside = spellings.filter_map(|path| if path.is_dir() { Some(path) } else { path.parent().map(Into::into) });
    beside.chain([".".into()]).chain(playbook_dir()).filter_map(|folder| folder.canonicalize().ok()).collect()
}

/// Returns Ansible's setting `playbook_dir`, if it is set.
fn playbook_dir() -> Option<PathBuf> {
    let mut command = Command::new("ansible-config");
    command.args(["dump", "--only-changed"]).env("ANSIBLE_NOCOLOR", "1").env("ANSIBLE_FORCE_COLOR", "0");
    let settings = String::from_utf8(command.output().ok()?.stdout).ok()?;
    let line = settings.lines().find(|line| line.starts_with("PLAYBOOK_DIR("))?;
    Some(line.split_once(") = ")?.1.into())
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Finds the encrypted files at or below a path.
fn encrypted_below(path: &Path, is_skipped: &dyn Fn(&Path) -> bool, depth: usize) -> Vec<PathBuf> {
    let is_hidden = depth > 0 && path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    if is_hidden || is_skipped(path) || depth > MAX_DEPTH {
        return Vec::new();
    }
    if !path.is_file() {
        return entries(path).iter().flat_map(|entry| encrypted_below(entry, is_skipped, depth + 1)).collect();
    }
    let mut head = [0; HEADER.len()];
    let is_read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok();
    if is_read && head == *HEADER { vec![path.to_owned()] } else { Vec::new() }
}

/// Decrypts a file into memory.
fn decrypt(file: &Path) -> Result<String, ControllerError> {
    let output = Command::new("ansible-vault").args(["decrypt", "--output", "-", "--"]).arg(file).output();
    let output = output.map_err(|error| cannot_decrypt(file, &format!("ansible-vault does not run: {error}")))?;
    if !output.status.success() {
        return Err(cannot_decrypt(file, String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn cannot_decrypt(file: &Path, why: &str) -> ControllerError {
    ControllerError::usage(format!("can't tell which variables come from the encrypted file {}: {why}", file.display()))
        .hint("nothing was written; make `ansible-vault view` work for it, or move it away while `runbook init` runs")
}

/// Returns the top-level keys of a file of variables.
fn names_in_vars(text: &str) -> Option<BTreeSet<String>> {
    let mut yaml: Yaml = runbook_yaml::from_str(text).ok()?;
    yaml.apply_merge().ok()?;
    if yaml.is_null() {
        return Some(BTreeSet::new());
    }
    Some(yaml.as_mapping()?.keys().filter_map(|key| key.as_str().map(str::to_owned)).collect())
}

/// Returns every word of an inventory in YAML, JSON, TOML or INI that could name a variable.
fn names_in_inventory(text: &str) -> BTreeSet<String> {
    let is_in_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
    let keys = text.split(['=', ':']).map(|before| before.trim_end_matches([' ', '\t', '"', '\'']));
    keys.filter_map(|key| key.rsplit(|c| !is_in_name(c)).next()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_found_in_every_format() {
        let names = names_in_vars("base: &base\n  port: 1\n<<: *base\nwifi: !unsafe x\ndb:\n  user: ann\n");
        assert_eq!(names.expect("a table"), ["base", "db", "port", "wifi"].map(str::to_owned).into());
        assert_eq!(names_in_vars("# nothing yet\n"), Some(BTreeSet::new()));
        assert_eq!(names_in_vars("- a list"), None);
        for inventory in
            ["[all:vars]\nwifi = x", "nas pool=tank wifi='x'", "all:\n  vars: { wifi: x }", r#"{"wifi" : 1}"#]
        {
            assert!(names_in_inventory(inventory).contains("wifi"), "{inventory}");
        }
    }
}
