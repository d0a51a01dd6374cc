//! Names many step instances in few words.

use std::collections::BTreeMap;

use runbook_model::event::Instance;
use runbook_model::words::{count, safe};

/// The number of hosts or items that [`few`] still names.
const FEW: usize = 6;

/// Groups values by their keys, in the order in which the keys first appear.
pub(super) fn grouped<K: Ord + Clone, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut indexes = BTreeMap::new();
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        let index = *indexes.entry(key.clone()).or_insert(groups.len());
        if index == groups.len() {
            groups.push((key, Vec::new()));
        }
        groups[index].1.push(value);
    }
    groups
}

/// Removes repeated values, and keeps the order.
pub(super) fn distinct<T: Ord + Clone>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    grouped(values.into_iter().map(|value| (value, ()))).into_iter().map(|(value, _)| value).collect()
}

/// Names every instance: "stop, copy[a, b] on h1, h2; start on h1".
pub(super) fn all<'a>(instances: impl IntoIterator<Item = &'a Instance>) -> String {
    describe(instances, usize::MAX)
}

/// Works like [`all`], but only counts long lists of hosts or items: "copy[30 items] on 20 hosts".
pub(super) fn few<'a>(instances: impl IntoIterator<Item = &'a Instance>) -> String {
    describe(instances, FEW)
}

fn describe<'a>(instances: impl IntoIterator<Item = &'a Instance>, limit: usize) -> String {
    let list = |names: Vec<&str>, noun: &str| match names.len() > limit {
        true => count(names.len(), noun),
        false => names.join(", "),
    };

    let by_item = grouped(instances.into_iter().map(|it| ((&it.step, it.item.as_deref()), it.host.as_deref())));
    let by_step = grouped(by_item.into_iter().map(|((step, item), hosts)| {
        let mut hosts = distinct(hosts.into_iter().flatten());
        hosts.sort_unstable();
        ((step, hosts), item)
    }));
    let by_hosts = grouped(by_step.into_iter().map(|((step, hosts), items)| {
        let items: Vec<&str> = items.into_iter().flatten().collect();
        (hosts, if items.is_empty() { step.clone() } else { format!("{step}[{}]", list(items, "item")) })
    }));

    let parts = by_hosts.into_iter().map(|(hosts, steps)| match hosts.is_empty() {
        true => steps.join(", "),
        false => format!("{} on {}", steps.join(", "), list(hosts, "host")),
    });
    safe(&parts.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(step: &str, item: Option<&str>, host: &str) -> Instance {
        Instance { step: step.to_owned(), host: Some(host.to_owned()), item: item.map(str::to_owned) }
    }

    #[test]
    fn only_items_with_the_same_hosts_share_a_name() {
        let copy = |item, host| instance("copy", Some(item), host);
        let instances = [copy("a", "h2"), copy("a", "h1"), copy("b", "h1"), copy("b", "h2"), copy("c", "h1")];
        assert_eq!(all(&instances), "copy[a, b] on h1, h2; copy[c] on h1");
    }

    #[test]
    fn many_hosts_are_counted() {
        let instances: Vec<_> = (1..=7).map(|number| instance("stop", None, &format!("h{number}"))).collect();
        assert_eq!(few(&instances), "stop on 7 hosts");
        assert_eq!(all(&instances), "stop on h1, h2, h3, h4, h5, h6, h7");
    }
}
