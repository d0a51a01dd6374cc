//! Resolves the configuration of a host: by parsing the files, or with `ssh -G` if that isn't enough.
//!
//! Asking ssh costs a process for each host. So it is only asked about `Match exec`, canonical names, features of newer
//! versions, and invalid files, for which it gives its own error messages.

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::config::error::ConfigError;
use crate::config::files::system_user;
use crate::config::settings::{HostConfig, Settings};
use crate::config::tokens::{Tokens, expand};
use crate::config::{HostQuery, LocalUser, SshConfig, mirror};

/// The time limit for ssh. `Match exec` commands and the name lookups of `CanonicalizeHostname` can be slow.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Resolves the configuration of hosts, and caches it for each host of a run.
pub struct ConfigResolver {
    /// The ssh program to ask, if any.
    program: Option<PathBuf>,
    /// True if the program is OpenSSH. Other clients may read `-G` differently, and connect.
    is_openssh: OnceCell<bool>,
    known: Mutex<HashMap<HostQuery, Arc<OnceCell<Arc<HostConfig>>>>>,
}

impl fmt::Debug for ConfigResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answers").field("program", &self.program).finish_non_exhaustive()
    }
}

impl ConfigResolver {
    /// Creates a resolver that may ask `program`, such as "ssh". With `None`, it only parses the files.
    pub fn of(program: Option<&str>) -> Self {
        Self { program: program.map(PathBuf::from), is_openssh: OnceCell::new(), known: Mutex::default() }
    }

    /// Returns the configuration of a host.
    ///
    /// # Errors
    ///
    /// Fails if ssh refuses the files, if they use an unsupported setting, or if a file can't be read.
    pub(crate) async fn get(
        &self,
        query: &HostQuery,
        files: &[PathBuf],
        local: &LocalUser,
    ) -> Result<Arc<HostConfig>, ConfigError> {
        let cell = {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(known.entry(query.clone()).or_default())
        };
        cell.get_or_try_init(|| async { self.resolve(query, files, local).await.map(Arc::new) }).await.cloned()
    }

    /// Drops a cached configuration after a failed connection. The files, or the results of their conditions, may
    /// differ next time.
    pub(crate) fn forget(&self, query: &HostQuery) {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).remove(query);
    }

    async fn resolve(
        &self,
        query: &HostQuery,
        files: &[PathBuf],
        local: &LocalUser,
    ) -> Result<HostConfig, ConfigError> {
        let config = SshConfig::read(files, local)?;
        if let Some(found) = config.lookup_without_ssh(query, local) {
            return Ok(found);
        }
        if let Some(program) = &self.program
            && *self.is_openssh.get_or_init(|| is_openssh(program)).await
            && let Some(found) = ask(program, &config, query, files, local).await?
        {
            return HostConfig::new(&found, &config, query, local);
        }
        let (query, local) = (query.clone(), local.clone());
        // `Match exec` runs commands and blocks until they end.
        let reading = tokio::task::spawn_blocking(move || config.lookup(&query, &local, &mut crate::config::run));
        reading.await.unwrap_or_else(|error| Err(ConfigError::Interrupted(error)))
    }
}

async fn is_openssh(program: &Path) -> bool {
    let asked = Command::new(program).arg("-V").stdin(Stdio::null()).kill_on_drop(true).output();
    let answer = timeout(ANSWER_TIMEOUT, asked).await;
    matches!(answer, Ok(Ok(said)) if String::from_utf8_lossy(&said.stderr).contains("OpenSSH"))
}

/// Runs `ssh -G`, and returns its settings. `None` if ssh can't be made to read the right files.
async fn ask(
    program: &Path,
    config: &SshConfig,
    query: &HostQuery,
    files: &[PathBuf],
    local: &LocalUser,
) -> Result<Option<Settings>, ConfigError> {
    let mut command = Command::new(program);
    command.args(["-T", "-G"]);
    let home = system_user().map_or_else(|| local.home.clone(), |(_, home)| home);
    let usual = [home.join(".ssh/config"), PathBuf::from("/etc/ssh/ssh_config")];

    let mirrored = if home == local.home && files == usual {
        None
    } else {
        // ssh takes the home directory from the user database and ignores `$HOME`, so it gets rewritten copies of the
        // files.
        let Some(mirrored) = mirror::write(config, &local.home) else { return Ok(None) };
        command.arg("-F").arg(mirrored.top());
        Some(mirrored)
    };

    if let Some(user) = &query.user {
        command.args(["-l", user]);
    }
    if let Some(port) = query.port {
        command.args(["-p", &port.to_string()]);
    }

    command.arg("--").arg(&query.typed).stdin(Stdio::null()).kill_on_drop(true);
    let said = match timeout(ANSWER_TIMEOUT, command.output()).await {
        Ok(Ok(said)) => said,
        Ok(Err(error)) => return Err(ConfigError::Ssh(format!("{} cannot be started: {error}", program.display()))),
        Err(_) => {
            let place = config.first_condition().unwrap_or_else(|| "ssh_config".to_owned());
            return Err(ConfigError::Ssh(format!(
                "{place}: `ssh -G {}` did not end within {} s",
                query.typed,
                ANSWER_TIMEOUT.as_secs()
            )));
        }
    };

    if !said.status.success() {
        let words = refusal(&said);
        let words = mirrored.as_ref().map_or_else(|| words.clone(), |mirrored| mirrored.with_original_paths(&words));
        return Err(ConfigError::Ssh(format!("ssh refuses its configuration: {words}")));
    }
    Ok(Some(read(&String::from_utf8_lossy(&said.stdout), config, query, local, &home)))
}

/// Extracts the informative lines from ssh's error output.
fn refusal(said: &Output) -> String {
    let text = String::from_utf8_lossy(&said.stderr);
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.contains(": terminating, ") && !line.starts_with("Pseudo-terminal"))
        .collect();
    if lines.is_empty() { format!("{} without a word", said.status) } else { lines.join("; ") }
}

/// Parses the output of `ssh -G`. It prints lists of paths without quotes, so these are split by comparing them with
/// the files.
fn read(text: &str, config: &SshConfig, query: &HostQuery, local: &LocalUser, home: &Path) -> Settings {
    let mut found = Settings::default();
    for line in text.lines() {
        let (keyword, value) = line.split_once(' ').unwrap_or((line, ""));
        let value = value.to_owned();
        match keyword {
            "identityfile" | "certificatefile" | "setenv" => found.gather(keyword, &[value]),
            _ => found.first(keyword, &[value]),
        }
    }

    let usual = found.all("identityfile");
    if ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"].iter().all(|key| usual.iter().any(|file| file == key))
    {
        found.remove("identityfile");
    }

    for keyword in ["userknownhostsfile", "globalknownhostsfile"] {
        let Some(joined) = found.one(keyword).map(str::to_owned) else { continue };
        let usual = format!("{0}/.ssh/known_hosts {0}/.ssh/known_hosts2", home.display());
        if joined == usual || joined == "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2" {
            found.remove(keyword);
            continue;
        }
        let host = found.one("hostname").unwrap_or(&query.typed);
        let port = found.one("port").and_then(super::keywords::port).unwrap_or(22);
        let user = found.one("user").unwrap_or(&local.user);
        let tokens = Tokens { local, host, typed: &query.typed, user, port, alias: found.one("hostkeyalias") };
        let as_written = config.values(keyword).find_map(|(_, names)| {
            let names: Vec<String> = names.iter().filter_map(|name| expand(name, &tokens).ok()).collect();
            (names.join(" ") == joined).then_some(names)
        });
        let names = as_written.unwrap_or_else(|| joined.split(' ').map(str::to_owned).collect());
        // ssh has already expanded the tokens, so any remaining `%` is literal.
        found.replace(keyword, names.iter().map(|name| name.replace('%', "%%")).collect());
    }
    found
}
