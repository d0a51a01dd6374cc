//! Finds out where a backup is, and where its secrets come from. No secret is written into a runbook.

use std::collections::BTreeMap;
use std::path::Path;

use toml::{Table, Value};

use super::InspectRequest;
use super::configuration::Configuration;
use crate::error::ControllerError;
use crate::frontend::Frontend;

/// The variable for a password that the user has typed.
const PASSWORD: &str = "BACKUP_PASSWORD";

/// The variable for an address that has a password in it.
const ADDRESS: &str = "BACKUP_REPOSITORY";

/// The variables in which the tools take their passwords.
const PASSWORDS: [&str; 5] = [PASSWORD, "RESTIC_PASSWORD", "BORG_PASSPHRASE", "GPG_PASSPHRASE", "AGE_PASSPHRASE"];

/// The variables with which restic logs in, by the start of the address.
const LOGINS: [(&str, &[&str]); 4] = [
    ("s3:", &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"]),
    ("b2:", &["B2_ACCOUNT_ID", "B2_ACCOUNT_KEY"]),
    ("azure:", &["AZURE_ACCOUNT_NAME", "AZURE_ACCOUNT_KEY", "AZURE_ACCOUNT_SAS"]),
    ("rest:", &["RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD"]),
];

/// Where a value comes from. All but plain ones are secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    Plain(String),
    Variable(String),
    File(String),
    Key { file: String, key: String },
    Command(String),
}

/// All that opens a backup.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Access {
    pub(super) repository: Source,
    pub(super) password: Option<Source>,
    pub(super) key: Option<Source>,
    pub(super) env: BTreeMap<String, Source>,
    /// The databases of a borgmatic configuration, as the plugin takes them.
    pub(super) databases: Vec<Value>,
}

impl Access {
    /// `is_local` is true if this computer reads the backup, so that a relative path means something.
    pub(super) fn of(request: &InspectRequest, is_local: bool, frontend: &Frontend) -> Result<Self, ControllerError> {
        let is_set = |name: &&&str| frontend.credentials.variable(name).is_some_and(|value| !value.is_empty());
        let place = |typed: &str| match typed {
            _ if has_password(typed) => {
                frontend.credentials.set_variable(ADDRESS, typed.to_owned());
                Ok(Source::Variable(ADDRESS.to_owned()))
            }
            _ if typed.starts_with('/') || typed.contains(':') && !Path::new(typed).exists() => {
                Ok(Source::Plain(typed.to_owned()))
            }
            _ if is_local => absolute(Path::new(typed)).map(Source::Plain),
            _ => Err(ControllerError::usage(format!("another host reads the backup, so {typed} has to be absolute"))),
        };
        let (mut access, address) = if Configuration::has_its_name(&request.backup) {
            let configuration = Configuration::read(&request.backup, &absolute(Path::new(&request.backup))?)?;
            configuration.access(request.repository.as_deref(), request.at.as_deref().map(place).transpose()?)?
        } else if request.repository.is_some() || request.at.is_some() {
            return Err(ControllerError::usage(
                "--repository and --at are for a configuration of borgmatic or Backrest",
            ));
        } else {
            (Self::bare(place(&request.backup)?), request.backup.clone())
        };

        let address = request.at.as_ref().unwrap_or(&address);
        let logins = LOGINS.iter().filter(|(start, _)| address.starts_with(start)).flat_map(|(_, names)| *names);
        for name in logins.filter(is_set) {
            access.env.entry((*name).to_owned()).or_insert_with(|| Source::Variable((*name).to_owned()));
        }
        let file = |path: &Path| match path.is_file() {
            true => absolute(path).map(Source::File),
            false => Err(ControllerError::usage(format!("there is no file {} on this computer", path.display()))),
        };
        let of_variable = || PASSWORDS.iter().find(is_set).map(|name| Source::Variable((*name).to_owned()));
        let given = request.password_file.as_deref().map(file).transpose()?;
        // A command of the dead host may not work here.
        let given = given.or_else(|| of_variable().filter(|_| matches!(access.password, Some(Source::Command(_)))));
        access.password = given.or(access.password).or_else(of_variable);
        access.key = request.key_file.as_deref().map(file).transpose()?;
        Ok(access)
    }

    pub(super) fn bare(repository: Source) -> Self {
        Self { repository, password: None, key: None, env: BTreeMap::new(), databases: Vec::new() }
    }

    pub(super) fn use_password(&mut self, password: String, frontend: &Frontend) {
        frontend.credentials.set_variable(PASSWORD, password);
        self.password = Some(Source::Variable(PASSWORD.to_owned()));
    }

    pub(super) fn variables(&self) -> Vec<&str> {
        let all = [&self.repository].into_iter().chain(&self.password).chain(self.env.values());
        all.filter_map(|source| if let Source::Variable(name) = source { Some(name.as_str()) } else { None }).collect()
    }
}

impl Source {
    /// Returns the value of `from`, or `None` for a plain value.
    pub(super) fn from(&self) -> Option<Table> {
        let entries: Vec<(&str, Value)> = match self.clone() {
            Self::Plain(_) => return None,
            Self::Variable(name) => vec![("env", name.into())],
            Self::File(file) => vec![("file", file.into())],
            Self::Key { file, key } => vec![("file", file.into()), ("key", key.into())],
            Self::Command(line) => vec![("command", vec!["sh", "-c", &line].into())],
        };
        Some(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }
}

/// True for an address such as `rest:https://ann:secret@nas/repo`.
pub(super) fn has_password(address: &str) -> bool {
    let authority = address.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    authority.and_then(|it| it.rsplit_once('@')).is_some_and(|(login, _)| login.contains(':'))
}

fn absolute(path: &Path) -> Result<String, ControllerError> {
    let unusable = |why: &dyn std::fmt::Display| ControllerError::usage(format!("{}: {why}", path.display()));
    let absolute = std::path::absolute(path).map_err(|error| unusable(&error))?;
    absolute.to_str().map(str::to_owned).ok_or_else(|| unusable(&"its name isn't UTF-8"))
}
