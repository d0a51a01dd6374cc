//! Reads the files of a backup that tell what it is: Compose files, Docker's records, configurations and dumps.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use runbook_backup_core::machine::is_among;
use runbook_sdk::prelude::*;

use super::Hints;
use crate::backup::Backup;
use crate::catalog::Snapshot;
use crate::databases::{self, Configured, Dump, Engine, is_named_like_a_dump};
use crate::layout::Series;
use crate::paths::{file_name, is_in, join, parent};
use crate::records::{self, Record};
use crate::shell::Job;
use crate::stacks::{StackFiles, is_stack_file};
use crate::words::telling;

/// The most series of a host that are listed.
const MOST_SERIES: usize = 200;

/// The most bytes of a snapshot's texts that are read.
const MOST_TEXT: u64 = 3_000_000;

/// The most files of a snapshot that are read to see whether they're dumps, of those that are named so and of the others.
const MOST_DUMPS: usize = 40;

/// The size up to which such files are fetched together.
const SMALL: u64 = 1 << 19;

/// The folders whose Compose files and dumps are those of other people's programs.
const FOREIGN: &str =
    "node_modules site-packages .devcontainer .git .cache .cargo /usr/share /usr/lib /var/lib/dpkg /var/log";

/// The files that are certainly no dumps.
const NO_DUMPS: &str = "*.jpg *.jpeg *.png *.heic *.webp *.gif *.mp3 *.flac *.mp4 *.mkv *.mov *.pdf *.iso *.zip *.json *.yml \
    *.yaml *.log *.md *.sh *.py *.php *.js *.html *.css *.conf *.env *.tgz *.tar.* /etc /usr /boot /var/cache containers";

/// The listings and files that have been read of a backup.
#[derive(Default)]
pub(crate) struct Contents<'a> {
    /// The newest comes first.
    pub(crate) series: Vec<Series<'a>>,
    /// The files of each stack, with the index of their series. Those on the host have none.
    pub(crate) stacks: Vec<(Option<usize>, StackFiles)>,
    /// The dumps, with newer ones that can't be used.
    pub(crate) dumps: Vec<Dump>,
    pub(crate) configured: Vec<Configured>,
    pub(crate) records: Vec<Record>,
    /// The files that should have told something, and can't be read.
    pub(crate) unread: Vec<String>,
    /// The volume of each location of autorestic.
    pub(crate) locations: BTreeMap<String, String>,
    /// The projects and containers that run on the host with data.
    pub(crate) running: Vec<String>,
    pub(crate) fstab: String,
    pub(crate) host_name: String,
    /// The folder of the backup itself.
    pub(crate) folder: Option<String>,
}

impl<'a> Contents<'a> {
    /// Lists the files of snapshots.
    pub(crate) fn list(backup: &Backup<'_>, name: &str, chosen: &[&'a Snapshot]) -> Result<Self> {
        ensure!(
            chosen.len() <= MOST_SERIES,
            "{name} has {} series, and at most {MOST_SERIES} can be read",
            chosen.len()
        );
        let series =
            |snapshot: &&'a Snapshot| Ok(Series::new(backup.catalog.tool, name, snapshot, backup.tree(snapshot)?));
        let series = chosen.iter().filter(|snapshot| !snapshot.is_add_on()).map(series).collect::<Result<_>>()?;
        Ok(Self { series, ..Self::default() })
    }

    pub(crate) fn read(mut self, backup: &Backup<'_>, hints: &Hints) -> Result<Self> {
        (self.configured, self.folder) = (hints.databases.clone(), backup.folder());
        let mut all = Vec::new();
        for index in 0..self.series.len() {
            let texts = self.read_texts(backup, index)?;
            for record in Record::find(index, &texts) {
                match record {
                    Ok(record) if self.records.iter().any(|it| it.service.name == record.service.name) => {}
                    Ok(record) => self.records.push(record),
                    Err(path) => self.unread.push(path),
                }
            }
            all.push((Some(index), texts));
        }
        if !hints.compose.is_empty() {
            all.push((None, backup.texts(None, Job::of("look_host_texts", &hints.compose))?));
        }
        for (index, texts) in all {
            self.add_stacks(backup, index, texts)?;
        }
        for (index, series) in self.series.iter().enumerate() {
            self.dumps.extend(read_dumps(backup, index, series, !self.stacks.is_empty() || !self.records.is_empty())?);
        }
        if !self.stacks.is_empty() || !self.records.is_empty() {
            match crate::prove::running(&backup.shell)? {
                Some(running) => self.running = running,
                None => warn!("{}", crate::prove::DOCKER_IS_SILENT),
            }
        }
        Ok(self)
    }

    fn read_texts(&mut self, backup: &Backup<'_>, index: usize) -> Result<BTreeMap<String, String>> {
        let Series { snapshot, tree, .. } = &self.series[index];
        let is_vital = |path: &str| {
            records::FILES.contains(&file_name(path))
                || is_among("*compose*.y*ml .env /etc/fstab /etc/hostname bootstrap/manifest.json", path)
        };
        let files =
            tree.files_in("/").filter(|(path, _)| (is_stack_file(path) || is_vital(path)) && !is_among(FOREIGN, path));
        let (mut files, mut room) = (Vec::from_iter(files), MOST_TEXT);
        files.sort_by_key(|(path, _)| (!is_vital(path), path.matches('/').count()));
        let vital = Vec::from_iter(files.iter().map(|it| it.0).filter(|it| is_vital(it)));
        files.retain(|(_, it)| {
            it.bytes <= 1 << 18 && room.checked_sub(it.bytes + 2000).map(|left| room = left).is_some()
        });
        let links = tree.all_in("/").filter(|it| is_vital(it.0) && !is_among(FOREIGN, it.0));
        let links = Vec::from_iter(links.filter_map(|(path, it)| Some((path, join(parent(path), it.link.as_ref()?)))));
        let targets = links
            .iter()
            .map(|it| it.1.as_str())
            .filter(|it| tree.get(it).is_some_and(|it| it.is_file && it.bytes <= 1 << 18));
        let job = Job::of("look_texts", BTreeSet::from_iter(files.iter().map(|it| it.0).chain(targets)));
        let mut texts = if files.is_empty() { BTreeMap::new() } else { backup.texts(Some(snapshot), job)? };
        for (path, target) in &links {
            texts.extend(texts.get(target).map(|text| ((*path).to_owned(), text.clone())));
        }
        self.unread.extend(
            vital
                .into_iter()
                .chain(links.iter().map(|it| it.0))
                .filter(|it| !texts.contains_key(*it))
                .map(str::to_owned),
        );

        self.fstab.extend(texts.get("/etc/fstab").cloned());
        self.host_name.extend(texts.get("/etc/hostname").cloned());
        for (path, text) in &texts {
            self.configured.extend(text.contains("_databases:").then(|| Configured::read(text)).into_iter().flatten());
            let document = path.contains("autorestic").then(|| runbook_yaml::from_str::<Value>(text).ok()).flatten();
            for (name, location) in document.iter().filter_map(|it| it["locations"].as_object()).flatten() {
                let from =
                    location["from"].as_str().or(location["from"][0].as_str()).filter(|_| location["type"] == "volume");
                self.locations.extend(from.map(|volume| (name.to_lowercase(), volume.to_owned())));
            }
        }
        Ok(texts)
    }

    fn add_stacks(&mut self, backup: &Backup<'_>, index: Option<usize>, texts: BTreeMap<String, String>) -> Result<()> {
        let (found, series) =
            (StackFiles::find(&Rc::new(texts.clone()), &self.records), index.map(|it| &self.series[it]));
        if found.is_empty() {
            return Ok(());
        }
        let needed = BTreeSet::from_iter(found.iter().flat_map(StackFiles::needed));
        let is_there =
            |path: &String| series.and_then(|it| it.tree.get(path)).is_some_and(|it| it.is_file && it.bytes <= 1 << 18);
        let job = series.map(|_| Job::of("look_texts", needed.into_iter().filter(is_there))).unwrap_or_default();
        let job = found.iter().enumerate().fold(job, |job, (at, files)| job.and(files.resolving(&at.to_string())));
        let texts =
            Rc::new(BTreeMap::from_iter(texts.into_iter().chain(backup.texts(series.map(|it| it.snapshot), job)?)));
        for (at, mut files) in found.into_iter().enumerate() {
            (files.resolved, files.texts) = (texts.get(&at.to_string()).cloned(), texts.clone());
            // Compose has got no links.
            let is_link = |path: &String| series.and_then(|it| it.tree.get(path)).is_some_and(|it| it.link.is_some());
            if files.needed().iter().any(is_link) {
                files.resolved = None;
                files
                    .env_files
                    .extend(Some(join(&files.found_in, ".env")).filter(|it| is_link(it) && files.env_files.is_empty()));
            }
            self.stacks.push((index, files));
        }
        Ok(())
    }
}

/// Looks into the files that may be dumps, and for a damaged one, into those of the nights before.
pub(crate) fn read_dumps(
    backup: &Backup<'_>,
    index: usize,
    series: &Series<'_>,
    under_any_name: bool,
) -> Result<Vec<Dump>> {
    let hooks = databases::find_dumps(index, series).into_iter().filter(|it| it.server.is_some());
    let (hooks, mut dumps): (Vec<_>, Vec<_>) =
        hooks.partition(|it| matches!(it.engine, Some(Engine::Postgres | Engine::MySql)));
    let (tree, servers) = (&series.tree, databases::find_files(index, series));
    let is_other = |path: &str| {
        under_any_name
            && !is_among(NO_DUMPS, &path.to_lowercase())
            && !path.contains("borgmatic/")
            && !servers.iter().any(|it| it.engine != Engine::Sqlite && is_in(path, &it.source))
    };
    let paths = tree
        .files_in("/")
        .map(|it| it.0)
        .filter(|it| (is_named_like_a_dump(it) || is_other(it)) && !is_among(FOREIGN, it));
    let (mut families, bytes) = (databases::families(index, series, paths), |it: &Dump| tree.nearest(&it.source).bytes);
    // Applications have many migrations, but those are old.
    let sounds_like_one = |path: &str| {
        path.contains("backup") || telling(path).iter().any(|it| is_among("*dump* *sql db database* export*", it))
    };
    families.sort_by_cached_key(|it| (!sounds_like_one(&it[0].source), -it[0].time));
    let mut left = [MOST_DUMPS, MOST_DUMPS, MOST_DUMPS / 5];
    families.retain(|it| {
        let kind = if is_named_like_a_dump(&it[0].source) { 0 } else { 1 + usize::from(bytes(&it[0]) > SMALL) };
        (kind == 0 || it.iter().any(|it| bytes(it) > 200))
            && left[kind].checked_sub(1).map(|rest| left[kind] = rest).is_some()
    });
    families.extend(hooks.into_iter().map(|it| vec![it]));

    for age in 0..30 {
        families.retain(|it| it.len() > age);
        if families.is_empty() {
            break;
        }
        let due = families.iter().map(|it| &it[age]);
        let job = Job::of("look_at_copies", due.clone().filter(|it| bytes(it) <= SMALL).map(|it| &it.source));
        let texts =
            backup.texts(Some(series.snapshot), due.fold(job, |job, it| job.then("look_dump").arg(&it.source)))?;
        families.retain(|family| {
            let facts =
                texts.get(&family[age].source).into_iter().flat_map(|it| it.lines()).map(str::to_owned).collect();
            let mut dump = Dump { facts, ..family[age].clone() };
            let (is_stub, is_named) = (bytes(&dump) < 400, is_named_like_a_dump(&dump.source) || dump.server.is_some());
            let kind = dump.all("kind").next();
            dump.engine = match kind {
                Some("custom" | "postgres") => Some(Engine::Postgres),
                Some("mysql") => Some(Engine::MySql),
                Some("other" | "unread") => None,
                _ if is_named
                    && (bytes(&dump) < 40
                        || family.len() > 1
                        || sounds_like_one(crate::paths::parent(&dump.source))) =>
                {
                    None
                }
                _ => return is_stub && age < 3,
            };
            let goes_on = !dump.is_usable() && (is_stub || dump.engine.is_some() || dump.all("kind").eq(["unread"]));
            dumps.push(dump);
            goes_on
        });
    }
    Ok(dumps)
}
