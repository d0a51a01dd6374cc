//! `join`: a machine becomes a node of a cluster.

use runbook_sdk::prelude::*;

use crate::group::State;
use crate::nodes::{ALTERS, Node, change, etcdctl, look, nodes, require_whole, settled, wait_ready};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Joins as a worker, which runs pods but has no part in the control plane.
    #[input(default = false)]
    worker: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, member) = (Machine::target("host")?, Machine::target("member")?);
    if machine.name() == member.name() {
        // This machine has the cluster that the others join.
        return Ok(());
    }
    let name = machine.facts()?.hostname.to_lowercase();
    let own = State::of(&machine, None).if_known()?;
    let cluster = State::of(&member, None).if_known()?;
    let known = nodes(&member).if_known()?;
    let id = cluster.map(|state| state.cluster).unwrap_or_default();
    if let (Some(own), Some(nodes)) = (&own, &known) {
        let is_listed = nodes.iter().any(|node| node.name == name);
        if own.is_member() && own.cluster == id && is_listed {
            return wait_ready(&member, &name);
        }
        require_fresh(own, &name, is_listed)?;
        compare(&machine, &member, nodes)?;
        if own.is_unfinished {
            leave_etcd(&machine, &member)?;
        }
        if let Some(nodes) = settled(&member).if_known()? {
            require_whole(&member, &nodes)?;
        }
        if own.is_unfinished && is_listed {
            let again = change(&machine, "again", &[]).change("remove what is left of an attempt that broke off");
            again.harmless().alters(ALTERS).run()?;
            let forget = change(&member, "forget", &[&name]).change(format!("remove the node {name} of that attempt"));
            forget.harmless().alters(["path:/etc/kubernetes"]).run()?;
        }
    }
    // An undo comes to this one last: the others forget the node once it has left.
    let role = if wanted.worker { "worker" } else { "control-plane" };
    let listed = || look(&member, "listed", &[&name]);
    let joined = || look(&machine, "joined", &[&id]);
    let invite = change(&member, "invite", &[role]).secret_output("invitation").change(format!("let {name} join"));
    let invite = invite.done_when(listed()).undo_if(listed(), change(&member, "forget", &[&name])).checked_by(listed());
    let words = match invite.alters(["kubeadm:tokens"]).run()? {
        Outcome::Done(output) => output.text(),
        _ => String::new(),
    };
    let join = change(&machine, "join", &[]).stdin(words).follow();
    let join = join.change(format!("join the cluster of {} as a {role} node", member.name())).done_when(joined());
    if join.undo(change(&machine, "reset", &[])).checked_by(joined()).alters(ALTERS).run()? == Outcome::Planned {
        return Ok(());
    }
    wait_ready(&member, &name)
}

/// Removes the member of etcd that an attempt has left. `kubeadm reset` doesn't find it before the cluster knows the node, and deletes its data all
/// the same: the next attempt would take the member over, which can't start without them, and counts.
fn leave_etcd(machine: &Machine, member: &Machine) -> Result<()> {
    // kubeadm chooses the address that leads out of the network. Nothing is sent there.
    let Some(own) = look(machine, "address", &["192.0.2.1"]).observe().if_known()? else { return Ok(()) };
    let url = format!("https://{}:2380", own.text());
    let listed = etcdctl(member, "listed", &[&url]).observe().if_known()?;
    if listed.is_some_and(|output| output.success()) {
        let remove = etcdctl(member, "remove", &[&url]).change("remove the vote of an attempt that broke off");
        remove.done_when(etcdctl(member, "gone", &[&url])).harmless().alters(ALTERS).run()?;
    }
    Ok(())
}

/// Refuses a machine that has data of a cluster, or the name of another node.
pub(crate) fn require_fresh(own: &State, name: &str, is_listed: bool) -> Result<()> {
    if own.is_unfinished {
        return Ok(());
    }
    let place = &own.host;
    if !own.data.is_empty() {
        conflict!(
            "{place} has data of another cluster, or of one that has removed it: {}. If nobody needs them, run `kubeadm reset` there",
            own.data.join(", ")
        );
    }
    if is_listed {
        conflict!(
            "the cluster has a node {name} already, and it is another machine than {place}, or {place} before it was reinstalled. If that one is \
             gone, remove its vote with `etcd/member`, then run `kubectl delete node {name}`. If not, give {place} another name with \
             `system/hostname`"
        );
    }
    Ok(())
}

/// Refuses a machine whose version or time differs from the cluster's.
fn compare(machine: &Machine, member: &Machine, nodes: &[Node]) -> Result<()> {
    let place = machine.name();
    let version = machine.cmd(["kubeadm", "version", "--output", "short"]).reads(["package"]).observe().if_known()?;
    let cluster = nodes.iter().find(|node| node.is_control_plane).map(|node| node.version.as_str()).unwrap_or_default();
    if let Some(version) = version {
        let version = version.ok().context(format!("asking {place} for its kubeadm"))?.text();
        ensure!(
            minor(&version) == minor(cluster),
            "{place} has kubeadm {version}, and the cluster {cluster}: install the cluster's version first"
        );
    }
    machine.agrees_on_time_with(member)
}

/// Returns the first two numbers of a version such as "v1.34.2".
pub(crate) fn minor(version: &str) -> Option<(&str, &str)> {
    let mut numbers = version.trim_start_matches('v').split('.');
    Some((numbers.next()?, numbers.next()?))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::nodes::CHANGE;

    /// A kubeadm that writes the configuration of `upload-certs` to stderr.
    const KUBEADM: &str = r#"kubeadm() {
        case $* in
            'version --output short') echo v1.34.3 ;;
            'config print join-defaults') printf 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: JoinConfiguration\n' ;;
            'init phase upload-certs --upload-certs --config /dev/stdin') cat >&2; printf 'Using certificate key:\n%064d\n' 7 ;;
            'token create '*) echo kubeadm join 192.0.2.9:6443 --token TOKEN --discovery-token-ca-cert-hash HASH ;;
        esac
    }"#;

    #[test]
    fn certificates_are_uploaded_with_a_version_so_that_kubeadm_asks_nobody_for_one() {
        let script = format!("{KUBEADM}\n{CHANGE}");
        let output = Command::new("sh").args(["-e", "-c", &script, "invite", "control-plane"]).output().unwrap();
        assert_eq!(
            String::from_utf8(output.stderr).unwrap(),
            "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.34.3\n"
        );
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("192.0.2.9:6443 TOKEN HASH {:064}\n", 7));
    }

    #[test]
    fn patches_may_differ() {
        assert_eq!(minor("v1.34.2"), minor("v1.34.0"));
        assert_ne!(minor("v1.34.2"), minor("v1.33.2"));
    }
}
