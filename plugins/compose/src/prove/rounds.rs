//! Splits a test restore into rounds that fit the free room.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Place, PlaceKind, Stack};

/// The rounds, and the places that none of them has the room for. Those are only read.
#[derive(Default)]
pub(super) struct Rounds {
    pub(super) parts: Vec<Catalog>,
    pub(super) too_large: Vec<Place>,
}

impl Rounds {
    pub(super) fn plan(catalog: &Catalog, free: u64) -> Result<Self> {
        let fits = |part: &Catalog| part.room_for_data().saturating_add(part.room_for_sandbox()) <= free;
        if fits(catalog) {
            return Ok(Self { parts: vec![catalog.clone()], too_large: Vec::new() });
        }
        let mut rounds = Self::default();
        let mut left = Vec::from_iter(catalog.stack_names());
        while let Some(first) = left.first() {
            let mut names = with_servers(catalog, first);
            for name in &left {
                let more = [names.clone(), with_servers(catalog, name)].concat();
                if fits(&catalog.clone().only(&more)?) {
                    names = more;
                }
            }
            let mut part = catalog.clone().only(&names)?;
            while let Some(largest) = largest(&part).filter(|_| !fits(&part)) {
                let place = part.places.remove(largest);
                part.unfetched.push(place.stored.path.clone());
                rounds.add_too_large(&place);
            }
            left.retain(|name| !names.contains(name));
            rounds.parts.push(part);
        }
        for unused in &catalog.places {
            if !rounds.parts.iter().any(|part| part.place(&unused.path).is_some()) {
                rounds.add_too_large(unused);
            }
        }
        Ok(rounds)
    }

    fn add_too_large(&mut self, place: &Place) {
        if !self.too_large.iter().any(|it| it.path == place.path) {
            self.too_large.push(place.clone());
        }
    }
}

/// Returns the index of the largest place that a round can do without.
fn largest(part: &Catalog) -> Option<usize> {
    let places =
        part.places.iter().enumerate().filter(|(_, it)| it.kind != PlaceKind::Link && it.stored.bytes > 1 << 20);
    places.max_by_key(|(_, place)| place.stored.bytes).map(|(at, _)| at)
}

/// Returns a stack, and those that have a database in one of its networks.
fn with_servers(catalog: &Catalog, name: &str) -> Vec<String> {
    let own = catalog.stack(name).into_iter().flat_map(|stack| &stack.containers).flat_map(|it| &it.networks);
    let own = BTreeSet::from_iter(own.map(|it| &it.network).filter(|it| *it != "none"));
    let serves = |stack: &&Stack| {
        stack.containers.iter().any(|it| it.has_database && it.networks.iter().any(|it| own.contains(&it.network)))
    };
    catalog.stacks.iter().filter(serves).map(|stack| stack.name.clone()).chain([name.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_place_is_restored_in_a_round_or_read() {
        let place = |name: &str, gigabytes: u64| json!({ "path": format!("/{name}"), "stored": { "path": "/", "bytes": gigabytes << 30 }, "stacks": [name] });
        let stacks = ["a", "b", "c", "d"].map(|name| json!({ "name": name }));
        let places = [place("a", 6), place("b", 6), place("c", 2), place("d", 70), place("unused", 1)];
        let catalog: Catalog = serde_json::from_value(json!({ "stacks": stacks, "places": places })).unwrap();
        let paths = |places: &[Place]| String::from_iter(places.iter().map(|it| it.path.as_str()));
        let rounds = Rounds::plan(&catalog, 10 << 30).unwrap();
        assert_eq!(Vec::from_iter(rounds.parts.iter().map(|it| paths(&it.places))), ["/a/c", "/b", ""]);
        assert_eq!(paths(&rounds.too_large), "/d/unused");
        assert_eq!(Rounds::plan(&catalog, 99 << 30).unwrap().parts.len(), 1);
    }
}
