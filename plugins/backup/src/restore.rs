//! `restore`: folders, volumes and databases come back. What was there stays beside them.

use std::collections::BTreeMap;

use runbook_backup_core::jobs::{Job, Site};
use runbook_backup_core::paths::is_in;
use runbook_backup_core::repository::restic_error;
use runbook_backup_core::rollback;
use runbook_backup_core::words::size;
use runbook_sdk::prelude::*;

use crate::inputs::{Existing, Restore};
use crate::items::name_of;
use crate::repository::{Backups, Item, Snapshot, check_databases, said, select};
use crate::save::check;
use crate::shell::{RESTORE, USERS, call};

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Restored {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// What's now as in the snapshot, including what was restored earlier.
    restored: Vec<String>,
    /// Existing data that stayed, with `existing = "keep"`.
    kept: Vec<String>,
}

struct Place<'a> {
    host: Site<'a>,
    input: &'a Restore,
    snapshot: &'a Snapshot,
}

impl<'a> Place<'a> {
    fn target(&self, item: &Item) -> String {
        self.input.to.as_ref().or_else(|| self.input.into.get(&item.name)).unwrap_or(&item.name).clone()
    }

    /// What a look at its place depends on.
    fn facets(&self, item: &Item) -> Vec<String> {
        let target = self.target(item);
        let own = match item.kind.as_str() {
            "path" => format!("path:{target}"),
            "volume" => format!("container:volume:{target}"),
            _ => format!("database:{target}"),
        };
        vec![own, "container".to_owned(), format!("restored:{}", self.input.name)]
    }

    fn job(&self, item: &Item, function: &str) -> Job {
        let words = [&item.snapshot.id, &self.input.again, &item.kind, &item.place, &self.target(item)];
        call(&self.input.name, "look_at_item").args(words).then(function)
    }

    /// Returns the host, with looks that only depend on the places of these items.
    fn reading(&self, items: &[Item]) -> Site<'a> {
        Site { reads: items.iter().flat_map(|item| self.facets(item)).collect(), ..self.host.clone() }
    }

    /// Returns the state of each item's place, as `look_state` words it, or "unknown" in a plan.
    fn states(&self, items: &[Item]) -> Result<Vec<String>> {
        let job = |item: &Item| {
            self.job(item, "look_state").arg((item.snapshot.age() / 60).max(1).to_string()).then("look_missing_disks")
        };
        let Some(results) = self.reading(items).look(RESTORE, &Vec::from_iter(items.iter().map(job))).if_known()?
        else {
            return Ok(vec!["unknown".to_owned(); items.len()]);
        };
        let state = |lines: Vec<String>| match &lines[..] {
            [state] => Ok(state.clone()),
            [_, disk, ..] => fail!("{disk}: mount it first. Nothing was changed"),
            [] => fail!("the host doesn't say what it has"),
        };
        results.into_iter().map(|ended| state(ended.ok()?)).collect()
    }

    /// Fails if a disk lacks the room that these items took when they were saved. Older backups don't say that.
    fn check_room<'i>(&self, items: impl Iterator<Item = &'i Item>) -> Result<()> {
        let room = |item: &Item| item.expected.as_ref().map_or(0, |it| it.room.min(it.all.room()));
        let items = Vec::from_iter(items.filter(|it| room(it) > 0).cloned());
        let jobs = Vec::from_iter(items.iter().map(|item| self.job(item, "look_fetch_room")));
        let mut needed = BTreeMap::new();
        for (item, ended) in items.iter().zip(self.reading(&items).look(RESTORE, &jobs).if_known()?.unwrap_or_default())
        {
            let (free, disk) = match &ended.ok()?[..] {
                // Only a container sees the disk of such a volume.
                [] if item.kind != "path" => continue,
                [free, disk] => (free.clone(), disk.clone()),
                _ => fail!("the free room for {} can't be read", self.target(item)),
            };
            let free: u64 = free.parse().ok().context("the free room can't be read")?;
            let sum: &mut u64 = needed.entry(disk.clone()).or_default();
            *sum = sum.saturating_add(room(item));
            ensure!(
                *sum <= free,
                "{disk} has {} free, and the restore needs {}: nothing was changed",
                size(free),
                size(*sum)
            );
        }
        Ok(())
    }

    /// Adds the volumes in a saved folder of Docker's as items of their own. Even a fresh Docker has files there, so
    /// that folder is always kept.
    fn add_docker_volumes(
        &self,
        repository: &Backups<'_>,
        items: &mut Vec<Item>,
        states: &mut Vec<String>,
    ) -> Result<()> {
        let is_kept = |index: &usize| {
            let item = &items[*index];
            item.kind == "path" && matches!(states[*index].as_str(), "old" | "new") && self.target(item) == item.name
        };
        let kept: Vec<usize> = (0..items.len().min(states.len())).filter(is_kept).collect();
        if kept.is_empty() {
            return Ok(());
        }
        let folders = repository.folders_of_volumes(self.snapshot)?;
        let holder = |folder: &str| kept.iter().copied().find(|index| is_in(folder, &items[*index].name));
        let Some((index, folder)) = folders.iter().find_map(|folder| Some((holder(folder)?, folder))) else {
            return Ok(());
        };
        let Some(mut volumes) = repository.volumes_in(self.snapshot, folder)? else { return Ok(()) };
        volumes.retain(|volume| !items.iter().any(|item| item.kind == "volume" && item.name == volume.name));
        if items[index].name == *folder {
            items.remove(index);
            states.remove(index);
        }
        states.extend(self.states(&volumes)?);
        items.extend(volumes);
        Ok(())
    }
}

pub(crate) fn converge(input: Restore) -> Result<Restored> {
    let machine = Machine::target("host")?;
    check("paths", &input.paths)?;
    check_databases(&input.databases)?;
    check_databases(input.into.iter().filter(|(from, _)| from.contains("://")).map(|(_, to)| to))?;
    check("into", &input.into.values().cloned().collect::<Vec<_>>())?;
    let repository = Backups::new(&machine, input.key(), &input.tags);
    let all = repository.all()?;
    let snapshot = repository.snapshot(&all, input.snapshot.as_deref(), &input.paths)?;
    if input.snapshot.is_none() {
        repository.refuse_if_suspect(&snapshot)?;
    }
    let mut items = select(repository.items(&snapshot)?, &input.paths, &input.volumes, &input.databases)?;
    repository.locate(&all, &snapshot, &mut items, &input.accept)?;
    if let Some(wrong) = input.into.keys().find(|name| !items.iter().any(|item| item.name == **name)) {
        invalid!("into: {wrong} is not among what is restored");
    }
    check_to(&input, &items)?;
    let place = Place { host: repository.host(), input: &input, snapshot: &snapshot };
    let mut states = place.states(&items)?;
    if matches!(input.existing, Some(Existing::Keep)) {
        place.add_docker_volumes(&repository, &mut items, &mut states)?;
    }
    let (mut due, mut kept) = (Vec::new(), Vec::new());
    for (item, state) in items.iter().zip(&states) {
        let target = place.target(item);
        match (state.as_str(), input.existing) {
            ("done", _) => {}
            ("silent", _) => fail!("{target} does not answer on {}: start its server first", machine.name()),
            ("old" | "new", Some(Existing::Keep)) => {
                warn!("kept {}: it has data already, so it was not restored", said(&item.kind, &target));
                kept.push(target);
            }
            ("old" | "new", Some(Existing::Refuse)) => {
                let newer = if state == "new" { ", newer than the backup" } else { "" };
                conflict!("{} has data already{newer}: nothing was changed", said(&item.kind, &target));
            }
            _ => due.push((item, state.as_str())),
        }
    }
    let saved = repository.saved_amounts(&Vec::from_iter(due.iter().map(|(it, _)| (*it).clone())));
    let saved = saved.context("choose another `snapshot`, or name it in `accept`")?;
    place.check_room(due.iter().filter(|(_, state)| *state != "half").map(|(item, _)| *item))?;
    if due.iter().any(|(_, state)| *state == "half") {
        warn!("an earlier restore of {} broke off in the middle: this finishes it", input.name);
    }
    let quiet = [input.stop_containers.as_slice(), input.stop_services.as_slice()].concat();
    let stop = |function| {
        let job = call(&input.name, function).arg("-containers").args(&input.stop_containers);
        job.arg("-services").args(&input.stop_services)
    };
    if !due.is_empty() && !quiet.is_empty() {
        repository.release_at_end(&quiet)?;
        let stop = place.host.change(format!("stop {} meanwhile", quiet.join(", ")), USERS, &[stop("stop_users")])?;
        // The undo of each item stops them again, and this one comes after those.
        let undo = place.host.change_command(USERS, &[call(&input.name, "release_all")])?;
        let state = place.host.look_command(RESTORE, &[call(&input.name, "look_left_stopped")])?;
        let never = place.host.look_command(RESTORE, &[call(&input.name, "look_never").arg(place.target(due[0].0))])?;
        let stop = stop.with(|change| change.done_when(never.reads(["elsewhere"])).undo(undo).checked_by(state));
        stop.with(|change| change.repeats().alters([repository.facet()])).run_all()?;
    }
    let count = due.len();
    for (index, (item, state)) in due.into_iter().enumerate() {
        let target = place.target(item);
        let there = match state {
            "new" => "; what is there, which is NEWER than the backup, is moved aside",
            "old" => "; what is there is moved aside",
            _ => "",
        };
        let summary = format!("restore {} from {}{there}", said(&item.kind, &target), item.snapshot.said());
        let is_done =
            || place.reading(std::slice::from_ref(item)).look_command(RESTORE, &[place.job(item, "look_is_done")]);
        let earlier = match state {
            // An undo brings back what was there before the restore that broke off, and nobody can read that any more.
            "half" => is_done()?,
            _ => place.host.look_command(RESTORE, &[place.job(item, "look_entries")])?,
        };
        let undo = if quiet.is_empty() { Job::default() } else { stop("stop_remaining_users") };
        let [note, unnote] = match !there.is_empty() && target == item.name {
            true => rollback::note(&snapshot.id, &[name_of(&item.kind, &target)]),
            false => Default::default(),
        };
        let undo = undo.and(place.job(item, "undo_item")).and(unnote);
        let (is_done, undo) = (is_done()?, place.host.change_command(RESTORE, &[undo])?);
        let job = place.job(item, "restore_item").arg((count - index - 1).to_string());
        let job = job.arg(format!("{} {}", saved[index].files, saved[index].bytes)).args(&item.options);
        let batch = repository.site.long_change(summary, RESTORE, &[job.and(note)])?;
        let batch =
            batch.with(|change| change.done_when(is_done).undo(undo).checked_by(earlier).alters(place.facets(item)));
        for ended in batch.run()?.unwrap_or_default() {
            ensure!(ended.code == 0, "restoring {}: {}", said(&item.kind, &target), restic_error(&ended));
            ended.pass_on_warnings();
        }
    }
    let restored = items.iter().map(|item| place.target(item)).filter(|target| !kept.contains(target)).collect();
    Ok(Restored { snapshot: snapshot.id, time: snapshot.time, restored, kept })
}

/// Fails if `to` is given, and it isn't clear what goes there.
fn check_to(input: &Restore, items: &[Item]) -> Result<()> {
    let Some(to) = &input.to else { return Ok(()) };
    if !input.into.is_empty() {
        invalid!("give `to` or `into`, not both");
    }
    if !matches!(items, [only] if only.kind == "path") {
        let names: Vec<String> = items.iter().map(Item::said).collect();
        invalid!("`to` takes one folder or file, but this would restore [{}]: use `paths` or `into`", names.join(", "));
    }
    check("to", std::slice::from_ref(to))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn to_takes_exactly_one_folder() {
        let checked = |into: Value, items: &[(&str, &str)]| {
            let input = json!({ "repository": "/r", "password": "p", "name": "n", "to": "/new", "into": into });
            let item = |&(kind, name): &(&str, &str)| Item {
                kind: kind.to_owned(),
                name: name.to_owned(),
                place: name.to_owned(),
                ..Item::default()
            };
            check_to(&serde_json::from_value(input).unwrap(), &items.iter().map(item).collect::<Vec<_>>())
        };
        assert_eq!(checked(json!({}), &[("path", "/old")]), Ok(()));
        assert!(checked(json!({}), &[("path", "/a"), ("path", "/b")]).unwrap_err().message().contains("[/a, /b]"));
        assert!(checked(json!({}), &[("volume", "db")]).is_err() && checked(json!({}), &[]).is_err());
        assert!(checked(json!({ "/old": "/x" }), &[("path", "/old")]).unwrap_err().message().contains("not both"));
    }

    #[test]
    fn a_folder_that_stays_gets_the_saved_mode_exactly() {
        let top = std::env::temp_dir().join(format!("runbook-like-{}", std::process::id()));
        let (saved, disk) = (top.join("saved"), top.join("disk"));
        for (folder, mode) in [(&saved, 0o750), (&disk, 0o2775)] {
            fs::create_dir_all(folder).unwrap();
            fs::set_permissions(folder, Permissions::from_mode(mode)).unwrap();
        }
        let job = Job::new("copy_owner_and_mode").args([&saved, &disk].map(|it| it.to_str().unwrap()));
        assert_eq!(runbook_backup_core::jobs::run_here("change", RESTORE, "", &[job])[0].failure(), None);
        assert_eq!(fs::metadata(&disk).unwrap().permissions().mode() & 0o7777, 0o750);
        fs::remove_dir_all(top).unwrap();
    }
}
