//! `k3s-restore.toml` and `k3s-promote.toml`: from a machine that is gone to a cluster with all its objects, for each datastore.

use runbook_tests::{LOGIN_FREE, MachineSpec, Renderer, SshLab, System, TestEnv, apiserver_binds};

use crate::support::{on_lan, sh, ship, standin};

const DATA: &str = "/var/lib/rancher/k3s/server";
/// The token of the cluster that is lost.
const TOKEN: &str = "K10aabbcc::server:0123456789abcdef0123456789abcdef";
const INSTALLER: &str = "installer=file:///srv/k3s-install.sh";
/// The cluster's certificates under the token's digest, an application, the server, and the server's password.
const OBJECTS: &str =
    "/bootstrap/$key /registry/namespaces/shop /registry/minions/h1 /registry/secrets/kube-system/h1.node-password.k3s";

/// A server that k3s was never on, and a NAS with the backup of the one before it.
struct House {
    lab: SshLab,
    env: TestEnv,
}

impl House {
    fn new() -> Self {
        let it = Self { lab: SshLab::start_with(2, spec()), env: TestEnv::new() };
        furnish(&it.lab, "h1");
        ship(&it.env, "k3s-restore.toml");
        let hosts = it.lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"LABEL\"]");
        it.env.write("hosts.toml", hosts.replacen("LABEL", "server", 1).replacen("LABEL", "backup", 1));
        it.nas(&format!("mkdir -p /srv/backup/k3s; printf '%s\\n' {TOKEN} > /srv/backup/k3s/token"));
        it
    }

    /// From now on, k3s starts the real API server. That takes seconds, so tests that are about the datastore go without.
    fn use_real_apiserver(&self) {
        let host = self.lab.host("h1");
        host.machine().put("/etc/k3s-apiserver", host.address().to_string(), 0o644);
    }

    /// Runs on the NAS, where `$key` is the digest that k3s makes of the token.
    fn nas(&self, line: &str) -> String {
        let key = "key=$(printf 0123456789abcdef0123456789abcdef | sha256sum | cut -c1-12)";
        sh(&self.lab, "h2", &format!("{key}; cd /srv; {line}"))
    }

    fn sqlite(&self) {
        self.nas(&format!(
            "mkdir -p backup/k3s; for name in {OBJECTS}; do echo \"insert into kine (name, value) values ('$name', 'v1.31.4+k3s1');\"; done > rows\n\
             (echo 'create table kine (id integer primary key, name text, value blob);'; cat rows) | sqlite3 backup/k3s/state.db"
        ));
    }

    /// A snapshot of a real etcd, as k3s names it.
    fn etcd(&self, name: &str) {
        let address = self.lab.host("h2").address();
        self.nas(&format!(
            "export ETCDCTL_API=3; url=http://{address}:2379; rm -rf etcd\n\
             etcd --data-dir etcd --heartbeat-interval 10 --election-timeout 100 --listen-client-urls $url --advertise-client-urls $url --listen-peer-urls http://{address}:2380 > etcd.log 2>&1 &\n\
             until etcdctl --endpoints=$url endpoint health; do sleep 0.2; done\n\
             for name in {OBJECTS}; do etcdctl --endpoints=$url put $name v1.31.4+k3s1; done\n\
             etcdctl --endpoints=$url snapshot save backup/k3s/{name}; kill $!; wait $! || true"
        ));
    }

    fn exec(&self, more: &[&str]) -> runbook_tests::Outcome {
        let all = ["exec", "--abandon", "k3s-restore.toml", "--var", INSTALLER, "--approve", "stopped=restore"];
        self.env.run(&[&all, more].concat())
    }

    /// The cluster is there with its objects, its machine reports to it, and there is nothing left to do.
    fn is_back(&self) {
        assert_eq!(objects(&self.lab, "h1"), "namespace/shop");
        assert_eq!(sh(&self.lab, "h1", &format!("cat {DATA}/token")), TOKEN);
        self.exec(&[]).ok().stdout_has(" 0 changed,");
    }
}

fn spec() -> MachineSpec {
    MachineSpec { binds: apiserver_binds(), ..System::Debian12.into() }
}

/// The machine has what its system brings along.
fn furnish(lab: &SshLab, host: &str) {
    let machine = lab.host(host).machine();
    // Users and sudo look in different places first.
    for folder in ["bin", "sbin"] {
        machine.put(format!("/usr/local/{folder}/systemctl"), standin("k3s"), 0o755);
    }
    machine.put("/srv/k3s-install", standin("k3s"), 0o755);
    machine.put("/srv/k3s-install.sh", "exec /srv/k3s-install \"$@\"\n", 0o644);
    // sudo waits for a name server if the name isn't in /etc/hosts.
    sh(lab, host, &format!("hostname {host}; echo 127.0.1.1 {host} >> /etc/hosts"));
}

/// Lists the namespaces other than the built-in ones.
fn objects(lab: &SshLab, host: &str) -> String {
    sh(lab, host, "/usr/local/bin/k3s kubectl get namespaces --output=name | grep -vE '/(default|kube-.*)$'")
}

#[test]
fn a_new_machine_gets_the_cluster_back_from_sqlite() {
    let house = House::new();
    house.sqlite();
    // As in a copy of a server's folder, the newest write is only in the write-ahead log.
    house.nas(
        "sqlite3 backup/k3s/state.db \"delete from kine where name like '%/shop'\" 'pragma journal_mode = wal'\n\
         sqlite3 backup/k3s/state.db '.dbconfig no_ckpt_on_close on' \"insert into kine (name) values ('/registry/namespaces/shop')\"\n\
         test -s backup/k3s/state.db-wal",
    );
    house.nas("mv backup/k3s/token token; echo K10dd::server:another > backup/k3s/token");
    house.exec(&[]).code(1).stderr_has("was made with another token");
    house.nas("mv token backup/k3s/token");

    // One of several servers is lost, and the cluster isn't.
    let other = format!("http://{}:8080", house.lab.host("h2").address());
    house.nas(&format!(
        "mkdir www; echo pong > www/ping; echo '\"server\": {other}' > backup/k3s/config.yaml\n\
         setsid /usr/bin/python3 -m http.server 8080 --bind {} --directory www > /dev/null 2>&1 < /dev/null &\n\
         until curl -fs {other}/ping > /dev/null; do sleep 0.2; done",
        house.lab.host("h2").address()
    ));
    house.exec(&[]).code(1).stderr_has("another server of the cluster answers");
    house.nas("rm backup/k3s/config.yaml");

    let plan = house.env.run(&["plan", "k3s-restore.toml", "--var", INSTALLER]).ok();
    assert!(format!("{plan}").contains("state.db of "), "{plan}");
    assert!(!house.lab.host("h1").path("/usr/local/bin/k3s").exists());
    house.exec(&[]).ok().nowhere("0123456789abcdef0123456789abcdef");
    house.is_back();
    // The backup is checked while the server works, too.
    house.env.run(&["ready", "k3s-restore.toml"]).ok();
    house.env.run(&["ready", "k3s-restore.toml", "--var", "backup=/srv/www"]).code(10).stdout_has("there is no token");
    assert_eq!(sh(&house.lab, "h1", "/usr/local/bin/k3s --version | head -n 1"), "k3s version v1.31.4+k3s1 (a562d090)");
    assert_eq!(sh(&house.lab, "h1", "ls /var/lib/rancher/k3s | grep -c ^restore- || true"), "0", "the copy is gone");

    // Only the datastore is lost, so k3s starts an empty cluster with the same token.
    let restart = format!("systemctl stop k3s; rm {DATA}/db/*; systemctl start k3s; echo {TOKEN} > {DATA}/token");
    sh(&house.lab, "h1", &restart);
    house.exec(&[]).ok().stderr_has("UTC, after the backup");
    assert_eq!(objects(&house.lab, "h1"), "namespace/shop");

    // A new run repeats the proof. Here, k3s hasn't written to the folder since the restore.
    sh(&house.lab, "h1", &format!("touch -d '+1 hour' {DATA}/restored"));
    house.exec(&[]).code(1).stderr_has("k3s runs, but not with the restored data");
}

#[test]
fn the_proof_fails_if_k3s_starts_with_an_empty_cluster() {
    let house = House::new();
    house.nas("sqlite3 backup/k3s/state.db 'create table kine (id integer primary key, name text, value blob)'");
    house.exec(&[]).code(1).stderr_has("x proof").stderr_has("k3s runs, but with a new, empty cluster");
}

#[test]
fn a_packed_snapshot_replaces_a_cluster_only_after_a_yes_and_can_be_undone() {
    let house = House::new();
    house.etcd("on-demand-h1-1789800000");
    // Like k3s, this writes a zip archive as a stream. The newer snapshot is damaged.
    house.nas(
        "cd backup/k3s; name=on-demand-h1-1789800000\n\
         python3 -c 'import sys, zipfile as z; a = z.ZipFile(sys.stdout.buffer, \"w\", z.ZIP_DEFLATED); a.write(sys.argv[1]); a.close()' $name | cat > $name.zip\n\
         mv $name on-demand-h1-1789900000; printf x | dd of=on-demand-h1-1789900000 bs=1 seek=9000 conv=notrunc 2>&1",
    );
    // The machine runs another cluster, with settings that would stop the restore.
    let own = format!("cluster-cidr: 10.52.0.0/16\nserver: https://{}:6443", house.lab.host("h1").address());
    house.lab.host("h1").machine().put("/etc/rancher/k3s/config.yaml", &own, 0o600);
    let photos =
        format!("sqlite3 {DATA}/db/state.db \"insert into kine (name) values ('/registry/namespaces/photos')\"");
    sh(&house.lab, "h1", &format!("INSTALL_K3S_VERSION=v1.31.4+k3s1 /srv/k3s-install server; {photos}"));
    house.exec(&[]).code(1).stderr_has("h1 runs another cluster, with photos in it");

    let before = house.lab.host("h1").changes();
    let no = ["exec", "--abandon", "k3s-restore.toml", "--var", INSTALLER, "--var", "replace=true"];
    house.env.run(&[&no[..], &["--approve", "stopped=no"]].concat()).code(6).stderr_has("UTC are lost");
    assert_eq!(objects(&house.lab, "h1"), "namespace/photos");
    let touched = before.differences(&house.lab.host("h1").changes());
    assert!(!touched.iter().any(|path| path.contains("rancher")), "{touched:?}");

    let out = house.exec(&["--var", "replace=true"]).ok();
    out.stderr_has("on-demand-h1-1789900000 of 2026-09-20 10:26 UTC is damaged");
    assert_eq!(objects(&house.lab, "h1"), "namespace/shop");
    assert_eq!(sh(&house.lab, "h1", "cat /etc/rancher/k3s/config.yaml"), "cluster-cidr: 10.52.0.0/16");

    house.env.run(&["undo"]).ok();
    assert_eq!(objects(&house.lab, "h1"), "namespace/photos");
    assert_eq!(sh(&house.lab, "h1", "cat /etc/rancher/k3s/config.yaml"), own);
}

#[test]
fn an_external_database_is_used_as_it_is_or_gets_its_dump() {
    let house = House::new();
    let address = house.lab.host("h2").address();
    let bin = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)";
    house.nas(&format!(
        "{bin}; mkdir pg; chown postgres pg; echo hunter22 > pw; chmod 644 pw\n\
         runuser -u postgres -- initdb --no-sync -D pg -A md5 --pwfile=pw > /dev/null\n\
         runuser -u postgres -- pg_ctl -D pg -w -l pg/log -o '-h {address} -p 5432 -k /srv/pg' start > /dev/null 2>&1 < /dev/null\n\
         export PGPASSWORD=hunter22 PGHOST={address} PGUSER=postgres\n\
         createdb old; createdb k3s\n\
         for name in {OBJECTS}; do echo \"insert into kine (name) values ('$name');\"; done > rows\n\
         (echo 'create table kine (id serial primary key, name text, value bytea);'; cat rows) | psql -q old\n\
         pg_dump old > backup/k3s/k3s.sql\n\
         echo 'datastore-endpoint: \"postgres://postgres:hunter22@{address}:5432/k3s\"' > backup/k3s/config.yaml"
    ));
    house.exec(&[]).ok().nowhere("hunter22");
    house.is_back();
    // The server dies once more. The database has its data, which are newer than the dump.
    let psql = format!("export PGPASSWORD=hunter22; psql -qAt -h {address} -U postgres k3s -c");
    house.nas(&format!("{psql} \"insert into kine (name) values ('/registry/namespaces/younger')\""));
    sh(&house.lab, "h1", "systemctl stop k3s; rm -r /var/lib/rancher /etc/rancher");
    house.exec(&[]).ok();
    assert_eq!(objects(&house.lab, "h1"), "namespace/shop\nnamespace/younger");
    house.nas(&format!("{bin}; runuser -u postgres -- pg_ctl -D pg -m immediate stop"));
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    let house = House::new();
    house.use_real_apiserver();
    house.etcd("on-demand-h1-1789800000");
    house.nas("echo 'cluster-cidr: 10.52.0.0/16' > backup/k3s/config.yaml");
    let step = ["stopped", "installed", "restored", "started"][runbook_tests::seed() % 4];
    let exec = ["exec", "k3s-restore.toml", "--var", INSTALLER, "--approve", "stopped=restore"];
    house.env.cut_and_resume(&exec, step);
    assert_eq!(sh(&house.lab, "h1", "cat /etc/rancher/k3s/config.yaml"), "cluster-cidr: 10.52.0.0/16");
    house.is_back();
}

#[test]
fn an_agent_becomes_the_server_once_the_old_one_is_off() {
    let house = House { lab: SshLab::start_on_lan_as(2, Renderer::Ifupdown, &spec()), env: TestEnv::new() };
    let (lab, env) = (&house.lab, &house.env);
    furnish(lab, "h1");
    house.use_real_apiserver();
    env.write("hosts.toml", on_lan(lab, "remote", "labels = [\"agent\", \"backup\"]"));
    ship(env, "k3s-promote.toml");
    // The agent keeps the backups of the server h2, whose token it has itself.
    house.sqlite();
    let files = "backup/k3s/state.db";
    let db = std::fs::read(lab.host("h2").path(format!("/srv/{files}"))).expect("it was made");
    lab.host("h1").machine().put(format!("/srv/{files}"), db, 0o600);
    sh(lab, "h1", &format!("sqlite3 /srv/{files} \"insert into kine (name) values ('/registry/minions/h2')\""));
    sh(lab, "h1", &format!("printf '%s\\n' {TOKEN} > /srv/backup/k3s/token"));
    sh(
        lab,
        "h1",
        "printf 'disable: traefik\\nnode-name: h2\\nnode-label:\\n  - a=b\\ncluster-dns: 10.53.0.10\\n' > /srv/backup/k3s/config.yaml",
    );
    sh(
        lab,
        "h1",
        "mkdir -p /etc/rancher/k3s /etc/rancher/node; echo x > /etc/rancher/node/password; printf 'server: https://h2:6443\\ntoken: x\\nnode-name: \"h1\"\\nnode-ip: 10.0.0.1\\n' > /etc/rancher/k3s/config.yaml",
    );
    sh(lab, "h1", "INSTALL_K3S_VERSION=v1.31.4+k3s1 /srv/k3s-install agent");

    let old = format!("old_address={}", lab.lan().at(2));
    let exec = |word: &str| {
        let word = format!("fenced={word}");
        let all =
            ["exec", "--abandon", "k3s-promote.toml", "--var", "old=h2", "--var", &old, "--var", "taint=dedicated"];
        env.run(&[&all[..], &["--var", INSTALLER, "--approve", &word]].concat())
    };
    let is_agent = || sh(lab, "h1", "systemctl is-active k3s-agent && ! systemctl is-active k3s && echo yes") == "yes";
    exec("it is off").code(1).stderr_has("h2 is alive");
    assert!(is_agent());
    // The kernel of the lab answers for machines that are off.
    sh(lab, "h2", "ip link set eth0 down");
    exec("perhaps").code(6);
    assert!(is_agent());
    // The laptop dies on the way, too.
    let step = ["carried", "agent_off", "restored", "removed"][runbook_tests::seed() % 4];
    let vars = ["--var", "old=h2", "--var", &old, "--var", "taint=dedicated", "--var", INSTALLER];
    env.cut_and_resume(
        &[&["exec", "--abandon", "k3s-promote.toml", "--approve", "fenced=it is off"], &vars[..]].concat(),
        step,
    );
    assert_eq!(objects(lab, "h1"), "namespace/shop");
    assert_eq!(sh(lab, "h1", "k3s kubectl get nodes --output=name"), "node/h1");
    // The API server gives each new node this taint, and no controller runs that would take it away.
    let taints = sh(lab, "h1", "k3s kubectl get node h1 '--output=jsonpath={.spec.taints[*].key}'");
    assert_eq!(taints, "node.kubernetes.io/not-ready");
    assert_eq!(
        sh(lab, "h1", "cd /etc/rancher/k3s; cat config.yaml config.yaml.d/cluster.yaml"),
        "node-name: \"h1\"\nnode-ip: 10.0.0.1\ndisable: traefik\ncluster-dns: 10.53.0.10"
    );
    let promotion = env.last_run().file_name().expect("it has a name").to_string_lossy().into_owned();
    exec("it is off").ok().stdout_has(" 0 changed,");

    // After an undo, only the agent starts at the next boot.
    env.run(&["undo", &promotion]).ok();
    assert!(is_agent());
    assert_eq!(sh(lab, "h1", "ls /etc/systemd/system/multi-user.target.wants | grep k3s"), "k3s-agent.service");
    assert!(sh(lab, "h1", "cat /etc/rancher/k3s/config.yaml").starts_with("server: https://h2:6443\ntoken: x\n"));
}
