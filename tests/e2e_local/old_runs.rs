//! The order of runs under wrong clocks, their summaries, and which old ones are deleted.

use std::fs;
use std::path::{Path, PathBuf};

use runbook_model::journal;
use runbook_tests::{Outcome, TestEnv};
use serde_json::{Value, json};

use crate::support::{folder, local, records, runs};

const DAY: i64 = 86_400_000;

/// A world with `NAME.toml` for each name, which writes the file `scratch/NAME`.
fn world(names: &[&str]) -> TestEnv {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    for name in names {
        let with = format!("{{ path = \"{}/{name}\", content = \"x\" }}", scratch.display());
        env.write(
            &format!("{name}.toml"),
            local(&format!("[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"here\"\nwith = {with}\n")),
        );
    }
    env
}

/// Runs a command, and returns the folder of the run that it made.
fn new_run(env: &TestEnv, args: &[&str]) -> PathBuf {
    let before = runs(env);
    drop(env.run(args));
    runs(env).into_iter().find(|run| !before.contains(run)).expect("a run was made")
}

/// Changes the times in a journal as if the clock had been off by so many days.
fn shift(run: &Path, days: i64) {
    let mut records = records(run);
    for record in &mut records {
        record.at = record.at.saturating_add_signed(days * DAY);
    }
    fs::write(run.join(journal::FILE), records.iter().map(journal::encode).collect::<String>()).expect("our own file");
}

/// Removes the files that runs of version 0.2.0 don't have.
fn as_of_old_version(run: &Path) {
    for entry in fs::read_dir(run).expect("our own folder").flatten() {
        if !["journal.jsonl", "runbook.json", "blobs"].iter().any(|name| entry.file_name() == *name) {
            fs::remove_file(entry.path()).expect("our own file");
        }
    }
}

fn listed(env: &TestEnv, field: &str) -> Vec<String> {
    let of_line = |line: &str| {
        let run: Value = serde_json::from_str(line).expect("a line of JSON");
        run[field].as_str().expect("a string").to_owned()
    };
    env.run(&["runs", "--json"]).ok().stdout.lines().map(of_line).collect()
}

#[test]
fn undo_takes_the_last_run_in_any_time_zone() {
    let env = world(&["first", "last"]);
    // The first run has the later name.
    Outcome::of(env.command(&["exec", "first.toml"]).env("TZ", "EAST-12")).ok();
    Outcome::of(env.command(&["exec", "last.toml"]).env("TZ", "WEST+12")).ok();
    assert_eq!(listed(&env, "file"), ["last.toml", "first.toml"]);
    runs(&env).iter().for_each(|run| as_of_old_version(run));
    assert_eq!(listed(&env, "file"), ["last.toml", "first.toml"]);
    env.run(&["undo"]).ok();
    assert!(env.dir().join("scratch/first").exists() && !env.dir().join("scratch/last").exists());
}

#[test]
fn a_new_run_is_the_newest_after_the_clock_went_back() {
    let env = world(&["old", "ahead", "new", "copied"]);
    for (file, days) in [("old.toml", -30), ("ahead.toml", 365)] {
        let run = new_run(&env, &["exec", file]);
        shift(&run, days);
        as_of_old_version(&run);
    }
    env.run(&["exec", "new.toml"]).ok();
    assert_eq!(listed(&env, "file"), ["new.toml", "ahead.toml", "old.toml"]);
    // A run of another computer falls in by its time, and is the newest once it is resumed here.
    let other = world(&["copied"]);
    let run = new_run(&other, &["exec", "copied.toml", "--drill-fail", "a"]);
    let state = env.xdg().join("state/runbook");
    fs::rename(&run, state.join("runs").join(run.file_name().expect("a name"))).expect("our own folder");
    assert_eq!(listed(&env, "file"), ["new.toml", "ahead.toml", "copied.toml", "old.toml"]);
    fs::copy(other.xdg().join("state/runbook/key"), state.join("key")).expect("our own file");
    env.run(&["resume", &listed(&env, "run")[2]]).ok();
    assert_eq!(listed(&env, "file"), ["copied.toml", "new.toml", "ahead.toml", "old.toml"]);
}

#[test]
fn a_run_with_a_wrong_clock_is_not_old() {
    let env = world(&["x"]);
    let all = [-200, 0, -365, -365].map(|days| {
        let run = new_run(&env, &["exec", "x.toml"]);
        shift(&run, days);
        run
    });
    env.run(&["runs", "--delete-older", "90d"]).ok().last_line("deleted 1 run");
    assert_eq!(runs(&env), all[1..]);
}

#[test]
fn journals_are_read_only_when_they_have_changed() {
    let env = world(&["x"]);
    let [old, new, last] = [(); 3].map(|()| new_run(&env, &["exec", "x.toml"]));
    let outcomes = listed(&env, "outcome");
    runs(&env).iter().for_each(|run| as_of_old_version(run));
    assert_eq!(listed(&env, "outcome"), outcomes, "the journals say the same as the summaries of `exec`");
    let newest = new_run(&env, &["exec", "x.toml"]);
    // Whoever read these journals would find them damaged.
    for run in [&old, &new, &newest] {
        let path = run.join(journal::FILE);
        let (text, time) = (fs::read_to_string(&path), path.metadata().and_then(|file| file.modified()));
        fs::write(&path, text.expect("our own file").replacen("step_started", "step_starved", 1))
            .expect("our own file");
        fs::File::open(&path).and_then(|file| file.set_modified(time?)).expect("our own file");
    }
    assert!(listed(&env, "outcome").iter().all(|outcome| outcome.starts_with("succeeded")));
    fs::File::open(old.join(journal::FILE))
        .and_then(|file| file.set_modified(std::time::UNIX_EPOCH))
        .expect("our own file");
    fs::write(last.join("summary.json"), "[[1,").expect("our own file");
    let outcomes = listed(&env, "outcome");
    assert!(outcomes[1].starts_with("succeeded") && outcomes[3].contains("damaged"), "{outcomes:?}");
}

#[test]
fn a_schedule_deletes_only_its_own_old_runs() {
    let env = world(&["x", "y"]);
    env.run(&["schedule", "x.toml", "--exec", "--output", "units"]).ok();
    let unit = fs::read_to_string(env.work().join("units/runbook-exec-local.service")).expect("it was written");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("it starts something");
    let nightly: Vec<&str> = start.split(' ').skip(1).collect();
    let by_hand = new_run(&env, &["exec", nightly[3]]);
    let of_other = new_run(&env, &["exec", "y.toml", "--prune-after", "35d"]);
    env.run(&["exec", "y.toml"]).ok();
    let [expired, proof, unfinished, young] = [(); 4].map(|()| new_run(&env, &nightly));
    let text = fs::read_to_string(unfinished.join(journal::FILE)).expect("our own file");
    let (cut, _) = text.trim_end().rsplit_once('\n').expect("several records");
    fs::write(unfinished.join(journal::FILE), format!("{cut}\n")).expect("our own file");
    let receipt = |run: &Path, made_at: u64| {
        let place = json!({"target": "controller", "path": run.join("artifacts/dump"), "size": 1, "sha256": "00"});
        format!("{}\n", json!({"kind": "backup", "subject": "db", "place": place, "made_at": made_at}))
    };
    fs::write(env.xdg().join("state/runbook/receipts.jsonl"), receipt(&expired, 1) + &receipt(&proof, 2))
        .expect("our own file");
    for run in runs(&env) {
        shift(&run, if run == young { -34 } else { -36 });
    }
    env.run(&nightly).ok().last_line("succeeded: 1 steps, 0 changed, 1 unchanged, 0 skipped, 0 failed");
    assert!(!expired.exists());
    for kept in [by_hand, of_other, proof, unfinished, young] {
        assert!(kept.exists(), "{}", kept.display());
    }
    env.run(&["exec", "x.toml", "--prune-after", "34d"]).code(2).stderr_has("less than 35d");
    let cronjob = env.run(&["schedule", "x.toml", "--exec", "--kubernetes", "registry.lan/runbook:1"]).ok();
    cronjob.stdout_has("- --prune-after\n").stdout_has("- 35d\n");
}

#[test]
fn next_does_not_offer_an_undo_that_is_done() {
    let kept = "[[step]]\nid = \"kept\"\nuses = \"core/command\"\non = \"here\"\nundo = \"none\"\nwith = { argv = [\"true\"] }\n";
    let env = world(&["x"]);
    env.write("both.toml", fs::read_to_string(env.work().join("x.toml")).expect("our own file") + kept);
    env.write("kept.toml", local(kept));
    for file in ["both.toml", "kept.toml", "x.toml"] {
        env.run(&["exec", file]).ok();
        env.run(&["next"]).ok().stdout_has("undoes it");
        env.run(&["undo"]).ok();
        env.run(&["next"]).ok().stdout_has("nothing is left to undo").nowhere("undoes");
    }
}
