//! Clusters of MicroK8s and k3s, from `init` to the night after their recovery.

use std::time::Duration;

use runbook_tests::{MachineSpec, Outcome, Renderer, SshHost, SshLab, System, apiserver_binds, tests_dir, wait_until};

use crate::story::{PASSWORD, Story, on};
use crate::support::standin;

const BACKEND: &str = "/var/snap/microk8s/current/var/kubernetes/backend";

pub(crate) const ROWS: &str = "SELECT name, deleted, value FROM kine ORDER BY id";

fn lab(machines: usize) -> SshLab {
    let mut binds = apiserver_binds();
    binds.push((tests_dir().join("standins/dqlite"), "/opt/dqlite".into()));
    let lab = SshLab::start_on_lan_as(machines, Renderer::Netplan, &MachineSpec { binds, ..System::Debian12.into() });
    for host in lab.hosts() {
        on(host, &format!("hostname {0}; echo 127.0.1.1 {0} >> /etc/hosts", host.name()));
    }
    lab
}

/// Returns the statement that adds Secrets with these numbers.
pub(crate) fn secrets(first: u32, last: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT {first} UNION SELECT i + 1 FROM n WHERE i < {last}) \
         INSERT INTO kine (name, value) SELECT '/registry/secrets/shop/s' || i, 'hu' || 'sh-' || hex(randomblob(9)) FROM n"
    )
}

/// Installs MicroK8s as its snap does: with new keys, and as a cluster of its own at 127.0.0.1.
fn install_microk8s(host: &SshHost) {
    on(host, "/usr/local/bin/snap install microk8s --classic --channel=1.35/stable");
}

fn add_snapd(host: &SshHost, address: &str) {
    on(host, &format!("ln -s /opt/dqlite/snap /usr/local/bin/; echo address={address} > /etc/dqlite-member"));
}

fn dqlite(host: &SshHost, statement: &str) -> String {
    on(host, &format!("dqlite -s file://{BACKEND}/cluster.yaml demo \"{statement}\""))
}

fn keys_of_microk8s(host: &SshHost) -> String {
    on(host, "cd /var/snap/microk8s/current; sha256sum certs/* credentials/* var/kubernetes/backend/cluster.key")
}

#[test]
fn three_nodes_of_microk8s_come_back_from_a_power_cut_and_on_new_machines() {
    let (lab, env) = (lab(6), Story::laptop());
    let story = Story { lab: &lab, env: &env, nas: "h6" };
    let [first, second, third, new, other] = ["h1", "h2", "h3", "h4", "h5"].map(|name| lab.host(name));
    for node in [first, second, third] {
        add_snapd(node, &node.address().to_string());
        if node.name() != "h1" {
            on(node, &format!("mkdir -p {BACKEND}; echo {} > {BACKEND}/init.yaml", first.address()));
            for file in ["cluster.crt", "cluster.key"].map(|name| format!("{BACKEND}/{name}")) {
                node.machine().put(&file, on(first, &format!("cat {file}")) + "\n", 0o660);
            }
        }
        install_microk8s(node);
    }
    wait_until("all vote", Duration::from_secs(120), || dqlite(first, ".cluster").matches("voter").count() == 3);
    first.machine().put("/var/snap/microk8s/current/credentials/client.config", story.start_api(), 0o600);
    story.add_volume(first);
    dqlite(first, &secrets(1, 40));
    story.knows(&[("node-1", "h1"), ("node-2", "h2"), ("node-3", "h3")]);
    story.first_evening(&[]).stdout_has("node-1  runs MicroK8s").stdout_has("has all 41 objects");

    // dqlite takes a snapshot after 1024 entries.
    on(first, &format!("curl -fs -X PUT -d x 'http://{}:19002/[1-1100]' > /dev/null", first.address()));
    dqlite(first, &secrets(41, 50));
    dqlite(first, "INSERT INTO kine (name, deleted) VALUES ('/registry/secrets/shop/s1', 1)");
    on(first, &format!("ls {BACKEND}/snapshot-*"));
    story.night().ok();
    env.run(&["exec", "cluster-prove.toml"]).ok().stderr_has("has all 50 objects");
    let saved = (dqlite(first, ROWS), Story::photos(first), [first, second].map(keys_of_microk8s));

    // After the power cut, one node is torn and one is empty. The third has more than the backup.
    dqlite(first, &secrets(51, 52));
    let newest = dqlite(first, ROWS);
    wait_until("h3 has it", Duration::from_secs(60), || {
        !on(third, &format!("grep -ls shop/s52 {BACKEND}/* || :")).is_empty()
    });
    [first, second, third].iter().for_each(|node| drop(on(node, "/snap/bin/microk8s power-cut")));
    on(first, &format!("truncate -s 100 {BACKEND}/0* {BACKEND}/snapshot-*[0-9]"));
    on(second, &format!("rm {BACKEND}/0* {BACKEND}/open-* {BACKEND}/snapshot-*"));
    story.night().code(1).stderr_has("the cluster doesn't serve");
    let recover = [
        "exec",
        "microk8s-recover.toml",
        "--approve",
        "chosen=recover",
        "--approve",
        "fence=they are off",
        "--approve",
        "claims/agreed=volumes",
    ];
    env.run(&recover).ok();
    assert_eq!(dqlite(second, ROWS), newest);

    // Somebody deletes most objects. That is no reason to repair the datastore, and no recovery either.
    dqlite(second, "INSERT INTO kine (name, deleted) SELECT name, 1 FROM kine WHERE name LIKE '%/secrets/%'");
    env.run(&[&recover[..], &["--abandon"]].concat()).code(1).stderr_has("--var source=backup");

    // Then the house burns. Of the two new machines, one has MicroK8s already, and is saved once.
    (0..3).for_each(|at| lab.lan().cable(at, false));
    [new, other].iter().for_each(|host| add_snapd(host, "127.0.0.1"));
    install_microk8s(other);
    let machines = [("node-1", "h4"), ("node-2", "h5")];
    story.recover_anew("microk8s-recover", &machines, &["microk8s"], &[]).stderr_has("node_2 has another cluster");
    assert_eq!((dqlite(other, ROWS), Story::photos(new), [new, other].map(keys_of_microk8s)), saved);
    assert_eq!(on(new, "ls /var/lib | grep runbook-datastore || :"), "");

    // The first laptop turns up again, and goes on with the nights.
    story.knows(&machines);
    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("init has written it");
    let tables = hosts.split("\n\n").filter(|table| !table.contains("[hosts.node_3]"));
    let hosts = Vec::from_iter(tables).join("\n\n");
    env.write(
        "hosts.toml",
        hosts
            .replace("\"node-1\"", &format!("\"{}\"", new.address()))
            .replace("\"node-2\"", &format!("\"{}\"", other.address())),
    );
    env.run(&["plan", "microk8s-recover.toml"]).ok();
    env.run(&[&recover[..], &["--abandon"]].concat()).ok().stderr_has("so nothing is changed");
    story.kubectl("delete node h1");
    story.add_node(new, "h1");
    story.night().ok();
    story.assert_stays_secret("hush-");
}

#[test]
fn a_node_of_microk8s_that_is_behind_its_backup_is_neither_saved_nor_recovered_unasked() {
    let (lab, env) = (lab(3), Story::laptop());
    let (story, node) = (Story { lab: &lab, env: &env, nas: "h3" }, lab.host("h1"));
    add_snapd(node, "127.0.0.1");
    install_microk8s(node);
    node.machine().put("/var/snap/microk8s/current/credentials/client.config", story.start_api(), 0o600);
    dqlite(node, &secrets(1, 40));
    story.knows(&[("node-1", "h1")]);
    story.first_evening(&[]);
    on(node, &format!("/snap/bin/microk8s stop; cp -a {BACKEND} /srv/old; /snap/bin/microk8s start"));
    (41..60).for_each(|number| drop(dqlite(node, &secrets(number, number))));
    story.night().ok();
    let saved = dqlite(node, ROWS);

    // The machine goes back to an old snapshot of its disk.
    on(node, &format!("/snap/bin/microk8s stop; rm -r {BACKEND}; cp -a /srv/old {BACKEND}; /snap/bin/microk8s start"));
    dqlite(node, ROWS);
    story.night().code(1).stderr_has("has gone back behind its backup");
    let recover = ["exec", "microk8s-recover.toml", "--yes", "--abandon"];
    env.run(&recover).code(1).stderr_has("the backup is newer than the nodes");
    env.run(&[&recover[..], &["--var", "source=backup"]].concat()).ok();
    assert_eq!(dqlite(node, ROWS), saved);
    env.run(&recover).ok().stdout_has(" 0 changed,");

    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("init has written it");
    env.write(
        "hosts.toml",
        format!("[hosts.blank]\naddress = \"blank\"\nbecome = \"sudo\"\nlabels = [\"microk8s\"]\n{hosts}"),
    );
    story.knows(&[("node-1", "h1"), ("blank", "h2")]);
    env.run(&recover).code(1).stderr_has("blank has no MicroK8s");
    assert_eq!(dqlite(node, ROWS), saved);
}

pub(crate) fn install_k3s(host: &SshHost, role: &str) {
    for folder in ["bin", "sbin"] {
        host.machine().put(format!("/usr/local/{folder}/systemctl"), standin("k3s"), 0o755);
    }
    host.machine().put("/srv/k3s-install", standin("k3s"), 0o755);
    host.machine().put("/srv/k3s-install.sh", "exec /srv/k3s-install \"$@\"\n", 0o644);
    if !role.is_empty() {
        on(host, &format!("INSTALL_K3S_VERSION=v1.31.4+k3s1 /srv/k3s-install {role}"));
    }
}

pub(crate) fn sqlite(host: &SshHost, statement: &str) -> String {
    on(host, &format!("sqlite3 /var/lib/rancher/k3s/server/db/state.db \"{statement}\""))
}

#[test]
fn a_server_of_k3s_comes_back_on_its_agent_and_on_a_new_machine() {
    let (lab, env) = (lab(4), Story::laptop());
    let story = Story { lab: &lab, env: &env, nas: "h4" };
    let [server, agent, new] = ["h1", "h2", "h3"].map(|name| lab.host(name));
    for (host, role) in [(server, "server"), (agent, "agent"), (new, "")] {
        install_k3s(host, role);
    }
    on(agent, "mkdir -p /etc/rancher/node; echo x > /etc/rancher/node/password");
    agent.machine().put("/etc/k3s-apiserver", agent.address().to_string(), 0o644);
    let kubeconfig = story.start_api();
    server.machine().put("/etc/rancher/k3s/k3s.yaml", &kubeconfig, 0o600);
    server.machine().put("/etc/rancher/k3s/config.yaml", "disable:\n  - servicelb\ncluster-dns: 10.1.0.10\n", 0o600);
    server.machine().put("/etc/rancher/k3s/config.yaml.d/a.yaml", "---\ncluster-dns: 10.53.0.10\nkube-apiserver-arg:\n  - encryption-provider-config=/etc/k8s/keys\n  - audit-log-path=/etc/k8s/log\n", 0o600);
    let start =
        "ExecStart=/usr/local/bin/k3s \\\n    server \\\n\t'--disable' \\\n\t'traefik' \\\n\t'--disable=a' \\\n\n";
    server.machine().put("/etc/systemd/system/k3s.service", format!("[Service]\n{start}"), 0o644);
    on(
        server,
        "mkdir /etc/k8s /var/lib/rancher/k3s/server/manifests; echo a | tee /etc/k8s/keys /etc/k8s/log /var/lib/rancher/k3s/server/manifests/mine",
    );
    story.add_volume(server);
    let objects =
        "('/registry/namespaces/shop', 'v1.31.4+k3s1'), ('/registry/minions/h1', ''), ('/registry/minions/h2', '')";
    sqlite(
        server,
        &format!("PRAGMA journal_mode = wal; INSERT INTO kine (name, value) VALUES {objects}; {}", secrets(1, 9)),
    );
    story.knows(&[("hassio", "h1"), ("remote", "h2")]);
    story.first_evening(&[]).stdout_has("remote  runs k3s agent").stdout_has("wrote k3s-promote.toml");
    sqlite(server, &secrets(10, 12));
    story.night().ok();
    let token = "cd /var/lib/rancher/k3s/server; cat token manifests/mine /etc/k8s/keys";
    let saved = (sqlite(server, ROWS), on(server, token));
    let photos = Story::photos(server);
    env.run(&["status"]).code(10).stdout_has("The backups have nothing of the host remote").nowhere("runbook exec");

    // The datastore is lost, and k3s begins anew. That night, and the next, don't take the place of the good one.
    on(server, "rm /var/lib/rancher/k3s/server/db/*; systemctl restart k3s");
    sqlite(server, &secrets(1, 30));
    for _ in 0..2 {
        let night = ["exec", "cluster-save.toml", "--yes", "--abandon", "--var", "keep=1 last"];
        env.run(&night).code(1).stderr_has("is of another cluster");
    }
    env.run(&["status"]).code(10).stdout_has("was suspect");

    lab.lan().cable(0, false);
    // k3s would write this file, and the take-over removes the node only from the stand-in's datastore.
    agent.machine().put("/etc/rancher/k3s/k3s.yaml", &kubeconfig, 0o600);
    story.kubectl("delete node h1");
    let installer = ["--var", "installer=file:///srv/k3s-install.sh", "--approve", "claims/agreed=volumes"];
    let promote =
        [&["exec", "k3s-promote.toml", "--abandon", "--approve", "fenced=it is off"], &installer[..]].concat();
    env.run(&promote)
        .code(1)
        .stderr_has("is passed over")
        .stderr_has("photos is on a node that the cluster no longer has");
    env.run(&[&promote[..], &["--var", "except=[\"default/photos\"]"]].concat()).ok();
    assert_eq!((sqlite(agent, ROWS), on(agent, token)), saved);

    on(agent, "systemctl stop k3s");
    new.machine().put("/etc/rancher/k3s/k3s.yaml", kubeconfig, 0o600);
    story.recover_anew("k3s-restore", &[("hassio", "h3")], &["server", "backup"], &installer[..2]);
    assert_eq!(((sqlite(new, ROWS), on(new, token)), Story::photos(new)), (saved, photos));
    assert_eq!(
        on(new, "cat /etc/rancher/k3s/config.yaml").replace("\n\n", "\n"),
        "cluster-dns: 10.53.0.10\nkube-apiserver-arg:\n  - encryption-provider-config=/etc/k8s/keys\n  - audit-log-path=/etc/k8s/log\ndisable: [\"traefik\", \"a\"]"
    );
    assert_eq!(on(new, "ls /etc/k8s"), "keys");
    story.knows(&[("hassio", "h3"), ("remote", "h2")]);
    env.at_a_terminal(&["init", "--access"], &[("[y/n] ", "y")]).ok();
    // Its app edits a file, and the next night knows that the folder was restored.
    on(new, "echo more >> /var/lib/volumes/photos/2026/a");
    story.add_node(new, "h1");
    story.night().ok().nowhere("prune_pvc[photos] on hassio  the backup of");
    story.assert_stays_secret("hush-");
}

#[test]
fn a_docker_host_gets_neither_the_password_of_a_cluster_nor_a_key_for_its_nodes() {
    let (lab, env) = (lab(3), Story::laptop());
    let (story, server) = (Story { lab: &lab, env: &env, nas: "h3" }, lab.host("h1"));
    install_k3s(server, "server");
    server.machine().put("/etc/rancher/k3s/k3s.yaml", story.start_api(), 0o600);
    story.knows(&[("hassio", "h1"), ("media", "h2")]);
    lab.host("h2").machine().put("/usr/local/bin/dockerd", "", 0o755);
    env.run(&["init", "--yes"]).ok();

    // The person gives up when the node is refused.
    let refused = env.at_a_terminal(&["init", "--backups"], &[("[nas:restic] ", "hassio:restic\n\x04")]);
    assert!(refused.stdout.contains("could then read the cluster's keys"), "{refused}");
    // This Docker doesn't run, so its backup fails. That of the cluster goes on.
    let answers = [
        ("[nas:restic] ", ""),
        ("[y/n] ", "y"),
        (":restic-cluster] ", "nas:own"),
        ("password of the repository: ", "only-the-cluster"),
        ("password again: ", "only-the-cluster"),
        ("none? [here] ", "none"),
    ];
    env.at_a_terminal(&["init", "--backups"], &answers)
        .code(1)
        .stdout_has("saved and proven")
        .stdout_has("media isn't complete");
    let opens = |password: &str| {
        let script = format!("RESTIC_PASSWORD={password} restic --no-lock --no-cache -r /home/*/own snapshots");
        lab.host("h3").run(&["sh", "-c", &script]).status.success()
    };
    assert!(opens("only-the-cluster") && !opens(PASSWORD));
    assert_eq!(
        on(server, "cat /root/.ssh/authorized_keys /home/*/.ssh/authorized_keys 2> /dev/null | grep -c sftp || :"),
        "0"
    );
    let plan = Outcome::of(env.command(&["plan", "claims-restore.toml"]).env("CLUSTER_PASSWORD", "only-the-cluster"));
    plan.stdout_has("the repository has no backup of a PVC");
}
