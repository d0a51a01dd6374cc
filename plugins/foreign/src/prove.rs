//! `prove`: restores a whole backup into a scratch folder, and tries its databases.

mod servers;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::paths::{matches, outermost};
use runbook_backup_core::proof::{Finding, Findings, Grade, Test};
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::catalog::Snapshot;
use crate::databases::{self, Engine};
use crate::dates;
use crate::history::{self, Expected};
use crate::layout::{Layout, Series};
use crate::paths::{append, file_name, is_in, overlap};
use crate::selection::{self, Selection};
use crate::shell::{Ended, Job, check_word};
use crate::survey::Contents;
use crate::words::{list, plain, size};

/// The inputs of `prove`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The backup, as the host reaches it: a repository of restic or borg, an archive, or a folder of archives.
    repository: Text,
    #[input(flatten)]
    access: Access,
    /// The saved host. Archives don't name theirs, so any name will do for them.
    name: String,
    /// Only these folders and files, written as for `foreign/restore`. By default, all that is in the backup.
    #[input(default)]
    paths: Vec<String>,
    /// Dumps that are loaded, each into a container of an image without a network: { "*/dumps/db-*.sql.gz" = "postgres:16" }.
    #[input(default)]
    dumps: BTreeMap<String, String>,
    /// Servers that come back as with `foreign/load`, each in a container without a network. Their places are those of `recovery`.
    #[input(default)]
    servers: BTreeMap<String, servers::Trial>,
    /// A checksum of the mounts in each Compose file, as the inspection has found them. The test fails once they differ.
    #[input(default)]
    definitions: BTreeMap<String, String>,
    /// The projects and containers that the inspection has accounted for. On a host that runs one of them, the test fails for others.
    #[input(default)]
    stacks: Vec<String>,
    /// The images that the recovery pulls. The test fails for one that no registry has.
    #[input(default)]
    images: Vec<String>,
    /// The questions that the inspection has left open. The test fails for them.
    #[input(default)]
    unanswered: Vec<String>,
    /// Folders of databases that were running when they were copied, and of which only the files are checked.
    #[input(default)]
    data_only: Vec<String>,
    /// These inputs of the written recovery: `paths`, `volumes`, `into`, `empty`, `seen` and `left_out`. The test fails if they no longer fit the backup.
    recovery: Option<Selection>,
    /// The `snapshot` of that recovery. The test fails once there is a newer one.
    #[input(default = "")]
    recovery_snapshot: String,
    #[input(flatten)]
    expected: Expected,
    /// The folder that is restored into. Of a series that is too large for it, the databases are restored, and the rest is read.
    #[input(default = "/var/lib/runbook-foreign")]
    scratch: TargetPath,
}

/// The outputs. In a plan, nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Proven {
    /// When the oldest of the snapshots was made.
    time: String,
    /// How old it is, such as "2 days".
    age: String,
    /// The number of files that came back.
    files: u64,
    /// The number of SQLite databases that are intact.
    sqlite: u64,
    /// The number of tables that the dumps had.
    tables: u64,
}

/// The content of the [`note`] after a test restore that has failed.
pub(crate) const FAILED: &str = "failed";

/// Returns the name of the note with the time of the last backup that was proven on a host.
pub(crate) fn note(name: &str) -> String {
    format!("proven {}", plain(name, "-"))
}

pub(crate) fn converge(wanted: Wanted) -> Result<Proven> {
    let machine = Machine::target("host")?;
    let mut backup = Backup::open(&machine, &wanted.repository, &wanted.access)?.sorted(
        &wanted.name,
        &wanted.access,
        &wanted.expected.mounted,
    )?;
    backup.is_urgent = false;
    let mut chosen = backup.newest(&wanted.name, &wanted.access.snapshot)?;
    let only = wanted.paths.iter().map(|path| selection::find(&chosen, path)).collect::<Result<Vec<_>>>()?;
    chosen.retain(|snapshot| only.is_empty() || only.iter().any(|(it, _)| it == snapshot));
    wanted.dumps.iter().flat_map(|(dump, image)| [dump, image]).try_for_each(|word| check_word("dumps", word))?;
    let mut all = Contents::list(&backup, &wanted.name, &chosen)?.series;
    let is_of_newest = only.is_empty() && wanted.access.snapshot.is_empty();
    let misfit = if is_of_newest { misfit(&backup, &wanted, &all, &chosen) } else { Ok(None) };
    let mut items = wanted.recovery.as_ref().and_then(|it| it.items(&chosen).ok()).unwrap_or_default();
    selection::follow_dates(&all, &mut items);
    let fit = selection::check_items(&all, &mut items);
    // A series that newer ones have replaced plays no part in a recovery.
    let used: Vec<&str> = Layout::of(&all).parts.iter().map(|part| all[part.series].snapshot.id.as_str()).collect();
    all.retain(|series| {
        !only.is_empty()
            || match items.is_empty() {
                true => used.contains(&series.snapshot.id.as_str()),
                false => items.iter().any(|it| it.snapshot == series.snapshot),
            }
    });
    let oldest = all.last().context(format!("the backup of {} has nothing to restore", wanted.name))?.snapshot;

    let stage = append(&wanted.scratch, &format!("/.runbook-unpacking-{}", plain(&wanted.name, "-")));
    let bare = backup.shell.without_keys();
    let free = bare.look(Job::of("look_stage_room", [&*wanted.scratch]))?.parse::<u64>();
    let free = free.ok().context("the free room can't be read")?;
    let (mut calls, mut expected) = (Job::default(), 0);
    let (mut findings, mut alarms) = (Findings::new(), Vec::new());
    for series in &all {
        let mut sources: Vec<&str> =
            only.iter().filter(|(it, _)| *it == series.snapshot).map(|(_, path)| path.as_str()).collect();
        // A plain folder may be a whole disk, or have the archives, too.
        if only.is_empty() && series.snapshot.is_tree && fit.is_ok() {
            sources.extend(items.iter().filter(|it| it.snapshot == series.snapshot).map(|it| it.source.as_str()));
        }
        sources.extend(sources.is_empty().then_some("/"));
        let is_wanted = |path: &str| sources.iter().any(|source| overlap(path, source));
        alarms.extend(wanted.expected.alarms(&backup, &wanted.name, series, &is_wanted)?);

        let (root, mut finding) = (format!("{stage}/0"), Finding::Verified);
        calls = calls.then("make_stage").arg(&stage).and(backup.choose(series.snapshot));
        let checks = database_checks(series, &sources, &root, &wanted, &items, &mut findings);
        if room_and_files(series, &sources)?.0 > free - free / 10 {
            sources = database_files(series, &wanted).into_iter().filter(|path| is_wanted(path)).collect();
            finding = Finding::FilesOnly("`scratch` lacks the room, so they were only read".to_owned());
            calls = calls.then("read_snapshot");
        }
        findings.push((series.snapshot.series.clone(), finding));
        let (room, files) = room_and_files(series, &sources)?;
        ensure!(
            room <= free,
            "{} has {} free, and the test needs {}: choose another `scratch`",
            &*wanted.scratch,
            size(free),
            size(room)
        );
        if !sources.is_empty() {
            expected += files;
            calls = calls.then("fetch_into").arg(&root).arg(room.to_string()).args(&sources);
            calls = calls
                .then("look_file_count")
                .args(sources.iter().map(|it| append(&root, it.trim_end_matches('/'))))
                .and(checks);
        }
    }
    let is_before_failure = !wanted.access.snapshot.is_empty()
        && !backup.catalog.choose(&wanted.name, "")?.contains(&oldest)
        && bare.look(Job::of("look_state", [note(&wanted.name)]))? == FAILED;

    let facet = [format!("proof:{}", wanted.name)];
    let record = |grade| {
        let result = match grade {
            Grade::Whole => oldest.time.to_string(),
            Grade::Failed => FAILED.to_owned(),
            Grade::Part => return Ok(()),
        };
        let job = Job::of("write_note", [note(&wanted.name), result]);
        let ended = bare.change("note the test restore on the host", job, |change| change.repeats().alters(&facet))?;
        ended.unwrap_or_default().ok().map(drop)
    };
    let summary = format!("make a test restore of {}, from {}", wanted.name, oldest.said(time::now()));
    let Some(ended) = backup.shell.change(&summary, calls, |change| change.repeats().alters(&facet))? else {
        return record(if only.is_empty() { Grade::Whole } else { Grade::Part }).map(|()| Proven::default());
    };
    let (time, age) = (time::format(oldest.time), time::age(time::now() - oldest.time));
    let mut proven = Proven { time: time.clone(), age, ..Proven::default() };
    let findings = judge(ended, &wanted, expected, &mut proven).and_then(|()| {
        let is_read = findings.iter().any(|(_, it)| matches!(it, Finding::FilesOnly(_)));
        ensure!(expected > 0 || is_read, "the backup of {} has no files", wanted.name);
        ensure!(alarms.is_empty(), "{}", history::explain(&alarms, &time));
        if let Some(why) = misfit.unwrap_or_else(|error| error.message().split(": ").next().map(str::to_owned)) {
            fail!(
                "the written recovery no longer fits the backup: {why}. `runbook inspect` writes both runbooks again"
            );
        }
        ensure!(wanted.unanswered.is_empty(), "{}", crate::outline::unanswered(&wanted.unanswered));
        if !wanted.stacks.is_empty() {
            let running = running(&bare)?.context(DOCKER_IS_SILENT)?;
            let new = list(unsaved(&running, &BTreeSet::from_iter(wanted.stacks.clone())));
            ensure!(
                new.is_empty(),
                "these run here, and wouldn't come back: {new}. Save them, and run `runbook inspect` again"
            );
        }
        if !wanted.images.is_empty() {
            let job = Job::of("find_unpullable", &wanted.images);
            let lines = bare
                .change("look for the images, and pull those in doubt", job, |it| it.repeats())?
                .unwrap_or_default()
                .ok()?;
            let local = list(lines.iter().filter_map(|it| it.strip_prefix("image ")));
            ensure!(
                local.is_empty(),
                "a new host can't pull {local}. Push it to a registry, or take it out of the step's `images`"
            );
        }
        for (name, server) in &wanted.servers {
            let stage =
                append(&wanted.scratch, &format!("/.runbook-{}-{}", plain(&wanted.name, "-"), plain(name, "-")));
            proven.tables +=
                server.run(&backup, &all, &items, &stage).context(format!("test restore of the server {name}"))? as u64;
        }
        Ok(findings)
    });
    let (evidence, no_evidence) = (backup.evidence(oldest)?, bare.look_command(Job::default())?);
    Test { subject: &wanted.name, made: &time, is_whole: only.is_empty(), is_before_failure, evidence, no_evidence }
        .conclude(findings, record)?;
    Ok(proven)
}

/// Says what the written recovery would miss of the newest snapshots. Fails if the recovery would.
fn misfit(backup: &Backup<'_>, wanted: &Wanted, all: &[Series<'_>], chosen: &[&Snapshot]) -> Result<Option<String>> {
    if let Some(newer) = backup.passed_over(&wanted.name, &wanted.recovery_snapshot)? {
        return Ok(Some(format!("it {newer}")));
    }
    if wanted.recovery.iter().flat_map(|it| it.paths.iter().chain(it.into.keys())).any(|it| it.contains("#earlier:")) {
        return Ok(Some("it takes some data from an earlier night, since the newest lacked them".to_owned()));
    }
    let sums = mount_sums(backup, all, &Vec::from_iter(wanted.definitions.keys().cloned()))?;
    if let Some((file, _)) = wanted.definitions.iter().find(|(file, sum)| sums.get(*file) != Some(sum)) {
        return Ok(Some(format!("{file} is gone, or has other mounts")));
    }
    let Some(recovery) = wanted.recovery.as_ref().filter(|it| !it.is_empty()) else { return Ok(None) };
    let new = recovery.missed(all, chosen)?;
    Ok((!new.is_empty()).then(|| format!("it doesn't restore {}", list(new))))
}

pub(crate) const DOCKER_IS_SILENT: &str = "Docker doesn't answer, so it may have stacks that the backup lacks";

/// Returns the projects and containers that run on the host with data, if Docker answers.
pub(crate) fn running(shell: &crate::shell::Shell<'_>) -> Result<Option<Vec<String>>> {
    let text = shell.look(Job::new("look_running_stacks"))?;
    let names = text.lines().filter(|it| !it.is_empty() && !it.starts_with("runbook-"));
    Ok(names.map(|it| (it != "?").then(|| it.to_owned())).collect())
}

/// Returns those of them that aren't known, if the host is the saved one.
pub(crate) fn unsaved<'r>(running: &'r [String], known: &BTreeSet<String>) -> BTreeSet<&'r String> {
    running.iter().filter(|name| !known.contains(*name) && running.iter().any(|it| known.contains(it))).collect()
}

/// Returns a checksum of the mounts in each of some Compose files, which are given as `SERIES:/PATH`.
pub(crate) fn mount_sums(
    backup: &Backup<'_>,
    all: &[Series<'_>],
    files: &[String],
) -> Result<BTreeMap<String, String>> {
    let mut sums = BTreeMap::new();
    for series in all {
        let own = files.iter().filter_map(|it| Some((it.clone(), series.tonight(it.strip_prefix(&series.said(""))?))));
        let (names, paths): (Vec<_>, Vec<_>) = own.filter(|it| !series.tree.lacks(&it.1)).unzip();
        if !paths.is_empty() {
            sums.extend(
                names.into_iter().zip(
                    backup.look_into(series.snapshot, Job::of("look_mount_sums", paths))?.lines().map(str::to_owned),
                ),
            );
        }
    }
    Ok(sums)
}

/// Returns the room that paths of a snapshot take, and the number of their files.
fn room_and_files(series: &Series<'_>, paths: &[&str]) -> Result<(u64, u64)> {
    paths.iter().try_fold((0, 0), |(room, files), path| {
        let entry =
            series.tree.get(path).context(format!("the backup has no {path}, or it's too deep to be counted"))?;
        Ok((room + entry.amount().room(), files + entry.files))
    })
}

/// Returns the files that [`database_checks`] reads.
fn database_files<'s>(series: &'s Series<'_>, wanted: &Wanted) -> Vec<&'s str> {
    let dumps = databases::find_dumps(0, series).into_iter().map(|it| it.source);
    let files =
        databases::find_files(0, series).into_iter().filter(|it| it.engine == Engine::Sqlite).map(|it| it.source);
    let known = BTreeSet::from_iter(dumps.chain(files));
    outermost(series.tree.all_in("/").filter(|(_, entry)| entry.is_file).map(|(path, _)| path).filter(|path| {
        known.contains(path.trim_end_matches("-wal").trim_end_matches("-journal"))
            || wanted.dumps.keys().any(|pattern| matches(pattern, path))
    }))
}

/// Fails unless all files have come back, and all dumps were tried. Fills in the counts.
fn judge(ended: Ended, wanted: &Wanted, expected: u64, proven: &mut Proven) -> Result<()> {
    let said = ended.ok().context(format!("test restore of {}", wanted.name))?;
    let values =
        |word: &str| said.iter().filter_map(|line| line.strip_prefix(word)).map(str::to_owned).collect::<Vec<_>>();
    let sum = |word: &str| values(word).iter().filter_map(|number| number.parse::<u64>().ok()).sum::<u64>();
    let (files, unread) = (sum("files "), values("warning: missing or incomplete"));
    ensure!(unread.is_empty(), "some files can't be read");
    ensure!(files == expected, "the backup lists {expected} files, but {files} came back");
    let tried = values("tried ");
    let missing: Vec<&String> = wanted.dumps.keys().filter(|pattern| !tried.contains(pattern)).collect();
    ensure!(missing.is_empty(), "the backup has no dump {}", list(missing));
    (proven.files, proven.sqlite, proven.tables) = (files, values("sqlite ").len() as u64, sum("tables "));
    Ok(())
}

/// Returns the calls that try the databases of a snapshot, and adds those that can't be tried to the findings.
fn database_checks(
    series: &Series<'_>,
    sources: &[&str],
    root: &str,
    wanted: &Wanted,
    items: &[selection::Item<'_>],
    findings: &mut Findings,
) -> Job {
    let is_restored = |path: &str| sources.iter().any(|source| is_in(path, source));
    let dumps: Vec<_> = databases::find_dumps(0, series).into_iter().filter(|dump| is_restored(&dump.source)).collect();
    let sqlite_dumps: Vec<_> = dumps.iter().filter(|dump| dump.engine == Some(Engine::Sqlite)).collect();
    let mut calls = Job::default();
    for dump in &sqlite_dumps {
        calls.add("build_sqlite", [root, &dump.source, root, &dump.source]);
        calls.add("check_sqlite", [root, &dump.source]);
    }
    for files in databases::find_files(0, series).into_iter().filter(|files| is_restored(&files.source)) {
        let has_dump = sqlite_dumps.iter().any(|dump| dump.name == dates::stem(file_name(&files.source)));
        let mut places = items
            .iter()
            .filter(|it| it.snapshot == series.snapshot)
            .filter_map(|it| Some(append(&it.place, crate::paths::below(&files.source, &it.source)?)));
        let is_tried = places.any(|place| wanted.servers.values().any(|it| is_in(&place, &it.data)));
        match files.engine {
            Engine::Sqlite if has_dump => {}
            Engine::Sqlite => calls.add("check_sqlite", [root, &files.source]),
            engine if files.is_hot && wanted.dumps.is_empty() && !is_tried => {
                let why = format!("{} was running when it was copied", engine.name());
                let finding = match wanted.data_only.iter().any(|it| is_in(&files.source, it)) {
                    true => Finding::FilesOnly(why),
                    false => Finding::Skipped(format!("{why}. Save a dump, or add the folder to `data_only`")),
                };
                findings.push((files.source, finding));
            }
            _ => {}
        }
    }
    if wanted.dumps.is_empty() && wanted.servers.is_empty() && dumps.len() > sqlite_dumps.len() {
        let others = dumps.iter().filter(|dump| dump.engine != Some(Engine::Sqlite)).map(|dump| &dump.source);
        findings
            .push((list(others), Finding::FilesOnly("`dumps` doesn't name them, so they aren't loaded".to_owned())));
    }
    wanted.dumps.iter().for_each(|(pattern, image)| calls.add("try_dump", [image, root, pattern]));
    calls
}
