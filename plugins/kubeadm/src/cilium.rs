//! `cilium`: installs Cilium and the Gateway API, unless the cluster has a network plugin.

use runbook_sdk::prelude::*;

use crate::nodes::look;

const CILIUM: &str = include_str!("../scripts/cilium.sh");
const DAEMONSETS: &str = "kubernetes:daemonsets";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The address that the control plane shares. Cilium reaches it without kube-proxy, which it replaces.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: String,
    /// The version of Cilium, such as "1.19.4".
    version: String,
    /// The version of the Gateway API that fits it, such as "v1.4.1".
    gateway: String,
    /// The addresses for pods.
    #[input(default = "10.244.0.0/16")]
    pods: String,
}

pub(crate) fn converge(Wanted { address, version, gateway, pods }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    // A list that can't be had is an error: a second network plugin would break the first.
    if let Some(listed) = look(&machine, "daemonsets", &[]).reads([DAEMONSETS]).observe().if_known()?
        && listed.ok()?.lines().iter().any(|name| !name.ends_with("/kube-proxy"))
    {
        return Ok(());
    }
    let install = machine.cmd(["sh", "-e", "-c", CILIUM, "cilium", &address, &version, &gateway, &pods]).privileged();
    let install = install.follow().change(format!("install Cilium {version} and the Gateway API {gateway}"));
    install.harmless().alters([DAEMONSETS, "path:/usr/local/bin/cilium", "path:/etc/cni"]).run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;
    use crate::nodes::LOOK;

    #[test]
    fn nothing_is_installed_if_the_cluster_does_not_answer() {
        let node = Machine::new("n1").fails(["sh", "-c", LOOK, "daemonsets"], 1, "connection refused");
        let inputs = json!({ "address": "192.0.2.9", "version": "1", "gateway": "v1" });
        let run = World::new().machine(node).plan(converge, inputs);
        assert!(run.summaries().is_empty());
        assert!(run.outputs.unwrap_err().message().contains("connection refused"));
    }
}
