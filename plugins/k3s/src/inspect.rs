//! `inspect`: chooses the backup, refuses what would stop its restore halfway, and explains the rest.

use runbook_sdk::prelude::*;

use crate::backup::{self, Judgement, judge};
use crate::facts::{Backup, Datastore, Server};
use crate::plan::{Plan, PlannedFile};

const PING: &str = include_str!("../scripts/ping.sh");
/// The exit codes with which curl says that nobody answers: an unknown name, no connection, no answer in time, and
/// three ways in which a load balancer without servers hangs up.
const SILENCE: [i32; 6] = [6, 7, 28, 35, 52, 56];
const MIB: u64 = 1024 * 1024;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder with the backup: a file `token`, and a snapshot of etcd, `state.db` or a dump of the database. It can also be a copy of k3s' own
    /// folder `server`.
    path: TargetPath,
    /// k3s' data folder on the server.
    #[input(default = "/var/lib/rancher/k3s")]
    data: TargetPath,
    /// The node name of a dead server. With it, the machine is an agent that takes its place.
    old: Option<String>,
    /// Restores the backup even if this server works, or another one answers.
    #[input(default = false)]
    replace: bool,
    /// Restores the backup even if it was made with another version of k3s.
    #[input(default = false)]
    any_version: bool,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Inspection {
    /// True if the server needs the backup.
    due: bool,
    /// True if the server needs the backup, or has got one before. An earlier run may have failed at its proof.
    needs_proof: bool,
    /// A text for people that names the fault, the backup that is restored, and the changes that are lost.
    summary: String,
    /// The version of k3s to install. Empty if unknown.
    version: String,
    /// The input for `k3s/prepare` and `k3s/restore`.
    plan: Plan,
}

pub(crate) fn converge(Wanted { path, data, old, replace, any_version }: Wanted) -> Result<Inspection> {
    let wanted = backup::Wanted { path, data, promote: old.is_some(), replace, any_version };
    let (machine, holder) = (Machine::target("server")?, Machine::target("backup")?);
    let (backup, server) = (Backup::of(&holder, &wanted.path)?, Server::of(&machine, &wanted.data)?);
    let mut judgement = judge(&backup, &server, &wanted)?;
    let plan = plan(&judgement, &backup, &server, &wanted);
    if judgement.due {
        if !replace {
            let prober = if server.has_tool("curl") { &machine } else { &holder };
            for url in other_servers(&judgement, &backup, &server, wanted.promote) {
                require_silence(prober, &url, wanted.promote)?;
            }
        }
        require_means(&plan, &backup, &server, &wanted.data)?;
        explain(&mut judgement, &server, &wanted, old.as_deref())?;
    }
    judgement.announce();
    let Judgement { due, notes, version, .. } = judgement;
    Ok(Inspection { due, needs_proof: due || !server.restored.is_empty(), summary: notes.join("\n"), version, plan })
}

pub(crate) fn plan(judgement: &Judgement<'_>, backup: &Backup, server: &Server, wanted: &backup::Wanted) -> Plan {
    let mut files = vec![PlannedFile::new("token", judgement.token)];
    files.extend(backup.settings.iter().map(|file| PlannedFile::new(file.name(), file)));
    if let Some(snapshot) = judgement.snapshot {
        files.push(PlannedFile::new("data", &snapshot.file));
        files.extend(snapshot.wal.iter().map(|wal| PlannedFile::new("data-wal", wal)));
    }
    let settings = match &server.endpoint_in {
        _ if wanted.promote => "/etc/rancher/k3s/config.yaml.d/cluster.yaml",
        Some(path) => path,
        None => "/etc/rancher/k3s/config.yaml",
    };
    Plan {
        datastore: judgement.datastore(),
        files,
        mark: judgement.mark.clone(),
        promote: wanted.promote,
        replace: wanted.replace,
        settings: settings.to_owned(),
    }
}

/// Returns the URLs at which other servers of the cluster may still answer.
pub(crate) fn other_servers(judgement: &Judgement<'_>, backup: &Backup, server: &Server, promote: bool) -> Vec<String> {
    let members = judgement.snapshot.map(|snapshot| &snapshot.members[..]).filter(|members| members.len() > 1);
    let mut urls: Vec<String> =
        members.into_iter().flatten().map(|address| format!("https://{address}:6443")).collect();
    urls.push(backup.joined.clone());
    // An agent's own server is the dead one, which is fenced.
    if !promote {
        urls.push(server.joined.clone());
    }
    urls.retain(|url| {
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let host = rest.map(|rest| rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']']));
        host.is_some_and(|host| host != server.node && !server.addresses.iter().any(|own| own == host))
    });
    urls.sort();
    urls.dedup();
    urls
}

pub(crate) fn require_silence(prober: &Machine, url: &str, promote: bool) -> Result<()> {
    let output = prober.cmd(["sh", "-c", PING, "ping", url.trim_end_matches('/')]).observe()?;
    match output.code() {
        Some(0) if promote => conflict!(
            "a server of the cluster answers at {url}, so this would become a second cluster. Switch it off, or keep using it"
        ),
        Some(0) => conflict!(
            "another server of the cluster answers at {url}: let this one join it again, with `--server {url}` and the token. To go \
             back to the backup all the same, add --var replace=true"
        ),
        Some(126 | 127) => fail!("install curl on {}, to check that no server answers at {url}", prober.name()),
        Some(code) if SILENCE.contains(&code) => Ok(()),
        _ => fail!("{} can't tell if a server answers at {url}: {}", prober.name(), output.stderr_text()),
    }
}

/// Refuses a restore for which the server lacks something, or whose data k3s wouldn't use.
pub(crate) fn require_means(plan: &Plan, backup: &Backup, server: &Server, data: &str) -> Result<()> {
    let name = &server.name;
    let gets_settings = plan.promote || !server.is_configured;
    let data_dir = if gets_settings && !backup.data_dir.is_empty() { &backup.data_dir } else { &server.data_dir };
    let (source, data_dir) = match &server.data_dir_in_service {
        folder if folder.is_empty() => ("config.yaml", data_dir),
        folder => ("k3s.service", folder),
    };
    ensure!(
        data_dir.is_empty() || data_dir.trim_end_matches('/') == data.trim_end_matches('/'),
        "{source} tells k3s to keep its data in {data_dir}, not in {data}: set `data` in the runbook to that folder"
    );
    ensure!(!server.is_mounted, "{data}/server is a mount point on {name}, so it can't be moved aside: unmount it");

    let has_own_endpoint = server.endpoint_in.is_some() || server.has_endpoint_in_service;
    let has_endpoint = has_own_endpoint || (gets_settings && !backup.endpoint.is_empty());
    let is_external = plan.datastore == Datastore::External;
    ensure!(
        is_external || !has_endpoint,
        "the settings for {name} have a `datastore-endpoint`, so k3s would ignore the restored data: remove it"
    );
    ensure!(
        has_endpoint || !is_external,
        "the cluster's objects are in an external database, but /etc/rancher/k3s/config.yaml on {name} names none: add the \
         `datastore-endpoint` of the backup's config.yaml"
    );

    ensure!(
        server.is_installed || server.has_tool("curl") || server.has_tool("apt-get"),
        "install curl on {name}, which downloads k3s' installer"
    );
    if is_external && plan.files.iter().any(|file| file.name == "data") {
        let clients: &[&str] = if backup.endpoint == "mysql" { &["mysql", "mariadb"] } else { &["psql"] };
        ensure!(
            clients.iter().any(|client| server.has_tool(client)),
            "install {} on {name}, which checks the database and loads the dump",
            clients.join(" or ")
        );
    }

    // The copy, the restored data, and the file that etcd writes while it defragments them.
    let needed = plan.files.iter().fold(0, |sum: u64, file| sum.saturating_add(file.size.saturating_mul(3)));
    let Some(free) = server.free else { fail!("`df` doesn't tell how much room {name} has in {data}") };
    ensure!(
        free >= needed,
        "{name} has {} MiB free in {data}, and the restore needs {} MiB: make room",
        free / MIB,
        needed.div_ceil(MIB)
    );
    Ok(())
}

/// Adds to the notes what is wrong with the server, and what the restore loses.
pub(crate) fn explain(
    judgement: &mut Judgement<'_>,
    server: &Server,
    wanted: &backup::Wanted,
    old: Option<&str>,
) -> Result<()> {
    let name = &server.name;
    let condition = match server {
        Server { is_agent: true, .. } => "is an agent, and stops being one",
        Server { is_ready: true, .. } => "serves a cluster, which is stopped and replaced",
        Server { runs: true, .. } => "runs k3s, but its API server isn't ready",
        Server { is_installed: true, .. } => "has k3s, which doesn't run",
        _ => "has no server of k3s",
    };
    let notes = &mut judgement.notes;
    notes.insert(0, format!("{name} {condition}"));
    if judgement.version.is_empty() {
        notes.push("the backup names no version of k3s, so the current stable one is installed".to_owned());
    }
    if let Some(old) = old {
        if old.eq_ignore_ascii_case(&server.node) {
            invalid!("old: {old} is the name of {name} itself, not that of the dead server");
        }
        let nodes = judgement.snapshot.map_or(&[][..], |snapshot| &snapshot.nodes);
        if !nodes.is_empty() && !nodes.iter().any(|node| node.starts_with(old)) {
            notes.push(format!("the backup has no node {old}: with a wrong name, the dead server's pods won't move"));
        }
        let mut options: Vec<&str> = server.agent_options.iter().map(String::as_str).collect();
        options.retain(|option| !["--server", "--token", "--token-file"].contains(option));
        if !options.is_empty() {
            let options = options.join(", ");
            notes.push(format!("the agent's options {options} are lost, unless you write them into its config.yaml"));
        }
    }
    if let Some(snapshot) = judgement.snapshot {
        let loss = format!("changes to the cluster's objects after {} are lost", snapshot.made.text);
        notes.push(match snapshot.datastore {
            Datastore::External if !wanted.replace => {
                format!("the dump is only loaded if the database is empty; then {loss}")
            }
            _ => loss,
        });
    }
    Ok(())
}
