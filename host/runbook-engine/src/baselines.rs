//! Baselines: the first value that a step saw, such as the number of replicas before it scaled down.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Mutex;

use runbook_model::event::Instance;
use runbook_model::history::History;
use serde_json::Value;

use crate::sync::lock;

/// The baselines of a run, by step instance and key.
pub(crate) struct Baselines(Mutex<BTreeMap<(String, String), Value>>);

impl Baselines {
    /// Starts with the baselines that earlier sessions recorded.
    pub(crate) fn of(past: &History) -> Self {
        Self(Mutex::new(past.baselines.clone()))
    }

    /// Returns the baseline under a key, if there is one.
    pub(crate) fn get(&self, instance: &Instance, key: &str) -> Option<Value> {
        lock(&self.0).get(&(instance.to_string(), key.to_owned())).cloned()
    }

    /// Returns the baseline under a key. If there is none yet, stores `value` and returns `None`.
    pub(crate) fn get_or_set(&self, instance: &Instance, key: &str, value: &Value) -> Option<Value> {
        match lock(&self.0).entry((instance.to_string(), key.to_owned())) {
            Entry::Occupied(first) => Some(first.get().clone()),
            Entry::Vacant(free) => {
                free.insert(value.clone());
                None
            }
        }
    }
}
