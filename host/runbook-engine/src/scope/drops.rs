//! Applies the drops of a level to its steps. See [`crate::dropped`].

use runbook_language::plan::Step;
use runbook_model::event::Instance;

use super::{Item, Level};
use crate::dropped::{DROPPED, Dropped, LoopItem};

impl Level<'_> {
    pub(crate) fn dropped(&self) -> &Dropped {
        &self.dropped
    }

    pub(crate) fn loop_item(&self, step: &Step, name: &str) -> Option<LoopItem> {
        let for_each = step.for_each.clone()?;
        Some(LoopItem { name: name.to_owned(), level: self.prefix.clone(), key: step.key.clone(), for_each })
    }

    /// Drops the host and item of a failed instance. Returns false if it has neither.
    pub(crate) fn drop_failed(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> bool {
        let loop_item = item.and_then(|item| self.loop_item(step, &item.name));
        self.dropped.add(host, loop_item, self.instance(step, host, item))
    }

    /// Returns the reason to skip an instance, if its host or item is dropped.
    pub(crate) fn drop_reason(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> Option<String> {
        if self.dropped.is_empty() {
            return None;
        }
        let item = item.and_then(|item| self.loop_item(step, &item.name));
        let failed = self.dropped.causes(host, item.as_ref()).into_iter().next()?;
        Some(format!("{DROPPED}{failed} did not succeed"))
    }

    /// True if an instance from the journal belongs to a host or item that was dropped for one of these failures.
    pub(crate) fn is_dropped_for(&self, instance: &Instance, is_cause: impl Fn(&Instance) -> bool) -> bool {
        let Some(path) = instance.step.strip_prefix(&self.prefix) else { return false };
        let Some(trail) = self.runbook.trail(path) else { return false };
        let (Some(own), Some(innermost)) = (trail.first(), trail.last()) else { return false };

        // The item of an including step is a part of the path, as in `outer[item]/inner`.
        let item = match path.split_once('/') {
            Some((outer, _)) => outer.split_once('[').and_then(|(_, name)| name.strip_suffix(']')),
            None => instance.item.as_deref(),
        };
        let item = item.and_then(|name| self.loop_item(own, name));
        let only_host = || <[String; 1]>::try_from(innermost.hosts()).ok().map(|[host]| host);
        let host = instance.host.clone().or_else(only_host);
        self.dropped.causes(host.as_deref(), item.as_ref()).iter().any(is_cause)
    }
}
