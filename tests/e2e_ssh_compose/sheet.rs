//! The printed sheet of `runbooks/compose-host.toml`, typed in on a fresh host, and what `ready` says of the backup.

use runbook_tests::{DockerHost, Outcome};

use crate::forms::{Form, with_functions};
use crate::house::{House, PASSWORD, words};
use crate::oracle::Oracle;

fn run(house: &House, verb: &str) -> Outcome {
    house.env.run(&words(&house.arguments(verb, "compose-host", &[]))).nowhere("hush-")
}

fn set_up(docker: &DockerHost<'_>, kinds: &[&'static str]) -> String {
    kinds.iter().map(|kind| Form::plain(kind).set_up(docker)).collect()
}

/// Returns the commands of a step: the blocks of shell below its heading.
fn commands(sheet: &str, step: &str) -> String {
    let (mut text, mut is_in_step, mut block) = (String::new(), false, None);
    for line in sheet.lines() {
        match (block, line.trim_start().strip_prefix("```")) {
            (None, Some(language)) => block = Some(language),
            (Some(_), Some("")) => block = None,
            (Some("sh"), _) if is_in_step => text.extend([line, "\n"]),
            (None, _) if line.starts_with('#') => is_in_step = line.split([' ', '`']).any(|word| word == step),
            _ => {}
        }
    }
    assert!(!text.is_empty(), "the step {step} has no commands: {sheet}");
    text
}

/// Types a sheet into a root shell, which stops at the first error.
fn type_in(docker: &DockerHost<'_>, sheet: &str) {
    assert!(!sheet.contains("{{"), "{sheet}");
    let typed = ["key", "restored"].map(|step| commands(sheet, step)).concat();
    docker.sudo(&typed.replace("<password>", PASSWORD));
}

/// Prints the sheet of a host with these forms, and types it in on another after a further night.
fn comes_back_by_hand(house: &House, kinds: &[&'static str], meanwhile: impl FnOnce(&DockerHost<'_>) -> String) {
    let old = house.start_nas("h1");
    let mut notes = set_up(&old, kinds);
    Oracle::new(&old, &notes).save(house, &old);
    let sheet = run(house, "print").ok().stdout.clone();
    notes += &meanwhile(&old);
    let mut oracle = Oracle::new(&old, &notes);
    oracle.save(house, &old);
    drop(old);

    let new = house.start_nas("h2");
    type_in(&new, &sheet);
    oracle.assert_whole(&new);
}

/// Adds a marker, a database and an SQLite file that the sheet can't know.
const NEW_DATA: &str = "{
mark photos-app-1 /thumbnails
sql photobase photos 'create database later'
mark_postgres photobase later
mark_redis photos-cache-1 -n 2
mark_sqlite web-app-1 /www/later.db /srv/web/html/later.db
} 3>&1 >&2";

#[test]
fn the_sheet_brings_back_a_later_night_without_runbook() {
    let mut house = House::new();
    comes_back_by_hand(&house, &["photos", "web", "docker_run"], |old| {
        let ready = run(&house, "ready");
        for stack in ["stack photos", "stack web", "stack docker_run"] {
            let line = ready.stdout.lines().find(|line| line.contains(stack));
            assert!(line.is_some_and(|it| it.contains("last backup") && it.contains("no test restore yet")), "{ready}");
        }
        with_functions(old, NEW_DATA) + "\n"
    });

    let arguments = house.arguments("ready", "compose-host", &[]);
    let wrong = Outcome::of(house.env.command(&words(&arguments)).env("RESTIC_PASSWORD", "hush-wrong"));
    wrong.code(10).stdout_has("password does not open");
    house.repository = "/mnt/backup/none".to_owned();
    run(&house, "ready").code(10).stdout_has("there is no repository");
}

#[test]
fn the_sheet_brings_back_applications_and_rarer_forms() {
    let kinds = [
        "immich",
        "nextcloud",
        "network_of_a_container",
        "anonymous_volumes",
        "must_be_stopped",
        "redis_with_passwords",
        "portainer",
        "bind_option_volume",
        "external_network",
        "two_images_under_one_tag",
        "sqlite",
        "links",
        "excluded",
    ];
    comes_back_by_hand(&House::new(), &kinds, |old| {
        with_functions(old, "mark must_be_stopped-db-1 /data/db 3>&1 >&2") + "\n"
    });
}
