//! Backups, restores and runbooks that 0.3.0 has stored. The ignored tests wrote them, with it in `RUNBOOK_TEST_BIN`.
//!
//! The lab's images get other digests each time that they're built, so restores take the newest ones.

mod v0_4;

use std::time::Duration;

use runbook_tests::{DockerHost, Fixture, LOGIN_FREE, Outcome, wait_until};

use crate::foreign::call;
use crate::forms::Form;
use crate::house::{House, wipe, words};
use crate::oracle::{Oracle, running};

const BACKUP: Fixture = Fixture("0.3.0/compose-backup");
const CUT_OFF: Fixture = Fixture("0.3.0/cut-off-restore");
const INSPECTED: Fixture = Fixture("0.3.0/inspected");

fn start_nas(house: &House) -> DockerHost<'_> {
    let docker = house.start_nas("h1");
    house.env.know_nas(house.lab.ssh());
    let nas =
        format!("[hosts.nas]\naddress = \"nas\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nlabels = [\"docker\"]\n");
    house.env.write("hosts.toml", nas);
    docker
}

fn on_laptop(house: &House, arguments: &[&str]) -> Outcome {
    Outcome::of(&mut house.env.on_laptop(arguments)).nowhere("hush-")
}

/// Checks that all of the stored backup is back, and that the stack `small` stays down until it's started.
fn assert_is_back(docker: &DockerHost<'_>) {
    assert!(running(docker).iter().all(|name| !name.starts_with("small-")), "{:?}", running(docker));
    docker.sh("cd /srv/small; docker compose up --detach");
    let names = BACKUP.read("running.txt").lines().map(str::to_owned).collect();
    Oracle::stored(&BACKUP.read("facts.tsv"), names).assert_whole(docker);
}

#[test]
#[ignore = "it writes fixtures, and needs the released program"]
fn store_backup_and_restore() {
    let house = House::new();
    let (docker, host) = (start_nas(&house), house.lab.host("h1"));
    BACKUP.write("facts.tsv", &["photos", "web", "small"].map(|kind| Form::plain(kind).set_up(&docker)).concat());
    BACKUP.write("running.txt", &running(&docker).into_iter().map(|name| name + "\n").collect::<String>());
    house.exec("compose-save", &[]).ok();
    docker.sh("cd /srv/small; docker compose stop");
    house.exec("compose-save", &[]).ok();
    house.exec("compose-prove", &[&format!("scratch={}", host.root().display())]).ok();
    BACKUP.store_host(host, "mnt/backup/restic");

    // The laptop dies when the first data are in their place. The host finishes the change that it has begun.
    wipe(&docker);
    std::fs::remove_dir_all(house.env.xdg()).expect("our own folder");
    let restore = house.arguments("exec", "compose-host", &["newest_images=true"]);
    let mut run = house.env.on_laptop(&words(&restore)).spawn().expect("it starts");
    wait_until("a folder is back", Duration::from_secs(300), || host.path("/srv/photos/.env").exists());
    run.kill().and_then(|()| run.wait()).expect("it is our child");
    std::thread::sleep(Duration::from_secs(20));
    assert_eq!(docker.sh("docker ps -aq"), "", "containers can't be stored");
    let fetched = ".runbook-restore var/lib/docker/.runbook-restore";
    CUT_OFF.store_host(host, &format!("srv var/lib/docker/volumes {fetched} var/lib/runbook* $(ls -d home/*/.local)"));
    CUT_OFF.store_laptop(&house.env);
}

#[test]
fn a_backup_with_a_stopped_stack_and_a_proof_is_restored_and_continued() {
    let house = House::without_repository(1);
    let docker = start_nas(&house);
    BACKUP.open_host(house.lab.host("h1"));
    house.env.run(&words(&house.arguments("ready", "compose-host", &[]))).stdout_has("; test restore ");
    house.exec("compose-host", &["newest_images=true"]).ok();
    assert_is_back(&docker);
    house.exec("compose-save", &[]).ok();
}

#[test]
fn a_restore_that_was_cut_off_is_resumed() {
    let house = House::without_repository(1);
    // Docker reads its list of volumes when it starts.
    drop(start_nas(&house));
    for fixture in [BACKUP, CUT_OFF] {
        fixture.open_host(house.lab.host("h1"));
    }
    let docker = house.lab.start_docker("h1");
    // The run had also made this network.
    docker.sh("docker network create --label com.docker.compose.project=photos --label com.docker.compose.network=default photos_default");
    CUT_OFF.open_laptop(&house.env);
    on_laptop(&house, &["resume"]).ok();
    assert_is_back(&docker);
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_inspected() {
    let house = House::new();
    let docker = start_nas(&house);
    // Without PostgreSQL's own files, the fixture is small.
    let save = r#"restic() { command restic "$@" --host old --exclude shop_db; }; save_with_restic"#;
    INSPECTED.write("belongings.txt", &call(&docker, &format!("set_up >&2; belongings; {save} >&2")));
    wipe(&docker);
    on_laptop(&house, &["inspect", "/mnt/backup/restic", "--to", "nas"]).ok();
    INSPECTED.store_host(house.lab.host("h1"), "mnt/backup/restic");
    for name in ["old-restore.toml", "old-prove.toml"] {
        INSPECTED.write(name, &std::fs::read_to_string(house.env.work().join(name)).expect("it was written"));
    }
}

#[test]
fn the_runbooks_that_inspect_wrote_still_restore_and_prove() {
    let house = House::without_repository(1);
    let docker = start_nas(&house);
    INSPECTED.open_host(house.lab.host("h1"));
    for name in ["old-restore.toml", "old-prove.toml"] {
        // The stored backup grows older.
        house.env.write(name, INSPECTED.read(name).replace("\"2d\"", "\"36500d\""));
        on_laptop(&house, &["exec", name]).ok();
        assert_eq!(call(&docker, "belongings"), INSPECTED.read("belongings.txt"));
    }
}
