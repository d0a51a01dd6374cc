//! The programs that an action needs on its hosts.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Action;
use crate::condition::{Condition, input};
use crate::template::{Piece, pieces};

/// The `$0` of the script with which runbook looks for programs.
pub const LOOKUP: &str = "runbook-programs";

/// The start of the warning about a program that a plan can't vouch for.
pub const DOUBT: &str = "a program may be missing: ";

/// A program that an action needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Its name in `$PATH`, or an absolute path.
    pub program: String,
    /// Other programs that do as well.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub or: Vec<String>,
    /// The packages that have it, Debian's first. By default, they have the names of the programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<String>,
    /// The oldest version that works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<OldestVersion>,
    /// The role of the hosts that need it. By default, all do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The [`Condition`]s that must all hold for it to be needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<String>,
}

/// The oldest version of a program that works.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldestVersion {
    /// Numbers with dots, such as "0.14".
    pub oldest: String,
    /// The command that prints the version. The action must ask for it with `ssh.observe`.
    pub argv: Vec<String>,
    /// Advice on how to get a newer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// Returns the first numbers with dots in a text.
pub fn version_in(text: &str) -> Option<&str> {
    let words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    words.map(|word| word.trim_matches('.')).find(|word| word.contains('.'))
}

impl OldestVersion {
    /// True if a version is this one, or a later one.
    pub fn accepts(&self, version: &str) -> bool {
        let numbers = |text: &str| {
            let mut parts = text.split('.').map(|part| part.parse::<u64>().unwrap_or_default());
            [(); 4].map(|()| parts.next().unwrap_or_default())
        };
        numbers(version) >= numbers(&self.oldest)
    }
}

impl Program {
    /// Returns its name and those of its alternatives.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.program).chain(&self.or).map(String::as_str)
    }

    /// Returns the package to recommend.
    pub fn package(&self) -> &str {
        self.packages.first().unwrap_or(&self.program)
    }

    /// True if a package, given as `NAME` or `NAME=VERSION`, has it.
    pub fn is_in(&self, package: &str) -> bool {
        let name = package.split(['=', ':']).next().unwrap_or(package);
        self.names().chain(self.packages.iter().map(String::as_str)).any(|it| it == name)
    }

    /// True if the hosts of a role need it in a step with these inputs.
    pub fn is_needed(&self, role: &str, inputs: &Value) -> bool {
        self.role.as_ref().is_none_or(|it| it == role) && all_hold(&self.when, inputs)
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.names()).join(" or "))
    }
}

/// Packages that an action installs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Installs {
    /// Each is `NAME`, `NAME=VERSION` or `${input.NAME...}`.
    pub packages: Vec<String>,
    /// The [`Condition`]s that must all hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<String>,
}

fn all_hold(conditions: &[String], inputs: &Value) -> bool {
    conditions.iter().all(|text| Condition::parse(text).holds(inputs) == Some(true))
}

impl Action {
    /// Returns the packages that a step with these inputs installs.
    pub fn installed_packages<'a>(&'a self, inputs: &'a Value) -> Vec<&'a str> {
        let names = |text: &'a String| match pieces(text)[..] {
            [Piece::Elements(name)] => {
                input(inputs, name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
            }
            _ => vec![text.as_str()],
        };
        let applying = self.installs.iter().filter(|it| all_hold(&it.when, inputs));
        applying.flat_map(|it| &it.packages).flat_map(names).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let oldest = OldestVersion { oldest: "0.14.0".to_owned(), argv: Vec::new(), advice: None };
        let texts = ["restic 0.9.6 compiled with go1.18", "sqlite3 v0.14.", "1.0-rc1", "version 7"];
        let judged = texts.map(|text| version_in(text).map(|it| oldest.accepts(it)));
        assert_eq!(judged, [Some(false), Some(true), Some(true), None]);
    }
}
