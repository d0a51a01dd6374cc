//! Describes an item of a backup by its origin, its files or its rows. Measures are stored in the repository, so a
//! field may be added, but never renamed.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::jobs::{self, Ended, Job, Site};
use crate::words::{count, size};

/// The last words in the names of folders and volumes whose files come and go.
const TRANSIENT: &str = "cache|caches|consume|download|downloads|incoming|incomplete|log|logs|outbox|queue|queues|\
    sessions|spool|temp|thumbnails|thumbs|tmp|torrents|transcode|transcodes|trash";

/// True if the last word of a name says that its contents come and go, as in "plex_transcode" or "/srv/Downloads".
pub fn is_transient(name: &str) -> bool {
    let word = name.trim_end_matches('/').rsplit(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    TRANSIENT.split('|').any(|it| it.eq_ignore_ascii_case(word))
}

/// True if a name has a year or a longer number in it.
pub fn is_dated(name: &str) -> bool {
    name.split(|c: char| !c.is_ascii_digit()).any(|digits| digits.len() >= 4)
}

/// A number of regular files, with their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// The number of files.
    pub files: u64,
    /// The sum of their lengths.
    pub bytes: u64,
}

impl Amount {
    /// Parses the lines of `sum_amounts`.
    pub fn parse_all(lines: &[String], paths: usize) -> Result<Vec<Self>> {
        let parse = |line: &String| {
            let (files, bytes) = line.split_once(' ')?;
            Some(Self { files: files.parse().ok()?, bytes: bytes.parse().ok()? })
        };
        let all: Option<Vec<Self>> = lines.iter().map(parse).collect();
        all.filter(|all| all.len() == paths).context("the files can't be counted")
    }
}

impl std::iter::Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, it| Self {
            files: sum.files.saturating_add(it.files),
            bytes: sum.bytes.saturating_add(it.bytes),
        })
    }
}

impl std::fmt::Display for Amount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} with {}", count(self.files, "file"), size(self.bytes))
    }
}

/// The place where an item's data were. A field is empty if it isn't known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// Identifies the machine.
    pub machine: String,
    /// The mount point.
    pub disk: String,
    /// The UUID of the file system.
    pub uuid: String,
    /// The time at which the folder was made, and its inode.
    pub birth: String,
    /// True for a volume, which is another one when it has been made anew.
    pub is_volume: bool,
    /// A text that changes each time that runbook restores the item on this machine.
    pub restored: String,
}

/// A file of a sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// The rest of its path, behind that of the item.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// The time of its last change, in seconds since 1970.
    pub time: i64,
    /// The time at which it was made, or 0.
    pub birth: i64,
    /// The kind of its first bytes, which editing keeps and encryption doesn't.
    pub signature: String,
}

/// The state of an item on one night.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measure {
    /// The place of the data.
    pub origin: Origin,
    /// The patterns of the files that don't count, without the item's own path.
    pub without: Vec<String>,
    /// All other files.
    pub all: Amount,
    /// The files that are expected to stay: no logs, caches and the like.
    pub lasting: Amount,
    /// The bytes of the files that their program merges now and then, as git and Prometheus do.
    pub compacted: u64,
    /// An even sample of the lasting files, with the largest and the newest one.
    pub sample: Vec<File>,
    /// The rows of each table of a database.
    pub tables: BTreeMap<String, u64>,
}

/// The way in which an item is measured.
#[derive(Debug, Clone)]
pub enum Source {
    /// A folder or a file, without what matches these patterns of `find`.
    Files(String, Vec<String>),
    /// A look of [`jobs::DATABASES`] that prints the rows of each table, and the folder of the data if it's known.
    Database(Job, Option<String>),
    /// The item should be there, and isn't. The text continues its name.
    Gone(String),
}

/// Tonight's measure of an item.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    /// The measure.
    pub measure: Measure,
    /// The file that best matches each one of the earlier sample, by its index there.
    pub matches: BTreeMap<usize, File>,
}

/// Turns a pattern of restic into one of `find` that matches at least as much.
pub fn find_pattern(pattern: &str) -> String {
    let pattern = pattern.trim_end_matches('/').replace("**/", "*");
    if pattern.starts_with('/') { pattern } else { format!("*/{pattern}") }
}

/// Measures some items side by side. Each comes with the sample of its last good copy.
pub fn measure(site: &Site<'_>, items: &[(&Source, &[File])]) -> Result<Vec<Result<Seen>>> {
    let (mut of_files, mut of_rows) = (Vec::new(), Vec::new());
    for (source, sample) in items {
        match source {
            Source::Files(path, without) => of_files.push(files_job(path, without, sample)),
            Source::Database(job, folder) => {
                of_rows.push(job.clone());
                of_files.extend(folder.iter().map(|folder| Job::new("look_origin").arg(folder)));
            }
            Source::Gone(_) => {}
        }
    }
    let mut of_files = site.look(jobs::MEASURE, &of_files)?.into_iter();
    let mut of_rows = site.look(jobs::DATABASES, &of_rows)?.into_iter();
    let seen = items.iter().map(|(source, _)| match source {
        Source::Files(path, without) => read_files(of_files.next().unwrap_or_default(), path, without),
        Source::Database(_, folder) => {
            let origin = folder.as_ref().and_then(|_| read_origin(&of_files.next()?.lines)).unwrap_or_default();
            let tables = read_tables(&of_rows.next().unwrap_or_default().ok()?)?;
            Ok(Seen { measure: Measure { origin, tables, ..Measure::default() }, ..Seen::default() })
        }
        Source::Gone(_) => Ok(Seen::default()),
    });
    Ok(seen.collect())
}

/// Parses the lines of a `look_*_tables`.
pub fn read_tables(lines: &[String]) -> Result<BTreeMap<String, u64>> {
    let table =
        |line: &String| line.split_once(' ').and_then(|(rows, name)| Some((name.to_owned(), rows.parse().ok()?)));
    lines.iter().map(table).collect::<Option<_>>().context("its rows can't be counted")
}

pub(crate) fn files_job(path: &str, without: &[String], sample: &[File]) -> Job {
    let earlier = Vec::from_iter(sample.iter().map(|it| format!("{} {} {}", it.bytes, it.time, it.name)));
    Job::new("look_origin").arg(path).then("look_measure").args([path, TRANSIENT, &earlier.join("\n")]).args(without)
}

fn read_origin(lines: &[String]) -> Option<Origin> {
    let [machine, disk, uuid, birth] = lines.first_chunk()?.clone();
    Some(Origin { machine, disk, uuid, birth, ..Origin::default() })
}

pub(crate) fn read_files(ended: Ended, path: &str, without: &[String]) -> Result<Seen> {
    let lines = ended.ok()?;
    let total = lines.get(4).and_then(|line| line.strip_prefix("total ")).unwrap_or_default();
    let numbers = Vec::from_iter(total.split(' ').filter_map(|word| word.parse().ok()));
    let [files, bytes, lasting_files, lasting_bytes, compacted] = numbers[..] else {
        fail!("its files can't be counted")
    };
    ensure!(lasting_files == 0 || lines.len() > 5, "its files can't be read: are head, od and awk installed?");
    let own = crate::paths::literal(path.trim_end_matches('/'));
    let mut measure = Measure {
        origin: read_origin(&lines).unwrap_or_default(),
        without: without.iter().map(|it| it.strip_prefix(&own).unwrap_or(it).to_owned()).collect(),
        all: Amount { files, bytes },
        lasting: Amount { files: lasting_files, bytes: lasting_bytes },
        compacted,
        ..Measure::default()
    };
    let mut matches = BTreeMap::new();
    for (role, file) in lines.iter().skip(5).filter_map(|line| read_file(line)) {
        let was_read = file.bytes == 0 || file.signature != "empty";
        let can_be_named = file.name.len() < 1000 && crate::paths::is_usable(&format!("/{}", file.name));
        match role.parse::<usize>() {
            Ok(number) => drop(matches.insert(number.saturating_sub(1), file)),
            Err(_) if was_read && can_be_named && !measure.sample.contains(&file) => measure.sample.push(file),
            Err(_) => {}
        }
    }
    Ok(Seen { measure, matches })
}

fn read_file(line: &str) -> Option<(&str, File)> {
    let [signature, role, bytes, time, birth, name] = Vec::from_iter(line.splitn(6, ' '))[..] else { return None };
    let (bytes, time, birth) = (bytes.parse().ok()?, time.parse().ok()?, birth.parse().unwrap_or_default());
    Some((role, File { name: name.to_owned(), bytes, time, birth, signature: signature.to_owned() }))
}
