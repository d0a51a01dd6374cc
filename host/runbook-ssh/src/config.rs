//! Reads `ssh_config`, to connect to a host as the user's own ssh would.
//!
//! The files are parsed by OpenSSH's rules: the first value found wins, and lines that ssh refuses are refused with its
//! messages. If OpenSSH is installed, [`ConfigResolver`] asks it about anything that parsing can't decide. A test
//! compares both on generated files.
//!
//! The parser is written by hand because the result decides which host gets the changes, so it must match OpenSSH
//! exactly, including `Match`, `Include`, tokens and errors. It must also recognise what it can't decide, and name the
//! line. The ssh_config crates implement subsets. Always running `ssh -G` would cost a process for each host, and would
//! need ssh to be installed.

mod error;
mod files;
mod jump;
mod keywords;
mod lookup;
mod mirror;
mod resolver;
mod settings;
mod tokens;
mod words;

use std::path::{Path, PathBuf};

use crate::config::error::CriteriaError;
use crate::config::keywords::ValueKind;

pub use error::{ConfigError, FileError, TokenError};
pub(crate) use files::system_user;
pub use jump::JumpSpec;
pub use lookup::{RunCondition, run};
pub use resolver::ConfigResolver;
pub(crate) use settings::AddressFamily;
pub use settings::{HostConfig, Proxy, Settings};
pub use tokens::{Tokens, expand};

/// The deepest nesting of `Include`, as in OpenSSH.
const INCLUDE_DEPTH: usize = 16;

/// The most files that may be included in total. A file that includes itself twice would otherwise be read 65,536 times
/// within the depth limit.
const MAX_INCLUDED: usize = 1000;

/// Loads the files of an `Include`. It gets the pattern and the folder that it is relative to, and returns the path and
/// text of each match.
pub type LoadInclude<'a, E> = dyn FnMut(&str, &Path) -> Result<Vec<(PathBuf, String)>, E> + 'a;

/// The user who runs the program.
#[derive(Debug, Clone)]
pub struct LocalUser {
    /// The user's home directory.
    pub home: PathBuf,
    /// The user's login name.
    pub user: String,
}

/// A host to look up, as it would be given on ssh's command line.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostQuery {
    /// The name or address in `ssh NAME`.
    pub typed: String,
    /// The login name, as given with `-l`.
    pub user: Option<String>,
    /// The port, as given with `-p`.
    pub port: Option<u16>,
}

impl HostQuery {
    /// Creates the query for a plain `ssh NAME`.
    pub fn typed(name: &str) -> Self {
        Self { typed: name.to_owned(), user: None, port: None }
    }
}

/// A set of parsed `ssh_config` files.
#[derive(Debug, Clone, Default)]
pub struct SshConfig {
    files: Vec<ConfigFile>,
    /// The indices of the top-level files, which no `Include` brought in.
    roots: Vec<usize>,
    /// The errors that concern whole files, in ssh's wording.
    problems: Vec<String>,
    /// True if an `Include` has tokens or variables, which newer versions of ssh expand.
    has_tokens: bool,
}

#[derive(Debug, Clone)]
struct ConfigFile {
    path: PathBuf,
    text: String,
    lines: Vec<ConfigLine>,
}

#[derive(Debug, Clone)]
struct ConfigLine {
    /// The line number, from 1.
    number: usize,
    directive: Directive,
}

#[derive(Debug, Clone)]
enum Directive {
    Host(Vec<String>),
    Match(Vec<Criterion>),
    /// The indices of the included files.
    Include(Vec<usize>),
    Set(String, Vec<String>),
    /// An unknown keyword, which is refused unless `IgnoreUnknown` names it.
    Unknown(String),
    /// An invalid line, with ssh's error message for it.
    Bad(String),
}

/// One condition of a `Match` line.
#[derive(Debug, Clone)]
struct Criterion {
    negated: bool,
    test: MatchTest,
}

#[derive(Debug, Clone)]
enum MatchTest {
    All,
    /// `final` or `canonical`. Both are true in the second pass over the files, but only `final` requests that pass.
    Final {
        requests_pass: bool,
    },
    Host(Vec<String>),
    OriginalHost(Vec<String>),
    User(Vec<String>),
    LocalUser(Vec<String>),
    Tagged(Vec<String>),
    Exec(String),
}

impl SshConfig {
    /// Reads the files in this order. A missing file counts as empty.
    ///
    /// # Errors
    ///
    /// Fails if a file exists but can't be read.
    pub fn read(paths: &[PathBuf], local: &LocalUser) -> Result<Self, FileError> {
        let mut config = Self::default();
        for path in paths {
            match runbook_files::read(path) {
                Ok(text) => {
                    let own = path.starts_with(&local.home);
                    if own && let Some(problem) = files::permission_problem(path) {
                        config.problems.push(problem);
                    }
                    let base = if own { local.home.join(".ssh") } else { files::parent(path) };
                    let mut load = |pattern: &str, base: &Path| files::included(pattern, base, &local.home);
                    config.add(path, &String::from_utf8_lossy(&text), &base, &mut load)?;
                }
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(FileError { path: path.clone(), error }),
            }
        }
        Ok(config)
    }

    /// Adds the text of a file. Its relative `Include` patterns are resolved against `base`.
    ///
    /// # Errors
    ///
    /// Returns the errors of `load`.
    pub fn add<E>(&mut self, path: &Path, text: &str, base: &Path, load: &mut LoadInclude<'_, E>) -> Result<(), E> {
        let root = self.add_nested(path, text, base, load, 0)?;
        self.roots.push(root);
        Ok(())
    }

    fn add_nested<E>(
        &mut self,
        path: &Path,
        text: &str,
        base: &Path,
        load: &mut LoadInclude<'_, E>,
        depth: usize,
    ) -> Result<usize, E> {
        let index = self.files.len();
        self.files.push(ConfigFile { path: path.to_owned(), text: text.to_owned(), lines: Vec::new() });
        for (number, line) in (1..).zip(text.split('\n')) {
            let Some((keyword, rest)) = words::keyword(line) else { continue };
            let place = format!("{} line {number}", path.display());
            let kind = ValueKind::of(&keyword);
            let parts = match kind {
                Some(ValueKind::Rest) if !rest.is_empty() => Ok(vec![rest.to_owned()]),
                _ => words::words(rest),
            };
            let directive = match (keyword.as_str(), kind, parts) {
                ("host" | "match" | "include", _, Ok(parts)) if parts.is_empty() => {
                    Directive::Bad(format!("{place}: no argument after keyword \"{keyword}\""))
                }
                ("host", _, Ok(parts)) => Directive::Host(parts),
                ("match", _, Ok(parts)) => {
                    criteria(&parts).map_or_else(|why| Directive::Bad(format!("{place}: {why}")), Directive::Match)
                }
                ("include", _, Ok(_)) if depth == INCLUDE_DEPTH => {
                    Directive::Bad(format!("{place}: Too many recursive configuration includes"))
                }
                ("include", _, Ok(parts)) => {
                    let mut included = Vec::new();
                    self.has_tokens |= parts.iter().any(|pattern| pattern.contains(['%', '$']));
                    for pattern in &parts {
                        for (path, text) in load(pattern, base)? {
                            if self.files.len() > MAX_INCLUDED {
                                self.problems.push(format!("{place}: Include after {MAX_INCLUDED} files"));
                                return Ok(index);
                            }
                            included.push(self.add_nested(&path, &text, base, load, depth + 1)?);
                        }
                    }
                    Directive::Include(included)
                }
                (_, None, _) => Directive::Unknown(keyword),
                (_, Some(_), Err(problem)) => Directive::Bad(format!("{place}: {problem}")),
                (_, Some(kind), Ok(parts)) => match kind.refusal(&keyword, &parts) {
                    Some(refusal) => Directive::Bad(format!("{place}: {refusal}")),
                    None => Directive::Set(keyword, parts),
                },
            };
            self.files[index].lines.push(ConfigLine { number, directive });
        }
        Ok(index)
    }

    /// Returns the names of the `Host` sections, in order. Git servers are left out, because they offer no shell.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<&String> = Vec::new();
        for line in self.files.iter().flat_map(|file| &file.lines) {
            match &line.directive {
                Directive::Host(patterns) => {
                    names.extend(patterns.iter().filter(|name| !name.contains(['*', '?', '!'])))
                }
                Directive::Set(keyword, values) if keyword == "user" && values == &["git"] => {
                    names.pop();
                }
                _ => {}
            }
        }
        let mut seen = std::collections::HashSet::new();
        names.into_iter().filter(|name| seen.insert(*name)).cloned().collect()
    }

    /// Returns the errors that concern whole files.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Looks up a host if parsing alone is enough. `None` if ssh should be asked, provided that it is installed.
    fn lookup_without_ssh(&self, query: &HostQuery, local: &LocalUser) -> Option<HostConfig> {
        // Newer versions of ssh expand tokens and variables in these keywords, while older ones take them literally.
        let differs = ["user", "setenv"].iter().any(|keyword| {
            self.values(keyword).any(|(_, values)| values.iter().any(|value| value.contains(['%', '$'])))
        });
        let mut conditions = |_: &str| Err(ConfigError::Condition("ssh runs it".to_owned()));
        if self.has_tokens || differs { None } else { self.lookup(query, local, &mut conditions).ok() }
    }

    /// Returns every value of a keyword with its file and line, regardless of the host that it applies to.
    fn values<'a>(&'a self, keyword: &'a str) -> impl Iterator<Item = (String, &'a [String])> {
        let lines = self.files.iter().flat_map(|file| file.lines.iter().map(move |line| (file, line)));
        lines.filter_map(move |(file, line)| match &line.directive {
            Directive::Set(known, values) if known == keyword => {
                Some((format!("{}:{}", file.path.display(), line.number), values.as_slice()))
            }
            _ => None,
        })
    }

    /// Returns the prefix "FILE:LINE: " for the line that gives a keyword this value. Empty if no line sets the
    /// keyword.
    pub(crate) fn place(&self, keyword: &str, value: &str) -> String {
        let same = |values: &[String]| values.join(" ").eq_ignore_ascii_case(value);
        let found = self.values(keyword).find(|(_, values)| same(values)).or_else(|| self.values(keyword).next());
        found.map(|(place, _)| format!("{place}: ")).unwrap_or_default()
    }

    /// Returns the location of the first `Match exec` as "FILE:LINE".
    fn first_condition(&self) -> Option<String> {
        let lines = self.files.iter().flat_map(|file| file.lines.iter().map(move |line| (file, line)));
        lines.into_iter().find_map(|(file, line)| match &line.directive {
            Directive::Match(criteria) if criteria.iter().any(|c| matches!(c.test, MatchTest::Exec(_))) => {
                Some(format!("{}:{}", file.path.display(), line.number))
            }
            _ => None,
        })
    }
}

/// Splits a comma-separated list of patterns.
fn split_list(text: &str) -> Vec<String> {
    text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Parses the conditions of a `Match` line.
fn criteria(words: &[String]) -> Result<Vec<Criterion>, CriteriaError> {
    let mut found = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let (name, attached) = word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
        let (negated, name) = name.strip_prefix('!').map_or((false, name), |name| (true, name));
        let name = name.to_ascii_lowercase();
        let follows = words.len() > 0;
        let mut value = || {
            let value = attached.map(str::to_owned).or_else(|| words.next().cloned());
            value.ok_or_else(|| CriteriaError::MissingValue(name.clone()))
        };
        let test = match name.as_str() {
            "all" if follows || found.iter().any(|c: &Criterion| !matches!(c.test, MatchTest::Final { .. })) => {
                return Err(CriteriaError::AllWithOthers);
            }
            "all" => MatchTest::All,
            "final" | "canonical" => MatchTest::Final { requests_pass: name == "final" },
            "host" => MatchTest::Host(split_list(&value()?.to_ascii_lowercase())),
            "originalhost" => MatchTest::OriginalHost(split_list(&value()?.to_ascii_lowercase())),
            "user" => MatchTest::User(split_list(&value()?)),
            "localuser" => MatchTest::LocalUser(split_list(&value()?)),
            "tagged" => MatchTest::Tagged(split_list(&value()?)),
            "exec" => MatchTest::Exec(value()?),
            _ => return Err(CriteriaError::Unsupported(name.clone())),
        };
        found.push(Criterion { negated, test });
    }
    Ok(found)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
