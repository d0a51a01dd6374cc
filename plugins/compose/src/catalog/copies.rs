//! Exchanges the copies of suspect items.
//!
//! A stored catalog refers to the last good copy of each item, so whoever reads it gets that one. The night's own copies
//! of suspect items are listed apart.

use runbook_sdk::prelude::*;

use super::{Catalog, Place, Server, Stored, Volume};
use crate::paths::is_below;

/// Other copies of some of a catalog's places and servers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Copies {
    pub(crate) places: Vec<Place>,
    /// Each with the name of its stack.
    pub(crate) servers: Vec<(String, Server)>,
    /// The volumes of those places, if the host no longer has them.
    #[serde(skip)]
    volumes: Vec<Volume>,
}

impl Copies {
    pub(super) fn stored_mut(&mut self) -> impl Iterator<Item = &mut Stored> {
        let dumps = self.servers.iter_mut().flat_map(|(_, server)| server.stored_mut());
        self.places.iter_mut().map(|place| &mut place.stored).chain(dumps)
    }

    /// Adds the copy that the catalog `good` has of an item, fitted to tonight's host.
    pub(crate) fn add(&mut self, item: &str, good: &Catalog, tonight: &Catalog) {
        if let Some(old) = good.places.iter().find(|it| good.describe(&it.path) == item) {
            let path = tonight.path_for(&old.path, good).unwrap_or_else(|| old.path.clone());
            let stacks = tonight.place(&path).filter(|it| !it.stacks.is_empty()).unwrap_or(old).stacks.clone();
            if tonight.place(&path).is_none() && !tonight.places.iter().any(|it| is_below(&path, &it.path)) {
                let around = good.places.iter().rfind(|it| is_below(&old.path, &it.path) && !it.mounts.is_empty());
                self.places.extend(around.cloned());
                self.volumes.extend(good.volume_of(&old.path).filter(|it| it.anonymous.is_none()).cloned());
            }
            self.places.push(Place { path, stacks, ..old.clone() });
        }
        for (stack, old) in good.stacks.iter().flat_map(|it| it.servers.iter().map(move |server| (&it.name, server))) {
            let Some(database) = old.databases.iter().find(|it| old.url(it) == item) else { continue };
            if !self.servers.iter().any(|(_, it)| it.container == old.container) {
                let now = tonight.servers().find(|it| it.container == old.container).unwrap_or(old);
                self.servers.push((stack.clone(), now.clone()));
            }
            for (_, server) in self.servers.iter_mut().filter(|(_, it)| it.container == old.container) {
                server.databases.retain(|it| it.name != database.name);
                server.databases.push(database.clone());
                // A server that has begun anew has lost its users, too.
                if server.databases.iter().all(|it| it.count == 0 || !it.dump.snapshot.is_empty()) {
                    server.settings = old.settings.clone();
                }
            }
        }
    }
}

impl Catalog {
    /// Puts these copies in, and returns those that they replace.
    pub(crate) fn exchange(&mut self, copies: Copies) -> Copies {
        let mut replaced = Copies::default();
        for volume in copies.volumes {
            if !self.volumes.iter().any(|it| it.name == volume.name) {
                self.volumes.push(volume);
            }
        }
        for place in copies.places {
            replaced.places.extend(self.places.extract_if(.., |it| it.path == place.path));
            self.places.push(place);
        }
        self.places.sort_by(|a, b| a.path.cmp(&b.path));
        for (name, server) in copies.servers {
            let Some(stack) = self.stacks.iter_mut().find(|it| it.name == name) else { continue };
            let old = stack.servers.extract_if(.., |it| it.container == server.container);
            replaced.servers.extend(old.map(|it| (name.clone(), it)));
            stack.servers.push(server);
        }
        replaced
    }

    /// Takes the night's own copies of the items that these words name, whatever they lack.
    pub(crate) fn accept(&mut self, words: &[String]) -> Result<()> {
        let is_hole = |word: &String| self.stacks.iter().flat_map(|it| &it.holes).any(|it| it.name(self) == *word);
        let is_left_out =
            |word: &String| is_hole(word) || self.left_out.iter().any(|it| it.what == *word && it.stacks.is_empty());
        let words = &Vec::from_iter(words.iter().filter(|word| !is_left_out(word)).cloned());
        let names = |word: &&String| self.ledger.items.iter().any(|(name, it)| it.is_named(name, &[(*word).clone()]));
        if let Some(wrong) = words.iter().find(|word| !names(word)) {
            fail!("`accept` names {wrong}, which isn't in the backup");
        }
        let is_named = |item: String| self.ledger.items.get(&item).is_some_and(|it| it.is_named(&item, words));
        let mut copies = self.suspect.clone();
        copies.places.retain(|place| is_named(self.describe(&place.path)));
        copies.servers.retain(|(_, server)| server.databases.iter().any(|it| is_named(server.url(it))));
        self.exchange(copies);
        self.ledger.items.retain(|name, record| !record.is_named(name, words));
        Ok(())
    }
}
