//! Asks where machines are, and whether they are the ones that answer there.

use runbook_language::plan::Host;
use toml::{Table, Value};

use crate::access;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::recoveries::hosts_file;
use crate::setup::table;

/// True for a name, an address or a user that is safe to show, and to write into the inventory.
pub(super) fn is_plain(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphanumeric())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c))
}

/// Reads `[USER@]ADDRESS[:PORT]` as keys of a host.
pub(super) fn parse_login(typed: &str) -> Result<Table, String> {
    let (user, place) = typed.split_once('@').map_or((None, typed), |(user, place)| (Some(user), place));
    let (address, port) = place
        .split_once(':')
        .and_then(|(address, port)| Some((address, port.parse::<u16>().ok()?)))
        .unwrap_or((place, 22));
    if !is_plain(address) || !user.is_none_or(is_plain) {
        return Err("write USER@ADDRESS, and perhaps :PORT".to_owned());
    }
    let mut keys = table([("address", address.into()), ("port", i64::from(port).into())]);
    keys.extend(user.map(|user| ("user".to_owned(), user.into())));
    Ok(keys)
}

/// Writes the keys of a host in that way.
pub(super) fn login_of(keys: &Table) -> String {
    let text = |key: &str| keys.get(key).and_then(Value::as_str);
    let port = keys.get("port").and_then(Value::as_integer).filter(|it| *it != 22).map(|it| format!(":{it}"));
    let user = text("user").map(|it| format!("{it}@"));
    format!("{}{}{}", user.unwrap_or_default(), text("address").unwrap_or_default(), port.unwrap_or_default())
}

fn host(name: &str, keys: &Table) -> (String, Host) {
    let text = |key: &str| keys.get(key).and_then(Value::as_str).map(str::to_owned);
    let port = keys.get("port").and_then(Value::as_integer).and_then(|it| it.try_into().ok());
    let (addresses, user, jump, host_key) =
        (text("address").into_iter().collect(), text("user"), text("jump"), text("host_key"));
    (name.to_owned(), Host { name: name.to_owned(), addresses, user, port, jump, host_key, ..Host::default() })
}

/// Returns the user that a machine's keys or the SSH configuration name, unless that is this computer's.
pub(super) fn user_of(name: &str, keys: &Table) -> Option<String> {
    let inventory = Inventory { home: crate::dirs::home(), ..Inventory::default() };
    let user = crate::ssh_config::login(&host(name, keys).1, &inventory).ok()?.user;
    (keys.contains_key("user") || user != crate::ssh_config::local_user(inventory.home.as_ref()).user).then_some(user)
}

/// Shows the host key of a machine, and pins it if the user knows it. No login is tried before that.
pub(super) async fn pin_host_key(
    name: &str,
    keys: &mut Table,
    known: &[String],
    frontend: &Frontend,
) -> Result<(), ControllerError> {
    keys.retain(|key, _| !["host_key", "known_hosts", "addresses"].contains(&key));
    let hosts = hosts_file::hosts().into_iter().map(|it| host(&it, &hosts_file::host(&it)));
    let inventory = Inventory {
        hosts: hosts.chain([host(name, keys)]).collect(),
        home: crate::dirs::home(),
        ..Inventory::default()
    };
    let shown = access::shown_host_key(name, inventory, frontend).await?;
    let question = format!(
        "{} shows the host key\n  {shown}\nIts console shows its own with: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub\nAre they the same?",
        login_of(keys)
    );
    if !known.contains(&shown) && !frontend.agrees(&question, false)? {
        return Err(ControllerError::cancelled(format!("stopped: {name} isn't trusted")));
    }
    keys.insert("host_key".to_owned(), shown.into());
    Ok(())
}
