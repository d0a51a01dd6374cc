//! Evaluates the parsed files for one host, line by line, as ssh does.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::config::error::ConfigError;
use crate::config::settings::{HostConfig, Settings};
use crate::config::tokens::Tokens;
use crate::config::{Criterion, Directive, HostQuery, LocalUser, MatchTest, SshConfig, split_list};
use crate::known_hosts::match_list;

/// The time limit for the command of a `Match exec`.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the command of a `Match exec`, and returns true if it succeeded.
pub type RunCondition<'a> = dyn FnMut(&str) -> Result<bool, ConfigError> + 'a;

/// Runs the command of a `Match exec` in the user's shell, as ssh does.
///
/// # Errors
///
/// Fails if the command can't be started, or doesn't end in time.
pub fn run(command: &str) -> Result<bool, ConfigError> {
    let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty()).unwrap_or_else(|| "/bin/sh".into());
    let failed = |error: std::io::Error| ConfigError::Condition(format!("Match exec \"{command}\": {error}"));
    let mut quiet = Command::new(shell);
    quiet.arg("-c").arg(command).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = quiet.spawn().map_err(failed)?;
    let deadline = Instant::now() + CONDITION_TIMEOUT;
    loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            return Ok(status.success());
        }
        if Instant::now() > deadline {
            let _ = child.kill();
            let _ = child.wait();
            return Err(ConfigError::Condition(format!(
                "Match exec \"{command}\" did not end within {} s",
                CONDITION_TIMEOUT.as_secs()
            )));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The state of one lookup. `Match final` causes two passes over the files: one for the typed name, and one for the
/// host name that it resolves to.
struct Evaluation<'a, 'r> {
    config: &'a SshConfig,
    query: &'a HostQuery,
    local: &'a LocalUser,
    run: &'a mut RunCondition<'r>,
    found: Settings,
    /// The name that `Host` patterns are matched against.
    host: String,
    last: bool,
    wants_last: bool,
    /// The error messages for the invalid lines so far.
    refused: Vec<String>,
}

impl SshConfig {
    /// Returns the configuration of a host. `run` evaluates `Match exec`.
    ///
    /// # Errors
    ///
    /// Fails if ssh would refuse the files, if they use an unsupported setting, or if `run` fails.
    pub fn lookup(
        &self,
        query: &HostQuery,
        local: &LocalUser,
        run: &mut RunCondition<'_>,
    ) -> Result<HostConfig, ConfigError> {
        if !self.problems.is_empty() {
            return Err(ConfigError::Invalid(self.problems.clone()));
        }
        let mut found = Settings::default();
        if let Some(user) = &query.user {
            found.first("user", std::slice::from_ref(user));
        }

        if let Some(port) = query.port {
            found.first("port", &[port.to_string()]);
        }
        let host = query.typed.clone();

        let mut evaluation = Evaluation {
            config: self,
            query,
            local,
            run,
            found,
            host,
            last: false,
            wants_last: false,
            refused: Vec::new(),
        };

        evaluation.all()?;
        if let Some(way) =
            evaluation.found.one("canonicalizehostname").filter(|w| !matches!(*w, "no" | "false" | "none"))
        {
            let place = self.place("canonicalizehostname", way);
            let reason = "CanonicalizeHostname can be followed only where OpenSSH's ssh is installed here".to_owned();
            return Err(ConfigError::Unsupported { place, reason });
        }

        let target = evaluation.target()?.to_ascii_lowercase();
        if evaluation.wants_last {
            evaluation.last = true;
            evaluation.found.replace("hostname", vec![target.replace('%', "%%")]);
            evaluation.host.clone_from(&target);
            evaluation.all()?;
        }

        let mut found = evaluation.found;
        found.replace("hostname", vec![target]);
        found.first("user", std::slice::from_ref(&local.user));
        HostConfig::new(&found, self, query, local)
    }
}

impl Evaluation<'_, '_> {
    fn all(&mut self) -> Result<(), ConfigError> {
        let config = self.config;
        config.roots.iter().try_for_each(|root| self.file(*root, true))
    }

    /// Returns the host name that the settings so far lead to.
    fn target(&self) -> Result<String, ConfigError> {
        let Some(name) = self.found.one("hostname") else { return Ok(self.host.clone()) };
        let mut out = String::new();
        let mut rest = name;
        while let Some((before, after)) = rest.split_once('%') {
            out.push_str(before);
            let (known, left) = match after.chars().next() {
                Some('%') => ("%", &after[1..]),
                Some('h') => (self.host.as_str(), &after[1..]),
                _ => {
                    let reason = format!("HostName {name}: only %h and %% stand for something");
                    return Err(ConfigError::Unsupported { place: self.config.place("hostname", name), reason });
                }
            };
            out.push_str(known);
            rest = left;
        }
        Ok(out + rest)
    }

    /// Evaluates one file. Its sections only apply if `outer` is true, which means that the including section applies.
    fn file(&mut self, index: usize, outer: bool) -> Result<(), ConfigError> {
        let file = &self.config.files[index];
        let before = self.refused.len();
        let mut applies = outer;
        for line in &file.lines {
            match &line.directive {
                Directive::Host(patterns) => applies = outer && match_list(patterns, &self.host),
                Directive::Match(criteria) => {
                    let verdict = self.applies(criteria, outer);
                    applies = verdict.map_err(|error| ConfigError::Match {
                        place: format!("{}:{}", file.path.display(), line.number),
                        error: Box::new(error),
                    })?;
                }
                Directive::Include(files) => files.iter().try_for_each(|file| self.file(*file, applies))?,
                Directive::Set(keyword, values) if applies => self.found.take(keyword, values),
                Directive::Set(..) => {}
                Directive::Unknown(keyword) => {
                    let ignored = self.found.one("ignoreunknown").map(|list| split_list(&list.to_ascii_lowercase()));
                    if !ignored.is_some_and(|patterns| match_list(&patterns, keyword)) {
                        let place = format!("{}: line {}", file.path.display(), line.number);
                        self.refused.push(format!("{place}: Bad configuration option: {keyword}"));
                    }
                }
                Directive::Bad(problem) => self.refused.push(problem.clone()),
            }
        }
        // Like ssh, read the whole file before giving up.
        if self.refused.len() > before { Err(ConfigError::Invalid(self.refused.clone())) } else { Ok(()) }
    }

    fn applies(&mut self, criteria: &[Criterion], outer: bool) -> Result<bool, ConfigError> {
        let mut applies = outer;
        for Criterion { negated, test } in criteria {
            let true_here = match test {
                MatchTest::All => true,
                MatchTest::Final { requests_pass } => {
                    self.wants_last |= requests_pass;
                    self.last
                }
                MatchTest::Host(patterns) => match_list(patterns, &self.target()?.to_ascii_lowercase()),
                MatchTest::OriginalHost(patterns) => match_list(patterns, &self.query.typed.to_ascii_lowercase()),
                MatchTest::User(patterns) => match_list(patterns, self.found.one("user").unwrap_or(&self.local.user)),
                MatchTest::LocalUser(patterns) => match_list(patterns, &self.local.user),
                MatchTest::Tagged(patterns) => match_list(patterns, self.found.one("tag").unwrap_or_default()),
                MatchTest::Exec(_) if !applies => continue,
                MatchTest::Exec(command) => {
                    let command = self.with_tokens(command)?;
                    (self.run)(&command)?
                }
            };
            applies &= true_here != *negated;
        }
        Ok(applies)
    }

    fn with_tokens(&self, command: &str) -> Result<String, ConfigError> {
        let host = self.target()?;
        let port = self.found.one("port").and_then(super::keywords::port).unwrap_or(22);
        let tokens = Tokens {
            local: self.local,
            host: &host,
            typed: &self.query.typed,
            user: self.found.one("user").unwrap_or(&self.local.user),
            port,
            alias: self.found.one("hostkeyalias"),
        };
        Ok(tokens.percent(command)?)
    }
}
