//! Asks for a scheme's repository and its second copy, and declares both in the inventory.

use toml::{Table, Value};

use super::Scheme;
use crate::backup_place::{Place, SftpFolder};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::recoveries::hosts_file;
use crate::setup::table;
use crate::{notify, ssh_config, transport};

/// The label of the host that keeps the second copies.
pub(super) const KEEPER: &str = "keeper";

/// The user as whom the saved hosts read a copy there.
pub(super) const READER: &str = "runbook-copy";

/// The kinds of repository that need a login, with its two variables and their questions.
const LOGINS: [(&str, [(&str, &str); 2]); 2] = [
    ("s3:", [("AWS_ACCESS_KEY_ID", "Access key"), ("AWS_SECRET_ACCESS_KEY", "Secret key")]),
    ("rest:", [("RESTIC_REST_USERNAME", "User on the server"), ("RESTIC_REST_PASSWORD", "Password of that user")]),
];

fn text<'v>(table: &'v Value, key: &str) -> Option<&'v str> {
    table.get(key)?.as_str()
}

/// Returns the name or the address that the inventory has for a scheme's repository.
pub(super) fn answer(scheme: Scheme) -> Option<String> {
    Some(hosts_file::answers().get(scheme.repository_input()?)?.as_str()?.to_owned())
}

pub(super) fn address(scheme: Scheme) -> Option<String> {
    let answer = answer(scheme)?;
    Some(hosts_file::repositories().get(&answer).and_then(|it| text(it, "address")).unwrap_or(&answer).to_owned())
}

/// Returns the name of a scheme's second copy.
pub(super) fn copy_of(scheme: Scheme) -> Option<String> {
    let first = answer(scheme)?;
    hosts_file::repositories().into_iter().find(|(_, it)| text(it, "copy_of") == Some(&first)).map(|(name, _)| name)
}

/// Returns `stem`, or that with a number if a repository has this name.
fn free_name(stem: &str) -> String {
    let (taken, numbered) = (hosts_file::repositories(), (2..).map(|number| format!("{stem}_{number}")));
    std::iter::once(stem.to_owned()).chain(numbered).find(|name| !taken.contains_key(name)).unwrap_or_default()
}

pub(super) fn ask_for_first(
    scheme: Scheme,
    input: &str,
    inventory: &Inventory,
    frontend: &Frontend,
) -> Result<(), ControllerError> {
    let (address, declared) = (ask_for_address(scheme, inventory, frontend)?, hosts_file::repositories());
    if let Some((name, _)) = declared.iter().find(|(_, it)| text(it, "address") == Some(&address)) {
        return scheme.set_repository(input, name);
    }
    let earlier = answer(scheme).filter(|name| declared.contains_key(name));
    let name = earlier.unwrap_or_else(|| free_name(if scheme == Scheme::Hosts { "main" } else { "cluster" }));
    let is_at_home = address.starts_with('/') || server_of(&address, inventory).is_some();
    let mut keys = ask_for_details(&name, &address, is_at_home, frontend)?;
    keys.extend(declared.get(&name).and_then(|it| Some(("password".to_owned(), it.get("password")?.clone()))));
    hosts_file::set_repository(&name, &keys)?;
    scheme.set_repository(input, &name)
}

/// Returns the keys of a declaration. A login is only kept in memory, as the variables that those keys name.
pub(super) fn ask_for_details(
    name: &str,
    address: &str,
    is_at_home: bool,
    frontend: &Frontend,
) -> Result<Table, ControllerError> {
    let mut keys = table([("address", address.into())]);
    if let Some((kind, parts)) = LOGINS.iter().find(|(kind, _)| address.starts_with(kind))
        && (*kind == "s3:" || frontend.agrees("Does the server want a login?", true)?)
    {
        let mut env = Table::new();
        for (key, question) in parts {
            let variable = if name == "main" { (*key).to_owned() } else { format!("{}_{key}", name.to_uppercase()) };
            while frontend.credentials.variable(&variable).is_none() {
                let typed = frontend.prompts.ask(&format!("{question} (${variable}): "), env.is_empty());
                let typed = typed.ok_or_else(|| ControllerError::usage("stopped: there is no answer"))?;
                if !typed.trim().is_empty() {
                    frontend.credentials.set_variable(&variable, typed.trim().to_owned());
                }
            }
            env.insert((*key).to_owned(), table([("env", variable.into())]).into());
        }
        keys.insert("env".to_owned(), env.into());
    }
    if !is_at_home && frontend.agrees("Is it in another building?", false)? {
        keys.insert("off_site".to_owned(), true.into());
    }
    Ok(keys)
}

/// Offers a second copy, unless there is one.
pub(super) fn ask_for_copy(scheme: Scheme, inventory: &Inventory, frontend: &Frontend) -> Result<(), ControllerError> {
    let (Some(name), Some(first), None) = (answer(scheme), address(scheme), copy_of(scheme)) else { return Ok(()) };
    // A saved host can take over the account on its repository's server.
    let (schemes, keepers) = (Scheme::of_inventory()?, hosts_file::labelled(KEEPER));
    let mut exposed = Vec::from_iter(schemes.iter().flat_map(|it| it.hosts()));
    exposed.extend(schemes.iter().filter_map(|it| server_of(&address(*it)?, inventory).cloned()));
    let hosts = inventory.hosts.values().filter(|it| transport::uses_ssh(it) && !exposed.contains(&it.name));
    let hosts = Vec::from_iter(hosts.map(|it| &*it.name).filter(|it| keepers.iter().all(|keeper| keeper == it)));
    if hosts.is_empty() || first.starts_with('/') {
        frontend
            .hint("a second copy needs a repository on a server, and a third machine: see docs/guides/repositories.md");
        return Ok(());
    }
    let question = format!(
        "Root on a saved host can destroy this repository. Another machine can pull a\nsecond copy, which it can't. \
         Which one: {}? [none] ",
        hosts.join(", ")
    );
    let keeper = loop {
        match frontend.ask(&question)? {
            answer if answer.is_empty() || answer == "none" => return Ok(()),
            answer if hosts.contains(&&*answer) => break answer,
            answer => frontend.hint(&format!("{answer} isn't among them")),
        }
    };
    let offer = format!("/srv/{READER}/{name}");
    let place = loop {
        let answer = frontend.ask(&format!("A folder on {keeper}, or an s3: or rest: address? [{offer}] "))?;
        let kind = LOGINS.iter().map(|(kind, _)| kind).find(|kind| answer.starts_with(**kind));
        match real_repository(if answer.is_empty() { &offer } else { &answer }, inventory) {
            Ok(_) if kind.is_some_and(|kind| first.starts_with(kind)) => {
                frontend.hint("restic can't copy between two logins of one kind");
            }
            Ok(place) if place.starts_with('/') || kind.is_some() => break place,
            Err(why) if kind.is_some() => frontend.hint(&why),
            _ => frontend.hint("write an absolute path, s3:https://SERVER/BUCKET or rest:https://SERVER/NAME"),
        }
    };
    let (is_folder, login) = (place.starts_with('/'), ssh_config::login(&inventory.hosts[&keeper], inventory)?);
    let shared =
        SftpFolder { user: Some(READER.to_owned()), host: login.address, port: Some(login.port), path: place.clone() };
    let own = free_name(if scheme == Scheme::Hosts { "copy" } else { "cluster_copy" });
    let mut keys = ask_for_details(&own, &if is_folder { shared.to_string() } else { place }, false, frontend)?;
    keys.insert("copy_of".to_owned(), name.into());
    keys.extend(is_folder.then(|| ("host".to_owned(), keeper.as_str().into())));
    hosts_file::add_label(&keeper, KEEPER)?;
    hosts_file::set_repository(&own, &keys)
}

fn ask_for_address(scheme: Scheme, inventory: &Inventory, frontend: &Frontend) -> Result<String, ControllerError> {
    let of_job = super::installed::repository(scheme.save().as_ref())?;
    let known = of_job.filter(|it| !hosts_file::repositories().contains_key(it)).or_else(|| address(scheme));
    let (saved, keepers) = (scheme.hosts(), hosts_file::labelled(KEEPER));
    let is_node =
        |name: &String| scheme == Scheme::Hosts && Scheme::cluster_hosts().contains(name) && Scheme::has_outsiders();
    let others = inventory.hosts.values().filter(|it| transport::uses_ssh(it) && !saved.contains(&it.name));
    let mut others = others.filter(|it| !is_node(&it.name) && !keepers.contains(&it.name));
    let folder = if scheme == Scheme::Hosts { "restic" } else { "restic-cluster" };
    let offer =
        known.clone().or_else(|| others.next().map(|host| format!("{}:{folder}", host.name))).unwrap_or_default();
    let of_docker = address(Scheme::Hosts).filter(|_| scheme != Scheme::Hosts && !Scheme::Hosts.hosts().is_empty());
    let question = format!(
        "The backup goes into a restic repository, best on another machine: HOST:FOLDER,\ns3:https://SERVER/BUCKET \
         or rest:https://SERVER/NAME.\nWhere is it, or where should it be? [{offer}] "
    );
    loop {
        let answer = frontend.ask(&question)?;
        let typed = if answer.is_empty() { &offer } else { &answer };
        // The inventory may have a kind of repository that isn't set up here.
        match real_repository(typed, inventory).or_else(|why| known.clone().filter(|it| it == typed).ok_or(why)) {
            Ok(repository) if Some(&repository) == of_docker.as_ref() => {
                frontend.hint("the Docker hosts can read that one, and this backup has the cluster's keys");
            }
            Ok(repository)
                if known.as_ref() != Some(&repository) && server_of(&repository, inventory).is_some_and(is_node) =>
            {
                frontend
                    .hint("the Docker hosts could then read the cluster's keys on that node: choose another machine");
            }
            Ok(repository) if server_of(&repository, inventory).is_some_and(|it| keepers.contains(it)) => {
                frontend.hint("that machine keeps the second copy, so no saved host may log in to it");
            }
            Ok(repository) if repository.starts_with('/') => {
                frontend.hint("a folder on the saved host is lost with it, unless it's on a share or another disk");
                return Ok(repository);
            }
            Ok(repository) => return Ok(repository),
            Err(why) => frontend.hint(&why),
        }
    }
}

/// Returns the host of the inventory that serves an SFTP repository.
pub(super) fn server_of<'i>(repository: &str, inventory: &'i Inventory) -> Option<&'i String> {
    let Some(Place::Sftp(folder)) = Place::parse(repository) else { return None };
    let is_server = |login: ssh_config::Login| login.address == folder.host && login.port == folder.port.unwrap_or(22);
    let mut hosts = inventory.hosts.values().filter(|host| transport::uses_ssh(host));
    hosts.find(|host| ssh_config::login(host, inventory).is_ok_and(is_server)).map(|host| &host.name)
}

/// Returns a repository with the real user and address of its server, since the saved hosts know no aliases.
fn real_repository(typed: &str, inventory: &Inventory) -> Result<String, String> {
    let host_named =
        |name: &String| inventory.hosts.values().find(|it| it.name == *name || it.addresses.contains(name));
    let short = Place::parse(&format!("sftp:{typed}")).filter(|place| match place {
        Place::Sftp(folder) => folder.user.is_some() || host_named(&folder.host).is_some(),
        Place::Folder(_) | Place::Server(_) => false,
    });
    match short.or_else(|| Place::parse(typed)) {
        Some(Place::Folder(path)) => Ok(path),
        Some(Place::Sftp(folder)) => {
            let path = folder.path.trim_prefix("~/").to_owned();
            let Some(host) = host_named(&folder.host) else { return Ok(SftpFolder { path, ..folder }.to_string()) };
            let login = ssh_config::login(host, inventory).map_err(|error| error.message)?;
            let (user, port) = (folder.user.or(Some(login.user)), folder.port.or(Some(login.port)));
            Ok(SftpFolder { user, host: login.address, port, path }.to_string())
        }
        Some(Place::Server(_)) if notify::without_password(typed) != typed || typed.contains('?') => {
            Err("leave the login out: it's asked for next".to_owned())
        }
        Some(Place::Server(_)) if typed.starts_with("rest:http") || typed.starts_with("s3:") => Ok(typed.to_owned()),
        Some(Place::Server(_)) | None => Err(format!(
            "write HOST:FOLDER with one of {}, or sftp:USER@ADDRESS:FOLDER, or an absolute path. For other kinds, \
             see docs/guides/repositories.md",
            inventory.hosts.keys().cloned().collect::<Vec<_>>().join(", ")
        )),
    }
}

pub(super) fn ask_for_password(scheme: Scheme, frontend: &Frontend) -> Result<(), ControllerError> {
    let (variable, usual) = (scheme.password_variable(), Scheme::Hosts.password_variable());
    let of_docker = frontend.credentials.variable(usual).filter(|_| variable != usual);
    let ask = |question: &str| {
        frontend.prompts.ask(question, false).ok_or_else(|| ControllerError::usage("stopped: there is no answer"))
    };
    while frontend.credentials.variable(variable).is_none() {
        let advice = "Without its password, nobody can read the backup, so write it down, too.";
        let typed = ask(&format!("{advice}\nPassword of the repository: "))?;
        if typed.chars().count() < runbook_model::redact::MIN_SECRET_CHARS {
            frontend.hint("that is too short");
        } else if of_docker.as_ref() == Some(&typed) {
            frontend.hint("the Docker hosts get that one, and this backup has the cluster's keys: choose another");
        } else if ask("The same password again: ")? == typed {
            frontend.credentials.set_variable(variable, typed);
        } else {
            frontend.hint("these were two different ones");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_language::plan::Host;

    use super::*;

    #[test]
    fn a_repository_gets_the_real_address_of_its_server() {
        let (name, addresses, user) = ("vault".to_owned(), vec!["192.0.2.3".to_owned()], Some("ann".to_owned()));
        let vault = Host { name: name.clone(), addresses, user, ..Host::default() };
        let inventory =
            Inventory { hosts: [(name, vault)].into(), home: "/nonexistent".into(), ..Inventory::default() };
        for (typed, real) in [
            ("vault:~/restic", "sftp:ann@192.0.2.3:restic"),
            ("sftp:vault:/srv/restic", "sftp:ann@192.0.2.3:/srv/restic"),
            ("bob@box.lan:restic", "sftp:bob@box.lan:restic"),
            ("sftp:bob@box.lan:restic", "sftp:bob@box.lan:restic"),
            ("rest:http://box.lan:8000/nas", "rest:http://box.lan:8000/nas"),
            ("s3:box.lan/bucket", "s3:box.lan/bucket"),
            ("/mnt/usb", "/mnt/usb"),
        ] {
            assert_eq!(real_repository(typed, &inventory).as_deref(), Ok(real));
        }
        for typed in ["", "restic", "valut:restic", "rest:https://ann:pw@box.lan/nas", "b2:bucket"] {
            assert!(real_repository(typed, &inventory).is_err(), "{typed}");
        }
    }
}
