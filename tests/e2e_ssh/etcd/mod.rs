//! The plugin `etcd` with real clusters: a member is replaced, and all data come back from a snapshot.

mod cluster;
mod histories;
mod random;
mod recovery;

use runbook_tests::{LOGIN_FREE, Renderer, SshLab, System, TestEnv};

use cluster::{Cluster, HOSTS, step};

#[test]
fn members_are_replaced_and_all_data_come_back() {
    let it = Cluster::new("/var/lib/etcd", "");
    let member = |host: &str, state: &str| {
        let peer = it.url(host, 2380);
        it.ask("member", "h1", &format!("with.name = \"{host}\"\nwith.peer = \"{peer}\"\nwith.state = \"{state}\""));
    };
    it.must("h1", "put house home");
    it.ask("snapshot", "h1", "with.path = \"/srv/etcd.db\"");
    it.env.run(&["exec", "x.toml"]).ok();
    it.must("h1", "put house burnt");

    // One dies. No other one may go, and it may.
    it.stop("h3", "KILL");
    it.wait_for("h1");
    member("h2", "absent");
    it.env.run(&["exec", "x.toml"]).code(1).stderr_has("1 of 2 would be healthy, and 2 are needed");
    member("h3", "absent");
    it.env.run(&["exec", "--abandon", "x.toml"]).ok();
    it.env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    // It comes back as a learner, with an empty folder, and gets its vote.
    member("h3", "learner");
    it.env.run(&["exec", "x.toml"]).ok();
    it.sh("h3", "rm -rf /var/lib/etcd");
    it.start("h3", "existing");
    member("h3", "voter");
    it.env.run(&["exec", "x.toml"]).ok();
    it.wait_for("h3");
    it.ask("look", "h2", "");
    it.env.run(&["exec", "x.toml"]).ok();
    it.env.run(&["show", "--json"]).ok().stdout_has("\"voters\":3").stdout_has("\"healthy\":3");

    // Each member is restored by itself, and none while it runs. h3 has another snapshot, so it can't join the others.
    it.copy("/srv/etcd.db", "h1", "h2");
    it.must("h3", "snapshot save /srv/etcd.db");
    let with = "with.path = \"/srv/etcd.db\"\nwith.name = \"{{ host.name }}\"\nwith.token = \"again\"\n";
    it.steps(&format!("{}{with}{}", step("restore", "etcd"), it.members()));
    it.env.run(&["exec", "x.toml"]).code(1).stderr_has("nothing is restored over a member that is alive");
    it.stop_all();
    it.env.run(&["exec", "--abandon", "x.toml"]).ok().stderr_has("this step can't compare the members");
    HOSTS.iter().for_each(|host| it.start(host, "existing"));
    assert_eq!(it.must("h2", "get house --print-value-only"), "home");
    assert_eq!(it.ctl("h3", "--command-timeout=1s get house"), None);
    it.env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
    it.sh("h1", "test -s /var/lib/etcd.before/member/snap/db");
    it.stop_all();
}

#[test]
fn the_data_folder_of_debians_unit_is_found_after_it_was_lost() {
    let (lab, env) = (SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::Debian12), TestEnv::new());
    let sh = |line: &str| {
        let output = lab.host("h1").run(&["sh", "-e", "-c", line]);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    // For port 22, known_hosts has the bare address.
    let known = lab.host("h1").known_hosts_line();
    std::fs::write(lab.known_hosts(), known).expect("the file is the lab's own");
    // The host has a network of its own, so etcd keeps Debian's addresses.
    sh("systemctl start etcd; etcdctl put house home; etcdctl snapshot save /srv/etcd.db; etcdctl put house burnt");
    let service = |state: &str| {
        format!(
            "[[step]]\nid = \"{state}\"\nuses = \"core/service\"\non = \"h1\"\n\
             with = {{ name = \"etcd\", state = \"{state}\" }}\n"
        )
    };
    let write = |token: &str, more: &str| {
        let path = "with.path = \"/srv/etcd.db\"\n";
        let with = format!("{path}with.token = \"{token}\"\nwith.members.h1 = \"http://localhost:2380\"\n");
        let (check, restore) = (step("check-restore", "h1"), step("restore-cluster", "h1"));
        let steps = format!("{check}{path}{more}{}{restore}{with}{more}{}", service("stopped"), service("started"));
        let inventory = lab.inventory(LOGIN_FREE, "become = \"sudo\"");
        env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}{steps}"));
    };

    write("first", "with.data = \"/var/lib/etcd\"\n");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("keeps its data in /var/lib/etcd/default, not in /var/lib/etcd");
    assert_eq!(sh("etcdctl get house --print-value-only"), "burnt");

    // The deleted files of a running member still count as its own.
    sh("rm -rf /var/lib/etcd/default");
    let with = "with = { path = \"/srv/etcd.db\", token = \"t\", members = { h1 = \"http://localhost:2380\" } }";
    let inventory = lab.inventory(LOGIN_FREE, "become = \"sudo\"");
    env.write("y.toml", format!("schema = 1\nname = \"y\"\n{inventory}{}{with}", step("restore-cluster", "h1")));
    env.run(&["plan", "y.toml"]).code(1).stdout_has("(etcd) has the files in /var/lib/etcd/default open");

    write("second", "");
    env.run(&["exec", "--abandon", "x.toml"]).ok();
    assert_eq!(sh("etcdctl get house --print-value-only"), "home");
}
