//! Backups that a seed combines from the tools, layouts and mishaps of other people's scripts.
#![expect(clippy::print_stderr, reason = "a soak says how each seed has ended")]

use std::collections::BTreeMap;

use runbook_tests::{DockerHost, System, create_restic_repository, seed, soak_seeds};
use serde_json::Value;

use crate::house::{House, PASSWORD};

const SCRIPT: &str = include_str!("foreign/strangers.sh");

type Choices = BTreeMap<&'static str, &'static str>;

fn choose(seed: u64) -> Choices {
    let mut state = seed;
    let mut pick = |words: &'static str| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        words.split(' ').nth((state >> 33) as usize % words.split(' ').count()).expect("there is a word")
    };
    let tool = ["tar", "restic", "borg", "rsync", "increments", "tar", "restic", "disk", "borg", "rsnapshot"]
        [(seed % 10) as usize];
    let dump = pick("none plain dated versioned custom all");
    let last_night = pick(match (tool, dump) {
        ("disk", _) => "none empty-dump",
        ("tar" | "increments", _) => "none dead-disk wiped-volume empty-dump cut-dump cut-archive cut-archive",
        (_, "none") => "none dead-disk wiped-volume",
        _ => "none dead-disk wiped-volume empty-dump cut-dump",
    });
    let files = pick(if tool == "disk" {
        "hot"
    } else if dump == "none" {
        "hot cold"
    } else {
        "none none none hot hot cold"
    });
    let others = [
        ("layout", "whole jobs inside container"),
        ("naming", "%F %Y%m%d_%H%M%S %d-%m-%Y %a %s"),
        ("base", "/srv/apps /opt/stacks /home/ann/docker"),
        ("engine", "postgres postgres postgres postgres mysql"),
        ("dumps_at", "stack beside apart"),
        ("second", "yes no"),
        ("copy", "yes no no"),
    ];
    let chosen = [("tool", tool), ("dump", dump), ("last_night", last_night), ("files", files)];
    others.map(|(name, words)| (name, pick(words))).into_iter().chain(chosen).collect()
}

fn call(docker: &DockerHost<'_>, choices: &Choices, function: &str) -> String {
    let variables = Vec::from_iter(choices.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
    docker.sudo(&format!("cat > /root/strangers.sh << 'SCRIPT'\n{SCRIPT}\n{function}\nSCRIPT\nRESTIC_PASSWORD='{PASSWORD}' {variables} bash /root/strangers.sh"))
}

/// Answers as the owner would, who knows the names of the files in each mount.
fn answer(question: &Value) -> String {
    let (id, choices) =
        (question["id"].as_str().expect("it has an id"), question["choices"].as_array().expect("it has choices"));
    let name = id.rsplit(['/', '_']).next().unwrap_or_default();
    let known = choices.iter().find(|it| !id.contains('@') && it["means"].as_str().is_some_and(|it| it.contains(name)));
    format!("--answer={id}={}", known.unwrap_or(&choices[0])["answer"].as_str().expect("it's a text"))
}

/// Returns the number of questions, or why the home hasn't come back. Panics for a false success.
fn recover(house: &House, new: &DockerHost<'_>, choices: &Choices) -> Result<usize, String> {
    let (run, mut answers) = (|arguments: &[&str]| house.env.run(arguments).nowhere("hush-"), Vec::<String>::new());
    let written = loop {
        let seen =
            run(&[&["inspect", "/mnt/backup/own", "--to", "nas", "--json"][..], &crate::house::words(&answers)]
                .concat());
        let json: Value = serde_json::from_str(&seen.stdout)
            .ok()
            .filter(|_| seen.code == Some(0) && answers.len() < 20)
            .ok_or(seen.to_string())?;
        let questions = json["questions"].as_array().expect("it lists them");
        let written = ["restore", "prove"].map(|it| json["written"][it].as_str().expect("it's written").to_owned());
        if questions.is_empty() {
            break written;
        }
        run(&["exec", "--abandon", "--yes", &written[0]]).code(1).stderr_has("questions are open");
        answers.extend(questions.iter().map(answer));
        if answers.iter().any(|it| it.ends_with("=empty")) {
            return Err(format!("it doesn't find data that are there: {json:#}"));
        }
        eprintln!("{}\n{answers:?}", json["questions"]);
    };
    let text = std::fs::read_to_string(house.env.work().join(&written[0])).expect("it's written");
    let recovery = run(&["exec", "--abandon", &written[0]]);
    let (markers, mut is_whole) = (call(new, choices, "markers 2> /dev/null"), recovery.code == Some(0));
    let report = format!("{markers}\n{recovery}\n{text}");
    assert!(!text.contains("hush") && markers.lines().count() >= 5, "{report}");
    for (name, night) in markers.lines().map(|it| it.split_once(' ').unwrap_or((it, ""))).filter(|it| it.1 != "3") {
        // restic refuses to back up an empty `.`, so the job's last snapshot is from the night before.
        let has_ended = choices["tool"] == "restic" && choices["layout"] == "inside";
        let (is_hit, sign) = match choices["last_night"] {
            "dead-disk" if has_ended => (name == "photos", "photos: it ended"),
            "wiped-volume" if has_ended => (name == "media", "notes_media/_data: it ended"),
            "dead-disk" => (name == "photos", "taken from there"),
            "wiped-volume" => (name == "media", "taken from there"),
            "cut-archive" => (true, "can't be read"),
            "none" => (false, name),
            _ => (matches!(name, "wiki" | "recipes") && choices["files"] == "none", "dump"),
        };
        let is_earlier = is_hit && night == "2";
        let is_named = recovery
            .stderr
            .lines()
            .any(|it| it.starts_with("warning:") && it.contains(if is_earlier { sign } else { name }));
        assert!(is_named || recovery.code != Some(0), "a false success without {name}: {report}");
        is_whole &= is_earlier;
    }
    if is_whole && choices["last_night"] == "none" {
        let test = run(&["exec", "--abandon", &written[1]]);
        return if test.code == Some(0) { Ok(answers.len()) } else { Err(format!("{test}\n{text}")) };
    }
    if is_whole { Ok(answers.len()) } else { Err(report) }
}

#[test]
fn random_backups_come_back_or_say_what_is_missing() {
    let mut house = House::with_system(2, System::Debian12);
    house.env = house.env.var("RUNBOOK_VERBOSE", "0");
    create_restic_repository(&house.repository_folder(), PASSWORD);
    // These have no copy of a running server, which may miss a row by chance.
    let own = [1, 2, 3, 30, 31][seed() % 5];
    let (old, new) = (house.start_nas("h1"), house.start_nas("h2"));
    let (seeds, mut stopped) = (soak_seeds().unwrap_or(own..own + 1), Vec::new());
    for seed in seeds.clone() {
        let choices = choose(seed);
        eprintln!("seed {seed}: {choices:?}");
        call(&new, &choices, "wipe");
        let backup = call(&old, &choices, "{ wipe; live; docker ps -q | xargs docker rm -f; } >&2; backup_state");
        match recover(&house, &new, &choices) {
            Ok(questions) => eprintln!("seed {seed} came back with {questions} questions"),
            Err(why) => {
                eprintln!("seed {seed} stopped: {why}");
                stopped.push(seed);
            }
        }
        assert_eq!(call(&new, &choices, "backup_state"), backup, "the backup was written to");
    }
    assert!(stopped.len() <= seeds.count() / 10, "these didn't come back: {stopped:?}");
}
