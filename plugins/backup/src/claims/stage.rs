//! `stage-claims`: writes the objects and Secrets of a namespace's PVCs to files, which `save` adds to their snapshots.

use std::collections::BTreeSet;

use runbook_backup_core::Trouble;
use runbook_sdk::Change;
use runbook_sdk::prelude::*;

use super::history::{self, Backup};
use super::record::{self, CLAIM, FORMAT, Record, SecretRecord, annotation, items, text};
use super::secrets;
use super::workloads::{self, Workload};
use crate::repository::Snapshot;
use crate::store::{self, Login, Store};

const STAGE: &str = include_str!("../../scripts/claims-stage.sh");

/// Returns those of the located PVCs that are on a host.
pub(super) fn claims_on<'a>(machine: &Machine, claims: &'a [Value]) -> impl Iterator<Item = &'a Value> {
    claims.iter().filter(|claim| claim["node"] == machine.name().as_str())
}

/// The inputs of `stage-claims`.
#[derive(Input)]
pub(crate) struct StageInput {
    #[input(flatten)]
    login: Login,
    /// The namespace.
    #[input(pattern = "^[a-z0-9-]+$")]
    namespace: String,
    /// Its PVCs, from `volume/locate`. Those of other nodes are passed over.
    claims: Vec<Value>,
    /// Also saves the Secrets that the namespace's workloads use.
    #[input(default = true)]
    secrets: bool,
}

/// Returns the command for a verb of `claims-stage.sh`.
pub(super) fn script<'a>(machine: &'a Machine, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", STAGE]).args(words.iter().copied()).privileged()
}

/// Makes a command a change of temporary files.
pub(super) fn temporary(cmd: Cmd<'_>, summary: impl Into<String>) -> Change<'_> {
    cmd.change(summary).harmless().repeats().alters([format!("path:{}", record::OBJECTS)])
}

pub(super) fn clear<'a>(machine: &'a Machine, folder: &str) -> Change<'a> {
    temporary(script(machine, &["clear", folder]), "remove temporary files")
}

pub(crate) fn converge(input: StageInput) -> Result<()> {
    let (machine, cluster, namespace) = (Machine::target("host")?, Cluster::target()?, &*input.namespace);
    let workloads = workloads::list(&cluster, namespace)?;
    let store = Store { machine: &machine, login: &input.login };
    let (secrets, missing) =
        if input.secrets { read_secrets(&cluster, namespace, &workloads)? } else { Default::default() };
    let all: Vec<Value> = cluster.list(&Selector::new(CLAIM))?;

    if store::look(&machine, &["leftovers", namespace]).observe()?.success() {
        clear(&machine, namespace).run()?;
    }
    temporary(script(&machine, &["tidy", namespace]), "remove temporary files").at_block_end().run()?;
    let write = |path: &str, content: String, summary: String| {
        temporary(script(&machine, &["write", namespace, path]).stdin(content), summary).run()
    };
    for located in claims_on(&machine, &input.claims) {
        let name = text(located, "/name");
        let key = format!("{namespace}/{name}");
        let live = all.iter().find(|it| record::key(it) == key).context(format!("the PVC {key} is gone"))?;
        let home = if located["through_pod"] == true { &located["server"] } else { located };
        let mut record = describe(&cluster, live, &all, home["node"].as_str().map_or(machine.name(), str::to_owned))?;
        text(home, "/path").clone_into(&mut record.path);
        let users: Vec<&Workload> = workloads.iter().filter(|it| it.mounts(name)).collect();
        let mut own: BTreeSet<String> = users.iter().flat_map(|it| it.secrets()).map(str::to_owned).collect();
        let mut secrets = secrets.clone();
        record.lacks_secrets = !input.secrets && !own.is_empty();
        for user in users.iter().filter(|it| it.object["spec"]["replicas"] == 0) {
            warn!("the {} {namespace}/{} is scaled to 0, and stays so", user.kind, user.name());
        }
        record.is_used = !users.is_empty();
        record.sub_paths = users.iter().flat_map(|it| it.sub_paths(name)).collect();
        record.mount_paths = users.iter().flat_map(|it| it.mount_paths(name)).collect();
        // The data still need their password when the app is uninstalled, or its Secret deleted.
        if input.secrets && (users.is_empty() || !missing.is_empty()) {
            let is_orphaned = |it: &SecretRecord| users.is_empty() && it.is_own;
            let earlier = earlier_secrets(store, live, |it| is_orphaned(it) || missing.contains(&it.name))?;
            record.lacks_secrets = users.is_empty() && earlier.is_none();
            for (described, secret) in earlier.unwrap_or_default() {
                if missing.contains(&described.name) {
                    warn!("the Secret {namespace}/{} is gone, so its last backup is kept", described.name);
                }
                if secrets.iter().all(|it| record::name(it) != described.name) {
                    secrets.push(secret);
                }
                own.extend(is_orphaned(&described).then_some(described.name));
            }
        }
        record.secrets = secrets.iter().map(|it| secrets::describe(it, own.contains(record::name(it)))).collect();

        write(
            &format!("pvc/{name}/claim.json"),
            serde_json::to_string(&record)?,
            format!("add the PVC {key} to its backup"),
        )?;
        if !secrets.is_empty() {
            let names = Vec::from_iter(secrets.iter().map(record::name)).join(", ");
            write(
                &format!("pvc/{name}/secrets.json"),
                secrets::serialise(&secrets)?,
                format!("add these Secrets: {names}"),
            )?;
        }
    }
    Ok(())
}

/// Returns the Secrets that workloads name, and the names of those that are missing.
fn read_secrets(cluster: &Cluster, namespace: &str, workloads: &[Workload]) -> Result<(Vec<Value>, Vec<String>)> {
    let mut accounts: Vec<Value> = Vec::new();
    for name in BTreeSet::from_iter(workloads.iter().map(Workload::service_account)) {
        accounts.extend(cluster.get::<Value>(&ObjectRef::new("ServiceAccount", name).namespace(namespace))?);
    }
    let logins = accounts.iter().flat_map(|account| items(account, "/imagePullSecrets")).map(|it| text(it, "/name"));
    let names: BTreeSet<&str> =
        workloads.iter().flat_map(Workload::secrets).chain(logins.filter(|name| !name.is_empty())).collect();
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        let secret = cluster.get::<Value>(&ObjectRef::new("Secret", name).namespace(namespace));
        match secret.context("`secrets = false` saves without Secrets")? {
            None => missing.push(name.to_owned()),
            secret => found.extend(secret.filter(secrets::is_portable)),
        }
    }
    Ok((found, missing))
}

/// Returns some of the Secrets that were last saved with a PVC, or nothing if that backup was made without Secrets.
fn earlier_secrets(
    store: Store<'_>,
    live: &Value,
    is_wanted: impl Fn(&SecretRecord) -> bool,
) -> Result<Option<Vec<(SecretRecord, Value)>>> {
    match store.trouble()? {
        None => {}
        Some((Trouble::Missing, _)) => return Ok(Some(Vec::new())),
        Some(trouble) => return Err(store.error(&trouble)),
    }
    let all = store.list()?.0;
    let histories = history::of(&all);
    // After a restore under another name, its first backup continues that of the old name.
    let is_own = |it: &&&Snapshot| history::origin(it) == Some(record::origin(live));
    let newest = histories.iter().filter_map(|(key, history)| Some((key, history, *history.iter().rfind(is_own)?)));
    let key = record::key(live);
    let Some((key, history, snapshot)) = newest.max_by_key(|it| (*it.0 == key, it.2.seconds())) else {
        return Ok(Some(Vec::new()));
    };
    let backup = Backup::open(store, key, history, &[&snapshot.id])?;
    let Some(earlier) = backup.record.filter(|it| !it.lacks_secrets) else { return Ok(None) };
    let wanted = Vec::from_iter(earlier.secrets.into_iter().filter(is_wanted));
    let names = Vec::from_iter(wanted.iter().map(|it| it.name.as_str()));
    if names.is_empty() {
        return Ok(Some(Vec::new()));
    }
    secrets::clear_fetched(store).at_step_end().run()?;
    let fetched = secrets::fetch(store, &snapshot.id, key, &names)?;
    Ok(Some(wanted.into_iter().zip(fetched).collect()))
}

fn describe(cluster: &Cluster, live: &Value, all: &[Value], node: String) -> Result<Record> {
    let get = |kind: &str, name: &str| -> Result<Value> {
        cluster.get(&ObjectRef::new(kind, name))?.context(format!("the {kind} {name} is gone"))
    };
    let volume = get("PersistentVolume", text(live, "/spec/volumeName"))?;
    let is_static = annotation(&volume, "pv.kubernetes.io/provisioned-by").is_none();
    let lasts = |claim: &&Value| {
        claim["status"]["phase"] == "Bound" && claim["metadata"]["ownerReferences"][0]["kind"] != "Pod"
    };
    Ok(Record {
        format: FORMAT,
        claim: record::manifest(CLAIM, live, &["spec"]),
        namespace: record::manifest("Namespace", &get("Namespace", text(live, "/metadata/namespace"))?, &[]),
        volume: is_static.then(|| record::manifest("PersistentVolume", &volume, &["spec"])),
        created: text(live, "/metadata/creationTimestamp").to_owned(),
        node,
        path: String::new(),
        is_used: false,
        sub_paths: BTreeSet::new(),
        mount_paths: BTreeSet::new(),
        lacks_secrets: false,
        secrets: Vec::new(),
        all_claims: all.iter().filter(lasts).map(record::key).collect(),
    })
}
