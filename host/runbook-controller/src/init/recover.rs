//! `recover`: from a repository, or from the current folder, to the runs that bring lost machines back.

mod folder;
mod machines;

use std::collections::BTreeMap;
use std::path::Path;

use runbook_model::words::safe;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use self::machines::{login_of, parse_login, pin_host_key, user_of};
use super::backups::{Nights, ask_for_monitoring, ask_until};
use super::home::{self, HomeJob};
use super::{Scheme, repositories, system};
use crate::backup_place::Place;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::monitoring::Monitoring;
use crate::recoveries::{INVENTORY_FILE, hosts_file};
use crate::schedule::{ScheduleOptions, ScheduleTime};
use crate::session::SessionRequest;
use crate::status::SYSTEM;
use crate::status_store;

pub use folder::RepositoryReader;

/// The file that lets a second `recover` go on where the first has stopped.
const STATE_FILE: &str = "./recovering.json";

/// The arguments of the command.
pub struct RecoverOptions {
    /// The fingerprint of the key that has signed the home's description.
    pub signer: Option<String>,
    /// The date of the Docker hosts' backup, in place of the newest.
    pub night: Option<String>,
    /// The input `accept` of the Docker hosts' recovery.
    pub accept: Vec<String>,
    /// The input `without` of the recovery of whole hosts.
    pub without: Vec<String>,
    /// Its input `replace`.
    pub replace: bool,
}

/// A recovery that is under way.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryState {
    is_from_copy: bool,
    /// The Docker hosts, with those that others need first, and a line about the backup of each.
    order: Vec<String>,
    backups: BTreeMap<String, String>,
    jobs: Vec<HomeJob>,
    /// The host keys that the lost machines had.
    old_keys: BTreeMap<String, String>,
    /// The machines that are replaced.
    pub lost: Vec<String>,
}

/// One run of a recovery.
pub struct RecoveryRun {
    /// Its heading.
    pub title: String,
    /// Its runbook and inputs.
    pub request: SessionRequest,
    /// The only host that it's for.
    pub host: Option<String>,
}

/// Lets the repositories on a machine follow it to the address in its new keys.
fn move_repositories(old: &str, new: &Table) -> Result<(), ControllerError> {
    let text = |key: &str| new.get(key).and_then(Value::as_str).map(str::to_owned);
    for (name, mut keys) in
        hosts_file::repositories().into_iter().filter_map(|(name, it)| Some((name, it.as_table()?.clone())))
    {
        let Some(Place::Sftp(mut folder)) = keys.get("address").and_then(Value::as_str).and_then(Place::parse) else {
            continue;
        };
        if folder.host == old {
            folder.host = text("address").unwrap_or(folder.host);
            folder.port = new.get("port").and_then(Value::as_integer).and_then(|it| it.try_into().ok()).or(folder.port);
            folder.user = text("user").filter(|_| !keys.contains_key("host")).or(folder.user);
            keys.insert("address".to_owned(), folder.to_string().into());
            hosts_file::set_repository(&name, &keys)?;
        }
    }
    Ok(())
}

impl RecoveryState {
    /// True if the current folder has the home already. Fails if a repository is named, and would be ignored.
    pub fn has_folder(names_repository: bool) -> Result<bool, ControllerError> {
        match (Path::new(INVENTORY_FILE).exists(), names_repository) {
            (true, true) if !Path::new(STATE_FILE).exists() => {
                Err(ControllerError::usage(format!("this folder has a {INVENTORY_FILE}"))
                    .hint("`runbook recover` alone uses that. To begin from the repository, go to an empty folder"))
            }
            (false, false) => Err(ControllerError::usage(format!("there is no {INVENTORY_FILE} here"))
                .hint("name the repository, as your printed sheet does")),
            (exists, _) => Ok(exists),
        }
    }

    /// Reads that of the current folder, or begins one.
    pub fn load() -> Result<Self, ControllerError> {
        let begun = status_store::read(Path::new(STATE_FILE)).map_err(ControllerError::invalid)?;
        let jobs = home::jobs_of(&Path::new(".").canonicalize().map_err(ControllerError::internal)?)?;
        Ok(begun.unwrap_or(Self { jobs, ..Self::default() }))
    }

    fn save(&self) -> Result<(), ControllerError> {
        crate::files::write(Path::new(STATE_FILE), serde_json::json!(self).to_string())
    }

    /// Ends it.
    pub fn finish(self) -> Result<(), ControllerError> {
        std::fs::remove_file(STATE_FILE).map_err(ControllerError::internal)
    }

    /// Returns a line for each machine, and one for its backup.
    pub fn overview(&self) -> Vec<String> {
        let lines = |name: String| {
            let keys = hosts_file::host(&name);
            let labels = keys.get("labels").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            let own = format!("{name:12} {}  {}", login_of(&keys), Vec::from_iter(labels).join(", "));
            let backups = [format!("{SYSTEM}{name}"), name].into_iter().filter_map(|it| self.backups.get(&it));
            [own].into_iter().chain(backups.map(|it| format!("{:12} saved {}", "", safe(it))))
        };
        hosts_file::hosts().into_iter().flat_map(lines).collect()
    }

    /// Asks which machines are lost, and where the new ones are, and writes that into the inventory.
    pub async fn ask_for_machines(&mut self, frontend: &Frontend) -> Result<(), ControllerError> {
        let (hosts, earlier) = (hosts_file::hosts(), self.lost.join(" "));
        let question = format!("Which machines are lost? Put blanks between them, or none [{earlier}] ");
        self.lost = ask_until(frontend, &question, |answer| {
            let words = Vec::from_iter(
                if answer.is_empty() { &earlier } else { answer }.split([' ', ',']).filter(|it| !it.is_empty()),
            );
            match words.iter().find(|word| !hosts.iter().any(|it| it == *word)) {
                Some(&"none") => Ok(Vec::new()),
                None if !words.is_empty() => Ok(words.into_iter().map(str::to_owned).collect()),
                _ => Err(format!("name some of {}", hosts.join(", "))),
            }
        })?;
        for name in &hosts {
            let (mut keys, is_lost) = (hosts_file::host(name), self.lost.contains(name));
            let (old, address) =
                (login_of(&keys), keys.get("address").and_then(Value::as_str).unwrap_or_default().to_owned());
            if !is_lost && (self.backups.is_empty() || keys.contains_key("host_key") || keys.contains_key("transport"))
            {
                continue;
            }
            if let Some(key) = keys.get("host_key").and_then(Value::as_str) {
                self.old_keys.entry(name.clone()).or_insert_with(|| key.to_owned());
            }
            // Without a description of the home, only a host's name is known.
            if is_lost || !keys.contains_key("user") {
                let intro = match is_lost {
                    true => format!("The new {name} needs a fresh Debian or Ubuntu with SSH and sudo."),
                    false => format!("{name} stays as it is, but its backup needs its USER@ADDRESS."),
                };
                let old_user = user_of(name, &keys);
                keys.extend(ask_until(frontend, &format!("{intro}\nWhere is it? [{old}] "), |answer| {
                    parse_login(if answer.is_empty() { &old } else { answer })
                })?);
                keys.extend(user_of(name, &keys).or(old_user).map(|it| ("user".to_owned(), it.into())));
                keys.remove("transport");
            }
            match pin_host_key(name, &mut keys, &[], frontend).await {
                Err(error) if !is_lost => frontend.hint(error.message.trim_start_matches("stopped: ")),
                pinned => pinned.and_then(|()| hosts_file::declare("hosts", name, &keys))?,
            }
            if is_lost {
                move_repositories(&address, &keys)?;
            }
        }
        self.save()?;
        let lacks_recovery = |it: &Scheme| {
            let is_whole = *it == Scheme::Hosts && it.hosts().iter().any(|host| system::has(host));
            !Path::new(&it.restore()).exists() || is_whole && !Path::new(system::RESTORE).exists()
        };
        for scheme in Scheme::of_inventory()?.into_iter().filter(lacks_recovery) {
            scheme.write(frontend, &|_| {}).await?;
        }
        Ok(())
    }

    /// Returns the runs in their order. Docker hosts come first, since a cluster may need their DNS and their shares.
    pub fn runs(&self, options: &RecoverOptions, frontend: &Frontend) -> Result<Vec<RecoveryRun>, ControllerError> {
        let (mut runs, mut repairs, mut covered) = (Vec::new(), Vec::new(), hosts_file::labelled("no-backup"));
        let run = |title: String, file: String, vars: &[(&str, &str)], host: Option<&String>| {
            let vars = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            RecoveryRun {
                title,
                request: SessionRequest { file: file.into(), vars, ..Default::default() },
                host: host.cloned(),
            }
        };
        let accept = serde_json::json!(options.accept).to_string();
        for scheme in Scheme::of_inventory()? {
            let mut lost = Vec::from_iter(scheme.hosts().into_iter().filter(|it| self.lost.contains(it)));
            lost.sort_by_key(|host| self.order.iter().position(|it| it == host).unwrap_or(usize::MAX));
            // A cluster's recovery wouldn't ask, since it also works without a repository.
            let variable = scheme.password_variable();
            if scheme.repository_input().is_some()
                && scheme != Scheme::Hosts
                && frontend.credentials.variable(variable).is_none()
            {
                let typed =
                    frontend.prompts.ask(&format!("Password of the cluster's repository (${variable}): "), false);
                frontend.credentials.set_variable(
                    variable,
                    typed.ok_or_else(|| ControllerError::usage("stopped: there is no answer"))?,
                );
            }
            let mut copy = repositories::copy_of(scheme);
            if let (Some(name), Some(first), Some(file)) = (&copy, repositories::answer(scheme), scheme.second_copy()) {
                if frontend.agrees(
                    &format!("Is the repository {first} lost, so that {name} has to stand in for it?"),
                    self.is_from_copy,
                )? {
                    scheme.write_upkeep("copy", &Table::new(), &|_| {})?;
                    let vars = [("repair", "true"), ("create", "true"), ("copy_keep", "")];
                    repairs.push(run(format!("The repository {first}"), file, &vars, None));
                } else {
                    copy = None;
                }
            }
            let mut vars = Vec::from_iter(scheme.repository_input().zip(copy.as_deref()));
            if scheme == Scheme::Hosts {
                vars.extend(options.night.as_deref().map(|night| ("night", night)));
                vars.extend((!options.accept.is_empty()).then_some(("accept", &*accept)));
                let (without, replace) = (serde_json::json!(options.without).to_string(), options.replace.to_string());
                let mut whole = [&vars[..], &[("old_host_is_gone", "true"), ("replace", &replace)]].concat();
                whole.extend((!options.without.is_empty()).then_some(("without", &*without)));
                runs.extend(lost.iter().map(|host| match system::has(host) {
                    true => run(host.clone(), system::RESTORE.to_owned(), &whole, Some(host)),
                    false => run(host.clone(), scheme.restore(), &vars, Some(host)),
                }));
            } else if !lost.is_empty() {
                runs.push(run(scheme.subject(), scheme.restore(), &vars, None));
            }
            covered.extend(lost);
        }
        for host in self.lost.iter().filter(|it| !covered.contains(it)) {
            frontend.hint(&format!("nothing is restored onto {host}, since `init` has set up no backup of it"));
        }
        Ok(runs.into_iter().chain(repairs).collect())
    }

    /// Pins the host key that a machine has taken over from the lost one.
    pub async fn follow_host_key(&self, name: &str, frontend: &Frontend) -> Result<(), ControllerError> {
        if !system::has(name) {
            return Ok(());
        }
        let mut keys = hosts_file::host(name);
        let pinned = keys.get("host_key").and_then(Value::as_str).map(str::to_owned);
        let known = Vec::from_iter(pinned.into_iter().chain(self.old_keys.get(name).cloned()));
        frontend.hint(&format!("{name} has the host key of the lost machine again"));
        pin_host_key(name, &mut keys, &known, frontend).await?;
        hosts_file::declare("hosts", name, &keys)
    }

    /// Returns the jobs that the home had, or `None` if they aren't known.
    pub fn nights(&self, frontend: &Frontend) -> Result<Option<Nights>, ControllerError> {
        if self.jobs.is_empty() {
            return Ok(None);
        }
        let (Monitoring { mut ping, notify, .. }, schemes, mut nights) =
            (ask_for_monitoring(frontend)?, Scheme::of_inventory()?, Vec::new());
        for HomeJob { file, host, exec, time, vars } in &self.jobs {
            if !file.exists() {
                frontend.hint(&format!("{} had a job, and isn't here", file.display()));
                continue;
            }
            let ping = ping.take_if(|_| schemes.first().is_some_and(|it| Path::new(it.save()) == file));
            let (when, monitoring) = (
                ScheduleTime::parse(time).map_err(ControllerError::invalid)?,
                Monitoring { ping, notify: notify.clone(), metrics: None },
            );
            // Without `yes`, a job with a question couldn't have been installed.
            let (file, vars, exec) = (file.clone(), vars.clone(), *exec);
            nights.push((
                host.clone(),
                ScheduleOptions {
                    file,
                    vars,
                    exec,
                    yes: exec,
                    when,
                    monitoring,
                    store_secrets: false,
                    updates: None,
                    starts: true,
                },
            ));
        }
        Ok(Some(nights))
    }
}
