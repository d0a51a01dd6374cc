//! Sets up the nightly backups of the current folder's inventory.
//!
//! For each of the [`schemes`], the caller runs the parts in this order: [`ask_and_write`], [`access`], the scheme's
//! backup and test restore, and then the schedules that [`ask_for_nights`] returns. Each part can be repeated.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::Scheme;
use crate::access::{self, Hop};
use crate::backup_place::{Place, SftpFolder};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::monitoring::Monitoring;
use crate::reader::TargetReader;
use crate::recoveries::{CopyEvent, INVENTORY_FILE, hosts_file};
use crate::schedule::{ScheduleOptions, ScheduleTime};
use crate::session::{self, Session};
use crate::setup::{Setup, SetupBuilder, table};
use crate::survey::Survey;
use crate::{notify, ssh_config, transport};

/// The retention that is offered.
const KEEP: &str = "7 daily, 4 weekly, 12 monthly";

/// The key with which root on a saved host logs in to the repository's server, and that server's host keys.
const KEY: &str = "/root/.ssh/runbook-backup";
const KNOWN_HOSTS: &str = "/root/.ssh/runbook-backup.known_hosts";

/// The kinds of repository that need more than their password.
const WITH_CREDENTIALS: [&str; 7] = ["rest:", "s3:", "b2:", "azure:", "gs:", "swift:", "rclone:"];

/// The answer that stands for this computer.
const HERE: &str = "here";

/// Returns the backups that the inventory calls for. If its labels name none, the user is asked for the Docker hosts.
pub fn schemes(frontend: &Frontend) -> Result<Vec<Scheme>, ControllerError> {
    if !Path::new(INVENTORY_FILE).exists() {
        return Err(
            ControllerError::usage(format!("there is no {INVENTORY_FILE} here")).hint("`runbook init` writes it")
        );
    }
    if !frontend.prompts.is_interactive() {
        return Err(ControllerError::usage("the backup needs answers, and there is no terminal")
            .hint("in a script, use `runbook new --from compose-save`, `exec` and `schedule --store-secrets`"));
    }
    if Scheme::of_inventory()?.is_empty() && !hosts_file::ask_for_label(Scheme::Docker.label(), frontend)? {
        return Err(ControllerError::usage(format!("no host in {INVENTORY_FILE} has the label \"docker\""))
            .hint("the nodes of a cluster need the labels that docs/guides/cluster.md lists"));
    }
    Scheme::of_inventory()
}

/// Asks for the repository, its password and the retention, and writes the runbooks.
pub async fn ask_and_write(
    scheme: Scheme,
    frontend: &Frontend,
    report: &dyn Fn(CopyEvent<'_>),
) -> Result<(), ControllerError> {
    scheme.write(frontend, report).await?;
    let Some(input) = scheme.repository_input() else {
        if !hosts_file::missing(&["backup"]).is_empty() && !hosts_file::ask_for_label("backup", frontend)? {
            return Err(ControllerError::usage("no machine has the label \"backup\", so none keeps the copies"));
        }
        return scheme.write_save("", report);
    };
    let inventory = session::prepare_without_secrets(Path::new(&scheme.restore()), &[], frontend).await?.inventory;
    scheme.set_repository(input, &ask_for_repository(scheme, input, &inventory, frontend)?)?;
    ask_for_password(scheme, frontend)?;
    let question = format!("Remove old backups, and keep {KEEP} ones?");
    let prunes = !Path::new(scheme.save()).exists() && frontend.agrees(&question, true)?;
    scheme.write_save(if prunes { KEEP } else { "" }, report)
}

fn ask_for_repository(
    scheme: Scheme,
    input: &str,
    inventory: &Inventory,
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    let (saved, answers) = (scheme.hosts(), hosts_file::answers());
    let is_node =
        |name: &String| scheme == Scheme::Docker && Scheme::cluster_hosts().contains(name) && Scheme::has_outsiders();
    let others = inventory.hosts.values().filter(|it| transport::uses_ssh(it) && !saved.contains(&it.name));
    let mut others = others.filter(|it| !is_node(&it.name));
    let known = |input: &str| answers.get(input).and_then(|it| it.as_str().map(str::to_owned));
    let folder = if scheme == Scheme::Docker { "restic" } else { "restic-cluster" };
    let offer =
        known(input).or_else(|| others.next().map(|host| format!("{}:{folder}", host.name))).unwrap_or_default();
    let of_docker = known("repository").filter(|_| scheme != Scheme::Docker && !Scheme::Docker.hosts().is_empty());
    let question = format!(
        "The backup goes into a restic repository, best on another machine: HOST:FOLDER.\nWhere is it, or where should it \
         be? [{offer}] "
    );
    loop {
        let answer = frontend.ask(&question)?;
        match real_repository(if answer.is_empty() { &offer } else { &answer }, inventory) {
            Ok(repository) if Some(&repository) == of_docker.as_ref() => {
                frontend.hint("the Docker hosts can read that one, and this backup has the cluster's keys");
            }
            Ok(repository)
                if known(input).as_ref() != Some(&repository)
                    && server_of(&repository, inventory).is_some_and(is_node) =>
            {
                frontend
                    .hint("the Docker hosts could then read the cluster's keys on that node: choose another machine");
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
fn server_of<'i>(repository: &str, inventory: &'i Inventory) -> Option<&'i String> {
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
            let path = folder.path.strip_prefix("~/").unwrap_or(&folder.path).to_owned();
            let Some(host) = host_named(&folder.host) else { return Ok(SftpFolder { path, ..folder }.to_string()) };
            let login = ssh_config::login(host, inventory).map_err(|error| error.message)?;
            let (user, port) = (folder.user.or(Some(login.user)), folder.port.or(Some(login.port)));
            Ok(SftpFolder { user, host: login.address, port, path }.to_string())
        }
        Some(Place::Server(_)) if typed.starts_with("rest:http") && !notify::has_credential(&typed[5..]) => {
            Ok(typed.to_owned())
        }
        Some(Place::Server(_)) if WITH_CREDENTIALS.iter().any(|start| typed.starts_with(start)) => {
            Err("that needs credentials, which must not be in a file: see docs/guides/compose-save.md".to_owned())
        }
        Some(Place::Server(_)) | None => Err(format!(
            "write HOST:FOLDER with one of {}, or sftp:USER@ADDRESS:FOLDER, or an absolute path",
            inventory.hosts.keys().cloned().collect::<Vec<_>>().join(", ")
        )),
    }
}

fn ask_for_password(scheme: Scheme, frontend: &Frontend) -> Result<(), ControllerError> {
    let (variable, usual) = (scheme.password_variable(), Scheme::Docker.password_variable());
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

/// Prepares a session for its logins. The password of the repository isn't needed for that.
async fn prepare_logins(scheme: Scheme, frontend: &Frontend) -> Result<Session, ControllerError> {
    let restore = scheme.restore();
    let file = [scheme.save(), &restore].into_iter().map(Path::new).find(|file| file.exists()).ok_or_else(|| {
        ControllerError::usage(format!("there is no {restore} here"))
            .hint(format!("`runbook new --from {}` writes it", restore.trim_end_matches(".toml")))
    })?;
    session::prepare_for_logins(file, frontend).await
}

/// Prepares the run that lets root on each saved host log in to the repository's server, for SFTP alone. Returns
/// `None` if the repository needs no such login, or if the user has to set it up.
pub async fn access(scheme: Scheme, frontend: &Frontend) -> Result<Option<Setup>, ControllerError> {
    let Some(input) = scheme.repository_input() else { return Ok(None) };
    let session = prepare_logins(scheme, frontend).await?;
    let inventory = &session.inventory;
    let repository = session.inputs.values.get(input).and_then(|it| it.as_str()).unwrap_or_default();
    let Some(Place::Sftp(folder)) = Place::parse(repository) else { return Ok(None) };
    let is_server = |login: &ssh_config::Login| {
        login.address == folder.host
            && Some(&login.user) == folder.user.as_ref()
            && login.port == folder.port.unwrap_or(22)
    };
    let mut hosts = inventory.hosts.values().filter(|host| transport::uses_ssh(host));
    let Some(server) = hosts.find(|host| ssh_config::login(host, inventory).is_ok_and(|login| is_server(&login)))
    else {
        frontend.hint(&format!(
            "no host in {INVENTORY_FILE} has the user and address of {repository}, so runbook can't set up access to it. \
             Root on each saved host needs a key that is accepted there"
        ));
        return Ok(None);
    };

    let (reader, mut builder) = (TargetReader::of(&session, frontend), SetupBuilder::new(&session));
    let mut routes = Vec::new();
    for client in &scheme.hosts() {
        routes.push(access::route(client, server, inventory, &reader).await.map(|route| (client.clone(), route)));
    }
    reader.close().await;
    for route in routes {
        let (client, route) = route?;
        add_access(&mut builder, &client, &route);
    }
    builder.finish("backup-access", frontend).await.map(Some)
}

/// Adds the steps that let root on `client` reach the last hop of a route.
fn add_access(builder: &mut SetupBuilder<'_>, client: &str, route: &[Hop]) {
    builder.become_root_on(client);
    builder.step(
        "ssh_folder",
        "core/directory",
        client,
        table([("path", "/root/.ssh".into()), ("mode", "0700".into())]),
    );
    let public_key = access::make_key(builder, client, KEY, "backup");

    let (mut config, mut host_keys, mut jump) = (String::new(), String::new(), "none".to_owned());
    for (at, hop) in route.iter().enumerate() {
        let (alias, ssh_config::Login { user, address, port, .. }) = (format!("runbook-{}", hop.name), &hop.login);
        let (options, start) = match route.get(at + 1) {
            Some(next) => (
                access::only_jump_to([&next.login]),
                format!("Host {alias}\n  HostName {address}\n  User {user}\n  Port {port}"),
            ),
            None => ("restrict,command=\"internal-sftp\"".to_owned(), format!("Match host {address} user {user}")),
        };
        access::accept_key(builder, hop, &options, &public_key);
        host_keys.push_str(&hop.known_hosts(&alias));
        let _ = write!(
            config,
            "{start}\n  ProxyJump {jump}\n  IdentityFile {KEY}\n  HostKeyAlias {alias}\n  UserKnownHostsFile {KNOWN_HOSTS}\n  \
             ServerAliveInterval 60\n"
        );
        jump = alias;
    }

    let with = table([("path", KNOWN_HOSTS.into()), ("content", host_keys.into()), ("mode", "0600".into())]);
    builder.step("host_keys", "core/file", client, with);
    let mut with = table([("path", "/root/.ssh/config".into()), ("marker", "runbook backup".into())]);
    // The last line ends the section, so that it doesn't take in the lines that others add below.
    with.extend(table([
        ("content", format!("{config}Host *").into()),
        ("create", true.into()),
        ("mode", "0600".into()),
    ]));
    builder.step("ssh_config", "core/block", client, with);
}

/// The jobs that keep the backup going.
pub struct Nights {
    /// The host that runs them, or `None` for this computer.
    pub host: Option<String>,
    /// The job that saves.
    pub save: ScheduleOptions,
    /// The job that proves.
    pub prove: Option<ScheduleOptions>,
}

/// Asks where and when the jobs run, and who hears of them. Returns `None` if the user wants none.
pub async fn ask_for_nights(scheme: Scheme, frontend: &Frontend) -> Result<Option<Nights>, ControllerError> {
    let session = prepare_logins(scheme, frontend).await?;
    let inventory = &session.inventory;
    let reader = TargetReader::of(&session, frontend);
    let saved = scheme.hosts();
    let mut hosts = Vec::from_iter(&saved);
    // A host elsewhere can't run steps that are meant for this computer.
    let is_any_local = hosts.iter().any(|name| transport::is_local(&inventory.hosts[*name]));
    hosts.extend(inventory.hosts.keys().filter(|name| !saved.contains(name)));
    hosts.retain(|name| !is_any_local && transport::uses_ssh(&inventory.hosts[*name]));
    // The jobs of a cluster store its password, so they stay away from the Docker hosts, and from what those can read.
    if matches!(scheme, Scheme::Cluster(_)) && Scheme::has_outsiders() {
        let answers = hosts_file::answers();
        let server = answers.get("repository").and_then(|it| server_of(it.as_str()?, inventory));
        if let Some(node) = server.filter(|server| saved.contains(server)) {
            frontend.hint(&format!("the Docker hosts can read files on {node}, which has their repository: move that"));
        }
        hosts.retain(|name| Some(*name) != server && (saved.contains(name) || !Scheme::Docker.hosts().contains(name)));
    }
    let surveys = futures::future::join_all(hosts.iter().map(|host| Survey::of(&reader, host))).await;
    reader.close().await;
    let can_run = |it: &Survey| it.has("systemd", "yes") && it.has("arch", std::env::consts::ARCH);
    for (host, survey) in hosts.iter().zip(&surveys).filter_map(|(host, survey)| Some((host, survey.as_ref().ok()?))) {
        if let Some(arch) = survey.all("arch").find(|it| !can_run(survey) && matches!(*it, "aarch64" | "x86_64"))
            && survey.has("systemd", "yes")
        {
            frontend.hint(&format!(
                "{host} has another processor. For jobs there, answer none, download runbook-{arch}, and run `runbook \
                 schedule {} --exec --yes --on {host} --program runbook-{arch}`",
                scheme.save()
            ));
        }
    }
    let able = hosts.iter().zip(surveys).filter(|(_, survey)| survey.as_ref().is_ok_and(can_run));
    let choices: Vec<&str> = able.map(|(host, _)| host.as_str()).chain([HERE, "none"]).collect();

    let question =
        format!("Which machine is on at night, and runs the jobs: {}? [{}] ", choices.join(", "), choices[0]);
    let host = ask_until(frontend, &question, |answer| match answer {
        "" => Ok(choices[0]),
        _ => choices.iter().copied().find(|it| *it == answer).ok_or(format!("{answer} isn't among them")),
    })?;
    if host == "none" {
        return Ok(None);
    }
    let time = |question: &str, default: &str| {
        let parse = |answer: &str| ScheduleTime::parse(if answer.is_empty() { default } else { answer });
        ask_until(frontend, &format!("{question} [{default}] "), parse)
    };
    let save_at = time("When should it save?", "03:00")?;
    let prove = scheme.prove().map(|file| time("When should it prove the backup?", "sun 06:00").map(|at| (file, at)));
    let prove = prove.transpose()?;
    let address = |question: &str| {
        ask_until(frontend, &format!("{question} [none] "), |answer| match answer {
            "" | "none" => Ok(None),
            _ if notify::is_address(answer) => Ok(Some(answer.to_owned())),
            _ => Err("it must begin with http:// or https://".to_owned()),
        })
    };
    let notify = address("Address of an ntfy topic, for messages about failures?")?;
    let ping = address("Address of a check in healthchecks or Uptime Kuma, which notices missed nights?")?;
    if notify.is_none() && ping.is_none() {
        frontend.hint("nobody will be told if a night fails: `runbook ready` shows the age of the backup");
    }

    let job = |file: &str, when, ping| ScheduleOptions {
        file: PathBuf::from(file),
        vars: Vec::new(),
        exec: true,
        // The user has chosen the retention, which is the only question.
        yes: file == scheme.save(),
        when,
        monitoring: Monitoring { ping, notify: notify.clone(), metrics: None },
        store_secrets: false,
        updates: None,
    };
    let host = (host != HERE).then(|| host.to_owned());
    Ok(Some(Nights {
        host,
        save: job(scheme.save(), save_at, ping),
        prove: prove.map(|(file, at)| job(file, at, None)),
    }))
}

/// Asks a question until `parse` accepts the answer.
fn ask_until<T>(
    frontend: &Frontend,
    question: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, ControllerError> {
    loop {
        match parse(&frontend.ask(question)?) {
            Ok(value) => return Ok(value),
            Err(why) => frontend.hint(&why),
        }
    }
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
            ("/mnt/usb", "/mnt/usb"),
        ] {
            assert_eq!(real_repository(typed, &inventory).as_deref(), Ok(real));
        }
        for typed in ["", "restic", "valut:restic", "rest:https://ann:pw@box.lan/nas", "s3:box.lan/bucket"] {
            assert!(real_repository(typed, &inventory).is_err(), "{typed}");
        }
    }
}
