//! Reads the repositories and their secrets from a configuration of Backrest or borgmatic.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_model::document::Document;
use toml::Value;

use super::access::{Access, Source, has_password};
use super::render::literal;
use crate::error::ControllerError;
use crate::files;
use crate::setup::table;

/// The lists of repositories: Backrest's, borgmatic's, and borgmatic's before version 1.8.
const LISTS: [&str; 3] = ["repos", "repositories", "location.repositories"];

/// The keys of a database that say which server it's on.
const SERVER: [&str; 7] =
    ["label", "container", "hostname", "port", "pg_dump_command", "mariadb_dump_command", "mysql_dump_command"];

pub(super) struct Configuration {
    /// The name that the user typed.
    name: String,
    /// Its absolute path.
    file: String,
    document: Document,
}

/// A repository in a configuration.
struct Repository<'a> {
    /// The key of its entry.
    entry: String,
    /// The key of its address.
    key: String,
    address: &'a str,
    label: &'a str,
}

impl Configuration {
    /// True if a file with this name is a configuration, and not a backup.
    pub(super) fn has_its_name(name: &str) -> bool {
        [".json", ".yaml", ".yml"].iter().any(|ending| name.to_lowercase().ends_with(ending))
    }

    pub(super) fn read(name: &str, file: &str) -> Result<Self, ControllerError> {
        let text = files::read_text(Path::new(file)).map_err(|why| {
            ControllerError::usage(format!("{name}: {why}")).hint("a configuration has to be on this computer")
        })?;
        Self::parse(name, file, &text)
    }

    fn parse(name: &str, file: &str, text: &str) -> Result<Self, ControllerError> {
        let document = Document::parse(text).map_err(|why| ControllerError::invalid(format!("{name} {why}")))?;
        Ok(Self { name: name.to_owned(), file: file.to_owned(), document })
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.document.get(key).ok().filter(|value| !value.is_empty())
    }

    /// Returns the key and value of one of borgmatic's options, which were in `storage` before version 1.8.
    fn option(&self, name: &str) -> Option<(String, &str)> {
        let keys = [name.to_owned(), format!("storage.{name}"), format!("location.{name}")];
        keys.into_iter().find_map(|key| self.get(&key).map(|value| (key, value)))
    }

    fn secret(&self, key: String) -> Source {
        Source::Key { file: self.file.clone(), key }
    }

    fn repositories(&self) -> Vec<Repository<'_>> {
        let read = |entry: String| {
            let keys = [format!("{entry}.uri"), format!("{entry}.path"), entry.clone()];
            let (address, key) = keys.into_iter().find_map(|key| Some((self.get(&key)?, key)))?;
            let label = ["id", "label"].iter().find_map(|name| self.get(&format!("{entry}.{name}")));
            Some(Repository { entry, key, address, label: label.unwrap_or(address) })
        };
        LISTS.iter().flat_map(|list| (0..).map_while(move |index| read(format!("{list}.{index}")))).collect()
    }

    fn choose(&self, wanted: Option<&str>) -> Result<Repository<'_>, ControllerError> {
        let (mut all, name) = (self.repositories(), &self.name);
        let labels = all.iter().map(|it| if has_password(it.label) { "one with a password" } else { it.label });
        let labels = labels.collect::<Vec<_>>().join(", ");
        if all.is_empty() {
            return Err(ControllerError::invalid(format!("{name} names no repository of borgmatic or Backrest"))
                .hint("give the repository itself, or the file that this one includes"));
        }
        all.retain(|it| wanted.is_none_or(|wanted| wanted == it.label || wanted == it.address));
        match (all.pop(), all.is_empty()) {
            (Some(only), true) => Ok(only),
            _ => Err(ControllerError::usage(format!("{name} has these repositories: {labels}"))
                .hint("choose one with --repository")),
        }
    }

    /// Returns what opens a repository, and its address. `at` replaces the configured place.
    pub(super) fn access(&self, wanted: Option<&str>, at: Option<Source>) -> Result<(Access, String), ControllerError> {
        let Repository { entry, key, address, .. } = self.choose(wanted)?;
        let is_unclear = address.contains(['{', '$']) || !address.starts_with('/') && !address.contains(':');
        let mut access = Access::bare(match at {
            Some(place) => place,
            None if is_unclear => {
                let message = format!("the place at `{key}` in {} depends on the host that has made it", self.name);
                return Err(ControllerError::usage(message).hint("say with --at where the repository is now"));
            }
            None if has_password(address) => self.secret(key),
            None => Source::Plain(address.to_owned()),
        });
        if entry.starts_with("repos.") {
            self.add_backrests(&entry, &mut access);
        } else {
            self.add_borgmatics(&mut access);
        }
        Ok((access, address.to_owned()))
    }

    fn add_backrests(&self, entry: &str, access: &mut Access) {
        let password = format!("{entry}.password");
        access.password = self.get(&password).is_some().then(|| self.secret(password));
        let lines = (0..).map_while(|index| self.get(&format!("{entry}.env.{index}")));
        for (name, value) in lines.filter_map(|line| line.split_once('=')).filter(|(_, value)| !value.is_empty()) {
            let source = variable(value).unwrap_or_else(|| self.secret(format!("{entry}.env.{name}")));
            match name {
                "RESTIC_PASSWORD" => drop(access.password.get_or_insert(source)),
                // They name files and programs of the lost host.
                "RESTIC_PASSWORD_FILE" | "RESTIC_PASSWORD_COMMAND" | "RESTIC_CACHE_DIR" => {}
                _ => drop(access.env.insert(name.to_owned(), source)),
            }
        }
    }

    fn add_borgmatics(&self, access: &mut Access) {
        let passphrase = |(key, value): (String, &str)| match value.strip_prefix("{credential ") {
            Some(rest) => Some(Source::File(rest.strip_circumfix("file ", '}')?.to_owned())),
            None => {
                match value.strip_circumfix('{', '}').map(|it| format!("constants.{it}")) {
                    Some(constant) => {
                        self.get(&constant).map(|it| variable(it).unwrap_or_else(|| self.secret(constant.clone())))
                    }
                    // A part of a value is nothing that a runbook can refer to, so such a password is asked for.
                    None if value.contains("${") => variable(value),
                    None => Some(self.secret(key)),
                }
            }
        };
        let command = self.option("encryption_passcommand").map(|(_, line)| Source::Command(line.to_owned()));
        access.password = command.or_else(|| self.option("encryption_passphrase").and_then(passphrase));
        for (option, name) in [("ssh_command", "BORG_RSH"), ("remote_path", "BORG_REMOTE_PATH")] {
            access.env.extend(self.option(option).map(|(_, it)| (name.to_owned(), Source::Plain(it.to_owned()))));
        }

        let mut databases: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for (key, value) in self.document.values().filter(|(key, _)| key.contains("_databases.")) {
            let (entry, field) = key.rsplit_once('.').unwrap_or_default();
            databases.entry(entry).or_default().insert(field, value);
        }
        for fields in databases.values().filter(|fields| fields.contains_key("name")) {
            let get = |name: &str| fields.get(name).copied().unwrap_or_default();
            // A dump command may set a password.
            let words = SERVER.iter().flat_map(|name| get(name).split_whitespace()).filter(|it| !it.contains('='));
            let server = Value::Array(words.map(literal).collect());
            let database = table([("name", literal(get("name"))), ("path", literal(get("path"))), ("server", server)]);
            access.databases.push(database.into());
        }
    }
}

/// Returns the source of a value that is nothing but `${NAME}`.
fn variable(value: &str) -> Option<Source> {
    let name = value.strip_circumfix("${", '}')?;
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_').then(|| Source::Variable(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(text: &str, wanted: Option<&str>) -> Result<Access, String> {
        let access = Configuration::parse("c", "/c", text).and_then(|it| it.access(wanted, None));
        access.map(|(access, _)| access).map_err(|error| error.message)
    }

    fn key(key: &str) -> Source {
        Source::Key { file: "/c".to_owned(), key: key.to_owned() }
    }

    #[test]
    fn backrests_secrets_stay_in_its_file() {
        let text = r#"{"repos": [{"id": "usb", "uri": "/mnt/usb", "password": "hush"},
            {"id": "far", "uri": "rest:https://a:hush@far/r", "env": ["RESTIC_PASSWORD=hush", "KEY=${OWN}"]}]}"#;
        assert_eq!(access(text, None), Err("c has these repositories: usb, far".to_owned()));
        assert_eq!(access(text, Some("usb")).map(|it| it.password), Ok(Some(key("repos.0.password"))));
        let far = access(text, Some("far")).expect("it is there");
        assert_eq!((far.repository, far.password), (key("repos.1.uri"), Some(key("repos.1.env.RESTIC_PASSWORD"))));
        assert_eq!(Vec::from_iter(far.env), [("KEY".to_owned(), Source::Variable("OWN".to_owned()))]);
    }

    #[test]
    fn borgmatic_is_read_with_and_without_sections() {
        let old = "location: {repositories: [/b]}\nstorage: {encryption_passphrase: hush}\n\
                   hooks: {sqlite_databases: [{name: n, path: /n.db}]}";
        let old = access(old, None).expect("it has a repository");
        assert_eq!((old.password, old.databases.len()), (Some(key("storage.encryption_passphrase")), 1));
        let new = |passphrase: &str| format!("repositories: [{{path: /b}}]\nencryption_passphrase: '{passphrase}'");
        for (passphrase, source) in [
            ("${PASS}", Some(Source::Variable("PASS".to_owned()))),
            ("{credential file /p}", Some(Source::File("/p".to_owned()))),
            ("${PASS:-hush}", None),
            ("{own}'\nconstants:\n  own: 'hush", Some(key("constants.own"))),
            ("{credential systemd borgmatic.pw}", None),
        ] {
            assert_eq!(access(&new(passphrase), None).map(|it| it.password), Ok(source));
        }
        assert!(access("repositories: [{path: '/b/{hostname}'}]", None).is_err_and(|why| why.contains("depends on")));
    }
}
