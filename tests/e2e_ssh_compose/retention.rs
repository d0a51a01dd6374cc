//! `keep` of `runbooks/compose-save.toml`, on backups that were made on earlier days.

use runbook_tests::{DockerHost, programs};

use crate::forms::set_up;
use crate::house::{House, PASSWORD, wipe, words};

/// Lists the day and the host of each snapshot. Today's have no day.
fn snapshots(house: &House, docker: &DockerHost<'_>) -> Vec<String> {
    let list: Vec<serde_json::Value> =
        serde_json::from_str(&house.restic(docker, "snapshots --json")).expect("restic prints a list");
    let line = |snapshot: &serde_json::Value| {
        let day = snapshot["time"].as_str()?.strip_prefix("2020-01-").map_or("now", |rest| &rest[..2]);
        Some(format!("{day} {}", snapshot["hostname"].as_str()?))
    };
    let mut lines: Vec<String> = list.iter().map(|it| line(it).expect("a snapshot has a time and a host")).collect();
    lines.sort();
    lines.dedup_by(|a, b| a == b && a.ends_with("_images"));
    lines
}

#[test]
fn old_backups_go_and_all_that_the_others_need_stays() {
    let house = House::new();
    let docker = house.start_nas("h1");
    // While /run/day exists, restic dates its snapshots back.
    let restic = programs("restic").join("bin/restic");
    let dated =
        "[ \"$1\" != backup ] || [ ! -e /run/day ] || set -- \"$@\" --time \"2020-01-$(cat /run/day) 03:00:00\"";
    docker.sudo("rm /usr/bin/restic");
    house.lab.host("h1").machine().put(
        "/usr/bin/restic",
        format!("#!/bin/sh\n{dated}\nexec {restic:?} \"$@\"\n"),
        0o755,
    );
    let save_on = |day: &str| {
        docker.sudo(&format!("echo {day} > /run/day"));
        house.exec("compose-save", &[]).ok();
    };

    let oracle = set_up(&docker, &["must_be_stopped", "anonymous_volumes"]);
    save_on("01");
    let foreign = format!("RESTIC_PASSWORD={PASSWORD} restic backup -r {} --host nas /etc/hostname", house.repository);
    docker.sudo(&foreign);
    save_on("02");
    // From now on, each backup takes this stack from the second night.
    docker.sudo("cd /srv/anonymous_volumes; docker compose down --volumes; cd /; rm -r /srv/anonymous_volumes");
    save_on("03");
    docker.sudo("rm /run/day");

    let run = |verb: &str, more: &[&str]| {
        house.env.run(&[&words(&house.arguments(verb, "compose-save", &["keep=1 Daily"])), more].concat())
    };
    run("plan", &[]).ok().stdout_has("remove 2 backups of nas: 2020-01-01 03:00, 2020-01-03 03:00");
    run("exec", &["--approve", "prune"]).ok();
    let left = [
        "01 nas",
        "01 nas._images",
        "02 nas",
        "02 nas._moment",
        "02 nas.must_be_stopped",
        "now nas",
        "now nas._moment",
        "now nas.must_be_stopped",
    ];
    assert_eq!(snapshots(&house, &docker), left);
    house.restic(&docker, "check --read-data");

    wipe(&docker);
    house.exec("compose-host", &[]).ok().stderr_has("It stays down");
    assert_eq!(docker.sh("docker ps -aq -f name=anonymous_volumes"), "");
    house.exec("compose-host", &["only=[\"anonymous_volumes\"]"]).ok();
    oracle.assert_whole(&docker);
}
