//! `backup/prune`, judged by restic's own policy, and the markers of `backup/prove`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::lab::{Home, PASSWORD};

/// Nights around the turn of a year whose first week begins in December.
const NIGHTS: &str = "2023-05-01 2024-11-03 2024-11-30 2024-12-21 2024-12-22 2024-12-28 2024-12-29 2024-12-30 \
    2025-01-01 2025-01-04 2025-01-05 2025-01-05 2025-01-06";

/// Defines `snap TIME HOST OPTION...`, which saves a file with the time in it as `backup/save` would.
const SNAP: &str = r#"
data=/var/lib/runbook-backup/house/data
mkdir -p $data /srv/photos
printf 'path\t/srv/photos\n' > $data/manifest
snap() { echo "$1" > /srv/photos/time; time=$1 host=$2; shift 2; restic backup -q --time "$time" --host "$host" /srv/photos "$@"; }
"#;

fn with_restic(home: &Home, script: &str) -> String {
    home.sh(&format!("export RESTIC_REPOSITORY=/srv/repo RESTIC_PASSWORD='{PASSWORD}' TZ=UTC\n{script}"))
}

fn ids(snapshots: &Value) -> BTreeSet<String> {
    let all = snapshots.as_array().expect("restic prints a list");
    all.iter().map(|snapshot| snapshot["id"].as_str().expect("a snapshot has an id").to_owned()).collect()
}

fn ask(home: &Home, arguments: &str) -> Value {
    serde_json::from_str(&with_restic(home, &format!("restic --json {arguments}"))).expect("restic prints JSON")
}

#[test]
fn our_old_snapshots_go_as_restic_would_choose_them_except_the_proven_one() {
    let home = Home::new();
    let nights =
        format!("n=10; for day in {NIGHTS}; do n=$((n + 1)); snap \"$day 03:$n:00\" house --tag runbook $data; done");
    with_restic(&home, &format!("{SNAP}{nights}"));
    let policy = "--keep-last 2 --keep-daily 3 --keep-weekly 3 --keep-monthly 3 --keep-yearly 2";
    let mut expired = ids(&ask(&home, &format!("forget --dry-run {policy}"))[0]["remove"]);

    let ours = ask(&home, "snapshots");
    let [earlier, proven] = [0, 1].map(|at| ours[at]["id"].as_str().expect("a snapshot has an id"));
    for snapshot in [earlier, proven] {
        home.step("prove", "", &format!("snapshot = \"{snapshot}\""));
        home.exec(&[]).ok();
    }
    assert!(expired.remove(proven) && expired.len() > 3, "{expired:?}");
    expired.extend(ids(&ask(&home, &format!("snapshots --host house.proof --tag of={earlier}"))));
    let others = "old='2020-01-01 00:00:00'; snap \"$old\" attic --tag runbook $data; snap \"$old\" house --tag runbook\n\
        snap \"$old\" house --tag runbook,compose $data; snap '2099-01-01 00:00:00' house --tag runbook $data";
    with_restic(&home, &format!("{SNAP}{others}"));
    let before = ids(&ask(&home, "snapshots"));

    home.step("prune", "", "keep = \"0 daily\"");
    home.exec(&["--yes"]).code(1).stderr_has("would keep nothing");
    home.step("prune", "", "keep = \"last 2, 3 Daily, 3 WEEKLY, 3 monthly, 2 yearly\"");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("backups of house: 2023-05-01 03:11, 2024-12-21 03:14");
    home.exec(&[]).code(2);
    assert_eq!(ids(&ask(&home, "snapshots")), before);
    home.exec(&["--yes"]).ok().nowhere(PASSWORD);
    assert_eq!(ids(&ask(&home, "snapshots")), &before - &expired);
    let read = format!("restic check -q --read-data; restic dump {proven} /srv/photos/time");
    assert_eq!(with_restic(&home, &read), "2024-11-03 03:12:00");

    // A marker is no backup, and a proof counts even if the repository takes none.
    let step = std::fs::read_to_string(home.env.work().join("x.toml")).expect("it was written");
    let look = step.replace("backup/prune", "backup/look").replace("\"house\"", "\"house.proof\"\ntags = []");
    home.env.write("x.toml", look.replace("keep =", "# keep ="));
    home.exec(&[]).code(1).stderr_has("there is no snapshot of house.proof");
    // The real restic would try again for two minutes.
    let refusing = "#!/bin/sh\n[ \"$1\" != backup ] || { echo read-only >&2; exit 1; }\nexec /usr/bin/restic \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/bin/restic", refusing, 0o755);
    home.step("prove", "", &format!("snapshot = \"{proven}\""));
    home.exec(&[]).ok().stderr_has("isn't recorded in the repository");
}
