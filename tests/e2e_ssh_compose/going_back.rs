//! `runbook backup`, `snapshots` and `restore`: a bad update, and deleted files.

use std::time::Duration;

use runbook_tests::{DockerHost, LAB_REGISTRY, MachineSpec, Served, System, create_restic_repository, wait_until};
use rustix::process::Signal;

use crate::browser::Browser;
use crate::house::{House, PASSWORD};
use crate::repositories::{SUMS, start_photos};

/// The shop's second version renames a column, without which the first one doesn't start.
const SHOP: &str = r#"
mkdir -p /srv/shop/uploads/cache /srv/common; cd /srv/shop
echo first > uploads/a; echo cached > uploads/cache/a; echo first > /srv/common/a; chown -R 33 uploads
cat > start <<'F'
until psql -c "create table if not exists orders as select 'tea' as name"; do sleep 1; done
[ $VERSION = 1 ] || psql -c 'alter table orders rename name to title'
psql -c "select $([ $VERSION = 1 ] && echo name || echo title) from orders" && touch /tmp/up && exec sleep 1d
F
cat > compose.yaml <<F
services:
  db: { image: $REGISTRY/postgres:18, restart: always, volumes: ['db:/var/lib/postgresql'],
    environment: [POSTGRES_USER=a, POSTGRES_DB=shop, POSTGRES_PASSWORD=hush-db] }
  app: { image: shop, restart: always, entrypoint: [sh, /start], stop_signal: KILL, depends_on: [db],
    volumes: [./start:/start, ./uploads:/uploads, /srv/common:/common, /sessions],
    environment: [PGHOST=db, PGUSER=a, PGDATABASE=shop, PGPASSWORD=hush-db] }
volumes: { db: {} }
F
docker run -d --name other --restart always --network none --stop-signal KILL -v /srv/common:/data $REGISTRY/busy:1
"#;

const SQL: &str = "docker exec shop-db-1 psql -U a shop -Ac";

/// Installs a version of the shop, and removes the image of the one before.
fn install(docker: &DockerHost<'_>, version: u8) {
    docker.sudo(&format!(
        "cd /srv/shop; docker create --name base {LAB_REGISTRY}/postgres:18; docker commit -c 'ENV VERSION={version}' base shop
         docker rm -v base; echo '# {version}' >> compose.yaml; docker compose up -d; docker image prune -f
         docker exec shop-app-1 sh -c 'echo {version} > /sessions/{version}'"
    ));
}

fn state(docker: &DockerHost<'_>) -> String {
    docker.wait_for(&format!("docker exec shop-app-1 test -e /tmp/up && {SQL} 'table orders'"));
    docker.sudo(&format!(
        "{SQL} 'table orders'; docker exec shop-app-1 sh -c 'echo $VERSION; cat /sessions/*'; docker images -q shop
         find /srv/shop -printf '%p %U %m\\n' -type f -exec cksum {{}} + | sort"
    ))
}

fn night(house: &House, what: &str, index: usize) -> String {
    let listed = house.env.run(&["snapshots", what, "--json"]).ok();
    let listed: serde_json::Value = serde_json::from_str(&listed.stdout).expect("it is JSON");
    listed["nights"][index]["id"].as_str().expect("it has one").to_owned()
}

/// Saves the first version, and updates it. Returns both states.
fn save_and_update(house: &House, docker: &DockerHost<'_>) -> [String; 2] {
    docker.sudo(&format!("REGISTRY={LAB_REGISTRY}\n{SHOP}"));
    install(docker, 1);
    let old = state(docker);
    house.exec("compose-save", &["images=local", r#"exclude=["/srv/shop/uploads/cache"]"#]).ok();
    install(docker, 2);
    state(docker);
    docker.sudo(&format!(
        "{SQL} \"insert into orders values ('jam')\"; echo later | tee /srv/shop/uploads/b /srv/common/a"
    ));
    [old, state(docker)]
}

#[test]
fn a_bad_update_goes_back_and_forward_again() {
    let house = House::new();
    let (env, docker) = (&house.env, house.start_nas("h1"));
    let [old, new] = save_and_update(&house, &docker);
    house.exec("compose-host", &[]).ok().nowhere("Recovered");
    env.run(&["report", "--html", "idle.html"]).ok();
    env.other(&["cat", "idle.html"]).ok().stdout_has("Nothing was restored").nowhere("Recovered");
    env.at_a_terminal(&["restore", "shop"], &[("[y/n] ", "n")]).code(6).stdout_has("/srv/common stays");
    env.at_a_terminal(&["restore", "shop", "today"], &[("[y/n] ", "y")]).ok().nowhere("hush-");
    house.assert_no_secret_in_journal();
    assert_eq!((state(&docker), docker.sudo("cat /srv/common/a")), (old.clone(), "later".to_owned()));
    env.run(&["undo"]).ok();
    assert_eq!(state(&docker), new);

    // The night after the update has it, and the one after the way back raises no alarm.
    docker.sudo(&format!(
        "{SQL} 'insert into orders select generate_series(1, 499)'; cd /srv/shop/uploads; seq 150 | split -l 1"
    ));
    env.run(&["backup", "shop"]).ok();
    let listed = env.run(&["snapshots", "shop", "--json"]).ok().stdout_has("+500 rows, shop has a new shop");
    let listed: serde_json::Value = serde_json::from_str(&listed.stdout).expect("it is JSON");
    env.run(&["restore", "shop", listed["nights"][0]["id"].as_str().expect("it has one"), "--yes"]).ok();
    env.run(&["backup"]).ok();
    docker.sudo(&format!("{SQL} 'delete from orders'"));
    env.run(&["restore", "shop-db-1/shop", "--yes"]).ok();
    assert_eq!(state(&docker), old);
    env.run(&["restore", "shop", "--to", "/root/old", "--yes"]).ok();
    assert_eq!(docker.sudo("cd /root/old/shop; test -s postgres-shop-db-1-shop/dump; cat srv-shop/uploads/a"), "first");
}

#[test]
fn a_power_cut_on_the_way_back_loses_neither_state() {
    let mut house = House::with_system(1, MachineSpec { disk: true, ..System::DOCKER.into() });
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let mut docker = house.start_nas("h1");
    let [old, new] = save_and_update(&house, &docker);
    for (moment, resumes) in
        [("*compose.yaml*before-*", false), ("*uploads/a*before-*", true), ("*moving*/start", true)]
    {
        let stop = format!(
            "#!/bin/sh\n/usr/bin/mv \"$@\" || exit\ncase $* in {moment}) mkdir /cut || exit 0; sleep 600; esac\n"
        );
        house.lab.host("h1").machine().put("/usr/local/bin/mv", stop, 0o755);
        docker.sudo("rm -rf /cut; sync -f /");
        let (mut run, cut) = (house.env.start(&["restore", "shop", "--yes"]), house.lab.host("h1").path("/cut"));
        wait_until("the moment has come", Duration::from_secs(300), || cut.exists() || !run.is_running());
        assert!(run.is_running(), "{moment}: {}", run.wait());
        run.signal(Signal::KILL);
        drop(run.wait());
        docker.lose_power();
        house.lab.ssh_mut().host_mut("h1").cut_power();

        docker = house.start_nas("h1");
        if resumes {
            let out = house.env.run(&["resume"]).ok();
            assert_eq!(state(&docker), old, "{moment}: {out}");
        } else {
            house.env.run(&["undo"]).code(5);
            let run = house.env.last_run().file_name().unwrap_or_default().to_string_lossy().into_owned();
            house.env.run(&["resolve", &run, "set_aside", "--not-done", "--because", "it broke off"]).ok();
        }
        let out = house.env.run(&["undo"]).ok();
        assert_eq!(state(&docker), new, "{moment}: {out}");
    }
}

#[test]
fn files_and_folders_come_back_from_the_right_night() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    let restore = |words: &[&str]| env.run(&[&["restore", "--yes"], words].concat());
    let odd = "/srv/photos/data/a [1] {{ b }}*";
    docker.sudo(&format!("echo one > '{odd}'; sqlite3 /srv/photos/data/app.db 'create table t as select 1'"));
    house.exec("compose-save", &[r#"hold={"photos": "stop"}"#]).ok();
    docker.sudo(&format!("echo second > '{odd}'"));
    env.run(&["backup"]).ok();
    docker.sudo(&format!("rm '{odd}'"));
    env.run(&["backup"]).ok();
    env.run(&["snapshots", odd]).ok().stdout_has("4 B").stdout_has("7 B").stdout_has("gone afterwards");
    env.run(&["snapshots", "/srv/photos/data", "today"]).ok().stdout_has("list-9");

    let (started, saved) = ("docker inspect -f '{{.State.StartedAt}}' photos-app-1", docker.sudo(SUMS));
    let since = docker.sudo(started);
    restore(&[odd]).ok();
    assert_eq!(docker.sudo(&format!("cat '{odd}'; {started}")), format!("second\n{since}"));
    for wrong in [
        &["/srv/photos/data/dog"][..],
        &["fotos"],
        &["photos", "yesterday"],
        &["photos", "soon"],
        &["/srv/photos/../../etc"],
    ] {
        restore(wrong).code(1);
    }

    // A night after the loss is passed over.
    let lost = docker.sudo(&format!("rm /srv/photos/data/*; echo new > /srv/photos/data/new; {SUMS}"));
    env.run(&["backup"]).code(1);
    env.run(&["snapshots"]).ok().stdout_has("suspect");
    restore(&["/srv/photos/data/"]).ok();
    assert_eq!(
        (docker.sudo(SUMS), docker.sudo("docker exec photos-app-1 head -n 1 /data/list-9")),
        (saved.clone(), "9".to_owned())
    );
    env.run(&["undo"]).ok();
    assert_eq!(docker.sudo(SUMS), lost);
    restore(&["/srv/photos/data", "--beside"]).ok();
    assert_eq!(docker.sudo("cd /srv/photos/data.2*; sha256sum *"), saved);
}

#[test]
fn a_file_is_restored_in_a_browser() {
    let house = House::new();
    let docker = start_photos(&house);
    house.exec("compose-save", &[]).ok();
    let saved = docker.sudo(&format!("{SUMS}; rm cat"));
    let (server, mut browser) = (Served::start(&house.env, &[]), Browser::start(&house.env));
    browser.open(&server.link);
    browser.press("Get something back");
    for (step, (sign, button)) in [
        ("Choose a night", "nas, "),
        ("stack: busy", "nas:/srv/photos"),
        ("compose.yaml", "data"),
        ("list-9", "cat"),
        ("data/cat", "Restore it in"),
        ("Start this plan?", "Start the run"),
    ]
    .into_iter()
    .enumerate()
    {
        browser.sees(sign);
        browser.looks_right(&format!("restore-{step}"));
        browser.press(button);
    }
    browser.sees("succeeded: 1 steps, 1 changed");
    assert_eq!(docker.sudo(SUMS), saved);
}

#[test]
fn a_runbook_of_ones_own_gets_the_commands_too() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    env.other(&["sh", "-c", "rm compose-*"]).ok();
    env.write("key", PASSWORD);
    env.write(
        "own.toml",
        "schema = 1\nname = 'own'\ninventory = 'hosts.toml'\ninputs.key = { type = 'secret', from.file = 'key' }\n\
         [[step]]\nid = 'save'\nuses = 'backup/save'\non = 'nas'\n\
         with = { repository = '/mnt/backup/restic', password = '{{ inputs.key }}', name = 'pictures', paths = ['/srv/photos'], \
         stop_containers = ['photos-app-1'] }\n",
    );
    env.run(&["backup"]).ok();
    let saved = docker.sudo(&format!("{SUMS}; echo spoiled > cat"));
    env.run(&["restore", "/srv/photos/data/cat", "--yes"]).ok();
    assert_eq!(docker.sudo(&format!("{SUMS} | grep -v before")), saved);
    let failing = "#!/bin/sh\n[ $1 != stop ] && exec /usr/bin/docker \"$@\"\necho out of order >&2; exit 1\n";
    house.lab.host("h1").machine().put("/usr/local/bin/docker", failing, 0o755);
    let said = env.run(&["undo"]).code(5).to_string();
    assert!(said.contains("out of order") && said.len() < 3000, "{said}");
    docker.sudo("rm /usr/local/bin/docker");
    env.run(&["undo"]).ok();
    assert_eq!(docker.sudo("docker exec photos-app-1 cat /data/cat"), "spoiled");

    docker.sudo("seq 150 | split -l 1 - /srv/photos/data/x");
    env.run(&["backup"]).ok();
    env.run(&["restore", "/srv/photos", &night(&house, "/srv/photos", 0), "--yes"]).ok();
    env.run(&["backup"]).ok();
}

#[test]
fn neighbours_keep_their_network_and_their_data_and_no_restore_buries_another() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    docker.sudo("cd /srv/photos; mkdir inner; touch inner/compose.yaml inner/old");
    house.exec("compose-save", &[]).ok();
    docker.sudo(&format!(
        "docker run -d --name guest --stop-signal KILL --network container:photos-app-1 {LAB_REGISTRY}/busy:1"
    ));
    env.run(&["restore", "/srv/photos/data/cat", "--yes"]).ok();
    docker.sudo("docker exec photos-app-1 true; [ $(docker inspect -f '/proc/{{.State.Pid}}/ns/net' guest photos-app-1 | xargs readlink | uniq | wc -l) = 1 ]");
    env.run(&["restore", "photos", "--plan"]).code(1).nowhere("no outputs");

    docker.sudo("docker rm -f guest; cd /srv/photos; mv inner/old inner/new; echo now > data/cat");
    let failing = "#!/bin/sh\ncase $* in *' up '*) exit 1; esac\nexec /usr/bin/docker \"$@\"\n";
    house.lab.host("h1").machine().put("/usr/local/bin/docker", failing, 0o755);
    env.run(&["restore", "photos", "--yes"]).code(1);
    assert_eq!(docker.sudo("rm /usr/local/bin/docker; ls /srv/photos/inner"), "compose.yaml\nnew");
    env.run(&["restore", "photos", "--yes"]).code(4).stderr_has("stopped halfway");
    env.run(&["undo"]).ok();
    assert_eq!(docker.sudo("docker exec photos-app-1 cat /data/cat"), "now");
    env.run(&["restore", "photos", "--yes"]).ok();
}

#[test]
fn changes_to_the_host_since_the_night_are_respected() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    docker.sudo(
        "mkdir -p /mnt/a /mnt/b /mnt/disk; mount -t tmpfs none /mnt/disk; mkdir /mnt/disk/c; cd /srv/photos
         echo old | tee /mnt/a/old /mnt/b/old /mnt/disk/c/old
         sed -i 's|:/data|&, /mnt/a:/a, /mnt/b:/b, /mnt/disk/c:/c|' compose.yaml; docker compose up -d",
    );
    house.exec("compose-save", &[]).ok();
    let add_stack_that_is_down = |name: &str, mount: &str| {
        docker.sudo(&format!(
            "mkdir /srv/{name}; cd /srv/{name}; echo TOP=/mnt > .env; echo new > /mnt/{name}/new
             echo 'services: {{app: {{image: {LAB_REGISTRY}/busy:1, volumes: [{mount}:/data]}}}}' > compose.yaml"
        ))
    };
    // Only a later night knows the first stack's path, and no night knows the second stack.
    add_stack_that_is_down("a", "$TOP/a");
    docker.sudo("cd /srv/photos; mv data /mnt/big; ln -s /mnt/big data; docker compose restart");
    house.exec("compose-save", &[]).ok();
    add_stack_that_is_down("b", "/mnt/b");
    for index in [1, 0] {
        env.run(&["restore", "photos", &night(&house, "photos", index), "--yes"]).ok();
        assert_eq!(docker.sudo("docker exec photos-app-1 sh -c 'test -s /data/cat && cat /a/new /b/new'"), "new\nnew");
    }
    let below = docker.sudo("docker stop photos-app-1 >&2; umount /mnt/disk; find /mnt/disk");
    env.run(&["restore", "/mnt/disk/c", "--yes"]).code(1).stderr_has("isn't mounted");
    assert_eq!(docker.sudo("find /mnt/disk"), below);
}

#[test]
fn an_undone_rollback_excuses_no_loss() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    house.exec("compose-save", &[r#"hold={"photos": "stop"}"#]).ok();
    docker.sudo("cd /srv/photos/data; seq 150 | split -l 1");
    house.exec("compose-save", &[]).ok();
    let restore = ["restore", "/srv/photos/data", &night(&house, "photos", 0), "--yes"];
    env.run(&restore).ok();
    env.run(&["undo", "--yes"]).ok();
    docker.sudo("rm /srv/photos/data/x*");
    house.exec("compose-save", &[]).code(1);
    env.run(&restore).ok();
    house.exec("compose-save", &[]).ok();
}

#[test]
fn a_recovery_takes_what_has_gone_back() {
    let house = House::new();
    let (env, docker) = (&house.env, house.start_nas("h1"));
    docker.sudo(&format!("REGISTRY={LAB_REGISTRY}\n{SHOP}\nseq 8 | split -l 1 - uploads/"));
    install(&docker, 1);
    let old = state(&docker);
    let save = || house.exec("compose-save", &["images=local"]);
    save().ok();
    let first = night(&house, "shop", 0);
    let flood = |more: &str| {
        state(&docker);
        docker.sudo(&format!(
            "{SQL} 'insert into orders select generate_series(1, 499)'; seq 150 | split -l 1 - /srv/shop/uploads/cache/x; {more}"
        ));
        save().ok();
        state(&docker);
    };
    flood(&format!("{SQL} 'create database more' -c '\\c more' -c 'create table t as select 1'"));
    env.run(&["restore", "shop", &first, "--yes"]).ok();
    save().ok();

    flood("");
    for part in ["shop-db-1/shop", "/srv/shop/uploads/cache"] {
        env.run(&["restore", part, &first, "--yes"]).ok();
    }
    // The rollback of one folder excuses no loss beside it.
    docker.sudo("mkdir /away; mv /srv/shop/uploads/a* /away");
    save().code(1).stderr_has("/srv/shop/uploads has");
    docker.sudo("mv /away/* /srv/shop/uploads");
    save().ok();
    docker.sudo("cd /srv/shop; docker compose down -v; rm -r /srv/shop");
    house.exec("compose-host", &[]).ok();
    assert_eq!(state(&docker), old);
}

#[test]
fn the_data_of_a_removed_stack_have_their_true_age_and_hide_no_later_copy() {
    let house = House::new();
    let (env, docker) = (&house.env, start_photos(&house));
    docker.sudo("cp -r /srv/photos /srv/other; cd /srv/other; docker compose up -d");
    house.exec("compose-save", &[]).ok();
    docker.sudo("cd /srv/photos; docker compose down; rm compose.yaml; echo later | tee data/cat data/dog");
    house.exec("compose-save", &[]).ok();
    let plan = |what| env.run(&["restore", what, "--plan"]);
    plan("/srv/photos/data/cat").ok().stderr_has("the last night with");
    plan("/srv/other/data/cat").ok().nowhere("the last night with");

    house.restic(&docker, "backup --host system_nas /srv");
    plan("/srv/photos/data/cat").code(1).stderr_has("two backups have");
    plan("/srv/other/data/cat").ok().nowhere("system_nas");
    // This folder has no runbook for the system's backup, so it stops once that is chosen.
    plan("/srv/photos/data/dog").code(2).stderr_has("system_nas:/srv/photos/data/dog from");
    env.run(&["undo"]).ok().stderr_has("runbook undo RUN");
}

#[test]
fn a_folder_names_its_parts_that_are_older_than_the_night() {
    let house = House::new();
    let docker = start_photos(&house);
    docker.sudo("cd /srv; cp -r photos inner; mv inner photos; cd photos/inner; docker compose up -d");
    house.exec("compose-save", &[]).ok();
    let plan = |what| house.env.run(&["restore", what, "--plan"]).ok();
    let says_older =
        |what| Vec::from_iter(plan(what).stderr.split_whitespace()).join(" ").contains("but /srv/photos/inner");
    assert!(!says_older("/srv/photos"));
    docker.sudo("cd /srv/photos/inner; docker compose down; cd ..; rm -r inner");
    house.exec("compose-save", &[]).ok();
    assert!(says_older("/srv/photos") && !says_older("/srv/photos/data"));
}
