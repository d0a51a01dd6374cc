//! `check-restore`, `restore-cluster` and `restore`: data folders from a snapshot, never under a running etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use runbook_sdk::prelude::*;

use crate::folder::{is_below, normalized};
use crate::members::{Roster, warn_of_left_out};
use crate::replace::{Place, Recipe};
use crate::service;
use crate::snapshot_file::Content;
use crate::survey::{Chosen, Host, choose, names, sources, survey};

/// The inputs of `check-restore`.
#[derive(Input)]
pub(crate) struct CheckInput {
    /// The snapshot, or a copy of `member/snap/db`. It's enough if one member has it.
    path: TargetPath,
    /// The host whose file is used, if the members have different ones.
    source: Option<String>,
    /// etcd's data folder, which has `member` in it. By default, it's found on each host.
    #[input(pattern = "^(/.*)?$")]
    data: Option<String>,
    /// Also compares the hosts with the snapshot's members, and checks that `etcd/service` can stop them. It has the
    /// addresses that have changed, such as { n1 = "https://192.168.1.21:2380" }, or is empty.
    members: Option<BTreeMap<String, String>>,
}

/// The outputs of `check-restore`.
#[derive(Output)]
pub(crate) struct Checked {
    /// The newest revision in the snapshot.
    revision: u64,
    /// Time since the file was last changed, such as "5 h". Its data may be older.
    age: String,
    /// Alarms in the snapshot, such as "NOSPACE".
    alarms: Vec<String>,
    /// The data folder of each host.
    folders: BTreeMap<String, String>,
    /// With the input `members`: that input for `etcd/restore-cluster`.
    members: BTreeMap<String, String>,
    /// With the input `members`: the addresses for clients that the snapshot has for the hosts.
    endpoints: BTreeMap<String, String>,
    /// With the input `members`: the addresses of the snapshot's other members, none of which answers.
    left_out: Vec<String>,
}

/// The inputs of `restore-cluster`.
#[derive(Input)]
pub(crate) struct ClusterInput {
    /// The snapshot, or a copy of `member/snap/db`. It's enough if one member has it.
    path: TargetPath,
    /// The host whose file is used, if the members have different ones.
    source: Option<String>,
    /// The step's hosts, with the addresses at which they reach each other, such as { n1 = "https://192.168.1.11:2380" }.
    members: BTreeMap<String, String>,
    /// Any word for this recovery. With the same word, a snapshot is only restored once.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]*$")]
    token: String,
    /// etcd's data folder, which has `member` in it. By default, it's found on each host.
    #[input(pattern = "^(/.*)?$")]
    data: Option<String>,
    /// Is added to the revision, so that clients such as Kubernetes drop what they have cached. 0 turns that off.
    #[input(default = 1000000000, maximum = 1000000000000000)]
    bump_revision: u64,
}

/// The inputs of `restore`.
#[derive(Input)]
pub(crate) struct MemberInput {
    /// The snapshot, or a copy of `member/snap/db`. Use the same file for each member.
    path: TargetPath,
    /// Name of this member, as in `members`.
    name: String,
    /// All members of the new cluster, with the addresses at which they reach each other, such as { n1 = "https://192.168.1.11:2380" }.
    members: BTreeMap<String, String>,
    /// Any word for this recovery. Use the same one for each member. With the same word, a snapshot is only restored once.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]*$")]
    token: String,
    /// etcd's data folder, which has `member` in it. By default, it's found on the host.
    data: Option<TargetPath>,
    /// Is added to the revision, so that clients such as Kubernetes drop what they have cached. 0 turns that off.
    #[input(default = 1000000000, maximum = 1000000000000000)]
    bump_revision: u64,
    /// An address at which etcd must not answer, besides the check that no process has its files open.
    #[input(pattern = "^https?://[^\\s/]+:[0-9]+/?$")]
    endpoint: Option<String>,
}

pub(crate) fn check(input: CheckInput) -> Result<Checked> {
    let machines = Machine::targets("members");
    let hosts = survey(&machines, &input.path, input.data.as_deref())?;
    let chosen = choose(&sources(&hosts, input.source.as_deref())?, &input.path)?;
    hosts.iter().try_for_each(|host| host.check_can_restore(chosen.file))?;
    warn_about(&chosen, &input.path);
    let now = run::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let age = match now.saturating_sub(chosen.file.modified) / 60 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1440),
    };
    let folders = hosts.iter().map(|host| (host.name.clone(), host.folder.path.clone())).collect();
    let roster = input.members.map(|given| {
        hosts.iter().try_for_each(service::require_known)?;
        Roster::find(&hosts, &chosen.content.members, &given)
    });
    let Roster { peers: members, endpoints, left_out } = roster.transpose()?.unwrap_or_default();
    initial_cluster(&members)?;
    let Content { revision, alarms, .. } = chosen.content;
    Ok(Checked { revision, age, alarms, folders, members, endpoints, left_out })
}

pub(crate) fn cluster(input: ClusterInput) -> Result<()> {
    let machines = Machine::targets("members");
    let names: Vec<String> = machines.iter().map(Machine::name).collect();
    if !names.iter().collect::<BTreeSet<_>>().into_iter().eq(input.members.keys()) {
        invalid!(
            "`members` must name exactly the step's hosts: {}. Leave a lost member out of both, and add it later with \
             `etcd/member`",
            names.join(", ")
        );
    }
    restore(&machines, &names, &input, None)
}

pub(crate) fn one_member(input: MemberInput) -> Result<()> {
    let MemberInput { path, name, members, token, data, bump_revision, endpoint } = input;
    if !members.contains_key(&name) {
        invalid!("`members` has no {name}");
    }
    let input = ClusterInput { path, source: None, members, token, data: data.map(|it| it.to_string()), bump_revision };
    restore(&[Machine::target("host")?], &[name], &input, endpoint.as_deref())
}

/// Restores these machines as the members with these names.
fn restore(machines: &[Machine], members: &[String], input: &ClusterInput, endpoint: Option<&str>) -> Result<()> {
    let path = &*input.path;
    let initial_cluster = initial_cluster(&input.members)?;
    let hosts = survey(machines, path, input.data.as_deref())?;
    let sources = sources(&hosts, input.source.as_deref())?;
    if is_done(&hosts, &sources, path, &input.token) {
        if hosts.iter().any(|host| host.folder.has_run) {
            let token = &input.token;
            warn!(
                "nothing is restored: etcd has run on the restore with the token `{token}`. To restore again, use a new one"
            );
        }
        return Ok(());
    }
    hosts.iter().try_for_each(|host| check_stopped(host, endpoint))?;
    let chosen = choose(&sources, path)?;
    hosts.iter().try_for_each(|host| host.check_can_restore(chosen.file))?;

    warn_about(&chosen, path);
    warn_of_left_out(&chosen.content.members, &input.members);
    if hosts.len() < input.members.len() {
        warn!(
            "this step can't compare the members. They only form a cluster if they had the same snapshot, and all or \
             none of their tools can bump the revision. `etcd/restore-cluster` checks that first"
        );
    }
    // All members must have the same revision, so one old tool is enough to prevent the bump.
    let old_tools = names(hosts.iter().filter(|host| !host.bumps));
    let bump = if old_tools.is_empty() { input.bump_revision } else { 0 };
    if bump != input.bump_revision {
        warn!(
            "the revision goes back to {}, since the tool on {old_tools} has no --bump-revision. Restart all clients \
             of etcd afterwards; for Kubernetes, the API servers, controllers, kubelets and operators",
            chosen.content.revision
        );
    }

    let recipe = Recipe { path, chosen: &chosen, token: &input.token, bump, members: initial_cluster };
    // Members that began again under the same IDs would disagree with one that has gone on.
    if let Some(host) = hosts.iter().find(|host| host.folder.has_run && host.folder.mark == Some(recipe.mark())) {
        conflict!("{} has run since it was restored with the token `{}`: use a new token", host.name, input.token);
    }
    let pending = hosts.iter().zip(members).filter(|(host, _)| host.folder.mark != Some(recipe.mark()));
    let places: Vec<_> =
        pending.filter_map(|(host, name)| Some(Place { host, name, peer: input.members.get(name)? })).collect();
    recipe.apply(&places)
}

fn initial_cluster(members: &BTreeMap<String, String>) -> Result<String> {
    let mut peers = BTreeSet::new();
    for (name, peer) in members {
        if name.contains([',', '=']) || !peer.contains("://") || peer.contains([',', ' ']) {
            invalid!(
                "`members` needs names with addresses such as \"https://192.168.1.11:2380\", not {name} = {peer:?}"
            );
        }
        if !peers.insert(peer) {
            invalid!("`members` has {peer} twice");
        }
    }
    Ok(members.iter().map(|(name, peer)| format!("{name}={peer}")).collect::<Vec<_>>().join(","))
}

/// True if all hosts have the data of this snapshot and token.
fn is_done(hosts: &[Host<'_>], sources: &[&Host<'_>], path: &str, token: &str) -> bool {
    let Some(first) = hosts.first().map(|host| &host.folder) else { return false };
    let Some(restored) = first.restored_with(token) else { return false };
    let path = normalized(path);
    // A snapshot in the data folder may have been replaced or moved along with it. Then the token alone decides.
    let was_restored = |host: &&Host<'_>| match &host.snapshot {
        Some(file) => file.sha256 == restored || is_below(&path, &format!("{}/member", host.folder.path)),
        None => is_below(&path, &host.folder.path),
    };
    hosts.iter().all(|host| host.folder.mark == first.mark)
        && sources.iter().any(was_restored)
        && sources.iter().all(|host| host.snapshot.is_none() || was_restored(host))
}

fn check_stopped(host: &Host<'_>, endpoint: Option<&str>) -> Result<()> {
    let mut sign = host.folder.user.as_ref().map(|user| format!("{user} has the files in {} open", host.folder.path));
    if let (None, Some(endpoint)) = (&sign, endpoint) {
        let address = endpoint.trim_end_matches('/').rsplit('/').next().and_then(|address| address.rsplit_once(':'));
        let Some((address, port)) = address.and_then(|(address, port)| Some((address, port.parse().ok()?))) else {
            invalid!("`endpoint` has no valid port: {endpoint}")
        };
        sign = host.machine.tcp(address, port, Period::seconds(5))?.then(|| format!("{endpoint} answers"));
    }
    if let Some(sign) = sign {
        conflict!(
            "etcd runs on {}, where {sign}: nothing is restored over a member that is alive. Stop it on all members \
             first",
            host.name
        );
    }
    Ok(())
}

fn warn_about(chosen: &Chosen<'_>, path: &str) {
    if !chosen.content.has_checksum {
        warn!(
            "{path} is a copy of a database, not a snapshot. Its structure is intact, but it has no checksum for its \
             values, and may lack the member's last writes"
        );
    }
    for alarm in &chosen.content.alarms {
        let advice = match alarm.as_str() {
            "NOSPACE" => "run `etcd/free-space`",
            _ => "check the data and run `etcdctl alarm disarm`; or restore an older snapshot",
        };
        warn!("{path} has the alarm {alarm}, so the restored cluster will refuse writes. When it runs, {advice}");
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, Run, World};

    use super::*;

    const HOST: &str = "tool etcdutl\nbumps yes\nfound /var/lib/etcd";
    const FOLDER: &str = "owner 0:0\nfree-kib 900000\nexists yes\nentry /var/lib/etcd/member";

    /// Returns the answer of the simulated host of `cases/` to this verb and these words.
    fn recorded(words: &str) -> &'static str {
        let world = include_str!("../cases/restore.world.toml");
        let after = world.split_once(words).unwrap().1;
        after.split_once("stdout = '''\n").unwrap().1.split_once("'''").unwrap().0
    }

    fn member(name: &str, host: &str, folder: &str) -> Machine {
        let look = |verb: &'static str, words: &[&'static str]| [&["sh", "-c", "*", verb, "*"], words].concat();
        let digest = format!("size 16384\nmodified 1\nsha256 {}", "a".repeat(64));
        Machine::new(name)
            .role("members")
            .answers(look("host", &[]), host)
            .answers(look("folder", &["/var/lib/etcd"]), folder)
            .answers(look("digest", &["/db"]), digest)
            .answers(look("bytes", &["/db", "0", "80"]), recorded(r#""0", "80"]"#))
            .answers(look("bytes", &["/db", "4096", "80"]), "")
            .answers(look("bytes", &["/db", "12288", "4096"]), recorded(r#""12288", "4096"]"#))
            .answers(look("status", &["/db", "*"]), r#"{"revision":7}"#)
            .fails(look("marked", &["*", "*"]), 1, "")
    }

    fn plan(host: &str, folder: &str) -> Run {
        let world = World::new().machine(member("a", HOST, FOLDER)).machine(member("b", host, folder));
        let members = json!({ "a": "http://a:2380", "b": "http://b:2380" });
        world.plan(cluster, json!({ "path": "/db", "members": members, "token": "t" }))
    }

    #[test]
    fn the_revision_is_bumped_on_all_members_or_on_none() {
        let bumps = |host| format!("{:?}", plan(host, FOLDER)).matches("--bump-revision=1000000000").count();
        assert_eq!((bumps(HOST), bumps("tool etcdctl\nfound /var/lib/etcd")), (2, 0));
    }

    #[test]
    fn an_obstacle_on_the_last_member_prevents_all_changes() {
        for (host, folder, words) in [
            ("found /var/lib/etcd", FOLDER, "b has no program that restores snapshots"),
            (HOST, &FOLDER.replace("900000", "9000"), "b needs 129 MiB for /var/lib/etcd, and has 8 MiB free"),
            (HOST, &format!("{FOLDER}\nuser process 7 (etcd)"), "etcd runs on b, where process 7 (etcd) has"),
            (HOST, &format!("{FOLDER}\nrestored t {} 1000000000\nhas-run yes", "a".repeat(64)), "b has run since"),
            (HOST, "", "no answer for `owner`"),
        ] {
            let run = plan(host, folder);
            assert_eq!(run.summaries(), Vec::<&str>::new());
            let error = run.outputs.unwrap_err();
            assert!(error.message().contains(words), "{error}");
        }
    }
}
