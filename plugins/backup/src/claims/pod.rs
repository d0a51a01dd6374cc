//! Reaches a volume through a pod, if it's in no folder of a host: on NFS or Ceph, or on a node of Talos.

use runbook_backup_core::claim::{COPIES, item_key};
use runbook_backup_core::jobs::{MEASURE, POSTGRES_IN_POD, Site};
use runbook_sdk::Condition;
use runbook_sdk::prelude::*;

use super::record::{split, text};
use super::work::Work;
use super::workloads::BINDER;
use crate::repository;

pub(super) const SCRIPT: &str = include_str!("../../scripts/claims-pod.sh");

/// The exit code of the script for a volume that isn't empty.
const HAS_FILES: i32 = 3;

/// A running pod that has a PVC at /volume. It goes at the end of the step.
pub(super) struct Window {
    object: ObjectRef,
    uid: String,
}

impl Window {
    pub(super) fn open(
        cluster: &Cluster,
        key: &str,
        image: &str,
        is_read_only: bool,
        node: Option<&str>,
    ) -> Result<Self> {
        let mut pod = manifest(key, image, is_read_only);
        if let Some(node) = node {
            pod["spec"]["nodeName"] = json!(node);
        }
        let object = ObjectRef::of(&pod)?;
        let remove = || cluster.delete(&object).grace(2).repeats();
        // An undo would bring back a pod that was deleted here, so that of the last step is left to end by itself.
        let left = cluster.get::<Value>(&object).if_known()?.flatten();
        if left.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null()) {
            remove().run()?;
        }
        cluster.wait(&object, &Condition::Absent, Period::minutes(2)).if_known()?;
        remove().at_step_end().run()?;
        cluster.apply(&pod)?.summary(format!("mount {key} in {object}")).repeats().run()?;
        run::doing(&format!("waiting for a pod to mount {key}"));
        let uid = cluster.wait(&object, &runs(), Period::minutes(10)).and_then(|()| cluster.get::<Value>(&object));
        let uid = uid.context(format!("no pod with the image {image} gets {key}")).if_known()?.flatten();
        Ok(Self { uid: uid.map(|pod| text(&pod, "/metadata/uid").to_owned()).unwrap_or_default(), object })
    }

    /// Returns the command for a verb of `claims-pod.sh`.
    pub(super) fn script<'a>(&self, machine: &'a Machine, verb: &str, folder: &str) -> Cmd<'a> {
        let namespace = self.object.namespace.as_deref().unwrap_or_default();
        machine.cmd(["sh", "-c", SCRIPT, verb, namespace, &self.object.name, &self.uid, folder]).privileged()
    }

    /// Returns the place at which the core's looks run in the pod. A plan ends here, since it has no pod.
    pub(super) fn site<'a>(&self, cluster: &Cluster, machine: &'a Machine) -> Result<Site<'a>> {
        cluster.wait(&self.object, &runs(), Period::minutes(1))?;
        let namespace = self.object.namespace.as_deref().unwrap_or_default();
        let enter = ["sh", "-c", SCRIPT, "run", namespace, &self.object.name, &self.uid];
        Ok(Site { sandbox: Some(enter.map(str::to_owned).into()), ..Site::new(machine, MEASURE) })
    }
}

fn runs() -> Condition {
    Condition::Equals("/status/phase".to_owned(), json!("Running"))
}

/// Returns the command that copies a running database into a folder. `server` comes from `volume/locate`.
pub(super) fn copy_database<'a>(machine: &'a Machine, namespace: &str, server: &Value, folder: &str) -> Cmd<'a> {
    let [pod, uid, container, mount] = ["/pod", "/uid", "/container", "/mount"].map(|field| text(server, field));
    let words = ["sh", "-c", SCRIPT, "database", namespace, pod, uid, folder, container, mount];
    machine.cmd(words.into_iter().chain(POSTGRES_IN_POD)).privileged()
}

fn manifest(key: &str, image: &str, is_read_only: bool) -> Value {
    let (namespace, claim) = split(key);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("{BINDER}copy-{}", item_key(claim).replace(['_', '.'], "-").trim_end_matches('-')),
            "namespace": namespace,
            "labels": { "app.kubernetes.io/managed-by": "runbook", "sidecar.istio.io/inject": "false" },
            "annotations": { "linkerd.io/inject": "disabled" },
        },
        "spec": {
            "restartPolicy": "Never",
            // An undo goes back through the pods of all steps, which have the same name.
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "tolerations": [{ "operator": "Exists", "effect": "NoSchedule" }],
            "securityContext": { "runAsUser": 0, "runAsGroup": 0 },
            "containers": [{
                "name": "copy",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                // One that was forgotten ends after a day.
                "command": ["sh", "-c", "trap exit TERM; sleep 86400 & wait"],
                "volumeMounts": [{ "name": "volume", "mountPath": "/volume", "readOnly": is_read_only }],
            }],
            "volumes": [{ "name": "volume", "persistentVolumeClaim": { "claimName": claim } }],
        },
    })
}

/// The inputs of `fill-claims`.
#[derive(Input)]
pub(crate) struct FillInput {
    /// The output of `backup/survey-claims`.
    work: Value,
    /// The output `through_pods` of `backup/prepare-claims`.
    claims: Vec<String>,
}

pub(crate) fn fill(input: FillInput) -> Result<()> {
    let (cluster, work): (_, Work) = (Cluster::target()?, serde_json::from_value(input.work)?);
    let (machine, mover) = (Machine::target("host")?, work.mover.as_ref().context("the survey had no `mover`")?);
    for key in &input.claims {
        let (claim, folder) = (work.claims.get(key).context(format!("{key} isn't due"))?, mover.folder(key));
        let is_in = || machine.cmd(["sh", "-c", SCRIPT, "is-in", "", "", "", &folder]).privileged();
        if is_in().observe().if_known()?.is_some_and(|it| it.success()) {
            continue;
        }
        let aside = if claim.replaces { format!(".runbook-before-{}", mover.stamp) } else { String::new() };
        let copy = Window::open(&cluster, key, &mover.image, false, None)?.script(&machine, "in", &folder).arg(&aside);
        let change = copy.change(format!("copy the backup into {key}")).done_when(is_in());
        let change = match claim.replaces {
            true => change.undo_by_hand(format!(
                "the earlier files of {key} are in its folder {aside}. Its apps stay stopped until the undo goes on"
            )),
            false => change.harmless(),
        };
        if let Outcome::Done(output) = change.alters([format!("path:{COPIES}")]).run_unjudged()? {
            ensure!(
                output.code() != Some(HAS_FILES),
                "the volume of {key} has files already, which may be newer than the backup. To take the backup, and keep a \
                 copy of them, start anew with --abandon --var 'replace=[\"{key}\"]'. To use them, run `kubectl -n {} \
                 annotate pvc {} {}-`, and start anew with that PVC in `except`",
                split(key).0,
                split(key).1,
                runbook_backup_core::claim::RESTORING
            );
            repository::check(&output, &format!("copying into {key}"))?;
        }
    }
    Ok(())
}
