//! `survey-claims`: compares the PVCs in a repository with a cluster, and decides what a restore has to do.

mod decide;
mod findings;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::check::Check;
use runbook_backup_core::claim::item_key;
use runbook_sdk::prelude::*;

use super::history::{self, Backup, Histories};
use super::nodes::Nodes;
use super::record::{self, CLAIM, split};
use super::selection::Selection;
use super::storage::Classes;
use super::usage::Usage;
use super::work::Work;
use super::workloads::{self, Workload};
use crate::store::{Login, Store};

/// The inputs of `survey-claims`.
#[derive(Input)]
pub(crate) struct SurveyInput {
    #[input(flatten)]
    login: Login,
    #[input(flatten)]
    selection: Selection,
    #[input(flatten)]
    classes: Classes,
    /// The host that fills volumes through a pod, if they are in no folder of a node. If this is empty, those are refused.
    #[input(default = "")]
    mover: String,
    /// The image of that pod. It needs `sh` and `tar`.
    #[input(default = "docker.io/library/debian:12-slim")]
    image: String,
    /// For the end of a recovery: fails if anything is left to restore. An empty `repository` is then only a warning.
    #[input(default = false)]
    prove: bool,
    /// Set by `runbook ready`, which gets the output `checks`.
    #[input(default = false)]
    describe: bool,
}

/// The outputs of `survey-claims`.
#[derive(Default, Output)]
pub(crate) struct Surveyed {
    /// The decisions, for `backup/prepare-claims` and `backup/finish-claims`.
    work: Value,
    /// The selected PVCs, each as NAMESPACE/NAME, including those that need nothing.
    claims: Vec<String>,
    /// A line for each PVC and Secret to restore.
    restores: Vec<String>,
    /// The lines of those that replace something.
    replaces: Vec<String>,
    /// The text of the question before the restore.
    summary: String,
    /// The workloads to stop meanwhile. Each has `kind`, `namespace`, `name`, and a `key` for `for_each`.
    apps: Vec<Value>,
    /// The workloads to stop, each as KIND/NAMESPACE/NAME.
    workloads: Vec<String>,
    /// The age of each backup, and the PVCs that have none.
    checks: Vec<Check>,
}

/// The facts that the decisions rest on.
struct Survey<'a> {
    input: &'a SurveyInput,
    cluster: &'a Cluster,
    nodes: &'a Nodes,
    store: Store<'a>,
    saved: &'a Histories<'a>,
    /// The selected backups, the newest first, each with the PVC that it's for.
    backups: Vec<(Backup<'a>, String)>,
    live: BTreeMap<String, Value>,
    volumes: Vec<Value>,
    classes: Vec<Value>,
    /// The workloads of the namespaces of those PVCs.
    workloads: BTreeMap<String, Vec<Workload>>,
}

pub(crate) fn converge(input: SurveyInput) -> Result<Surveyed> {
    if input.login.repository.is_empty() && input.prove {
        return Ok(Surveyed { checks: vec![findings::no_repository()], ..Surveyed::default() });
    }
    let cluster = Cluster::target()?;
    let nodes = Nodes::read(&cluster)?;
    let store = Store { machine: nodes.reader(), login: &input.login };
    let snapshots = store.snapshots()?.0;
    let saved = history::of(&snapshots);
    if saved.is_empty() {
        let (found, advice) = ("the repository has no backup of a PVC", "Is it the one that claims-save uses?");
        ensure!(input.describe && !input.prove, "{found}. {advice}");
        return Ok(Surveyed { checks: vec![Check::missing("backup", found, advice)], ..Surveyed::default() });
    }

    let survey = Survey::read(&input, &cluster, &nodes, store, &saved)?;
    let work = survey.decide()?;
    let apps = survey.apps_to_stop(&work)?;
    let mut checks = if input.prove { survey.prove(&work).map(|()| Vec::new())? } else { survey.report(&work) };
    // `ready` lists them once, and the end of a recovery warns of the folders.
    if input.describe != input.prove {
        checks.extend(survey.never_saved()?);
    }

    let (adds, replaces) = (work.lines(false), work.lines(true));
    let stops = Vec::from_iter(apps.iter().map(|(kind, namespace, name)| format!("{kind} {namespace}/{name}")));
    let parts = [("To restore", &adds), ("To replace, keeping a copy", &replaces), ("To stop meanwhile", &stops)];
    let parts = parts
        .iter()
        .filter(|(_, lines)| !lines.is_empty())
        .map(|(title, lines)| format!("{title}:\n  {}", lines.join("\n  ")));
    let app = |(kind, namespace, name): &(&str, &str, &str)| json!({ "kind": kind, "namespace": namespace, "name": name, "key": item_key(&format!("{namespace}.{kind}.{name}")) });
    Ok(Surveyed {
        summary: Vec::from_iter(parts).join("\n"),
        claims: survey.backups.iter().map(|(_, target)| target.clone()).collect(),
        restores: [adds.as_slice(), &replaces].concat(),
        replaces,
        apps: apps.iter().map(app).collect(),
        workloads: apps.iter().map(|(kind, namespace, name)| format!("{kind}/{namespace}/{name}")).collect(),
        checks: if input.describe { checks } else { Vec::new() },
        work: serde_json::to_value(&work)?,
    })
}

impl<'a> Survey<'a> {
    fn read(
        input: &'a SurveyInput,
        cluster: &'a Cluster,
        nodes: &'a Nodes,
        store: Store<'a>,
        saved: &'a Histories<'a>,
    ) -> Result<Self> {
        let live: Vec<Value> = cluster.list(&Selector::new(CLAIM))?;
        let live: BTreeMap<_, _> = live.into_iter().map(|claim| (record::key(&claim), claim)).collect();
        let (volumes, classes) =
            (cluster.list(&Selector::new("PersistentVolume"))?, cluster.list(&Selector::new("StorageClass"))?);
        let (mut backups, mut workloads) = (Vec::new(), BTreeMap::new());
        for (key, target) in input.selection.select(saved)? {
            run::doing(&format!("reading the backup of {key}"));
            let namespace = split(&target).0;
            if !workloads.contains_key(namespace) {
                workloads.insert(namespace.to_owned(), workloads::list(cluster, namespace)?);
            }
            let mut backup = Backup::open(store, key, &saved[key], &input.selection.snapshots())?;
            // After suspect nights, a PVC is judged by the snapshot that it was restored from, or by its last good one.
            let restored = live.get(&target).and_then(|live| history::unconfirmed_restore(saved, live));
            if let Some(good) = backup.before_loss() {
                let snapshot = restored.filter(|it| it.0 == key).map_or(good, |it| it.1);
                backup = Backup { is_named: false, ..Backup::open(store, key, &saved[key], &[&snapshot.id])? };
            }
            backups.push((backup, target));
        }
        let has_saved_claim = saved.keys().any(|key| live.contains_key(key));
        ensure!(has_saved_claim || !backups.is_empty(), "`except` leaves nothing to restore");
        backups.sort_by_key(|(backup, _)| -backup.snapshot.seconds());
        Ok(Self { input, cluster, nodes, store, saved, backups, live, volumes, classes, workloads })
    }

    /// Returns the workloads in the namespace of NAMESPACE/NAME.
    fn neighbours(&self, key: &str) -> &[Workload] {
        self.workloads.get(split(key).0).map(Vec::as_slice).unwrap_or_default()
    }

    fn users(&self, claim: &str) -> Vec<&Workload> {
        self.neighbours(claim).iter().filter(|workload| workload.mounts(split(claim).1)).collect()
    }

    fn usage<'b>(&'b self, backup: &'b Backup<'_>, target: &'b str) -> Usage<'b> {
        let mut passwords = backup.passwords(target);
        passwords.retain(|(key, _)| !self.input.selection.leaves_secret(key));
        Usage {
            cluster: self.cluster,
            store: self.store,
            backup,
            target,
            workloads: self.neighbours(target),
            passwords,
        }
    }

    /// Returns the kind, namespace and name of each workload that mounts a PVC to fill, or uses a Secret to replace.
    fn apps_to_stop<'w>(&'w self, work: &'w Work) -> Result<BTreeSet<(&'w str, &'w str, &'w str)>> {
        let mut users =
            Vec::from_iter(work.claims.keys().flat_map(|key| self.users(key).into_iter().map(move |it| (key, it))));
        for (key, _) in work.secrets.iter().filter(|(_, secret)| secret.copy.is_some()) {
            users.extend(
                self.neighbours(key).iter().filter(|it| it.secrets().contains(split(key).1)).map(|it| (key, it)),
            );
        }
        let is_left_empty = |other: &&String| {
            !self.live.contains_key(*other)
                && !work.claims.contains_key(*other)
                && !self.input.selection.leaves_out(other)
        };
        for (key, user) in &users {
            if let Some(obstacle) = user.obstacle() {
                fail!("{key} can't be restored, since {obstacle}");
            }
            let is_mounted = |other: &&String| split(other).0 == split(key).0 && user.mounts(split(other).1);
            if let Some(other) = self.saved.keys().filter(is_left_empty).find(is_mounted) {
                fail!("{} would start without {other}: select that PVC, too, or put it into `except`", user.name());
            }
        }
        Ok(users
            .into_iter()
            .filter(|(_, it)| it.has_replicas())
            .map(|(key, it)| (it.kind, split(key).0, it.name()))
            .collect())
    }
}
