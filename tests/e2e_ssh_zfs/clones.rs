//! `zfs/clone`, and what is cleaned up after it.

use crate::pools::Pools;

const CLONE: &str = r#"
[[step]]
id = "cloned"
uses = "zfs/clone"
on = "h1"
with = { snapshot = "tank/copy", dataset = "tank/live" }
"#;

/// A copy with a snapshot, and a dataset with older data that a service has mounted.
fn house() -> Pools {
    let house = Pools::start(1);
    house.fill("h1", "tank/copy", "/srv/copy", 50);
    house.sh("h1", "echo new > /srv/copy/data; zfs snapshot tank/copy@mon");
    house.fill("h1", "tank/live", "/srv/live", 50);
    house.sh("h1", "echo old > /srv/live/data; zfs set quota=50M tank/live");
    house.write(CLONE);
    house
}

fn run(house: &Pools) -> String {
    let run = house.env.run(&["runs", "--json"]).ok().stdout;
    let run: serde_json::Value = serde_json::from_str(run.lines().last().unwrap_or_default()).expect("a run");
    run["run"].as_str().expect("it has a name").to_owned()
}

#[test]
fn a_clone_takes_the_place_of_a_dataset_and_gives_it_back() {
    let house = house();
    // `zfs rename` mounts a shared dataset again.
    house.sh("h1", "zfs set lab:sharenfs=on tank/live");
    let plan = house.env.run(&["plan", "zfs.toml"]).ok();
    plan.stdout_has("move tank/live aside, to tank/live.before-mon, and clone tank/copy@mon in its place");
    house.exec().ok();
    assert_eq!(house.sh("h1", "cat /srv/live/data"), "new");
    assert_eq!(
        [house.get("h1", "quota", "tank/live"), house.get("h1", "mounted", "tank/live.before-mon")],
        ["52428800", "no"]
    );
    house.exec().ok().stdout_has(" 0 changed,");

    // An undo keeps what was written to the clone.
    house.sh("h1", "echo later > /srv/live/later");
    house.env.run(&["undo", &run(&house)]).ok();
    assert_eq!(house.sh("h1", "cat /srv/live/data"), "old");
    assert_eq!(house.get("h1", "origin", "tank/live.after-mon"), "tank/copy@mon");
    assert_eq!(house.get("h1", "canmount", "tank/live"), "on");
}

#[test]
fn datasets_below_do_not_vanish_with_the_one_that_is_replaced() {
    let house = house();
    house.sh("h1", "zfs create tank/live/uploads; echo photo > /srv/live/uploads/1.jpg");
    let exec = house.exec();
    assert!(exec.code != Some(0) && format!("{exec}").contains("has datasets below it"), "{exec}");
    assert_eq!(house.sh("h1", "cat /srv/live/data /srv/live/uploads/1.jpg"), "old\nphoto");
}

#[test]
fn a_dataset_that_a_standby_serves_from_is_not_replaced() {
    let house = house();
    house.sh("h1", "zfs set runbook:active=yes tank/live");
    house.exec().code(1).stderr_has("the standby has taken over");
    assert_eq!(house.sh("h1", "cat /srv/live/data"), "old");
}

#[test]
fn a_clone_that_broke_off_is_finished() {
    let house = house();
    // It reserves more than half of the pool.
    house.sh("h1", "zfs set quota=150M tank/live; zfs set reservation=110M tank/live");
    // The power was cut after the old dataset had been moved.
    house.sh("h1", "zfs unmount tank/live; zfs rename tank/live tank/live.before-mon");
    house.exec().ok();
    assert_eq!(house.sh("h1", "cat /srv/live/data"), "new");
    assert_eq!(house.get("h1", "canmount", "tank/live.before-mon"), "noauto");
}

#[test]
fn what_a_clone_needs_is_not_pruned() {
    let house = house();
    house.exec().ok();
    house.sh("h1", "for i in a b c d; do zfs snapshot tank/copy@$i; done; zfs hold me tank/copy@b");
    house.write(
        r#"
[[step]]
id = "pruned"
uses = "zfs/prune"
on = "h1"
with = { dataset = "tank/copy", last = 1 }
[[step]]
id = "forgotten"
uses = "zfs/forget"
on = "h1"
with = { dataset = "tank/live", older_than = "1d" }
"#,
    );
    house.exec().ok();
    assert_eq!(house.snapshots("h1", "tank/copy"), ["mon", "b", "d"]);
    assert_eq!(house.sh("h1", "cat /srv/live/data"), "new");
    // A dataset that was moved aside today stays. A week later it goes.
    house.sh("h1", "zfs set runbook:moved=1500000000 tank/live.before-mon");
    house.sh("h1", "zfs snapshot tank/live.before-mon@home; zfs hold runbook tank/live.before-mon@home");
    // An older one is a clone of it, and comes later in the list.
    house.sh("h1", "zfs clone -o runbook:moved=1400000000 tank/live.before-mon@home tank/live.before-sun");
    house.exec().ok();
    assert_eq!(house.sh("h1", "zfs list -H -o name -t filesystem -r tank"), "tank\ntank/copy\ntank/live");
}
