//! One table of things that happen to data, against each kind of backup.

mod table;

use runbook_tests::{DockerHost, LAB_REGISTRY, Outcome};

use self::table::{NOTES, PHOTOS, SITUATIONS, Sign, contents, happen, prepare};
use crate::house::{House, PASSWORD};

fn assert_alarms(out: Outcome, sees: Sign) {
    let out = out.code(1);
    let (_, alarms) = out.stderr.split_once("data may have been lost").unwrap_or_else(|| panic!("{out}"));
    for (name, .., sign) in SITUATIONS {
        assert_eq!(alarms.contains(&format!("/srv/{name}")), sign <= sees, "{name}: {out}");
    }
}

/// Runs a runbook with one step.
fn step(house: &House, action: &str, with: &str) -> Outcome {
    let file = action.replace('/', "-") + ".toml";
    let text = format!(
        "schema = 1\nname = \"x\"\ninventory = \"hosts.toml\"\ninputs.key = {{ type = \"secret\", from.env = \"RESTIC_PASSWORD\" }}\n\
         [[step]]\nid = \"it\"\nuses = \"{action}\"\non = \"nas\"\n[step.with]\nrepository = \"{}\"\n\
         password = \"{{{{ inputs.key }}}}\"\nname = \"nas\"\n{with}\n",
        house.repository
    );
    house.env.write(&file, text);
    house.env.run(&["exec", "--abandon", "--yes", &file])
}

/// Plays the table with a plugin. A fresh machine restores from a copy of the repository.
fn play(house: &House, docker: &DockerHost<'_>, plugin: &str, save: &str, restore: &str) {
    let run = |action: &str, with: &str| step(house, &format!("{plugin}/{action}"), with);
    run("save", save).ok();
    let wanted = happen(&|it| docker.sudo(it), Sign::Rows);
    for _ in 0..2 {
        assert_alarms(run("save", save), Sign::Rows);
    }
    house.env.run(&["status"]).code(10).stdout_has("The backup of nas was suspect");

    runbook_tests::create_restic_repository(&house.env.dir().join("disk/copy"), PASSWORD);
    let ids = house.snapshots(docker);
    docker.sudo(&format!(
        "cd /mnt/backup; export RESTIC_PASSWORD={PASSWORD} RESTIC_FROM_PASSWORD={PASSWORD}\n\
         restic --no-cache -r copy copy --from-repo restic; rm -r restic /var/cache/restic; mv copy restic"
    ));
    run("prune", "keep = \"1 last\"").ok();
    let left = house.snapshots(docker);
    assert!(left.len() == 2 && !ids.contains(&left[0]), "{left:?}");

    let docker = &house.start_nas("h2");
    run("restore", restore).ok().stderr_has("/srv/wiped");
    assert_eq!(contents(&|it| docker.sudo(it)), wanted);
    run("save", save).ok();
    // Only the suspect night has what was added after the good one.
    run("prune", "keep = \"1 last\"").ok();
    assert!(house.snapshots(docker).contains(&left[1]));

    docker.sudo("rm /srv/wiped/* /srv/locked/*");
    run("save", &format!("{save}\naccept = [\"/srv/wiped\"]\nvolatile = [\"/srv/locked/\"]")).ok();
    docker.sudo(&format!("cd /srv/locked; {PHOTOS}"));
    run("save", save).ok();
    docker.sudo("rm /srv/locked/*");
    run("save", save).ok();
    house.env.run(&["status"]).nowhere("suspect");
}

fn folders() -> [String; SITUATIONS.len()] {
    SITUATIONS.map(|(name, ..)| format!("/srv/{name}"))
}

#[test]
fn with_folders() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&|it| docker.sudo(it));
    let databases = SITUATIONS.iter().filter(|it| it.1 == NOTES).map(|it| format!("sqlite:///srv/{}/app.db", it.0));
    let save = format!("paths = {:?}\ndatabases = {:?}", folders(), Vec::from_iter(databases));
    play(&house, &docker, "backup", &save, "existing = \"keep\"");
}

#[test]
fn with_a_docker_host() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&|it| docker.sudo(it));
    for (name, ..) in SITUATIONS {
        docker.sudo(&format!("docker run -d --network none --name {name} -v /srv/{name}:/data {LAB_REGISTRY}/busy:1"));
    }
    play(&house, &docker, "compose", "", "steady = \"0s\"");
}

#[test]
fn with_the_backups_of_another_tool() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&|it| docker.sudo(it));
    let night =
        || docker.sudo(&format!("RESTIC_PASSWORD={PASSWORD} restic -r {} backup --host nas /srv", house.repository));
    night();
    let before = contents(&|it| docker.sudo(it));
    happen(&|it| docker.sudo(it), Sign::Listing);
    for _ in 0..2 {
        night();
        assert_alarms(step(&house, "foreign/prove", ""), Sign::Listing);
    }
    step(&house, "foreign/prove", "paths = [\"/srv/tidied\"]").ok().stderr_has("no receipt");
    house.env.run(&["status"]).code(10).stdout_has("The test restore of nas didn't pass");
    assert_alarms(step(&house, "foreign/look", "max_age = \"1d\""), Sign::Listing);
    let ids = house.snapshots(&docker);
    step(&house, "foreign/prove", &format!("snapshot = \"{}\"", ids[0])).ok().stderr_has("a later night has failed");
    step(&house, "foreign/prove", &format!("accept = \"{}\"", ids[1])).ok();

    let docker = house.start_nas("h2");
    step(&house, "foreign/restore", "existing = \"keep\"").code(1).stderr_has(&ids[0][..8]);
    step(&house, "foreign/restore", &format!("existing = \"keep\"\nsnapshot = \"{}\"", ids[0])).ok();
    assert_eq!(contents(&|it| docker.sudo(it)), before);
}

#[test]
fn a_good_night_that_cannot_be_read_makes_no_other_one_good() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "mkdir /srv/a; cd /srv/a; {PHOTOS}; docker run -d --network none -v /srv/a:/data {LAB_REGISTRY}/busy:1"
    ));
    step(&house, "compose/save", "").ok();
    let folders = "paths = [\"/srv/a\"]";
    step(&house, "backup/save", folders).ok();
    docker.sudo(
        "rm /srv/a/*; printf '#!/bin/sh\\ncase $* in *dump*) exit 1 ;; esac\\nPATH=/usr/local/bin:/usr/bin exec restic \"$@\"\\n' |\n\
         install /dev/stdin /usr/local/sbin/restic",
    );
    step(&house, "backup/save", folders).code(1).stderr_has("nothing was compared");
    step(&house, "compose/save", "").code(1).stderr_has("data may have been lost");
    let _new = house.start_nas("h2");
    step(&house, "compose/restore", "").code(1).stderr_has("its good copy couldn't be read");
}

#[test]
fn a_mount_that_gets_an_empty_source_is_suspect_and_its_data_come_back() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let start = |docker: &DockerHost<'_>, suffix: &str| {
        let mounts = ["/srv/photos", "/srv/moved", "notes", "unused"].map(|it| format!("-v {it}{suffix}:/in/{it}"));
        let mounts = mounts.join(" ");
        docker
            .sudo(&format!("docker rm -f app; docker run -d --network none --name app {mounts} {LAB_REGISTRY}/busy:1"));
    };
    let (notes, unused) = ("/var/lib/docker/volumes/notes/_data", "/var/lib/docker/volumes/unused/_data");
    start(&docker, "");
    docker.sudo(&format!("cd {notes}; {NOTES}; for it in /srv/photos /srv/moved {unused}; do cd $it; {PHOTOS}; done"));
    let digest = format!("cat /srv/photos/* {unused}/* | cksum; sqlite3 {notes}/app.db .dump | cksum");
    let wanted = docker.sudo(&digest);
    step(&house, "compose/save", "").ok();
    docker.sudo("mv /srv/moved /srv/moved2");
    start(&docker, "2");
    docker.sudo("docker volume rm notes");
    for _ in 0..2 {
        let out = step(&house, "compose/save", "").code(1).nowhere("/srv/moved was");
        out.stderr_has("/srv/photos2 is now").stderr_has("notes2 is now").stderr_has("unused2 is now");
    }
    step(&house, "compose/prune", "keep = \"1 last\"").ok();

    let docker = house.start_nas("h2");
    step(&house, "compose/restore", "steady = \"0s\"").ok().stderr_has("/srv/photos2 is now");
    assert_eq!(docker.sudo(&digest), wanted);
    docker.sudo("mv /srv/moved2 /srv/moved");
    start(&docker, "");
    step(&house, "compose/save", "").ok();
}

#[test]
fn of_another_tools_archives_the_last_good_one_is_named_and_a_wrong_date_is_not_trusted() {
    let mut house = House::new();
    house.repository = "/opt/archives".to_owned();
    let docker = house.start_nas("h1");
    let night = |day: &str, change: &str| {
        docker.sudo(&format!("cd /srv/a; {change}; tar -cf /opt/archives/nas-{day}.tar /srv/a; touch -d {day} /opt/archives/nas-{day}.tar"))
    };
    docker.sudo("mkdir /srv/a /opt/archives");
    night("2024-01-01", &format!("{PHOTOS}; {NOTES}"));
    night("2024-01-02", ":");
    night("2024-01-03", ": > app.db; seq 99999 > new.jpg");
    night("2024-01-04", ":");
    step(&house, "foreign/prove", "").code(1).stderr_has("nas-2024-01-02.tar has them");
    night("2024-01-05", "truncate -s 16K app.db");
    step(&house, "foreign/prove", "").code(1).stderr_has("begins with zeros");
    night("2090-01-01", ":");
    step(&house, "foreign/restore", "existing = \"keep\"").code(1).stderr_has("from the future");
}

#[test]
fn a_link_that_is_saved_without_its_folder_passes_no_check() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sudo("mkdir /opt/real; echo a > /opt/real/a; ln -s /opt/real /srv/a");
    step(&house, "backup/save", "paths = [\"/srv/a\"]").code(1).stderr_has("is a link");
    step(&house, "backup/look", "max_age = \"1d\"").code(1);
    step(&house, "backup/prove", "").code(1).stderr_has("failed in part");
}

#[test]
fn the_catalog_has_tonights_size_of_a_folder_with_many_files() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "mkdir /srv/a; cd /srv/a; seq 10100 | xargs touch; {NOTES}; {PHOTOS}\n\
         docker run -d --network none -v /srv/a:/data {LAB_REGISTRY}/busy:1"
    ));
    step(&house, "compose/save", "").ok();
    let total = docker.sudo("cd /srv/a; seq 99999 > new; ln new same; truncate -s 9M holes; du -cB1 * | tail -n 1");
    step(&house, "compose/save", "").ok();
    let catalog = house.restic(&docker, "dump latest /var/lib/runbook-backup/nas/data/catalog.json");
    let catalog: serde_json::Value = serde_json::from_str(&catalog).expect("it is JSON");
    assert_eq!(format!("{}\ttotal", catalog["places"][0]["stored"]["bytes"]), total.trim());
}

#[test]
fn a_folder_inside_is_missed_if_its_disk_is_gone_or_it_has_become_a_link() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "for it in a b c d; do mkdir -p /srv/$it/in/'my disk'; cd /srv/$it; {PHOTOS}; done; cd /srv\n\
         for it in [ab]/in/*; do mount -t tmpfs disk \"$it\"; seq 99 > \"$it/x\"; done; mv c/1* c/in; mv d/1* d/in; seq 999 | tee c/in/x > d/in/x"
    ));
    let night = || step(&house, "backup/save", r#"paths = ["/srv/a", "/srv/b", "/srv/c", "/srv/d"]"#);
    night().ok();
    docker.sudo(
        "cd /srv; cp -a b/in/*/x /opt; umount [ab]/in/*; mv /opt/x b/in/*/\n\
         mv c/in /opt/in; ln -s /opt/in c; mv d/in b/more; ln -s /srv/b/more d/in",
    );
    night().code(1).stderr_has("lacks the files in \"in/my disk\"").stderr_has(r#"accept=["/srv/a","/srv/c"]"#);
}

#[test]
fn dumps_that_do_not_fit_leave_the_rest_saved_and_go_to_another_disk() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let sh = |script: &str| docker.sudo(&format!("REGISTRY={LAB_REGISTRY}\n{}\n{script}", include_str!("life.sh")));
    let room = |size: &str| sh(&format!("mount -o remount,size={size} /var/lib/runbook-backup"));
    sh("mkdir /var/lib/runbook-backup; mount -t tmpfs -o size=2M small /var/lib/runbook-backup\n\
        start wiki; start notes; use wiki 1; use notes 1; ask 'create table big as select generate_series(1, 500000)'");
    step(&house, "compose/save", "").code(1).stderr_has("the disk for the dumps is full");
    assert!(house.restic(&docker, "ls latest").contains("version-notes-1"));
    room("20M");
    step(&house, "compose/save", "").ok();
    room("12M");
    step(&house, "compose/save", "").code(1).stderr_has("too much for the").stderr_has("takes its last dump");

    let wanted = sh("use wiki 2; use notes 2; digest notes; ask 'select count(*) from pages_2, big'");
    room("1M");
    step(&house, "compose/save", "scratch = \"/opt/big\"").ok();
    assert_eq!(sh("ls -A /opt/big"), "");
    let docker = house.start_nas("h2");
    step(&house, "compose/restore", "steady = \"0s\"").ok();
    let script = format!("{}\ndigest notes; ask 'select count(*) from pages_2, big'", include_str!("life.sh"));
    assert_eq!(docker.sudo(&script), wanted);
}

#[test]
fn a_stack_that_was_cloned_before_the_recovery_gets_its_data_and_raises_no_alarm() {
    let house = House::new();
    let clone = format!(
        "mkdir -p /opt/data; : > /opt/data/.gitkeep; cd /opt\n\
         echo 'services: {{app: {{image: {LAB_REGISTRY}/busy:1, network_mode: none, volumes: [./data:/data]}}}}' > compose.yaml"
    );
    let (docker, digest) = (house.start_nas("h1"), "cat /opt/data/* | cksum");
    docker.sudo(&format!("{clone}; docker compose up -d; cd data; {PHOTOS}"));
    let wanted = docker.sudo(digest);
    step(&house, "compose/save", "").ok();

    let docker = house.start_nas("h2");
    docker.sudo(&clone);
    step(&house, "compose/restore", "steady = \"0s\"").ok();
    assert_eq!(docker.sudo(digest), wanted);
    step(&house, "compose/save", "").ok();
}

#[test]
fn a_folder_with_a_few_other_files_is_not_recovered() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "mkdir /srv/a; cd /srv/a; {PHOTOS}; docker run -d --name app --network none -v /srv/a:/data {LAB_REGISTRY}/busy:1"
    ));
    step(&house, "compose/save", "").ok();
    docker.sudo("rm -r /srv/a/*; echo a > /srv/a/.profile");
    step(&house, "compose/restore", "steady = \"0s\"").code(1).stderr_has("/srv/a has other data here, only 1 file");
    let docker = house.start_nas("h2");
    docker.sudo("mkdir /srv/a; echo a > /srv/a/.profile");
    step(&house, "compose/restore", "steady = \"0s\"").code(1).stderr_has("/srv/a has other data here, only 1 file");
    assert_eq!(docker.sudo("docker ps -q; ls -A /srv/a"), ".profile");
    house.restic(&docker, "restore latest --include /srv/a --target /");
    step(&house, "compose/restore", "steady = \"0s\"").ok();
    assert_eq!(docker.sudo("docker exec app ls /data/60.jpg"), "/data/60.jpg");
}
