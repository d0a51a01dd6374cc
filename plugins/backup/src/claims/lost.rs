//! `lost-folders` and `lost-claims`: the PVCs that lack their data, before and after a restored datastore starts their apps.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::claim::item_key;
use runbook_backup_core::jobs::{MEASURE, Site};
use runbook_backup_core::loss::{Verdict, has_collapsed, missing};
use runbook_backup_core::measure::File;
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use super::history::{self, Backup, Histories};
use super::nodes::{Folder, Nodes};
use super::pod::Window;
use super::record::{self, CLAIM, reference, split, text};
use super::{loss, workloads};
use crate::repository::seconds_now;
use crate::store::{Login, Store};

/// The inputs that say which PVCs a cluster should have.
#[derive(Input)]
struct Expected {
    /// The output `time` of `datastore/fetch`. The PVCs that the cluster had then count. With 0, those of the last night.
    #[input(default = 0)]
    time: i64,
    /// PVCs to leave as they are, each as NAMESPACE/NAME.
    #[input(default = [])]
    except: Vec<String>,
}

impl Expected {
    /// Returns the last good backup of each PVC, and the names of those that have none.
    fn backups<'a>(&self, store: Store<'_>, saved: &'a Histories<'_>) -> Result<(Vec<Backup<'a>>, Vec<String>)> {
        let mut backups = Vec::new();
        for (key, history) in saved {
            let good = Vec::from_iter(history::last_good(history).map(|it| it.id.as_str()));
            backups.push(Backup::open(store, key, history, &good)?);
        }
        // A cluster that was made anew may have been saved since, with other PVCs.
        let then = if self.time > 0 { self.time } else { seconds_now() };
        let records = backups.iter().filter_map(|it| Some((it.snapshot.seconds().abs_diff(then), it.record.as_ref()?)));
        let nearest = records.min_by_key(|(distance, _)| *distance);
        let mut claims = nearest.map(|(_, it)| it.all_claims.clone()).unwrap_or_default();
        if let Some(unknown) = self.except.iter().find(|key| !claims.contains(key) && !saved.contains_key(*key)) {
            invalid!("`except` has {unknown}, and the backup has these PVCs: {}", list(&claims));
        }
        claims.retain(|key| !self.except.contains(key));
        backups.retain(|it| claims.iter().any(|key| key == it.key));
        claims.retain(|key| !saved.contains_key(key));
        Ok((backups, claims))
    }
}

/// Returns the folder that a PVC had on one of these hosts.
fn former_folder<'m>(backup: &Backup<'_>, mut hosts: impl Iterator<Item = &'m Machine>) -> Option<Folder<'m>> {
    let record = backup.record.as_ref().filter(|it| !it.path.is_empty())?;
    Some(Folder { machine: hosts.find(|it| it.name() == record.node)?, path: record.path.clone() })
}

/// The inputs of `lost-folders`.
#[derive(Input)]
pub(crate) struct FoldersInput {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    expected: Expected,
}

/// The outputs of `lost-folders`.
#[derive(Default, Output)]
pub(crate) struct LostFolders {
    /// The folders that are missing or empty. Each has `path`, the backup's `name` and `snapshot`, and a `key` for `for_each`.
    folders: Vec<Value>,
}

pub(crate) fn folders(input: FoldersInput) -> Result<LostFolders> {
    let machine = Machine::target("host")?;
    let store = Store { machine: &machine, login: &input.login };
    let (snapshots, mut lost) = (store.snapshots()?.0, LostFolders::default());
    for backup in input.expected.backups(store, &history::of(&snapshots))?.0 {
        let Some(folder) = former_folder(&backup, [&machine].into_iter()) else { continue };
        if !(folder.exists()? && folder.has_data()?) {
            let (name, id) = (&backup.snapshot.host, &backup.snapshot.id);
            lost.folders.push(json!({ "key": item_key(name), "path": folder.path, "name": name, "snapshot": id }));
        }
    }
    lost.folders.sort_by_key(|folder| folder["path"].as_str().map(str::len));
    Ok(lost)
}

/// The inputs of `lost-claims`.
#[derive(Input)]
pub(crate) struct ClaimsInput {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    expected: Expected,
    /// The host that reads the repository, and looks into volumes through a pod if they are in no folder of a host.
    mover: String,
    /// The image of that pod. It needs `sh`, `find` and `awk`.
    #[input(default = "docker.io/library/debian:12-slim")]
    image: String,
    /// The output `began` of `datastore/fetch`. A volume counts as lost if all of its files were written since then.
    #[input(default = 0)]
    began: i64,
    /// For the end of a recovery: looks only at these PVCs, and fails if one has lost its data.
    restored: Option<Vec<String>>,
}

/// The outputs of `lost-claims`.
#[derive(Default, Output)]
pub(crate) struct LostClaims {
    /// The PVCs that are gone, or have nothing of their backup, each as NAMESPACE/NAME.
    claims: Vec<String>,
    /// The IDs of their last good backups, as `backup/survey-claims` takes them.
    snapshots: String,
    /// The PVCs that have lost a part, or can't be read. If there are no `claims`, the step fails for them.
    doubts: Vec<String>,
    /// The apps that use a saved PVC, each as KIND/NAMESPACE/NAME.
    workloads: Vec<String>,
}

/// What has become of a PVC's data. The texts continue its name.
enum State {
    Whole,
    /// Some of its files have changed, as they also do in ordinary use.
    Changed(String),
    /// It has lost data, but has others. If no file is as in the backup, it comes with the time of the oldest one.
    Damaged(String, Option<i64>),
    Lost,
}

pub(crate) fn claims(input: ClaimsInput) -> Result<LostClaims> {
    let hosts = Machine::targets("nodes");
    let mover = hosts.iter().find(|it| it.name() == input.mover).context("`mover` is none of the step's hosts")?;
    let store = Store { machine: mover, login: &input.login };
    let snapshots = store.snapshots()?.0;
    let saved = history::of(&snapshots);
    let (mut backups, mut unsaved) = input.expected.backups(store, &saved)?;
    let live = live_claims()?;
    let is_known = |key: &&String| backups.iter().any(|it| it.key == *key) || input.expected.except.contains(key);
    unsaved.extend(live.keys().filter(|key| !is_known(key)).cloned());
    let unsaved = Vec::from_iter(BTreeSet::from_iter(unsaved));
    match &input.restored {
        Some(keys) => backups.retain(|it| keys.iter().any(|key| key == it.key)),
        None => {
            let unchecked = [("have no backup", &unsaved), ("are in `except`", &input.expected.except)];
            for (why, keys) in unchecked.iter().filter(|(_, keys)| !keys.is_empty()) {
                warn!("these {why}, so their data are neither checked nor restored: {}", list(*keys));
            }
        }
    }

    let mut lost = LostClaims { workloads: apps_of(&backups)?, ..LostClaims::default() };
    let (mut ids, mut faults) = (Vec::new(), Vec::new());
    for backup in &backups {
        let key = backup.key;
        run::doing(&format!("comparing {key} with its backup"));
        // A PVC that was deleted or made anew no longer has its former folder.
        let is_the_same = live.get(key).zip(history::origin(backup.snapshot)).is_some_and(|(it, saved)| it == saved);
        let folder = former_folder(backup, hosts.iter()).filter(|_| is_the_same);
        let state = match folder.map(|it| in_folder(store, backup, it)) {
            _ if backup.snapshot.may_lack_data() => Err(Error::failed("has no backup that is known to be good")),
            Some(Ok(state @ (State::Whole | State::Changed(_)))) => Ok(state),
            _ => in_cluster(store, backup, &input.image),
        };
        let is_new = |oldest: Option<i64>| oldest.is_some_and(|time| (1..=time).contains(&input.began));
        let state = state.map(|state| match state {
            State::Damaged(_, oldest) if is_new(oldest) => State::Lost,
            state => state,
        });
        match state {
            Ok(State::Whole) => {}
            Ok(State::Changed(what)) => warn!("{key} has changed since {}: {what}", backup.snapshot.minute()),
            Ok(State::Lost) if input.restored.is_none() => {
                lost.claims.push(key.to_owned());
                ids.push(backup.snapshot.id.as_str());
            }
            Ok(State::Lost) => faults.push((backup, "still lacks its data".to_owned())),
            Ok(State::Damaged(why, _)) => faults.push((backup, why)),
            Err(error) if error.kind() == Kind::Failed => {
                faults.push((backup, error.message().to_owned()));
            }
            Err(error) => return Err(error),
        }
    }
    lost.doubts = faults.iter().map(|(backup, _)| backup.key.to_owned()).collect();
    if lost.claims.is_empty() && !faults.is_empty() {
        let describe = |(backup, why): &(&Backup<'_>, String)| {
            let (key, id) = (backup.key, history::short_id(backup.snapshot));
            format!("{key} {why}.\n  runbook exec claims-restore.toml --var claim={key} --var snapshot={id}\n")
        };
        fail!(
            "the cluster runs, but not all of its data are back. These commands restore them, and keep a copy of what is \
             there:\n{}Then run this recovery again. To go on with what is there, give it --var 'except={}'",
            String::from_iter(faults.iter().map(describe)),
            json!([input.expected.except.as_slice(), &lost.doubts].concat())
        );
    }
    Ok(LostClaims { snapshots: ids.join(","), ..lost })
}

/// Waits for Kubernetes, and returns the origin of each of its PVCs.
fn live_claims() -> Result<BTreeMap<String, String>> {
    let cluster = Cluster::target()?;
    let read = || match cluster.list::<Value>(&Selector::new(CLAIM)) {
        Err(error) if error.kind() == Kind::Unreachable => Ok(Probe::NotYet(error.message().to_owned())),
        listed => listed.map(Probe::Ready),
    };
    let claims = wait_until("Kubernetes", Period::minutes(5), Period::seconds(5), read)?;
    Ok(claims.iter().map(|it| (record::key(it), record::origin(it).to_owned())).collect())
}

/// Returns the workloads that use these PVCs.
fn apps_of(backups: &[Backup<'_>]) -> Result<Vec<String>> {
    let (cluster, mut apps) = (Cluster::target()?, Vec::new());
    for namespace in BTreeSet::from_iter(backups.iter().map(|it| split(it.key).0)) {
        let claims = || backups.iter().map(|it| split(it.key)).filter(|it| it.0 == namespace);
        for app in workloads::list(&cluster, namespace)? {
            if app.has_replicas() && claims().any(|(_, name)| app.mounts(name)) {
                apps.push(format!("{}/{namespace}/{}", app.kind, app.name()));
            }
        }
    }
    Ok(apps)
}

fn in_folder(store: Store<'_>, backup: &Backup<'_>, folder: Folder<'_>) -> Result<State> {
    let folder = folder.resolved()?;
    compare(store, backup, &Site::new(folder.machine, MEASURE), &folder.path)
}

fn in_cluster(store: Store<'_>, backup: &Backup<'_>, image: &str) -> Result<State> {
    let (cluster, (namespace, name)) = (Cluster::target()?, split(backup.key));
    let claim: Option<Value> = cluster.get(&reference(CLAIM, backup.key))?;
    let Some(claim) = claim.filter(|it| it["status"]["phase"] != "Pending") else { return Ok(State::Lost) };
    let volume = cluster.get::<Value>(&ObjectRef::new("PersistentVolume", text(&claim, "/spec/volumeName")))?;
    let volume = volume.context("has lost its volume: delete the PVC, and it's made anew")?;
    let users = workloads::list(&cluster, namespace)?;
    let running = users.iter().filter(|it| it.mounts(name)).filter_map(|it| it.object["spec"]["nodeName"].as_str());
    let (nodes, running) = (Nodes::read(&cluster)?, Vec::from_iter(running.map(str::to_owned)));
    if !nodes.needs_pod(&volume) {
        return in_folder(store, backup, nodes.folder(&volume, &running)?);
    }
    // Most volumes can only be mounted on one node at a time.
    let node = running.iter().find(|node| nodes.is_ready(node)).map(String::as_str);
    let site = Window::open(&cluster, backup.key, image, true, node).and_then(|it| it.site(&cluster, store.machine));
    site.and_then(|site| compare(store, backup, &site, "/volume")).map_err(|error| match error.kind() {
        Kind::Failed | Kind::TimedOut => Error::failed(format!("can't be read: {}", error.message())),
        _ => error,
    })
}

fn compare(store: Store<'_>, backup: &Backup<'_>, site: &Site<'_>, path: &str) -> Result<State> {
    let (namespace, name) = split(backup.key);
    let claim = json!({ "metadata": { "namespace": namespace, "name": name } });
    let mut good = loss::record_of(store, backup.snapshot, &claim).context("can't be compared with its backup")?;
    loss::forget_place(&mut good);
    let (verdict, seen) = good.compare(site, &loss::item(&claim, path))?;
    let (before, now, had, has) = (good.measure.all, seen.measure.all, good.measure.lasting, seen.measure.lasting);
    let is_kept = |(at, new): (&usize, &File)| {
        good.measure.sample.get(*at).is_some_and(|old| (old.bytes, old.time) == (new.bytes, new.time))
    };
    let is_all_new = !seen.matches.iter().any(is_kept);
    let oldest =
        seen.measure.sample.iter().map(|it| it.time).min().filter(|_| is_all_new && good.measure.sample.len() > 2);
    Ok(match verdict {
        _ if now.files == 0 && before.files > 0 => State::Lost,
        Verdict::Suspect(_) if has_collapsed(before, now) && is_all_new => State::Lost,
        Verdict::Suspect(why) => State::Damaged(why, oldest),
        _ if good.expected().is_none() => State::Whole,
        // A night would only keep its last copy, but after a disaster, this is no ordinary deletion.
        _ if has.files < had.files - had.files / 4 => State::Damaged(format!("has {has}, and had {had}"), oldest),
        // With so few files, nothing tells an app that has begun anew from one that has only rewritten them.
        Verdict::Remade if is_all_new && oldest.is_none() && !good.is_often_rewritten() => {
            State::Damaged("has none of its files as they were saved".to_owned(), None)
        }
        _ if has.files < had.files || verdict == Verdict::Remade && !good.is_often_rewritten() => {
            missing(&good.measure, &seen).map_or(State::Whole, State::Changed)
        }
        _ => State::Whole,
    })
}
