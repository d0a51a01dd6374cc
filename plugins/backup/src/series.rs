//! Chooses among the snapshots of a host. Other programs keep several independent series for one host, such as one for
//! each plan of Backrest, and the newest snapshot belongs to just one of them.

use std::collections::BTreeSet;

use runbook_backup_core::paths::is_in;

use crate::repository::{Snapshot, data_folder};

/// The folder under which autorestic saves each volume, so that only the tag tells them apart.
const AUTORESTIC_VOLUME: &str = "/data";

/// The mark that the snapshots of one series share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Series<'a> {
    /// Made by `backup/save`. Its paths change when the runbook does.
    Own,
    Tag(&'a str),
    Paths(BTreeSet<&'a str>),
}

/// The snapshots of the backup `name`, the oldest first.
pub(crate) struct History<'a> {
    pub(crate) name: &'a str,
    pub(crate) all: &'a [Snapshot],
}

impl<'a> History<'a> {
    fn series(&self, snapshot: &'a Snapshot) -> Series<'a> {
        if snapshot.paths.contains(&data_folder(self.name)) {
            return Series::Own;
        }
        match snapshot.tags.iter().find(|tag| tag.starts_with("plan:") || tag.starts_with("ar:location:")) {
            Some(tag) => Series::Tag(tag),
            None => Series::Paths(snapshot.paths.iter().map(String::as_str).collect()),
        }
    }

    /// Returns the newest snapshot of each series, the newest first.
    pub(crate) fn newest_of_each(&self) -> Vec<&'a Snapshot> {
        let mut seen = BTreeSet::new();
        self.all.iter().rev().filter(|snapshot| seen.insert(self.series(snapshot))).collect()
    }

    /// Returns the newest snapshot that has all these paths. Of runbook's own, only the newest counts.
    pub(crate) fn newest_with(&self, paths: &[String]) -> Option<&'a Snapshot> {
        let newest_own = self.all.iter().rfind(|it| self.series(it) == Series::Own).map(|it| &it.id);
        let counts = |it: &&'a Snapshot| self.series(it) != Series::Own || Some(&it.id) == newest_own;
        self.all.iter().filter(counts).rfind(|snapshot| paths.iter().all(|path| has(snapshot, path)))
    }

    /// Returns the newest snapshots of the other series that have something which `chosen` lacks. With `wanted` paths,
    /// only those that may have other data for them.
    pub(crate) fn left_out(&self, chosen: &'a Snapshot, wanted: &[String]) -> Vec<&'a Snapshot> {
        let is_wanted = |path: &str| wanted.is_empty() || wanted.iter().any(|it| is_in(it, path));
        let mut others = self.newest_of_each();
        others.retain(|other| {
            let is_volume =
                other.paths == [AUTORESTIC_VOLUME] && other.tags.iter().any(|it| it.starts_with("ar:location:"));
            let lacks = |path: &String| is_wanted(path) && (is_volume || wanted.is_empty() && !has(chosen, path));
            self.series(other) != self.series(chosen) && other.paths.iter().any(lacks)
        });
        others
    }

    /// Describes a snapshot as one of its series: "/srv/photos (plan:photos, 2 days old)".
    pub(crate) fn said(&self, snapshot: &'a Snapshot) -> String {
        let notes = data_folder(self.name);
        let paths: Vec<&str> = snapshot.paths.iter().filter(|path| **path != notes).map(String::as_str).collect();
        let paths = if paths.is_empty() { "databases".to_owned() } else { paths.join(", ") };
        let tag = match self.series(snapshot) {
            Series::Own => "saved by runbook, ".to_owned(),
            Series::Tag(tag) => format!("{tag}, "),
            Series::Paths(_) => String::new(),
        };
        format!("{paths} ({tag}{} old)", runbook_backup_core::time::age(snapshot.age()))
    }
}

fn has(snapshot: &Snapshot, path: &str) -> bool {
    snapshot.paths.iter().any(|saved| is_in(path, saved))
}

/// Returns the place of a path in a snapshot. After `cd /data; restic backup .`, its `paths` say `/data`, but the files
/// are at the top. `top` holds the entries there, such as `/srv`.
pub(crate) fn locate(snapshot: &Snapshot, path: &str, top: &[String]) -> Option<String> {
    let saved = snapshot.paths.iter().filter(|saved| is_in(path, saved)).min_by_key(|saved| saved.len())?;
    let mut ends = saved.match_indices('/').map(|(at, _)| at);
    let start = ends.find(|at| top.iter().any(|entry| is_in(&saved[*at..], entry)));
    // A folder may hold one with its own name, and then only its other entries give it away.
    match start.filter(|_| snapshot.paths.len() > 1 || top.len() == 1) {
        _ if saved == "/" => Some(path.to_owned()),
        Some(at) => Some(path[at..].to_owned()),
        None => (snapshot.paths.len() == 1).then(|| runbook_backup_core::paths::rebase(path, saved, "/")),
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::prelude::*;

    use super::*;

    fn snapshots(all: &[(&str, &[&str], &[&str])]) -> Vec<Snapshot> {
        let one = |(id, tags, paths): &(_, _, _)| json!({ "id": id, "time": "", "tags": tags, "paths": paths });
        serde_json::from_value(all.iter().map(one).collect()).unwrap()
    }

    fn left_out(all: &[(&str, &[&str], &[&str])]) -> Vec<String> {
        let all = snapshots(all);
        let history = History { name: "nas", all: &all };
        history.left_out(all.last().unwrap(), &[]).iter().map(|it| it.id.clone()).collect()
    }

    #[test]
    fn a_series_is_left_out_unless_the_chosen_snapshot_covers_it() {
        assert_eq!(left_out(&[("a", &[], &["/srv/a"]), ("b", &[], &["/srv/a"]), ("c", &[], &["/srv/ab"])]), ["b"]);
        assert!(left_out(&[("a", &["plan:a"], &["/srv/a"]), ("b", &["plan:b"], &["/"])]).is_empty());
        assert!(left_out(&[("a", &["plan:a"], &["/old"]), ("b", &["plan:a"], &["/new"])]).is_empty());
        assert_eq!(left_out(&[("a", &["ar:location:a"], &["/data"]), ("b", &["ar:location:b"], &["/data"])]), ["a"]);
    }

    #[test]
    fn runbooks_own_snapshots_are_one_series() {
        let notes = data_folder("nas");
        let all: [(&str, &[&str], &[&str]); 2] = [("a", &[], &["/old", &notes]), ("b", &[], &["/new", &notes])];
        assert!(left_out(&all).is_empty());
        assert!(History { name: "nas", all: &snapshots(&all) }.newest_with(&["/old".to_owned()]).is_none());
    }
}
