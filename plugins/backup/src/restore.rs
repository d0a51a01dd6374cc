//! `restore`: folders, volumes and databases come back. What was there stays beside them.

use runbook_sdk::prelude::*;
use runbook_sdk::{Cmd, Outcome};

use crate::inputs::{Existing, Restore};
use crate::repository::{self, COMMON, DATABASES, Item, Repository, Snapshot, check_databases, said};
use crate::save::check;
use crate::series::is_within;

/// Puts one thing into its place, or undoes that.
pub(crate) const RESTORE: &str = include_str!("../scripts/restore.sh");
/// How a place is now.
pub(crate) const STATE: &str = include_str!("../scripts/state.sh");
/// Stops what must not see it half-way.
pub(crate) const STOP: &str = include_str!("../scripts/stop.sh");

/// Prints what is in a place, which an undo has to bring back.
const CONTENTS: &str = include_str!("../scripts/contents.sh");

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
    machine: &'a Machine,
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

    fn state(&self, verb: &str, items: &[&Item]) -> Cmd<'a> {
        let Restore { name, again, .. } = self.input;
        let minutes = (self.snapshot.age() / 60).max(1).to_string();
        let cmd =
            self.machine.cmd(["sh", "-c", STATE, verb, COMMON, DATABASES, name, &self.snapshot.id, again, &minutes]);
        let words = items.iter().flat_map(|item| [item.kind.clone(), item.place.clone(), self.target(item)]);
        cmd.args(words)
            .envs(self.input.key().env.clone())
            .privileged()
            .reads(items.iter().flat_map(|item| self.facets(item)))
    }

    /// Returns the state of each item's place, as `state.sh` words it, or "unknown" in a plan.
    fn states(&self, items: &[Item]) -> Result<Vec<String>> {
        Ok(match self.state("states", &items.iter().collect::<Vec<_>>()).observe().if_known()? {
            Some(output) => output.ok()?.lines(),
            None => vec!["unknown".to_owned(); items.len()],
        })
    }

    /// Adds the volumes in a saved folder of Docker's as items of their own. Even a fresh Docker has files there, so
    /// that folder is always kept.
    fn add_docker_volumes(
        &self,
        repository: &Repository<'_>,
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
        let holder = |folder: &str| kept.iter().copied().find(|index| is_within(folder, &items[*index].name));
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

    fn script(&self, verb: &str, left: usize, item: &Item) -> Cmd<'a> {
        let Restore { name, again, .. } = self.input;
        let (id, left, target) = (&self.snapshot.id, left.to_string(), self.target(item));
        let cmd = self.machine.cmd(["sh", "-e", "-c", RESTORE, verb, COMMON, DATABASES, name, id, again, &left]);
        cmd.args([&item.kind, &item.place, &target]).args(&item.options)
    }
}

pub(crate) fn converge(input: Restore) -> Result<Restored> {
    let machine = Machine::target("host")?;
    check("paths", &input.paths)?;
    check_databases(&input.databases)?;
    check_databases(input.into.iter().filter(|(from, _)| from.contains("://")).map(|(_, to)| to))?;
    check("into", &input.into.values().cloned().collect::<Vec<_>>())?;
    let repository = Repository { machine: &machine, key: input.key() };
    let snapshot = repository.snapshot(input.snapshot.as_deref(), &input.paths)?;
    let mut items = repository.some(&snapshot, &input.paths, &input.volumes, &input.databases)?;
    if let Some(wrong) = input.into.keys().find(|name| !items.iter().any(|item| item.name == **name)) {
        invalid!("into: {wrong} is not among what is restored");
    }
    check_to(&input, &items)?;
    let place = Place { machine: &machine, input: &input, snapshot: &snapshot };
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
    if due.iter().any(|(_, state)| *state == "half") {
        warn!("an earlier restore of {} broke off in the middle: this finishes it", input.name);
    }
    let quiet = [input.stop_containers.as_slice(), input.stop_services.as_slice()].concat();
    if !due.is_empty() && !quiet.is_empty() {
        repository.release_at_end(&quiet)?;
        let stop = machine.cmd(["sh", "-e", "-c", STOP, "stop", COMMON, &input.name]);
        let stop = stop.arg("-containers").args(&input.stop_containers).arg("-services").args(&input.stop_services);
        let stop = stop
            .envs(input.key().env.clone())
            .privileged()
            .change(format!("stop {} meanwhile", quiet.join(", ")))
            .harmless()
            .repeats();
        stop.alters([repository.facet()]).run()?;
    }
    let count = due.len();
    for (index, (item, state)) in due.into_iter().enumerate() {
        let target = place.target(item);
        let there = match state {
            "new" => "; what is there, which is NEWER than the backup, is moved aside",
            "old" => "; what is there is moved aside",
            _ => "",
        };
        let summary = format!("restore {} from {}{there}", said(&item.kind, &target), snapshot.said());
        let restore = repository.with_key(place.script("restore", count - index - 1, item));
        let change = restore.follow().change(summary).done_when(place.state("is-done", &[item]));
        let back = place.script("back", 0, item).envs(input.key().env.clone()).privileged();
        let earlier = match state {
            // An undo brings back what was there before the restore that broke off, and nobody can read that any more.
            "half" => place.state("is-done", &[item]),
            _ => {
                let contents = ["sh", "-c", CONTENTS, "contents", COMMON, DATABASES, &input.name, &item.kind, &target];
                machine.cmd(contents).envs(input.key().env.clone()).privileged()
            }
        };
        let outcome = change.undo(back).checked_by(earlier).alters(place.facets(item)).run_unjudged()?;
        if let Outcome::Done(output) = outcome {
            repository::check(&output, &format!("restoring {}", said(&item.kind, &target)))?;
            for warning in output.text().lines().filter_map(|line| line.strip_prefix("warning: ")) {
                warn!("{warning}");
            }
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
    use std::process::Command;

    use super::*;

    #[test]
    fn to_takes_exactly_one_folder() {
        let checked = |into: Value, items: &[(&str, &str)]| {
            let input = json!({ "repository": "/r", "password": "p", "name": "n", "to": "/new", "into": into });
            let item = |&(kind, name): &(&str, &str)| Item {
                kind: kind.to_owned(),
                name: name.to_owned(),
                place: name.to_owned(),
                options: Vec::new(),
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
        let like = RESTORE.lines().find(|line| line.starts_with("like()")).unwrap();
        let output =
            Command::new("sh").args(["-e", "-c", &format!("{like}\nlike \"$@\""), "x"]).args([&saved, &disk]).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(fs::metadata(&disk).unwrap().permissions().mode() & 0o7777, 0o750);
        fs::remove_dir_all(top).unwrap();
    }
}
