//! `save`: folders, volumes and databases as one snapshot.

use runbook_backup_core::claim::SUSPECT_TAG;
use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::measure::Amount;
use runbook_backup_core::paths::{is_in, join};
use runbook_backup_core::repository::{BackupSummary, restic_error};
use runbook_backup_core::snapshots::Snapshots;
use runbook_sdk::prelude::*;

use crate::inputs::Save;
use crate::items::{self, Volumes};
use crate::repository::{Backups, check_databases, is_own, name_dropped, said, seconds_now};
use crate::shell::{SAVE, SAVE_SYSTEM, USERS, call};

/// The start of the folders in which other actions stage data that they have judged themselves.
const STAGED: &str = "/run/runbook-";

/// What is in a snapshot.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Part {
    /// A path, the name of a volume, or a database.
    pub(crate) name: String,
    /// Size in bytes.
    pub(crate) size: u64,
    /// Number of files.
    pub(crate) files: u64,
    /// What was found in a database, such as "12 tables with 3456 rows, loaded".
    pub(crate) inside: Option<String>,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Saved {
    /// ID of the snapshot.
    pub(crate) snapshot: String,
    /// When it was made.
    time: String,
    /// Total size in bytes.
    size: u64,
    /// Bytes that were new to the repository.
    pub(crate) added: u64,
    /// What's in the snapshot.
    parts: Vec<Part>,
}

pub(crate) fn converge(input: Save) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let Save { paths, exclude, volumes, databases, stop_containers, stop_services, tags, .. } = &input;
    ensure!(
        !(paths.is_empty() && volumes.is_empty() && databases.is_empty()),
        "nothing to save: give `paths`, `volumes` or `databases`"
    );
    check_databases(databases)?;
    for (what, words) in [("paths", paths), ("exclude", exclude), ("volumes", volumes), ("tags", tags)] {
        check(what, words)?;
    }
    check("attach", &input.attach)?;
    check("stop_containers", stop_containers)?;
    check("stop_services", stop_services)?;
    if let Some(wrong) = paths.iter().chain(&input.attach).find(|path| !path.starts_with('/')) {
        invalid!("paths: {wrong:?} is not absolute");
    }
    let (backups, began) = (Backups::new(&machine, input.key(), tags), seconds_now());
    backups.clean_up_after_power_cut()?;
    let listed = backups.list().if_known()?;
    let all = listed.as_ref().map(|listed| backups.snapshots_if_any(listed)).transpose()?.flatten();
    if let (Some(listed), None, false) = (&listed, &all, input.create) {
        fail!("there is no repository yet: {}\n`create = true` creates it", restic_error(listed));
    }
    let (all, quiet) = (all.unwrap_or_default(), [stop_containers.as_slice(), stop_services.as_slice()].concat());
    if !quiet.is_empty() {
        backups.release_at_end(&quiet)?;
    }
    let ledger = compare(&backups, &all, &input).if_known()?.unwrap_or_default();
    name_dropped(&ledger, &all, paths);
    let stored = serde_json::to_string(&ledger)?;
    let night = Night { is_whole_host: false, ledger: &ledger, stored, options: Vec::new() };
    let Some(saved) = store(&backups, &all, &input, night)? else { return Ok(Saved::default()) };
    let snapshot = backups.snapshot(&backups.all()?, Some(&saved.snapshot), &[])?;
    if !tags.iter().any(|tag| tag == SUSPECT_TAG) {
        backups.receipt(&snapshot.id, &began.to_string())?;
    }
    Ok(Saved { snapshot: snapshot.id, time: snapshot.time, ..saved })
}

/// A night that has been compared, and is about to be stored.
pub(crate) struct Night<'n> {
    pub(crate) is_whole_host: bool,
    pub(crate) ledger: &'n Ledger,
    /// The text of its `ledger.json`.
    pub(crate) stored: String,
    /// Further options for restic.
    pub(crate) options: Vec<String>,
}

/// Makes the snapshot, and checks it. Fails if it's suspect, and returns `None` in a plan.
pub(crate) fn store(backups: &Backups<'_>, all: &Snapshots, input: &Save, night: Night<'_>) -> Result<Option<Saved>> {
    let (Save { paths, exclude, volumes, databases, tags, name, .. }, ledger) = (input, night.ledger);
    let quiet = [input.stop_containers.as_slice(), input.stop_services.as_slice()].concat();
    let is_large = night.is_whole_host || ledger.scan_option().is_some();
    // The action that has found it suspect also ends the run.
    let is_judged = tags.iter().any(|tag| tag == SUSPECT_TAG);
    let mut alarms = ledger.alarms(all);
    alarms.extend((is_judged && alarms.is_empty()).then(|| "it may have lost data".to_owned()));
    let Some(lines) = save(backups, all, input, night, summary(name, paths, volumes, databases, &quiet))? else {
        alarms.iter().for_each(|alarm| warn!("{alarm}"));
        return backups.receipt_to_come().map(|()| None);
    };
    let BackupSummary { id, added, files, .. } = &BackupSummary::read(&lines)?;
    let parts = parts(backups, id, files.filter(|_| is_large), &lines, ledger)?;
    for (link, folder) in lines.iter().filter_map(|line| line.strip_prefix("link\t")?.split_once('\t')) {
        if !paths.iter().chain(exclude).any(|path| is_in(folder, path)) {
            let fault = format!("{link} is a link, and is saved without the folder {folder}");
            report_incomplete(backups, id, &fault)?;
            fail!("{fault}. Add that to `paths`, or else to `exclude`");
        }
    }
    if !alarms.is_empty() {
        backups.report_suspect(&alarms)?;
        ensure!(is_judged, "{}", ledger.explain(&alarms));
    }
    if let Some(why) = lines.iter().find_map(|line| line.strip_prefix("stale: ")) {
        backups.report_suspect(&[why.to_owned()])?;
        fail!("{why}, so the backup lacks its newest data. The rest is saved");
    }
    let size = parts.iter().map(|part| part.size).sum();
    Ok(Some(Saved { snapshot: id.clone(), time: String::new(), size, added: *added, parts }))
}

/// Compares each item with its last good copy, and returns tonight's ledger.
fn compare(backups: &Backups<'_>, all: &Snapshots, input: &Save) -> Result<Ledger> {
    if let Some(text) = &input.ledger {
        let (mut ledger, [path]) = (serde_json::from_str::<Ledger>(text)?, &input.paths[..]) else {
            invalid!("`ledger` goes with one path");
        };
        ledger.items = ledger.items.into_values().map(|record| (join("/", path), record)).collect();
        return Ok(ledger);
    }
    if input.paths.iter().chain(&input.attach).any(|path| path.starts_with(STAGED)) {
        return Ok(Ledger::default());
    }
    let (host, name) = (backups.host(), &input.name);
    let nights = Vec::from_iter(all.0.iter().filter(|it| is_own(it, name)));
    let mut ledger = Ledger::continued(&nights, all, |night| backups.ledger(night))?;
    let volumes = Volumes::look(&host, input)?;
    if !volumes.hidden.is_empty() {
        backups.release_at_end(&[])?;
    }
    for volume in &volumes.hidden {
        let mount =
            host.change(format!("mount the volume {volume}"), USERS, &[call(name, "hold_volume").arg(volume)])?;
        mount.with(|change| change.repeats().alters([backups.facet()])).run_all()?;
    }
    let items = items::list(&host, input, &volumes)?;
    if let Some(last) = nights.last().filter(|_| ledger.items.is_empty() && ledger.kept.is_empty()) {
        ledger = items::derived(backups, last, &items)?.inherited(last, all);
    }
    ledger.add_night_after_rollbacks(&host, &items, &input.answers, all, |night| backups.ledger(night))?;
    Ok(ledger)
}

/// Makes the snapshot, and returns the script's lines, or `None` in a plan.
fn save(
    backups: &Backups<'_>,
    all: &Snapshots,
    input: &Save,
    Night { is_whole_host, ledger, stored, options }: Night<'_>,
    summary: String,
) -> Result<Option<Vec<String>>> {
    let (kit, job) = match is_whole_host {
        true => (SAVE_SYSTEM, call(&input.name, "save_system_too").then("save_backup")),
        false => (SAVE, call(&input.name, "save_backup")),
    };
    // A sandbox doesn't see the host's temporary files.
    let files =
        if backups.site.sandbox.is_some() { ["/run/ledger", "/run/options"] } else { ["{ledger}", "{options}"] };
    let mut job = job.arg(input.create.to_string()).args(files);
    let lists = [
        ("-paths", &input.paths),
        ("-exclude", &input.exclude),
        ("-volumes", &input.volumes),
        ("-databases", &input.databases),
        ("-containers", &input.stop_containers),
        ("-services", &input.stop_services),
        ("-tags", &input.tags),
        ("-attach", &input.attach),
    ];
    for (word, list) in lists {
        job = job.arg(word).args(list);
    }
    let tags = ledger.tags().into_iter().filter(|tag| !input.tags.contains(tag)).chain([all.next_tag(&input.name)]);
    let tags = tags.chain(ledger.totals_tag());
    let scan = ledger.scan_option().filter(|_| !all.0.is_empty()).map(|option| format!("{option}\n"));
    let options =
        scan.into_iter().chain(options.into_iter().map(|it| it + "\n")).chain(tags.map(|tag| format!("--tag={tag}\n")));
    let mut command = backups.site.change_command(kit, &[job])?.follow();
    for (file, text) in files.into_iter().zip([stored, String::from_iter(options)]) {
        let Some(enter) = &backups.site.sandbox else {
            command = command.temporary_file(file.trim_matches(['{', '}']), text);
            continue;
        };
        let write = backups.site.machine.cmd(enter).args(["sh", "-c", "cat > \"$0\"", file]).stdin(text).privileged();
        write.change(format!("write {file} there")).harmless().repeats().run()?;
    }
    let results =
        backups.site.batch(summary, command, 1).with(|change| change.repeats().alters([backups.facet()])).run()?;
    let Some(ended) = results.and_then(|mut all| all.pop()) else { return Ok(None) };
    ensure!(ended.code == 0, "saving {}: {}", input.name, restic_error(&ended));
    ended.pass_on_warnings();
    Ok(Some(ended.lines))
}

/// Counts what the snapshot has of each item. Fails if that is much less than was there.
fn parts(backups: &Backups<'_>, id: &str, files: Option<u64>, lines: &[String], ledger: &Ledger) -> Result<Vec<Part>> {
    let items = lines.iter().filter_map(|line| line.strip_prefix("item\t")?.split_once('\t'));
    let (names, paths): (Vec<&str>, Vec<String>) = items.map(|(name, path)| (name, join("/", path))).unzip();
    let record_of = |name: &str| {
        let kind = if name.starts_with('/') { "path" } else { "volume" };
        ledger.items.get(&items::name_of(kind, name)).filter(|it| it.good.is_none())
    };
    let values =
        |word: &str| Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(word)).map(str::to_owned));
    let mut amounts = Vec::from_iter(names.iter().filter_map(|name| Some(record_of(name)?.measure.all)));
    let others = values("files ").into_iter().filter_map(|count| count.parse().ok());
    let counted = amounts.iter().map(|it| it.files).chain(others).fold(0, u64::saturating_add);
    let dumps = Amount::parse_all(&values("dump "), values("dump ").len())?;
    let dumps = Vec::from_iter(names.iter().copied().filter(|it| it.contains("://")).zip(dumps));
    amounts.extend(dumps.iter().map(|it| it.1));
    // Listing many files costs half as much as saving them, so that is only done if restic's own count differs.
    if amounts.len() != names.len() || files != Some(counted) {
        amounts = backups.amounts(id, &Vec::from_iter(paths.iter().map(String::as_str)))?;
    }
    let mut parts = Vec::new();
    for (name, path) in names.into_iter().zip(&paths) {
        let amount: Amount = paths.iter().zip(&amounts).filter(|(it, _)| is_in(it, path)).map(|(_, it)| *it).sum();
        let of_dump =
            dumps.iter().find(|it| it.0 == name && amount.files < it.1.files).map(|it| format!("{amount} of {}", it.1));
        if let Some(shortfall) = record_of(name).and_then(|it| it.expected()?.shortfall(amount)).or(of_dump) {
            let fault = format!("of {name}, the snapshot has only {shortfall}");
            report_incomplete(backups, id, &fault)?;
            fail!("the backup is incomplete: {fault}");
        }
        parts.push(Part { name: name.to_owned(), size: amount.bytes, files: amount.files, inside: None });
    }
    Ok(parts)
}

fn report_incomplete(backups: &Backups<'_>, id: &str, fault: &str) -> Result<()> {
    backups.mark_incomplete(id)?;
    backups.report_suspect(&[fault.to_owned()])
}

/// Scripts read them line by line, between words that begin with a hyphen.
pub(crate) fn check(what: &str, words: &[String]) -> Result<()> {
    let wrong = words.iter().find(|word| word.is_empty() || word.starts_with('-') || word.contains(['\n', '\t']));
    if let Some(wrong) = wrong {
        invalid!("{what}: {wrong:?} cannot be used here");
    }
    Ok(())
}

fn summary(name: &str, paths: &[String], volumes: &[String], databases: &[String], quiet: &[String]) -> String {
    let volumes = volumes.iter().map(|volume| said("volume", volume));
    let all: Vec<String> = paths.iter().cloned().chain(volumes).chain(databases.iter().cloned()).collect();
    let meanwhile = if quiet.is_empty() { String::new() } else { format!("; {} stopped meanwhile", quiet.join(", ")) };
    format!("save {} as {name}{meanwhile}", all.join(", "))
}
