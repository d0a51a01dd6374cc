//! Folders and databases that `backup/save` of 0.4.0 has saved, and a `backup/restore` of them that was cut off.

use runbook_tests::{Fixture, LOGIN_FREE, Outcome, target_dir, tests_dir};
use serde_json::Value;

use crate::lab::{Home, PASSWORD, runbook};

const BACKUP: Fixture = Fixture("0.4.0/folder-backup");
const CUT_OFF: Fixture = Fixture("0.4.0/cut-off-folder-restore");

const SAVE: &str = r#"
paths = ["/srv/photos", "/srv/apps/wiki", "/srv/queue"]
databases = ["sqlite:///srv/apps/wiki/wiki.db", "postgres:///shop"]
exclude = ["*.tmp"]
tags = ["runbook", "nightly"]
env.PGHOST = "/srv/pg"
"#;

const START_POSTGRES: &str = r#"
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; install -d -o postgres /srv/pg; cd /srv/pg
runuser -u postgres -- initdb --no-sync -A trust -D data
runuser -u postgres -- pg_ctl -D data -w -o "-c listen_addresses='' -k /srv/pg -c fsync=off" -l log start > /dev/null 2>&1 < /dev/null
psql -h /srv/pg -U postgres -c 'create role clerk'
"#;
const STOP_POSTGRES: &str = "kill -QUIT $(head -n 1 /srv/pg/data/postmaster.pid)";

const FIRST_DAY: &str = r#"
mkdir -p /srv/photos/2026 /srv/photos/empty /srv/apps/wiki /srv/queue; cd /srv
seq 2000 | split -l 100 - photos/2026/
echo beach > 'photos/Zoë & "Bob".jpg'; echo half > photos/upload.tmp; ln -s 2026 photos/now
chown -hR 1234:33 photos; chmod 2750 photos; chmod 600 photos/2026/aa
seq 2000 | split -l 100 - queue/
echo 'title = Home' > apps/wiki/settings
sqlite3 apps/wiki/wiki.db "pragma journal_mode = wal; create table pages (title); insert into pages values ('Küche')"
chown -R 2345:2345 apps; chmod 710 apps; chmod 640 apps/wiki/*
psql -h /srv/pg -U postgres -v ON_ERROR_STOP=1 -c 'create database shop owner clerk' -c '\c shop' -c 'set role clerk' \
  -c "create table goods (id serial, name text); insert into goods (name) values ('tea'), ('rice')"
"#;

const LAST_DAY: &str = r#"
cd /srv; echo sunset > photos/2026/ab; rm photos/2026/ac; echo snow > photos/2026/new
sqlite3 apps/wiki/wiki.db "insert into pages values ('Garden')"
psql -h /srv/pg -U postgres shop -c "insert into goods (name) values ('salt')"
"#;

/// Prints the files with their modes, owners and checksums, and the rows of SQLite, whose file differs after a restore.
const DESCRIBE_FOLDERS: &str = r#"
cd /srv; export LC_ALL=C
sqlite3 apps/wiki/wiki.db 'select * from pages'
stat -c '%n %a %u:%g' apps
find photos apps/wiki queue ! -name '*.tmp' -printf '%p %y %m %U:%G %l\n' | sed 's/ $//' | sort
find photos apps/wiki queue -type f ! -name '*.tmp' ! -name wiki.db -exec cksum {} + | sort -k 3
"#;

const DESCRIBE_POSTGRES: &str = r#"
psql -h /srv/pg -U postgres -XAt shop -c 'select * from goods order by id' -c 'select last_value from goods_id_seq' \
  -c "select tableowner from pg_tables where tablename = 'goods'"
"#;

/// Kills the script that calls it when the wiki's old folder is aside, and the restored one isn't in its place yet.
const DEADLY_MV: &str = r#"#!/bin/sh
case "$*" in *wiki.new/*) kill -9 $PPID; exit 1 ;; esac
exec /usr/bin/mv "$@"
"#;

/// Writes a runbook with one step on the host `nas`, and runs it.
fn exec(home: &Home, action: &str, with: &str) -> Outcome {
    write_step(home, action, "", with);
    on_laptop(home, &["exec", "--abandon", "x.toml"])
}

fn write_step(home: &Home, action: &str, more: &str, with: &str) {
    home.env.know_nas(&home.lab);
    let nas = format!("[hosts.h1]\naddress = \"nas\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\n");
    home.env.write("x.toml", runbook(&nas, action, more, with));
}

fn on_laptop(home: &Home, arguments: &[&str]) -> Outcome {
    Outcome::of(&mut home.env.on_laptop(arguments)).nowhere(PASSWORD)
}

/// Returns the IDs of the backups as restic lists them, the oldest first.
fn snapshot_ids(home: &Home) -> Vec<String> {
    let restic = format!("RESTIC_PASSWORD='{PASSWORD}' restic -r /srv/repo --no-cache");
    let listed = home.sh(&format!("{restic} snapshots --json --host house --tag runbook,nightly"));
    let snapshots: Vec<Value> = serde_json::from_str(&listed).expect("restic prints a list");
    snapshots.iter().map(|snapshot| snapshot["id"].as_str().expect("it has an ID").to_owned()).collect()
}

fn assert_matches(home: &Home, script: &str, stored: &str) {
    assert_eq!(home.sh(script), stored.trim_end());
}

#[test]
#[ignore = "it writes fixtures, and needs the released program"]
fn store_backup_and_restore() {
    let home = Home::new();
    let describe = |script: &str| home.sh(script) + "\n";
    home.sh(START_POSTGRES);
    home.sh(FIRST_DAY);
    exec(&home, "save", &format!("{SAVE}volatile = [\"/srv/queue\"]")).ok();
    BACKUP.write("first-folders.txt", &describe(DESCRIBE_FOLDERS));
    exec(&home, "prove", "env.PGHOST = \"/srv/pg\"").ok();

    // During the second backup, the disk with the photos isn't mounted.
    home.sh("mv /srv/photos /srv/unmounted; mkdir /srv/photos");
    exec(&home, "save", SAVE).code(1);
    home.sh("rmdir /srv/photos; mv /srv/unmounted /srv/photos");
    home.sh(LAST_DAY);
    exec(&home, "save", SAVE).ok();
    BACKUP.write("last-folders.txt", &describe(DESCRIBE_FOLDERS));
    BACKUP.write("last-postgres.txt", &describe(DESCRIBE_POSTGRES));
    BACKUP.store_host(home.lab.host("h1"), "srv/repo");
    home.sh(STOP_POSTGRES);

    home.sh("cd /srv; echo newer | tee photos/2026/aa apps/wiki/settings queue/aa");
    home.sh("sqlite3 /srv/apps/wiki/wiki.db \"insert into pages values ('Newer')\"");
    CUT_OFF.write("replaced-folders.txt", &describe(DESCRIBE_FOLDERS));
    // A resume would wait for the mounts that the journal names, and these differ between computers.
    home.sh(&format!("umount --lazy {:?} {:?}", target_dir(), tests_dir().with_file_name("")));
    std::fs::remove_dir_all(home.env.xdg()).expect("our own folder");
    home.lab.host("h1").machine().put("/usr/local/bin/mv", DEADLY_MV, 0o755);
    let items = "paths = [\"/srv/photos\", \"/srv/apps/wiki\", \"/srv/queue\"]\n\
                 databases = [\"sqlite:///srv/apps/wiki/wiki.db\"]";
    write_step(&home, "restore", "confirm = { text = \"Replace it?\", type = \"replace\" }", items);
    on_laptop(&home, &["exec", "x.toml", "--approve", "it=replace"]).code(1);
    home.sh("test ! -e /srv/apps/wiki; test -d /srv/photos.before-*");
    CUT_OFF.store_host(home.lab.host("h1"), "srv/photos* srv/apps srv/queue* var/lib/runbook*");
    CUT_OFF.store_laptop(&home.env);
}

#[test]
fn backups_of_folders_and_databases_are_listed_restored_and_continued() {
    let home = Home::without_repository();
    BACKUP.open_host(home.lab.host("h1"));
    home.sh(START_POSTGRES);
    let stored = snapshot_ids(&home);
    assert_eq!(stored.len(), 3);

    write_step(&home, "save", "", SAVE);
    let listing: Value =
        serde_json::from_str(&on_laptop(&home, &["snapshots", "--json"]).ok().stdout).expect("it is JSON");
    let nights = listing["nights"].as_array().expect("it is a list");
    let is_suspect = |id: &String| {
        let night = nights.iter().find(|night| night["id"].as_str().is_some_and(|listed| id.starts_with(listed)));
        night.map(|night| night["marks"].to_string().contains("suspect"))
    };
    assert_eq!(nights.len(), 3, "{listing}");
    assert_eq!(stored.iter().map(is_suspect).collect::<Vec<_>>(), [Some(false), Some(true), Some(false)], "{listing}");

    let restore = "existing = \"refuse\"\nenv.PGHOST = \"/srv/pg\"\n";
    exec(&home, "restore", &format!("{restore}snapshot = \"{}\"", stored[0])).ok();
    assert_matches(&home, DESCRIBE_FOLDERS, &BACKUP.read("first-folders.txt"));

    home.sh("rm -r /srv/photos /srv/apps /srv/queue; dropdb -h /srv/pg -U postgres shop");
    exec(&home, "restore", &format!("{restore}tags = [\"nightly\"]")).ok();
    assert_matches(&home, DESCRIBE_FOLDERS, &BACKUP.read("last-folders.txt"));
    assert_matches(&home, DESCRIBE_POSTGRES, &BACKUP.read("last-postgres.txt"));

    // Only the stored ledger says that the queue may be empty, and that the photos may not.
    home.sh("rm /srv/queue/*; mv /srv/photos /srv/unmounted; mkdir /srv/photos");
    exec(&home, "save", SAVE).code(1);
    home.sh("rmdir /srv/photos; mv /srv/unmounted /srv/photos");
    exec(&home, "save", SAVE).ok();
    let continued = snapshot_ids(&home);
    assert!(continued.starts_with(&stored) && continued.len() > stored.len(), "{continued:?}");
    home.sh(STOP_POSTGRES);
}

#[test]
fn a_restore_of_folders_that_was_cut_off_is_resumed_and_undone() {
    let home = Home::without_repository();
    for fixture in [BACKUP, CUT_OFF] {
        fixture.open_host(home.lab.host("h1"));
    }
    CUT_OFF.open_laptop(&home.env);
    home.env.know_nas(&home.lab);
    on_laptop(&home, &["resume", "--approve", "it=replace"]).ok();
    assert_matches(&home, DESCRIBE_FOLDERS, &BACKUP.read("last-folders.txt"));
    on_laptop(&home, &["undo"]).ok();
    assert_matches(&home, DESCRIBE_FOLDERS, &CUT_OFF.read("replaced-folders.txt"));
}
