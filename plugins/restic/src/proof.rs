//! Markers: tiny snapshots that record a test restore in the repository, where every computer can see it.
//!
//! A tag on the backup itself would change its id, to which receipts and catalogs refer.

use crate::time;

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
    /// True if no part of the backup was left out.
    pub is_whole: bool,
    /// The stacks that became healthy.
    pub stacks: Vec<String>,
    /// The stacks of which only the files and databases were checked.
    pub data_only: Vec<String>,
}

impl Proof {
    /// Returns the options of `restic backup` that make its marker.
    pub fn options(&self, name: &str) -> Vec<String> {
        let tags = [TAG.to_owned(), format!("of={}", self.of)]
            .into_iter()
            .chain(self.is_whole.then(|| "whole".to_owned()))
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
        let of = values("of=").pop().filter(|of| has(TAG) && !of.is_empty())?;
        let proof = Proof { of, is_whole: has("whole"), stacks: values("stack="), data_only: values("data=") };
        Some(Self { id: id.to_owned(), seconds: time::parse(made)?, proof })
    }
}

/// Returns the warning for a marker that couldn't be written.
pub fn not_recorded(why: &str) -> String {
    format!("the test restore isn't recorded in the repository, so pruning and other computers don't know of it: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_read_as_it_was_written() {
        let (stacks, data_only) = (vec!["whole".to_owned(), "b".to_owned()], vec!["vpn".to_owned()]);
        let proof = Proof { of: "ab12".to_owned(), is_whole: false, stacks, data_only };
        let options = proof.options("nas");
        assert_eq!(options[0], "--host=nas.proof");
        let tags: Vec<String> = options.iter().filter_map(|it| it.strip_prefix("--tag=")).map(str::to_owned).collect();
        assert!(!tags.contains(&"runbook".to_owned()));
        let read = |tags| Marker::read("cd34", "1970-01-01T00:01:00Z", tags);
        assert_eq!(read(&tags), Some(Marker { id: "cd34".to_owned(), seconds: 60, proof }));
        assert_eq!(read(&tags[1..]), None);
    }
}
