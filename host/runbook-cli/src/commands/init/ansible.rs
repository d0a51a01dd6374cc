//! Hosts of an Ansible inventory, as `ansible-inventory --list` tells them.

use std::path::Path;
use std::process::Command;

use runbook_model::hide;
use serde_json::{Map, Value};

use super::found::{Host, id, is_program};
use super::vault::{self, Owner, VaultFile};
use crate::error::CliError;

const PROGRAM: &str = "ansible-inventory";

pub(super) fn is_installed() -> bool {
    is_program(PROGRAM)
}

/// The hosts, and what could not be taken over.
pub(super) fn hosts(inventory: &Path) -> Result<(Vec<Host>, Vec<String>), CliError> {
    let mut command = Command::new(PROGRAM);
    let output = command.args(["--list", "--inventory"]).arg(inventory).output().map_err(|error| {
        CliError::usage(format!("{PROGRAM} does not run: {error}")).hint("it comes with Ansible: install ansible-core")
    })?;
    let failed = |why: &str| CliError::usage(format!("{PROGRAM} cannot read {}: {}", inventory.display(), why.trim()));
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    let all: Value = serde_json::from_slice(&output.stdout).map_err(|error| failed(&error.to_string()))?;
    let mut names = Vec::new();
    hosts_of(&all, "all", &mut names);
    let in_use = |owner: &Owner| members(&all, owner).iter().any(|host| names.contains(host));
    Ok(read(&all, &vault::files(inventory, in_use)?))
}

/// What Ansible itself wants to know of a host, and a runbook says elsewhere or not at all.
const OWN: &str = "ansible_";

const ENCRYPTED: &str = "it is encrypted by Ansible; use an input of type \"secret\"";

/// The hosts that a file of variables applies to.
fn members<'a>(all: &'a Value, owner: &'a Owner) -> Vec<&'a str> {
    let mut hosts = Vec::new();
    match owner {
        Owner::Group(group) => hosts_of(all, group, &mut hosts),
        Owner::Host(host) => hosts.push(host),
    }
    hosts
}

fn read(all: &Value, vault: &[VaultFile]) -> (Vec<Host>, Vec<String>) {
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
            left_out.extend(is_encrypted.then(|| format!("{key} of {name}: {ENCRYPTED}")));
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

/// All hosts of a group and of those in it, each once.
fn hosts_of<'a>(all: &'a Value, group: &str, found: &mut Vec<&'a str>) {
    let names = |key: &str| all[group][key].as_array().into_iter().flatten().filter_map(Value::as_str);
    for name in names("hosts") {
        if !found.contains(&name) {
            found.push(name);
        }
    }
    names("children").filter(|child| *child != group).for_each(|child| hosts_of(all, child, found));
}

/// The groups that a host is in.
fn labels(all: &Value, host: &str) -> Vec<String> {
    let groups = all.as_object().into_iter().flat_map(Map::keys);
    let groups = groups.filter(|group| !["_meta", "all", "ungrouped"].contains(&group.as_str()));
    let has = |group: &&String| {
        let mut names = Vec::new();
        hosts_of(all, group, &mut names);
        names.contains(&host)
    };
    groups.filter(has).map(|group| id(group, &mut std::collections::HashSet::new())).collect()
}

fn host(name: &str, vars: &Map<String, Value>, left_out: &mut Vec<String>) -> Option<Host> {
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
    let mut host = Host {
        name: name.to_owned(),
        address: text(&["ansible_host", "ansible_ssh_host"]).unwrap_or_else(|| name.to_owned()),
        port: text(&["ansible_port", "ansible_ssh_port"]).and_then(|port| port.parse().ok()),
        becomes: becomes.then(|| text(&["ansible_become_method"]).unwrap_or_else(|| "sudo".to_owned())),
        identity_file: text(&["ansible_ssh_private_key_file", "ansible_private_key_file"]),
        user,
        is_here: connection == "local",
        ..Host::default()
    };
    for (key, value) in vars {
        if key.starts_with(OWN) {
            if key.contains("pass") {
                left_out.push(format!(
                    "{key} of {name}: a runbook has no passwords in it; use an input of type \"secret\""
                ));
            }
            continue;
        }
        match taken_over(key, value) {
            Ok(Some(value)) => drop(host.vars.insert(key.clone(), value)),
            Ok(None) => {}
            Err(why) => left_out.push(format!("{key} of {name}: {why}")),
        }
    }
    Some(host)
}

/// Returns true if a value looks like a secret.
fn is_secret(name: &str, value: &str) -> bool {
    let line = format!(" {name}: {value}");
    hide::secrets(&line) != line
}

/// A variable as TOML has it; none: it is empty.
fn taken_over(name: &str, value: &Value) -> Result<Option<toml::Value>, &'static str> {
    Ok(Some(match value {
        Value::Null => return Ok(None),
        Value::Bool(yes) => (*yes).into(),
        Value::Number(number) => match number.as_i64() {
            Some(number) => number.into(),
            None => number.as_f64().unwrap_or_default().into(),
        },
        Value::String(text) if text.contains("{{") || text.contains("{%") => return Err("it is a template"),
        Value::String(text) if is_secret(name, text) => {
            return Err("it looks like a secret; use an input of type \"secret\"");
        }
        Value::String(text) => text.clone().into(),
        Value::Array(items) => {
            let items = items.iter().map(|item| taken_over(name, item)).collect::<Result<Vec<_>, _>>()?;
            toml::Value::Array(items.into_iter().flatten().collect())
        }
        Value::Object(table) if table.contains_key("__ansible_vault") => return Err(ENCRYPTED),
        Value::Object(table) => match table.get("__ansible_unsafe") {
            Some(text) => return taken_over(name, text),
            None => {
                let pairs = table.iter().map(|(key, value)| Ok((key.clone(), taken_over(key, value)?)));
                let pairs = pairs.collect::<Result<Vec<_>, &str>>()?;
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
                    "nas.home": { "ansible_host": "192.0.2.5", "ansible_user": "root", "ansible_port": "2222", "pool": "tank", "secret": { "__ansible_vault": "x" } },
                    "pi": { "ansible_ssh_pass": "geheim", "url": "http://{{ inventory_hostname }}", "disks": [1, null, 2], "db_password": "geheim", "app": { "api_key": "geheim" } },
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
