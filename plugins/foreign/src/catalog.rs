//! Reads each tool's list of snapshots, and sorts them into hosts and series.

mod folders;
mod jobs;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::{proof, time};
use runbook_sdk::prelude::*;

pub(crate) use self::jobs::is_increment;
use crate::dates::{self, DAY};
use crate::words::{list, telling};

/// The series with Home Assistant's configuration folder.
pub(crate) const HOME_ASSISTANT: &str = "homeassistant";

/// The name for all hosts that Docker has named by chance.
pub(crate) const CONTAINER: &str = "container";

/// The program that reads a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tool {
    #[default]
    Restic,
    Borg,
    Tar,
}

impl Tool {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Restic => "restic",
            Self::Borg => "borg",
            Self::Tar => "tar",
        }
    }
}

/// An archive inside a backup of Home Assistant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) is_protected: bool,
    /// True for the data of an add-on or the Supervisor, which only Home Assistant OS can use.
    pub(crate) is_add_on: bool,
    pub(crate) version: String,
    pub(crate) lacks_database: bool,
    pub(crate) bytes: u64,
}

/// A snapshot of restic, an archive of borg, or a tarball.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// Tells it from all others, also from an earlier file with the same name.
    pub(crate) id: String,
    /// The name by which its tool finds it.
    pub(crate) handle: String,
    /// Empty if the format has no hosts.
    pub(crate) host: String,
    /// The name that the snapshots of the same job share.
    pub(crate) series: String,
    /// True if that name has lost a weekday, or a date in another order.
    pub(crate) is_rotated: bool,
    /// Seconds since 1970.
    pub(crate) time: i64,
    /// The size of its files, if the list of snapshots tells.
    pub(crate) bytes: Option<u64>,
    /// The size of an archive itself.
    pub(crate) packed: u64,
    /// The paths that were given to restic.
    pub(crate) paths: Vec<String>,
    /// True if autorestic has made it.
    pub(crate) is_location: bool,
    /// True if runbook has made it.
    pub(crate) is_ours: bool,
    pub(crate) member: Option<Member>,
    /// The tags that a person has given it.
    pub(crate) tags: String,
    /// True for a plain folder.
    pub(crate) is_tree: bool,
    /// True if the archives in that folder are snapshots of their own.
    pub(crate) is_beside_archives: bool,
    /// The archives that an increment builds on, the oldest first, or the folders in a plain one that are other snapshots.
    pub(crate) others: Vec<String>,
    /// True if it's never taken for the newest of its series.
    pub(crate) is_passed_over: bool,
    /// True if the user has chosen this one among the jobs of a series.
    pub(crate) is_named: bool,
    /// If there are any, only these paths are taken from it.
    pub(crate) only: Vec<String>,
    /// The paths that are taken from an earlier snapshot.
    pub(crate) without: Vec<String>,
}

impl Snapshot {
    /// Returns "2026-12-18 03:44 UTC, 2 days old".
    pub(crate) fn said(&self, now: i64) -> String {
        format!("{} UTC, {} old", time::format(self.time)[..16].replace('T', " "), time::age(now - self.time))
    }

    /// True if a runbook means its series. Older ones have a day in that name.
    pub(crate) fn is_of(&self, series: &str) -> bool {
        self.series == series
            || !series.contains('#') && self.is_named && self.series.split('#').next() == Some(series)
            || self.is_rotated && self.series == series_name(&dates::series(series), "all")
    }

    /// Returns its series, or the one for which it stands in with some paths.
    pub(crate) fn job(&self) -> &str {
        self.series.split(jobs::EARLIER).next().unwrap_or_default()
    }

    pub(crate) fn is_add_on(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_add_on)
    }
}

/// All snapshots of a backup, the oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    pub(crate) tool: Tool,
    pub(crate) snapshots: Vec<Snapshot>,
    /// True if borg's key isn't in the repository.
    pub(crate) has_key_file: bool,
}

impl Catalog {
    /// Parses the output of `look_catalog`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (tool, rest) = text.split_once('\n').unwrap_or((text, ""));
        let unreadable = |error: serde_json::Error| Error::failed(format!("{tool}'s answer can't be read: {error}"));
        let mut catalog = match tool {
            "restic" => Self::of_restic(serde_json::from_str(rest).map_err(unreadable)?)?,
            "borg" => Self::of_borg(serde_json::from_str(rest).map_err(unreadable)?)?,
            "tar" => Self::of_archives(rest)?,
            _ => fail!("the host doesn't say what kind of backup this is"),
        };
        if catalog.tool != Tool::Restic {
            catalog.join_rotations();
        }
        if catalog.tool == Tool::Tar {
            catalog.add_folders(rest);
        }
        catalog.snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(catalog)
    }

    /// Makes one series of archives whose names only differ in a weekday, or in a date in another order. "mon" or six
    /// digits may also name a job, so such archives have to take turns from night to night.
    fn join_rotations(&mut self) {
        let mut groups: BTreeMap<_, Vec<&mut Snapshot>> = BTreeMap::new();
        for snapshot in self.snapshots.iter_mut().filter(|it| it.member.is_none()) {
            let series = series_name(&dates::series(&snapshot.handle), "all");
            if series != snapshot.series {
                groups.entry((snapshot.host.clone(), series)).or_default().push(snapshot);
            }
        }
        for ((_, series), mut group) in groups {
            group.sort_by_key(|it| it.time);
            let days = dates::days(group.iter().map(|it| it.handle.as_str()));
            let turns = group.windows(2).filter(|it| it[0].series != it[1].series && it[1].time - it[0].time > DAY / 4);
            if days.is_none() && 2 * turns.count() < group.len() {
                continue;
            }
            for (at, snapshot) in group.into_iter().enumerate() {
                let named = days.as_ref().filter(|_| self.tool == Tool::Tar).map(|days| days[at]);
                (snapshot.series, snapshot.is_rotated) = (series.clone(), true);
                snapshot.time = time_of_archive(named, snapshot.time);
            }
        }
    }

    fn of_restic(all: Option<Vec<ResticSnapshot>>) -> Result<Self> {
        let mut all = all.unwrap_or_default();
        all.sort_by(|a, b| (&a.time, &a.id).cmp(&(&b.time, &b.id)));
        let mut snapshots = Vec::new();
        for ResticSnapshot { id, time, hostname, tags, paths, summary } in all {
            let tags = tags.unwrap_or_default();
            let tag = |prefix: &str| tags.iter().find_map(|tag| tag.strip_prefix(prefix)).map(str::to_owned);
            if tags.iter().any(|tag| tag == proof::TAG) {
                continue;
            }
            let by_paths = || paths.iter().map(|path| path.trim_matches('/')).collect::<Vec<_>>().join("+");
            let series = tag("plan:").or_else(|| tag("ar:location:")).unwrap_or_else(by_paths);
            snapshots.push(Snapshot {
                id: id.get(..12).context("restic names a snapshot without an ID")?.to_owned(),
                // In a container, Backrest has another host name after each update.
                host: tag("plan:").and(tag("created-by:")).unwrap_or(hostname),
                series: series_name(&series, "all"),
                time: parse_time(&time)?,
                is_location: tag("ar:location:").is_some(),
                is_ours: paths.iter().any(|path| path.contains("/runbook")) && tag("runbook").is_some()
                    || tag("runbook-")
                        .or(tag("compose-part"))
                        .or(tag(runbook_backup_core::snapshots::CHANGES_TAG))
                        .is_some(),
                bytes: summary["total_bytes_processed"].as_u64(),
                tags: Vec::from_iter(tags.iter().flat_map(|it| telling(&dates::series(it)))).join("-"),
                handle: id,
                paths,
                ..Snapshot::default()
            });
        }
        Ok(Self { tool: Tool::Restic, snapshots, has_key_file: false })
    }

    fn of_borg(BorgList { archives, encryption }: BorgList) -> Result<Self> {
        let read = |BorgArchive { id, name, start, hostname }| {
            Ok(Snapshot {
                id: id.get(..12).context("borg names an archive without an ID")?.to_owned(),
                host: hostname,
                series: series_name(&dates::stem(&name), "all"),
                time: parse_time(&start)?,
                handle: name,
                ..Snapshot::default()
            })
        };
        let snapshots = archives.into_iter().map(read).collect::<Result<_>>()?;
        Ok(Self { tool: Tool::Borg, snapshots, has_key_file: encryption.mode.starts_with("keyfile") })
    }

    fn of_archives(text: &str) -> Result<Self> {
        let (mut snapshots, mut members) = (Vec::<Snapshot>::new(), Vec::new());
        for line in text.lines() {
            match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                ["archive", bytes, time, name] => {
                    members.clear();
                    let changed = time.parse().ok().context("an archive has no time")?;
                    snapshots.extend(is_archive(name).then(|| archive(name, bytes, changed)));
                }
                ["member", bytes, name] => members.push((name, bytes.parse().unwrap_or_default())),
                ["about", ..] if members.iter().any(|(name, _)| name.ends_with("backup.json")) => {
                    let Ok(about) = serde_json::from_str(&line["about ".len()..]) else { continue };
                    let Some(outer) = snapshots.pop() else { continue };
                    snapshots.extend(inner_archives(&outer, &about, &members)?);
                }
                _ => {}
            }
        }
        snapshots.sort_by(|a, b| a.handle.cmp(&b.handle));
        Ok(Self { tool: Tool::Tar, snapshots, has_key_file: false })
    }

    /// Returns the names of the hosts. There are none in a folder of archives.
    pub(crate) fn hosts(&self) -> BTreeSet<&str> {
        self.snapshots.iter().map(|snapshot| snapshot.host.as_str()).filter(|host| !host.is_empty()).collect()
    }

    pub(crate) fn of_host<'a>(&'a self, name: &'a str) -> impl DoubleEndedIterator<Item = &'a Snapshot> {
        self.snapshots
            .iter()
            .filter(move |snapshot| self.tool == Tool::Tar && snapshot.host.is_empty() || snapshot.host == name)
    }

    /// Returns the newest snapshot of each series of a host, the newest first. `wanted` is empty, the last day that
    /// counts, or a snapshot, in which case the other series are as they were up to an hour after it.
    pub(crate) fn choose<'a>(&'a self, name: &'a str, wanted: &str) -> Result<Vec<&'a Snapshot>> {
        ensure!(!self.snapshots.is_empty(), "there are no snapshots or archives in this backup");
        ensure!(self.of_host(name).next().is_some(), "the backup has no host {name}, only {}", list(self.hosts()));
        let is_named = |it: &&Snapshot| {
            !wanted.is_empty() && crate::paths::is_in(&it.handle, wanted)
                || it.id == wanted
                || self.tool != Tool::Tar && wanted.len() >= 8 && it.id.starts_with(wanted)
        };
        let named: Vec<&Snapshot> = self.of_host(name).filter(|_| !wanted.is_empty()).filter(is_named).collect();
        let day = dates::find(wanted).filter(|(range, _)| *range == (0..10) && wanted.len() == 10);
        let until = match (named.first(), day) {
            _ if wanted.is_empty() => i64::MAX,
            (Some(named), _) => named.time + if named.is_tree && named.handle != "." { 0 } else { 3600 },
            (None, Some((_, day))) => day + DAY - 1,
            (None, None) => {
                fail!("{name} has no snapshot {wanted}: give an ID, an archive's name, or a day as 2026-12-24")
            }
        };
        let (mut chosen, mut seen) = (Vec::new(), BTreeSet::new());
        for snapshot in
            named.into_iter().chain(self.of_host(name).rev().filter(|it| it.time <= until && !it.is_passed_over))
        {
            chosen.extend(seen.insert(&snapshot.series).then_some(snapshot));
        }
        ensure!(!chosen.is_empty(), "{name} has no snapshot from {wanted} or before");
        chosen.sort_by_key(|snapshot| -snapshot.time);
        Ok(chosen)
    }

    /// Returns the snapshots of each host and series, the oldest first.
    pub(crate) fn series(&self) -> BTreeMap<(&str, &str), Vec<&Snapshot>> {
        let mut series: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for snapshot in &self.snapshots {
            series.entry((snapshot.host.as_str(), snapshot.series.as_str())).or_default().push(snapshot);
        }
        series
    }

    /// Returns the first snapshot of a host that has only begun to save a series after `last`, as a renamed one does.
    pub(crate) fn successor(&self, last: &Snapshot) -> Option<&Snapshot> {
        let firsts = self.series().into_values().filter_map(|all| all.first().copied());
        firsts
            .filter(|it| it.series == last.series && it.host != last.host && it.time > last.time)
            .max_by_key(|it| it.time)
    }

    /// Returns the age in days from which a series is overdue: twice its last interval, and at least two days.
    pub(crate) fn patience(&self, snapshot: &Snapshot) -> i64 {
        let earlier = self.of_host(&snapshot.host).rfind(|it| it.series == snapshot.series && it.time < snapshot.time);
        earlier.map_or(0, |earlier| (2 * (snapshot.time - earlier.time) + DAY / 2) / DAY).clamp(2, 45)
    }
}

#[derive(Deserialize)]
struct ResticSnapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Option<Vec<String>>,
    #[serde(default)]
    paths: Vec<String>,
    #[serde(default)]
    summary: Value,
}

#[derive(Deserialize)]
struct BorgList {
    archives: Vec<BorgArchive>,
    encryption: BorgEncryption,
}

#[derive(Deserialize)]
struct BorgArchive {
    id: String,
    name: String,
    start: String,
    hostname: String,
}

#[derive(Deserialize)]
struct BorgEncryption {
    mode: String,
}

fn parse_time(text: &str) -> Result<i64> {
    time::parse(text).context(format!("{text:?} is no time"))
}

/// A series stands in front of a path as `SERIES:/PATH`, so its name must not look like either.
fn series_name(name: &str, otherwise: &str) -> String {
    let name = name.trim_start_matches('/').replace(":/", "/").replace(char::is_control, " ");
    if name.is_empty() { otherwise.to_owned() } else { name }
}

/// False for checksums, signatures and unfinished files beside the archives. The name is empty for a single file.
fn is_archive(name: &str) -> bool {
    let endings = ["tar", "tgz", "tbz", "tbz2", "txz", "tzst", "gz", "zst", "xz", "bz2", "gpg", "pgp", "age"];
    let lower = name.to_lowercase();
    name.is_empty()
        || crate::paths::can_be_named(name)
            && name != ";"
            && !crate::paths::file_name(name).starts_with('.')
            && endings.iter().any(|ending| lower.rsplit('.').next() == Some(ending))
}

/// The time in a name has no zone, so the file's own is more exact, unless the file was copied later.
fn time_of_archive(named: Option<i64>, changed: i64) -> i64 {
    named.filter(|named| (changed - named).abs() > DAY * 3 / 2).unwrap_or(changed)
}

fn archive(name: &str, bytes: &str, changed: i64) -> Snapshot {
    Snapshot {
        id: format!("{name}:{bytes}"),
        handle: name.to_owned(),
        series: series_name(&dates::stem(name), "all"),
        time: time_of_archive(dates::find(name).map(|(_, time)| time), changed),
        packed: bytes.parse().unwrap_or_default(),
        ..Snapshot::default()
    }
}

/// Makes a snapshot of each archive in a backup of Home Assistant.
fn inner_archives(outer: &Snapshot, about: &Value, members: &[(&str, u64)]) -> Result<Vec<Snapshot>> {
    let time = parse_time(about["date"].as_str().unwrap_or_default())?;
    let folders = about["folders"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let folders: Vec<String> = folders.map(|folder| folder.replace('/', "_")).collect();
    let inner = members.iter().filter_map(|(name, bytes)| {
        let series = name.trim_start_matches("./").trim_end_matches(".gz").strip_suffix(".tar")?.replace('/', "_");
        let member = Member {
            name: (*name).to_owned(),
            is_protected: about["protected"] == true,
            is_add_on: series != HOME_ASSISTANT && !folders.contains(&series),
            version: about["homeassistant"]["version"].as_str().unwrap_or_default().to_owned(),
            lacks_database: about["homeassistant"]["exclude_database"] == true,
            bytes: *bytes,
        };
        let id = format!("{}:{series}", outer.id);
        Some(Snapshot {
            id,
            series: series_name(&series, "all"),
            time,
            packed: *bytes,
            member: Some(member),
            ..outer.clone()
        })
    });
    Ok(inner.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restic(rows: &[(&str, &str, &[&str], &str)]) -> Catalog {
        let row = |(index, (day, host, tags, path)): (usize, &(&str, &str, &[&str], &str))| {
            let (id, time) = (index.to_string().repeat(64), format!("2026-12-{day}T03:00:00+01:00"));
            json!({ "id": id, "time": time, "hostname": host, "tags": tags, "paths": [path] })
        };
        Catalog::parse(&format!("restic\n{}", Value::from_iter(rows.iter().enumerate().map(row)))).unwrap()
    }

    fn chosen(catalog: &Catalog, name: &str, wanted: &str) -> Vec<String> {
        catalog.choose(name, wanted).unwrap().iter().map(|it| format!("{} {}", it.series, &it.id[..1])).collect()
    }

    #[test]
    fn each_job_of_a_host_is_a_series() {
        let catalog = restic(&[
            ("20", "3f9a1c", &["plan:photos", "created-by:nas"], "/userdata/photos"),
            ("21", "nas", &["ar:location:db", "ar:cron"], "/data"),
            ("22", "nas", &["ar:location:wiki"], "/data"),
            ("23", "77b0e2", &["plan:photos", "created-by:nas"], "/userdata/photos"),
            ("24", "nas", &[], "/srv/app"),
            ("25", "pi", &[], "/"),
        ]);
        assert_eq!(chosen(&catalog, "nas", ""), ["srv/app 4", "photos 3", "wiki 2", "db 1"]);
        assert_eq!(chosen(&catalog, "nas", "2026-12-21"), ["db 1", "photos 0"]);
        assert_eq!(chosen(&catalog, "nas", "00000000"), ["photos 0"]);
        assert_eq!(chosen(&catalog, "pi", ""), ["all 5"]);
        let why = |name, wanted| catalog.choose(name, wanted).unwrap_err().message().to_owned();
        assert_eq!(why("nuc", ""), "the backup has no host nuc, only nas, pi");
        assert!(why("nas", "2026-12-01").contains("or before") && why("nas", "0").contains("no snapshot 0"));
    }

    #[test]
    fn only_archives_that_take_turns_are_one_series() {
        // Each archive has the hour at which its file was written.
        for (archives, newest) in [
            ("www-Wed=0 www-Thu=24 www-Fri=48", "www-Fri"),
            ("www-261230=0 www-261231=24", "www-261231"),
            ("www-02-01-2026=999 www-30-12-2025=999 www-31-12-2025=1000", "www-02-01-2026"),
            ("www-01-02-2026=999 www-01-03-2026=998 www-02-01-2026=997", "www-02-01-2026"),
            ("ceph=24 ceph-mon=0", "ceph ceph-mon"),
            ("host-sun=1 host-mon=0", "host-sun host-mon"),
            ("vm-100221=1 vm-100222=0", "vm-100221 vm-100222"),
            ("sun-2026-12-01=0 mon-2026-12-01=1 sun-2026-12-02=24 mon-2026-12-02=25", "mon-2026-12-02 sun-2026-12-02"),
        ] {
            let line = |(name, hour): (&str, &str)| {
                format!("archive 9 {} {name}.tar\n", 1_796_083_200 + 3600 * hour.parse::<i64>().unwrap())
            };
            let lines = String::from_iter(archives.split(' ').filter_map(|it| it.split_once('=')).map(line));
            let catalog = Catalog::parse(&format!("tar\n{lines}")).unwrap();
            let chosen = catalog.choose("", "").unwrap().into_iter().map(|it| it.handle.trim_end_matches(".tar"));
            assert_eq!(Vec::from_iter(chosen).join(" "), newest);
        }
    }

    #[test]
    fn a_copied_archive_keeps_the_date_in_its_name() {
        let catalog = Catalog::parse(
            "tar\narchive 9 1798404665 a-2026-12-01.tar.gz\narchive 9 1798000000 a-2026-12-23.tar.gz.age\n\
             archive 1 1798404665 a-2026-12-27.tar.gz.sha256\narchive 1 1798404665 a-2026-12-27.tar.gz.part\n",
        );
        let times: Vec<String> = catalog.unwrap().snapshots.iter().map(|it| time::format(it.time)).collect();
        assert_eq!(times, ["2026-12-01T00:00:00Z", "2026-12-23T04:26:40Z"]);
    }
}
