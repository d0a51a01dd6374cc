//! The restic repository, and the backups of Docker hosts in it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use runbook_restic::proof::{self, Marker, Proof};
use runbook_restic::{Trouble, time};
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, LeftOut, data_folder, legacy};
use crate::jobs::{Ended, Job, Kit, Site};
use crate::words::list;

/// The tags of a snapshot with a catalog.
pub(crate) const TAGS: [&str; 2] = ["runbook", "compose"];

/// The tag of a snapshot with the data of a stack that was stopped for it.
pub(crate) const PART_TAG: &str = "compose-part";

/// The tag of a backup in which files are missing, because they couldn't be read.
pub(crate) const INCOMPLETE_TAG: &str = "incomplete";

/// The inputs that say which repository is meant, and which backups in it.
pub(crate) struct Key {
    pub(crate) repository: Text,
    pub(crate) password: Text,
    pub(crate) env: BTreeMap<String, Text>,
    pub(crate) name: String,
}

/// Declares an action's `Wanted`, with the inputs of a [`Key`] before its own.
macro_rules! wanted_with_key {
    ($($own:tt)*) => {
        /// What stands under `with`.
        #[derive(Input)]
        pub(crate) struct Wanted {
            /// The restic repository, such as "/mnt/usb/restic", "sftp:nas:/srv/restic" or "rest:https://nas:8000/a".
            repository: Text,
            /// Password of the repository. Keep a copy of it somewhere else: without it, nobody can read the backup.
            password: Text,
            /// Additional environment variables for restic, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
            #[input(default)]
            env: std::collections::BTreeMap<String, Text>,
            /// Name of the backup, usually that of the host. restic stores it as the host name of the snapshots.
            #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
            name: String,
            $($own)*
        }

        impl Wanted {
            fn key(&self) -> $crate::repository::Key {
                let (repository, password) = (self.repository.clone(), self.password.clone());
                $crate::repository::Key { repository, password, env: self.env.clone(), name: self.name.clone() }
            }
        }
    };
}

pub(crate) use wanted_with_key;

/// A snapshot, as far as `look_snapshots` describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) time: String,
    pub(crate) host: String,
    pub(crate) tags: Vec<String>,
    /// True if it has the list of an old backup.
    has_list: bool,
}

impl Snapshot {
    #[cfg(test)]
    pub(crate) fn of(id: &str, time: &str, host: &str, tags: &[&str]) -> Self {
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        Self { id: id.to_owned(), time: time.to_owned(), host: host.to_owned(), tags, has_list: false }
    }

    pub(crate) fn seconds(&self) -> i64 {
        time::parse(&self.time).unwrap_or_default()
    }

    pub(crate) fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|it| it == tag)
    }

    pub(crate) fn has_catalog(&self) -> bool {
        TAGS.iter().all(|tag| self.has_tag(tag))
    }

    /// True if a Docker host can be restored from it.
    fn is_backup(&self) -> bool {
        self.has_catalog() || self.has_list && self.has_tag(TAGS[0])
    }

    /// Returns its age in seconds.
    pub(crate) fn age(&self) -> i64 {
        seconds_now().saturating_sub(self.seconds())
    }

    /// Returns its time as the saved host had it: "2026-12-18 03:44".
    pub(crate) fn minute(&self) -> String {
        self.time.get(..16).unwrap_or(&self.time).replace('T', " ")
    }

    /// Returns its time and age: "2026-12-18 03:44, 2 days old".
    pub(crate) fn said(&self) -> String {
        format!("{}, {} old", self.minute(), time::age(self.age()))
    }
}

pub(crate) fn seconds_now() -> i64 {
    let now = run::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// All snapshots of a repository, the oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshots(pub(crate) Vec<Snapshot>);

impl Snapshots {
    fn parse(lines: &[String]) -> Result<Self> {
        let (mut all, mut next) = (Vec::new(), Snapshot::default());
        for line in lines {
            let (key, value) = line.split_once(':').unwrap_or_default();
            match key {
                "\"time\"" => next.time = serde_json::from_str(value)?,
                "\"hostname\"" => next.host = serde_json::from_str(value)?,
                "\"tags\"" => next.tags = serde_json::from_str(value).unwrap_or_default(),
                "\"id\"" => all.push(Snapshot { id: serde_json::from_str(value)?, ..std::mem::take(&mut next) }),
                _ => next.has_list = true,
            }
        }
        // Several may be made within one second.
        all.sort_by(|a, b| (a.seconds(), &a.time).cmp(&(b.seconds(), &b.time)));
        Ok(Self(all))
    }

    /// Returns the backups of a Docker host, the oldest first.
    pub(crate) fn backups<'s>(&'s self, name: &'s str) -> impl DoubleEndedIterator<Item = &'s Snapshot> {
        self.0.iter().filter(move |snapshot| snapshot.host == name && snapshot.is_backup())
    }

    /// Returns the records of a Docker host's test restores.
    pub(crate) fn markers(&self, name: &str) -> Vec<Marker> {
        let host = proof::host(name);
        self.0.iter().filter(|it| it.host == host).filter_map(|it| Marker::read(&it.id, &it.time, &it.tags)).collect()
    }

    /// Returns the last backup whose time or id begins with `night`.
    pub(crate) fn choose<'s>(&'s self, name: &'s str, night: &str) -> Result<&'s Snapshot> {
        let night = night.trim().to_ascii_lowercase();
        let time = night.replace([' ', 't'], "T");
        let is_meant = |it: &&Snapshot| match night.contains('-') {
            true => it.time.starts_with(&time),
            false => it.id.starts_with(&night),
        };
        if let Some(found) = self.backups(name).rfind(is_meant) {
            return Ok(found);
        }
        let nights: Vec<String> = self.backups(name).rev().take(10).map(Snapshot::minute).collect();
        ensure!(nights.is_empty(), "{name} has no backup of {night}. Its latest ones are of {}", list(&nights));
        let hosts: BTreeSet<&str> = self.0.iter().filter(|it| it.is_backup()).map(|it| it.host.as_str()).collect();
        ensure!(
            hosts.is_empty(),
            "the repository has no backup of {name}, but of {}. If the host had another name, give that as `saved_as`",
            list(hosts)
        );
        let others = self.0.iter().filter(|snapshot| !snapshot.has_tag(proof::TAG));
        let others: BTreeSet<&str> = others.map(|snapshot| snapshot.host.as_str()).collect();
        ensure!(!others.is_empty(), "the repository is empty: compose-save has never saved {name} there");
        fail!(
            "the repository has snapshots of {}, but compose-save didn't make them, so they don't say which stacks there \
             were. `runbook inspect REPOSITORY` shows what is in them, and writes a runbook that brings it back",
            list(others)
        )
    }
}

pub(crate) struct Repository<'a> {
    /// The host, with the key in its environment. Arguments are visible to all of its users.
    pub(crate) site: Site<'a>,
    pub(crate) key: Key,
}

impl<'a> Repository<'a> {
    pub(crate) fn new(host: &Site<'a>, key: Key) -> Self {
        let mut site = host.clone();
        site.env.extend(key.env.clone());
        site.env.insert("RESTIC_REPOSITORY".to_owned(), key.repository.clone());
        site.env.insert("RESTIC_PASSWORD".to_owned(), key.password.clone());
        Self { site, key }
    }

    /// Returns the facet that changes with the repository.
    pub(crate) fn facet(&self) -> String {
        format!("backup:{}", self.key.name)
    }

    /// Returns its folder, if it's on the host.
    pub(crate) fn folder(&self) -> Option<&str> {
        self.key.repository.as_plain().map(|it| it.trim_start_matches("local:")).filter(|it| it.starts_with('/'))
    }

    pub(crate) fn snapshots_job() -> Job {
        Job::new("look_snapshots")
    }

    /// Reads the snapshots, or returns `None` if there is no repository.
    pub(crate) fn snapshots_if_any(&self, ended: &Ended) -> Result<Option<Snapshots>> {
        let host = self.site.machine.name();
        match (ended.code, Trouble::of(Some(ended.code), &ended.errors())) {
            (0, _) => Snapshots::parse(&ended.lines).map(Some),
            (127, _) if !self.site.reads.is_empty() => Err(Error::unknown("restic isn't installed yet")),
            (127, _) => fail!("restic is missing on {host}: install it, such as with core/package"),
            (_, Trouble::Missing) => Ok(None),
            (_, trouble) => fail!("{}", trouble.explain(&host, &restic_error(ended))),
        }
    }

    pub(crate) fn snapshots(&self, ended: &Ended) -> Result<Snapshots> {
        self.snapshots_if_any(ended)?.context(Trouble::Missing.explain("", &restic_error(ended)))
    }

    /// Returns the look that prints a snapshot's catalog.
    pub(crate) fn catalog_job(&self, id: &str) -> Job {
        Job::new("look_in_snapshot").arg(id).arg(format!("{}/catalog.json", data_folder(&self.key.name)))
    }

    /// Reads the catalog of a backup.
    pub(crate) fn catalog(&self, backup: &Snapshot, all: &Snapshots) -> Result<Catalog> {
        let list = || Job::new("look_in_snapshot").arg(&backup.id).arg(legacy::LIST);
        let text = self.site.lines(if backup.has_catalog() { self.catalog_job(&backup.id) } else { list() });
        let text = text.context(format!("reading the backup of {}", backup.minute()))?.join("\n");
        if backup.has_catalog() { Catalog::parse(&text, &backup.id) } else { self.old_catalog(&text, backup, all) }
    }

    fn old_catalog(&self, list: &str, backup: &Snapshot, all: &Snapshots) -> Result<Catalog> {
        let stacks: Vec<legacy::Listed> = serde_json::from_str(list).context("reading the list of stacks")?;
        // The list was saved after its stacks. A later run may have saved some of them, and then broken off.
        let is_latest = self.is_latest_list(backup, all);
        let until_then = all.0.iter().take_while(|snapshot| is_latest || snapshot.id != backup.id);
        let mut catalog = legacy::empty_catalog();
        let mut saved = Vec::new();
        for stack in &stacks {
            let name = format!("{}.{}", self.key.name, stack.project);
            match until_then.clone().filter(|it| it.host == name && it.has_tag(TAGS[0])).last() {
                Some(snapshot) => saved.push((stack, snapshot, format!("{}/manifest", data_folder(&name)))),
                None => {
                    let what = format!("the stack {}", stack.project);
                    catalog.left_out.push(LeftOut::lost(what, "it's in the list, but has no snapshot", &stack.project));
                }
            }
        }
        let jobs = saved.iter().map(|(_, snapshot, path)| Job::new("look_in_snapshot").arg(&snapshot.id).arg(path));
        for ((stack, snapshot, _), manifest) in saved.iter().zip(self.site.look(Kit::Docker, &Vec::from_iter(jobs))?) {
            let manifest = manifest.ok().context(format!("reading the backup of {}", stack.project))?;
            legacy::add_stack(&mut catalog, stack, &snapshot.id, &manifest);
        }
        catalog.check()?;
        Ok(catalog)
    }

    fn is_latest_list(&self, backup: &Snapshot, all: &Snapshots) -> bool {
        all.backups(&self.key.name).rfind(|it| !it.has_catalog()).is_some_and(|latest| latest.id == backup.id)
    }

    /// Issues a receipt that holds as long as the snapshot is there. `made` is its time.
    pub(crate) fn receipt(&self, id: &str, made: &str, known_by: &str) -> Result<()> {
        let job = Job::new("look_snapshot_exists").arg(id).args(self.folder());
        // Other runs may not have the key, and a folder can be asked without it.
        let site = if self.folder().is_some() { Site::new(self.site.machine) } else { self.site.clone() };
        site.look_command(Kit::Docker, &[job])?.prove("backup", &self.key.name, made, known_by)
    }

    /// Records a test restore in the repository, or warns that it can't.
    pub(crate) fn record(&self, proof: &Proof) -> Result<()> {
        let job = Job::new("record_proof").args(proof.options(&self.key.name));
        let batch = self.site.long_change("record the test restore in the repository", Kit::Docker, &[job])?;
        let results = batch.with(|change| change.repeats().alters([self.facet()])).run()?;
        for ended in results.iter().flatten().filter(|ended| ended.code != 0) {
            warn!("{}", proof::not_recorded(&restic_error(ended)));
        }
        Ok(())
    }

    /// In a plan, tells later steps that there will be a receipt.
    pub(crate) fn receipt_to_come(&self) -> Result<()> {
        let site = Site { reads: vec!["elsewhere".to_owned()], ..Site::new(self.site.machine) };
        site.look_command(Kit::Docker, &[])?.prove("backup", &self.key.name, &seconds_now().to_string(), "planned")
    }
}

/// Returns restic's complaint, which newer versions wrap in JSON.
pub(crate) fn restic_error(ended: &Ended) -> String {
    let message = |line: &str| {
        let json: Value = serde_json::from_str(line).ok()?;
        let text = json["message"].as_str().or(json["error"]["message"].as_str())?;
        Some(json["item"].as_str().map_or(text.to_owned(), |item| format!("{item}: {text}")))
    };
    let said = ended.failure().unwrap_or_default();
    said.lines().map(|line| message(line).unwrap_or_else(|| line.to_owned())).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::run_here;

    fn snapshots(all: &[(&str, &str, &str, &[&str])]) -> Snapshots {
        // A path may look like anything.
        let snapshot = |(id, time, host, tags): &(&str, &str, &str, &[&str])| json!({ "time": time, "paths": ["/\"id\":\"x\""], "hostname": host, "tags": tags, "id": id, "short_id": "0" });
        let restic = format!("restic() {{ printf '%s\\n' '{}'; }}", Value::from_iter(all.iter().map(snapshot)));
        Snapshots::parse(&run_here("look", &restic, &[Repository::snapshots_job()]).remove(0).ok().unwrap()).unwrap()
    }

    #[test]
    fn a_night_is_a_date_a_time_or_an_id() {
        let all = snapshots(&[
            ("cc", "2026-12-24T22:00:00+01:00", "nas", &TAGS),
            ("aa", "2026-12-23T03:00:00+01:00", "nas", &TAGS),
            ("bb", "2026-12-24T03:00:00+01:00", "nas", &TAGS),
            ("dd", "2026-12-25T03:00:00+01:00", "nas", &["runbook"]),
        ]);
        let chosen = |night| all.choose("nas", night).map(|snapshot| snapshot.id.clone());
        assert_eq!(
            ["", "2026-12-24", " 2026-12-24 03:00", "2026-12-24t03", "AA"].map(|it| chosen(it).unwrap()),
            ["cc", "cc", "bb", "bb", "aa"]
        );
        assert!(
            chosen("2026-12-25")
                .unwrap_err()
                .message()
                .ends_with("2026-12-24 22:00, 2026-12-24 03:00, 2026-12-23 03:00")
        );
        assert!(all.choose("new", "").unwrap_err().message().contains("but of nas"));
    }

    #[test]
    fn the_snapshots_of_others_are_named_as_such() {
        let all = snapshots(&[("aa", "2026-12-23T03:00:00Z", "nas", &[])]);
        let error = all.choose("new", "").unwrap_err();
        for part in ["snapshots of nas", "compose-save didn't make them", "`runbook inspect REPOSITORY`"] {
            assert!(error.message().contains(part), "{error:?}");
        }
        assert!(snapshots(&[]).choose("nas", "").unwrap_err().message().contains("is empty"));
    }
}
