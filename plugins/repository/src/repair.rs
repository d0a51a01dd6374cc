//! `repair` and `give-up`: fills the gaps of a damaged repository from its other copy and from the original files.

use std::collections::BTreeSet;

use runbook_backup_core::jobs::Job;
use runbook_backup_core::proof;
use runbook_backup_core::repository::restic_error;
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, NUMBER_TAG, Snapshot, Snapshots};
use runbook_backup_core::words::count;
use runbook_sdk::prelude::*;

use crate::arrivals::{Arrivals, is_night, missing};
use crate::check::record_repair;
use crate::damage::{Damage, Loss};
use crate::store::{self, COPY, KIT, Login, OtherCopy, REPAIR, Store, backups, owed, record};

const CONSEQUENCE: &str = "The damaged files and snapshots that the repair has named are removed.";

/// The `with` of `repair`.
#[derive(Input)]
pub(crate) struct Repair {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    other: OtherCopy,
    /// Also reads this host's files, where a snapshot has damaged ones of the same path. Only for saved hosts.
    #[input(default = false)]
    originals: bool,
    /// Creates the repository anew if it's gone.
    #[input(default = false)]
    create: bool,
    /// Whose last night counts as the newest, if the repository has got new ones after a loss: "first" or "copy".
    #[input(default = "", pattern = "^(first|copy)?$")]
    newest: String,
}

/// The `with` of `give-up`.
#[derive(Input)]
pub(crate) struct GiveUp {
    #[input(flatten)]
    login: Login,
    /// The code of the loss, which `repair` has printed.
    #[input(pattern = "^loss-[0-9a-f]{8}$")]
    code: String,
}

pub(crate) fn repair(Repair { login, other, originals, create, newest }: Repair) -> Result<()> {
    let machine = Machine::target("host")?;
    let (store, twin) = (login.open(&machine)?, login.open_at(&machine, &other.copy_repository, &other.copy_env)?);
    let (spare, trouble) = match (!other.copy_repository.is_empty()).then(|| twin.list()).transpose() {
        Err(error) if error.kind() == Kind::Failed => (Snapshots::default(), Some(error.message().to_owned())),
        listed => (listed?.unwrap_or_default(), None),
    };
    let (mut fed, mut job) = (store.fed_by(&twin), Job::default());
    let advice =
        "if its `config` or `keys` are damaged, move the repository aside, and repeat this with `--var create=true`";
    let listed = if spare.0.is_empty() { store.list_if_any() } else { store.list_if_any().context(advice) };
    if listed?.is_none() {
        ensure!(
            backups(&spare).next().is_some(),
            "the repository is gone, and no other copy opens. {}",
            trouble.unwrap_or_default()
        );
        ensure!(
            create,
            "{} is gone: is its disk mounted? To make it anew from the other copy, add `--var create=true`",
            store.address()
        );
        store.0.folder().into_iter().for_each(|folder| job.add("make_parent", [folder]));
        job = job.then("create_anew");
    }
    let summary = format!("read all data of {}, and take damaged ones out of use", store.address());
    let Some(found) = fed.run(&summary, job.then("salvage_packs"))? else { return Ok(()) };

    let mut unreadable = Vec::new();
    if !found.is_empty() {
        fill_gaps(&fed, &spare, originals)?;
        unreadable = store.unreadable(&store.list()?)?;
    }
    if !unreadable.is_empty() {
        // restic wouldn't fetch a snapshot that it finds in its cache.
        fed.0 = fed.0.without_cache();
    }
    let all = refill(&fed, &spare, &newest)?;
    // Until a damaged snapshot is back, its file tells the keeper that it hasn't expired.
    let (replaced, unreadable): (Vec<_>, Vec<_>) = unreadable.into_iter().partition(|id| all.find(id).is_some());
    if !replaced.is_empty() {
        store.run("set the damaged snapshots aside that are back", Job::of("set_snapshots_aside", replaced))?;
    }
    let loss = Loss::new(&all, if found.is_empty() { Vec::new() } else { Damage::find(&store, &all)? }, unreadable);
    if !loss.text.is_empty() {
        record_repair(&store, &all, &[], false)?;
        let lines = &loss.text;
        if let Some(why) = trouble {
            fail!("some data are still missing, and the other copy doesn't open: {why}\n{lines}");
        }
        let advice = match originals || is_second_copy(&all, &spare) {
            true => format!("Should they be given up? Then run this again with `--var give_up={}`", loss.code()),
            false => "The saved hosts may have them: run repository-check.toml with `--var repair=true`".to_owned(),
        };
        fail!("these data can't be repaired from {}. Nothing was removed.\n{lines}\n{advice}", machine.name());
    }
    if found.is_empty() {
        return record_repair(&store, &all, &[], true);
    }
    let Some(ended) = store.attempt("read all data again", Job::of("check_data", ["--read-data"]))? else {
        return Ok(());
    };
    record_repair(&store, &all, &[], ended.code == 0)?;
    ensure!(ended.code == 0, "the repository is still damaged, so its disk may be failing: {}", restic_error(&ended));
    Ok(())
}

/// True if a repository has a record of pulls. If that is what is damaged, its backups show that they were copied.
fn is_second_copy(all: &Snapshots, other: &Snapshots) -> bool {
    record(all, COPY).is_some() || record(other, COPY).is_none() && backups(all).all(|it| it.original.is_some())
}

/// Brings back the data of damaged snapshots. The snapshots themselves keep their ids.
fn fill_gaps(store: &Store<'_>, spare: &Snapshots, originals: bool) -> Result<()> {
    let before = store.list()?;
    let damage = Damage::find(store, &before)?;
    let twins = Vec::from_iter(damage.iter().filter_map(|it| spare.find(it.snapshot.lasting_id())).map(|it| &it.id));
    if !twins.is_empty() {
        store.run(
            &format!("fetch the data of {} from the other copy", count(twins.len(), "snapshot")),
            Job::of("copy_again", twins),
        )?;
    }
    if originals && !damage.is_empty() {
        let options = [format!("--host={REPAIR}"), format!("--tag={}", proof::TAG)];
        store.run("read the originals of damaged files", Job::of("reread_originals", options))?;
    }
    let after = store.list()?;
    if let Some(pulls) = record(&after, COPY).filter(|it| damage.iter().any(|own| own.snapshot == *it)) {
        store.run("write the record of the copy again", Job::of("write_record", store::options(COPY, &pulls.tags)))?;
    }
    let is_twin = |it: &Snapshot| before.find(it.lasting_id()).is_some() && before.0.iter().all(|old| old.id != it.id);
    let helpers = after.0.iter().filter(|it| it.host == REPAIR || is_twin(it));
    let records = damage.iter().map(|it| it.snapshot).filter(|it| it.host == COPY);
    let broken = Damage::find(store, &after)?.into_iter().map(|it| it.snapshot).filter(|it| it.has_tag(proof::TAG));
    let ids = BTreeSet::from_iter(helpers.chain(records).chain(broken).map(|it| &it.id));
    store.run("remove the snapshots that only served the repair", Job::of("remove_snapshots", ids)).map(drop)
}

/// Brings back the snapshots that both repositories had at the last pull, and the parts that nights lack. Returns all
/// that the repository has then.
fn refill(store: &Store<'_>, copy: &Snapshots, newest: &str) -> Result<Snapshots> {
    let (all, arrivals) = (store.list()?, Arrivals::of(copy));
    // A second copy that lags behind has lost nothing.
    let is_first = !is_second_copy(&all, copy);
    let lost = Vec::from_iter(arrivals.lost(&all, copy).into_iter().filter(|it| is_first && is_night(it)));
    let parts = owed(&all);
    let is_owed = |it: &&Snapshot| arrivals.is_current(it) || parts.iter().any(|id| it.is(id));
    let ids = Vec::from_iter(missing(copy, &all).into_iter().filter(is_owed).map(|it| &it.id));
    if ids.is_empty() {
        return Ok(all);
    }
    store.run(
        &format!("fetch {} from the other copy", count(ids.len(), "lost snapshot")),
        join_histories(&all, copy, &lost, newest)?.then("copy_snapshots").args(ids),
    )?;
    let after = store.list()?;
    ensure!(!missing(copy, &after).iter().any(is_owed), "some snapshots didn't arrive");
    call_for_backups(store, lost, "its repository was refilled from the second copy, which may lack the last night")?;
    Ok(after)
}

/// Puts the nights that were saved after a loss into their place. They have the numbers of lost ones, and were never
/// compared with those: they may be the newest data, or those of an empty host. So the user decides.
fn join_histories(first: &Snapshots, copy: &Snapshots, lost: &[&Snapshot], newest: &str) -> Result<Job> {
    let mut job = Job::default();
    for night in missing(first, copy).into_iter().rev().filter(|it| is_night(it)) {
        let Some(last) = lost.iter().rfind(|it| it.host == night.host) else { continue };
        ensure!(
            !newest.is_empty(),
            "{} has two histories. The copy's ends on {}, and the first repository has got a night on {}, without \
             knowing that. If the host had all of its data then, add `--var newest=first`; otherwise `--var \
             newest=copy`. The other nights stay until they expire",
            night.host,
            last.minute(),
            night.minute()
        );
        let (old, lost) = (night.number(NUMBER_TAG), last.number(NUMBER_TAG));
        let new = if newest == "first" { old.saturating_add(lost) } else { old.min(lost - 1).max(1) };
        if new != old {
            job.add(
                "change_tags",
                [&format!("--remove={NUMBER_TAG}{old}"), &format!("--add={NUMBER_TAG}{new}"), &night.id],
            );
        }
    }
    Ok(job)
}

/// Tells `runbook status` that these names need a new backup.
fn call_for_backups(store: &Store<'_>, nights: Vec<&Snapshot>, reason: &str) -> Result<()> {
    for name in BTreeSet::from_iter(nights.iter().map(|it| &it.host)) {
        warn!("{name} needs a new backup: {reason}");
        let mut repository = store.0.clone();
        repository.key.name.clone_from(name);
        repository.report_suspect(&[format!("{reason}. The next backup settles that")])?;
    }
    Ok(())
}

pub(crate) fn give_up(wanted: GiveUp) -> Result<()> {
    let machine = Machine::target("host")?;
    let store = wanted.login.open(&machine)?;
    let all = store.list()?;
    let loss = Loss::new(&all, Damage::find(&store, &all)?, store.unreadable(&all)?);
    if loss.text.is_empty() {
        info!("nothing is left to give up");
        return Ok(());
    }
    ensure!(
        loss.code() == wanted.code,
        "the damage isn't that of {} any more: run it again with only `--var repair=true`",
        wanted.code
    );
    let Loss { damage, unreadable, parts, .. } = loss;
    if record(&all, COPY).is_none() {
        let nights = all.0.iter().filter(|it| it.number(NUMBER_TAG) > 0 && !it.has_tag(proof::TAG));
        // A night's parts have its name and a dot.
        let is_hit = |night: &&Snapshot| {
            damage.iter().any(|it| format!("{}.", it.snapshot.host).starts_with(&format!("{}.", night.host)))
        };
        call_for_backups(&store, nights.filter(is_hit).collect(), "damaged data were given up")?;
    }
    if !damage.is_empty() {
        remove_damage(&store, &damage)?;
    }
    if !unreadable.is_empty() {
        store.run("set the snapshots aside that can't be read", Job::of("set_snapshots_aside", unreadable))?;
    }
    if parts.is_empty() { Ok(()) } else { record_repair(&store, &all, &Vec::from_iter(parts), false) }
}

fn remove_damage(store: &Store<'_>, damage: &[Damage<'_>]) -> Result<()> {
    let (partly, wholly): (Vec<_>, Vec<_>) = damage.iter().partition(|it| it.is_of_files);
    let mut job = Job::of("remove_snapshots", wholly.iter().map(|it| &it.snapshot.id));
    partly.iter().for_each(|it| job.add("remove_damaged_files", [&it.snapshot.id, INCOMPLETE_TAG]));
    let site = &store.0.site;
    let are_gone =
        site.look_command(KIT, &[Job::of("look_snapshots_are_gone", damage.iter().map(|it| &it.snapshot.id))])?;
    let batch =
        site.long_change(format!("give up the damaged data of {}", count(damage.len(), "snapshot")), KIT, &[job])?;
    batch
        .with(|change| change.done_when(are_gone).irreversible(CONSEQUENCE).alters([store.0.facet()]))
        .run_all()
        .map(drop)
}
