//! The hosts and items that get no further steps, because a step with `on_failure = "drop"` has failed on them.
//!
//! Nothing of this is stored. A resumed run tries the failed instances again, and drops those that fail again.

use std::sync::Mutex;

use runbook_model::event::Instance;
use serde_json::Value;

use crate::sync::lock;

/// The start of the reason for which a dropped instance is skipped. The journal has no other sign of that.
pub const DROPPED: &str = "dropped: ";

/// An item of `for_each`. Steps of one level with the same `for_each` and `key` have the same items.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LoopItem {
    /// The name comes first, because it's the quickest to compare.
    pub(crate) name: String,
    pub(crate) level: String,
    pub(crate) key: Option<String>,
    pub(crate) for_each: Value,
}

/// A host with all items, an item on all hosts, or one item on one host.
#[derive(Clone)]
struct Entry {
    host: Option<String>,
    item: Option<LoopItem>,
    /// The instance whose failure led to the drop.
    failed: Instance,
}

impl Entry {
    fn covers(&self, host: Option<&str>, item: Option<&LoopItem>) -> bool {
        self.host.as_deref().is_none_or(|own| Some(own) == host)
            && self.item.as_ref().is_none_or(|own| Some(own) == item)
    }
}

/// The drops so far. A level shares them with the runbooks that it includes, unless it includes them for an item.
#[derive(Default)]
pub(crate) struct Dropped(Mutex<Vec<Entry>>);

impl Dropped {
    /// Drops the host and item of a failed instance. Returns false if it has neither, so that nothing can be dropped.
    pub(crate) fn add(&self, host: Option<&str>, item: Option<LoopItem>, failed: Instance) -> bool {
        if host.is_none() && item.is_none() {
            return false;
        }
        lock(&self.0).push(Entry { host: host.map(str::to_owned), item, failed });
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    /// Returns the failures for which an instance with this host and item is dropped.
    pub(crate) fn causes(&self, host: Option<&str>, item: Option<&LoopItem>) -> Vec<Instance> {
        lock(&self.0).iter().filter(|entry| entry.covers(host, item)).map(|entry| entry.failed.clone()).collect()
    }

    /// True if this host is dropped for at least one item.
    pub(crate) fn affects(&self, host: &str) -> bool {
        lock(&self.0).iter().any(|entry| entry.host.as_deref().is_none_or(|own| own == host))
    }

    /// Returns the drops for the level of one item. There, a host that is dropped for this item is dropped altogether.
    pub(crate) fn within(&self, item: &LoopItem) -> Self {
        let entries = lock(&self.0);
        let applying = entries.iter().filter(|entry| entry.item.as_ref().is_none_or(|own| own == item));
        Self(Mutex::new(applying.map(|entry| Entry { item: None, ..entry.clone() }).collect()))
    }

    /// Takes over the hosts that the level of an item has dropped, for that item alone.
    pub(crate) fn take_over(&self, inner: &Self, item: &LoopItem) {
        let hosts: Vec<Entry> = lock(&inner.0).iter().filter(|entry| entry.item.is_none()).cloned().collect();
        let mut entries = lock(&self.0);
        for host in hosts {
            if !entries.iter().any(|entry| entry.covers(host.host.as_deref(), Some(item))) {
                entries.push(Entry { item: Some(item.clone()), ..host });
            }
        }
    }
}
