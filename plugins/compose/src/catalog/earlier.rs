//! Takes over from the last backup what is missing tonight, so that an accident doesn't make the backup forget it.

use std::collections::BTreeSet;

use super::{Absence, Catalog, Place, PlaceKind, Server, Stack, Stored};
use crate::files::Contents;
use crate::paths::is_in;
use crate::restore::notes::Notes;

/// The last backup, from which a new catalog takes entries.
pub(crate) struct Earlier<'a> {
    pub(crate) catalog: &'a Catalog,
    /// Its time, for people.
    pub(crate) time: &'a str,
    /// The ids of the snapshots that the repository still has.
    pub(crate) snapshots: Vec<&'a str>,
    /// The earlier places that still have data, inside a place of tonight. They needn't be taken over.
    pub(crate) still_there: BTreeSet<String>,
    pub(crate) notes: &'a Notes,
}

/// The messages that come with the entries that were taken over.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) warnings: Vec<String>,
    /// The stacks that have only come back in part.
    pub(crate) alarms: Vec<String>,
}

impl Earlier<'_> {
    fn has(&self, snapshot: &str) -> bool {
        self.snapshots.iter().any(|id| id.starts_with(snapshot))
    }

    fn places_of<'e>(&'e self, stack: &'e Stack) -> impl Iterator<Item = &'e Place> {
        self.catalog.places.iter().filter(|place| place.stacks.contains(&stack.name))
    }

    /// Adds the stacks that have vanished or lost volumes, except for those in `except`.
    pub(crate) fn add_lost_stacks(&self, now: &mut Catalog, except: &[String], findings: &mut Findings) {
        let is_new_machine = now.docker_id != self.catalog.docker_id || now.containers().next().is_none();
        for stack in self.catalog.stacks.iter().filter(|stack| !except.contains(&stack.name)) {
            if !self.is_lost(stack, now, is_new_machine) {
                continue;
            }
            let name = &stack.name;
            let time = stack.as_of.as_deref().unwrap_or(self.time);
            let settings = stack.containers.iter().filter_map(|container| container.settings.as_ref());
            let dumps = stack.servers.iter().flat_map(Server::stored);
            if !self.places_of(stack).map(|it| &it.stored).chain(settings).chain(dumps).all(|it| self.has(&it.snapshot))
            {
                findings.warnings.push(format!("{name} is gone from the host, and so is its last backup of {time}"));
                continue;
            }
            let is_present = now.stack(name).is_some();
            let absence = match stack.absence {
                _ if stack.servers.iter().any(|it| self.is_unfinished(it, now)) => Some(Absence::Lost),
                Some(absence) => Some(absence),
                None if self.is_of_another_machine(now) => Some(Absence::Lost),
                None => (!is_present && !is_new_machine && stack.as_of.is_none()).then_some(Absence::Removed),
            };
            if is_present && absence == Some(Absence::Lost) {
                findings.alarms.push(format!("{name} hasn't been restored whole (its last good copy is from {time}). Finish its recovery, or run compose-host.toml again"));
            }
            self.add_stack(Stack { as_of: Some(time.to_owned()), absence, ..stack.clone() }, now);
        }
        if is_new_machine {
            self.add_places(now, |stacks| stacks.is_empty());
        }
        now.places.sort_by(|a, b| a.path.cmp(&b.path));
    }

    fn is_lost(&self, stack: &Stack, now: &Catalog, is_new_machine: bool) -> bool {
        let is_named = |place: &&Place| self.catalog.volume_of(&place.path).is_none_or(|it| it.anonymous.is_none());
        let is_in_volume = |place: &&Place| self.catalog.volume_of(&place.path).is_some();
        let mut missing = self.places_of(stack).filter(is_named).filter(|place| self.now_at(place, now).is_none());
        match now.stack(&stack.name) {
            Some(_) if stack.servers.iter().any(|server| self.is_unfinished(server, now)) => true,
            Some(present) => {
                let is_not_back = stack.absence.is_some() || self.is_of_another_machine(now);
                let was_emptied = |server: &Server| {
                    let is_empty =
                        |path: &String| self.mount_of(path, now).is_none_or(|it| it.contents < Contents::Files);
                    server
                        .folders
                        .iter()
                        .filter(|path| self.catalog.volume_of(path).is_none_or(|it| it.anonymous.is_none()))
                        .any(is_empty)
                };
                let is_down = present.containers.is_empty();
                is_down && (is_not_back && !stack.containers.is_empty() || missing.any(|it| is_in_volume(&it)))
                    || !present.containers.iter().any(|it| it.runs) && stack.servers.iter().any(was_emptied)
            }
            // People remove single containers all the time.
            None if stack.project.is_none() => {
                is_new_machine || stack.as_of.is_some() || missing.any(|it| is_in_volume(&it))
            }
            None => true,
        }
    }

    fn is_of_another_machine(&self, now: &Catalog) -> bool {
        !self.catalog.docker_id.is_empty() && now.docker_id != self.catalog.docker_id
    }

    /// True if a server doesn't run, and its files can't be trusted: a restore hasn't loaded it, or it was suspect.
    fn is_unfinished(&self, server: &Server, now: &Catalog) -> bool {
        let is_suspect =
            now.ledger.suspects().any(|(name, ..)| server.databases.iter().any(|it| server.url(it) == *name));
        (is_suspect || self.notes.is_loading(&server.container))
            && !now.servers().any(|it| it.container == server.container)
    }

    /// Returns tonight's place for the earlier one that has a path.
    fn mount_of<'n>(&self, path: &str, now: &'n Catalog) -> Option<&'n Place> {
        self.now_at(self.catalog.places.iter().rfind(|it| is_in(path, &it.path))?, now)
    }

    /// Returns tonight's place for an earlier one. A volume is found by its name, since Docker's folder may have moved.
    fn now_at<'n>(&self, place: &Place, now: &'n Catalog) -> Option<&'n Place> {
        let Some(volume) = self.catalog.volume_of(&place.path) else { return now.place(&place.path) };
        let present = now.volumes.iter().find(|it| it.name == volume.name)?;
        now.place(&present.path)
    }

    fn add_stack(&self, mut stack: Stack, now: &mut Catalog) {
        // A server that is down and still has its files was saved with those.
        let is_saved = |path: &String| self.mount_of(path, now).is_some_and(|it| it.contents == Contents::Files);
        stack.servers.retain(|server| self.is_unfinished(server, now) || !server.files().any(is_saved));
        let networks: BTreeSet<&String> =
            stack.containers.iter().flat_map(|it| &it.networks).map(|it| &it.network).collect();
        for network in self.catalog.networks.iter().filter(|network| networks.contains(&network.name)) {
            if !now.networks.iter().any(|it| it.name == network.name) {
                now.networks.push(network.clone());
            }
        }
        self.add_places(now, |stacks| stacks.contains(&stack.name));
        let needed = self.catalog.left_out.iter().filter(|it| it.is_needed && it.stacks.contains(&stack.name));
        let needed: Vec<_> = needed.filter(|it| !now.left_out.contains(it)).cloned().collect();
        now.left_out.extend(needed);
        now.stacks.retain(|it| it.name != stack.name);
        now.stacks.push(stack);
    }

    /// Adds the missing places and volumes whose stacks satisfy `is_wanted`.
    fn add_places(&self, now: &mut Catalog, is_wanted: impl Fn(&BTreeSet<String>) -> bool) {
        let wanted = self.catalog.places.iter().filter(|it| is_wanted(&it.stacks) && self.has(&it.stored.snapshot));
        let mut missing = Vec::new();
        for place in wanted {
            match self.now_at(place, now).map(|present| present.path.clone()) {
                Some(path) => {
                    let present = now.places.iter_mut().filter(|it| it.path == path);
                    present.for_each(|it| it.stacks.extend(place.stacks.iter().cloned()));
                }
                None if self.still_there.contains(&place.path) => {
                    let (kind, stored) = (
                        if place.kind == PlaceKind::Sqlite { PlaceKind::File } else { place.kind },
                        Stored::at(&place.path),
                    );
                    missing.push(Place { kind, stored, ..place.clone() });
                }
                None => missing.push(place.clone()),
            }
        }
        now.places.extend(missing);
        for volume in self.catalog.volumes.iter().filter(|volume| is_wanted(&volume.stacks)) {
            match now.volumes.iter_mut().find(|it| it.name == volume.name) {
                Some(present) => present.stacks.extend(volume.stacks.iter().cloned()),
                None if volume.options.as_ref().is_none_or(|it| self.has(&it.snapshot)) => {
                    now.volumes.push(volume.clone())
                }
                None => {}
            }
        }
    }

    /// Returns the earlier dumps of a server that couldn't be dumped tonight.
    pub(crate) fn server(&self, container: &str) -> Option<&Server> {
        let server = self.catalog.servers().find(|server| server.container == container)?;
        server.stored().all(|stored| self.has(&stored.snapshot)).then_some(server)
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::prelude::*;

    use super::*;

    const VOLUME: &str = "/var/lib/docker/volumes/photos_db/_data";

    fn place(path: &str, contents: &str) -> Value {
        json!({ "path": path, "stored": { "path": path }, "stacks": ["photos"], "disk": "/mnt/big", "contents": contents })
    }

    fn catalog(containers: Value, places: Value, volumes: Value) -> Value {
        let project = json!({ "name": "photos", "folder": "/srv/photos", "files": [], "env_files": [] });
        let stacks = json!([{ "name": "photos", "project": project, "containers": containers }]);
        json!({ "format": 1, "docker_id": "old", "stacks": stacks, "places": places, "volumes": volumes })
    }

    fn tonight(now: Value, snapshots: &[&str], except: &[String]) -> (Catalog, Findings) {
        let places = json!([place("/mnt/big/photos", "files"), place(VOLUME, "files")]);
        let volumes = json!([{ "name": "photos_db", "path": VOLUME, "stacks": ["photos"] }]);
        let catalog = Catalog::parse(&catalog(json!([{ "name": "db" }]), places, volumes).to_string(), "ab12").unwrap();
        let earlier = Earlier {
            catalog: &catalog,
            time: "yesterday",
            snapshots: snapshots.to_vec(),
            still_there: BTreeSet::new(),
            notes: &Notes::default(),
        };
        let (mut now, mut findings) = (serde_json::from_value(now).unwrap(), Findings::default());
        earlier.add_lost_stacks(&mut now, except, &mut findings);
        (now, findings)
    }

    fn snapshots(catalog: &Catalog) -> Vec<&str> {
        catalog.places.iter().map(|place| place.stored.snapshot.as_str()).collect()
    }

    #[test]
    fn a_stack_that_has_vanished_stays_until_it_is_excepted_or_forgotten() {
        let (now, findings) = tonight(json!({}), &["ab1234"], &[]);
        assert_eq!((snapshots(&now), now.stacks[0].as_of.as_deref()), (vec!["ab12"; 2], Some("yesterday")));
        assert_eq!(findings.alarms.len(), 0);
        assert!(tonight(json!({}), &["ab1234"], &["photos".into()]).0.stacks.is_empty());
        let (now, findings) = tonight(json!({}), &[], &[]);
        assert!(now.stacks.is_empty() && findings.warnings[0].contains("so is its last backup"));
    }

    #[test]
    fn after_down_with_volumes_the_volume_is_that_of_the_night_before() {
        let down = catalog(json!([]), json!([place("/mnt/big/photos", "files")]), json!([]));
        let (now, _) = tonight(down, &["ab1234"], &[]);
        assert_eq!((snapshots(&now), now.stacks[0].containers.len(), now.volumes.len()), (vec!["", "ab12"], 1, 1));
    }

    #[test]
    fn only_a_stack_that_a_working_host_has_lost_counts_as_removed() {
        let absence = |now: Value| {
            let (now, findings) = tonight(now, &["ab1234"], &[]);
            (now.stack("photos").unwrap().absence, findings.alarms.len())
        };
        let other = json!([{ "name": "wiki", "containers": [{ "name": "wiki" }] }]);
        assert_eq!(absence(json!({ "docker_id": "old", "stacks": other })), (Some(Absence::Removed), 0));
        assert_eq!(absence(json!({ "docker_id": "new", "stacks": other })), (Some(Absence::Lost), 0));
        assert_eq!(absence(json!({ "docker_id": "new", "stacks": [{ "name": "photos" }] })), (Some(Absence::Lost), 1));
    }
}
