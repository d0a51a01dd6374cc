//! Caches the facts of hosts, such as `host.os`. Each host is asked once per run, when a step first needs them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde_json::{Map, Value};

use crate::sync::lock;

/// The facts of all hosts that have been asked, by name.
#[derive(Debug, Default)]
pub(crate) struct FactCache(Mutex<BTreeMap<String, HostFacts>>);

/// The facts of one host.
#[derive(Debug, Clone)]
pub(crate) enum HostFacts {
    /// The host has reported these.
    Reported(Map<String, Value>),
    /// In a plan: the host doesn't exist until this step has run.
    UnknownUntil(String),
}

impl FactCache {
    pub(crate) fn get(&self, host: &str) -> Option<HostFacts> {
        lock(&self.0).get(host).cloned()
    }

    /// Adds facts to those that the host has reported before.
    pub(crate) fn add(&self, host: &str, facts: HostFacts) {
        let mut all = lock(&self.0);
        match (all.get_mut(host), facts) {
            (Some(HostFacts::Reported(old)), HostFacts::Reported(new)) => old.extend(new),
            (_, facts) => drop(all.insert(host.to_owned(), facts)),
        }
    }
}
