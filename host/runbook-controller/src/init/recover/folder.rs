//! Makes the folder of a home anew from a repository. Only a signed description is used as it is.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use runbook_model::words::safe;
use serde::Deserialize;
use serde_json::json;
use toml::{Table, Value};

use super::machines::{is_plain, login_of, parse_login, pin_host_key};
use super::{RecoverOptions, RecoveryState, move_repositories};
use crate::backup_place::{Place, SftpFolder};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::init::Scheme;
use crate::init::home::{HomeDescription, MachineLogin, decode};
use crate::init::repositories::ask_for_details;
use crate::recoveries::{INVENTORY_FILE, hosts_file};
use crate::setup::{self, Setup, table};
use crate::{dirs, files};

/// The most descriptions that are searched for the signer's.
const MAX_DESCRIPTIONS: u32 = 50;

#[derive(Deserialize)]
struct StoredHome {
    text: Option<String>,
    is_copy: bool,
    order: Vec<String>,
    backups: BTreeMap<String, String>,
}

/// The way into a repository, on this computer or on another.
pub struct RepositoryReader {
    /// The run that installs restic there.
    pub install: Setup,
    /// True if that run is needed first.
    pub lacks_restic: bool,
    looks: Setup,
    login: serde_json::Value,
    declared: Table,
    machine: Table,
}

impl RepositoryReader {
    /// Asks for what it needs.
    pub async fn new(address: &str, via: Option<&str>, frontend: &Frontend) -> Result<Self, ControllerError> {
        let mut machine = table([("transport", "local".into())]);
        if let Some(via) = via {
            machine = parse_login(via).map_err(|why| ControllerError::usage(format!("--via: {why}")))?;
            pin_host_key("reader", &mut machine, &[], frontend).await?;
        }
        let declared = ask_for_details("main", address, true, frontend)?;
        let (mut inputs, mut login) =
            (Table::new(), json!({ "repository": address, "password": { "$secret": "restic_password" } }));
        let variables = Vec::from_iter(
            declared.get("env").and_then(Value::as_table).into_iter().flat_map(Table::keys).map(String::as_str),
        );
        variables.iter().for_each(|it| login["env"][it] = json!({ "$secret": it.to_lowercase() }));
        for variable in variables.into_iter().chain(["RESTIC_PASSWORD"]) {
            let keys = [
                ("type", "secret".into()),
                ("from", table([("env", variable.into())]).into()),
                ("description", "Password of the repository".into()),
            ];
            inputs.insert(variable.to_lowercase(), table(keys).into());
        }
        let prepare = async |name: &str, as_root: bool| {
            let (mut reader, inputs) = (machine.clone(), inputs.clone());
            reader.extend(as_root.then(|| ("become".to_owned(), "sudo".into())));
            let step = table([
                ("id", "restic".into()),
                ("uses", "core/package".into()),
                ("on", "reader".into()),
                ("with", table([("names", vec!["restic"].into())]).into()),
            ]);
            let hosts = table([("reader", reader.into())]);
            let document = table([
                ("schema", 1.into()),
                ("name", name.into()),
                ("inputs", inputs.into()),
                ("hosts", hosts.into()),
                ("step", vec![step].into()),
            ]);
            let quiet = Frontend { notices: Frontend::unattended().notices, ..frontend.clone() };
            Setup::of(setup::folder_for(Path::new("."))?.join(format!("{name}.toml")), &document, [].into(), &quiet)
                .await
        };
        let is_root = if via.is_some() {
            machine.get("user") == Some(&"root".into())
        } else {
            rustix::process::geteuid().is_root()
        };
        let (install, looks) =
            (prepare("install-restic", !is_root).await?, prepare("read-home", via.is_some() && !is_root).await?);
        Ok(Self {
            install,
            lacks_restic: via.is_some() || !files::is_on_path("restic"),
            looks,
            login,
            declared,
            machine,
        })
    }

    async fn read(&self, skip: u32, frontend: &Frontend) -> Result<StoredHome, ControllerError> {
        let question = ("repository/home", &json!({ "skip": skip }));
        let answer = setup::ask(&self.looks.session, (&"reader".to_owned(), &self.login), question, frontend).await?;
        answer.map_err(|(_, why)| {
            // The action's advice on logins is for a saved host.
            ControllerError::failed(why.rsplit("sets that up. ").next().unwrap_or_default())
                .hint("for SFTP, `ssh USER@SERVER` has to work here without a question")
                .hint("a folder on a server also opens with: runbook recover /WHOLE/PATH --via USER@SERVER")
        })
    }

    /// Writes the inventory and the runbooks into the current folder.
    pub async fn write_folder(&self, options: &RecoverOptions, frontend: &Frontend) -> Result<(), ControllerError> {
        let StoredHome { mut text, is_copy, order, backups } = self.read(0, frontend).await?;
        let mut state = RecoveryState { is_from_copy: is_copy, order, backups, ..RecoveryState::default() };
        let Some(signer) = &options.signer else {
            let home = text.as_deref().and_then(HomeDescription::open).unwrap_or_default().0;
            self.write_approved(&home, &state, frontend)?;
            return state.save();
        };
        for skip in 1..MAX_DESCRIPTIONS {
            let Some(stored) = text else { break };
            if let Some((home, _)) = HomeDescription::open(&stored).filter(|it| it.1 == signer.trim()) {
                write_signed(&home, frontend)?;
                state.jobs = home.jobs;
                return state.save();
            }
            frontend
                .hint("a description of the home has another signer: a later set-up, or an intruder. It's passed over");
            text = self.read(skip, frontend).await?.text;
        }
        Err(ControllerError::refused("nothing in this repository has that signer")
            .hint("compare it with your sheet, try the second copy, or leave out --signer"))
    }

    /// Takes only the addresses that the user approves, and the program's own recoveries.
    fn write_approved(
        &self,
        home: &HomeDescription,
        state: &RecoveryState,
        frontend: &Frontend,
    ) -> Result<(), ControllerError> {
        frontend.hint("without --signer, nothing in the repository is trusted. Its runbooks are put into unverified/, for you to read");
        let stored = home
            .files
            .get(Path::new(INVENTORY_FILE))
            .and_then(|it| String::from_utf8(decode(it)?).ok()?.parse::<Table>().ok());
        let (stored, mut hosts, mut repositories) = (json!(stored), Table::new(), Vec::new());
        for (name, login) in
            home.machines.iter().filter(|(name, it)| [*name, &it.address, &it.user].iter().all(|it| is_plain(it)))
        {
            let labels = stored["hosts"][name]["labels"].as_array().into_iter().flatten().filter_map(|it| it.as_str());
            let (labels, mut keys) = (Vec::from_iter(labels.filter(|it| is_plain(it))), login_keys(login));
            if frontend.agrees(
                &format!("Is or was {name} your machine at {} ({})?", login_of(&keys), labels.join(", ")),
                false,
            )? {
                keys.extend(
                    self.machine
                        .get("host_key")
                        .filter(|_| login_of(&keys) == login_of(&self.machine))
                        .map(|it| ("host_key".to_owned(), it.clone())),
                );
                keys.extend(table([("labels", labels.into())]));
                hosts.insert(name.clone(), keys.into());
            }
        }
        for name in state.order.iter().filter(|it| is_plain(it)) {
            if !runbook_language::plan::is_id(name) {
                frontend.hint(&format!("no host can be named {name}: restore it with `saved_as` of compose-host.toml"));
                continue;
            }
            hosts
                .entry(name)
                .or_insert(table([("address", name.as_str().into()), ("labels", vec!["docker"].into())]).into());
        }
        let whole = state.backups.keys().filter_map(|it| it.strip_prefix(crate::status::SYSTEM));
        let whole = Vec::from_iter(whole.filter(|it| runbook_language::plan::is_id(it)));
        for name in &whole {
            hosts.entry(*name).or_insert(table([("address", (*name).into())]).into());
        }
        for (name, it) in stored["repositories"].as_object().into_iter().flatten().filter(|(name, _)| is_plain(name)) {
            // Other kinds, such as rclone, can name a command.
            let is_known = |it: &&str| {
                ["/", "sftp:", "s3:", "rest:"].iter().any(|start| it.starts_with(start)) && !it.contains('{')
            };
            let Some(address) = it["address"].as_str().filter(is_known) else { continue };
            if frontend.agrees(&format!("Is or was {} your repository {name}?", safe(address)), false)? {
                let mut keys = ask_for_details(name, address, true, frontend)?;
                keys.extend(
                    ["copy_of", "host"]
                        .into_iter()
                        .filter_map(|key| Some((key.to_owned(), it[key].as_str().filter(|it| is_plain(it))?.into()))),
                );
                repositories.push((name.clone(), keys));
            }
        }
        if repositories.is_empty() {
            repositories.push(("main".to_owned(), self.own_repository(&mut hosts)));
        }
        let users = hosts
            .iter_mut()
            .filter_map(|(_, it)| it.as_table_mut())
            .filter(|it| it.get("user") != Some(&"root".into()));
        users.for_each(|it| drop(it.insert("become".to_owned(), "sudo".into())));

        write_files(Path::new("unverified"), &home.files)?;
        files::write_new(INVENTORY_FILE, &table([("hosts", hosts.into())]).to_string())?;
        whole.iter().try_for_each(|name| hosts_file::add_label(name, crate::init::system::LABEL))?;
        repositories.iter().try_for_each(|(name, keys)| hosts_file::set_repository(name, keys))?;
        for (_, it) in home
            .machines
            .iter()
            .filter(|(name, it)| hosts_file::host(name).get("address") == Some(&it.address.as_str().into()))
        {
            move_repositories(&it.named, &table([("address", it.address.as_str().into())]))?;
        }
        for (scheme, input) in Scheme::of_inventory()?.into_iter().filter_map(|it| Some((it, it.repository_input()?))) {
            let named = repositories.iter().find(|(name, _)| stored["answers"][input] == **name);
            scheme.set_repository(input, &named.unwrap_or(&repositories[0]).0)?;
        }
        Ok(())
    }

    /// Declares the repository that was opened, as the new machines reach it, and adds its server to the hosts.
    fn own_repository(&self, hosts: &mut Table) -> Table {
        let (mut keys, text) =
            (self.declared.clone(), |key: &str| self.machine.get(key).and_then(Value::as_str).map(str::to_owned));
        let server = match (self.login["repository"].as_str().and_then(Place::parse), text("address")) {
            (Some(Place::Folder(path)), Some(host)) => {
                let port = self.machine.get("port").and_then(Value::as_integer).and_then(|it| it.try_into().ok());
                keys.insert(
                    "address".to_owned(),
                    SftpFolder { user: text("user"), host, port, path }.to_string().into(),
                );
                Some(self.machine.clone())
            }
            (Some(Place::Sftp(SftpFolder { user: Some(user), host, port, .. })), _) => {
                parse_login(&format!("{user}@{host}:{}", port.unwrap_or(22))).ok()
            }
            _ => None,
        };
        hosts.extend(server.map(|it| ("backup_server".to_owned(), it.into())));
        keys
    }
}

fn login_keys(it: &MachineLogin) -> Table {
    table([
        ("address", it.address.as_str().into()),
        ("user", it.user.as_str().into()),
        ("port", i64::from(it.port).into()),
    ])
}

/// Writes files below a folder, and overwrites none.
fn write_files(folder: &Path, all: &BTreeMap<PathBuf, String>) -> Result<(), ControllerError> {
    let is_inside = |path: &Path| {
        path.components().all(|it| matches!(it, Component::Normal(name) if !name.as_encoded_bytes().starts_with(b".")))
    };
    for (path, content) in all.iter().filter(|(path, _)| is_inside(path) && !folder.join(path).exists()) {
        files::write_private(&folder.join(path), &decode(content).unwrap_or_default())
            .map_err(ControllerError::usage)?;
    }
    Ok(())
}

fn write_signed(home: &HomeDescription, frontend: &Frontend) -> Result<(), ControllerError> {
    frontend.hint(&format!("the runbooks of {} have your signature", home.date));
    home.left_out.iter().for_each(|it| frontend.hint(&format!("the backup doesn't hold {}", it.display())));
    write_files(Path::new("."), &home.files)?;
    write_files(&dirs::data()?.join("packs"), &home.packs)?;
    let signers = dirs::config()?.join("allowed_signers");
    if let Some(text) = home.signers.as_ref().filter(|_| !signers.exists()) {
        files::write_private(&signers, text.as_bytes()).map_err(ControllerError::usage)?;
    }
    for (name, login) in home.machines.iter().filter(|(name, _)| hosts_file::hosts().contains(name)) {
        let mut keys = hosts_file::host(name);
        // The files that they name were on the lost computer.
        keys.retain(|key, _| !["addresses", "identity_file", "known_hosts"].contains(&key));
        keys.extend(login_keys(login));
        let texts = [("jump", &login.jump), ("host_key", &login.host_key)];
        keys.extend(texts.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it.clone()?.into()))));
        hosts_file::declare("hosts", name, &keys)?;
        move_repositories(&login.named, &table([("address", login.address.as_str().into())]))?;
    }
    for (name, mut keys) in
        hosts_file::repositories().into_iter().filter_map(|(name, it)| Some((name, it.as_table()?.clone())))
    {
        if let Some(source) = keys.remove("password") {
            frontend.hint(&format!("the password of {name} is asked for. It came from {source}"));
            hosts_file::set_repository(&name, &keys)?;
        }
    }
    Ok(())
}
