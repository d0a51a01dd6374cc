//! Machines under systemd, which get their packages from a repository of their own.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use runbook_tests::{
    LOGIN_FREE, MachineSpec, Renderer, SshLab, System, TestEnv, apiserver_binds, tests_dir, wait_until,
};

use crate::story::Story;

/// Generous: what it bounds is something that never comes.
pub(crate) const SOON: Duration = Duration::from_secs(240);

pub(crate) struct House {
    pub(crate) lab: SshLab,
    pub(crate) env: TestEnv,
}

impl House {
    /// Fresh machines, whose packages are stand-ins.
    pub(crate) fn new(machines: usize) -> Self {
        Self::of(machines, "standins/kubeadm/repository", false)
    }

    /// Fresh machines. `packages` is a script below `tests` that writes their repository into a folder.
    pub(crate) fn of(machines: usize, packages: &str, containers: bool) -> Self {
        let env = Story::laptop();
        let repository = env.dir().join("repository");
        let made = Command::new(tests_dir().join(packages)).arg(&repository).output();
        let made = made.expect("it is part of the project");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let binds = [apiserver_binds(), vec![(repository, "/srv/packages".into())]].concat();
        let spec = MachineSpec { systemd: true, containers, binds, ..System::Debian12.into() };
        let it = Self { lab: SshLab::start_on_lan_as(machines, Renderer::Netplan, &spec), env };
        let names: Vec<&str> = it.lab.hosts().iter().map(runbook_tests::SshHost::name).collect();
        it.on_all(&names, |name| {
            it.lab.host(name).machine().put("/etc/hostname", name, 0o644);
            // sudo looks the machine's name up, and would wait for a name server each time.
            format!(
                "hostname {name}; echo 127.0.1.1 {name} >> /etc/hosts\n\
                 dpkg --purge --force-depends kubectl kubernetes-client > /dev/null 2>&1\n\
                 rm -rf /var/lib/etcd /etc/kubernetes /etc/apt/sources.list* /var/lib/apt/lists/*; mkdir -p /etc/apt/sources.list.d\n\
                 systemd-run --quiet --unit packages python3 -m http.server 8000 --bind 127.0.0.1 --directory /srv/packages"
            )
        });
        for name in ["kubeadm-ha.toml", "etcd-third-member.toml", "node-failure-drill.toml"] {
            it.env.write(name, shipped(name));
        }
        it
    }

    /// A cluster of these, without `runbook`; the first one begins.
    pub(crate) fn with_cluster(machines: usize, control: &[&str], workers: &[&str]) -> Self {
        let it = Self::new(machines);
        let members: Vec<&str> = control.iter().chain(workers).copied().collect();
        let script = std::fs::read_to_string(tests_dir().join("../plugins/kubeadm/scripts/change.sh"));
        let script = script.expect("it is part of the project");
        it.on_all(&members, |name| {
            it.lab.host(name).machine().put("/srv/change", &script, 0o644);
            "dpkg -i /srv/packages/v1.34/deb/*.deb > /dev/null 2>&1".to_owned()
        });
        let address = it.address();
        let keepalived = |host: &str| {
            let template = include_str!("../../plugins/kubeadm/src/keepalived.conf");
            let text = template.replace("{interface}", "eth0").replace("{host}", host);
            let text = text.replace("{router_id}", "101").replace("{address}", &address);
            it.lab.host(host).machine().put("/etc/keepalived/keepalived.conf", text, 0o644);
            it.sh(host, "systemctl enable --now keepalived 2> /dev/null");
        };
        keepalived(control[0]);
        wait_until("the address is there", SOON, || it.holders() == [control[0]]);
        it.sh(
            control[0],
            &format!("kubeadm init --control-plane-endpoint {address}:6443 --kubernetes-version v1 --skip-token-print && cilium install"),
        );
        for host in &members[1..] {
            let role = if workers.contains(host) { "worker" } else { "control-plane" };
            let words = it.sh(control[0], &format!("sh -e -c \"$(cat /srv/change)\" invite {role}"));
            it.sh(host, &format!("echo '{words}' | sh -e -c \"$(cat /srv/change)\" join"));
            if role == "control-plane" {
                keepalived(host);
            }
        }
        // No node is ready until Cilium's pods have begun.
        let ready =
            r#"kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes --output json | grep -o '"True"' | wc -l"#;
        wait_until("all nodes are ready", SOON, || it.sh(control[0], ready) == members.len().to_string());
        it
    }

    /// Runs a line on each of these, all at once.
    pub(crate) fn on_all(&self, hosts: &[&str], line: impl Fn(&str) -> String + Sync) {
        std::thread::scope(|scope| {
            for host in hosts {
                scope.spawn(|| self.sh(host, &line(host)));
            }
        });
    }

    /// The address that the control plane shares.
    pub(crate) fn address(&self) -> String {
        self.lab.lan().at(100).to_string()
    }

    /// These are in the inventory, in this order.
    pub(crate) fn has(&self, control: &[&str], workers: &[&str]) {
        let host = |name: &&str| {
            let host = self.lab.host(name);
            format!(
                "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\nlabels = [\"kubernetes\"]\n{}",
                host.address(),
                self.lab.identity(),
                host.fingerprint(),
                if workers.contains(name) { "vars = { worker = true }\n" } else { "" }
            )
        };
        self.env.write("hosts.toml", control.iter().chain(workers).map(host).collect::<String>());
    }

    /// Arguments for a runbook. Modules, settings of the kernel and swap are this computer's.
    pub(crate) fn args(&self, verb: &str, file: &str, more: &[&str]) -> Vec<String> {
        let mut args = vec![verb.to_owned(), file.to_owned()];
        if file == "kubeadm-ha.toml" {
            let address = format!("address={}", self.address());
            args.extend(
                ["--skip-tags", "kernel", "--var", &address, "--var", "packages=http://127.0.0.1:8000"]
                    .map(str::to_owned),
            );
            if verb == "exec" {
                args.push("--yes".to_owned());
            }
        }
        args.extend(more.iter().map(|word| (*word).to_owned()));
        args
    }

    pub(crate) fn run(&self, verb: &str, file: &str, more: &[&str]) -> runbook_tests::Outcome {
        let args = self.args(verb, file, more);
        self.env.run(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Runs a line on a host, as root; it must end well.
    pub(crate) fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-c", line]);
        let said = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_owned());
        assert!(output.status.success(), "{host}: {line}: {said:?}");
        let [said, _] = said;
        said
    }

    /// The API server answers this computer, at the shared address or that of a host.
    pub(crate) fn answers(address: &str) -> bool {
        let url = format!("https://{address}:6443/readyz");
        let answer = Command::new("curl").args(["-sfk", "--max-time", "3", &url]).output().expect("curl is installed");
        answer.stdout == b"ok"
    }

    /// Something can be written by way of the shared address.
    pub(crate) fn works(&self, host: &str) {
        wait_until("the shared address answers", SOON, || Self::answers(&self.address()));
        let line = "kubectl --kubeconfig /etc/kubernetes/admin.conf annotate --overwrite namespace default test=$(date +%s%N) > /dev/null 2>&1 && echo yes; true";
        wait_until("it can be written to", SOON, || self.sh(host, line) == "yes");
    }

    /// Members of etcd: their names, and whether they vote.
    pub(crate) fn members(&self, host: &str) -> Vec<(String, bool)> {
        let line = "ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt \
                    --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key member list";
        let list = self.sh(host, line);
        let mut members: Vec<(String, bool)> = list
            .lines()
            .map(|line| line.split(", ").collect::<Vec<_>>())
            .map(|words| (words[2].to_owned(), words[5] == "false"))
            .collect();
        members.sort();
        members
    }

    /// Pulls plug and cable of a machine: the kernel of the lab would go on answering for it.
    pub(crate) fn switch_off(&mut self, host: &str) {
        self.lab.host_mut(host).stop();
        self.lab.lan().cable(self.at(host), false);
    }

    /// Switches it on again.
    pub(crate) fn switch_on(&mut self, host: &str) {
        self.lab.lan().cable(self.at(host), true);
        self.lab.host_mut(host).start();
    }

    fn at(&self, host: &str) -> usize {
        self.lab.hosts().iter().position(|one| one.name() == host).expect("it is in the lab")
    }

    /// Returns the running machines that hold the shared address.
    pub(crate) fn holders(&self) -> Vec<String> {
        let own = format!("{}/32", self.address());
        let on = self.lab.hosts().iter().filter(|host| !host.machine().processes().is_empty());
        let names = on.map(|host| host.name().to_owned());
        names.filter(|host| self.lab.lan().addresses(self.at(host)).contains(&own)).collect()
    }

    /// No token and no key that was made is in a file of this world, or was an argument on a machine.
    pub(crate) fn assert_secrets_stay(&self) {
        let read =
            |host: &runbook_tests::SshHost, path: &str| std::fs::read_to_string(host.path(path)).unwrap_or_default();
        let secrets: String = self.lab.hosts().iter().map(|host| read(host, "/var/log/kube-secrets")).collect();
        assert!(secrets.lines().count() > 0, "somebody joined");
        let arguments: String = self.lab.hosts().iter().map(|host| read(host, "/var/log/kube-calls")).collect();
        for secret in secrets.lines() {
            assert!(!arguments.contains(secret), "everybody on the machine saw {secret}");
            let found =
                Command::new("grep").args(["-rlF", secret]).arg(self.env.dir()).output().expect("grep is there");
            assert_eq!(String::from_utf8_lossy(&found.stdout), "", "{secret} was written down");
        }
    }
}

#[allow(clippy::print_stderr, reason = "a test's own output")]
impl Drop for House {
    /// Prints the machines' logs if the test has failed.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for host in self.lab.hosts().iter().filter(|host| !host.machine().processes().is_empty()) {
            let line = "uptime; ip -4 -o addr; for f in etcd kube-apiserver; do echo \"== $f\"; tail -n 12 /var/log/$f.log; done; \
                        journalctl --no-pager --lines 15 -u kubelet -u keepalived; tail -n 8 /var/log/kube-calls";
            let output = host.run(&["sh", "-c", line]);
            eprintln!("---- {}\n{}", host.name(), String::from_utf8_lossy(&output.stdout));
        }
    }
}

/// A runbook, or a file for one, as it is shipped.
pub(crate) fn shipped(name: &str) -> String {
    std::fs::read_to_string(Path::new(&tests_dir()).join("../runbooks").join(name)).expect("it is shipped")
}
