//! Files that change while restic reads them.

use runbook_tests::{DockerHost, LAB_REGISTRY, programs};

use crate::house::{House, wipe, words};

/// The state of each kind of file, as one line for each.
const STATE: &str =
    "cd /srv/app; find data single -printf '%p %y %U %m %l\\n' | sort; cat data/kept data/*/inner single
    sqlite3 data/app.db 'select * from t'";

/// The application's work between restic's walk and the end of its snapshot.
const CHANGES: &str =
    "cd /srv/app/data; echo new > kept; rm gone; mv folder moved; rm -r became-link; ln -s /etc became-link
    echo odd > 'with
break'; chown 33 kept; echo new > ../single; sqlite3 app.db 'insert into t values (2)'";

fn start_app(house: &House) -> DockerHost<'_> {
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "mkdir -p /srv/app/data/folder /srv/app/data/became-link; cd /srv/app
         echo old | tee data/kept data/gone data/folder/inner data/became-link/passwd > single
         sqlite3 data/app.db 'create table t (n); insert into t values (1)'
         echo 'services: {{app: {{image: {LAB_REGISTRY}/busy:1, network_mode: none, volumes: [./data:/data, ./single:/single]}}}}' > compose.yaml
         docker compose up -d; rm /usr/bin/restic"
    ));
    let wrapper = format!(
        "#!/bin/sh\n{:?} \"$@\" || exit\ncase $* in *--tag=compose\\ *) [ ! -e /meanwhile ] || sh -e /meanwhile >&2 ;; esac\n",
        programs("restic").join("bin/restic")
    );
    house.lab.host("h1").machine().put("/usr/bin/restic", wrapper, 0o755);
    docker
}

fn meanwhile(house: &House, script: &str) {
    house.lab.host("h1").machine().put("/meanwhile", script, 0o644);
}

fn pauses(docker: &DockerHost<'_>) -> usize {
    docker.sh("docker events --since 1 --until $(($(date +%s) + 1)) --filter event=pause").lines().count()
}

#[test]
fn what_changes_during_the_copy_is_caught_up_in_a_pause() {
    let house = House::new();
    let docker = start_app(&house);
    meanwhile(&house, CHANGES);
    house.exec("compose-save", &[]).ok();
    let saved = docker.sudo(STATE);
    assert_eq!(pauses(&docker), 1);
    assert!(house.restic(&docker, "ls latest").contains("/srv/app/compose.yaml"), "restic alone finds the night");
    wipe(&docker);
    house.exec("compose-host", &[]).ok().nowhere("backup lacks");
    assert_eq!(docker.sudo(STATE), saved);
    assert_eq!(docker.sh("test -s /etc/passwd && echo whole"), "whole");

    // A quiet night needs no pause, and retention removes the changes with their night, but not the image.
    docker.sudo("rm /meanwhile");
    let mut night = house.arguments("exec", "compose-save", &["keep=1 last", r#"accept=["app"]"#]);
    night.push("--yes".to_owned());
    house.env.run(&words(&night)).ok();
    assert_eq!((pauses(&docker), house.snapshots(&docker).len()), (1, 3));
}

#[test]
fn many_changes_are_copied_before_the_pause_and_a_test_restore_has_them() {
    let house = House::new();
    let docker = start_app(&house);
    meanwhile(&house, &format!("head -c 60M /dev/zero > /srv/app/data/large; {CHANGES}"));
    house.exec("compose-save", &[]).ok();
    let saved = docker.sudo(STATE);
    house.lab.empty_registry();
    house.exec("compose-prove", &[]).ok().nowhere("backup lacks").nowhere("borrowed");
    house.env.run(&["status", "--json"]).stdout_has("only started");
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(docker.sudo(STATE), saved);
}

#[test]
fn a_pause_ends_at_its_limit_even_if_its_job_is_killed() {
    let house = House::new();
    let docker = start_app(&house);
    let file = std::fs::read_to_string(house.env.work().join("compose-save.toml")).expect("it was copied");
    house.env.write("compose-save.toml", file.replace("\npause = ", "\npause_limit = \"2s\"\npause = "));
    meanwhile(&house, "date +%N > /srv/app/data/kept");
    // The first one only goes on once the watchdog has ended the pause.
    for tar in ["while docker ps -q -f status=paused | grep -q .; do sleep 0.2; done", "kill -9 $PPID"] {
        house.lab.host("h1").machine().put("/usr/local/bin/tar", format!("#!/bin/sh\n{tar}\n"), 0o755);
        house.exec("compose-save", &[]).code(1).stderr_has("inconsistent");
        docker.wait_for("docker ps -q -f status=running | grep .");
    }
    assert_eq!(pauses(&docker), 2);
    assert_eq!(house.restic(&docker, "snapshots --json --tag incomplete").matches("short_id").count(), 2);
    docker.sudo("rm /usr/local/bin/tar");
    wipe(&docker);
    house.exec("compose-host", &[]).code(1).stderr_has("may be torn");
    house.env.run(&["resume", "--yes"]).code(1).stderr_has("may be torn");
    assert_eq!(docker.sh("docker ps -aq"), "");
    house.exec("compose-host", &[r#"accept=["app"]"#]).ok().stderr_has("may be torn");
}

#[test]
fn a_night_that_was_cut_off_before_it_had_caught_up_is_passed_over() {
    let house = House::new();
    let docker = start_app(&house);
    house.exec("compose-save", &[]).ok();
    let whole = docker.sudo(STATE);
    docker.sudo("echo torn > /srv/app/data/added");
    meanwhile(&house, "touch /cut; sleep 600");
    let run = house.env.start(&words(&house.arguments("exec", "compose-save", &[])));
    docker.wait_for("test -e /cut");
    run.signal(rustix::process::Signal::KILL);
    drop(run.wait());
    drop(docker);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok().stderr_has("was cut off");
    assert_eq!(new.sudo(STATE), whole);
}

#[test]
fn a_stack_that_syncs_gets_all_of_its_data_from_one_moment() {
    let house = House::new();
    house.lab.publish("busybox", "syncthing:1");
    let docker = start_app(&house);
    docker.sudo(
        "cd /srv/app; mkdir /srv/Downloads; echo a > /srv/Downloads/a
         sed -i 's|busy:1|syncthing:1|; s|./single:|/srv/Downloads:/downloads, &|' compose.yaml; docker compose up -d",
    );
    meanwhile(&house, "echo b > /srv/Downloads/b");
    house.exec("compose-save", &[]).ok();
    docker.sudo("rm /srv/Downloads/*");
    house.exec("compose-host", &[]).code(1).stderr_has("may delete newer files");
    assert_eq!(docker.sh("ls /srv/Downloads"), "");
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(docker.sh("ls /srv/Downloads"), "a\nb");

    docker.sudo("rm /meanwhile; for n in $(seq 30); do seq 9999 > /srv/app/data/file$n; done");
    house.exec("compose-save", &[]).ok();
    docker.sudo("rm -r /srv/app/data/*");
    house.exec("compose-save", &[]).code(1);
    wipe(&docker);
    house.exec("compose-host", &[]).code(1).stderr_has("from an earlier night than its other data");
    assert_eq!(docker.sh("docker ps -q"), "");
}

#[test]
fn an_update_neither_pauses_nor_saves_images_until_the_owner_agrees() {
    let house = House::new();
    let docker = start_app(&house);
    meanwhile(&house, "date +%N > /srv/app/data/kept");
    // The first backup is made by a step that sets neither `pause` nor `images`.
    let shipped = std::fs::read_to_string(house.env.work().join("compose-save.toml")).expect("it was copied");
    let without_choices =
        shipped.replace("pause = \"{{ inputs.pause }}\"\n", "").replace("images = \"{{ inputs.images }}\"\n", "");
    for runbook in [without_choices, shipped] {
        house.env.write("compose-save.toml", runbook);
        house.exec("compose-save", &[]).ok().stderr_has("pause=yes").stderr_has("images=all");
    }
    assert_eq!((pauses(&docker), house.snapshots(&docker).len()), (0, 2));
    house.lab.empty_registry();
    house.exec("compose-prove", &[]).code(1).stderr_has("nor a registry has the image");

    house.exec("compose-save", &["pause=yes", "images=local"]).ok();
    house.exec("compose-save", &[]).ok().nowhere("pause=yes");
    house.exec("compose-save", &[r#"hold={"app": "live"}"#]).ok();
    assert_eq!(pauses(&docker), 2);
    assert_eq!(house.restic(&docker, "snapshots --json --host nas._images").matches("short_id").count(), 1);
    house.exec("compose-prove", &[]).ok();
}

#[test]
fn a_server_that_has_never_been_dumped_is_saved_as_files() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let oracle = crate::forms::set_up(&docker, &["fragile"]);
    docker.sh("docker exec fragile-db-1 rm /usr/local/bin/pg_dump");
    house.exec("compose-save", &[]).ok().stderr_has("stopped while its files are read");
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &docker);
}

#[test]
fn a_container_that_did_not_start_after_its_stop_is_started_the_next_night() {
    let house = House::new();
    let docker = start_app(&house);
    let broken = "#!/bin/sh\n[ $1 != start ] && exec /usr/bin/docker \"$@\"\n";
    house.lab.host("h1").machine().put("/usr/local/bin/docker", broken, 0o755);
    house.exec("compose-save", &[r#"hold={"app": "stop"}"#]).code(1);
    house.exec("compose-save", &[]).code(1).stderr_has("don't start again");
    docker.sudo("rm /usr/local/bin/docker");
    house.exec("compose-save", &[]).ok();
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(docker.sh("docker ps --format '{{.Names}}'"), "app-app-1");
}

#[test]
fn a_renamed_folder_is_caught_up_and_a_synced_hole_needs_all_of_its_files() {
    let house = House::new();
    house.lab.publish("busybox", "syncthing:1");
    let docker = start_app(&house);
    docker.sudo(
        r#"cd /srv/app; sed -i s/busy:1/syncthing:1/ compose.yaml; docker compose up -d; touch data/a.mkv data/b.mkv
         for n in $(seq 99); do seq 999 > data/folder/$n; done
         sed -i '1a case $* in *--tag=compose\\ *) mv /srv/app/data/folder /srv/away ;; esac' /usr/bin/restic"#,
    );
    meanwhile(&house, "mv /srv/away /srv/app/data/moved");
    house.exec("compose-save", &[r#"exclude=["*.mkv"]"#]).ok();
    let saved = docker.sudo(STATE);
    wipe(&docker);
    house.exec("compose-host", &[]).code(1).stderr_has("*.mkv");
    docker.sudo("touch /srv/app/data/a.mkv");
    house.env.run(&["resume"]).code(1).stderr_has("Only 1 of its 2 files");
    docker.sudo("touch /srv/app/data/b.mkv");
    house.env.run(&["resume"]).ok();
    assert_eq!(docker.sudo(STATE), saved);
}

#[test]
fn a_folder_that_was_moved_away_and_back_is_caught_up() {
    let house = House::new();
    let docker = start_app(&house);
    docker
        .sudo(r"sed -i '1a case $* in *--tag=compose\\ *) mv /srv/app/data/folder /srv/away ;; esac' /usr/bin/restic");
    meanwhile(&house, "mv /srv/away /srv/app/data/folder; touch /srv/app/data/folder/added");
    // The first pause fails, too.
    let busy = "#!/bin/sh\n{ [ $1 != pause ] || ! mkdir /tried; } && exec /usr/bin/docker \"$@\"\n";
    house.lab.host("h1").machine().put("/usr/local/bin/docker", busy, 0o755);
    house.exec("compose-save", &[]).ok();
    let saved = docker.sudo(STATE);
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!((docker.sudo(STATE), pauses(&docker)), (saved, 1));
}

#[test]
fn a_file_that_cannot_be_read_fails_the_night_unless_it_has_vanished() {
    let house = House::new();
    let docker = start_app(&house);
    docker.sudo(r"cd /srv/app/data; echo x > 'Q&A'; chmod 0 'Q&A'");
    let restic = programs("restic").join("bin/restic");
    let wrapper = format!(
        "#!/bin/sh\nsetpriv --bounding-set -dac_override,-dac_read_search {restic:?} \"$@\"; code=$?
         [ $code != 3 ] || sh /meanwhile; exit $code"
    );
    house.lab.host("h1").machine().put("/usr/bin/restic", wrapper, 0o755);
    meanwhile(&house, "true");
    house.exec("compose-save", &[]).code(1).stderr_has("can't be read: /srv/app/data/Q&A");
    meanwhile(&house, "rm /srv/app/data/Q*");
    house.exec("compose-save", &[]).ok();
}

#[test]
fn files_that_restic_has_missed_hold_up_the_recovery() {
    let house = House::new();
    let docker = start_app(&house);
    docker.sudo(r#"sed -i '1a case $* in *--tag=compose\\ *) set -- "$@" --exclude=inner ;; esac' /usr/bin/restic"#);
    meanwhile(&house, "echo new > /srv/app/data/kept");
    house.exec("compose-save", &[]).ok();
    wipe(&docker);
    house.exec("compose-host", &[]).code(1).stderr_has("folder/inner");
    house.env.run(&["resume", "--yes"]).code(1).stderr_has("folder/inner");
    house.exec("compose-host", &[r#"accept=["app"]"#]).ok().stderr_has("folder/inner");
}

#[test]
fn a_night_that_was_killed_in_its_pause_is_whole_after_resume() {
    let house = House::new();
    let docker = start_app(&house);
    meanwhile(&house, CHANGES);
    let tar = "#!/bin/sh\n/usr/bin/tar \"$@\"; rm $0; touch /cut; until [ -e /killed ]; do sleep 0.1; done\n";
    house.lab.host("h1").machine().put("/usr/local/bin/tar", tar, 0o755);
    let run = house.env.start(&words(&house.arguments("exec", "compose-save", &[])));
    docker.wait_for("test -e /cut");
    run.signal(rustix::process::Signal::KILL);
    drop(run.wait());
    docker.sudo("touch /killed");
    house.env.run(&["resume"]).ok();
    let saved = docker.sudo(STATE);
    drop(docker);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    assert_eq!(new.sudo(STATE), saved);
}

#[test]
fn the_rows_of_a_server_are_from_the_same_moment_as_the_files() {
    let house = House::new();
    let old = start_app(&house);
    let ask = |sql: &str| {
        format!(
            "docker exec app-pg-1 psql -U app -qAtc \"{sql}\"
             docker exec -e MYSQL_PWD=hush-db app-my-1 mysql -h 127.0.0.1 -N app -e \"{sql}\""
        )
    };
    old.sudo(&format!(
        "cd /srv/app; cat > compose.override.yaml << END
services:
  pg: {{image: '{LAB_REGISTRY}/postgres:18', environment: [POSTGRES_USER=app, POSTGRES_DB=app, POSTGRES_PASSWORD=hush-db]}}
  my: {{image: '{LAB_REGISTRY}/mysql:9', environment: [MYSQL_DATABASE=app, MYSQL_USER=app, MYSQL_PASSWORD=hush-db, MYSQL_ROOT_PASSWORD=hush-db]}}
END
docker compose up -d"
    ));
    old.wait_for("docker exec app-pg-1 pg_isready -h 127.0.0.1");
    old.wait_for(&ask("select 1"));
    old.sh(&ask("create table files (name text); insert into files values ('gone')"));
    meanwhile(&house, &format!("cd /srv/app/data; mv gone renamed; {}", ask("update files set name = 'renamed'")));
    house.exec("compose-save", &[]).ok();
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    assert_eq!(
        new.sh(&format!("cat /srv/app/data/renamed; {}", ask("select name from files"))),
        "old\nrenamed\nrenamed"
    );
}

#[test]
fn a_server_that_is_reached_through_a_port_of_the_host_is_dumped_again_too() {
    let house = House::new();
    let old = start_app(&house);
    let ask = |sql: &str| format!("docker exec shared psql -U app -qAtc \"{sql}\"");
    old.sudo(&format!(
        "cd /srv/app; sed -i s/none/host/ compose.yaml; docker compose up -d -t 0; docker network create apart
         docker run -d --name shared --network apart -p 15432:5432 -e POSTGRES_USER=app -e POSTGRES_DB=app \
           -e POSTGRES_PASSWORD=hush-db {LAB_REGISTRY}/postgres:18"
    ));
    old.wait_for("docker exec shared pg_isready -h 127.0.0.1");
    old.sh(&ask("create table files (name text); insert into files values ('gone')"));
    meanwhile(&house, "echo new > /srv/app/data/kept");
    house.exec("compose-save", &[]).ok().stderr_has("the dump of shared is a little older");
    old.sh("docker exec -d app-app-1 sh -c 'while :; do sleep 50 | nc 127.0.0.1 15432; done'");
    meanwhile(&house, &format!("cd /srv/app/data; mv gone renamed; {}", ask("update files set name = 'renamed'")));
    house.exec("compose-save", &[]).ok();
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    assert_eq!(new.sh(&format!("cat /srv/app/data/renamed; {}", ask("select name from files"))), "old\nrenamed");
}
