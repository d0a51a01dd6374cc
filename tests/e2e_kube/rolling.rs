//! `runbooks/rolling-upgrade.toml`: a real node is drained, its machine restarted, and its pods come back.

use std::time::Duration;

use runbook_tests::{Cluster, LOGIN_FREE, SshLab, TestEnv, tests_dir, wait_until};

/// One package has an update, which needs a reboot.
const APT: &str = r#"#!/bin/sh
case "$*" in
*--simulate*dist-upgrade) [ -e /srv/upgraded ] || echo 'Inst linux-image [6.1] (6.2 Debian:12)' ;;
*--simulate*) ;;
*dist-upgrade) touch /srv/upgraded /run/reboot-required ;;
esac
"#;

#[test]
fn a_node_gets_its_updates() {
    let (mut lab, cluster) = (SshLab::start(1), Cluster::join());
    let env = TestEnv::new().var("KUBECONFIG", &cluster.kubeconfig().display().to_string());
    let host = lab.host("h1").machine();
    host.put("/usr/bin/apt-get", APT, 0o755);
    for program in ["systemctl", "reboot", "shutdown"] {
        host.put(format!("/usr/local/sbin/{program}"), "#!/bin/sh\ntouch /srv/asked\n", 0o755);
    }
    let runbooks = tests_dir().join("../runbooks");
    for file in ["rolling-upgrade.toml", "rolling-upgrade/node.toml"] {
        env.write(file, std::fs::read_to_string(runbooks.join(file)).expect("it is shipped"));
    }
    // The machine stands for the cluster's only node.
    let node = format!("[hosts.{}]", cluster.node());
    env.write(
        "hosts.toml",
        lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"nodes\"]").replace("[hosts.h1]", &node),
    );
    let kubeconfig = format!("kubeconfig={}", cluster.kubeconfig().display());
    let run = |verb: &'static str| [verb, "rolling-upgrade.toml", "--var", &kubeconfig].map(str::to_owned);

    let args = run("plan");
    env.run(&args.each_ref().map(String::as_str)).ok().stdout_has("upgrade linux-image");
    let args = run("exec");
    let args = args.each_ref().map(String::as_str);
    let running = env.start(&args);
    wait_until("it asks for a reboot", Duration::from_secs(240), || {
        lab.host("h1").machine().layer().join("srv/asked").exists()
    });
    let about = || cluster.get(&format!("node/{}", cluster.node())).expect("it is there");
    assert_eq!(about()["spec"]["unschedulable"], true);
    lab.host_mut("h1").reboot();
    let _ = std::fs::remove_file(lab.host("h1").path("/run/reboot-required"));
    running.wait().ok();
    assert_ne!(about()["spec"]["unschedulable"], true);
    env.run(&args).ok().stdout_has(" 0 changed,");
}
