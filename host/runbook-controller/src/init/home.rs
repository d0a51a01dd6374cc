//! The description of a home that its repositories keep for `recover`: machines, runbooks, packs and schedules.
//!
//! Saved hosts can read and replace it. So it has no secrets, and is signed with a key that only this computer has.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use runbook_packs::sshsig::{self, SignerKey};
use runbook_report::sheet::shell_quote;
use serde::{Deserialize, Serialize};
use serde_json::json;
use ssh_key::private::Ed25519Keypair;
use ssh_key::{HashAlg, LineEnding, PrivateKey};
use toml::{Table, Value};

use super::Scheme;
use crate::backup_place::{Place, SftpFolder};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::recoveries::{INVENTORY_FILE, base_files};
use crate::session::{self, Session, SessionRequest};
use crate::setup::{self, Setup, SetupBuilder};
use crate::status_store::{self, JobPlace, StoredJob};
use crate::{access, dirs, files, notify, runbook_files, ssh_config, status, transport};

/// The namespace of its signature.
const NAMESPACE: &str = "runbook-home";

/// The most bytes of its files.
const MAX_BYTES: usize = 2_000_000;

/// It's stored as JSON, so a field may be added, but never renamed.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HomeDescription {
    pub(super) date: String,
    pub(super) machines: BTreeMap<String, MachineLogin>,
    /// The files of the folder, and those of the user's installed packs and signers, in base64.
    pub(super) files: BTreeMap<PathBuf, String>,
    pub(super) packs: BTreeMap<PathBuf, String>,
    pub(super) signers: Option<String>,
    /// The files that runbooks need, and that may have secrets, or are too large.
    pub(super) left_out: Vec<PathBuf>,
    pub(super) jobs: Vec<HomeJob>,
}

/// The way to a machine without DNS and without the user's SSH files.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MachineLogin {
    /// Its address as the user has written it, and as a number.
    pub(super) named: String,
    pub(super) address: String,
    pub(super) user: String,
    pub(super) port: u16,
    pub(super) jump: Option<String>,
    pub(super) host_key: Option<String>,
    /// Its addresses in the inventory, which may be aliases of SSH.
    declared: Vec<String>,
}

impl MachineLogin {
    fn is_unresolved(&self) -> bool {
        self.jump.is_none() && self.address.parse::<IpAddr>().is_err()
    }

    /// Keeps what an earlier description knew, if the name doesn't resolve today, or the machine is off.
    fn or(self, earlier: Option<Self>) -> Self {
        match earlier.filter(|it| it.declared == self.declared) {
            Some(it) if self.is_unresolved() && !it.is_unresolved() => it,
            Some(it) if it.address == self.address => Self { host_key: self.host_key.or(it.host_key), ..self },
            _ => self,
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HomeJob {
    pub(super) file: PathBuf,
    pub(super) host: Option<String>,
    pub(super) exec: bool,
    pub(super) time: String,
    pub(super) vars: Vec<(String, String)>,
}

fn key_file(folder: &Path) -> Result<PathBuf, ControllerError> {
    Ok(setup::folder_for(folder)?.join("home-key"))
}

fn key(folder: &Path) -> Option<PrivateKey> {
    Some(Ed25519Keypair::from_seed(&status_store::read(&key_file(folder).ok()?).ok()??).into())
}

/// True if the user has set the current folder up for this. An update alone uploads nothing.
pub fn is_kept() -> bool {
    key_file(Path::new(".")).is_ok_and(|it| it.exists())
}

/// Removes the passwords that are written out. Returns true if there were any.
fn strip_secrets(table: &mut Table, is_secret: bool) -> bool {
    let (before, is_secret) = (table.len(), is_secret || table.get("type") == Some(&"secret".into()));
    let is_telling = |key: &str| {
        ["password", "passphrase", "token", "secret", "secret_access_key"]
            .iter()
            .any(|it| key.to_lowercase().ends_with(it))
    };
    table.retain(|key, value| {
        let Some(text) = value.as_str().filter(|it| !it.is_empty() && !it.contains("{{")) else { return true };
        !(is_telling(key)
            || is_secret && key == "default"
            || text.contains("PRIVATE KEY")
            || text.contains("://") && notify::without_password(text) != text && !text.starts_with("sftp:"))
    });
    let mut has_any = table.len() != before;
    for (key, value) in table.iter_mut() {
        let inner = if let Value::Array(items) = value { &mut items[..] } else { std::slice::from_mut(value) };
        inner.iter_mut().filter_map(Value::as_table_mut).for_each(|it| has_any |= strip_secrets(it, is_telling(key)));
    }
    has_any
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() {
        files::named_like(&path, "", "").into_iter().flat_map(files_below).collect()
    } else {
        vec![path]
    }
}

impl HomeDescription {
    /// Adds the runbooks of the current folder, with their parts and plugins. Other files may be secrets of any host.
    fn add_files(&mut self) -> Result<(), ControllerError> {
        let (here, mut paths, mut room) = (
            Path::new(".").canonicalize().map_err(ControllerError::internal)?,
            std::collections::BTreeSet::new(),
            MAX_BYTES,
        );
        for file in status::runbooks_in(&here)? {
            match runbook_files::collect(&here.join(&file), &Frontend::unattended()) {
                Ok((_, needed)) => paths.extend(needed.files.iter().map(|it| needed.base.join(it))),
                Err(_) => self.left_out.push(file.into()),
            }
            std::env::set_current_dir(&here).map_err(ControllerError::internal)?;
        }
        paths.extend(Some(here.join(status::WAIVED_FILE)).filter(|it| it.exists()));
        let mut take =
            |bytes: Vec<u8>| room.checked_sub(bytes.len()).map(|left| room = left).map(|()| BASE64.encode(bytes));
        for path in paths {
            let (name, bytes) = (path.trim_prefix(&here).to_owned(), ::runbook_files::read(&path).ok());
            let document = files::read_text(&path).ok().and_then(|it| it.parse::<Table>().ok());
            let content = match document.filter(|it| it.contains_key("step") || it.contains_key("hosts")) {
                Some(mut it) => match strip_secrets(&mut it, false) {
                    true => (name == Path::new(INVENTORY_FILE)).then(|| it.to_string().into_bytes()),
                    false => bytes,
                },
                None => bytes.filter(|it| {
                    it.starts_with(b"\0asm") || ["runbook.lock", status::WAIVED_FILE].map(Path::new).contains(&&*name)
                }),
            };
            match content.filter(|_| name.is_relative()).and_then(&mut take) {
                Some(content) => drop(self.files.insert(name, content)),
                None => self.left_out.push(name),
            }
        }
        let store = dirs::data()?.join("packs");
        if self.files.contains_key(Path::new("runbook.lock")) && store.exists() {
            let read = |path: PathBuf| {
                Some((path.strip_prefix(&store).ok()?.to_owned(), take(::runbook_files::read(&path).ok()?)?))
            };
            let packs: Option<_> = files_below(store.clone()).into_iter().map(read).collect();
            self.left_out.extend(packs.is_none().then(|| "the installed packs".into()));
            (self.packs, self.signers) =
                (packs.unwrap_or_default(), files::read_text(&dirs::config()?.join("allowed_signers")).ok());
        }
        // They come last, because a copy also runs without its base.
        for path in base_files(&here) {
            let content = ::runbook_files::read(&path).ok().and_then(&mut take);
            self.files.extend(content.map(|content| (path.trim_prefix(&here).to_owned(), content)));
        }
        self.jobs = jobs_of(&here)?;
        self.jobs.iter_mut().for_each(|job| {
            job.vars.retain(|(name, value)| !strip_secrets(&mut setup::table([(name, value.as_str().into())]), false))
        });
        Ok(())
    }

    async fn add_machines(&mut self, session: &Session, frontend: &Frontend) -> Result<(), ControllerError> {
        let file = setup::folder_for(Path::new("."))?.join("home-machines.json");
        let mut earlier: BTreeMap<String, MachineLogin> =
            status_store::read(&file).map_err(ControllerError::internal)?.unwrap_or_default();
        let (inventory, reader) = (&session.inventory, TargetReader::of(session, frontend));
        for host in inventory.hosts.values().filter(|it| transport::uses_ssh(it)) {
            let Ok(ssh_config::Login { user, address: named, port, jumps, .. }) = ssh_config::login(host, inventory)
            else {
                continue;
            };
            let mut host_key = host.host_key.clone();
            if host_key.is_none()
                && let Some(hop) = access::route("", host, inventory, &reader).await.ok().and_then(|mut it| it.pop())
            {
                let keys = hop.known_hosts("");
                // A host may also have keys that its server doesn't use.
                let mut own = keys.lines().filter_map(|it| SignerKey::parse(it.trim()).ok());
                let shown = access::shown_host_key(&host.name, inventory.clone(), frontend).await;
                host_key = shown.ok().filter(|shown| own.any(|it| it.fingerprint() == *shown));
            }
            let numbers = (named.as_str(), port).to_socket_addrs().into_iter().flatten();
            let address = numbers.min_by_key(|it| it.is_ipv6()).map_or_else(|| named.clone(), |it| it.ip().to_string());
            let jump = jumps.last().and_then(|it| access::host_with(it, inventory)).map(|it| it.name.clone());
            let login = MachineLogin { declared: host.addresses.clone(), named, address, user, port, jump, host_key };
            if login.is_unresolved() {
                frontend.hint(&format!("{} isn't found: give it its address and user in {INVENTORY_FILE}", host.name));
            }
            self.machines.insert(host.name.clone(), login.or(earlier.remove(&host.name)));
        }
        reader.close().await;
        files::write(&file, json!(self.machines).to_string())
    }

    fn seal(&self, key: &PrivateKey) -> Result<String, ControllerError> {
        let packed = miniz_oxide::deflate::compress_to_vec(json!(self).to_string().as_bytes(), 6);
        let signature = key.sign(NAMESPACE, HashAlg::Sha512, &packed).and_then(|it| it.to_pem(LineEnding::LF));
        Ok(format!("1 {} {}", BASE64.encode(signature.map_err(ControllerError::internal)?), BASE64.encode(packed)))
    }

    /// Reads a stored one. Returns it with the fingerprint of its signer, if the signature is right.
    pub(super) fn open(text: &str) -> Option<(Self, String)> {
        let (signature, packed) = text.strip_prefix("1 ")?.split_once(' ')?;
        let packed = decode(packed)?;
        let signer = sshsig::verify(&decode(signature)?, &packed, NAMESPACE).ok()?.fingerprint();
        let json = miniz_oxide::inflate::decompress_to_vec_with_limit(&packed, 4 * MAX_BYTES).ok()?;
        Some((serde_json::from_slice(&json).ok()?, signer))
    }
}

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

/// Returns the timers of a folder. CronJobs come back with their cluster.
pub(super) fn jobs_of(folder: &Path) -> Result<Vec<HomeJob>, ControllerError> {
    let job = |StoredJob { file, place, exec, times, vars, .. }| {
        let host = match place {
            JobPlace::Host { host, .. } => Some(host),
            JobPlace::Local { timer } if timer.exists() => None,
            JobPlace::Local { .. } | JobPlace::Cluster => return None,
        };
        let file = file.file_name().filter(|_| file.parent() == Some(folder))?.into();
        Some(HomeJob { file, host, exec, time: times.into_iter().next()?, vars })
    };
    Ok(StoredJob::all()?.into_values().flatten().filter_map(job).collect())
}

/// Prepares the run that stores the current folder's description in a scheme's repository, if it has one.
pub async fn prepare_keeping(scheme: Scheme, frontend: &Frontend) -> Result<Option<Setup>, ControllerError> {
    if scheme.repository_input().is_none() || !Path::new(scheme.save()).exists() {
        return Ok(None);
    }
    if !is_kept() {
        let seed = json!(rand::random::<[u8; 32]>()).to_string();
        files::write_private(&key_file(Path::new("."))?, seed.as_bytes()).map_err(ControllerError::internal)?;
    }
    let session =
        session::prepare(&SessionRequest { file: scheme.save().into(), ..Default::default() }, frontend).await?;
    let mut home = HomeDescription { date: jiff::Timestamp::now().strftime("%F").to_string(), ..Default::default() };
    home.add_files()?;
    home.add_machines(&session, frontend).await?;
    for path in &home.left_out {
        frontend.hint(&format!(
            "the backup doesn't hold {}, which may have a secret, is too large, or doesn't load",
            path.display()
        ));
    }
    let path = key_file(Path::new("."))?;
    let unreadable = || {
        ControllerError::internal(format!("the home's key {} can't be read", path.display()))
            .hint("remove it to get a new one, and then print the sheet again")
    };
    let text = home.seal(&key(Path::new(".")).ok_or_else(unreadable)?)?;
    let mut builder = SetupBuilder::new(&session);
    for (host, login) in
        status::uses(&session, status::saves).into_values().filter_map(|(_, mut hosts)| hosts.pop_first())
    {
        let with = builder.with_login(&login, &json!({ "text": text }));
        builder.become_root_on(&host);
        builder.step("keep_home", "repository/keep-home", &host, with);
    }
    builder.finish("keep-home", frontend).await.map(Some)
}

/// Returns the command that recovers a session's home from each of its repositories.
pub(crate) fn recover_commands(session: &Session) -> Vec<String> {
    let inventory = &session.inventory;
    let signer = key(Path::new(&inventory.folder)).map(|it| format!(" --signer {}", it.fingerprint(HashAlg::Sha256)));
    let command = |it: &runbook_language::plan::Repository| {
        let keeper = it.host.as_ref().and_then(|it| ssh_config::login(inventory.hosts.get(it)?, inventory).ok());
        let place = match keeper.zip(Place::parse(&it.address)) {
            Some((login, Place::Sftp(SftpFolder { path, .. }) | Place::Folder(path))) => {
                format!("{} --via {}@{}:{}", shell_quote(&path), login.user, login.address, login.port)
            }
            _ if it.address.starts_with("sftp:") => shell_quote(&it.address).to_string(),
            _ => shell_quote(&notify::without_password(&it.address)).to_string(),
        };
        format!("runbook recover {}{}", place.trim_end_matches(":22"), signer.as_deref().unwrap_or_default())
    };
    session.runbook.repositories.iter().map(command).collect()
}

/// Returns those commands for the current folder.
pub async fn commands(scheme: Scheme, frontend: &Frontend) -> Result<Vec<String>, ControllerError> {
    Ok(recover_commands(&session::prepare_without_secrets(Path::new(scheme.save()), &[], frontend).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_out_secrets_keep_a_file_at_home() {
        let has_secret = |text: &str| strip_secrets(&mut text.parse().expect("it is TOML"), false);
        for text in [
            "hosts.a.password = 'x'",
            "a = 'rest:https://ann:x@box/a'",
            "inputs.a = { type = 'secret', default = 'x' }",
            "[[step]]\nwith.env.API_TOKEN = 'x'",
        ] {
            assert!(has_secret(text), "{text}");
        }
        for name in
            ["compose-save", "compose-host", "cluster-save", "claims-restore", "k3s-restore", "microk8s-recover"]
        {
            assert!(!has_secret(crate::recoveries::Recovery::find(name).expect("it is shipped").text), "{name}");
        }
    }

    #[test]
    fn a_machine_that_is_not_found_today_keeps_its_login() {
        let login = |declared: &str, address: &str, key: Option<&str>| MachineLogin {
            declared: vec![declared.into()],
            address: address.into(),
            host_key: key.map(Into::into),
            ..Default::default()
        };
        for (declared, address, kept) in [
            ("vault", "vault", ("192.0.2.1", Some("key"))),
            ("vault", "192.0.2.1", ("192.0.2.1", Some("key"))),
            ("vault", "192.0.2.2", ("192.0.2.2", None)),
            ("attic", "attic", ("attic", None)),
        ] {
            let it = login(declared, address, None).or(Some(login("vault", "192.0.2.1", Some("key"))));
            assert_eq!((&*it.address, it.host_key.as_deref()), kept);
        }
    }

    #[test]
    fn a_description_that_was_changed_does_not_open() {
        let key: PrivateKey = Ed25519Keypair::from_seed(&[1; 32]).into();
        let [own, other] = ["a", "b"]
            .map(|date| HomeDescription { date: date.into(), ..Default::default() }.seal(&key).expect("it signs"));
        assert_eq!(HomeDescription::open(&own).map(|it| it.1), Some(key.fingerprint(HashAlg::Sha256).to_string()));
        let ((signature, _), (_, content)) = own.rsplit_once(' ').zip(other.rsplit_once(' ')).expect("it has parts");
        assert!(HomeDescription::open(&format!("{signature} {content}")).is_none());
    }
}
