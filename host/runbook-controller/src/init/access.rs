//! Lets root on the saved hosts, and on the keeper of the second copy, log in to the servers of their repositories.

use std::fmt::Write as _;
use std::path::Path;

use runbook_language::plan::{Host, Repository};

use super::Scheme;
use super::repositories::{KEEPER, READER, copy_of};
use crate::access::{self, Hop};
use crate::backup_place::Place;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::reader::TargetReader;
use crate::recoveries::{INVENTORY_FILE, hosts_file};
use crate::session::{self, Session, SessionRequest};
use crate::setup::{Setup, SetupBuilder, table};
use crate::status::{self, OpenedRepository};
use crate::{ssh_config, transport};

/// The purposes of a saved host's two keys, which are a part of their files' names.
const SAVES: &str = "backup";
const READS_COPY: &str = "copy";

/// Prepares a session for its logins. The password of the repository isn't needed for that.
pub(super) async fn prepare_logins(scheme: Scheme, frontend: &Frontend) -> Result<Session, ControllerError> {
    let restore = scheme.restore();
    let file = [scheme.save(), &restore].into_iter().map(Path::new).find(|file| file.exists()).ok_or_else(|| {
        ControllerError::usage(format!("there is no {restore} here"))
            .hint(format!("`runbook new --from {}` writes it", restore.trim_end_matches(".toml")))
    })?;
    session::prepare_logins(file, &[], frontend).await
}

/// Prepares the run that sets up these logins, for SFTP alone. Returns `None` if none is needed, or if the user has to
/// set them up. After a disaster, one of the two servers is enough, and only the `needed` hosts have to answer.
pub async fn prepare(scheme: Scheme, needed: &[String], frontend: &Frontend) -> Result<Option<Setup>, ControllerError> {
    let Some(input) = scheme.repository_input() else { return Ok(None) };
    let session = prepare_logins(scheme, frontend).await?;
    let (inventory, mut logins) = (&session.inventory, Vec::new());
    let copy = copy_of(scheme).and_then(|name| Repository::find(&session.runbook.repositories, &name));
    let repository = session.inputs.values.get(input).and_then(|it| it.as_str()).unwrap_or_default();
    if let Some(server) = account_of(repository, inventory, frontend) {
        logins.extend(scheme.hosts().into_iter().map(|client| (client, server, SAVES.to_owned())));
        let keeper = copy.zip(hosts_file::labelled(KEEPER).pop());
        logins.extend(keeper.map(|(copy, keeper)| (keeper, server, format!("pull-{}", copy.name))));
    }
    if let Some(keeper) = copy.and_then(|it| inventory.hosts.get(it.host.as_ref()?)) {
        logins.extend(scheme.hosts().into_iter().map(|client| (client, keeper, READS_COPY.to_owned())));
    }

    let (reader, mut builder) = (TargetReader::of(&session, frontend), SetupBuilder::new(&session));
    for host in scheme.hosts().iter().filter(|it| !needed.contains(it)) {
        if let Err(why) = reader.script(host, &["true"], false).await {
            frontend.hint(&format!("{host} is left out for now: {why}. Its address is in {INVENTORY_FILE}"));
            logins.retain(|(client, ..)| client != host);
        }
    }
    let mut failures = Vec::new();
    for (client, server, purpose) in &logins {
        match access::route(client, server, inventory, &reader).await {
            Ok(route) => match reader.script(client, &["true"], false).await {
                Err(why) if !scheme.hosts().contains(client) => {
                    failures.push(ControllerError::failed(format!("{client}: {why}")))
                }
                _ => add_access(&mut builder, client, route, purpose),
            },
            Err(error) => failures.push(error),
        }
    }
    reader.close().await;
    if failures.len() == logins.len() || copy.is_none() && !failures.is_empty() {
        return failures.pop().map_or(Ok(None), Err);
    }
    failures.iter().for_each(|error| frontend.hint(&format!("a login isn't set up: {}", error.message)));
    builder.finish("backup-access", frontend).await.map(Some)
}

/// Returns the host whose login is that of an SFTP repository.
fn account_of<'i>(repository: &str, inventory: &'i Inventory, frontend: &Frontend) -> Option<&'i Host> {
    let Place::Sftp(folder) = Place::parse(repository)? else { return None };
    let is_server = |login: ssh_config::Login| {
        login.address == folder.host
            && Some(&login.user) == folder.user.as_ref()
            && login.port == folder.port.unwrap_or(22)
    };
    let mut hosts = inventory.hosts.values().filter(|host| transport::uses_ssh(host));
    let server = hosts.find(|host| ssh_config::login(host, inventory).is_ok_and(is_server));
    if server.is_none() {
        frontend.hint(&format!(
            "no host in {INVENTORY_FILE} has the user and address of {repository}, so runbook can't set up access to it. \
             Root on each saved host needs a key that is accepted there"
        ));
    }
    server
}

/// Fails unless a saved host can read the second copy, if the keeper shares that.
pub async fn try_copy(scheme: Scheme, frontend: &Frontend) -> Result<(), ControllerError> {
    let is_shared = |name: &String| hosts_file::repositories().get(name).is_some_and(|it| it.get("host").is_some());
    let Some((file, copy)) = scheme.check().zip(copy_of(scheme).filter(is_shared)) else { return Ok(()) };
    let request =
        SessionRequest { file: file.into(), vars: vec![("repository".to_owned(), copy)], ..Default::default() };
    let opened = status::open(&session::prepare(&request, frontend).await?, frontend).await?;
    opened.into_iter().find_map(|it: OpenedRepository| it.error).map_or(Ok(()), |why| {
        Err(ControllerError::failed(format!("the saved hosts can't read the second copy: {why}"))
            .hint(format!("the user {READER} has to be let in by the keeper's sshd, and to get through to the folder")))
    })
}

/// Adds the steps that let root on `client` reach the last hop of a route.
fn add_access(builder: &mut SetupBuilder<'_>, client: &str, mut route: Vec<Hop>, purpose: &str) {
    let (key, mut command) = (format!("/root/.ssh/runbook-{purpose}"), "internal-sftp");
    let known_hosts = format!("{key}.known_hosts");
    if let Some(keeper) = route.last_mut().filter(|_| purpose == READS_COPY) {
        (keeper.login.user, command) = (READER.to_owned(), "internal-sftp -R");
        let mut with = table([("name", READER.into()), ("home", format!("/var/lib/{READER}").into())]);
        with.extend(table([("system", true.into()), ("create_home", true.into())]));
        // No password fits this. Without PAM, sshd would refuse the usual `!` even with a key.
        with.insert("password_hash".to_owned(), "*".into());
        builder.become_root_on(&keeper.name);
        builder.step("reader", "system/user", &keeper.name, with);
    }
    builder.become_root_on(client);
    builder.step(
        "ssh_folder",
        "core/directory",
        client,
        table([("path", "/root/.ssh".into()), ("mode", "0700".into())]),
    );
    let public_key = access::make_key(builder, client, &key, purpose);

    let (mut config, mut host_keys, mut jump) = (String::new(), String::new(), "none".to_owned());
    for (at, hop) in route.iter().enumerate() {
        let ssh_config::Login { user, address, port, .. } = &hop.login;
        let alias =
            if purpose == SAVES { format!("runbook-{}", hop.name) } else { format!("runbook-{purpose}-{}", hop.name) };
        let (options, start) = match route.get(at + 1) {
            Some(next) => (
                access::only_jump_to([&next.login]),
                format!("Host {alias}\n  HostName {address}\n  User {user}\n  Port {port}"),
            ),
            None => (format!("restrict,command=\"{command}\""), format!("Match host {address} user {user}")),
        };
        access::accept_key(builder, hop, &options, &public_key);
        host_keys.push_str(&hop.known_hosts(&alias));
        let _ = write!(
            config,
            "{start}\n  ProxyJump {jump}\n  IdentityFile {key}\n  HostKeyAlias {alias}\n  UserKnownHostsFile {known_hosts}\n  \
             ServerAliveInterval 60\n"
        );
        jump = alias;
    }

    let with = table([("path", known_hosts.into()), ("content", host_keys.into()), ("mode", "0600".into())]);
    builder.step("host_keys", "core/file", client, with);
    let mut with = table([("path", "/root/.ssh/config".into()), ("marker", format!("runbook {purpose}").into())]);
    // The last line ends the section, so that it doesn't take in the lines that others add below.
    with.extend(table([
        ("content", format!("{config}Host *").into()),
        ("create", true.into()),
        ("mode", "0600".into()),
    ]));
    builder.step("ssh_config", "core/block", client, with);
}
