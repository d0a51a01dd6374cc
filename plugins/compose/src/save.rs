//! `save`: saves everything that runs on a Docker host as one snapshot.
//!
//! Only a stack with containers that have to be stopped gets a snapshot of its own, with just their folders.

mod dumps;
mod images;
mod items;
mod moment;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::coverage::{self, Covered};
use runbook_backup_core::ledger::{Answers, Ledger};
use runbook_backup_core::machine;
use runbook_backup_core::snapshots::NUMBER_TAG;
use runbook_sdk::prelude::*;

use self::items::Tonight;
use crate::catalog::copies::Copies;
use crate::catalog::earlier::{Earlier, Findings};
use crate::catalog::{Catalog, EXCEPTED, EXCLUDED, SYSTEM, SavedImages, data_folder};
use crate::docker::Docker;
use crate::files::Mounts;
use crate::jobs::{Ended, Job, NOTES, Site, kit};
use crate::paths::{is_below, is_in};
use crate::repository::{Repository, Snapshot, Snapshots, backups, read_catalog, seconds_now, wanted_with_key};
use crate::restore::notes::Notes;
use crate::survey::{Picture, Way, Wishes, left_out_lines, survey};
use crate::words::list;

const FINISH: &str = "resume it or run it again. To give it up, remove /var/lib/runbook-compose/restores";

wanted_with_key! {
    /// Names of stacks to leave out. A container that belongs to no Compose project is a stack of its own.
    #[input(default)]
    except: Vec<String>,
    /// What to leave out of the stacks: absolute paths such as "/mnt/media", names of volumes, or patterns such as "*.tmp".
    #[input(default)]
    exclude: Vec<String>,
    /// A folder in which the dumps of databases wait to be saved, if the disk of /var/lib lacks the room.
    #[input(default = "", pattern = "^(/.*)?$")]
    scratch: String,
    /// "yes" pauses a container for a moment if it has written during the copy, so that its files fit together. "no"
    /// doesn't. The repository remembers the answer. An empty one means "yes" for a host's first backup.
    #[input(pattern = "^(yes|no|true|false)?$")]
    pause: Option<String>,
    /// The longest pause. After it, the containers go on, and their files are reported as inconsistent.
    #[input(default = "30s")]
    pause_limit: Period,
    /// Another way for some stacks, such as { frigate = "live", wiki = "stop" }.
    #[input(default)]
    hold: BTreeMap<String, Way>,
    /// The images to save: "all", "local" for those that no registry has, or "none". The repository remembers the
    /// answer. An empty one means "all" for a host's first backup.
    #[input(pattern = "^(all|local|none)?$")]
    images: Option<String>,
    #[input(flatten)]
    answers: Answers,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Saved {
    /// ID of the snapshot.
    snapshot: String,
    /// Names of the stacks that were saved tonight.
    stacks: Vec<String>,
    /// Bytes that were new to the repository.
    added: u64,
    /// What isn't saved, and why.
    not_saved: Vec<String>,
    /// Those of its lines that are left out on purpose: excluded data, and the host's system.
    waived: Vec<String>,
    /// Each disk and service of the host with its verdict, unless a backup of its system has those.
    coverage: Vec<Covered>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let (host, _) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let repository = Repository::new(&host, wanted.key());
    let (name, began) = (&wanted.name, seconds_now());
    repository.clean_up_after_power_cut()?;

    let [a, b, c, d, e] = Docker::jobs();
    let last_backup = Job::new("look_note").arg("last-backup");
    let looks =
        [Repository::snapshots_job(), a, b, c, d, e, Mounts::job(), Notes::job(), last_backup, Job::new("look_held")];
    let [snapshots, a, b, c, d, e, mounts, notes, last_backup, held] = repository.site.look_at(looks)?;
    let snapshots = repository.snapshots_if_any(&snapshots)?;
    let (mut docker, mounts, notes) = (Docker::read([a, b, c, d, e])?, Mounts::read(mounts)?, Notes::read(notes)?);
    if let Some(path) = notes.unfinished_move() {
        fail!("a recovery broke off while it restored {path}: {FINISH}");
    }
    let stuck = if held.lines.is_empty() { None } else { release(&host, &mut docker)? };
    let is_new = snapshots.is_none();
    let snapshots = snapshots.unwrap_or_default();
    let (last, mut ledger) = last_night(&repository, &snapshots, last_backup)?;
    ledger.items.retain(|_, it| it.groups.is_empty() || !it.groups.iter().all(|stack| wanted.except.contains(stack)));

    let folder = data_folder(name);
    let (except, exclude, earlier) = (&wanted.except, &wanted.exclude, last.as_ref().map(|(catalog, _)| catalog));
    let (pauses, saved_images) = lasting_answers(&wanted, earlier, backups(&snapshots, name).next().is_none());
    let wishes = Wishes {
        except,
        exclude,
        accept: &wanted.answers.accept,
        repository: repository.folder(),
        data_folder: &folder,
        earlier,
        ways: Some(&wanted.hold),
        pauses: pauses == Some(true),
    };
    let mut picture = survey(&host, &docker, &mounts, &wishes)?;
    (picture.catalog.pauses, picture.catalog.saved_images) = (pauses, saved_images);
    picture.pause_limit = wanted.pause_limit.duration().as_secs().max(1);
    picture.problems.extend(stuck);
    warn_of_choices(&wanted, &mut picture);
    (picture.catalog.ledger, picture.catalog.notes) = (ledger, notes.keys.len());
    let still_there = earlier.map(|it| still_there(&host, it, &picture)).transpose()?.unwrap_or_default();
    let ids = snapshots.0.iter().flat_map(|snapshot| [&snapshot.id, snapshot.lasting_id()]).collect();
    let earlier =
        last.as_ref().map(|(catalog, time)| Earlier { catalog, time, snapshots: ids, still_there, notes: &notes });

    if is_new {
        let create = repository.site.change("create the repository", kit::DOCKER, &[Job::new("create_repository")])?;
        create.with(|change| change.repeats().alters([repository.facet()])).run_all()?;
    }
    picture.own_folders.push(folder);
    dumps::move_to_scratch(&mut picture, &wanted.scratch, name);
    images::save(&repository, &snapshots, earlier.as_ref().map(|it| it.catalog), &mut picture)?;
    moment::watch(&host, &picture)?;
    let has_dumped = dumps::write(&host, &docker, &mut picture, &notes, earlier.as_ref())?;
    let mut findings = Findings::default();
    if let Some(earlier) = &earlier {
        earlier.add_lost_stacks(&mut picture.catalog, &[&except[..], &wanted.answers.accept].concat(), &mut findings);
    }
    let mut good = Copies::default();
    if has_dumped {
        let tonight = Tonight { picture: &picture, docker: &docker, mounts: &mounts, notes: &notes };
        let mut items = tonight.items();
        if let Some(earlier) = &earlier {
            let displaced = tonight.displaced(&host, earlier.catalog)?;
            items.extend(tonight.missed(&host, earlier.catalog)?);
            items.retain(|item| !displaced.iter().any(|it| it.name == item.name));
            items.extend(displaced);
            items.extend(tonight.still_suspect(&items, earlier.catalog));
        }
        let ledger = &mut picture.catalog.ledger;
        let read = |night: &_| Ok(read_catalog(&repository, night, &snapshots)?.ledger);
        ledger.add_night_after_rollbacks(&host, &items, &wanted.answers, &snapshots, read)?;
        findings.alarms.extend(ledger.alarms(&snapshots));
        picture.correct_estimates();
        good = good_copies(&repository, &snapshots, &mut picture)?;
    }
    let made = snapshots::make(&host, &repository, &snapshots, &mut picture, good)?;

    let mut not_saved = left_out_lines(&picture.catalog.left_out);
    not_saved.extend(picture.catalog.stacks.iter().filter_map(|stack| {
        let (name, time) = (&stack.name, stack.as_of.as_ref()?);
        Some(format!("the stack {name} (it or its data are gone; its last backup is from {time}; compose-host.toml restores it, and `accept` forgets it)"))
    }));
    not_saved.iter().for_each(|line| warn!("not saved: {line}"));
    picture.warnings.iter().chain(&findings.warnings).for_each(|warning| warn!("{warning}"));
    let others = picture.catalog.host.other_engines().filter(|(word, _)| !except.iter().any(|it| it == word));
    let unprotected = others.map(|(word, engine)| {
        format!("the containers of {engine} are unprotected: only root's Docker is saved. To go without, add {word:?} to `except`")
    });
    let mut faults = Vec::from_iter(unprotected);
    let Some(made) = made else {
        picture.problems.iter().chain(&faults).for_each(|problem| warn!("{problem}"));
        return repository.receipt_to_come().map(|()| Saved::default());
    };
    if !findings.alarms.is_empty() || !faults.is_empty() {
        repository.report_suspect(&[&findings.alarms[..], &faults].concat())?;
    }
    if !findings.alarms.is_empty() {
        faults.push(picture.catalog.ledger.explain(&findings.alarms));
    }
    if !picture.problems.is_empty() {
        faults.push(format!("the backup is incomplete; the rest is saved:\n{}", picture.problems.join("\n")));
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    let Catalog { stacks, places, .. } = &picture.catalog;
    if stacks.iter().any(|stack| stack.as_of.is_none()) || places.iter().any(|place| place.stored.snapshot.is_empty()) {
        repository.receipt(&made.id, &began.to_string())?;
    } else {
        warn!("not saved: anything, since root's Docker has no containers or volumes");
    }
    let waived =
        left_out_lines(picture.catalog.left_out.iter().filter(|it| [SYSTEM, EXCLUDED, EXCEPTED].contains(&&*it.why)));
    let has_system =
        snapshots.0.iter().any(|it| it.host.strip_prefix(coverage::SYSTEM) == Some(name) && it.age() < coverage::WEEK);
    let coverage = if has_system { Vec::new() } else { account(&host, &picture.catalog, repository.folder())? };
    let stacks = picture.catalog.stacks.into_iter().filter(|it| it.as_of.is_none()).map(|stack| stack.name).collect();
    Ok(Saved { snapshot: made.id, stacks, added: made.added, not_saved, waived, coverage })
}

/// Accounts for the rest of the host.
fn account(host: &Site<'_>, catalog: &crate::catalog::Catalog, repository: Option<&str>) -> Result<Vec<Covered>> {
    let [ended] = host.look_with(machine::KIT, [Job::new("look_machine")])?;
    let facts = match ended.ok().and_then(machine::Facts::parse) {
        Ok(facts) => facts,
        Err(error) => return Ok(vec![coverage::Protection::Unprotected.of("services", error.message())]),
    };
    let (excluded, saved): (Vec<_>, Vec<_>) = catalog.places.iter().partition(|it| it.is_excluded);
    let mounts = facts.mounts();
    let own_disk =
        repository.and_then(|it| machine::mount_of(&mounts, it)).map(|it| &*it.point).filter(|it| *it != "/");
    let waived = Vec::from_iter(excluded.iter().map(|it| &*it.path).chain(own_disk));
    Ok(coverage::of_containers(&facts, &Vec::from_iter(saved.iter().map(|it| (&*it.path, it.stored.bytes))), &waived))
}

/// Starts the containers that an earlier night has left standing. Returns the complaint if some don't start.
fn release(host: &Site<'_>, docker: &mut Docker) -> Result<Option<String>> {
    let batch =
        host.change("start what the last backup has left stopped", kit::DOCKER, &[Job::new("release_containers")])?;
    let Some(results) = batch.with(|change| change.repeats().alters([format!("path:{NOTES}")])).run()? else {
        return Ok(None);
    };
    docker.refresh(host)?;
    Ok(results.iter().find_map(Ended::failure))
}

/// Returns the earlier places that no stack names any more, but that have data inside a place of tonight.
fn still_there(host: &Site<'_>, earlier: &Catalog, picture: &Picture) -> Result<BTreeSet<String>> {
    let is_saved = |path: &&String| {
        let is_inside = picture.catalog.places.iter().any(|place| is_below(path, &place.path));
        is_inside && picture.catalog.place(path).is_none() && !picture.skips.iter().any(|skip| skip.covers(path))
    };
    let paths: Vec<&String> = earlier.places.iter().map(|place| &place.path).filter(is_saved).collect();
    let jobs: Vec<Job> = paths.iter().map(|path| Job::new("look_has_files").arg(path)).collect();
    let results = host.look(kit::DOCKER, &jobs)?;
    Ok(paths.into_iter().zip(results).filter(|(_, ended)| !ended.lines.is_empty()).map(|(it, _)| it.clone()).collect())
}

/// Returns the last catalog that can be read, with its time, and the ledger to continue. The host usually has a copy,
/// which saves a start of restic.
fn last_night(
    repository: &Repository<'_>,
    all: &Snapshots,
    copy: Ended,
) -> Result<(Option<(Catalog, String)>, Ledger)> {
    let (nights, lines) = (Vec::from_iter(backups(all, &repository.key.name)), copy.ok()?);
    let read = |night: &Snapshot| {
        let copy = lines.split_first().filter(|(id, _)| !id.is_empty() && night.is(id));
        let mut catalog = match copy.map(|(_, text)| Catalog::parse(&text.join("\n"), &night.id)) {
            Some(Ok(catalog)) => catalog,
            _ => read_catalog(repository, night, all)?,
        };
        catalog.rename_snapshots(all, Snapshot::lasting_id);
        Ok(catalog)
    };
    let (last, mut kept) = Ledger::last_readable(&nights, read)?;
    let Some((night, catalog)) = last else { return Ok((None, Ledger::first(kept))) };
    let mut ledger = match night.number(NUMBER_TAG) {
        // A job with an older runbook may have saved since the last night with a ledger.
        0 => Some(Ledger::continued(&nights, all, |night| Ok(read(night)?.ledger))?)
            .filter(|ledger| !ledger.items.is_empty())
            .unwrap_or_else(|| items::derived_ledger(&catalog).inherited(night, all)),
        _ => catalog.ledger.clone().inherited(night, all),
    };
    ledger.kept.append(&mut kept);
    Ok((Some((catalog, night.minute())), ledger))
}

/// Returns the last good copies of the suspect items.
fn good_copies(repository: &Repository<'_>, all: &Snapshots, picture: &mut Picture) -> Result<Copies> {
    let (mut by_night, mut copies) = (BTreeMap::<&str, Vec<&String>>::new(), Copies::default());
    picture.catalog.ledger.suspects().for_each(|(item, _, night)| by_night.entry(night).or_default().push(item));
    for (night, items) in by_night {
        match read_catalog(repository, all.find(night).context("a good copy is gone")?, all) {
            Ok(mut good) => {
                good.rename_snapshots(all, Snapshot::lasting_id);
                items.into_iter().for_each(|item| copies.add(item, &good, &picture.catalog));
            }
            Err(error) if error.kind() == Kind::Failed => {
                picture.problems.push(error.message().to_owned());
                picture.catalog.without_good_copy.extend(items.into_iter().cloned());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(copies)
}

/// Returns whether containers are paused, and which images are saved. An update never turns either on.
fn lasting_answers(wanted: &Wanted, earlier: Option<&Catalog>, is_first: bool) -> (Option<bool>, Option<SavedImages>) {
    let pauses = match wanted.pause.as_deref() {
        Some("yes" | "true") => Some(true),
        Some("no" | "false") => Some(false),
        Some(_) if is_first => Some(true),
        _ => earlier.and_then(|it| it.pauses),
    };
    let images = match wanted.images.as_deref() {
        Some("all") => Some(SavedImages::All),
        Some("local") => Some(SavedImages::Local),
        Some("none") => Some(SavedImages::None),
        Some(_) if is_first => Some(SavedImages::All),
        _ => earlier.and_then(|it| it.saved_images),
    };
    (pauses, images)
}

fn warn_of_choices(wanted: &Wanted, picture: &mut Picture) {
    let unknown = list(wanted.hold.keys().filter(|name| picture.catalog.stack(name).is_none()));
    picture
        .warnings
        .extend((!unknown.is_empty()).then(|| format!("`hold` names {unknown}, and no stack has that name")));
    let (paused, running): (Vec<_>, Vec<_>) = picture.writers.values().partition(|it| it.is_paused);
    let mut shared = BTreeSet::new();
    for (writer, other) in paused.iter().flat_map(|writer| running.iter().map(move |other| (writer, other))) {
        let overlaps = |own: &&String| other.folders.iter().any(|it| is_in(it, own) || is_in(own, it));
        shared.extend(writer.folders.iter().filter(overlaps).map(|folder| {
            let (name, stack, other) = (picture.catalog.describe(folder), &writer.stack, &other.stack);
            format!("the files of {stack} in {name} may be torn, since {other} writes there too, and isn't paused")
        }));
    }
    picture.warnings.extend(shared);
    let live = picture.writers.values().map(|it| &it.stack).filter(|stack| !wanted.hold.contains_key(*stack));
    let live = list(BTreeSet::from_iter(live));
    if picture.catalog.pauses.is_none() && !live.is_empty() {
        let update = if wanted.pause.is_none() { "After `runbook update`, choose" } else { "Choose" };
        picture.warnings.push(format!(
            "the files of {live} are copied while they may change, which can tear them. {update} once: `--var pause=yes` \
             allows pauses of about a second, `no` ends this warning"
        ));
    }
}
