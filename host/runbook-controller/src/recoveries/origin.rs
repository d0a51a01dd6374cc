//! Finds out which recovery and version a runbook was copied from, and what has been corrected since.
//!
//! `runbook new` writes that into a comment. Other copies are recognised by their lines.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use runbook_language::diagnostic::{Diagnostic, Source};
use toml::{Table, Value};

use super::base::{self, RecoveryText};
use super::outline::is_comment;
use super::{RECOVERIES, Recovery};
use crate::files;

/// The version of this program, and so of the recoveries that it ships.
pub(super) const SHIPPED_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version of a copy whose text this program doesn't have.
const EARLY_VERSION: &str = "0.3.0 or earlier";

/// The beginning of the comment that records the origin.
const RECORD: &str = "# runbook: copy of ";

/// The comment with which users say that a runbook isn't to be compared with any recovery.
const NO_COPY: &str = "# runbook: not a copy";

// The percentage of a recovery's lines that a copy must still have. A user who took a recovery as the start of
// something else may have left its record or its name.
const SHARE_WITH_RECORD: usize = 25;
const SHARE_WITH_NAME: usize = 50;
const SHARE_ALONE: usize = 75;

/// The number of a recovery's inputs and steps by which a runbook of its name counts as a copy, whatever its lines are.
const SHARED_IDS: usize = 5;

/// Lines that are shorter than this are in too many runbooks to tell anything.
const TELLING_LENGTH: usize = 20;

/// The comment that records the origin of a copy of a shipped recovery.
struct OriginRecord<'a> {
    recovery: &'a str,
    /// The version of the program. 0.4.0 and earlier wrote the number of the recovery's version.
    version: &'a str,
    /// The id of the stored base. 0.4.0 and earlier stored none.
    base: Option<&'a str>,
}

impl<'a> OriginRecord<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (recovery, rest) = line.strip_prefix(RECORD)?.split_once(", version ")?;
        let version = rest.split([' ', ',']).next()?;
        let base = rest.split_once(", base ").and_then(|(_, rest)| rest.split_whitespace().next());
        Some(Self { recovery, version, base })
    }
}

/// The recovery that a runbook was copied from.
pub(super) struct Origin {
    pub(super) recovery: &'static Recovery,
    /// The version of runbook that the copy is from.
    pub(super) version: String,
    /// The text that the copy started from. `None` if the copy is from before 0.4.0, or its stored base is lost.
    pub(super) base: Option<RecoveryText>,
    /// The faults that the copy is known to have.
    pub(super) faults: Vec<String>,
}

impl Origin {
    /// Finds the origin of the runbook with this path and text. With `given`, only that recovery is considered, however
    /// little is left of it.
    pub(super) fn of(file: &Path, text: &str, given: Option<&'static Recovery>) -> Option<Self> {
        if given.is_none() && (text.lines().any(|line| line.trim_end() == NO_COPY) || pack_record(text).is_some()) {
            return None;
        }
        let recorded = text.lines().find_map(OriginRecord::parse).and_then(|record| Self::recorded(file, &record));
        let recorded = recorded.filter(|origin| match given {
            Some(given) => given.name == origin.recovery.name,
            None => origin.base.as_ref().is_none_or(|base| share(&base.text, text) >= SHARE_WITH_RECORD),
        });
        recorded.or_else(|| Some(Self::unrecorded(given.or_else(|| recognise(text))?, text)))
    }

    fn recorded(file: &Path, record: &OriginRecord<'_>) -> Option<Self> {
        let recovery = RECOVERIES.iter().find(|recovery| recovery.name == record.recovery)?;
        if let Some(id) = record.base {
            let shipped = Some(recovery.shipped()).filter(|shipped| shipped.id() == id);
            let base = shipped.or_else(|| base::stored_beside(file).remove(id));
            return Some(Self { recovery, version: record.version.to_owned(), base, faults: Vec::new() });
        }
        let number: usize = record.version.parse().ok()?;
        Some(if number < recovery.history()?.newest { Self::early(recovery, number) } else { Self::of_0_4(recovery) })
    }

    /// Finds the version of a copy without a record: one that was made by hand, or by 0.2.0 or earlier.
    fn unrecorded(recovery: &'static Recovery, text: &str) -> Self {
        let base = Some(recovery.shipped());
        let current = Self { recovery, version: SHIPPED_VERSION.to_owned(), base, faults: Vec::new() };
        // Of equally close versions, the older is taken, so that no correction is assumed.
        let candidates = [Self::of_0_4(recovery), current].into_iter().filter_map(|origin| {
            let base = origin.base.as_ref().filter(|base| is_edit_of(&base.text, text))?;
            Some((distance(&base.text, text), origin))
        });
        let closest = candidates.min_by_key(|(distance, _)| *distance);
        closest.map_or_else(|| Self::early(recovery, 1), |(_, origin)| origin)
    }

    fn of_0_4(recovery: &'static Recovery) -> Self {
        Self { recovery, version: "0.4.0".to_owned(), base: recovery.text_of_0_4(), faults: Vec::new() }
    }

    fn early(recovery: &'static Recovery, number: usize) -> Self {
        let faults = recovery.history().map(|history| history.faults_of(number)).unwrap_or_default();
        Self { recovery, version: EARLY_VERSION.to_owned(), base: None, faults }
    }

    /// True if a newer program than this one has made the copy.
    pub(super) fn is_newer(&self) -> bool {
        let parse = |version: &str| version.parse::<semver::Version>().ok();
        parse(&self.version) > parse(SHIPPED_VERSION)
    }

    /// True if the shipped recovery does something else than the one that was copied, or may do so.
    fn is_outdated(&self) -> bool {
        let compared = match &self.base {
            None if self.version == EARLY_VERSION => self.recovery.text_of_0_4(),
            base => base.clone(),
        };
        let is_same = compared.is_some_and(|compared| compared.means_the_same_as(&self.recovery.shipped()));
        !self.is_newer() && (!is_same || !self.faults.is_empty())
    }
}

/// Returns the recovery that a text has most of, if that is enough to call it a copy.
fn recognise(text: &str) -> Option<&'static Recovery> {
    let document: Table = text.parse().unwrap_or_default();
    let score = |recovery: &'static Recovery| {
        let texts = recovery.text_of_0_4().into_iter().chain([recovery.shipped()]);
        let share = texts.map(|version| share(&version.text, text)).max()?;
        let shipped = recovery.document();
        let has_name = document.get("name") == shipped.get("name");
        let shares_ids = || ids(&document).intersection(&ids(&shipped)).count() >= SHARED_IDS;
        let is_copy = share >= SHARE_ALONE || has_name && (share >= SHARE_WITH_NAME || shares_ids());
        is_copy.then_some((share, recovery))
    };
    RECOVERIES.iter().filter_map(score).max_by_key(|(share, _)| *share).map(|(_, recovery)| recovery)
}

/// True if a text has most lines of a recovery, and all of its sections. The copies of 0.2.0 each lack a section.
fn is_edit_of(recovery: &str, text: &str) -> bool {
    let sections: Table = recovery.parse().unwrap_or_default();
    let document: Table = text.parse().unwrap_or_default();
    share(recovery, text) >= SHARE_ALONE && sections.keys().all(|section| document.contains_key(section))
}

/// Returns the names of a runbook's inputs, and the ids of its steps.
fn ids(document: &Table) -> BTreeSet<String> {
    let inputs = document.get("inputs").and_then(Value::as_table).into_iter().flat_map(Table::keys);
    let steps = document.get("step").and_then(Value::as_array).into_iter().flatten();
    let steps = steps.filter_map(|step| step.get("id")?.as_str());
    inputs.map(|name| format!("input {name}")).chain(steps.map(|id| format!("step {id}"))).collect()
}

/// Returns the percentage of a recovery's lines that a text has.
fn share(recovery: &str, text: &str) -> usize {
    let wanted = telling_lines(recovery);
    wanted.intersection(&telling_lines(text)).count() * 100 / wanted.len().max(1)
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

/// Formats the version in the record of a copy that has this base.
pub(super) fn version_with_base(base: &RecoveryText) -> String {
    format!("{SHIPPED_VERSION}, base {}", base.id())
}

/// The corrections that a copy of a recovery lacks.
pub struct Corrections {
    /// The name of the recovery.
    pub recovery: &'static str,
    /// The faults that the copy is known to have.
    pub faults: Vec<String>,
    source: Arc<Source>,
}

impl Corrections {
    /// Returns the corrections that a file lacks. `None` if there are none, or the file is no copy or can't be read.
    pub fn missing_in(file: &Path) -> Option<Self> {
        // A pipe has been read already, and opening it again could block.
        let text = file.is_file().then(|| files::read_text(file).ok())??;
        let origin = Origin::of(file, &text, None).filter(Origin::is_outdated)?;
        let source = Arc::new(Source::new(file.to_string_lossy(), text));
        Some(Self { recovery: origin.recovery.name, faults: origin.faults, source })
    }

    /// Says what is wrong with the copy.
    pub fn message(&self) -> String {
        if self.faults.is_empty() {
            return format!("{} has changed since this copy was made.", self.recovery);
        }
        format!("{} has been corrected since this copy was made. {}", self.recovery, self.faults.join(" "))
    }

    /// Names the command that corrects the copy.
    pub fn advice(&self) -> String {
        format!("`runbook update {}` brings it up to date, and keeps your answers", self.source.name)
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
        Origin::of(Path::new("/nowhere/copy.toml"), text, None).map(|origin| origin.recovery.name)
    }

    #[test]
    fn every_recovery_is_recognised_under_another_name_and_without_comments() {
        for recovery in RECOVERIES.iter() {
            for version in recovery.text_of_0_4().into_iter().chain([recovery.shipped()]) {
                let lines = version.text.split_inclusive('\n').filter(|line| !line.starts_with('#'));
                let renamed = lines.collect::<String>().replacen("\nname = \"", "\nname = \"my-", 1);
                assert_eq!(found(&renamed), Some(recovery.name));
            }
        }
    }

    #[test]
    fn a_name_or_a_record_alone_makes_no_copy() {
        let own = "schema = 1\nname = \"talos-recover\"\n[[step]]\nid = \"a\"\nuses = \"core/script\"\non = \"here\"\n";
        let shipped = Recovery::find("talos-recover").expect("it is shipped").shipped();
        assert_eq!(found(own), None);
        assert_eq!(found(&with_record(own, "talos-recover", version_with_base(&shipped))), None);
    }
}
