//! Decides for each PVC and Secret whether it's missing, in place, or in the way. All refusals come together.

use std::collections::BTreeSet;

use runbook_backup_core::claim::{RESTORED, RESTORING};
use runbook_backup_core::jobs::Job;
use runbook_backup_core::loss::{Verdict, missing};
use runbook_backup_core::paths::is_below;
use runbook_sdk::placement;
use runbook_sdk::prelude::*;

use super::Survey;
use crate::claims::history::{self, Backup, short_id};
use crate::claims::loss;
use crate::claims::nodes::Folder;
use crate::claims::record::{self, LAST_APPLIED, annotation, name, reference, split, text};
use crate::claims::secrets;
use crate::claims::selection::SECRET;
use crate::claims::work::{ClaimWork, Mover, SecretWork, Work};
use crate::holds;
use crate::repository::seconds_now;
use crate::store::Store;

/// The reasons why a restore can't begin.
#[derive(Default)]
struct Refusals {
    sentences: Vec<String>,
    /// The entries that `replace` or `except` lack.
    in_the_way: Vec<String>,
    /// The IDs of hidden snapshots, each with that of the newest one.
    hidden: Vec<(String, String)>,
}

impl Refusals {
    fn check(mut self) -> Result<()> {
        if !self.hidden.is_empty() {
            let (earlier, newest): (Vec<_>, Vec<_>) = self.hidden.into_iter().unzip();
            self.sentences.push(format!("For the earlier data: --var snapshot={}", earlier.join(",")));
            self.sentences.push(format!("For the newest: --var snapshot={}", newest.join(",")));
        }
        if !self.in_the_way.is_empty() {
            let list = json!(self.in_the_way);
            self.sentences
                .push(format!("To take the backup, and keep a copy of what is there: --var 'replace={list}'"));
            self.sentences.push(format!("To go on with what is there: --var 'except={list}'"));
        }
        ensure!(self.sentences.is_empty(), "{}", self.sentences.join("\n"));
        Ok(())
    }
}

impl Survey<'_> {
    pub(super) fn decide(&self) -> Result<Work> {
        let (host, image) = (self.input.mover.clone(), self.input.image.clone());
        let mover = (!host.is_empty()).then(|| Mover { host, image, stamp: seconds_now() });
        let (mut work, mut refusals) = (Work { mover, ..Work::default() }, Refusals::default());
        for (backup, target) in &self.backups {
            match self.claim(backup, target, &mut refusals) {
                Ok(due) => work.claims.extend(due.map(|due| (target.clone(), due))),
                Err(error) if error.kind() == Kind::Failed => {
                    refusals.sentences.push(format!("{target} {}.", error.message()))
                }
                Err(error) => return Err(error),
            }
        }
        self.secrets(&mut work, &mut refusals)?;
        refusals.check().map(|()| work)
    }

    /// Returns the snapshot that a PVC of the cluster was restored from.
    pub(super) fn restored_from(&self, target: &str) -> Option<&str> {
        annotation(self.live.get(target)?, RESTORED)
    }

    /// Returns the work for a PVC, unless it has its data. An error continues the PVC's name.
    fn claim(&self, backup: &Backup<'_>, target: &str, refusals: &mut Refusals) -> Result<Option<ClaimWork>> {
        let (snapshot, selection) = (backup.snapshot, &self.input.selection);
        let mut work = ClaimWork {
            backup: snapshot.host.clone(),
            snapshot: snapshot.id.clone(),
            made: snapshot.said(),
            time: snapshot.seconds(),
            origin: history::origin(snapshot).map(str::to_owned),
            last_restore: self.live.get(target).and_then(record::restored_at),
            objects: Vec::new(),
            nodes: Vec::new(),
            former_node: backup.record.as_ref().map(|record| record.node.clone()).unwrap_or_default(),
            folder: None,
            pods: self.users(target).iter().map(|it| text(&it.object, "/metadata/uid").to_owned()).collect(),
            replaces: false,
        };
        let folder = self.place(backup, target, &mut work)?.map(Folder::resolved).transpose()?;
        let live = self.live.get(target).filter(|live| annotation(live, RESTORING).is_none());
        // Only a pod could look into it, so it may have data.
        let is_unseen = folder.is_none() && self.live.get(target).is_some_and(|it| it["status"]["phase"] == "Bound");
        work.replaces = match &folder {
            Some(folder) => folder.has_data()?,
            None => is_unseen && (live.is_some() || selection.replaces(backup.key)),
        };
        work.folder = folder.as_ref().map(|folder| (folder.machine.name(), folder.path.clone()));
        let restored_from = live.and(self.restored_from(target)).filter(|id| backup.history.iter().any(|it| it.is(id)));
        let is_source =
            live.zip(work.folder.as_ref()).is_some_and(|(live, (_, path))| history::is_of(snapshot, live, path));
        // The user's choice of an earlier snapshot stands, although the newest one is another.
        let is_continued = restored_from.is_some() && !backup.is_named
            || is_source && (!backup.is_named || backup.newest().id == snapshot.id) && backup.hidden().is_none();
        let is_forced = !selection.claim.is_empty() && !self.input.prove;
        let is_in_place =
            !is_forced && (restored_from == Some(&snapshot.id) || is_continued && !selection.replaces(backup.key));
        // Data and their password only go back together.
        let is_in_place = is_in_place
            && !(selection.replaces(backup.key) && self.usage(backup, target).changed_password()?.is_some());
        let is_unfinished = live.is_none() && self.live.contains_key(target);
        let mut loss = is_unfinished.then(|| "has files from a restore that didn't finish".to_owned());
        if is_unseen && live.is_some() {
            if is_in_place && restored_from == Some(&snapshot.id) || self.input.describe {
                return Ok(None);
            }
            loss = Some("is only reached through a pod, so nothing says whether it still has its data".to_owned());
        }
        if let Some((live, folder)) = live.zip(folder.as_ref()).filter(|_| is_in_place) {
            loss = if work.replaces { self.loss(backup, live, folder)? } else { None };
            let is_empty_as_saved = !work.replaces && backup.before_loss().is_none() && self.is_empty(backup)?;
            if loss.is_none() && (work.replaces || is_empty_as_saved && folder.exists()?) {
                return Ok(None);
            }
        }
        let is_in_the_way = work.replaces && !selection.replaces(backup.key);
        refusals.in_the_way.extend(is_in_the_way.then(|| backup.key.to_owned()));
        if let Some(earlier) = backup.hidden().or(backup.before_loss()) {
            refusals.hidden.push((short_id(earlier).to_owned(), short_id(backup.newest()).to_owned()));
            let event = if backup.hidden().is_some() { "was made anew" } else { "was found suspect" };
            fail!(
                "{event} after its backup of {}, and not restored. Its newest backup, of {}, may lack your data",
                earlier.minute(),
                backup.newest().minute()
            );
        }
        ensure!(!is_in_the_way, "{}", loss.unwrap_or(format!("has other data than its backup of {}", snapshot.said())));
        // 0.3.0 saved a volume whose path is a link as that link alone.
        if backup.record.is_none() && self.is_empty(backup)? {
            let folder = history::folder(snapshot).unwrap_or_default();
            let listing =
                self.store.backups("").site.lines(Job::of("look_listing", ["--long", &snapshot.id, folder]))?;
            if let Some((_, target)) = listing.iter().find_map(|it| it.strip_prefix(['L', 'l'])?.split_once(" -> ")) {
                fail!("was saved without its data, as a link to {target}: put it into `except`");
            }
            warn!("the backup of {} has no files", backup.key);
        }
        for (held, reason) in holds::of(backup.history).into_iter().rev().take(2).filter(|_| !backup.is_named) {
            let (key, id) = (backup.key, short_id(held));
            warn!("the backup of {key} of {} {reason}. If its app misses them: --var snapshot={id}", held.minute());
        }
        Ok(Some(work))
    }

    /// Says what a PVC has lost since it was last saved or restored, unless it clearly has its data.
    fn loss(&self, backup: &Backup<'_>, live: &Value, folder: &Folder<'_>) -> Result<Option<String>> {
        let restored = history::unconfirmed_restore(self.saved, live).map(|it| it.1);
        let last_known = restored.or_else(|| history::last_good(backup.history));
        let good = last_known.filter(|_| !backup.is_named).unwrap_or(backup.snapshot);
        let live = &loss::with_last_restore(folder.machine, live, &folder.path)?;
        let record = loss::record_of(self.store, good, live).context("can't be compared with its backup")?;
        let node = Store { machine: folder.machine, ..self.store }.backups("");
        let (verdict, seen) = record.compare(&node.site, &loss::item(live, &folder.path))?;
        let since = format!("since its backup of {}", good.minute());
        // The proof follows the start of the apps, at which some write their restored files anew.
        let may_rewrite = self.input.prove && restored.is_some() || record.is_often_rewritten();
        Ok(match (verdict, missing(&record.measure, &seen)) {
            (Verdict::Suspect(why), _) => Some(format!("seems to have lost its data {since}: it {why}")),
            (_, None) => None,
            (_, Some(what)) if self.input.selection.replaces(backup.key) => {
                Some(format!("has changed {since}: {what}"))
            }
            (Verdict::Remade, Some(what)) if !may_rewrite => Some(format!("was reset or rewritten {since}: {what}")),
            (_, Some(what)) => {
                warn!("{}: {what}. If you miss them, name it in `replace`", backup.key);
                None
            }
        })
    }

    fn is_empty(&self, backup: &Backup<'_>) -> Result<bool> {
        let folder = history::folder(backup.snapshot).unwrap_or_default();
        Ok(!self.store.backups("").entries(&backup.snapshot.id, &[folder])?.iter().any(|it| is_below(it, folder)))
    }

    fn volume(&self, wanted: &str) -> Option<&Value> {
        self.volumes.iter().find(|volume| name(volume) == wanted)
    }

    /// Returns the folder of a volume, unless the mover reaches it through a pod.
    fn folder(&self, volume: &Value, running: &[String]) -> Result<Option<Folder<'_>>> {
        let is_moved = !self.input.mover.is_empty() && self.nodes.needs_pod(volume);
        (!is_moved).then(|| self.nodes.folder(volume, running)).transpose()
    }

    /// Notes the objects and nodes that a PVC needs. Returns its folder, unless a provisioner has yet to make that.
    fn place(&self, backup: &Backup<'_>, target: &str, work: &mut ClaimWork) -> Result<Option<Folder<'_>>> {
        let live = self.live.get(target);
        ensure!(
            live.is_none_or(|it| it["metadata"]["deletionTimestamp"].is_null()),
            "is being deleted: stop its app, and wait until it's gone"
        );
        if let Some(live) = live.filter(|live| matches!(text(live, "/status/phase"), "Bound" | "Lost")) {
            let Some(volume) = self.volume(text(live, "/spec/volumeName")) else {
                fail!("has lost its volume: delete the PVC, and it's made anew");
            };
            let pods = self.users(target).into_iter().filter_map(|it| it.object["spec"]["nodeName"].as_str());
            return self.folder(volume, &Vec::from_iter(pods.map(str::to_owned)));
        }

        let nodes = self.nodes.for_volume(&work.former_node)?;
        work.nodes = nodes.iter().map(|node| placement::name(node).to_owned()).collect();
        if let Some(live) = live {
            let class = text(live, "/spec/storageClassName");
            let can_bind = self.classes.iter().any(|it| name(it) == class);
            ensure!(
                can_bind,
                "waits for the storage class {class:?}, which the cluster lacks: delete the PVC, and it's made anew"
            );
            return Ok(None);
        }
        let Some(record) = &backup.record else {
            fail!(
                "isn't in the cluster, and its backup has only the data: apply the PVC's manifest first, or put it into `except`"
            );
        };
        let (claim, volume) = self.input.classes.manifests(record, target, &self.classes, nodes[0])?;
        let mut namespace = record.namespace.clone();
        namespace["metadata"]["name"] = json!(split(target).0);
        record::remove(&mut namespace, "/metadata/annotations", &[LAST_APPLIED]);
        if self.cluster.get::<Value>(&ObjectRef::of(&namespace)?)?.is_some() {
            let checked = self.cluster.check_create(&secrets::with_references(&claim)?);
            checked.map_err(|error| error.context(format!("the cluster refuses {target}")))?;
        }

        let existing = volume.as_ref().and_then(|volume| self.volume(name(volume)));
        if let Some(taken) = existing.filter(|volume| volume["spec"]["claimRef"]["uid"].is_string()) {
            fail!(
                "can't get its volume {} back, which is {}: remove that volume's claimRef, or set `class`",
                name(taken),
                text(taken, "/status/phase")
            );
        }
        let folder = existing.or(volume.as_ref()).map(|volume| self.folder(volume, &work.nodes)).transpose()?.flatten();
        work.objects = [Some(namespace), volume, Some(claim)].into_iter().flatten().collect();
        Ok(folder)
    }

    fn secrets(&self, work: &mut Work, refusals: &mut Refusals) -> Result<()> {
        let selection = &self.input.selection;
        let mut all = Vec::new();
        for (backup, target) in &self.backups {
            // Once the cluster has been saved again, its Secrets are the user's to change.
            let is_fresh = work.claims.contains_key(target) || self.restored_from(target) == Some(&backup.snapshot.id);
            let saved = backup.record.iter().flat_map(|record| &record.secrets);
            let wanted = saved.filter(|it| it.is_own || selection.takes_namespace_of(backup.key));
            all.extend(wanted.map(|saved| (format!("{}/{}", split(target).0, saved.name), saved, backup, is_fresh)));
        }
        if let Some(unknown) = selection.named_secrets().find(|named| all.iter().all(|(key, ..)| key != named)) {
            fail!("the selected backups have no Secret {unknown}");
        }
        // Each snapshot of a namespace has its Secrets. The one that counts has the data that they belong to.
        all.sort_by_key(|(_, saved, backup, is_fresh)| (!saved.is_own, !is_fresh, !backup.is_named));
        let mut seen = BTreeSet::new();
        for (key, saved, backup, is_fresh) in all {
            if !seen.insert((key.clone(), split(backup.key).0)) || selection.leaves_secret(&key) {
                continue;
            }
            if seen.iter().filter(|(other, _)| *other == key).count() > 1 && !saved.is_renewable {
                refusals.sentences.push(format!(
                    "Two namespaces have a Secret that would become {key}: put {SECRET}{key} into `except`."
                ));
            }
            let mut due = SecretWork { snapshot: backup.snapshot.id.clone(), claim: backup.key.to_owned(), copy: None };
            let Some(live) = self.cluster.get::<Value>(&reference("Secret", &key))? else {
                work.secrets.insert(key, due);
                continue;
            };
            let is_compared = (is_fresh || saved.is_own) && !saved.is_renewable
                || selection.named_secrets().any(|named| named == key);
            if !is_compared || secrets::is_as_saved(self.store, &due.snapshot, backup.key, &live, saved)? {
                continue;
            }
            let may_replace = selection.replaces_secret(&key) || saved.is_own && selection.replaces(backup.key);
            if may_replace && !self.input.prove {
                due.copy = Some(format!("{:.230}-before-{}", saved.name, seconds_now()));
                work.secrets.insert(key, due);
            } else if saved.is_own && (is_fresh || saved.lost_key(&live).is_some()) {
                refusals.sentences.push(format!(
                    "The Secret {key} has other values than were saved with {}, so its app may not get at the data.",
                    backup.key
                ));
                refusals.in_the_way.push(format!("{SECRET}{key}"));
            } else {
                warn!("the Secret {key} keeps other values than its backup has");
            }
        }
        Ok(())
    }
}
