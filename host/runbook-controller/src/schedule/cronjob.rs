//! Renders a CronJob that runs a runbook in a cluster, with its files in a ConfigMap and its journal on a PVC.

use std::fmt::Write as _;
use std::path::Path;

use runbook_language::plan::{InputDef, InputType};
use runbook_language::prepare;
use serde_json::{Map, Value, json};

use super::pod_files::{self, ConfigMapFiles};
use super::{ScheduleOptions, clusters, command, env_inputs, refuse_questions};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::job_originals::JobOriginals;
use crate::load::LoadedRunbook;
use crate::notify;
use crate::runbook_files::{self, RunbookFiles};
use crate::status_store::{JobPlace, RESULT_VARIABLE, StoredJob};

/// The longest name of a CronJob in bytes. Kubernetes needs the rest for the names of its jobs.
const MAX_NAME: usize = 52;

/// The user id of the container image.
const USER: u32 = 65_532;

/// The home of that user.
const HOME: &str = "/home/runbook";

/// The folder at which the ConfigMap is mounted.
const FILES: &str = "/runbook";

/// The key of the kubeconfig in the ConfigMap.
const KUBECONFIG: &str = "kubeconfig";

/// Returns all objects as YAML for `kubectl apply`. This changes the process's current folder to the runbook's.
pub fn cronjob_manifest(
    options: &ScheduleOptions,
    image: &str,
    frontend: &Frontend,
) -> Result<String, ControllerError> {
    let (loaded, needed) = runbook_files::collect(&options.file, frontend)?;
    let (objects, record) = objects(&loaded, &needed, options, image, frontend)?;
    let texts: Result<Vec<String>, _> = objects.iter().map(runbook_yaml::to_string::<Value>).collect();
    let head = head(&loaded, &record.name, frontend);
    record.remember();
    Ok(head + &texts.map_err(ControllerError::internal)?.join("---\n"))
}

/// Returns the ServiceAccount, the ConfigMap, the PVC and the CronJob, with the record for `status`.
pub(super) fn objects(
    loaded: &LoadedRunbook,
    needed: &RunbookFiles,
    options: &ScheduleOptions,
    image: &str,
    frontend: &Frontend,
) -> Result<([Value; 4], StoredJob), ControllerError> {
    check_for_pod(loaded, needed, options, frontend)?;

    let mut files = ConfigMapFiles::new(frontend);
    for path in &needed.files {
        files.add_tree(&needed.base, path)?;
    }
    let mut env = vec![
        json!({ "name": "HOME", "value": HOME }),
        json!({ "name": "USER", "value": "runbook" }),
        json!({ "name": "XDG_STATE_HOME", "value": "/state" }),
        json!({ "name": "XDG_CACHE_HOME", "value": "/state/cache" }),
        json!({ "name": "RUNBOOK_SECRETS", "value": format!("{HOME}/.ssh/secrets.json") }),
        json!({ "name": RESULT_VARIABLE, "value": "/dev/termination-log" }),
    ];
    for (name, below) in files.add_packs(loaded)? {
        env.push(json!({ "name": name, "value": format!("{FILES}/{below}") }));
    }

    let verb = options.verb();
    let name = format!("runbook-{verb}-{}", loaded.runbook.name.to_lowercase().replace(['_', '.'], "-"));
    let name = name.get(..MAX_NAME).unwrap_or(&name).trim_end_matches('-');
    let main = Path::new(FILES).join(&needed.main);
    let mut mounts = vec![
        json!({ "name": "files", "mountPath": FILES }),
        json!({ "name": "state", "mountPath": "/state" }),
        json!({ "name": "ssh", "mountPath": format!("{HOME}/.ssh") }),
        json!({ "name": "kubeconfig", "mountPath": format!("{HOME}/.kube") }),
    ];

    let places = clusters::places(&loaded.runbook, &options.vars);
    let known = places.first().filter(|_| places.len() == 1);
    let mut config = "config".to_owned();
    if let Some((file, _)) = known {
        // Of a list as in $KUBECONFIG, the pod gets the first file.
        let file = file.split(':').find(|file| !file.is_empty()).unwrap_or(file);
        let folder = main.parent().unwrap_or(Path::new(FILES)).to_string_lossy();
        let place = prepare::absolute(file, &folder, HOME);
        if let Some(below) = place.strip_prefix(&format!("{FILES}/")) {
            files.items.push(json!({ "key": KUBECONFIG, "path": below }));
        } else if let Some(below) = place.strip_prefix(&format!("{HOME}/.kube/")) {
            config = below.to_owned();
        } else {
            mounts.push(json!({ "name": "kubeconfig", "mountPath": place, "subPath": config }));
        }
    } else if !places.is_empty() {
        frontend.hint(
            "a pod only knows the cluster that it runs in, and these steps use several: schedule a runbook for each",
        );
    }
    let context = known.and_then(|(_, context)| context.as_deref());
    let kubeconfig = runbook_yaml::to_string(&clusters::kubeconfig(context)).map_err(ControllerError::internal)?;

    let metadata = json!({ "name": name, "labels": { "app.kubernetes.io/name": "runbook" } });
    // Kubernetes would replace `$(NAME)` with a variable of the container.
    let args = command(options, &options.monitoring, &main.to_string_lossy());
    let args: Vec<String> = args.iter().map(|word| word.replace('$', "$$")).collect();
    let container = json!({
        "name": "runbook",
        "image": image,
        "args": args,
        "env": env,
        "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        "volumeMounts": mounts,
    });
    let pod = json!({
        "restartPolicy": "Never",
        "serviceAccountName": name,
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": USER, "runAsGroup": USER, "fsGroup": USER,
            // Otherwise each pod makes the PVC's private folders accessible to the group, and the cache of compiled
            // plugins is no longer trusted.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "containers": [container],
        "volumes": [
            { "name": "files", "configMap": { "name": name, "items": files.items } },
            { "name": "state", "persistentVolumeClaim": { "claimName": name } },
            { "name": "ssh", "secret": { "secretName": name, "optional": true, "defaultMode": 0o440 } },
            { "name": "kubeconfig", "configMap": { "name": name, "items": [{ "key": KUBECONFIG, "path": config }] } },
        ],
    });

    let (schedule, zone) = options.when.cron().map_err(|why| ControllerError::usage(format!("--at: {why}")))?;
    let retries = if options.exec && loaded.runbook.job { 2 } else { 0 };
    let mut spec = json!({
        "schedule": schedule,
        "concurrencyPolicy": "Forbid",
        "jobTemplate": { "spec": { "backoffLimit": retries, "template": { "spec": pod } } },
    });
    if let Some(zone) = zone {
        spec["timeZone"] = zone.into();
    }

    files.texts.insert(KUBECONFIG.to_owned(), kubeconfig.into());
    let mut objects = [
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata }),
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata,
            "data": files.texts, "binaryData": files.binaries,
        }),
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        }),
        json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec }),
    ];
    let originals = JobOriginals::of(needed.files.iter().map(|path| needed.base.join(path)), std::iter::empty());
    objects[3]["metadata"]["annotations"][JobOriginals::ANNOTATION] = originals.stamp().into();
    let record = options.record(name, &loaded.runbook, &needed.base.join(&needed.main), JobPlace::Cluster);
    Ok((objects, StoredJob { originals: Some(originals), ..record }))
}

/// Refuses options and files that can't work in a pod, and warns of inputs that it won't have.
fn check_for_pod(
    loaded: &LoadedRunbook,
    needed: &RunbookFiles,
    options: &ScheduleOptions,
    frontend: &Frontend,
) -> Result<(), ControllerError> {
    refuse_questions(loaded, options, false)?;
    options.monitoring.check()?;
    // Secret inputs come from the pod's Secret instead.
    let plain = env_inputs(loaded, options).into_iter().filter(|(input, _)| input.kind != InputType::Secret);
    for (InputDef { name, .. }, variable) in plain {
        frontend.hint(&format!(
            "the input {name} is read from ${variable}, which a pod doesn't have: add --var {name}=VALUE"
        ));
    }
    if options.monitoring.metrics.is_some() {
        return Err(ControllerError::usage("--metrics: no node exporter reads the files of a pod")
            .hint("leave it out: kube-state-metrics has the times of a CronJob"));
    }
    if let Some(command) = options.monitoring.notify.as_ref().filter(|to| !notify::is_address(to)) {
        return Err(ControllerError::usage(format!("--notify {command}: the image has no shell for a command"))
            .hint("name an address that takes a text by POST, such as https://ntfy.sh/your-topic"));
    }
    if !needed.home.is_empty() {
        let list: Vec<String> = needed.home.iter().map(|path| format!("~/{}", path.display())).collect();
        return Err(ControllerError::usage(format!("a pod has no home with {}", list.join(", ")))
            .hint("put these files beside the runbook"));
    }
    Ok(())
}

/// Returns the comment at the top of the manifest, with the other commands that the user has to run.
fn head(loaded: &LoadedRunbook, name: &str, frontend: &Frontend) -> String {
    let mut head = "# kubectl apply --server-side -f FILE\n".to_owned();
    let mut files: Vec<String> = pod_files::ssh_files(loaded, frontend)
        .iter()
        .map(|name| format!(" --from-file=\"$HOME/.ssh/{name}\""))
        .collect();
    let secrets = loaded.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    let secrets: Map<String, Value> = secrets.map(|input| (input.name.clone(), "...".into())).collect();
    if !secrets.is_empty() {
        files.push(" --from-file=secrets.json".to_owned());
    }
    if !files.is_empty() {
        let _ = writeln!(
            head,
            "# Keys and secrets of the pod:\n#   kubectl create secret generic {name}{}",
            files.concat()
        );
    }
    if !secrets.is_empty() {
        let _ = writeln!(head, "#   secrets.json: {}", Value::Object(secrets));
    }
    let _ = writeln!(
        head,
        "# For steps on this cluster, its service account needs rights:\n\
         #   kubectl create clusterrolebinding {name} --clusterrole=cluster-admin --serviceaccount=default:{name}"
    );
    head
}
