//! A home that can be lost: a cluster of its own with one MicroK8s node, a NAS with SFTP, and a laptop with Pulumi.
//!
//! All of it is in the cluster's network namespace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_tests::{
    Generation, LOGIN_FREE, LOGIN_PLAIN, MachineSpec, Microk8s, Outcome, PulumiProject, SshHost, SshLab, TestEnv,
    behind, create_restic_repository, install_programs, programs, publish_image, tests_dir,
};
use serde_json::{Map, Value};

use crate::bench::BUSYBOX;

pub(crate) const RESTIC_PASSWORD: &str = "battery-staple";

/// Moves Debian's restic from a node into a folder that is apt's only source, since the home has no internet.
const UNINSTALL_RESTIC: &str = r#"
mkdir -p /srv/apt/restic/DEBIAN; cd /srv/apt
cp --parents /usr/bin/restic restic
dpkg-query -s restic | grep -v ^Status | tee Packages > restic/DEBIAN/control
dpkg-deb -Znone -b restic; dpkg -P restic
printf 'Filename: ./restic.deb\nSize: %s\nSHA256: %.64s\n' $(stat -c %s restic.deb) "$(sha256sum restic.deb)" >> Packages
echo 'deb [trusted=yes] file:/srv/apt ./' > /etc/apt/sources.list
"#;

/// Starts dqlite with the files and the table of MicroK8s' datastore.
const START_DATASTORE: &str = r#"
cd /var/snap/microk8s/current; mkdir -p certs var/kubernetes/backend /run/dqlite; ln -s /snap/bin/microk8s /usr/local/bin/ || :
for key in certs/ca.key certs/serviceaccount.key var/kubernetes/backend/cluster.key; do echo key > $key; done
ln -s $PWD/var/kubernetes/backend /run/dqlite/127.0.0.1:19001
setsid dqlite-demo --dir /run/dqlite --db 127.0.0.1:19001 --api 127.0.0.1:19002 < /dev/null > /var/log/dqlite 2>&1 &
# Just after the start, the database may be locked.
ask() { for _ in 1 2 3 4 5; do timeout 60 dqlite -s 127.0.0.1:19001 demo "$1" && return; sleep 1; done; return 1; }
ask 'CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, deleted INTEGER DEFAULT 0, value BLOB)'
for n in $(seq 1100); do echo "INSERT INTO kine (name) VALUES ('/registry/configmaps/a/$n')"; done | dqlite -s 127.0.0.1:19001 demo > /dev/null
ask "INSERT INTO kine (name, value) VALUES ('/registry/namespaces/kube-system', '$(cat /proc/sys/kernel/random/uuid)')"
"#;

/// A fresh cluster, with the machine that stands for its node. Everything of it goes when this is dropped.
struct Node {
    state: PathBuf,
    machine: Option<Microk8s>,
}

fn cluster_name() -> String {
    format!("home{}", std::process::id())
}

fn netns() -> String {
    format!("rbkube-{}", cluster_name())
}

fn lab(words: &[&str]) -> Command {
    let mut command = Command::new(tests_dir().join("kube-lab/lab"));
    command.args(words).arg(cluster_name());
    command
}

impl Node {
    fn install() -> Self {
        let mut node = Self { state: PathBuf::new(), machine: None };
        let machine_id = fs::read_to_string("/proc/sys/kernel/random/uuid").expect("Linux").replace(['-', '\n'], "");
        let printed = Outcome::of(lab(&["up", "full"]).env("RUNBOOK_LAB_MACHINE_ID", &machine_id)).ok().stdout;
        let kubeconfig =
            printed.lines().find_map(|line| line.strip_prefix("export KUBECONFIG=")).expect("it is printed");
        let kubeconfig = Path::new(kubeconfig.trim_matches('\''));
        node.state = kubeconfig.with_file_name("");
        let (volumes, certs) = (node.state.join("volumes"), node.state.join("certs.d"));
        fs::create_dir_all(&volumes).expect("the lab's folder");
        let binds = [(&*volumes, volumes.to_str().expect("UTF-8")), (&*certs, "/var/snap/microk8s/7964/args/certs.d")];
        let machine = Microk8s::start_in(Some(netns()), 1, Generation::CertsD, &binds);
        let host = machine.lab().host("h1");
        machine.set_kubeconfig(host, kubeconfig);
        host.machine().put("/etc/machine-id", machine_id + "\n", 0o444);
        install_programs(host, "kubectl", &["kubectl"]);
        let registry = fs::read(tests_dir().join("kube/home/registry.yaml")).expect("it is there");
        host.machine().put("/var/lib/runbook-standins/registry.yaml", registry, 0o644);
        on(host, "rm -rf /etc/resolv.conf /root/.ssh; echo nameserver 127.0.0.1 > /etc/resolv.conf");
        node.machine = Some(machine);
        node
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let mut kubectl = Command::new("kubectl");
            kubectl.args(["get", "pods,events", "-A"]).env("KUBECONFIG", self.state.join("admin.kubeconfig"));
            drop(kubectl.status());
        }
        self.machine = None;
        drop(lab(&["down"]).output());
    }
}

/// Runs a script as root on a host, and returns its output.
pub(crate) fn on(host: &SshHost, script: &str) -> String {
    let output = host.run(&["sh", "-ec", script]);
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub(crate) struct Home {
    pub(crate) nas: SshLab,
    node: Option<Node>,
    pub(crate) env: TestEnv,
    pub(crate) project: PulumiProject,
}

impl Home {
    /// Sets the home up by hand, as its owner once did. Its applications run on hostpath storage.
    pub(crate) fn new() -> Self {
        let node = Some(Node::install());
        let nas = SshLab::start_with(1, MachineSpec { netns: Some(netns()), ..MachineSpec::default() });
        let env =
            TestEnv::new().var("PULUMI_CONFIG_PASSPHRASE", "correct-horse").var("RESTIC_PASSWORD", RESTIC_PASSWORD);
        let path = [env.work().join("bin"), tests_dir().join("standins"), programs("kubectl").join("bin")];
        let env = env.var("PATH", &(path.map(|it| format!("{}:", it.display())).concat() + "/usr/sbin:/usr/bin"));
        let home = Self { project: PulumiProject::create(&env.work().join("homeslice")), nas, node, env };
        home.set_up_nas();
        home.write_runbooks();
        home.install_applications();
        home
    }

    fn set_up_nas(&self) {
        let nas = self.nas.host("h1");
        create_restic_repository(&nas.path("/srv/restic"), RESTIC_PASSWORD);
        on(
            nas,
            &format!(
                "cd ~{LOGIN_PLAIN}; mkdir -p .ssh; printf '# mine' > .ssh/authorized_keys; chown -R {LOGIN_PLAIN} . /srv/restic"
            ),
        );
        let login = fs::read_to_string(self.nas.ssh_config()).expect("the lab wrote it");
        let alias = format!("HostKeyAlias [{}]:{}\n{login}", nas.address(), nas.port());
        self.host().machine().put("/root/.ssh/config", alias, 0o600);
        for file in [self.nas.identity(), self.nas.known_hosts()] {
            self.host().machine().put(&file, fs::read(&file).expect("the lab wrote it"), 0o600);
        }
        // ssh ignores $HOME.
        let config = self.env.write("ssh_config", login.replace("Host h1", "Host nas.home"));
        for program in ["ssh", "sftp"] {
            self.env
                .write(&format!("bin/{program}"), format!("#!/bin/sh\nexec /usr/bin/{program} -F {config:?} \"$@\"\n"));
        }
        self.sh("chmod +x bin/*");
    }

    fn install_applications(&self) {
        let kube = tests_dir().join("kube").display().to_string();
        self.sh(&format!("kubectl apply -f {kube}/classes.yaml"));
        on(self.host(), "/snap/bin/microk8s enable registry");
        self.sh("kubectl -n container-registry rollout status deployment/registry --timeout=4m");
        publish_image(&self.env.work().join("images"), "busybox", "app:1");
        publish_image(&self.env.work().join("images"), "postgres", "postgres:18");
        self.sh(&format!("cp -rL images/. {:?}; rm -r images", self.folder("container-registry", "registry-claim")));

        let objects = self.sh(&format!("kubectl create --dry-run=client -o json -f {kube}/home/program.yaml"));
        let objects = serde_json::Deserializer::from_str(&objects).into_iter::<Value>().map(|it| it.expect("JSON"));
        let urn = |at: usize, it: &Value| {
            PulumiProject::urn(&format!("kubernetes:v{at}:{}", it["kind"].as_str().expect("a kind")), "it")
        };
        self.project.set("program", Map::from_iter(objects.enumerate().map(|(at, it)| (urn(at, &it), it))).into());
        self.sh("mkdir -p ~/.kube; cp $KUBECONFIG ~/.kube/config; unset KUBECONFIG; kubectl config rename-context lab house");
        self.sh(
            "printf '  kubernetes:%s\\n' 'context: house' 'kubeconfig: ~/.kube/config' >> homeslice/Pulumi.prod.yaml",
        );
        self.sh(
            "mv homeslice/state/.pulumi ~; PULUMI_BACKEND_URL=file://~ pulumi up --yes --stack prod --cwd homeslice",
        );
        self.sh("for ns in homeslice dns; do kubectl -n $ns rollout status deployment,statefulset --timeout=4m; done");
        let record = format!("{} nas.home\n", self.nas.host("h1").address());
        fs::write(self.folder("dns", "data-dns-0").join("hosts"), record).expect("the volume is there");
        on(self.host(), "timeout 120 sh -c 'until getent hosts nas.home; do sleep 1; done'");
    }

    /// Gives the node a datastore, and runs `runbook init`. That is a real dqlite, but the API server doesn't use it.
    pub(crate) fn first_evening(&self) -> Outcome {
        let (lab, host) = (self.lab(), self.host());
        let shell = fs::read(tests_dir().join("standins/dqlite/dqlite")).expect("it is there");
        host.machine().put("/snap/microk8s/current/bin/dqlite", shell, 0o755);
        on(host, START_DATASTORE);
        let login = format!(
            "HostName {}\nPort {}\nUser {LOGIN_FREE}\nIdentityFile {:?}",
            host.address(),
            host.port(),
            lab.identity()
        );
        self.sh(&format!(
            "rm hosts.toml claims-save.toml; mkdir -p ~/.ssh; echo 'Host node1\n{login}' > ~/.ssh/config; cp {:?} ~/.ssh/known_hosts",
            lab.known_hosts()
        ));
        let repository = self.repository();
        let answers =
            [("[node1]: ", ""), ("[house]: ", ""), ("[y/n] ", "y"), ("be? [] ", &repository), ("[here] ", "none")];
        let init = behind(&["nsenter", &format!("--net=/run/netns/{}", netns())], &self.env.command(&["init"]));
        self.env.command_at_a_terminal(&init, &answers).nowhere("correct-horse").nowhere(RESTIC_PASSWORD)
    }

    /// Copies the shipped recoveries, and enters the answers and the login of today's node.
    fn write_runbooks(&self) {
        let (lab, host) = (self.lab(), self.host());
        let repository = self.repository();
        let login = format!(
            "\nport = {}\nidentity_file = {:?}\nknown_hosts = {:?}\nbecome = ",
            host.port(),
            lab.identity(),
            lab.known_hosts()
        );
        self.sh(&format!("cp -r {0:?}/dr {0:?}/parts .", tests_dir().join("../runbooks")));
        for file in ["dr.toml", "claims-save.toml"] {
            let text = fs::read_to_string(tests_dir().join("../runbooks").join(file)).expect("it is shipped");
            let answers = [
                ("sftp:backup@192.168.1.20:/srv/restic", repository.as_str()),
                ("repository = { default = \"\"", &format!("repository = {{ default = {repository:?}")),
                ("192.168.1.10:32000", "127.0.0.1:32000"),
                ("192.168.1.10", &host.address().to_string()),
                ("ubuntu", LOGIN_FREE),
                ("docker.io/library/debian:12-slim", BUSYBOX),
                ("\nbecome = ", &login),
                ("\"15m\"", "\"3m\""),
            ];
            self.env.write(file, answers.iter().fold(text, |text, (shipped, mine)| text.replace(shipped, mine)));
        }
        let hosts = lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"nodes\"]");
        self.env.write("hosts.toml", hosts.replace("[hosts.h1]", "[hosts.node1]"));
    }

    /// Destroys the cluster, the node with its volumes and images, and Pulumi's state. An empty cluster comes up.
    pub(crate) fn lose_everything(&mut self) {
        self.nas.host_mut("h1").stop();
        self.node = None;
        self.node = Some(Node::install());
        on(self.host(), UNINSTALL_RESTIC);
        self.nas.host_mut("h1").start();
        self.sh(&format!("rm -r ~/.pulumi; kubectl apply -f {:?}", tests_dir().join("kube/classes.yaml")));
        self.write_runbooks();
    }

    pub(crate) fn repository(&self) -> String {
        format!("sftp://{LOGIN_PLAIN}@nas.home:{}//srv/restic", self.nas.host("h1").port())
    }

    fn lab(&self) -> &SshLab {
        self.node.as_ref().and_then(|node| node.machine.as_ref()).expect("it is installed").lab()
    }

    pub(crate) fn host(&self) -> &SshHost {
        self.lab().host("h1")
    }

    pub(crate) fn run(&self, args: &[&str]) -> Outcome {
        let mut command = behind(&["nsenter", &format!("--net=/run/netns/{}", netns())], &self.env.command(args));
        Outcome::of(&mut command).nowhere("correct-horse").nowhere(RESTIC_PASSWORD)
    }

    /// Runs a script on the laptop, as the cluster's administrator, and returns its output.
    pub(crate) fn sh(&self, script: &str) -> String {
        let kubeconfig = self.node.as_ref().expect("it is installed").state.join("admin.kubeconfig");
        Outcome::of(behind(&["sh", "-ec", script], &self.env.command(&[])).env("KUBECONFIG", kubeconfig)).ok().stdout
    }

    pub(crate) fn folder(&self, namespace: &str, claim: &str) -> PathBuf {
        let volume = format!("$(kubectl -n {namespace} get pvc {claim} -o jsonpath={{.spec.volumeName}})");
        self.sh(&format!("kubectl get pv {volume} -o jsonpath={{.spec.local.path}}{{.spec.hostPath.path}}")).into()
    }
}
