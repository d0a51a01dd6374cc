//! `runbooks/microk8s-recover.toml` on a real dqlite cluster of three members, damaged in the ways of a bad evening.

use runbook_tests::{every_cut, soak_cases};

use crate::dqlite::{DATA, House, MOMENTS, NODES, RUN};

const ROWS: u32 = MOMENTS[3];
const STALE_ROWS: u32 = MOMENTS[2];

/// Leaves a cluster as after a power cut: the snapshot of the first node is damaged, the second fell behind, and the third
/// lacks its last entries. By names, sizes and times, the first and the third are as good.
fn damage(house: &House) {
    house.reset([ROWS, STALE_ROWS, ROWS]);
    let spoil = |file: &str| format!("cd {DATA}; printf spoiled | dd of=$({file}) bs=1 seek=5000 conv=notrunc");
    house.sh("h1", &spoil("ls snapshot-*[0-9]"));
    // Later open segments are only room for entries to come.
    house.sh("h3", &spoil("ls -v open-* | head -n 1"));
}

fn undo(house: &House) {
    let run = house.env.last_run();
    house.env.run(&["undo", &run.file_name().unwrap_or_default().to_string_lossy()]).ok();
}

#[test]
fn a_cluster_comes_back_with_the_newest_whole_data() {
    let house = House::grown_to(ROWS);
    damage(&house);
    let own = NODES.map(|node| house.sh(node, &format!("find {DATA} -type f -execdir cksum {{}} + | sort -k 3")));
    let plan = house.env.run(&["plan", "microk8s-recover.toml"]).ok().to_string();
    for words in [" is damaged\n", "UTC, which is older", "h1 has the newest data, and nothing is lost"] {
        assert!(plan.contains(words), "{words}: {plan}");
    }

    // A file that can't be read is named, without a traceback.
    house.sh("h2", &format!("ln -s /proc/self/mem {DATA}/open-99"));
    let unreadable = house.env.run(&RUN).code(1).stderr_has("the datastore can't be read: [Errno 5]");
    unreadable.stderr_has("switch it off, and leave it out").nowhere("Traceback");
    house.sh("h2", &format!("rm {DATA}/open-99"));

    // The proof fails on a node whose disk spoils the new data, although the cluster runs.
    house.sh("h3", "echo 'printf spoiled | dd of=$(ls 0*) bs=1 seek=5000 conv=notrunc' > /etc/dqlite-mishap");
    house.env.run(&RUN).code(5).stderr_has("aside on h3, so it has started with less data");
    house.sh("h3", "rm /etc/dqlite-mishap");
    assert_eq!(NODES.map(|node| house.rows(node)), [ROWS; 3]);
    assert_eq!(house.sh("h2", "stat -c '%a %U' /var/tmp/microk8s-*"), "600 root");

    // Each node gets its own data back, and starts with them.
    undo(&house);
    assert_eq!(NODES.map(|node| house.sh(node, "cat /var/log/datastore-at-start")), own);

    // Files that dqlite writes while the run is interrupted are in no copy, so they stay.
    damage(&house);
    house.env.run(&[&RUN[..], &["--drill-fail", "rebuild"]].concat()).code(5);
    house.sh("h1", &format!("touch {DATA}/open-99"));
    house.env.run(&["resume"]).code(5).stderr_has("has changed since it was judged and copied");
    house.sh("h1", &format!("[ -e {DATA}/open-99 ]"));

    // While two nodes serve, only the third is stopped, and only after the question.
    house.reset([ROWS; 3]);
    house.sh("h1", &format!("rm -r {DATA}"));
    house.each("start");
    for node in ["h2", "h3"] {
        house.wait_for(node, "/snap/bin/microk8s status");
    }
    let processes = || ["h2", "h3"].map(|node| house.sh(node, "cat /run/dqlite/group"));
    let before = processes();
    house.env.run(&["exec", "microk8s-recover.toml", "--abandon", "--approve", "chosen=no"]).code(6);
    // A database that fails SQLite's check isn't copied. If it's damaged later, the proof fails.
    let sql = |text: &str| house.sh("h2", &format!("dqlite -s file://{DATA}/cluster.yaml demo '{text}'"));
    let spoil = "CREATE TABLE bad (n CHECK (n > 0)); PRAGMA ignore_check_constraints = 1; INSERT INTO bad VALUES (0)";
    sql(spoil);
    house.env.run(&RUN).code(1).stderr_has("the cluster serves on h2, h3, but its database is damaged");
    sql("DROP TABLE bad");
    house.sh("h1", "[ ! -e /var/snap/microk8s/current/var/lock/stopped.lock ]");
    house.env.run(&[&RUN[..], &["--drill-fail", "start"]].concat()).code(5);
    sql(spoil);
    house.env.run(&["resume"]).code(5).stderr_has("the cluster runs, but its database is damaged");
    sql("DROP TABLE bad");
    house.env.run(&["resume"]).ok();
    assert_eq!(processes(), before);
    house.env.run(&RUN[..2]).ok().stdout_has(" 0 changed,");
    // A write now needs the repaired node.
    house.sh("h3", "/snap/bin/microk8s power-cut");
    house.write("h1", ROWS..ROWS + 1);
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    let all = ["chosen", "rebuild", "start"];
    let house = House::grown_to(ROWS);
    for step in if every_cut() { soak_cases(all) } else { vec!["rebuild"] } {
        // One node is gone for good, and another has a new address.
        damage(&house);
        house.keep_only(&["h1", "h2"]);
        let (old, new) = (house.ip("h2"), house.lab.lan().at(22).to_string());
        house.sh("h2", &format!("ip address add {new}/24 dev eth0 2> /dev/null || true"));
        let hosts = std::fs::read_to_string(house.env.work().join("hosts.toml")).expect("it was written");
        house.env.write("hosts.toml", hosts.replace(&old, &new));
        let keep_the_new = "echo 1 > /proc/sys/net/ipv4/conf/eth0/promote_secondaries";
        house.sh("h2", &format!("{keep_the_new}; ip address del {old}/24 dev eth0 2> /dev/null || true"));

        house.env.cut_and_resume(&RUN, step);
        assert_eq!(["h1", "h2"].map(|node| house.rows(node)), [ROWS; 2]);
        assert!(house.sh("h1", &format!("dqlite -s {new}:19001 demo .cluster")).contains(&new));
    }
}

#[test]
fn an_unrelated_history_has_to_be_chosen_and_a_single_node_is_repaired() {
    let house = House::grown_to(MOMENTS[0]);
    house.reset([MOMENTS[0]; 3]);
    house.found_anew(&house.ip("h1"), 100);
    house.env.run(&RUN).code(1).stderr_has("the nodes have different histories");
    let chosen = [&RUN[..], &["--var", "source=h2"]].concat();
    house.sh("h3", &format!("mount --bind -o ro {DATA} {DATA}"));
    house.env.run(&chosen).code(1).stderr_has("h3 can't write to its datastore");
    house.sh("h3", &format!("umount {DATA}"));
    assert_eq!(house.rows("h1"), 100, "nothing was stopped");
    house.env.run(&chosen).ok();
    assert_eq!(NODES.map(|node| house.rows(node)), [MOMENTS[0]; 3]);

    house.reset([MOMENTS[0]; 3]);
    house.keep_only(&["h1"]);
    house.found_anew("127.0.0.1", 70);
    house.sh("h1", &format!("/snap/bin/microk8s power-cut; cd {DATA}; : > info.yaml; rm cluster.crt"));
    house.env.run(&RUN).ok().stderr_has("all get a new one");
    assert_eq!(house.rows("h1"), 70);
}
