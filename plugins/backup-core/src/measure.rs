//! Describes an item of a backup by its origin, its files or its rows. Measures are stored in the repository, so a
//! field may be added, but never renamed.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::jobs::{self, Ended, Job, Site};
use crate::snapshots::Snapshot;
use crate::time::is_dated;
use crate::words::{count, size};

/// The last words in the names of folders and volumes whose files come and go.
const TRANSIENT: &str = "cache|caches|consume|download|downloads|incoming|incomplete|log|logs|outbox|queue|queues|\
    sessions|spool|temp|thumbnails|thumbs|tmp|torrents|transcode|transcodes|trash";

/// The number of files from which it pays to spare a walk through them.
pub const MANY_FILES: u64 = 10_000;

/// The bytes that have to stay free on a disk.
pub const RESERVE: u64 = 10_000_000;

/// The signature of files that begin with "SQ".
const SQLITE: &str = "57";

/// True if the last word of a name says that its contents come and go, as in "plex_transcode" or "/srv/Downloads".
pub fn is_transient(name: &str) -> bool {
    let word = name.trim_end_matches('/').rsplit(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    TRANSIENT.split('|').any(|it| it.eq_ignore_ascii_case(word))
}

/// True if the path of a database says that it's a cache, or a copy that its application rotates.
pub fn is_spare(path: &str) -> bool {
    is_dated(path)
        || path.split(['/', '.']).any(|it| is_transient(it) || matches!(it, "bak" | "backup" | "backups" | "old"))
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
    /// Returns the room that the files take on a disk, where each leaves half a block unused.
    pub fn room(self) -> u64 {
        self.bytes.saturating_add(self.files.saturating_mul(2048))
    }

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
    /// The last few such texts of earlier nights. One that comes back is that of a machine with outdated data.
    pub former_restores: Vec<String>,
    /// For a datastore, the identity of its cluster, which a restore keeps.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
}

impl Origin {
    /// Takes over the memory of the origin that it replaces.
    pub(crate) fn follow(&mut self, earlier: &Self) {
        let known = earlier.former_restores.iter().chain([&earlier.restored]);
        let others = Vec::from_iter(known.filter(|it| !it.is_empty() && **it != self.restored).cloned());
        self.former_restores = others[others.len().saturating_sub(4)..].to_vec();
    }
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
    /// The kind of its first bytes, which editing keeps and encryption doesn't. A listing has none.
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
    /// The bytes that all files take on the disk, or 0.
    pub room: u64,
    /// The number of lasting files in each folder near the top, unless there are very many of those.
    pub parts: BTreeMap<String, u64>,
    /// The mount points inside it, each as "/NAME/". The sample has a file of each.
    pub disks: Vec<String>,
    /// An even sample of the lasting files, with the largest, the newest, and the largest databases.
    pub sample: Vec<File>,
    /// The rows of each table of a database.
    pub tables: BTreeMap<String, u64>,
    /// The same for the SQLite databases in the sample, by their names.
    pub databases: BTreeMap<String, BTreeMap<String, u64>>,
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
    /// The real paths of those that are behind a link now, outside of all items.
    pub links: BTreeMap<usize, String>,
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
    let mut seen = Vec::from_iter(seen);
    let is_saved =
        |path: &str| items.iter().any(|it| matches!(it.0, Source::Files(own, _) if crate::paths::is_in(path, own)));
    seen.iter_mut().flatten().for_each(|it| it.links.retain(|_, path| !is_saved(path)));
    count_rows_in_files(site, items, &mut seen)?;
    Ok(seen)
}

/// Counts the rows of the SQLite databases that are saved as files. Deleted rows leave the size of a file as it was.
fn count_rows_in_files(site: &Site<'_>, items: &[(&Source, &[File])], all: &mut [Result<Seen>]) -> Result<()> {
    let mut files = BTreeSet::new();
    for (at, ((source, _), seen)) in items.iter().zip(&*all).enumerate() {
        let (Source::Files(path, _), Ok(seen)) = (source, seen) else { continue };
        let own = seen.measure.sample.iter().chain(seen.matches.values());
        let own = own.filter(|it| it.signature == SQLITE && !is_spare(&it.name));
        files.extend(own.map(|it| (at, it.name.clone(), format!("{}{}", path.trim_end_matches('/'), it.name))));
    }
    let jobs = Vec::from_iter(files.iter().map(|(.., path)| Job::new("look_tables_if_sqlite").arg(path)));
    for ((at, name, path), ended) in files.into_iter().zip(site.look(jobs::MEASURE, &jobs)?) {
        let Ok(seen) = &mut all[at] else { continue };
        match ended.ok().and_then(|lines| read_tables(&lines)) {
            Ok(tables) => drop(seen.measure.databases.insert(name, tables)),
            Err(error) => warn!("the rows of {path} aren't compared: {}", error.message()),
        }
    }
    Ok(())
}

/// Measures folders of a snapshot that has no ledger. The site must have the repository's key.
pub fn of_snapshot(site: &Site<'_>, snapshot: &Snapshot, paths: &[&str]) -> Result<Vec<Measure>> {
    let made = snapshot.seconds().to_string();
    let job = |path: &&str| Job::new("look_saved_measure").args([&snapshot.id, *path, TRANSIENT, &made]);
    let results = site.look(jobs::MEASURE_SAVED, &Vec::from_iter(paths.iter().map(job)))?;
    results.into_iter().zip(paths).map(|(ended, path)| Ok(read_files(ended, path, &[])?.measure)).collect()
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
    let [files, bytes, lasting_files, lasting_bytes, compacted, room] = numbers[..] else {
        fail!("its files can't be counted")
    };
    let values = |word| Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(word)).map(str::to_owned));
    let is_file = |line: &&String| !matches!(line.split(' ').next(), Some("part" | "disk" | "link"));
    let chosen = Vec::from_iter(lines.iter().skip(5).filter(is_file).filter_map(|line| read_file(line)));
    ensure!(lasting_files == 0 || !chosen.is_empty(), "its files can't be read: are head, od and awk installed?");
    let own = crate::paths::literal(path.trim_end_matches('/'));
    let mut measure = Measure {
        origin: read_origin(&lines).unwrap_or_default(),
        without: without.iter().map(|it| it.trim_prefix(&own).to_owned()).collect(),
        all: Amount { files, bytes },
        lasting: Amount { files: lasting_files, bytes: lasting_bytes },
        compacted,
        room,
        parts: read_tables(&values("part "))?,
        disks: values("disk "),
        ..Measure::default()
    };
    let mut matches = BTreeMap::new();
    for (role, file) in chosen {
        let was_read = file.bytes == 0 || file.signature != "empty";
        let can_be_named = file.name.len() < 1000 && crate::paths::is_usable(&format!("/{}", file.name));
        match role.parse::<usize>() {
            Ok(number) => drop(matches.insert(number.saturating_sub(1), file)),
            Err(_) if was_read && can_be_named && !measure.sample.contains(&file) => measure.sample.push(file),
            Err(_) => {}
        }
    }
    let link = |line: &String| {
        let (number, path) = line.split_once(' ')?;
        Some((number.parse::<usize>().ok()?.checked_sub(1)?, path.to_owned()))
    };
    Ok(Seen { measure, matches, links: values("link ").iter().filter_map(link).collect() })
}

fn read_file(line: &str) -> Option<(&str, File)> {
    let [signature, role, bytes, time, birth, name] = Vec::from_iter(line.splitn(6, ' '))[..] else { return None };
    let (bytes, time, birth) = (bytes.parse().ok()?, time.parse().ok()?, birth.parse().unwrap_or_default());
    Some((role, File { name: name.to_owned(), bytes, time, birth, signature: signature.to_owned() }))
}
