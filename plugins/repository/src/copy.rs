//! `copy` and `prune-copy`: the keeper of the second copy pulls the first repository, and thins out its own.

use std::collections::BTreeSet;

use runbook_backup_core::jobs::Job;
use runbook_backup_core::retention::Policy;
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, NUMBER_TAG, Snapshot, Snapshots};
use runbook_backup_core::time;
use runbook_backup_core::words::{count, list};
use runbook_sdk::prelude::*;

use crate::arrivals::{Arrivals, missing};
use crate::check::{REMEDY, vanished};
use crate::protection::{self, PROTECTED, Protection};
use crate::store::{CHECK, COPY, Login, OtherCopy, Store, backups, contents, record};

const REFILL: &str = "To refill it from the copy, run this runbook with `--var repair=true`";

/// The `with` of `copy`.
#[derive(Input)]
pub(crate) struct Pull {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    other: OtherCopy,
    /// The user as whom saved hosts read a copy in a folder, if the host has that user.
    #[input(default = "runbook-copy", pattern = "^[a-z_][a-z0-9_-]*$")]
    reader: String,
    /// Goes on although the first repository has lost its last nights. They then expire in the copy, too.
    #[input(default = false)]
    accept: bool,
    /// Fails after the copy if a saved host could destroy it.
    #[input(default = true)]
    must_be_protected: bool,
}

/// The `with` of `prune-copy`.
#[derive(Input)]
pub(crate) struct Prune {
    #[input(flatten)]
    login: Login,
    /// The pulls whose snapshots stay, such as "7 daily, 4 weekly, 12 monthly".
    keep: String,
}

pub(crate) fn copy(Pull { login, other, reader, accept, must_be_protected }: Pull) -> Result<()> {
    let machine = Machine::target("host")?;
    ensure!(!other.copy_repository.is_empty(), "no second copy is declared: `runbook init --backups` sets one up");
    let (source, target) = (login.open(&machine)?, login.open_at(&machine, &other.copy_repository, &other.copy_env)?);
    let first = source.list_if_any().context("the first repository")?;
    let first =
        first.context(format!("the first repository is gone: is its disk mounted? {REFILL} `--var create=true`"))?;
    ensure!(backups(&first).next().is_some(), "the first repository has no backup. {REFILL}");
    let has_unreadable = !source.unreadable(&first)?.is_empty();
    if has_unreadable {
        warn!(
            "the first repository has snapshots that can't be read, so the copy keeps all of its last pull. {REFILL}"
        );
    }
    let before = target.list_if_any().context("the second copy")?;
    let mut job = if before.is_none() { create_job(&target) } else { Job::default() };
    let before = before.unwrap_or_default();
    let is_same = |it: &Snapshot| it.original.is_none() && first.0.iter().any(|own| own.id == it.id);
    ensure!(!before.0.iter().any(is_same), "both addresses lead to the same repository, or to a mirror of its files");

    let (arrivals, new) = (Arrivals::of(&before), missing(&first, &before));
    let lost = arrivals.lost(&first, &before);
    if !lost.is_empty() {
        ensure!(
            accept,
            "nothing was copied: the first repository has lost the last backups of {}. {REFILL}. If you have removed \
             them, use `--var accept=true`",
            list(BTreeSet::from_iter(lost.iter().map(|it| &it.host)))
        );
        // With their numbers, they would stay the newest ones.
        let numbers =
            BTreeSet::from_iter(lost.iter().map(|it| format!("--remove={NUMBER_TAG}{}", it.number(NUMBER_TAG))));
        job = job.then("change_tags").args(numbers).args(lost.iter().map(|it| &it.id));
    }
    let impostors = new.iter().filter(|it| arrivals.is_impostor(it, &before)).map(|it| format!("{:.8}", it.id));
    let impostors = Vec::from_iter(impostors).join(" ");
    ensure!(
        impostors.is_empty(),
        "nothing was copied: new snapshots pose as backups that the copy has already. A saved host has a wrong clock, or \
         an intruder. Once that is settled, remove them from the first repository: restic forget {impostors}"
    );
    if let Some(folder) = target.0.folder() {
        job.add("share_folder", [&reader, folder]);
    }
    job = job.then("copy_snapshots").args(new.iter().map(|it| &it.id)).and(late_marks(&first, &before));
    let summary = format!("copy {} to {}", count(new.len(), "snapshot"), target.address());
    if target.fed_by(&source).run(&summary, job)?.is_none() {
        return Ok(());
    }

    let after = target.list()?;
    let lacking = missing(&first, &after).len();
    ensure!(
        lacking == 0,
        "{} didn't arrive. If the first repository was pruned meanwhile, the next pull mends that. Otherwise, the copy is \
         damaged: run this runbook with `--var repair=true`",
        count(lacking, "snapshot")
    );
    let gone = vanished(&after).len();
    ensure!(
        gone == 0,
        "all is copied, but neither repository has {} of the last pull. {REMEDY}",
        count(gone, "snapshot")
    );
    let protection = protection::test(&login, &target, record(&first, CHECK), &reader)?;
    let mut tags = arrivals.after_pull(&first, has_unreadable, &after, time::now());
    tags.extend((protection == Protection::Tested).then(|| PROTECTED.to_owned()));
    target.record(&after, COPY, tags)?;
    match protection {
        Protection::Tested => {}
        Protection::Unknown(why) => warn!("it isn't tested whether a saved host could destroy the copy: {why}"),
        Protection::Broken(way) if must_be_protected => {
            fail!(
                "all is copied, but a saved host could destroy the copy: {way}. Close that, or turn `must_be_protected` off"
            )
        }
        Protection::Broken(way) => warn!("a saved host could destroy the copy: {way}"),
    }
    Ok(())
}

fn create_job(target: &Store<'_>) -> Job {
    let parent = target.0.folder().map(|folder| Job::of("make_parent", [folder]));
    parent.unwrap_or_default().then("create_repository").arg("--copy-chunker-params")
}

/// Passes on the marks of nights that turned out incomplete after they had been copied.
fn late_marks(first: &Snapshots, copy: &Snapshots) -> Job {
    let marked = contents(first).filter(|it| it.has_tag(INCOMPLETE_TAG) && !first.was_cut_off(it));
    let twins = marked.filter_map(|it| copy.find(it.lasting_id()));
    let unmarked =
        Vec::from_iter(twins.filter(|it| copy.was_cut_off(it) || !it.has_tag(INCOMPLETE_TAG)).map(|it| &it.id));
    if unmarked.is_empty() { Job::default() } else { Job::of("change_tags", ["--add", INCOMPLETE_TAG]).args(unmarked) }
}

pub(crate) fn prune(Prune { login, keep }: Prune) -> Result<()> {
    let policy: Policy = keep.parse().map_err(|why| Error::invalid(format!("keep: {why}")))?;
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    if store.0.is_about_to_change()? {
        return Err(Error::unknown("an earlier step changes the copy"));
    }
    let all = store.list()?;
    ensure!(record(&all, COPY).is_some(), "nothing is removed, since no pull into {} is recorded", store.address());
    let ids = Vec::from_iter(Arrivals::of(&all).expired(&all, &policy, time::now()).iter().map(|it| it.id.as_str()));
    if ids.is_empty() {
        return Ok(());
    }
    store.0.forget(format!("remove {} from the second copy", count(ids.len(), "old snapshot")), &ids)
}
