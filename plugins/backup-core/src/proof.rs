//! Grades test restores, and issues their receipts.
//!
//! Markers are tiny snapshots that record the result in the repository, where every computer can see it. A tag on the
//! backup itself would change its id, to which receipts refer.

use runbook_sdk::prelude::*;

use crate::time;

/// The result of a test restore for one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// It came back, and works.
    Verified,
    /// Its files came back. That is all that is asked, for this reason.
    FilesOnly(String),
    /// It wasn't tested, for this reason, and nobody has waived that.
    Skipped(String),
}

/// The items of a test restore, by their names.
pub type Findings = Vec<(String, Finding)>;

/// The result of a whole test restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// All of the backup has passed.
    Whole,
    /// Nothing has failed, but something was left out.
    Part,
    /// Something didn't come back.
    Failed,
}

/// A test restore that has ended.
pub struct Test<'a> {
    /// The name of the backup.
    pub subject: &'a str,
    /// The time of its data.
    pub made: &'a str,
    /// False if the user has chosen a part of it.
    pub is_whole: bool,
    /// True if the test of a later night has failed. This one then says nothing about what a recovery would get.
    pub is_before_failure: bool,
    /// A look that succeeds as long as the backup is there.
    pub evidence: Cmd<'a>,
    /// A look that always succeeds.
    pub no_evidence: Cmd<'a>,
}

impl Test<'_> {
    /// Has the grade recorded, and issues the receipt. Fails if the test has failed, or has skipped an item.
    pub fn conclude(self, findings: Result<Findings>, record: impl FnOnce(Grade) -> Result<()>) -> Result<()> {
        let (grade, fault) = match findings {
            // A lost connection says nothing about the backup.
            Err(error) if error.kind() != Kind::Failed => return Err(error),
            Err(error) => (Grade::Failed, Some(error.message().to_owned())),
            Ok(findings) if findings.is_empty() => (Grade::Failed, Some("the backup has nothing in it".to_owned())),
            Ok(findings) => {
                let mut skipped = Vec::new();
                for (name, finding) in findings {
                    match finding {
                        Finding::Verified => {}
                        Finding::FilesOnly(why) => warn!("only the data of {name} are checked: {why}"),
                        Finding::Skipped(why) => skipped.push(format!("{name} was skipped: {why}")),
                    }
                }
                let counts = self.is_whole && !self.is_before_failure && skipped.is_empty();
                let grade = if counts { Grade::Whole } else { Grade::Part };
                (grade, (!skipped.is_empty()).then(|| skipped.join("\n")))
            }
        };
        record(grade)?;
        if let Some(fault) = fault {
            self.no_evidence.prove(run::TEST_FAULT, self.subject, &time::now().to_string(), &fault)?;
            fail!("{fault}");
        }
        if grade == Grade::Whole {
            return self.evidence.prove("backup", self.subject, self.made, run::TEST_RESTORE);
        }
        let why = if self.is_whole { "a later night has failed its test" } else { "a part of the backup was left out" };
        warn!("no receipt is issued, since {why}");
        Ok(())
    }
}

/// The tag of a marker. A marker has none of the tags of a backup.
pub const TAG: &str = "runbook-proof";

/// Returns the host name of the markers for the backups of `name`.
pub fn host(name: &str) -> String {
    format!("{name}.proof")
}

/// The result of a test restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proof {
    /// The id of the backup that was restored.
    pub of: String,
    /// True if something didn't come back.
    pub has_failed: bool,
    /// True if no part of the backup was left out.
    pub is_whole: bool,
    /// True if the data came from the second copy.
    pub is_of_copy: bool,
    /// The stacks that became healthy.
    pub stacks: Vec<String>,
    /// The stacks of which only the files and databases were checked.
    pub data_only: Vec<String>,
}

impl Proof {
    /// Returns the options of `restic backup` that make its marker.
    pub fn options(&self, name: &str) -> Vec<String> {
        // Older versions take each marker with `of=` for a success.
        let tags = [TAG.to_owned(), format!("{}={}", if self.has_failed { "failed" } else { "of" }, self.of)]
            .into_iter()
            .chain(self.is_whole.then(|| "whole".to_owned()))
            .chain(self.is_of_copy.then(|| "copy".to_owned()))
            .chain(self.stacks.iter().map(|stack| format!("stack={stack}")))
            .chain(self.data_only.iter().map(|stack| format!("data={stack}")));
        [format!("--host={}", host(name))].into_iter().chain(tags.map(|tag| format!("--tag={tag}"))).collect()
    }

    /// True if it has checked at least the data of a stack.
    pub fn covers(&self, stack: &str) -> bool {
        self.stacks.iter().chain(&self.data_only).any(|name| name == stack)
    }
}

/// A snapshot that records a [`Proof`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    /// The id of the marker itself.
    pub id: String,
    /// The time of the test restore, in seconds since 1970.
    pub seconds: i64,
    /// The result of the test restore.
    pub proof: Proof,
}

impl Marker {
    /// Reads a snapshot of the [`host`] of markers. Returns `None` if it's something else.
    pub fn read(id: &str, made: &str, tags: &[String]) -> Option<Self> {
        let has = |tag: &str| tags.iter().any(|it| it == tag);
        let values = |key: &str| Vec::from_iter(tags.iter().filter_map(|it| it.strip_prefix(key)).map(str::to_owned));
        let has_failed = !values("failed=").is_empty();
        let of = values(if has_failed { "failed=" } else { "of=" }).pop().filter(|of| has(TAG) && !of.is_empty())?;
        let proof = Proof {
            of,
            has_failed,
            is_whole: has("whole"),
            is_of_copy: has("copy"),
            stacks: values("stack="),
            data_only: values("data="),
        };
        Some(Self { id: id.to_owned(), seconds: time::parse(made)?, proof })
    }
}

/// Returns the last test restore that has failed, unless a whole one has passed since. `markers` has the oldest first.
pub fn open_failure(markers: &[Marker]) -> Option<&Marker> {
    markers.iter().rfind(|it| it.proof.has_failed || it.proof.is_whole).filter(|it| it.proof.has_failed)
}

/// True if the next test restore is that of the second copy. The two take turns, but one that has failed keeps its turn.
pub fn is_turn_of_copy(markers: &[Marker]) -> bool {
    let last = markers.iter().rfind(|it| it.proof.has_failed || it.proof.is_whole);
    last.is_some_and(|it| it.proof.is_of_copy == it.proof.has_failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_read_as_it_was_written() {
        let (stacks, data_only) = (vec!["whole".to_owned(), "b".to_owned()], vec!["vpn".to_owned()]);
        let proof =
            Proof { of: "ab12".to_owned(), has_failed: false, is_whole: false, is_of_copy: true, stacks, data_only };
        let options = proof.options("nas");
        assert_eq!(options[0], "--host=nas.proof");
        let tags: Vec<String> = options.iter().filter_map(|it| it.strip_prefix("--tag=")).map(str::to_owned).collect();
        assert!(!tags.contains(&"runbook".to_owned()));
        let read = |tags| Marker::read("cd34", "1970-01-01T00:01:00Z", tags);
        assert_eq!(read(&tags), Some(Marker { id: "cd34".to_owned(), seconds: 60, proof }));
        assert_eq!(read(&tags[1..]), None);
    }
}
