//! Finds out which recovery and version a runbook was copied from, and what has been corrected since.
//!
//! `runbook new` writes that into a comment, which older programs ignore. Other copies are recognised by their lines.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use runbook_language::diagnostic::{Diagnostic, Source};
use toml::{Table, Value};

use super::history::Version;
use super::outline::is_comment;
use super::{RECOVERIES, Recovery};
use crate::files;

/// The beginning of the comment that records the origin.
const RECORD: &str = "# runbook: copy of ";

/// The comment with which users say that a runbook isn't to be compared with any recovery.
const NO_COPY: &str = "# runbook: not a copy";

// The percentage of a recovery's lines that a copy must still have. A user who took a recovery as the start of
// something else may have left its record or its name.
const SHARE_WITH_RECORD: usize = 25;
const SHARE_WITH_NAME: usize = 50;
const SHARE_ALONE: usize = 75;

/// Lines that are shorter than this are in too many runbooks to tell anything.
const TELLING_LENGTH: usize = 20;

/// The recovery that a runbook was copied from.
pub(super) struct Origin {
    pub(super) recovery: &'static Recovery,
    /// All of its versions that this program knows.
    pub(super) versions: Vec<Version>,
    /// The version of the runbook. A newer program may have written one that isn't known.
    pub(super) number: usize,
    /// The version of the copy's oldest file. `runbook new` keeps the included files of an earlier copy.
    pub(super) oldest: usize,
}

impl Origin {
    /// Finds the origin of the runbook with this path and text. With `given`, only that recovery is considered, however
    /// little is left of it.
    pub(super) fn of(file: &Path, text: &str, given: Option<&'static Recovery>) -> Option<Self> {
        if given.is_none() && (text.lines().any(|line| line.trim_end() == NO_COPY) || pack_record(text).is_some()) {
            return None;
        }
        let record = text.lines().find_map(parse_record);
        let recovery = given.or_else(|| recognise(text, record.map(|(name, _)| name)))?;

        let versions = recovery.versions();
        let beside = |path: &str| files::read_text(&file.with_file_name(path)).unwrap_or_default();
        let number = match record.filter(|(name, _)| *name == recovery.name) {
            Some((_, number)) => number,
            // Of equally close versions, the oldest is taken, so that no correction is assumed.
            None => {
                let distance = |version: &&Version| {
                    let of_extras = version.extra_files.iter().map(|(path, text)| distance(text, &beside(path)));
                    (distance(&version.text, text), of_extras.sum::<usize>())
                };
                versions.iter().min_by_key(distance)?.number
            }
        };

        let own = versions.iter().find(|version| version.number == number);
        let outdated = own.into_iter().flat_map(|own| &own.extra_files).filter_map(|(path, shipped)| {
            let text = Some(beside(path)).filter(|text| text != shipped)?;
            versions.iter().rfind(|version| version.extra_files.get(path) == Some(&text)).map(|version| version.number)
        });
        let oldest = outdated.fold(number, usize::min);
        Some(Self { recovery, versions, number, oldest })
    }

    /// Returns the faults that the copy still has.
    pub(super) fn faults(&self) -> Vec<String> {
        let later = self.versions.iter().filter(|version| version.number > self.oldest);
        later.filter_map(|version| version.corrects.clone()).collect()
    }
}

/// Returns the recovery that a text has most of, if that is enough to call it a copy.
fn recognise(text: &str, recorded: Option<&str>) -> Option<&'static Recovery> {
    let name_of = |text: &str| text.parse::<Table>().ok()?.get("name").and_then(Value::as_str).map(str::to_owned);
    let (lines, name) = (telling_lines(text), name_of(text));
    let score = |recovery: &'static Recovery, version: &Version| {
        let shipped = telling_lines(&version.text);
        let share = shipped.intersection(&lines).count() * 100 / shipped.len().max(1);
        let is_recorded = recorded == Some(recovery.name);
        let is_copy = share >= SHARE_ALONE
            || share >= SHARE_WITH_RECORD && is_recorded
            || share >= SHARE_WITH_NAME && name_of(&version.text) == name;
        is_copy.then_some(((is_recorded, share), recovery))
    };
    let scores =
        RECOVERIES.iter().flat_map(|it| it.versions().into_iter().filter_map(move |version| score(it, &version)));
    scores.max_by_key(|(score, _)| *score).map(|(_, recovery)| recovery)
}

/// Returns the lines that tell a runbook from others, without those that answers replace.
fn telling_lines(text: &str) -> BTreeSet<&str> {
    let lines = text.lines().map(str::trim).filter(|line| line.len() >= TELLING_LENGTH && !is_comment(line));
    lines.filter(|line| !line.starts_with("default = ")).collect()
}

/// Counts the different lines that only one of two texts has.
fn distance(a: &str, b: &str) -> usize {
    let [a, b] = [a, b].map(|text| text.lines().map(str::trim).collect::<BTreeSet<_>>());
    a.symmetric_difference(&b).count()
}

fn parse_record(line: &str) -> Option<(&str, usize)> {
    let (name, rest) = line.strip_prefix(RECORD)?.split_once(", version ")?;
    Some((name, rest.split_whitespace().next()?.parse().ok().filter(|number| *number > 0)?))
}

/// Returns the name and version of the pack that a runbook was copied from, if its record names one.
pub fn copied_from_pack(text: &str) -> Option<(String, semver::Version)> {
    pack_record(text).map(|(pack, _, version)| (pack.to_owned(), version))
}

/// Returns the pack, the recovery and the version in the record of a copy from a pack.
pub(super) fn pack_record(text: &str) -> Option<(&str, &str, semver::Version)> {
    text.lines().find_map(|line| {
        let (name, rest) = line.strip_prefix(RECORD)?.split_once(", version ")?;
        let (pack, recovery) = name.rsplit_once('/')?;
        Some((pack, recovery, rest.split_whitespace().next()?.parse().ok()?))
    })
}

/// Removes the record of its origin from a text.
pub(super) fn without_record(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.starts_with(RECORD) && line.trim_end() != NO_COPY).collect()
}

/// Adds the record of its origin to a text. Directives for editors, such as `#:schema`, stay first.
pub(super) fn with_record(text: &str, recovery: &str, version: impl std::fmt::Display) -> String {
    let directives = text.split_inclusive('\n').take_while(|line| line.starts_with("#:") || line.starts_with("#!"));
    let (first, rest) = text.split_at(directives.map(str::len).sum());
    format!("{first}{RECORD}{recovery}, version {version} (`runbook update` reads this line)\n{rest}")
}

/// The corrections that a copy of a recovery lacks.
pub struct Corrections {
    /// The name of the recovery.
    pub recovery: &'static str,
    /// The faults of the copy, one for each correction that it lacks.
    pub faults: Vec<String>,
    source: Arc<Source>,
}

impl Corrections {
    /// Returns the corrections that a file lacks. `None` if there are none, or the file is no copy or can't be read.
    pub fn missing_in(file: &Path) -> Option<Self> {
        // A pipe has been read already, and opening it again could block.
        let text = file.is_file().then(|| files::read_text(file).ok())??;
        let origin = Origin::of(file, &text, None)?;
        let faults = Some(origin.faults()).filter(|faults| !faults.is_empty())?;
        let source = Arc::new(Source::new(file.to_string_lossy(), text));
        Some(Self { recovery: origin.recovery.name, faults, source })
    }

    /// Says what is wrong with the copy.
    pub fn message(&self) -> String {
        format!("{} has been corrected since this copy was made. {}", self.recovery, self.faults.join(" "))
    }

    /// Names the command that corrects the copy.
    pub fn advice(&self) -> String {
        format!("`runbook update {}` corrects it, and keeps your answers and edits", self.source.name)
    }

    /// Returns a warning that points at the runbook's name.
    pub fn warning(&self) -> Diagnostic {
        let start = self.source.text.find("\nname").map_or(0, |end| end + 1);
        let end = start + self.source.text[start..].lines().next().map_or(0, str::len);
        Diagnostic::warning("corrected-recovery", self.message()).at(&self.source, start..end).help(self.advice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Option<&'static str> {
        recognise(text, text.lines().find_map(parse_record).map(|(name, _)| name)).map(|recovery| recovery.name)
    }

    #[test]
    fn every_version_is_recognised_under_another_name_and_without_comments() {
        for recovery in RECOVERIES.iter() {
            for version in recovery.versions() {
                let lines = version.text.split_inclusive('\n').filter(|line| !line.starts_with('#'));
                let renamed = lines.collect::<String>().replacen("\nname = \"", "\nname = \"my-", 1);
                assert_eq!(found(&renamed), Some(recovery.name), "version {}", version.number);
            }
        }
    }

    #[test]
    fn a_name_or_a_record_alone_makes_no_copy() {
        let own = "schema = 1\nname = \"talos-recover\"\n[[step]]\nid = \"a\"\nuses = \"core/script\"\non = \"here\"\n";
        assert_eq!(found(own), None);
        assert_eq!(found(&format!("{RECORD}talos-recover, version 1\n{own}")), None);
    }
}
