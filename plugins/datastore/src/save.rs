//! `save`: copies the datastore and the keys of a node, opens the copy, and stores it.

use runbook_backup_core::jobs::Job;
use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::repository::{BackupSummary, Repository, data_folder, restic_error};
use runbook_backup_core::snapshots::Snapshots;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::nights::{
    self, AUTHORITY_TAG, CLUSTER_TAG, ENTRY_TAG, FOLDER, ITEM, KIND_TAG, Login, Nights, OBJECTS_TAG, REVISION_TAG,
    VERSION_TAG, describe,
};
use crate::node::{Distribution, Node, script};
use crate::objects::Objects;

const ETCDCTL: &str = include_str!("../../etcd/scripts/etcdctl.sh");
const K3S: &str = include_str!("../scripts/k3s.py");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    #[input(flatten)]
    login: Login,
    /// Name of the backup: "datastore_", and then the host's name, by which `datastore/fetch` finds it.
    #[input(pattern = "^datastore_[A-Za-z0-9_.-]+$")]
    name: String,
    /// With "datastore" in it, the cluster is right as it is tonight, although it's new or has lost objects. Give this for one run only.
    #[input(default = [])]
    accept: Vec<String>,
    /// For Talos: the addresses of the control-plane nodes. The host then only has talosctl.
    #[input(default = [], item_pattern = "^[A-Za-z0-9][A-Za-z0-9.:-]*$")]
    control: Vec<String>,
    /// For Talos: the addresses of the workers, whose configurations are saved, too.
    #[input(default = [], item_pattern = "^[A-Za-z0-9][A-Za-z0-9.:-]*$")]
    workers: Vec<String>,
    /// Settings file for talosctl. By default, the usual one of the user who logs in.
    #[input(default = "", pattern = "^(/.*)?$")]
    talosconfig: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let (repository, folder, began) =
        (wanted.login.open(&machine, &wanted.name)?, data_folder(&wanted.name), time::now());
    repository.clean_up_after_power_cut()?;
    let listed = repository.site.look_at([Job::new("look_snapshots")]).if_known()?;
    let all = listed.map(|[listed]| repository.snapshots_if_any(&listed)).transpose()?.flatten().unwrap_or_default();
    let own = Vec::from_iter(all.0.iter().filter(|it| it.host == wanted.name));
    let mut ledger = Ledger::continued(&own, &all, |night| nights::ledger(&repository, night))?;

    let (distribution, mut tags) = copy(&machine, &wanted, &folder)?;
    let objects = Objects::read(&machine, &format!("{folder}/datastore")).if_known()?;
    if let Some(objects) = &objects {
        if objects.check(distribution).context("nothing was saved")? {
            let is_accepted = wanted.accept.iter().any(|word| word == ITEM);
            let cluster = objects.cluster.as_deref().unwrap_or_default();
            if let Some(night) =
                Nights::of(&all, distribution).ahead_of(cluster, objects.revision).filter(|_| !is_accepted)
            {
                fail!(
                    "nothing was saved: the cluster has gone back behind its backup, which has {}.\n{}",
                    describe(night),
                    advice(distribution)
                );
            }
            if objects.has_alarm {
                warn!("etcd has an alarm, so it refuses all writes: see `etcdctl alarm list`");
            }
            ledger.add_rows(ITEM, objects.measure(), is_accepted);
            tags.extend(objects.cluster.iter().map(|uid| format!("{CLUSTER_TAG}{uid}")));
            let numbers =
                [(OBJECTS_TAG, objects.count()), (REVISION_TAG, objects.revision), (ENTRY_TAG, objects.entry)];
            tags.extend(numbers.map(|(tag, number)| format!("{tag}{number}")));
        } else {
            info!("{} is a spare member of dqlite, so only its keys count", machine.name());
        }
    }
    let (Some(id), Some(objects)) = (store(&repository, &all, &ledger, tags)?, objects) else {
        return repository.receipt_to_come();
    };

    let mut faults = ledger.alarms(&all);
    let explanation = (!faults.is_empty()).then(|| {
        format!("data may have been lost:\n{}\nThe last good backup stays. {}", faults.join("\n"), advice(distribution))
    });
    let nodes = wanted.control.iter().chain(&wanted.workers);
    let silent = nodes.filter(|node| !objects.has_file(&format!("{node}.yaml")));
    faults.extend(silent.map(|node| format!("{node} gave no machine configuration, so tonight's backup lacks it")));
    if faults.is_empty() {
        return repository.receipt(&id, &began.to_string());
    }
    repository.report_suspect(&faults)?;
    fail!("{}", explanation.unwrap_or_else(|| faults.join("\n")))
}

fn advice(distribution: Distribution) -> String {
    let restore = match distribution {
        Distribution::Microk8s => "microk8s-recover.toml with --var source=backup",
        Distribution::K3s => "k3s-restore.toml with --var replace=true",
        Distribution::Kubeadm => "etcd-restore.toml",
        Distribution::Talos => "talos-recover.toml",
    };
    format!("To restore it, run {restore}. If the cluster is right, save it once with --var 'accept=[\"{ITEM}\"]'")
}

/// Fills the folder, which goes at the end of the step. Returns the kind of cluster, and the tags that describe it.
fn copy(machine: &Machine, wanted: &Wanted, folder: &str) -> Result<(Distribution, Vec<String>)> {
    let node = Node::read(machine)?;
    let is_talos = !wanted.control.is_empty();
    let (distribution, store) = if is_talos { (Distribution::Talos, "") } else { node.store()? };
    let temporary = |command: Cmd<'_>, summary: &str| -> Result<()> {
        let change = command.change(summary).harmless().repeats().alters([format!("path:{folder}")]);
        let Outcome::Done(output) = change.run_unjudged()? else { return Ok(()) };
        let said = output.stderr_text();
        ensure!(output.success(), "nothing was saved: {}", said.lines().last().unwrap_or("the copy has failed"));
        Ok(())
    };
    let remove = script(machine, &["remove", folder]).change("remove the copy").harmless().repeats();
    remove.alters([format!("path:{folder}")]).at_step_end().run()?;

    let (control, workers, inside) =
        (wanted.control.join(" "), wanted.workers.join(" "), format!("{folder}/datastore"));
    let words: &[&str] = match is_talos {
        true => &["copy-talos", folder, &wanted.talosconfig, &control, &workers],
        false => &["copy", folder, distribution.word(), store],
    };
    temporary(script(machine, words), "copy the datastore and the keys")?;
    if distribution == Distribution::K3s {
        temporary(machine.cmd(["python3", "-c", K3S, &inside, store]).privileged(), "copy the settings of k3s")?;
    }
    if store == "etcd" {
        let snapshot = machine.cmd(["sh", "-c", ETCDCTL, "save-current", "", &format!("{inside}/etcd.db")]);
        temporary(snapshot.privileged(), "take a snapshot of etcd")?;
    }
    let tag = |(start, fact)| Some(format!("{start}{}", node.value(fact).filter(|it| !it.contains([',', ' ']))?));
    let tags =
        [(VERSION_TAG, "version"), (AUTHORITY_TAG, "authority")].into_iter().filter(|_| !is_talos).filter_map(tag);
    Ok((distribution, tags.chain([format!("{KIND_TAG}{}", distribution.word())]).collect()))
}

/// Makes the snapshot, and returns its ID, or `None` in a plan.
fn store(repository: &Repository<'_>, all: &Snapshots, ledger: &Ledger, tags: Vec<String>) -> Result<Option<String>> {
    let name = &repository.key.name;
    let tags = tags.into_iter().chain(ledger.tags()).chain(["runbook".to_owned(), all.next_tag(name)]);
    let job = Job::of("save_folder", [&data_folder(name), "{ledger}", &format!("--host={name}")]);
    let command = repository.site.change_command(FOLDER, &[job.args(tags.map(|tag| format!("--tag={tag}")))])?;
    let command = command.follow().temporary_file("ledger", serde_json::to_string(ledger)?);
    let batch = repository.site.batch(format!("save the datastore and the keys as {name}"), command, 1);
    let results = batch.with(|change| change.repeats().alters([repository.facet()])).run()?;
    let Some(ended) = results.and_then(|mut all| all.pop()) else { return Ok(None) };
    ensure!(ended.code == 0, "saving {name}: {}", restic_error(&ended));
    Ok(Some(BackupSummary::read(&ended.lines)?.id))
}
