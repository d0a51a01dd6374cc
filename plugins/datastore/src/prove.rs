//! `prove`: restores a night beside the live datastore, opens it, and counts its objects.

use runbook_backup_core::jobs::Job;
use runbook_backup_core::proof::{self, Finding, Findings, Proof};
use runbook_backup_core::repository::{Repository, restic_error};
use runbook_backup_core::snapshots::Snapshot;
use runbook_sdk::prelude::*;

use crate::nights::{self, FOLDER, ITEM, KIND_TAG, Login, OBJECTS_TAG, fetch_job};
use crate::node::Distribution;
use crate::objects::Objects;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    #[input(flatten)]
    login: Login,
    /// Name of the backup, as in `datastore/save`.
    #[input(pattern = "^datastore_[A-Za-z0-9_.-]+$")]
    name: String,
    /// A second copy that this host can read. Test restores take turns between the two. By default, that of the inventory.
    copy_repository: Option<Text>,
}

pub(crate) fn converge(Wanted { login, name, copy_repository }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let repository = login.open(&machine, &name)?.in_turn(copy_repository.as_ref())?;
    let cold = repository.clone().without_cache();
    let [listed] = cold.site.look_at([Job::of("look_snapshots_of", [&name, &proof::host(&name)])])?;
    let all = cold.snapshots(&listed)?;
    let good = all.0.iter().rfind(|it| it.host == name && !it.may_lack_data());
    let night = good.context(format!("the repository has no backup of the datastore of {}", machine.name()))?;
    let proof = Proof { is_whole: true, ..Proof::default() };
    match try_out(&cold, night).transpose() {
        Some(findings) => {
            repository.conclude_test(&all, night, proof, findings.context(format!("test restore of {name}")))
        }
        None => repository.plan_test(&all, night, proof),
    }
}

/// Returns `None` in a plan.
fn try_out(repository: &Repository<'_>, night: &Snapshot) -> Result<Option<Findings>> {
    let (site, folder) = (&repository.site, format!("/var/lib/runbook-backup/trial-{}", night.host));
    let distribution =
        night.values(KIND_TAG).find_map(Distribution::named).context("it's of an unknown kind of cluster")?;
    let facets = [format!("path:{folder}")];
    let remove = site.change("remove the test restore", FOLDER, &[Job::new("remove_folder").arg(&folder)])?;
    remove.with(|change| change.repeats().alters(&facets).at_step_end()).run()?;
    let mut job = fetch_job(&folder, night, "datastore");
    if distribution != Distribution::Talos {
        job = job.and(fetch_job(&folder, night, "keys.tar"));
    }
    let batch =
        site.long_change(format!("make a test restore of the datastore, from {}", night.said()), FOLDER, &[job])?;
    let Some(results) = batch.with(|change| change.repeats().alters(&facets)).run()? else { return Ok(None) };
    for ended in results {
        ensure!(ended.code == 0, "{}", restic_error(&ended));
    }

    let objects = Objects::read(site.machine, &format!("{folder}/datastore"))?;
    if nights::cluster_of(night).is_none() {
        objects.check_keys(distribution)?;
        return Ok(Some(vec![("the keys".to_owned(), Finding::Verified)]));
    }
    objects.check(distribution)?;
    let (found, saved) = (objects.count(), night.number(OBJECTS_TAG));
    ensure!(found == saved, "{found} objects came back, and {saved} were saved");
    info!("the datastore opens, and has all {found} objects");
    Ok(Some(vec![(ITEM.to_owned(), Finding::Verified)]))
}
