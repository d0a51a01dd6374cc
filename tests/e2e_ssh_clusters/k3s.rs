//! `k3s-restore.toml` and `k3s-promote.toml`: from a machine that is gone to a cluster with all its objects, for each datastore.

use runbook_tests::{LOGIN_FREE, MachineSpec, Renderer, SshLab, TestEnv, apiserver_binds};

use crate::support::{on_lan, sh, ship, standin};

const DATA: &str = "/var/lib/rancher/k3s/server";
/// The token of the cluster that is lost.
const TOKEN: &str = "K10aabbcc::server:0123456789abcdef0123456789abcdef";
/// What it keeps: its certificates under the token's digest, an application, the server, and a password of that.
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
    fn etcd(&self, name: &str, more: &str) {
        let address = self.lab.host("h2").address();
        self.nas(&format!(
            "export ETCDCTL_API=3; url=http://{address}:2379; rm -rf etcd\n\
             etcd --data-dir etcd --heartbeat-interval 10 --election-timeout 100 --listen-client-urls $url --advertise-client-urls $url --listen-peer-urls http://{address}:2380 > etcd.log 2>&1 &\n\
             until etcdctl --endpoints=$url endpoint health; do sleep 0.2; done\n\
             for name in {OBJECTS} {more}; do etcdctl --endpoints=$url put $name v1.31.4+k3s1; done\n\
             etcdctl --endpoints=$url snapshot save backup/k3s/{name}; kill $!; wait $! || true"
        ));
    }

    fn exec(&self, more: &[&str]) -> runbook_tests::Outcome {
        let installer = "installer=file:///srv/k3s-install.sh";
        let all = ["exec", "--abandon", "k3s-restore.toml", "--var", installer, "--approve", "stopped=restore"];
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
    MachineSpec { binds: apiserver_binds(), ..MachineSpec::default() }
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

/// The namespaces that somebody made.
fn objects(lab: &SshLab, host: &str) -> String {
    sh(lab, host, "/usr/local/bin/k3s kubectl get namespaces --output=name | grep -vE '/(default|kube-.*)$'")
}

#[test]
fn a_new_machine_gets_the_cluster_back_from_sqlite() {
    let house = House::new();
    // A backup without its token is none, and neither is one with that of another cluster.
    house.sqlite();
    house.nas("mv backup/k3s/token token");
    house.exec(&[]).code(1).stderr_has("there is no token in /srv/backup/k3s on h2");
    house.nas("echo K10dd::server:another > backup/k3s/token");
    house.exec(&[]).code(1).stderr_has("was made with another token");
    house.nas("mv token backup/k3s/token");

    // One of several servers is lost, and the cluster isn't.
    let other = format!("http://{}:8080", house.lab.host("h2").address());
    house.nas(&format!(
        "mkdir www; echo pong > www/ping; echo 'server: {other}' > backup/k3s/config.yaml\n\
         setsid /usr/bin/python3 -m http.server 8080 --bind {} --directory www > /dev/null 2>&1 < /dev/null &\n\
         until curl -fs {other}/ping > /dev/null; do sleep 0.2; done",
        house.lab.host("h2").address()
    ));
    house.exec(&[]).code(1).stderr_has("another server of the cluster answers");
    house.nas("rm backup/k3s/config.yaml");

    let plan = house.env.run(&["plan", "k3s-restore.toml"]).ok();
    assert!(format!("{plan}").contains("state.db of "), "{plan}");
    assert!(!house.lab.host("h1").path("/usr/local/bin/k3s").exists());
    house.exec(&[]).ok().nowhere("0123456789abcdef0123456789abcdef");
    house.is_back();
    assert_eq!(sh(&house.lab, "h1", "/usr/local/bin/k3s --version | head -n 1"), "k3s version v1.31.4+k3s1 (a562d090)");

    // Somebody deletes what he still needs: back on purpose, once. An undo gives him what he had.
    sh(&house.lab, "h1", &format!("rm {DATA}/restored; echo /registry/namespaces/shop >> {DATA}/db/gone"));
    house.exec(&[]).ok().stdout_has(" 0 changed,");
    house.exec(&["--var", "replace=true"]).ok();
    house.is_back();
    house.exec(&["--var", "replace=true"]).ok().stdout_has(" 0 changed,");
}

#[test]
fn the_newest_whole_snapshot_of_etcd_is_restored() {
    let house = House::new();
    house.etcd("on-demand-h1-1789800000", "");
    house.etcd("on-demand-h1-1789900000", "/registry/namespaces/newer");
    house.nas("printf x | dd of=backup/k3s/on-demand-h1-1789900000 bs=1 seek=9000 conv=notrunc 2>&1");
    house.nas("printf 'cluster-cidr: 10.52.0.0/16\\nserver: https://192.0.2.1:6443\\n' > backup/k3s/config.yaml");
    // A machine that runs something else is not wiped by mistake.
    sh(
        &house.lab,
        "h1",
        "/srv/k3s-install server; sqlite3 /var/lib/rancher/k3s/server/db/state.db \"insert into kine (name) values ('/registry/namespaces/photos')\"",
    );
    house.exec(&[]).code(1).stderr_has("h1 runs another cluster, with photos in it");
    house.exec(&["--var", "replace=true"]).code(1).stderr_has("install v1.31.4+k3s1 first");
    sh(&house.lab, "h1", "rm /usr/local/bin/k3s");
    let out = house.exec(&["--var", "replace=true"]).ok();
    assert!(format!("{out}").contains("on-demand-h1-1789900000 of 2026-09-20 10:26 UTC is damaged"), "{out}");
    house.is_back();
    assert_eq!(sh(&house.lab, "h1", "cat /etc/rancher/k3s/config.yaml"), "cluster-cidr: 10.52.0.0/16");
    // Its own data of before are still there.
    let kept = "sqlite3 /var/lib/rancher/k3s/server.before-*/db/state.db 'select name from kine' | grep photos";
    assert_eq!(sh(&house.lab, "h1", kept), "/registry/namespaces/photos");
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
    house.etcd("on-demand-h1-1789800000", "");
    let step = ["carried", "installed", "aside", "restored", "started"][std::process::id() as usize % 5];
    let exec =
        ["exec", "k3s-restore.toml", "--var", "installer=file:///srv/k3s-install.sh", "--approve", "stopped=restore"];
    house.env.cut_and_resume(&exec, step);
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
        env.run(&[&all[..], &["--var", "installer=file:///srv/k3s-install.sh", "--approve", &word]].concat())
    };
    let is_agent = || sh(lab, "h1", "systemctl is-active k3s-agent && ! systemctl is-active k3s && echo yes") == "yes";
    exec("it is off").code(1).stderr_has("h2 is alive");
    assert!(is_agent());
    // The kernel of the lab answers for machines that are off.
    sh(lab, "h2", "ip link set eth0 down");
    exec("perhaps").code(6);
    assert!(is_agent());
    // The laptop dies on the way, too.
    let step = ["agent_off", "configured", "restored", "removed"][std::process::id() as usize % 4];
    let vars =
        ["--var", "old=h2", "--var", &old, "--var", "taint=dedicated", "--var", "installer=file:///srv/k3s-install.sh"];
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
    exec("it is off").ok().stdout_has(" 0 changed,");
}
