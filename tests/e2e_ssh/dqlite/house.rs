//! Three nodes on a LAN, with images of their datastores from several moments in the life of their cluster.

use std::ops::Range;
use std::time::Duration;

use runbook_tests::{LOGIN_FREE, Renderer, SshLab, System, TestEnv, tests_dir, wait_until};

pub(crate) const DATA: &str = "/var/snap/microk8s/current/var/kubernetes/backend";
pub(crate) const NODES: [&str; 3] = ["h1", "h2", "h3"];
pub(crate) const RUN: [&str; 7] =
    ["exec", "microk8s-recover.toml", "--abandon", "--approve", "chosen=recover", "--approve", "fence=they are off"];

/// The numbers of rows at which images are taken. dqlite takes a snapshot every 1024 entries.
pub(crate) const MOMENTS: [u32; 6] = [40, 300, 700, 1300, 2100, 2200];
/// The moments at which all nodes are stopped and started again. Their images have no open segments.
const RESTARTS: [u32; 1] = [300];

pub(crate) struct House {
    pub(crate) lab: SshLab,
    pub(crate) env: TestEnv,
}

impl House {
    /// Grows a cluster up to a number of rows, and switches it off.
    pub(crate) fn grown_to(most: u32) -> Self {
        let it =
            Self { lab: SshLab::start_on_lan_as(3, Renderer::Netplan, &System::Debian12.into()), env: TestEnv::new() };
        let standin = |name: &str| std::fs::read(tests_dir().join("standins/dqlite").join(name)).expect("it is ours");
        for host in it.lab.hosts() {
            host.machine().put("/etc/dqlite-member", format!("address={}\n", host.address()), 0o644);
            host.machine().put("/snap/bin/microk8s", standin("microk8s"), 0o755);
            host.machine().put("/snap/microk8s/current/bin/dqlite", standin("dqlite"), 0o755);
            for name in ["dqlite-alone", "dqlite-rows"] {
                host.machine().put(format!("/usr/local/bin/{name}"), standin(name), 0o755);
            }
            let join = if host.name() == "h1" { ":".to_owned() } else { format!("echo {} > init.yaml", it.ip("h1")) };
            let files = format!("mkdir -p {DATA}; cd {DATA}; echo certificate > cluster.crt; echo key > cluster.key");
            it.sh(host.name(), &format!("{files}; {join}; /snap/bin/microk8s start"));
            it.wait_for(host.name(), "/snap/bin/microk8s status");
        }
        it.wait_for("h1", &format!("[ $(dqlite -s {}:19001 demo .cluster | grep -c voter) = 3 ]", it.ip("h1")));
        let mut rows = 0;
        for moment in MOMENTS.into_iter().filter(|moment| *moment <= most) {
            it.write("h1", rows..moment);
            rows = moment;
            // A write is confirmed once two nodes have it.
            for node in NODES {
                it.wait_for(node, &format!("grep -qs 'row {} ' {DATA}/open-* {DATA}/0*", moment - 1));
            }
            let restarts = RESTARTS.contains(&moment);
            if restarts {
                it.each("stop");
            }
            for node in NODES {
                let image = format!("/srv/image-{moment}");
                it.wait_for(node, &format!("rm -rf {image}; cp --archive --sparse=always {DATA} {image}"));
            }
            if restarts {
                it.each("start");
            }
        }
        it.each("power-cut");
        it.env.run(&["new", "--from", "microk8s-recover"]).ok();
        let text = std::fs::read_to_string(it.env.work().join("microk8s-recover.toml"));
        it.env.write("microk8s-recover.toml", text.expect("it is shipped").replace("\"20m\"", "\"90s\""));
        it
    }

    /// Gives each node the files that it had at a moment, as after a power cut, and puts all of them into hosts.toml.
    pub(crate) fn reset(&self, moments: [u32; 3]) {
        self.each("power-cut");
        for (node, moment) in NODES.into_iter().zip(moments) {
            let old = format!("{DATA} /var/tmp/microk8s-* /var/snap/microk8s/current/var/lock/* /etc/dqlite-mishap");
            self.sh(node, &format!("rm -rf {old}; cp --archive --sparse=always /srv/image-{moment} {DATA}"));
        }
        self.keep_only(&NODES);
    }

    /// Lets the first node begin a cluster of its own at an address, and write rows there. It keeps running.
    pub(crate) fn found_anew(&self, address: &str, rows: u32) {
        let files = "rm -rf ./*; echo certificate > cluster.crt; echo key > cluster.key";
        self.sh(
            "h1",
            &format!("/snap/bin/microk8s power-cut; cd {DATA}; {files}; echo address={address} > /etc/dqlite-member"),
        );
        self.sh("h1", "/snap/bin/microk8s start");
        self.wait_for("h1", "/snap/bin/microk8s status");
        self.sh("h1", &format!("echo address={} > /etc/dqlite-member", self.ip("h1")));
        self.write("h1", 0..rows);
    }

    /// Pulls the cables of all other nodes, and leaves them out of hosts.toml.
    pub(crate) fn keep_only(&self, nodes: &[&str]) {
        for (number, node) in NODES.iter().enumerate() {
            self.lab.lan().cable(number, nodes.contains(node));
        }
        let table = |node: &&str| {
            let (address, identity, key) = (self.ip(node), self.lab.identity(), self.lab.host(node).fingerprint());
            format!(
                "[hosts.{node}]\naddress = \"{address}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\n\
                 identity_file = {identity:?}\nhost_key = \"{key}\"\nlabels = [\"microk8s\"]\n"
            )
        };
        self.env.write("hosts.toml", nodes.iter().map(table).collect::<String>());
    }

    /// Gives a verb to `microk8s` on all nodes at once.
    pub(crate) fn each(&self, verb: &str) {
        std::thread::scope(|scope| {
            for node in NODES {
                scope.spawn(move || self.sh(node, &format!("/snap/bin/microk8s {verb}")));
            }
        });
    }

    pub(crate) fn ip(&self, node: &str) -> String {
        self.lab.host(node).address().to_string()
    }

    pub(crate) fn sh(&self, node: &str, line: &str) -> String {
        let output = self.lab.host(node).run(&["sh", "-ec", line]);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    pub(crate) fn wait_for(&self, node: &str, line: &str) {
        let patient = format!("{line} || {{ sleep 0.3; exit 1; }}");
        let holds = || self.lab.host(node).run(&["sh", "-c", &patient]).status.success();
        wait_until(&format!("on {node}: {line}"), Duration::from_secs(120), holds);
    }

    /// Adds rows, each in a transaction of its own.
    pub(crate) fn write(&self, node: &str, rows: Range<u32>) {
        let value = format!("row {} {}", rows.end - 1, "x".repeat(200));
        let address = self.sh(node, &format!("sed -n 's/^Address: //; s/:19001$//p' {DATA}/info.yaml"));
        let put = |rows: Range<u32>, value: &str| {
            let url = format!("http://{address}:19002/[{}-{}]", rows.start, rows.end - 1);
            // A write fails while a leader is elected. Repeating it adds no row.
            self.wait_for(
                node,
                &format!("[ $(curl -s -X PUT -d '{value}' '{url}' | grep -cx done) = {} ]", rows.len()),
            );
        };
        if rows.len() > 1 {
            put(rows.start..rows.end - 1, &"x".repeat(200));
        }
        put(rows.end - 1..rows.end, &value);
    }

    /// Returns the number of rows that the cluster gives through a node, or 0 if they aren't sound.
    pub(crate) fn rows(&self, node: &str) -> u32 {
        let own = format!("$(sed -n 's/^Address: //p' {DATA}/info.yaml)");
        self.sh(node, &format!("dqlite-rows {own}")).parse().expect("it prints a number")
    }
}
