//! `leave` and `remove`: a node leaves its cluster, or is taken out of it because it is gone.

use runbook_sdk::Change;
use runbook_sdk::prelude::*;

use crate::members::{DqliteMember, REMOVE, REMOVED, members};
use crate::nodes::{JOINED, MICROK8S, Node, SERVICE, Script, name_of, nodes, require_whole, script};

const GONE: Script = ("gone", include_str!("../scripts/gone.sh"));

/// The `with` of `leave` is empty: `on` names the node that leaves.
#[derive(Input)]
pub(crate) struct Nothing {}

pub(crate) fn leave(_: Nothing) -> Result<()> {
    let (machine, member) = (Machine::target("host")?, Machine::target("member")?);
    if machine.name() == member.name() {
        invalid!("`member` is a node that stays: name another one than {}", machine.name());
    }
    let (name, other) = (name_of(&machine)?, name_of(&member)?);
    let cluster = nodes(&member)?;
    let is_in = script(&machine, JOINED, &[&other]).observe()?.success();
    if !is_in && !cluster.iter().any(|node| node.name == name) {
        return Ok(());
    }
    // One that has left isn't ready any more: only the cluster has yet to forget it.
    require_whole(&cluster, if is_in { "" } else { &name }, "leaving")?;
    if is_in {
        let leave = machine.cmd([MICROK8S, "leave"]).privileged().follow().change("leave the cluster");
        leave.undo_by_hand("let it join again with `microk8s/join`").alters([SERVICE]).run()?;
    }
    forget(&member, &name, &[]).undo_by_hand("let it join again with `microk8s/join`").run()?;
    Ok(())
}

/// The `with` of `remove`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the node, as in `kubectl get nodes`.
    #[input(pattern = "^[a-z0-9][a-z0-9.-]*$")]
    node: String,
    /// Its IP address. With this, it also leaves the datastore if Kubernetes has no such node any more.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: Option<String>,
}

const REJOIN: &str = "To come back, it has to join again, with an empty datastore.";

pub(crate) fn remove(Wanted { node: name, address }: Wanted) -> Result<()> {
    let member = Machine::target("host")?;
    let cluster = nodes(&member)?;
    let node = cluster.iter().find(|node| node.name == name);
    if node.is_some_and(|node| node.is_ready) {
        conflict!("{name} is ready: let it leave with `microk8s/leave` instead");
    }
    // `remove-node` finds the member by the address of its node.
    let members = if node.is_some() && address.is_none() { Vec::new() } else { members(&member)? };
    let dead = find_dead(&members, &cluster, &name, address.as_deref())?;
    if node.is_some() || dead.is_some() {
        require_whole(&cluster, &name, "removing another one")?;
    }
    if let Some(DqliteMember { endpoint, .. }) = dead {
        let remove = script(&member, REMOVE, &[endpoint]).change(format!("take {endpoint} out of dqlite"));
        let remove = remove.done_when(script(&member, REMOVED, &[endpoint]));
        remove.irreversible(REJOIN).alters(["microk8s:nodes"]).run()?;
    }
    if node.is_some() {
        forget(&member, &name, &["--force"]).irreversible(REJOIN).run()?;
    }
    Ok(())
}

/// Finds the member of dqlite that a dead node has left behind.
fn find_dead<'a>(
    members: &'a [DqliteMember],
    cluster: &[Node],
    name: &str,
    address: Option<&str>,
) -> Result<Option<&'a DqliteMember>> {
    let node_at = |ip: &str| cluster.iter().find(|node| node.address == ip);
    let Some(address) = address else {
        if let Some(DqliteMember { ip, .. }) = members.iter().find(|one| !one.is_online && node_at(&one.ip).is_none()) {
            fail!(
                "Kubernetes has no node {name}, but dqlite still has a member at {ip} that doesn't answer. If that's \
                 {name}, give this step its `address`, or run `microk8s remove-node {ip} --force`"
            );
        }
        return Ok(None);
    };
    if let Some(other) = node_at(address).filter(|node| node.name != name) {
        invalid!("address: {address} is the address of {}, not of {name}", other.name);
    }
    let dead = members.iter().find(|member| member.ip == address);
    if dead.is_some_and(|member| member.is_online) {
        conflict!("{name} is alive: its datastore answers at {address}");
    }
    Ok(dead)
}

fn forget<'a>(member: &'a Machine, name: &str, how: &[&str]) -> Change<'a> {
    let gone = script(member, GONE, &[name]);
    let forget = member.cmd([MICROK8S, "remove-node", name]).args(how.iter().copied()).privileged().follow();
    forget.change(format!("take {name} out of the cluster")).done_when(gone).alters(["microk8s:nodes"])
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Facts;
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    #[test]
    fn a_member_without_a_node_is_not_overlooked() {
        let ip = "192.0.2.3";
        let member = |is_online| {
            [DqliteMember { endpoint: format!("{ip}:19001"), ip: ip.to_owned(), is_voter: true, is_online }]
        };
        let (dead, alive) = (member(false), member(true));
        assert_eq!(find_dead(&dead, &[], "n3", Some(ip)).unwrap(), dead.first());
        assert!(find_dead(&dead, &[], "n3", None).unwrap_err().message().contains("remove-node 192.0.2.3 --force"));
        assert!(find_dead(&alive, &[], "n3", Some(ip)).unwrap_err().message().contains("n3 is alive"));
        assert_eq!(find_dead(&alive, &[], "n3", None).unwrap(), None);
    }

    #[test]
    fn a_node_that_left_is_forgotten() {
        let node = |name: &str, ready: &str| {
            json!({
                "metadata": { "name": name, "labels": { "node.kubernetes.io/microk8s-controlplane": "" } },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        let machine = |name: &str, role: &str| {
            let [hostname, os_id, os_version, arch, boot_id] =
                [name, "ubuntu", "24.04", "x86_64", "1"].map(str::to_owned);
            Machine::new(name).role(role).facts(Facts { hostname, os_id, os_version, arch, boot_id })
        };
        let nodes = json!({ "items": [node("n1", "True"), node("n2", "Unknown")] }).to_string();
        let world =
            World::new().machine(machine("n2", "host").fails(["sh", "-c", "*", "joined", "n1"], 1, "")).machine(
                machine("n1", "member")
                    .answers([MICROK8S, "kubectl", "get", "nodes", "--output", "json"], nodes)
                    .fails(["sh", "-c", "*", "gone", "n2"], 1, "")
                    .changes([MICROK8S, "remove-node", "n2"], |machine| machine),
            );
        let run = world.plan(leave, json!({}));
        assert_eq!((run.outputs.is_ok(), run.summaries()), (true, vec!["take n2 out of the cluster"]), "{run:?}");
    }
}
