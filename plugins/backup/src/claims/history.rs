//! Finds the backups of PVCs among the snapshots of a repository, and notices if the newest one hides the real data.

use std::collections::BTreeMap;

use runbook_backup_core::claim::{ORIGIN, ORIGIN_TAG, RESTORED, RESTORED_TAG};
use runbook_backup_core::jobs::Job;
use runbook_backup_core::retention::CLOCK_SKEW;
use runbook_backup_core::{STACK_LIST, time};
use runbook_sdk::prelude::*;

use super::record::{self, FORMAT, OBJECTS, Record, SecretRecord, annotation, objects_folder, split, text};
use crate::repository::{Snapshot, data_folder};
use crate::store::Store;

/// The seconds of backups after which a PVC that was made anew counts as the real one.
const SETTLED_AFTER: i64 = 30 * 86_400;

/// The snapshots of each PVC, the oldest first, by NAMESPACE/NAME.
pub(super) type Histories<'a> = BTreeMap<String, Vec<&'a Snapshot>>;

pub(super) fn of(all: &[Snapshot]) -> Histories<'_> {
    let lists_stacks = |it: &&Snapshot| it.paths.iter().any(|path| path == STACK_LIST);
    let docker_hosts: Vec<&str> = all.iter().filter(lists_stacks).map(|it| it.host.as_str()).collect();
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c));
    let mut histories = Histories::new();
    for snapshot in all.iter().filter(|it| is_name(&it.host) && folder(it).is_some() && !it.has_tag("compose")) {
        let Some((namespace, name)) = snapshot.host.split_once('.') else { continue };
        if origin(snapshot).is_some() || !docker_hosts.contains(&namespace) {
            histories.entry(format!("{namespace}/{name}")).or_default().push(snapshot);
        }
    }
    histories
}

/// Returns the saved folder, if there is exactly one.
pub(super) fn folder(snapshot: &Snapshot) -> Option<&str> {
    let notes = data_folder(&snapshot.host);
    let mut folders = snapshot.paths.iter().filter(|path| **path != notes && !path.starts_with(OBJECTS));
    folders.next().filter(|_| folders.next().is_none()).map(String::as_str)
}

/// Returns the origin of the saved PVC. Snapshots without objects have none.
pub(super) fn origin(snapshot: &Snapshot) -> Option<&str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(ORIGIN_TAG))
}

pub(super) fn short_id(snapshot: &Snapshot) -> &str {
    snapshot.id.get(..8).unwrap_or(&snapshot.id)
}

/// True if a snapshot was made of this very PVC, whose data are in `path`.
pub(super) fn is_of(snapshot: &Snapshot, live: &Value, path: &str) -> bool {
    match origin(snapshot) {
        Some(origin) => origin == record::origin(live),
        None => folder(snapshot) == Some(path) && is_after(snapshot, text(live, "/metadata/creationTimestamp")),
    }
}

pub(super) fn last_good<'a>(history: &[&'a Snapshot]) -> Option<&'a Snapshot> {
    history.iter().rfind(|it| !it.may_lack_data()).copied()
}

/// Returns the last good snapshot if it's of an earlier PVC of this name, whose data `live` wasn't given.
pub(super) fn predecessor<'a>(history: &[&'a Snapshot], live: &Value) -> Option<&'a Snapshot> {
    last_good(history).filter(|good| match origin(good) {
        Some(origin) => origin != record::origin(live),
        None => annotation(live, ORIGIN).is_none() && !is_after(good, text(live, "/metadata/creationTimestamp")),
    })
}

/// Returns the saved PVC and the snapshot that a PVC was restored from, unless it has had a good night since.
pub(super) fn unconfirmed_restore<'a>(saved: &'a Histories<'_>, live: &Value) -> Option<(&'a str, &'a Snapshot)> {
    let (id, restored_at) = (annotation(live, RESTORED)?, record::restored_at(live)?);
    let good = saved.get(&record::key(live)).and_then(|history| last_good(history));
    if good.is_some_and(|good| !good.is(id) && good.seconds() >= restored_at && good.age() >= -CLOCK_SKEW) {
        return None;
    }
    saved.iter().find_map(|(key, history)| Some((key.as_str(), *history.iter().find(|it| it.is(id))?)))
}

/// The snapshot that a PVC is restored from.
pub(super) struct Backup<'a> {
    /// The saved PVC, as NAMESPACE/NAME.
    pub(super) key: &'a str,
    pub(super) snapshot: &'a Snapshot,
    pub(super) history: &'a [&'a Snapshot],
    pub(super) record: Option<Record>,
    /// True if the user has named the snapshot.
    pub(super) is_named: bool,
}

impl<'a> Backup<'a> {
    /// Opens the snapshot that is among `ids`, or else the newest one.
    pub(super) fn open(store: Store<'_>, key: &'a str, history: &'a [&'a Snapshot], ids: &[&str]) -> Result<Self> {
        let mut named = history.iter().filter(|it| ids.iter().any(|id| it.id.starts_with(id)));
        let (named, another) = (named.next(), named.next());
        ensure!(another.is_none(), "`snapshot` names several snapshots of {key}");
        let snapshot = *named.or(history.last()).context("there is no snapshot")?;
        let read = |_| -> Result<Record> {
            let job = Job::new("look_in_snapshot").arg(&snapshot.id).arg(format!("{}/claim.json", objects_folder(key)));
            let text = store.backups(&snapshot.host).site.lines(job).context("reading the repository")?.concat();
            let record: Value = serde_json::from_str(&text)?;
            ensure!(record["format"] == FORMAT, "a newer runbook has made the backup of {key}: install that");
            Ok(serde_json::from_value(record)?)
        };
        let record = origin(snapshot).map(read).transpose()?;
        Ok(Self { key, snapshot, history, record, is_named: named.is_some() })
    }

    pub(super) fn newest(&self) -> &'a Snapshot {
        self.history.last().unwrap_or(&self.snapshot)
    }

    /// Returns the saved Secrets that have to fit the data, each with its NAMESPACE/NAME beside the PVC `target`.
    pub(super) fn passwords(&self, target: &str) -> Vec<(String, &SecretRecord)> {
        let own = self.record.iter().flat_map(|it| &it.secrets).filter(|it| it.is_own && !it.is_renewable);
        own.map(|saved| (format!("{}/{}", split(target).0, saved.name), saved)).collect()
    }

    /// Returns the last good snapshot if the newest one is suspect, and the user hasn't chosen.
    pub(super) fn before_loss(&self) -> Option<&'a Snapshot> {
        last_good(self.history).filter(|good| !self.is_named && good.id != self.newest().id)
    }

    /// Returns the last snapshot of an earlier PVC of this name, if the saved one has lately begun without its data.
    pub(super) fn hidden(&self) -> Option<&'a Snapshot> {
        if self.is_named || self.snapshot.has_tag(RESTORED_TAG) {
            return None;
        }
        let is_same = |other: &Snapshot| match (origin(other), origin(self.snapshot), &self.record) {
            (Some(its), Some(own), _) => its == own,
            (None, _, Some(record)) => is_after(other, &record.created),
            _ => folder(other) == folder(self.snapshot),
        };
        // A restored datastore brings a PVC back, after a suspect night of one that had taken its place.
        let came_later = |other: &Snapshot| {
            other.may_lack_data() && self.record.as_ref().is_some_and(|record| is_after(other, &record.created))
        };
        let earlier = self.history.iter().rposition(|it| !is_same(it) && !came_later(it))?;
        let first = self.history.get(earlier + 1)?;
        // Retention removes a PVC's first snapshots, so its age also comes from the object.
        let created = self.record.as_ref().and_then(|it| time::parse(&it.created)).unwrap_or(i64::MAX);
        (self.snapshot.seconds() - created.min(first.seconds()) < SETTLED_AFTER)
            .then(|| last_good(&self.history[..=earlier]).unwrap_or(self.history[earlier]))
    }
}

fn is_after(snapshot: &Snapshot, created: &str) -> bool {
    time::parse(created).is_some_and(|created| created <= snapshot.seconds())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each night is "MONTH-DAY FOLDER TAG...".
    fn hidden(nights: &[&str]) -> Option<String> {
        let snapshot = |night: &&str| {
            let words: Vec<String> = night.split(' ').map(str::to_owned).collect();
            let (time, paths) = (format!("2026-{}T03:00:00Z", words[0]), vec![words[1].clone(), data_folder("a.b")]);
            Snapshot {
                id: words[0].clone(),
                time,
                host: "a.b".to_owned(),
                tags: words[2..].to_vec(),
                paths,
                ..Snapshot::default()
            }
        };
        let all: Vec<Snapshot> = nights.iter().map(snapshot).collect();
        let history = &of(&all)["a/b"];
        let backup = Backup { key: "a/b", snapshot: &all[all.len() - 1], history, record: None, is_named: false };
        backup.hidden().map(|it| it.id.clone())
    }

    #[test]
    fn a_pvc_that_began_anew_hides_the_earlier_one_until_it_is_restored_or_settled() {
        let old = "01-01 /a origin:1";
        assert_eq!(hidden(&[old, "01-02 /a origin:2", "01-03 /a origin:2"]).as_deref(), Some("01-01"));
        assert_eq!(hidden(&[old, "06-01 /a origin:2"]).as_deref(), Some("01-01"));
        assert_eq!(hidden(&["01-01 /a", "01-02 /b"]).as_deref(), Some("01-01"));
        assert_eq!(hidden(&[old, "01-02 /moved origin:1"]), None);
        assert_eq!(hidden(&[old, "01-02 /b origin:2", "01-03 /b origin:1 restored"]), None);
        assert_eq!(hidden(&[old, "01-02 /b origin:2", "03-01 /b origin:2"]), None);
    }

    #[test]
    fn a_pvc_that_has_come_back_hides_nothing() {
        let hidden = |nights: &[&[&str]], created: &str| {
            let night = |(at, tags): (usize, &&[&str])| {
                Snapshot::of(&at.to_string(), &format!("2026-01-0{}T03:00:00Z", at + 2), "a.b", tags)
            };
            let all = Vec::from_iter(nights.iter().enumerate().map(night));
            let history = Vec::from_iter(&all);
            let record = json!({ "format": 1, "claim": null, "namespace": null, "created": created, "node": "", "is_used": true, "secrets": [], "all_claims": [] });
            let record = Some(serde_json::from_value(record).unwrap());
            let backup =
                Backup { key: "a/b", snapshot: &all[all.len() - 1], history: &history, record, is_named: false };
            backup.hidden().map(|it| it.id.clone())
        };
        let (first, second): (&[&str], &[&str]) = (&["origin:1"], &["origin:2"]);
        let (before, between) = ("2026-01-01T00:00:00Z", "2026-01-02T12:00:00Z");
        assert_eq!(hidden(&[first, &["origin:2", runbook_backup_core::claim::SUSPECT_TAG], first], before), None);
        assert_eq!(hidden(&[first, second, first], before).as_deref(), Some("1"));
        assert_eq!(
            hidden(&[first, &["origin:2", runbook_backup_core::claim::SUSPECT_TAG], second], between).as_deref(),
            Some("0")
        );
    }
}
