//! `service`: stops or starts a member, whether a systemd unit or kubeadm's static pod runs it.

use runbook_sdk::prelude::*;

use crate::facts::IN_USE;
use crate::survey::Host;

const SERVICE: &str = include_str!("../scripts/service.sh");

/// The state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// No process has its files open. With kubeadm, the rest of the host's control plane is stopped, too.
    Stopped,
    /// It's told to run. Without its quorum, it doesn't answer yet.
    Started,
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The state that it has afterwards.
    state: State,
    /// etcd's data folder, as in the output `folders` of `etcd/check-restore`.
    data: TargetPath,
}

pub(crate) fn converge(Wanted { state, data }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let script = |verb: &str| machine.cmd(["sh", "-c", SERVICE, verb, IN_USE, &data]).privileged();
    let (verb, back, check) = match state {
        State::Stopped => ("stop", "start", "is-stopped"),
        State::Started => ("start", "stop", "is-started"),
    };
    let is_done = || script(check).reads(["service:etcd"]);
    let change = script(verb).change(format!("{verb} etcd")).done_when(is_done());
    change.undo(script(back)).checked_by(is_done()).alters(["service:etcd", "etcd"]).run()?;
    Ok(())
}

/// Refuses a host on which this action wouldn't find etcd.
pub(crate) fn require_known(host: &Host<'_>) -> Result<()> {
    let (name, facts) = (&host.name, &host.facts);
    ensure!(!facts.has("k3s"), "{name} runs k3s, which has a recovery of its own: k3s-restore");
    ensure!(
        facts.has("unit") || facts.has("pod"),
        "{name} has neither the unit etcd.service nor /etc/kubernetes/manifests/etcd.yaml, so nothing could start etcd there"
    );
    Ok(())
}
