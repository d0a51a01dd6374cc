//! `runbooks/microk8s-recover.toml` on datastores that real dqlite made, damaged in the ways of a bad evening.

use runbook_tests::{LOGIN_FREE, SshLab, TestEnv, every_cut, soak_cases, tests_dir};

const DATA: &str = "/var/snap/microk8s/current/var/kubernetes/backend";

/// Stands in for `microk8s`: it runs where dqlite starts from what lies there, and notes how many rows that gives.
const MICROK8S: &str = r#"#!/bin/sh
cd /srv || exit 1
case $1 in
status) if [ -e running ]; then echo 'microk8s is running'; elif [ -e stopped ]; then echo 'microk8s is not running, try microk8s start'; else echo 'microk8s is not running. Use microk8s inspect for a deeper inspection.'; fi ;;
stop) rm -f running; touch stopped ;;
start) rm -f stopped; if timeout 20 DQLITE count DATA > rows; then touch running; fi ;;
esac
"#;

struct House {
    lab: SshLab,
    env: TestEnv,
}

const RUN: [&str; 4] = ["exec", "microk8s-recover.toml", "--approve", "chosen=recover"];

impl House {
    /// Three nodes: the newest snapshot of the first is damaged, the second fell behind, and the third lacks its last entries. By names, sizes
    /// and times, the first and the third are as good.
    fn new() -> Self {
        let it = Self { lab: SshLab::start(3), env: TestEnv::new() };
        let dqlite = tests_dir().join("standins/dqlite").display().to_string();
        // One store at two times.
        let made = it.env.dir().join("made");
        let grow =
            format!("mkdir -p $0 && cd $0 && ({dqlite} grow new 100; cp -r new old; {dqlite} grow new 80; true)");
        it.env.other(&["sh", "-c", &grow, &made.display().to_string()]).ok();
        let made = made.display();
        for (host, files) in [("h1", "new"), ("h2", "old"), ("h3", "new")] {
            let program = MICROK8S.replace("DQLITE", &dqlite).replace("DATA", DATA);
            it.lab.host(host).machine().put("/snap/bin/microk8s", program, 0o755);
            it.sh(host, &format!("mkdir -p {DATA} && cp {made}/{files}/* {DATA}/ && cp {made}/new.port {DATA}.port"));
        }
        for (host, file, place) in [("h1", "snapshot-*-128-*", 20_000), ("h3", "open-*", 60_000)] {
            let spoil = format!("dd of=$(ls {DATA}/{file} | head -n 1) bs=1 seek={place} conv=notrunc 2>&1");
            it.sh(host, &format!("printf x | {spoil}"));
        }
        let text = std::fs::read_to_string(tests_dir().join("../runbooks/microk8s-recover.toml"));
        it.env.write("microk8s-recover.toml", text.expect("it is shipped"));
        it.env.write("hosts.toml", it.lab.inventory(LOGIN_FREE, "become = \"sudo\"\nlabels = [\"microk8s\"]"));
        it
    }

    fn sh(&self, host: &str, line: &str) -> String {
        let output = self.lab.host(host).run(&["sh", "-c", line]);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn is_back(&self) {
        for host in ["h1", "h2", "h3"] {
            assert_eq!(self.sh(host, "cat /srv/rows"), "180", "{host}");
        }
        self.env.run(&RUN).ok().stdout_has(" 0 changed,");
    }
}

#[test]
fn a_cluster_comes_back_with_the_newest_whole_data() {
    let house = House::new();
    let plan = house.env.run(&["plan", "microk8s-recover.toml"]).ok();
    assert!(plan.stderr.contains("is damaged") || plan.stdout.contains("is damaged"), "{plan}");
    house.env.run(&RUN).ok();
    let run = house.env.run(&["runs", "--json"]).ok().stdout;
    let run: serde_json::Value = serde_json::from_str(run.lines().last().unwrap_or_default()).expect("a run");
    house.is_back();

    // Each gets its own data back, and starts with them as it did before.
    house.env.run(&["undo", run["run"].as_str().unwrap_or_default()]).ok();
    assert_eq!([house.sh("h2", "cat /srv/rows"), house.sh("h3", "cat /srv/rows")], ["100", "138"]);
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    // Each takes a cluster of its own: some that nobody chose, unless there is time for all.
    let all = ["stop", "copies", "chosen", "carried", "replaced", "first", "others"];
    let some = all.into_iter().cycle().skip(std::process::id() as usize % all.len()).step_by(2).take(3);
    for step in if every_cut() { soak_cases(all) } else { some.collect() } {
        let house = House::new();
        house.env.cut_and_resume(&RUN, step);
        house.is_back();
    }
}
