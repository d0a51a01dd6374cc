//! Imports the hosts of an Ansible inventory, from the output of `ansible-inventory --list`.

use std::path::Path;
use std::process::Command;

use runbook_model::hide;
use serde_json::{Map, Value};

use super::discover::{DiscoveredHost, to_id};
use super::vault::{self, VarsOwner, VaultFile};
use crate::error::ControllerError;
use crate::files;

const PROGRAM: &str = "ansible-inventory";

pub(super) fn is_installed() -> bool {
    files::is_on_path(PROGRAM)
}

/// Returns the hosts, and a message for each host or variable that couldn't be imported.
pub(super) fn hosts(inventory: &Path) -> Result<(Vec<DiscoveredHost>, Vec<String>), ControllerError> {
    let mut command = Command::new(PROGRAM);
    let output = command.args(["--list", "--inventory"]).arg(inventory).output().map_err(|error| {
        ControllerError::usage(format!("{PROGRAM} does not run: {error}"))
            .hint("it comes with Ansible: install ansible-core")
    })?;
    let failed =
        |why: &str| ControllerError::usage(format!("{PROGRAM} cannot read {}: {}", inventory.display(), why.trim()));
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    let all: Value = serde_json::from_slice(&output.stdout).map_err(|error| failed(&error.to_string()))?;
    let mut names = Vec::new();
    hosts_of(&all, "all", &mut names);
    let in_use = |owner: &VarsOwner| members(&all, owner).iter().any(|host| names.contains(host));
    Ok(read(&all, &vault::files(inventory, in_use)?))
}

/// The prefix of Ansible's own variables. A runbook has other keys for them, or doesn't need them.
const ANSIBLE_PREFIX: &str = "ansible_";

/// The reason why a variable isn't imported.
#[derive(Debug, thiserror::Error)]
enum NotImported {
    #[error("it is encrypted by Ansible; use an input of type \"secret\"")]
    Encrypted,
    #[error("it looks like a secret; use an input of type \"secret\"")]
    Secret,
    #[error("it is a template")]
    Template,
}

/// Returns the hosts that a file of variables applies to.
fn members<'a>(all: &'a Value, owner: &'a VarsOwner) -> Vec<&'a str> {
    let mut hosts = Vec::new();
    match owner {
        VarsOwner::Group(group) => hosts_of(all, group, &mut hosts),
        VarsOwner::Host(host) => hosts.push(host),
    }
    hosts
}

fn read(all: &Value, vault: &[VaultFile]) -> (Vec<DiscoveredHost>, Vec<String>) {
    let empty = Map::new();
    let vars = all["_meta"]["hostvars"].as_object().unwrap_or(&empty);
    let mut names: Vec<&str> = Vec::new();
    hosts_of(all, "all", &mut names);
    let (mut hosts, mut left_out) = (Vec::new(), Vec::new());
    let vault: Vec<_> = vault.iter().map(|file| (members(all, &file.owner), &file.names)).collect();
    for name in names {
        let mut of_host = vars.get(name).and_then(Value::as_object).unwrap_or(&empty).clone();
        of_host.retain(|key, value| {
            let is_in_file = vault.iter().any(|(hosts, names)| hosts.contains(&name) && names.contains(key));
            let is_encrypted = is_in_file || value.get("__ansible_vault").is_some();
            left_out.extend(is_encrypted.then(|| format!("{key} of {name}: {}", NotImported::Encrypted)));
            !is_encrypted
        });
        match host(name, &of_host, &mut left_out) {
            Some(mut host) => {
                host.labels = labels(all, name);
                hosts.push(host);
            }
            None => left_out.push(format!("{name}: it isn't reached over SSH")),
        }
    }
    (hosts, left_out)
}

/// Adds the hosts of a group and of its subgroups to `found`, each once.
fn hosts_of<'a>(all: &'a Value, group: &str, found: &mut Vec<&'a str>) {
    let names = |key: &str| all[group][key].as_array().into_iter().flatten().filter_map(Value::as_str);
    for name in names("hosts") {
        if !found.contains(&name) {
            found.push(name);
        }
    }
    names("children").filter(|child| *child != group).for_each(|child| hosts_of(all, child, found));
}

/// Returns the groups of a host as labels.
fn labels(all: &Value, host: &str) -> Vec<String> {
    let groups = all.as_object().into_iter().flat_map(Map::keys);
    let groups = groups.filter(|group| !["_meta", "all", "ungrouped"].contains(&group.as_str()));
    let has = |group: &&String| {
        let mut names = Vec::new();
        hosts_of(all, group, &mut names);
        names.contains(&host)
    };
    groups.filter(has).map(|group| to_id(group, &mut std::collections::HashSet::new())).collect()
}

/// Converts a host, or returns `None` if it is reached neither by SSH nor locally.
fn host(name: &str, vars: &Map<String, Value>, left_out: &mut Vec<String>) -> Option<DiscoveredHost> {
    let text = |keys: &[&str]| {
        let value = keys.iter().find_map(|key| vars.get(*key));
        value.and_then(|value| value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|n| n.to_string())))
    };
    let connection = text(&["ansible_connection"]).unwrap_or_else(|| "ssh".to_owned());
    if !["ssh", "smart", "paramiko", "paramiko_ssh", "local"].contains(&connection.as_str()) {
        return None;
    }
    let user = text(&["ansible_user", "ansible_ssh_user"]);
    let is_yes = |value: &Value| value == true || value.as_str().is_some_and(|text| ["yes", "true"].contains(&text));
    let becomes = match vars.get("ansible_become") {
        Some(value) => is_yes(value),
        None => user.as_deref() != Some("root"),
    };

    let mut host = DiscoveredHost {
        name: name.to_owned(),
        address: text(&["ansible_host", "ansible_ssh_host"]).unwrap_or_else(|| name.to_owned()),
        port: text(&["ansible_port", "ansible_ssh_port"]).and_then(|port| port.parse().ok()),
        becomes: becomes.then(|| text(&["ansible_become_method"]).unwrap_or_else(|| "sudo".to_owned())),
        identity_file: text(&["ansible_ssh_private_key_file", "ansible_private_key_file"]),
        user,
        is_local: connection == "local",
        ..DiscoveredHost::default()
    };

    for (key, value) in vars {
        if key.starts_with(ANSIBLE_PREFIX) {
            if key.contains("pass") {
                left_out.push(format!(
                    "{key} of {name}: a runbook has no passwords in it; use an input of type \"secret\""
                ));
            }
            continue;
        }
        match import_variable(key, value) {
            Ok(Some(value)) => drop(host.vars.insert(key.clone(), value)),
            Ok(None) => {}
            Err(why) => left_out.push(format!("{key} of {name}: {why}")),
        }
    }
    Some(host)
}

/// True if a value looks like a secret.
fn is_secret(name: &str, value: &str) -> bool {
    let line = format!(" {name}: {value}");
    hide::secrets(&line) != line
}

/// Converts a variable to TOML. Returns `None` for null, and the reason if it can't be imported.
fn import_variable(name: &str, value: &Value) -> Result<Option<toml::Value>, NotImported> {
    Ok(Some(match value {
        Value::Null => return Ok(None),
        Value::Bool(yes) => (*yes).into(),
        Value::Number(number) => match number.as_i64() {
            Some(number) => number.into(),
            None => number.as_f64().unwrap_or_default().into(),
        },
        Value::String(text) if text.contains("{{") || text.contains("{%") => return Err(NotImported::Template),
        Value::String(text) if is_secret(name, text) => return Err(NotImported::Secret),
        Value::String(text) => text.clone().into(),
        Value::Array(items) => {
            let items = items.iter().map(|item| import_variable(name, item)).collect::<Result<Vec<_>, _>>()?;
            toml::Value::Array(items.into_iter().flatten().collect())
        }
        Value::Object(table) if table.contains_key("__ansible_vault") => return Err(NotImported::Encrypted),
        Value::Object(table) => match table.get("__ansible_unsafe") {
            Some(text) => return import_variable(name, text),
            None => {
                let pairs = table.iter().map(|(key, value)| Ok((key.clone(), import_variable(key, value)?)));
                let pairs = pairs.collect::<Result<Vec<_>, NotImported>>()?;
                toml::Value::Table(pairs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
            }
        },
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_and_variables_are_taken_over() {
        let (hosts, left_out) = read(
            &json!({
                "_meta": { "hostvars": {
                    "nas.home": {
                        "ansible_host": "192.0.2.5", "ansible_user": "root", "ansible_port": "2222",
                        "pool": "tank", "secret": { "__ansible_vault": "x" },
                    },
                    "pi": {
                        "ansible_ssh_pass": "geheim", "url": "http://{{ inventory_hostname }}", "disks": [1, null, 2],
                        "db_password": "geheim", "app": { "api_key": "geheim" },
                    },
                    "tv": { "ansible_connection": "winrm" },
                } },
                "all": { "children": ["ungrouped", "servers"] },
                "servers": { "children": ["nfs-hosts"], "hosts": ["pi", "tv"] },
                "nfs-hosts": { "hosts": ["nas.home"] },
            }),
            &[],
        );
        let [pi, nas] = &hosts[..] else { panic!("{hosts:?}") };
        assert_eq!((nas.address.as_str(), nas.port, nas.becomes.as_deref()), ("192.0.2.5", Some(2222), None));
        assert_eq!(nas.labels, ["servers", "nfs_hosts"]);
        assert_eq!(nas.vars, toml::toml! { pool = "tank" });
        assert_eq!((pi.address.as_str(), pi.becomes.as_deref()), ("pi", Some("sudo")));
        assert_eq!(pi.vars, toml::toml! { disks = [1, 2] });
        let told = left_out.join("\n");
        for part in [
            "secret of nas.home: it is encrypted",
            "ansible_ssh_pass of pi",
            "url of pi: it is a template",
            "db_password of pi: it looks like a secret",
            "app of pi: it looks like a secret",
            "tv: ",
        ] {
            assert!(told.contains(part), "{part}: {told}");
        }
        assert!(!told.contains("geheim"));
    }
}
