//! `join`: a machine becomes a node of a cluster.

use runbook_sdk::prelude::*;

use crate::nodes::{
    JOINED, MICROK8S, Node, SERVICE, Script, Status, minor, name_of, nodes, require_whole, script, status, wait_ready,
};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Joins as a worker, which runs pods but has no part in the control plane.
    #[input(default = false)]
    worker: bool,
}

const TOKEN: Script = ("token", include_str!("../scripts/token.sh"));
const JOIN: Script = ("join", include_str!("../scripts/join.sh"));
const LISTED: Script = ("listed", include_str!("../scripts/listed.sh"));
const PODS: Script = ("pods", include_str!("../scripts/pods.sh"));

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, member) = (Machine::target("host")?, Machine::target("member")?);
    if machine.name() == member.name() {
        // One of several that are to be in a cluster, and the one that has it.
        return Ok(());
    }
    let (name, other) = (name_of(&machine)?, name_of(&member)?);
    let joined = || script(&machine, JOINED, &[&other]);
    let listed = || script(&member, LISTED, &[&name]);
    let cluster = nodes(&member).if_known()?;
    let is_in = joined().observe().if_known()?.map(|output| output.success());
    let mut address = String::new();
    if let (Some(cluster), Some(is_in)) = (&cluster, is_in) {
        let known = cluster.iter().find(|node| node.name == name);
        match known {
            Some(_) if is_in => return wait_ready(&member, &name),
            Some(_) => conflict!(
                "the cluster has a node {name} already, and it is another machine than {}. If that one is gone, remove it with \
                 `microk8s/remove` first; if not, give this one another name with `system/hostname`",
                machine.name()
            ),
            None => {}
        }
        require_whole(cluster, "", "joining")?;
        let Some(node) = cluster.iter().find(|node| node.name == other) else {
            fail!("{} doesn't know itself as the node {other}: its host name has changed", member.name())
        };
        judge(&machine, &member, node)?;
        address.clone_from(&node.address);
    }
    // An undo comes to this one last: the others forget the node once it has left.
    let token = script(&member, TOKEN, &[]).secret_output("token");
    let token = token.change(format!("let {name} join")).done_when(listed());
    let forget = member.cmd([MICROK8S, "remove-node", &name]).privileged();
    let token = token.undo_if(listed(), forget).checked_by(listed()).alters(["microk8s:tokens"]).run()?;
    let token = match token {
        Outcome::Done(output) => output.text(),
        _ => String::new(),
    };
    let join = script(&machine, JOIN, &[&address]).args(wanted.worker.then_some("--worker")).stdin(token).follow();
    let join = join.change(format!("join the cluster of {other}")).done_when(joined());
    let leave = machine.cmd([MICROK8S, "leave"]).privileged();
    if join.undo(leave).checked_by(joined()).alters([SERVICE]).run()? == Outcome::Planned {
        return Ok(());
    }
    wait_ready(&member, &name)
}

/// Returns the namespaces in which the owner of a running cluster has pods.
pub(crate) fn own_namespaces(machine: &Machine) -> Result<Vec<String>> {
    Ok(script(machine, PODS, &[]).observe()?.ok()?.lines())
}

/// Refuses a machine that doesn't fit the cluster, or that would lose pods by joining.
fn judge(machine: &Machine, member: &Machine, node: &Node) -> Result<()> {
    let place = machine.name();
    if machine.facts()?.hostname.chars().any(char::is_uppercase) {
        fail!(
            "the host name of {place} has capital letters, with which it can't join: `system/hostname` gives it another one"
        );
    }
    let installed = machine.cmd(["snap", "list", "microk8s"]).reads(["snap"]).observe()?.ok()?.text();
    let installed = installed.lines().nth(1).and_then(|row| row.split_whitespace().nth(1)).unwrap_or_default();
    ensure!(
        minor(installed) == minor(&node.version),
        "{place} has MicroK8s {installed}, and the cluster {}: install the same channel with `microk8s/node` first",
        node.version
    );
    machine.agrees_on_time_with(member)?;
    if status(machine)? == Status::Running {
        let pods = own_namespaces(machine)?;
        ensure!(
            pods.is_empty(),
            "{place} has a cluster of its own with pods in {}, and joining deletes it. Move them first, or remove them",
            pods.join(", ")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs `pods.sh` with a shell function in place of `microk8s`. Returns its exit code and its output.
    fn namespaces(microk8s: &str) -> (Option<i32>, String) {
        let script = format!("microk8s() {{ {microk8s}; }}\n{}", PODS.1.replace(MICROK8S, "microk8s"));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    }

    #[test]
    fn only_a_list_without_pods_of_the_owner_counts_as_empty() {
        let pods = |names: &str| namespaces(&format!("printf '%s   web-0   1/1   Running   0   2d\\n' {names}"));
        assert_eq!(pods("media kube-system media ingress-test"), (Some(0), "ingress-test\nmedia\n".to_owned()));
        assert_eq!(pods("kube-system ingress openebs"), (Some(0), String::new()));
        assert_eq!(namespaces("echo 'No resources found' >&2"), (Some(0), String::new()));
        assert_eq!(namespaces("echo 'The connection was refused' >&2; return 1"), (Some(1), String::new()));
    }
}
