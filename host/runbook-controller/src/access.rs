//! Lets one host log in to another without a person: with a key of its own, and with the other's host keys pinned.
//!
//! The user's own keys are never copied. Host keys are read on each host, through the login that the user has.

use runbook_language::plan::Host;
use runbook_traits::backend::Secrets;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::reader::TargetReader;
use crate::setup::{SetupBuilder, table};
use crate::ssh_config::{self, Login};
use crate::transport;

/// Prints this machine's public host keys. The server on the port `$1` may have its keys in another place.
const HOST_KEYS: &str = "cat /etc/ssh/ssh_host_*_key.pub 2> /dev/null
own=${SSH_CONNECTION#* * }
ssh-keyscan -T 5 -p \"$1\" 127.0.0.1 ${own% *} 2> /dev/null | cut -d ' ' -f 2-";

/// A host on the way from one host to another, including the last one.
pub(crate) struct Hop {
    /// Its name in the inventory.
    pub(crate) name: String,
    pub(crate) login: Login,
    /// Its public keys, each as type and key.
    host_keys: Vec<String>,
}

impl Hop {
    /// Returns its lines for a file of known hosts, under this name.
    pub(crate) fn known_hosts(&self, name: &str) -> String {
        self.host_keys.iter().map(|key| format!("{name} {key}\n")).collect()
    }
}

/// Returns the host of the inventory that has this login.
pub(crate) fn host_with<'a>(login: &Login, inventory: &'a Inventory) -> Option<&'a Host> {
    let mut hosts = inventory.hosts.values().filter(|host| transport::uses_ssh(host));
    hosts.find(|host| ssh_config::login(host, inventory).is_ok_and(|own| own.is_same_as(login)))
}

/// Returns the way from one host to another. It is the user's own way, from `from` on if that is one of its jump hosts.
pub(crate) async fn route(
    from: &str,
    to: &Host,
    inventory: &Inventory,
    reader: &TargetReader,
) -> Result<Vec<Hop>, ControllerError> {
    let target = ssh_config::login(to, inventory)?;
    let mut logins = Vec::new();
    for jump in &target.jumps {
        let host = host_with(jump, inventory).ok_or_else(|| {
            ControllerError::usage(format!("the jump host of {} isn't in the inventory: {}", to.name, jump.command()))
                .hint("add it, so that it can be given a key, too")
        })?;
        logins.push((host.name.clone(), jump.clone()));
    }
    logins.drain(..logins.iter().rposition(|(name, _)| name == from).map_or(0, |at| at + 1));
    logins.push((to.name.clone(), target));

    let mut hops = Vec::new();
    for (name, login) in logins {
        // These words go into ssh's configuration and into the options of a key.
        let is_plain = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c));
        if login.proxy_command.is_some() || !is_plain(&login.address) || !is_plain(&login.user) {
            return Err(ControllerError::usage(format!("{from} can't reach {name} as you do: {}", login.command()))
                .hint("give it a plain address and user, without a ProxyCommand"));
        }
        let output = reader.script(&name, &[HOST_KEYS, &login.port.to_string()], false).await;
        let output = output.map_err(|error| ControllerError::failed(format!("{name}: {error}")))?;
        let host_keys = public_keys(&output.stdout.lossy());
        if host_keys.is_empty() {
            return Err(ControllerError::failed(format!("the SSH host keys of {name} can't be read there")));
        }
        hops.push(Hop { name, login, host_keys });
    }
    Ok(hops)
}

/// Returns the fingerprint of the key that answers at a host's address, without a login. Nothing vouches for it.
pub(crate) async fn shown_host_key(
    name: &str,
    mut inventory: Inventory,
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    // No key has this fingerprint, and the refusal names those that the machine has.
    let nobody = format!("SHA256:{}", "A".repeat(43));
    inventory.hosts.get_mut(name).into_iter().for_each(|host| host.host_key = Some(nobody.clone()));
    let reader = TargetReader::new(inventory, Secrets([].into()), frontend);
    let refusal = reader.script(name, &["true"], false).await.err().map(|it| it.to_string()).unwrap_or_default();
    reader.close().await;
    let shown = refusal.split_once(&nobody).and_then(|(own, _)| own.get(own.find("SHA256:")?..)?.get(..nobody.len()));
    shown.map(str::to_owned).ok_or_else(|| ControllerError::failed(format!("{name}: {refusal}")))
}

/// Picks the public keys out of a host's output, without their comments.
fn public_keys(text: &str) -> Vec<String> {
    let is_word = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-@.+/=".contains(c));
    let key = |line: &str| {
        let mut words = line.split(' ');
        let (kind, key) = (words.next().filter(is_word)?, words.next().filter(is_word)?);
        key.starts_with("AAAA").then(|| format!("{kind} {key}"))
    };
    let mut keys: Vec<String> = text.lines().filter_map(key).collect();
    keys.sort();
    keys.dedup();
    keys
}

/// Adds the step that makes a key on a host, unless it is there. Returns the template of its public key.
pub(crate) fn make_key(builder: &mut SetupBuilder<'_>, host: &str, path: &str, purpose: &str) -> String {
    let with = table([("path", path.into()), ("comment", format!("runbook-{purpose}@{host}").into())]);
    let id = builder.step("make_key", "system/key-pair", host, with);
    builder.set("trusted", true.into());
    format!("{{{{ steps.{id}.outputs.public }}}}")
}

/// Adds the step that lets a key in as the user of a hop, with these options of `authorized_keys`.
pub(crate) fn accept_key(builder: &mut SetupBuilder<'_>, hop: &Hop, options: &str, public_key: &str) {
    let with =
        table([("user", hop.login.user.as_str().into()), ("keys", vec![format!("{options} {public_key}")].into())]);
    builder.step("accept_key", "system/ssh-key", &hop.name, with);
}

/// Returns the options with which a key can do nothing but connect to these hosts.
pub(crate) fn only_jump_to<'a>(next: impl IntoIterator<Item = &'a Login>) -> String {
    let permit = |Login { address, port, .. }: &Login| match address.contains(':') {
        true => format!(",permitopen=\"[{address}]:{port}\""),
        false => format!(",permitopen=\"{address}:{port}\""),
    };
    format!("restrict,command=\"false\",port-forwarding{}", next.into_iter().map(permit).collect::<String>())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_host_cannot_slip_other_lines_into_known_hosts() {
        let output = "ssh-ed25519 AAAAb root@nas\nssh-ed25519 AAAAb\n* ssh-rsa AAAAc\nssh-rsa AAAA{{x}}\nWelcome!\n";
        assert_eq!(super::public_keys(output), ["ssh-ed25519 AAAAb"]);
    }
}
