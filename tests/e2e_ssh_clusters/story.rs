//! The parts that the stories share: a person's first evening with `init`, a NAS, and a volume with photos.
//!
//! The datastores are real, but no API server is behind them. So the NAS runs one, which only knows the volume.

use runbook_tests::{LOGIN_FREE, Outcome, SshHost, SshLab, TestEnv, create_restic_repository};

pub(crate) const PASSWORD: &str = "battery-staple";
const PHOTOS: &str = "/var/lib/volumes/photos";

pub(crate) fn on(host: &SshHost, script: &str) -> String {
    let output = host.run(&["sh", "-ec", script]);
    assert!(output.status.success(), "{}: {script}: {}", host.name(), String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub(crate) struct Story<'a> {
    pub(crate) lab: &'a SshLab,
    pub(crate) env: &'a TestEnv,
    pub(crate) nas: &'a str,
}

impl Story<'_> {
    /// Returns a laptop whose ssh takes the settings in its home, although it usually ignores $HOME.
    pub(crate) fn laptop() -> TestEnv {
        let env = TestEnv::new().var("RESTIC_PASSWORD", PASSWORD);
        for program in ["ssh", "sftp"] {
            let script = format!("#!/bin/sh\nexec /usr/bin/{program} -F \"$HOME/.ssh/config\" \"$@\"\n");
            env.write(&format!("bin/{program}"), script);
        }
        env.other(&["chmod", "+x", "bin/ssh", "bin/sftp"]).ok();
        let path = format!("{}:/usr/sbin:/usr/bin", env.work().join("bin").display());
        env.var("PATH", &path)
    }

    /// Writes the SSH files of a person who has logged in to these machines: each has its name, and that in the lab.
    pub(crate) fn knows(&self, machines: &[(&str, &str)]) {
        let folder = self.env.home().join(".ssh");
        let all = || machines.iter().copied().chain([("nas", self.nas)]);
        let names = all().map(|(name, own)| format!("Host {name}\n  HostName {}\n", self.lab.host(own).address()));
        let rest = format!(
            "Host *\n  User {LOGIN_FREE}\n  IdentityFile {}\n  UserKnownHostsFile {}\n",
            self.lab.identity().display(),
            folder.join("known_hosts").display()
        );
        // The lab's system has Docker, which these homes don't use.
        all().for_each(|(_, own)| {
            drop(self.lab.host(own).run(&["sh", "-c", "rm -f /usr/sbin/dockerd /usr/bin/dockerd"]))
        });
        std::fs::create_dir_all(&folder).expect("a home of our own");
        std::fs::write(folder.join("config"), String::from_iter(names) + &rest).expect("a home of our own");
        let keys = String::from_iter(all().map(|(_, own)| self.lab.host(own).known_hosts_line()));
        std::fs::write(folder.join("known_hosts"), keys).expect("a home of our own");
    }

    /// Runs a recovery from another laptop, which only has the password, the logins, and a hosts.toml of a few lines.
    pub(crate) fn recover_anew(
        &self,
        recovery: &str,
        machines: &[(&str, &str)],
        labels: &[&str],
        more: &[&str],
    ) -> Outcome {
        let (env, file) = (Self::laptop(), format!("{recovery}.toml"));
        Story { env: &env, ..*self }.knows(machines);
        let table = |name: &str, own: &str| {
            let (id, address) = (name.replace('-', "_"), self.lab.host(own).address());
            format!("[hosts.{id}]\naddress = \"{address}\"\nbecome = \"sudo\"\nlabels = {labels:?}\n")
        };
        let hosts = String::from_iter(machines.iter().map(|(name, own)| table(name, own)));
        env.write("hosts.toml", &hosts);
        env.run(&["new", "--from", recovery]).ok();
        let text = std::fs::read_to_string(env.work().join(&file)).expect("it was written");
        env.write(&file, text.replace("[hosts.here]\ntransport = \"local\"\n", &hosts));
        let words = ["exec", &file, "--yes", "--var", "cluster_repository=sftp:nas:/srv/cluster"];
        env.run(&[&words, more].concat()).ok()
    }

    /// Starts the API server, and returns its kubeconfig.
    pub(crate) fn start_api(&self) -> String {
        let nas = self.lab.host(self.nas);
        create_restic_repository(&nas.path("/srv/cluster"), PASSWORD);
        on(nas, &format!("chown -R {LOGIN_FREE} /srv/cluster; /opt/house/apiserver k3s {} /run/api", nas.address()));
        self.kubectl("config view --flatten")
    }

    pub(crate) fn kubectl(&self, words: &str) -> String {
        on(self.lab.host(self.nas), &format!("/opt/kubectl/bin/kubectl --kubeconfig /run/api/kubeconfig {words}"))
    }

    /// Registers a host as a node, as its kubelet would.
    pub(crate) fn add_node(&self, node: &SshHost, name: &str) {
        let id = on(node, "tr -d - < /proc/sys/kernel/random/uuid | tee /etc/machine-id");
        self.kubectl(&format!(
            "create -f - << END\n\
             {{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{kubernetes.io/hostname: {name}}}}},\n \
              status: {{nodeInfo: {{machineID: '{id}'}}, addresses: [{{type: InternalIP, address: {}}}],\n \
              conditions: [{{type: Ready, status: 'True'}}]}}}}\nEND",
            node.address()
        ));
    }

    /// Makes a host the node of a PVC with photos.
    pub(crate) fn add_volume(&self, node: &SshHost) {
        on(
            node,
            &format!("mkdir -p {PHOTOS}/2026; head -c 99999 /dev/urandom > {PHOTOS}/2026/a; chown -R 33 {PHOTOS}"),
        );
        let name = node.name();
        self.add_node(node, name);
        let on_node =
            format!("{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{name}]}}]}}");
        let size = "accessModes: [ReadWriteOnce], storageClassName: local";
        self.kubectl(&format!(
            "create -f - << END\n\
             {{apiVersion: v1, kind: PersistentVolume, metadata: {{name: photos}}, spec: {{{size}, capacity: {{storage: 1Gi}},\n \
              local: {{path: {PHOTOS}}}, nodeAffinity: {{required: {{nodeSelectorTerms: [{on_node}]}}}}}}}}\n---\n\
             {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: photos, namespace: default}},\n \
              spec: {{{size}, volumeName: photos, resources: {{requests: {{storage: 1Gi}}}}}}}}\nEND"
        ));
        self.kubectl("patch pvc photos --subresource status --type merge -p '{\"status\": {\"phase\": \"Bound\"}}'");
    }

    /// Describes the photos on a host.
    pub(crate) fn photos(node: &SshHost) -> String {
        on(node, &format!("cd {PHOTOS}; sha256sum 2026/a; stat -c '%n %u %a' . 2026 2026/a"))
    }

    /// Runs `init`, and gives it these answers before the usual ones.
    pub(crate) fn first_evening(&self, answers: &[(&str, &str)]) -> Outcome {
        let usual = [
            ("nas]: ", ""),
            ("them, or none? [nas] ", "none"),
            ("[y/n] ", "y"),
            (":restic-cluster] ", "nas:/srv/cluster"),
            ("none? [here] ", "none"),
        ];
        let out =
            self.env.at_a_terminal(&["init"], &[answers, &usual, &[("? [none] ", "")]].concat()).ok().nowhere(PASSWORD);
        assert!(out.stdout.contains("saved and proven") || out.stdout.contains("saved, proven and scheduled"), "{out}");
        out
    }

    pub(crate) fn night(&self) -> Outcome {
        self.env.run(&["exec", "cluster-save.toml", "--yes", "--abandon"])
    }

    /// Fails if a text is in any record of the runs.
    pub(crate) fn assert_stays_secret(&self, text: &str) {
        assert_eq!(self.env.other(&["grep", "-rlF", text, &self.env.dir().to_string_lossy()]).stdout, "");
    }
}
