//! A CronJob that runs a runbook in a cluster: its files in a ConfigMap, its journal on a volume.

use std::fmt::Write as _;
use std::path::Path;

use runbook_language::plan::{InputDef, InputType};
use runbook_language::prepare;
use serde_json::{Map, Value, json};

use super::files::{self, Files};
use super::{clusters, command, nobody_is_asked, of_variables};
use crate::args;
use crate::commands::bundle::belongings;
use crate::commands::notify::is_address;
use crate::display::hint;
use crate::error::CliError;
use crate::session::Loaded;

/// Bytes: a longer name would leave a CronJob no room for those of its jobs.
const LONGEST: usize = 52;

/// The user of the image.
const USER: u32 = 65_532;

/// Their home.
const HOME: &str = "/home/runbook";

/// Where the ConfigMap's files are.
const FILES: &str = "/runbook";

/// The key of the kubeconfig in the ConfigMap.
const KUBECONFIG: &str = "kubeconfig";

/// All objects, as YAML for `kubectl apply -f -`.
pub(super) fn manifest(args: &args::Schedule, image: &str, cron: &str) -> Result<String, CliError> {
    let (loaded, belongings) = belongings::gather(&args.given)?;
    nobody_is_asked(&loaded, args)?;
    // Secrets come from the pod's own.
    let plain = of_variables(&loaded, args).into_iter().filter(|(input, _)| input.kind != InputType::Secret);
    for (InputDef { name, .. }, variable) in plain {
        hint(&format!("the input {name} is read from ${variable}, which a pod doesn't have: add --var {name}=VALUE"));
    }
    if args.exec && args.notify.is_some() {
        return Err(CliError::usage("in a cluster, --notify tells of drift, and not of runs").hint(
            "leave it out: a run that fails makes its job fail, which `kubectl get jobs` and your monitoring show",
        ));
    }
    if let Some(command) = args.notify.as_ref().filter(|to| !is_address(to)) {
        return Err(CliError::usage(format!("--notify {command}: the image has no shell for a command"))
            .hint("name an address that takes a text by POST, such as https://ntfy.sh/your-topic"));
    }
    if !belongings.home.is_empty() {
        let list: Vec<String> = belongings.home.iter().map(|path| format!("~/{}", path.display())).collect();
        return Err(CliError::usage(format!("a pod has no home with {}", list.join(", ")))
            .hint("put these files beside the runbook"));
    }
    let mut files = Files::default();
    for path in &belongings.files {
        files.take_all(&belongings.base, path)?;
    }
    let mut env = vec![
        json!({ "name": "HOME", "value": HOME }),
        json!({ "name": "USER", "value": "runbook" }),
        json!({ "name": "XDG_STATE_HOME", "value": "/state" }),
        json!({ "name": "XDG_CACHE_HOME", "value": "/state/cache" }),
        json!({ "name": "RUNBOOK_SECRETS", "value": format!("{HOME}/.ssh/secrets.json") }),
    ];
    for (name, below) in files.take_packs(&loaded)? {
        env.push(json!({ "name": name, "value": format!("{FILES}/{below}") }));
    }
    let verb = if args.exec { "exec" } else { "drift" };
    let name = format!("runbook-{verb}-{}", loaded.runbook.name.to_lowercase().replace(['_', '.'], "-"));
    let name = name.get(..LONGEST).unwrap_or(&name).trim_end_matches('-');
    let main = Path::new(FILES).join(&belongings.main);
    let mut mounts = vec![
        json!({ "name": "files", "mountPath": FILES }),
        json!({ "name": "state", "mountPath": "/state" }),
        json!({ "name": "ssh", "mountPath": format!("{HOME}/.ssh") }),
        json!({ "name": "kubeconfig", "mountPath": format!("{HOME}/.kube") }),
    ];
    let places = clusters::places(&loaded.runbook, &args.given.vars);
    let known = places.first().filter(|_| places.len() == 1);
    let mut config = "config".to_owned();
    if let Some((file, _)) = known {
        // Of a list, as $KUBECONFIG has it, the first that is there counts.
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
        hint("a pod only knows the cluster that it runs in, and these steps use several: schedule a runbook for each");
    }
    let context = known.and_then(|(_, context)| context.as_deref());
    let kubeconfig = serde_yaml_ng::to_string(&clusters::kubeconfig(context)).map_err(CliError::internal)?;
    let metadata = json!({ "name": name, "labels": { "app.kubernetes.io/name": "runbook" } });
    let container = json!({
        "name": "runbook",
        "image": image,
        "args": command(args, &main.to_string_lossy()),
        "env": env,
        "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        "volumeMounts": mounts,
    });
    let pod = json!({
        "restartPolicy": "Never",
        "serviceAccountName": name,
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": USER, "runAsGroup": USER, "fsGroup": USER,
            // Else each pod opens the private folders of the volume to the group, and no compiled plugin counts any more.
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
    files.texts.insert(KUBECONFIG.to_owned(), kubeconfig.into());
    let objects = [
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata }),
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata,
            "data": files.texts, "binaryData": files.binaries,
        }),
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        }),
        json!({
            "apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata,
            "spec": {
                "schedule": cron,
                "concurrencyPolicy": "Forbid",
                "jobTemplate": { "spec": { "backoffLimit": 0, "template": { "spec": pod } } },
            },
        }),
    ];
    let texts: Result<Vec<String>, _> = objects.iter().map(serde_yaml_ng::to_string::<Value>).collect();
    Ok(format!("{}{}", head(&loaded, name), texts.map_err(CliError::internal)?.join("---\n")))
}

/// What is to be typed besides, as comments.
fn head(loaded: &Loaded, name: &str) -> String {
    let mut head = "# kubectl apply --server-side -f FILE\n".to_owned();
    let mut files: Vec<String> =
        files::of_ssh(loaded).iter().map(|name| format!(" --from-file=\"$HOME/.ssh/{name}\"")).collect();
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
