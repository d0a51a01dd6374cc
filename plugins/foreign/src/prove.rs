//! `prove`: restores a whole backup into a scratch folder, and tries its databases.

use std::collections::BTreeMap;

use runbook_backup_core::proof::{Finding, Findings, Grade, Test};
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup};
use crate::databases::{self, Engine};
use crate::dates;
use crate::history::Expected;
use crate::layout::{Layout, Series};
use crate::paths::{append, file_name, is_within, overlap};
use crate::restore::room_for;
use crate::selection;
use crate::shell::{self, Calls, check_word};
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
    /// Folders of databases that were running when they were copied, and of which only the files are checked.
    #[input(default)]
    data_only: Vec<String>,
    #[input(flatten)]
    expected: Expected,
    /// A folder with room for the largest series.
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
    let backup = Backup::open(&machine, &wanted.repository, &wanted.access)?;
    let mut chosen = backup.catalog.choose(&wanted.name, &wanted.access.snapshot)?;
    let only = wanted.paths.iter().map(|path| selection::find(&chosen, path)).collect::<Result<Vec<_>>>()?;
    chosen.retain(|snapshot| only.is_empty() || only.iter().any(|(it, _)| it == snapshot));
    wanted.dumps.iter().flat_map(|(dump, image)| [dump, image]).try_for_each(|word| check_word("dumps", word))?;
    let mut all = Contents::list(&backup, &wanted.name, &chosen)?.series;
    // A series that newer ones have replaced plays no part in a recovery.
    let used: Vec<&str> = Layout::of(&all).parts.iter().map(|part| all[part.series].snapshot.id.as_str()).collect();
    all.retain(|series| !only.is_empty() || used.contains(&series.snapshot.id.as_str()));
    let oldest = all.last().context(format!("the backup of {} has nothing to restore", wanted.name))?.snapshot;

    let stage = append(&wanted.scratch, &format!("/.runbook-unpacking-{}", plain(&wanted.name, "-")));
    let (mut calls, mut expected, mut room) = (Calls::default(), 0, 0);
    let (mut findings, mut alarms) = (Findings::new(), Vec::new());
    for series in &all {
        let mut sources: Vec<&str> =
            only.iter().filter(|(it, _)| *it == series.snapshot).map(|(_, path)| path.as_str()).collect();
        sources.extend(sources.is_empty().then_some("/"));
        let entries = sources.iter().map(|path| {
            series.tree.get(path).context(format!("the backup has no {path}, or it's too deep to be counted"))
        });
        let entries = entries.collect::<Result<Vec<_>>>()?;
        let bytes: u64 = entries.iter().map(|entry| room_for(entry.bytes, entry.files)).sum();
        expected += entries.iter().map(|entry| entry.files).sum::<u64>();
        room = room.max(bytes);

        let root = format!("{stage}/0");
        calls.add("make_stage", [&stage]);
        calls.append(backup.choose(series.snapshot));
        calls.add("fetch_into", [root.as_str(), &bytes.to_string()].into_iter().chain(sources.iter().copied()));
        calls.add("look_count", [&root]);
        calls.append(database_checks(series, &sources, &root, &wanted, &mut findings));
        findings.push((series.snapshot.series.clone(), Finding::Verified));
        let is_wanted = |path: &str| sources.iter().any(|source| overlap(path, source));
        alarms.extend(wanted.expected.alarms(&backup, &wanted.name, series, &is_wanted)?);
    }
    let free: u64 = backup
        .shell
        .without_keys()
        .look(Calls::of("look_room", [&*wanted.scratch]))?
        .trim()
        .parse()
        .ok()
        .context("the free room can't be read")?;
    ensure!(
        free > room,
        "{} has {} free, and the test needs {}: choose another `scratch`",
        &*wanted.scratch,
        size(free),
        size(room)
    );

    let summary = format!("make a test restore of {}, from {}", wanted.name, oldest.said(dates::now()));
    let change = backup.shell.change_command(calls).follow().change(summary).harmless().repeats();
    let record = |grade| {
        let result = if grade == Grade::Failed { FAILED.to_owned() } else { oldest.time.to_string() };
        let calls = Calls::of("write_note", [note(&wanted.name), result]);
        let change = backup.shell.without_keys().change_command(calls).change("note the test restore on the host");
        let change = change.harmless().repeats().alters([format!("proof:{}", wanted.name)]);
        (grade != Grade::Part).then(|| change.run()).transpose().map(drop)
    };
    let Outcome::Done(output) = change.alters([format!("proof:{}", wanted.name)]).run_unjudged()? else {
        return record(if only.is_empty() { Grade::Whole } else { Grade::Part }).map(|()| Proven::default());
    };
    let (time, age) = (dates::write(oldest.time), time::age(dates::now() - oldest.time));
    let mut proven = Proven { time: time.clone(), age, ..Proven::default() };
    let findings = judge(&output, &wanted, expected, &mut proven).and_then(|()| {
        ensure!(
            alarms.is_empty(),
            "data may have been lost:\n{}\nKeep those snapshots. If the change is right, give the step accept = \"{time:.10}\"",
            alarms.join("\n")
        );
        Ok(findings)
    });
    let (evidence, no_evidence) = (backup.evidence(oldest), backup.shell.without_keys().look_command(Calls::default()));
    Test { subject: &wanted.name, made: &time, is_whole: only.is_empty(), evidence, no_evidence }
        .conclude(findings, record)?;
    Ok(proven)
}

/// Fails unless all files have come back, and all dumps were tried. Fills in the counts.
fn judge(output: &Output, wanted: &Wanted, expected: u64, proven: &mut Proven) -> Result<()> {
    let said = shell::text(output).context(format!("test restore of {}", wanted.name))?;
    shell::pass_on_warnings(&said);
    let values =
        |word: &str| said.lines().filter_map(|line| line.strip_prefix(word)).map(str::to_owned).collect::<Vec<_>>();
    let sum = |word: &str| values(word).iter().filter_map(|number| number.parse::<u64>().ok()).sum::<u64>();
    let files = sum("files ");
    ensure!(files == expected, "the backup lists {expected} files, but {files} came back");
    ensure!(files > 0, "the backup of {} has no files", wanted.name);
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
    findings: &mut Findings,
) -> Calls {
    let is_restored = |path: &str| sources.iter().any(|source| is_within(path, source));
    let dumps: Vec<_> = databases::find_dumps(0, series).into_iter().filter(|dump| is_restored(&dump.source)).collect();
    let sqlite_dumps: Vec<_> = dumps.iter().filter(|dump| dump.engine == Some(Engine::Sqlite)).collect();
    let mut calls = Calls::default();
    for dump in &sqlite_dumps {
        calls.add("build_sqlite", [root, &dump.source, root, &dump.source]);
        calls.add("check_sqlite", [root, &dump.source]);
    }
    for files in databases::find_files(0, series).into_iter().filter(|files| is_restored(&files.source)) {
        let has_dump = sqlite_dumps.iter().any(|dump| dump.name == dates::stem(file_name(&files.source)));
        match files.engine {
            Engine::Sqlite if has_dump => {}
            Engine::Sqlite => calls.add("check_sqlite", [root, &files.source]),
            engine if files.is_hot && wanted.dumps.is_empty() => {
                let why = format!("{} was running when it was copied", engine.name());
                let finding = match wanted.data_only.iter().any(|it| is_within(&files.source, it)) {
                    true => Finding::FilesOnly(why),
                    false => Finding::Skipped(format!("{why}. Save a dump, or add the folder to `data_only`")),
                };
                findings.push((files.source, finding));
            }
            _ => {}
        }
    }
    if wanted.dumps.is_empty() && dumps.len() > sqlite_dumps.len() {
        let others = dumps.iter().filter(|dump| dump.engine != Some(Engine::Sqlite)).map(|dump| &dump.source);
        findings
            .push((list(others), Finding::FilesOnly("`dumps` doesn't name them, so they aren't loaded".to_owned())));
    }
    wanted.dumps.iter().for_each(|(pattern, image)| calls.add("try_dump", [image, root, pattern]));
    calls
}
