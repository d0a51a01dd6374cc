//! `runbooks/microk8s-recover.toml` on a real dqlite cluster of three members, damaged in the ways of a bad evening.

use std::ops::Range;
use std::time::Duration;

use runbook_tests::{LOGIN_FREE, SshLab, TestEnv, every_cut, soak_cases, tests_dir, wait_until};

const DATA: &str = "/var/snap/microk8s/current/var/kubernetes/backend";
const NODES: [&str; 3] = ["h1", "h2", "h3"];
const RUN: [&str; 4] = ["exec", "microk8s-recover.toml", "--approve", "chosen=recover"];

/// The number of rows that the cluster has accepted. dqlite takes a snapshot every 1024 entries, so there are two.
const ROWS: u32 = 2200;
/// The number of rows when the second node went off.
const STALE_ROWS: u32 = 1500;

struct House {
    lab: SshLab,
    env: TestEnv,
}

impl House {
    /// Three nodes without a cluster.
    fn new() -> Self {
        let it = Self { lab: SshLab::start(3), env: TestEnv::new() };
        let standin = std::fs::read(tests_dir().join("standins/dqlite/microk8s")).expect("it is part of the project");
        for host in it.lab.hosts() {
            let first = if host.name() == "h1" { String::new() } else { it.lab.host("h1").address().to_string() };
            host.machine().put("/etc/dqlite-member", format!("address={} first={first}\n", host.address()), 0o644);
            host.machine().put("/snap/bin/microk8s", &standin, 0o755);
        }
        let text = std::fs::read_to_string(tests_dir().join("../runbooks/microk8s-recover.toml"));
        it.env.write("microk8s-recover.toml", text.expect("it is shipped"));
        it.env.write("hosts.toml", it.lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"microk8s\"]"));
        it
    }

    /// A cluster after a power cut: the newest snapshot of the first node is damaged, the second fell behind, and the third lacks its last
    /// entries. By names, sizes and times, the first and the third are as good.
    fn damaged() -> Self {
        let it = Self::new();
        for node in NODES {
            it.sh(node, "/snap/bin/microk8s start");
            it.wait_for(node, "/snap/bin/microk8s status");
        }
        it.wait_for("h1", &format!("[ $({} | grep -c voter) = 3 ]", it.dqlite("h1", ".cluster")));
        it.write(0..STALE_ROWS);
        it.sh("h2", "/snap/bin/microk8s power-cut");
        // From here on, each row needs both of the others.
        it.write(STALE_ROWS..ROWS);
        for node in ["h1", "h3"] {
            it.wait_for(node, &format!("[ $(ls {DATA}/snapshot-*.meta | wc -l) = 2 ]"));
        }
        for node in ["h1", "h3"] {
            it.sh(node, "/snap/bin/microk8s power-cut");
        }
        let spoil = |file: &str| format!("cd {DATA}; printf spoiled | dd of=$({file}) bs=1 seek=5000 conv=notrunc");
        it.sh("h1", &spoil("ls -v snapshot-*[0-9] | tail -n 1"));
        // Later open segments are only room for entries to come.
        it.sh("h3", &spoil("ls -v open-* | head -n 1"));
        it
    }

    /// Another house with the files of this one, which is faster than growing a cluster again. The labs of a process have the same addresses.
    fn copy(&self) -> Self {
        let it = Self::new();
        for node in NODES {
            let (from, to) = (self.lab.host(node).path("/var/snap"), it.lab.host(node).path("/var"));
            let (from, to) = (from.display().to_string(), to.display().to_string());
            it.env.other(&["cp", "--archive", "--sparse=always", &from, &to]).ok();
        }
        it
    }

    fn sh(&self, node: &str, line: &str) -> String {
        let output = self.lab.host(node).run(&["sh", "-ec", line]);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn wait_for(&self, node: &str, line: &str) {
        let patient = format!("{line} || {{ sleep 0.3; exit 1; }}");
        let holds = || self.lab.host(node).run(&["sh", "-c", &patient]).status.success();
        wait_until(&format!("on {node}: {line}"), Duration::from_secs(120), holds);
    }

    /// The command line that gives a statement to dqlite's own shell.
    fn dqlite(&self, node: &str, statement: &str) -> String {
        format!("timeout 60 dqlite --servers {}:19001 demo '{statement}'", self.lab.host(node).address())
    }

    /// Adds rows, each in a transaction of its own.
    fn write(&self, rows: Range<u32>) {
        let url = format!("http://{}:19002/[{}-{}]", self.lab.host("h1").address(), rows.start, rows.end - 1);
        // A write fails while a leader is elected. Repeating it adds no row.
        self.wait_for("h1", &format!("[ $(curl -s -X PUT -d value '{url}' | grep -cx done) = {} ]", rows.len()));
    }

    fn rows(&self, node: &str) -> String {
        self.sh(node, &self.dqlite(node, "select count(*) from model"))
    }

    /// The checksums of the files with which a node was last started.
    fn started_with(&self, node: &str) -> String {
        self.sh(node, "cat /var/log/datastore-at-start")
    }

    fn is_back(&self) {
        // Members would also catch up by themselves, but only if the right one wins the election.
        let log = |node| self.sh(node, "grep -vE 'metadata|yaml' /var/log/datastore-at-start");
        for node in NODES {
            assert_eq!(log(node), log("h1"), "{node}");
            assert_eq!(self.rows(node), ROWS.to_string(), "{node}");
        }
        self.env.run(&RUN).ok().stdout_has(" 0 changed,");
    }
}

#[test]
fn a_cluster_comes_back_with_the_newest_whole_data() {
    let house = House::damaged();
    let own = NODES.map(|node| house.sh(node, &format!("find {DATA} -type f -execdir cksum {{}} + | sort -k 3")));
    let plan = house.env.run(&["plan", "microk8s-recover.toml"]).ok().to_string();
    for words in ["is damaged\n", "is damaged behind entry", "h1 has the newest data, and nothing is lost"] {
        assert!(plan.contains(words), "{words}: {plan}");
    }
    house.env.run(&RUN).ok();
    let run = house.env.run(&["runs", "--json"]).ok().stdout;
    let run: serde_json::Value = serde_json::from_str(run.lines().last().unwrap_or_default()).expect("a run");
    house.is_back();

    // The two that were repaired have all rows without the node that they got them from.
    house.sh("h1", "/snap/bin/microk8s stop");
    assert_eq!(house.rows("h2"), ROWS.to_string());
    house.sh("h1", "/snap/bin/microk8s start");

    // Each gets its own data back, and starts with them.
    house.env.run(&["undo", run["run"].as_str().unwrap_or_default()]).ok();
    assert_eq!(NODES.map(|node| house.started_with(node)), own);
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    // Each takes a cluster of its own: some that nobody chose, unless there is time for all.
    let all = ["stop", "copies", "chosen", "carried", "replaced", "first", "others"];
    let some = all.into_iter().cycle().skip(std::process::id() as usize % all.len()).step_by(2).take(3);
    let damaged = House::damaged();
    for step in if every_cut() { soak_cases(all) } else { some.collect() } {
        let house = damaged.copy();
        house.env.cut_and_resume(&RUN, step);
        house.is_back();
    }
}
