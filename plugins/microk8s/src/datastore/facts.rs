//! The facts that `scripts/datastore.py` gathers on a node.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

const PYTHON: &str = include_str!("../../scripts/python.sh");
const LIBRARY: &str = include_str!("../../scripts/dqlite_files.py");
const INSPECT: &str = include_str!("../../scripts/datastore.py");

/// Returns the command that runs one of the Python scripts.
pub(super) fn python<'a>(machine: &'a Machine, name: &str, script: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", PYTHON, name, LIBRARY, script]).privileged()
}

/// The facts about one node.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Facts {
    #[serde(default)]
    pub(super) node: String,
    pub(super) is_worker: bool,
    /// True if a process has a file of the datastore open.
    pub(super) is_in_use: bool,
    /// True if dqlite's shell is installed.
    pub(super) has_shell: bool,
    #[serde(default)]
    pub(super) has_openssl: bool,
    /// The version of MicroK8s, such as "1.32.7", or empty.
    #[serde(default)]
    pub(super) version: String,
    /// The output of `sudo --version`.
    #[serde(default)]
    pub(super) sudo: String,
    /// The IP addresses of the machine, if it can list them.
    pub(super) addresses: Option<Vec<String>>,
    pub(super) disk: Disk,
    pub(super) disk_of_copies: Disk,
    #[serde(deserialize_with = "or_empty")]
    pub(super) folder: Folder,
}

fn or_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Folder, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

impl Facts {
    /// True if the node has the datastore's certificate and its key.
    pub(super) fn has_certificate(&self) -> bool {
        !self.is_worker && self.folder.certificate.is_some() && self.folder.has_key
    }

    pub(super) fn read(machine: &Machine, path: &str) -> Result<Self> {
        let inspect = python(machine, "inspect", INSPECT).arg(path).reads([format!("path:{path}")]);
        let facts = Self { node: machine.name(), ..inspect.observe()?.ok()?.json()? };
        let has_format =
            |formats: std::ops::Range<u64>| facts.folder.segments.iter().any(|one| formats.contains(&one.format));
        ensure!(
            facts.is_worker || has_format(1..2) || !has_format(2..10),
            "the datastore of {} has a newer format than this version of runbook can read",
            facts.node
        );
        Ok(facts)
    }
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub(super) struct Disk {
    pub(super) device: u64,
    /// In bytes.
    pub(super) free: u64,
    #[serde(default)]
    pub(super) is_read_only: bool,
}

/// The files of a datastore.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Folder {
    pub(super) segments: Vec<Segment>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The lists of members in the log, by the marks of their entries.
    pub(super) members: BTreeMap<String, Vec<Member>>,
    /// The texts of info.yaml and cluster.yaml.
    pub(super) yaml: BTreeMap<String, String>,
    /// The contents of metadata1 and metadata2.
    pub(super) metadata: BTreeMap<String, Vec<u8>>,
    /// The checksum of cluster.crt, unless that is missing or damaged.
    pub(super) certificate: Option<String>,
    pub(super) has_key: bool,
}

impl Folder {
    /// Returns the size of the snapshots and segments, without the room that open segments reserve.
    pub(super) fn size(&self) -> u64 {
        let sizes = self.segments.iter().map(|one| one.size).chain(self.snapshots.iter().map(|one| one.size));
        sizes.fold(0, u64::saturating_add)
    }

    /// Returns the version and the term of each metadata file, or `None` for one that is damaged.
    pub(super) fn votes(&self) -> impl Iterator<Item = (&str, Option<(u64, u64)>)> {
        self.metadata.iter().map(|(name, bytes)| {
            let vote = match bytes.as_chunks::<8>() {
                ([format, version, term, _], []) => Some([format, version, term].map(|word| u64::from_le_bytes(*word))),
                _ => None,
            };
            // These files have no checksum, so only a term that no cluster reaches shows a changed byte.
            let vote = vote.filter(|[format, version, term]| *format == 1 && *version > 0 && *term < 1 << 32);
            (name.as_str(), vote.map(|[_, version, term]| (version, term)))
        })
    }

    /// Returns the highest term that the node has seen.
    pub(super) fn highest_term(&self) -> u64 {
        let voted = self.votes().filter_map(|(_, vote)| Some(vote?.1));
        let written = self.segments.iter().flat_map(|one| one.runs.iter().flatten()).map(|entry| entry.term);
        voted.chain(written).chain(self.snapshots.iter().map(Snapshot::term)).max().unwrap_or_default()
    }

    /// Returns the number and the address of the node, from info.yaml.
    pub(super) fn identity(&self) -> Option<(String, String)> {
        let value = |key| self.yaml_values("info.yaml", key).next().map(str::to_owned);
        value("ID").filter(|id| id.parse::<u64>().is_ok_and(|id| id > 0)).zip(value("Address"))
    }

    /// Returns the values of a key in one of go-dqlite's YAML files, which have a key on each line.
    pub(super) fn yaml_values<'a>(&'a self, file: &str, key: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let text = self.yaml.get(file).filter(|text| !text.contains('\0')).map_or("", String::as_str);
        let values = text
            .lines()
            .filter_map(move |line| line.trim_start_matches(['-', ' ']).strip_prefix(key)?.strip_prefix(':'));
        values.map(|value| value.trim().trim_matches(['\'', '"'])).filter(|value| !value.is_empty())
    }
}

/// A file of the log.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Segment {
    pub(super) name: String,
    /// Such as "2026-01-31 03:00:00 UTC", so that texts sort like times.
    pub(super) modified: String,
    pub(super) size: u64,
    pub(super) format: u64,
    /// Whole entries, with damage between the runs. The first run begins with the file, so it may be empty.
    pub(super) runs: Vec<Vec<Entry>>,
    /// True if damage follows the last run.
    pub(super) is_torn: bool,
}

impl Segment {
    /// Returns the time in nanoseconds at which dqlite set the file aside, and its name until then.
    fn parts_of_name(&self) -> (Option<u64>, &str) {
        match self.name.strip_prefix("corrupt-").and_then(|rest| rest.split_once('-')) {
            Some((time, name)) => (Some(time.parse().unwrap_or_default()), name),
            None => (None, &self.name),
        }
    }

    pub(super) fn set_aside_at(&self) -> Option<u64> {
        self.parts_of_name().0
    }

    /// Returns the first and the last index of a closed segment.
    pub(super) fn range(&self) -> Option<(u64, u64)> {
        let (first, last) = self.parts_of_name().1.split_once('-')?;
        Some((first.parse().ok()?, last.parse().ok()?)).filter(|(first, last)| (1..=*last).contains(first))
    }

    /// Returns the number of an open segment.
    pub(super) fn counter(&self) -> Option<u64> {
        self.parts_of_name().1.strip_prefix("open-")?.parse().ok()
    }

    pub(super) fn len(&self) -> u64 {
        self.runs.iter().map(|run| run.len() as u64).sum()
    }

    pub(super) fn is_whole(&self) -> bool {
        let has_all = self.range().is_none_or(|(first, last)| self.len() == last - first + 1);
        has_all && self.runs.len() <= 1 && !self.is_torn && (self.format == 1 || self.size == 0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) kind: EntryKind,
    /// A checksum that is the same for all copies of the entry.
    pub(super) mark: String,
    /// The number of pages that the database had at least before this write.
    pub(super) pages_before: u32,
    /// The number of pages after it, or 0 if it leaves that as it is.
    pub(super) pages_after: u32,
}

impl Entry {
    pub(super) fn is_write(&self) -> bool {
        self.kind == EntryKind::Write
    }

    /// True for a list of members that `.reconfigure` has appended. It always has term 1.
    pub(super) fn is_forced_after(&self, term: u64) -> bool {
        self.kind == EntryKind::Members && self.term == 1 && term > 1
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum EntryKind {
    Write,
    Members,
    Other,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) modified: String,
    pub(super) size: u64,
    /// The marks of the folder's writes whose last page is in the snapshot, or `None` if it's damaged.
    pub(super) holds: Option<BTreeSet<String>>,
    /// The members in its .meta, or `None` if that is missing or damaged.
    pub(super) members: Option<Vec<Member>>,
}

impl Snapshot {
    fn number(&self, position: usize) -> u64 {
        let number = self.name.split('-').nth(position).and_then(|number| number.parse().ok());
        number.filter(|number| *number < 1 << 60).unwrap_or_default()
    }

    pub(super) fn term(&self) -> u64 {
        self.number(1)
    }

    pub(super) fn index(&self) -> u64 {
        self.number(2)
    }

    pub(super) fn is_whole(&self) -> bool {
        self.holds.is_some() && self.members.is_some() && self.index() > 0
    }
}

/// A member of the datastore.
#[derive(Debug, Clone, PartialEq, Eq, Input, Output)]
pub(crate) struct Member {
    /// Its number in dqlite.
    pub(super) id: String,
    /// Its address and port.
    pub(super) address: String,
    /// Its role in dqlite.
    pub(super) role: Role,
    /// Its name in the inventory, or empty if it isn't there.
    pub(super) host: String,
}

impl Member {
    /// Returns its address without the port.
    pub(super) fn ip(&self) -> &str {
        ip_of(&self.address)
    }
}

pub(super) fn ip_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(ip, _)| ip).trim_matches(['[', ']'])
}

/// The part of a member in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Output)]
pub(crate) enum Role {
    /// It has the log, and votes.
    Voter,
    /// It has the log.
    Standby,
    /// It gets no entries.
    Spare,
}
