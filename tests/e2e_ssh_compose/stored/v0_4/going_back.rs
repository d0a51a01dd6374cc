//! Two runs of `runbook restore shop` after a bad update: one that was cut off, and one that has finished.

use std::time::Duration;

use runbook_tests::{DockerHost, Fixture, Running, target_dir, tests_dir, wait_until};
use rustix::process::Signal;

use super::{SERVICE, make_image};
use crate::house::{House, words};
use crate::stored::{on_laptop, start_nas};

const CUT_OFF: Fixture = Fixture("0.4.0/cut-off-going-back");
const FINISHED: Fixture = Fixture("0.4.0/finished-going-back");

/// Hangs once the first of the saved data are in their place.
const HANGING_MV: &str = r#"#!/bin/sh
/usr/bin/mv "$@" || exit
case $* in *.runbook-restore/*" /srv/shop"*) touch /cut; sleep 600 ;; esac
"#;

fn state(docker: &DockerHost<'_>) -> String {
    docker.sudo(
        "cd /srv/shop; export LC_ALL=C; find . -printf '%p %y %U %m\\n' | sort
         find . -type f ! -name shop.db -exec cksum {} + | sort -k 3; sqlite3 data/shop.db 'select * from orders'
         docker exec shop-app-1 sh -c 'grep -r . /edition /data/prices /uploads | sort; echo $RELEASE'",
    )
}

/// Saves the shop's first version, and updates it. Stores both states, as `saved.txt` and `updated.txt`.
fn save_and_update(fixture: Fixture, house: &House, docker: &DockerHost<'_>) {
    make_image(docker, "shop", "first");
    docker.sudo(&format!(
        r#"mkdir -p /srv/shop/data; cd /srv/shop; echo cheap > data/prices; echo old > data/removed; chown -R 33 data
        sqlite3 data/shop.db "create table orders as select 'tea' as name"
        cat > compose.yaml << END
services:
  app: {{ image: shop, environment: [RELEASE=1], {SERVICE}, ./data:/data, 'uploads:/uploads'] }}
volumes: {{ uploads: {{}} }}
END
        docker compose up -d; docker exec shop-app-1 sh -c 'echo first > /uploads/a'"#
    ));
    fixture.write("saved.txt", &state(docker));
    on_laptop(house, &words(&house.arguments("exec", "compose-save", &[]))).ok();

    make_image(docker, "shop", "second");
    docker.sudo(
        r#"cd /srv/shop; sed -i s/RELEASE=1/RELEASE=2/ compose.yaml; docker compose up -d; docker image prune -f
        echo dear > data/prices; rm data/removed; echo new > data/added
        sqlite3 data/shop.db "insert into orders values ('jam')"
        docker exec shop-app-1 sh -c 'echo second | tee /uploads/a /uploads/b'"#,
    );
    fixture.write("updated.txt", &state(docker));
    // A resume or an undo would wait for the mounts that the journal names, and these differ between computers.
    docker.sudo(&format!("umount --lazy {:?} {:?}", target_dir(), tests_dir().with_file_name("")));
}

/// Stores the controller, and all of the host but its containers.
fn store(fixture: Fixture, house: &House, docker: &DockerHost<'_>) {
    docker.sudo("docker save -o /root/images.tar $(docker images --format '{{.Repository}}:{{.Tag}}')");
    let of_docker = "root/images.tar var/lib/docker/engine-id var/lib/docker/volumes";
    let hidden = "$(ls -d .runbook-* var/lib/docker/.runbook-* home/*/.local)";
    let paths = format!("--exclude=backingFsBlockDev mnt/backup/restic srv var/lib/runbook* {of_docker} {hidden}");
    fixture.store_host(house.lab.host("h1"), &paths);
    fixture.store_laptop_xz(&house.env);
}

fn open(fixture: Fixture, house: &House) -> DockerHost<'_> {
    // Docker reads its id and its list of volumes when it starts.
    drop(start_nas(house));
    fixture.open_host(house.lab.host("h1"));
    fixture.open_laptop_xz(&house.env);
    let docker = house.lab.start_docker("h1");
    docker.sudo("docker load -i /root/images.tar");
    docker
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_cut_off() {
    let house = House::new();
    let docker = start_nas(&house);
    let host = house.lab.host("h1");
    save_and_update(CUT_OFF, &house, &docker);
    host.machine().put("/usr/local/bin/mv", HANGING_MV, 0o755);
    let mut run = Running::start(&mut house.env.on_laptop(&["restore", "shop", "--yes"]));
    wait_until("the first data are back", Duration::from_secs(300), || host.path("/cut").exists() || !run.is_running());
    assert!(run.is_running(), "{}", run.wait());
    run.signal(Signal::KILL);
    drop(run.wait());
    assert_eq!(docker.sh("docker ps -aq"), "", "containers can't be stored");
    // The host's part of the run still hangs, so its files are as after a power cut.
    store(CUT_OFF, &house, &docker);
}

#[test]
fn a_restore_of_a_stack_that_was_cut_off_is_resumed() {
    let house = House::without_repository(1);
    let docker = open(CUT_OFF, &house);
    on_laptop(&house, &["resume"]).ok();
    assert_eq!(state(&docker), CUT_OFF.read("saved.txt"));
    // The replaced data are still aside, in the stack's folder and in its volume.
    let aside = "cat /var/lib/runbook-compose/before-*/srv/shop/data/prices
        cat /var/lib/docker/.runbook-before-*/var/lib/docker/volumes/shop_uploads/_data/b";
    assert_eq!(docker.sudo(aside), "dear\nsecond");
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_finished() {
    let house = House::new();
    let docker = start_nas(&house);
    save_and_update(FINISHED, &house, &docker);
    on_laptop(&house, &["restore", "shop", "--yes"]).ok();
    store(FINISHED, &house, &docker);
}

#[test]
fn a_finished_restore_of_a_stack_is_undone() {
    let house = House::without_repository(1);
    let docker = open(FINISHED, &house);
    // The restore had made the container in the same way.
    docker.sudo("cd /srv/shop; docker compose up -d");
    assert_eq!(state(&docker), FINISHED.read("saved.txt"));

    docker.sudo("echo written since the restore > /srv/shop/data/late");
    on_laptop(&house, &["undo"]).ok();
    assert_eq!(state(&docker), FINISHED.read("updated.txt"));
    let kept = docker.sudo("find / -xdev -name late -path '*/shop/data/*' -exec cat {} +");
    assert_eq!(kept, "written since the restore");
}
