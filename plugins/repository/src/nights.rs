//! `nights`: finds what a person names in the backups of any kind, and lists it, or says how it comes back.

pub(crate) mod contents;
mod listing;
mod recipe;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::browse::{Answer, Entry, Night, Query};
use runbook_backup_core::claim::SUSPECT_TAG;
use runbook_backup_core::coverage::SYSTEM;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::paths::{file_name, is_in, literal, parent};
use runbook_backup_core::repository::Repository;
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, QUIET_TAG, Snapshot, Snapshots};
use runbook_backup_core::words::{list, size};
use runbook_backup_core::{dates, time};
use runbook_sdk::prelude::*;

use self::contents::{Contents, Item, ItemKind, claim_of, each, text};
use crate::store::{Login, Store, backups};

/// The tag of a snapshot that is only a part of a Docker host's night.
const PART_TAG: &str = "compose-part";

/// The most entries of a folder that are listed.
const MAX_ENTRIES: usize = 2000;

/// The `with` of `nights`.
#[derive(Input)]
pub(crate) struct Wanted {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    query: Query,
}

/// An item in a night.
struct Found<'s> {
    night: &'s Snapshot,
    contents: Contents,
    item: Item,
    /// The path that is meant, which may be inside the item.
    path: String,
    /// True if its stack was gone by the last night that is meant. The system's backup then takes its folders over.
    has_left_docker: bool,
    /// Its parts that the night has only carried over from an earlier one, each with its time.
    older: Vec<String>,
}

impl Found<'_> {
    fn address(&self) -> String {
        format!("{}:{}{}", self.night.host, self.item.name, self.path.strip_prefix(&self.item.path).unwrap_or_default())
    }

    /// Returns the time of its data, if they are those of a stack that was gone by that night.
    fn as_of(&self) -> Option<&str> {
        let catalog = &self.contents.catalog;
        let place = each(catalog, "places").rfind(|it| is_in(&self.path, text(it, "/path")));
        let is_own = |name: &Value| match self.item.kind {
            ItemKind::Stack => *name == self.item.name,
            ItemKind::Database => *name == self.item.stack,
            _ => place.is_some_and(|it| each(it, "stacks").any(|it| it == name)),
        };
        let times = each(catalog, "stacks").filter(|it| is_own(&it["name"])).map(|it| it["as_of"].as_str());
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Says when its data were saved.
    fn time(&self) -> String {
        match self.as_of() {
            Some(time) => format!("{time}, the last night with its stack"),
            None if self.older.is_empty() => self.night.said(),
            None => format!("{}, but {}", self.night.said(), list(&self.older)),
        }
    }

    fn has_files(&self) -> bool {
        !matches!(self.item.kind, ItemKind::Stack | ItemKind::Database)
    }
}

/// The copy that a backup offers for a restore, or a sentence about its absence.
type Offer<'s> = Result<Found<'s>, String>;

/// The nights of one backup, the oldest first.
struct Series<'s> {
    store: &'s Store<'s>,
    all: &'s Snapshots,
    nights: Vec<&'s Snapshot>,
    what: &'s str,
}

pub(crate) fn converge(Wanted { login, query: wanted }: Wanted) -> Result<Answer> {
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    let [listed] = store.0.site.look_at([Repository::snapshots_job()])?;
    let (all, mut by_name) = (store.0.snapshots(&listed)?, BTreeMap::<&str, Vec<_>>::new());
    backups(&all).filter(|it| !it.has_tag(PART_TAG)).for_each(|it| by_name.entry(&it.host).or_default().push(it));
    let (only, what) = wanted.subject();

    let (mut answer, mut offers) = (Answer::default(), BTreeMap::<&str, Vec<Offer<'_>>>::new());
    let mut by_name = Vec::from_iter(by_name);
    by_name.retain(|(name, _)| only.is_none_or(|it| it == *name || name.strip_prefix(SYSTEM) == Some(it)));
    by_name.sort_by_key(|(name, _)| name.starts_with(SYSTEM));
    for (name, nights) in by_name {
        // The backup of a system leaves out what that of its containers has.
        let host = name.strip_prefix(SYSTEM);
        let offers = offers.entry(host.unwrap_or(name)).or_default();
        if offers.iter().flatten().any(|it| it.item.kind != ItemKind::Path || !it.has_left_docker) {
            continue;
        }
        let claim = nights.last().and_then(|it| claim_of(it));
        let is_other_claim = claim.as_ref().is_some_and(|it| !is_in(what, it));
        let is_whole = what.is_empty() || (what == name || Some(what) == host) && !wanted.restore && only.is_none();
        let series = Series { store: &store, all: &all, nights, what: if is_whole { "" } else { what } };
        if is_whole && wanted.night.is_empty() && !wanted.restore {
            answer.nights.extend(listing::rows(&series.nights, &all, None));
        } else if name.starts_with("datastore_") {
            answer.notes.push(format!("{name} only comes back with its cluster's recovery"));
        } else if is_other_claim && !is_whole {
            answer.notes.push(format!("there is the PVC {}", claim.unwrap_or_default()));
        } else {
            offers.extend(series.answer(&wanted, &mut answer)?);
        }
    }
    for offers in offers.values() {
        match &offers[..] {
            // The later one may be only what the removal of the stack has left.
            [Ok(one), Ok(other)] => fail!(
                "two backups have {what}. Add the id of one:\n{:.8}  of Docker, from {}\n{:.8}  of the system, from {}",
                one.night.id,
                one.time(),
                other.night.id,
                other.time()
            ),
            [Ok(found), ..] | [_, Ok(found), ..] => answer.recipes.push(found.recipe(&wanted)?),
            [Err(why), ..] => fail!("{why}"),
            [] => {}
        }
    }
    Ok(answer)
}

impl<'s> Series<'s> {
    fn answer(&self, wanted: &Query, answer: &mut Answer) -> Result<Option<Offer<'s>>> {
        let (name, mut meant) = (&self.nights[0].host, Vec::new());
        for night in &self.nights {
            meant.extend(dates::is_meant(night, &wanted.night, time::now())?.then_some(*night));
        }
        let Some(last) = meant.last() else {
            let times = list(self.nights.iter().rev().take(3).map(|it| dates::with_weekday(it)));
            answer.notes.push(format!("{name} has no backup of {}. Its last ones are of {times}", wanted.night));
            return Ok(None);
        };
        let contents = Contents::read(self.store, last)?;
        if self.what.is_empty() {
            list_night(last, &contents, answer);
            return Ok(None);
        }
        let names = list(
            contents
                .items
                .iter()
                .filter(|it| matches!(it.kind, ItemKind::Stack | ItemKind::Path) && !it.path.ends_with("/_data"))
                .map(|it| &it.name),
        );
        // An item of a whole host that is suspect or has vanished is in its last good night.
        let mut records = contents.system["items"].as_object().into_iter().flatten().rev();
        let record = records.find(|(name, it)| {
            let is_meant = is_in(self.what, name) || name.ends_with(&format!("/{}", self.what));
            is_meant && (it["suspect"].is_string() && !wanted.accept || contents.find(self.what).is_empty())
        });
        let good = record.filter(|_| wanted.restore).and_then(|(_, it)| self.all.find(it["good"].as_str()?));
        let found = match good {
            Some(night) => self.find(night, Contents::read(self.store, night)?)?,
            None => self.find(last, contents)?,
        };
        let Some(found) = found else {
            answer.notes.push(format!("on {}, {name} had {names}", last.minute()));
            return Ok(None);
        };
        match (wanted.restore, wanted.night.is_empty()) {
            (true, _) => {
                let has_left_docker = found.as_of().is_some();
                return Ok(Some(self.choose(found, &meant, wanted)?.map(|it| Found { has_left_docker, ..it })));
            }
            (false, true) => answer.nights.extend(self.history(&found)?),
            (false, false) => self.list_folder(&found, answer)?,
        }
        Ok(None)
    }

    fn find(&self, night: &'s Snapshot, contents: Contents) -> Result<Option<Found<'s>>> {
        let mut all = contents.find(self.what);
        ensure!(all.len() < 2, "{} can mean {}: name one", self.what, list(all.iter().map(|it| &it.0.name)));
        let Some((item, path)) = all.pop() else { return Ok(None) };
        let previous = self.nights.iter().take_while(|it| it.id != night.id).last();
        let older = contents.places_of(&item, &path).into_iter().filter_map(|place| {
            let holder = self.all.find(Some(text(place, "/stored/snapshot")).filter(|it| !it.is_empty())?)?;
            (holder.time <= previous?.time).then(|| format!("{} from {}", text(place, "/path"), holder.minute()))
        });
        Ok(Some(Found { night, older: older.collect(), contents, item, path, has_left_docker: false }))
    }

    /// Returns the last of the nights that has a good copy. `last` is the item in the very last one.
    fn choose(&self, last: Found<'s>, meant: &[&'s Snapshot], wanted: &Query) -> Result<Offer<'s>> {
        let is_suspect = last.night.has_tag(SUSPECT_TAG)
            && last.contents.system["profile"].is_null()
            && (last.contents.catalog.is_null() || !last.contents.suspects(&last.item, &last.path).is_empty());
        let is_good = wanted.accept || !is_suspect && !last.night.has_tag(INCOMPLETE_TAG);
        let is_part = last.path != last.item.path;
        if is_good && (!is_part || !self.nodes(&last)?.is_empty()) {
            return Ok(Ok(last));
        }
        let versions = if is_part { Some(self.versions(&last)?) } else { None };
        let has_it = |night: &&&Snapshot| versions.as_ref().is_none_or(|all| all.contains_key(&*night.id));
        let what = self.what;
        if let Some(night) = meant.iter().filter(has_it).rfind(|it| wanted.accept || !it.may_lack_data()) {
            let found = self.find(night, Contents::read(self.store, night)?)?;
            return found.map(Ok).context(format!(
                "the last good backup, of {}, doesn't have {what}: `--accept` takes a later one",
                night.minute()
            ));
        }
        if let Some(night) = meant.iter().rfind(has_it) {
            fail!(
                "the backup of {} is suspect or incomplete. Choose another from `runbook snapshots`, or add `--accept`",
                night.minute()
            );
        }
        Ok(match self.nights.iter().rfind(has_it) {
            Some(night) => Err(format!(
                "that night doesn't have {what}. The last one that does is {} ({:.8})",
                night.minute(),
                night.id
            )),
            // A file that was made during the backup is only among its changes, which can't be listed.
            None if is_good
                && last.as_of().is_none()
                && self.all.changes_during(last.night).is_some_and(|it| !it.has_tag(QUIET_TAG)) =>
            {
                Ok(last)
            }
            None => Err(format!("no night has {what}: `runbook snapshots FOLDER NIGHT` lists a folder")),
        })
    }

    /// Returns restic's descriptions of a path and of its entries.
    fn nodes(&self, found: &Found<'_>) -> Result<Vec<Value>> {
        let (snapshot, path) = found.contents.stored(found.night, &found.path);
        let snapshot = self.all.find(&snapshot).context("a part of that night is gone")?;
        let [listed] = self.store.0.site.look_at([Job::of("look_entries", [&snapshot.id, &path])])?;
        Ok(listed.json::<Value>()?.into_iter().filter(|it| is_in(text(it, "/path"), &path)).collect())
    }

    /// Returns the size and the time of a file, by the id of each night that has it.
    fn versions(&self, found: &Found<'_>) -> Result<BTreeMap<&'s str, (String, String)>> {
        let (path, name) = (found.contents.stored(found.night, &found.path).1, &found.night.host);
        let is_part = |it: &&Snapshot| {
            it.host.strip_prefix(&format!("{name}.")).is_some_and(|rest| it.has_tag(PART_TAG) && !rest.starts_with('_'))
        };
        let hosts = BTreeSet::from_iter(
            self.all.0.iter().filter(is_part).chain([found.night]).map(|it| format!("--host={}", it.host)),
        );
        let mut versions = BTreeMap::new();
        for line in self.store.0.site.lines(Job::of("look_versions", [&path, &literal(&path)]).args(hosts))? {
            let [id, bytes, date, time] = Vec::from_iter(line.split(' '))[..] else { fail!("restic says {line:?}") };
            let Some(holder) = self.all.find(id) else { continue };
            // A stack that is stopped for its copy has a snapshot of its own, just before its night.
            let own = self.nights.iter().find(|it| it.id == holder.id);
            let night = own.or_else(|| {
                self.nights
                    .iter()
                    .find(|it| it.needs().map_or(it.time >= holder.time, |all| all.iter().any(|id| holder.is(id))))
            });
            versions.extend(
                night.map(|it| (&*it.id, (bytes.parse().map(size).unwrap_or_default(), format!("{date} {time}")))),
            );
        }
        Ok(versions)
    }

    /// Lists the nights of an item. For a file, these are the last ones with each of its versions.
    fn history(&self, found: &Found<'_>) -> Result<Vec<Night>> {
        let rows =
            listing::rows(&self.nights, self.all, (found.item.kind == ItemKind::Stack).then_some(&found.item.name));
        if found.path == found.item.path {
            return Ok(rows);
        }
        let (versions, mut kept) = (self.versions(found)?, Vec::new());
        for (at, mut row) in rows.into_iter().enumerate() {
            let Some(own) = versions.get(&*self.nights[at].id) else { continue };
            let next = self.nights.get(at + 1).map(|it| versions.get(&*it.id));
            if next != Some(Some(own)) || own.0.is_empty() {
                let end = if next == Some(None) { "; gone afterwards" } else { "" };
                (row.size, row.change) = (own.0.clone(), format!("written {:.16}{end}", own.1));
                kept.push(row);
            }
        }
        Ok(kept)
    }

    fn list_folder(&self, found: &Found<'_>, answer: &mut Answer) -> Result<()> {
        let (address, mut entries) = (found.address(), BTreeMap::new());
        if !found.has_files() {
            list_night(found.night, &found.contents, answer);
            return Ok(());
        }
        let nodes = self.nodes(found)?;
        answer
            .notes
            .extend((nodes.len() > MAX_ENTRIES).then(|| format!("only the first {MAX_ENTRIES} entries are listed")));
        let about = |node: &Value| match node["size"].as_u64().filter(|_| node["type"] == "file") {
            Some(bytes) => format!("{}, {:.16}", size(bytes), text(node, "/mtime").replace('T', " ")),
            None => text(node, "/type").replace("dir", "folder"),
        };
        if let [only] = &nodes[..] {
            answer.entries.push(Entry {
                name: file_name(self.what).to_owned(),
                what: address.clone(),
                about: about(only),
                is_folder: false,
            });
        }
        let inner = each(&found.contents.catalog, "places").filter(|it| parent(text(it, "/path")) == found.path);
        entries.extend(inner.map(|it| (file_name(text(it, "/path")), text(it, "/kind").to_owned())));
        entries.extend(nodes.iter().skip(1).map(|it| (text(it, "/name"), about(it))));
        let entry = |(name, about): (&str, String)| Entry {
            name: name.to_owned(),
            what: format!("{address}/{name}"),
            is_folder: about == "folder",
            about,
        };
        answer.entries.extend(entries.into_iter().map(entry));
        Ok(())
    }
}

fn list_night(night: &Snapshot, contents: &Contents, answer: &mut Answer) {
    let is_volume = |path: &str| contents.items.iter().any(|it| it.kind == ItemKind::Volume && it.path == path);
    for item in contents.items.iter().filter(|it| it.kind != ItemKind::Path || !is_volume(&it.path)) {
        let stacks = each(&contents.catalog, "stacks").filter(|it| it["name"] == *item.name);
        let about = match item.kind {
            ItemKind::Stack => format!(
                "stack: {}",
                list(stacks.flat_map(|it| each(it, "images")).map(|it| file_name(text(it, "/name"))))
            ),
            ItemKind::Claim => "PVC".to_owned(),
            kind => format!("{kind:?}").to_lowercase(),
        };
        let (what, is_folder) =
            (format!("{}:{}", night.host, item.name), !matches!(item.kind, ItemKind::Stack | ItemKind::Database));
        answer.entries.push(Entry { name: what.clone(), what, about, is_folder });
    }
    for (name, record) in
        contents.catalog["ledger"]["items"].as_object().or(contents.system["items"].as_object()).into_iter().flatten()
    {
        answer.suspects.extend(record["suspect"].is_string().then(|| name.clone()));
        answer.notes.extend(record["suspect"].as_str().map(|why| format!("{name} {why}")));
    }
    answer.suspects.extend(claim_of(night).filter(|_| night.has_tag(SUSPECT_TAG)));
}
