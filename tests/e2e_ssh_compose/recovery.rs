//! `runbooks/compose-save.toml` and `runbooks/compose-host.toml` on a bad day.

use runbook_tests::{DockerHost, Outcome};

use crate::forms::{set_up, with_functions};
use crate::house::{House, belongings, lines_with, wipe, words};
use crate::oracle::{assert_kept, running};

fn with_wrong_password(house: &House, recovery: &str) -> Outcome {
    let mut command = house.env.command(&words(&house.arguments("exec", recovery, &[])));
    Outcome::of(command.env("RESTIC_PASSWORD", "wrong-password")).code(1)
}

/// Tries all that must leave a fresh host as it is.
fn assert_nothing_happens_too_early(house: &House, new: &DockerHost<'_>) {
    let fresh = belongings(new);
    with_wrong_password(house, "compose-save");
    // The nightly backup comes before the recovery. It finds no stack here, and must forget none.
    house.exec("compose-save", &[]).ok();
    with_wrong_password(house, "compose-host").stderr_has("key on nas").stderr_has("password");
    let plan = house.env.run(&words(&house.arguments("plan", "compose-host", &[])));
    plan.ok().stdout_has("photos").stdout_has("web");
    assert_eq!(belongings(new), fresh);

    new.sudo("mount -t tmpfs -o size=1m,mode=755 tmpfs /srv");
    let small = belongings(new);
    house.exec("compose-host", &[]).code(1).stderr_has("/srv");
    assert_eq!(belongings(new), small, "a disk that is too small is refused before anything changes");
    new.sudo("umount /srv");
}

/// Adds newer data, and checks that a recovery keeps and names them. Redis then has keys only in database 1.
fn assert_newer_data_stay(house: &House, new: &DockerHost<'_>) {
    with_functions(
        new,
        "sql photobase photos \"insert into markers values ('new')\"; echo new > /srv/web/html/day\n\
         inside photos-cache-1 redis-cli flushall; inside photos-cache-1 redis-cli -n 1 set marker new",
    );
    let out = house.exec("compose-host", &[]).ok().stdout_has(" 0 changed,");
    assert_kept(&out, &["/srv/web"]);
    assert_kept(&out, &["photobase", "photos_db"]);
    assert_kept(&out, &["photos-cache-1", "photos_cache"]);
    let look = "sql photobase photos 'select count(*) from markers'; cat /srv/web/html/day\n\
                inside photos-cache-1 redis-cli -n 1 get marker; inside photos-cache-1 redis-cli dbsize";
    assert_eq!(with_functions(new, look), "2\nnew\nnew\n0");
}

#[test]
fn stacks_come_back_on_another_machine() {
    let house = House::new();
    let old = house.start_nas("h1");
    let oracle = set_up(&old, &["photos", "web"]);
    old.sh("echo old > /srv/web/html/day; head -c 3000000 /dev/urandom > /srv/web/html/film");
    let image = old.sh("docker inspect -f '{{.Image}}' web-app-1");
    // A host that is off keeps nobody from saving the others. This is the only backup with the stacks.
    house.another_is_off();
    house.exec("compose-save", &[]).code(1).stderr_has("is the machine up");
    // The tag means something else by now.
    house.lab.publish("declaring", "busy:1");
    drop(old);

    let new = house.start_nas("h2");
    assert_nothing_happens_too_early(&house, &new);
    house.another_is_off();
    house.exec("compose-host", &[]).code(1).stderr_has("is the machine up");
    house.nas_is("h2");
    oracle.assert_recovered(&house, &new);
    assert_eq!(new.sh("docker inspect -f '{{.Image}}' web-app-1"), image, "the image is the one that ran");

    assert_newer_data_stay(&house, &new);

    // Somebody types one letter too many.
    new.sh("cd /srv/photos; docker compose down -v");
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &new);
    assert_eq!(new.sh("cat /srv/web/html/day"), "new");
}

#[test]
fn a_recovery_is_undone_to_restore_an_earlier_night() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let oracle = set_up(&docker, &["small"]);
    let write = |day: &str| {
        let files = format!("docker exec small-app-1 sh -c 'echo {day} | tee /files/day /data/day'");
        docker.sh(&format!("{files}; docker exec small-cache-1 redis-cli set day {day}"));
    };
    let read =
        || docker.sh("docker exec small-app-1 cat /files/day /data/day; docker exec small-cache-1 redis-cli get day");
    write("monday");
    house.exec("compose-save", &[]).ok();
    let monday = format!(
        "night={}",
        &house.restic(&docker, "snapshots --json --tag night=1").rsplit("\"short_id\":\"").next().expect("an ID")[..8]
    );
    write("tuesday");
    house.exec("compose-save", &[]).ok();
    wipe(&docker);

    let wiped = belongings(&docker);
    house.exec("compose-host", &["night=2001-02-03"]).code(1).stderr_has("2001-02-03");
    assert_eq!(belongings(&docker), wiped);
    house.exec("compose-host", &[]).ok();
    assert_eq!(read(), "tuesday\ntuesday\ntuesday");

    write("wednesday");
    house.env.run(&["undo"]).ok();
    assert_eq!(running(&docker), [].into());
    house.exec("compose-host", &[&monday]).ok();
    assert_eq!(read(), "monday\nmonday\nmonday");
    oracle.assert_whole(&docker);
    let aside = docker
        .sudo("find /srv /var/lib/docker /var/lib/runbook* -type f -name day -exec grep -l wednesday {} + || true");
    assert_eq!(aside.lines().count(), 2, "the newer files of the folder and of the volume are set aside: {aside}");
}

#[test]
fn a_broken_cache_does_not_keep_the_database_from_loading() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let mut oracle = set_up(&docker, &["fragile"]);
    oracle.save(&house, &docker);
    wipe(&docker);

    docker.sudo("mkdir /srv/switch; touch /srv/switch/broken");
    let out = house.exec("compose-host", &[]).code(1);
    assert!(lines_with(&out, "cache").iter().any(|line| out.stderr.contains(line)), "the error names it: {out}");
    oracle.assert_facts(&docker);
}
