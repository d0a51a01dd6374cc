//! `zfs/snapshot` of datasets with others below.

use crate::pools::Pools;

const BEFORE: &str = r#"
[[step]]
id = "before"
uses = "zfs/snapshot"
on = "h1"
with = { dataset = "tank/srv", name = "before", recursive = true }
"#;

#[test]
fn a_recursive_snapshot_is_one_of_each_dataset_below() {
    let house = Pools::start(1);
    house.sh("h1", "zfs create -o mountpoint=none tank/srv; zfs create tank/srv/old");
    house.write(BEFORE);
    house.exec().ok();
    house.exec().ok().stdout_has(" 0 changed,");

    // A dataset that is newer than the snapshot lacks it.
    house.sh("h1", "zfs create tank/srv/new");
    house.exec().ok().stdout_has(" 1 changed,");
    for dataset in ["tank/srv/old", "tank/srv/new"] {
        assert_eq!(house.snapshots("h1", dataset), ["before"], "{dataset}");
    }

    // Only that run's changes are undone.
    let run = house.env.last_run().file_name().expect("it has a name").to_string_lossy().into_owned();
    house.env.run(&["undo", &run]).ok();
    assert!(house.snapshots("h1", "tank/srv/new").is_empty());
    assert_eq!(house.snapshots("h1", "tank/srv/old"), ["before"]);
}
