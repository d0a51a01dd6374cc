//! `runbooks/rolling-upgrade.toml`: a real node is drained, its machine restarted, and its pods come back.

use std::time::Duration;

use runbook_tests::{
    Cluster, LOGIN_FREE, MachineSpec, SshLab, System, TestEnv, apiserver_binds, tests_dir, wait_until,
};

/// One package has an update, which needs a reboot.
const APT: &str = r#"#!/bin/sh
case "$*" in
*--simulate*dist-upgrade) [ -e /srv/upgraded ] || echo 'Inst linux-image [6.1] (6.2 Debian:12)' ;;
*--simulate*) ;;
*dist-upgrade) touch /srv/upgraded /run/reboot-required ;;
esac
"#;

/// `k3s kubectl` is kubectl with the server's own kubeconfig.
const K3S: &str = "#!/bin/sh\nshift\nexec /opt/kubectl/bin/kubectl --kubeconfig /etc/rancher/k3s/k3s.yaml \"$@\"\n";
const ROLE: &str = "node-role.kubernetes.io/control-plane";

#[test]
fn a_node_gets_its_updates() {
    let spec = MachineSpec { binds: apiserver_binds(), ..System::Debian12.into() };
    let (mut lab, cluster) = (SshLab::start_with(1, spec), Cluster::join());
    let env = TestEnv::new().var("KUBECONFIG", &cluster.kubeconfig().display().to_string());
    let host = lab.host("h1").machine();
    host.put("/usr/bin/apt-get", APT, 0o755);
    for program in ["systemctl", "reboot", "shutdown"] {
        host.put(format!("/usr/local/sbin/{program}"), "#!/bin/sh\ntouch /srv/asked\n", 0o755);
    }
    // The machine stands for the cluster's only node, a k3s server that only answers those who log in.
    host.put("/etc/rancher/k3s/k3s.yaml", cluster.kubectl(&["config", "view", "--raw", "--flatten"]), 0o600);
    host.put("/usr/local/bin/k3s", K3S, 0o755);
    host.put("/usr/local/bin/curl", "#!/bin/sh\nexit 22\n", 0o755);
    cluster.kubectl(&["label", "--overwrite", "node", &cluster.node(), &format!("{ROLE}=true")]);
    let runbooks = tests_dir().join("../runbooks");
    for file in ["rolling-upgrade.toml", "rolling-upgrade/node.toml"] {
        env.write(file, std::fs::read_to_string(runbooks.join(file)).expect("it is shipped"));
    }
    let node = format!("[hosts.{}]", cluster.node());
    env.write(
        "hosts.toml",
        lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"nodes\"]").replace("[hosts.h1]", &node),
    );
    let kubeconfig = format!("kubeconfig={}", cluster.kubeconfig().display());

    env.run(&["plan", "rolling-upgrade.toml", "--var", &kubeconfig]).ok().stdout_has("available for linux-image");
    let args = ["exec", "rolling-upgrade.toml", "--var", &kubeconfig, "--approve", "begin"];
    let running = env.start(&args);
    wait_until("it asks for a reboot", Duration::from_secs(240), || {
        lab.host("h1").machine().layer().join("srv/asked").exists()
    });
    let about = || cluster.get(&format!("node/{}", cluster.node())).expect("it is there");
    assert_eq!(about()["spec"]["unschedulable"], true);
    lab.host_mut("h1").reboot();
    let _ = std::fs::remove_file(lab.host("h1").path("/run/reboot-required"));
    // The lab's kubelet runs outside of the machine, and reports this computer's boot.
    assert!(lab.host("h1").run(&["umount", "/proc/sys/kernel/random/boot_id"]).status.success());
    let done = running.wait().ok().to_string();
    assert!(done.contains("has the only API server") && !done.contains("has no Lease"), "{done}");
    assert_ne!(about()["spec"]["unschedulable"], true);
    env.run(&args).ok().stdout_has(" 0 changed,");
    cluster.kubectl(&["label", "node", &cluster.node(), &format!("{ROLE}-")]);
}
