//! The hosts and clusters of a run, with their templates rendered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use runbook_engine::scope::Inputs;
use runbook_language::expr::{ExprError, RunView, Scope};
use runbook_language::plan::{Become as Elevation, BecomeMethod, Cluster, Host, Runbook, Uses};
use runbook_language::resolve;
use runbook_machine::connector::Become;
use runbook_model::call::{Change, SshWrite, Target, WriteOp};
use runbook_model::history::History;
use runbook_ssh::auth::Password;
use runbook_traits::backend::Secrets;
use serde_json::{Map, Value};

/// The hosts and clusters of a runbook and of those that it includes.
#[derive(Clone, Default)]
pub(crate) struct Inventory {
    pub(crate) hosts: BTreeMap<String, Host>,
    pub(crate) clusters: BTreeMap<String, Cluster>,
    /// The method of becoming root, by host.
    pub(crate) elevation: BTreeMap<String, Become>,
    /// The login passwords, by host.
    pub(crate) passwords: BTreeMap<String, Password>,
    /// Addresses that earlier sessions of the run gave to hosts, and that the inventory file doesn't have.
    pub(crate) later: BTreeMap<String, Vec<String>>,
    /// The hosts that aren't tried, since a login has just failed.
    pub(crate) given_up: BTreeSet<String>,
    /// The absolute path of the runbook's folder.
    pub(crate) folder: String,
    /// The user's home folder.
    pub(crate) home: String,
}

impl Inventory {
    /// True if steps become root on this host.
    pub(crate) fn becomes_root(&self, host: &str) -> bool {
        !matches!(self.elevation.get(host), None | Some(Become::None))
    }

    /// Removes the passwords that `is_real` rejects, so that no host counts a failed login. Returns the hosts on which
    /// root can't be reached any more.
    pub(crate) fn drop_passwords(&mut self, secrets: &Secrets, is_real: impl Fn(&str) -> bool) -> BTreeSet<String> {
        self.passwords.retain(|_, password| is_real(&password.0));
        let mut locked = BTreeSet::new();
        for (host, method) in &mut self.elevation {
            let secret = match &*method {
                Become::Sudo { password: Some(secret) } | Become::Su { password: Some(secret) } => secret,
                Become::None | Become::Doas | Become::Sudo { password: None } | Become::Su { password: None } => {
                    continue;
                }
            };
            if secrets.0.get(secret).is_none_or(|password| !is_real(password)) {
                locked.insert(host.clone());
                *method = Become::None;
            }
        }
        locked
    }

    /// Gives the hosts without a password for sudo or su the one that was stored for a job, and adds it to `secrets`.
    pub(crate) fn add_root_passwords(
        &mut self,
        mut stored: BTreeMap<String, String>,
        secrets: &mut BTreeMap<String, String>,
    ) {
        for (host, method) in &mut self.elevation {
            if let Become::Sudo { password: secret @ None } | Become::Su { password: secret @ None } = method
                && let Some((name, password)) = stored.remove_entry(&root_password_name(host))
            {
                secrets.insert(name.clone(), password);
                *secret = Some(name);
            }
        }
    }

    /// Adds the addresses that earlier sessions gave to hosts. They are tried after those of the inventory, and must
    /// show the same host key.
    pub(crate) fn add_changed_addresses(&mut self, past: &History) {
        for entry in &past.stack {
            let Target::Machine(name) = &entry.request.target else { continue };
            let Some(Change { op: WriteOp::Ssh(SshWrite::Confirm { addresses, .. }), .. }) = entry.change() else {
                continue;
            };
            let Some(host) = self.hosts.get_mut(name) else { continue };
            for address in addresses {
                if !host.addresses.contains(address) {
                    host.addresses.push(address.clone());
                    self.later.entry(name.clone()).or_default().push(address.clone());
                }
            }
        }
    }
}

/// Renders the vars, hosts and clusters of a runbook with the values of its inputs. Passwords are added to `secrets`.
pub(crate) fn build(
    runbook: &Runbook,
    values: Map<String, Value>,
    secrets: &mut BTreeMap<String, String>,
    folder: String,
    home: String,
) -> Result<(Inputs, Inventory), ExprError> {
    let mut scope = Scope { inputs: values, run: RunView::default(), ..Scope::default() };
    resolve::vars(runbook, &mut scope)?;
    let mut inventory = Inventory { folder, home, ..Inventory::default() };

    let mut views = Vec::new();
    let mut levels = vec![runbook];
    while let Some(level) = levels.pop() {
        for host in &level.hosts {
            if inventory.hosts.contains_key(&host.name) {
                continue;
            }
            let host = resolve::host(host, &scope)?;
            views.push(resolve::view(&host, None));
            inventory.elevation.insert(host.name.clone(), elevation(&host.name, &host.elevation, secrets));
            if let Some(password) = &host.password {
                inventory.passwords.insert(host.name.clone(), login_password(&host.name, password, secrets));
            }
            inventory.hosts.insert(host.name.clone(), host);
        }
        for cluster in &level.clusters {
            if !inventory.clusters.contains_key(&cluster.name) {
                inventory.clusters.insert(cluster.name.clone(), resolve::cluster(cluster, &scope)?);
            }
        }
        levels.extend(level.steps.iter().filter_map(|step| match &step.uses {
            Uses::Include { runbook, .. } => Some(runbook.as_ref()),
            Uses::Action { .. } | Uses::None => None,
        }));
    }

    let inputs = Inputs { values: scope.inputs, vars: scope.vars, hosts: Arc::new(views), ..Inputs::default() };
    Ok((inputs, inventory))
}

/// Returns the name of the secret with a host's password for sudo or su.
pub(crate) fn root_password_name(host: &str) -> String {
    format!("become password of {host}")
}

/// Converts a host's `become` setting. Its password is passed by the name of a secret, so a password that is composed
/// of several parts is added as a new secret.
fn elevation(host: &str, elevation: &Elevation, secrets: &mut BTreeMap<String, String>) -> Become {
    let mut password = || {
        let password = elevation.password.as_ref()?;
        if let Some(name) = password.get("$secret").and_then(Value::as_str) {
            return Some(name.to_owned());
        }
        let name = root_password_name(host);
        let value = reveal(password, secrets);
        secrets.insert(name.clone(), value);
        Some(name)
    };
    match elevation.method {
        BecomeMethod::None => Become::None,
        BecomeMethod::Sudo => Become::Sudo { password: password() },
        BecomeMethod::Doas => Become::Doas,
        BecomeMethod::Su => Become::Su { password: password() },
    }
}

/// Replaces the references to secrets in a password with their values.
pub(crate) fn reveal(password: &Value, secrets: &BTreeMap<String, String>) -> String {
    let part = |part: &Value| match part.get("$secret").and_then(Value::as_str) {
        Some(name) => secrets.get(name).cloned().unwrap_or_default(),
        None => part.as_str().unwrap_or_default().to_owned(),
    };
    match password.get("$text").and_then(Value::as_array) {
        Some(parts) => parts.iter().map(part).collect(),
        None => part(password),
    }
}

/// Returns the login password of a host, and adds it to the secrets unless it is one already.
fn login_password(host: &str, password: &Value, secrets: &mut BTreeMap<String, String>) -> Password {
    let value = reveal(password, secrets);
    if password.get("$secret").is_none() {
        secrets.insert(format!("password of {host}"), value.clone());
    }
    Password(value)
}
