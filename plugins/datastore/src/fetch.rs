//! `fetch`: chooses the night that a recovery starts from, and restores it into a private folder on each host.

use runbook_backup_core::jobs::Job;
use runbook_backup_core::repository::restic_error;
use runbook_backup_core::snapshots::Snapshot;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::nights::{
    AUTHORITY_TAG, ENTRY_TAG, FOLDER, Login, Nights, OBJECTS_TAG, VERSION_TAG, cluster_of, describe, fetch_job,
};
use crate::node::{Distribution, Node};
use crate::objects::Objects;

/// The folder that gets `datastore` and `keys.tar`.
pub(crate) const FETCHED: &str = "/var/lib/runbook-datastore";
const DQLITE: &str = "/var/snap/microk8s/current/var/kubernetes/backend";

const CHOICE: &str =
    "To take it, add `--var source=backup`. To go on with a node's data, `--var source=NODE`. Nothing was stopped";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    #[input(flatten)]
    login: Login,
    /// The kind of cluster.
    kind: Distribution,
    /// ID of a snapshot. If empty, the newest good one.
    #[input(default = "", pattern = "^([0-9a-f]{8,64})?$")]
    snapshot: String,
    /// For MicroK8s: does nothing as long as a host may still have the saved cluster's objects.
    #[input(default = false)]
    only_if_lost: bool,
}

/// The outputs of the step.
#[derive(Default, Output)]
pub(crate) struct Fetched {
    /// The folder with the datastore: dqlite's files, `state.db` or `etcd.db`. It's empty if nothing was fetched.
    folder: String,
    /// When it was saved, in seconds since 1970.
    time: i64,
    /// When this step ran, in the same form.
    began: i64,
    /// The UID of the saved namespace kube-system. It's empty if that is unknown.
    cluster: String,
    /// For MicroK8s: the index of the backup's last write, also if nothing was fetched.
    entry: u64,
    /// True if a later night was passed over, since the cluster had lost objects.
    was_suspect: bool,
    /// The version of Kubernetes that was saved, such as "1.35". It's empty if that is unknown.
    minor: String,
    /// The hosts that aren't nodes of such a cluster yet.
    fresh: Vec<String>,
    /// A text for people, which says what was saved, and when.
    summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Fetched> {
    let machines = Machine::targets("hosts");
    let repository = wanted.login.open(machines.first().context("the step has no host")?, "")?.without_cache();
    let [listed] = repository.site.look_at([Job::new("look_snapshots")])?;
    let all = repository.snapshots(&listed).context("to go on without the backup, leave its repository empty")?;
    let (nights, mut hosts) = (Nights::of(&all, wanted.kind), Vec::new());
    for machine in &machines {
        let node = Node::read(machine)?;
        if wanted.kind != Distribution::Microk8s || node.distribution().is_none() || node.value("store").is_some() {
            hosts.push((machine, node));
        }
    }
    let chosen = nights.choose(&Vec::from_iter(hosts.iter().map(|(it, _)| it.name())), &wanted.snapshot)?;
    let mut lines = vec![format!("The backup has {}. Anything newer isn't in it.", describe(chosen))];
    let (entry, later) =
        (chosen.number(ENTRY_TAG), nights.suspect_after(chosen).filter(|_| wanted.snapshot.is_empty()));
    if let Some(later) = later {
        lines.push(format!(
            "A later one, {:.8}, is passed over, since it may lack data: {}.",
            later.id,
            describe(later)
        ));
    }
    if wanted.only_if_lost && wanted.snapshot.is_empty() {
        let Some(losses) = losses(&hosts, chosen)? else {
            return Ok(Fetched { entry, began: time::now(), ..Fetched::default() });
        };
        lines.extend(losses);
    }

    let saved_minor = minor(chosen.values(VERSION_TAG).next());
    let (mut fresh, mut jobs) = (Vec::new(), Vec::new());
    for (machine, node) in &hosts {
        let (name, is_fresh) = (machine.name(), node.distribution() != Some(wanted.kind));
        let mut job = Job::new("remove_folder").arg(FETCHED).and(fetch_job(FETCHED, chosen, "datastore"));
        if wanted.kind == Distribution::Microk8s || wanted.kind == Distribution::Kubeadm && is_fresh {
            let Some(night) = nights.keys_of(&name, chosen) else {
                fail!(
                    "the backup has the keys of {}, and none of {name}. Give it the name of the node that it replaces, or \
                     leave it out, and let it join later",
                    nights.hosts()
                )
            };
            let own = minor(node.value("version"));
            ensure!(
                !is_fresh || !saved_minor.is_empty(),
                "the backup names no version, so install {name} yourself first"
            );
            ensure!(
                is_fresh || own == saved_minor,
                "{name} has the version {own}, and the backup {saved_minor}: install that"
            );
            job = job.and(fetch_job(FETCHED, night, "keys.tar"));
        }
        if wanted.kind == Distribution::K3s {
            job = job.and(fetch_job(FETCHED, chosen, "keys.tar"));
        }
        let authorities = node.value("authority").zip(chosen.values(AUTHORITY_TAG).next());
        ensure!(
            authorities.is_none_or(|(own, saved)| own == saved),
            "{name} has the certificates of another cluster. If that can go, run `kubeadm reset` there, and then this again"
        );
        if wanted.kind == Distribution::Talos {
            job.add("give_folder", [FETCHED]);
        }
        fresh.extend(is_fresh.then_some(name));
        jobs.push((*machine, job));
    }
    lines.iter().for_each(|line| warn!("{line}"));
    for (machine, job) in jobs {
        let site = wanted.login.open(machine, "")?.without_cache().site;
        let batch = site.long_change(format!("fetch the backup to {FETCHED} on {}", machine.name()), FOLDER, &[job])?;
        for ended in batch.with(|it| it.repeats().alters([format!("path:{FETCHED}")])).run()?.unwrap_or_default() {
            ensure!(ended.code == 0, "{} can't fetch the backup: {}", machine.name(), restic_error(&ended));
        }
    }
    Ok(Fetched {
        folder: format!("{FETCHED}/datastore"),
        time: chosen.seconds(),
        began: time::now(),
        cluster: cluster_of(chosen).unwrap_or_default().to_owned(),
        entry,
        was_suspect: later.is_some(),
        minor: saved_minor,
        fresh,
        summary: lines.join("\n"),
    })
}

/// Says what each host has in place of the saved cluster. Returns `None` if one may still have that.
fn losses(hosts: &[(&Machine, Node)], chosen: &Snapshot) -> Result<Option<Vec<String>>> {
    let (mut lines, mut has_remains) = (Vec::new(), false);
    for (machine, node) in hosts {
        let name = machine.name();
        if !node.has("has-log yes") {
            lines.push(format!("{name} has no datastore."));
            continue;
        }
        match Objects::read(machine, DQLITE) {
            Ok(own) if own.cluster.is_none() => lines.push(format!("{name} has an empty datastore.")),
            Ok(own) if own.cluster.as_deref() != cluster_of(chosen) => {
                lines.push(format!("{name} has another cluster, with {} objects.", own.count()));
            }
            Ok(own) if own.count().saturating_mul(2) < chosen.number(OBJECTS_TAG) => {
                lines.push(format!("{name} has only {} objects that dqlite can load.", own.count()));
                has_remains = true;
            }
            // A damaged log may have newer objects than the backup.
            Err(error) if error.kind() != Kind::Failed => return Err(error),
            _ => return Ok(None),
        }
    }
    if has_remains {
        conflict!("{}\nThe backup has {}.\n{CHOICE}", lines.join("\n"), describe(chosen));
    }
    Ok(Some(lines))
}

/// Returns "1.35" for "v1.35.2".
fn minor(version: Option<&str>) -> String {
    Vec::from_iter(version.unwrap_or_default().trim_start_matches('v').split('.').take(2)).join(".")
}
