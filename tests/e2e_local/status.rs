//! `runbook status`, from real runs whose times are shifted in their journals.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use runbook_model::event::{Event, Record};
use runbook_model::journal;
use runbook_tests::{TestEnv, wait_until};
use serde_json::{Value, json};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

fn now() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_millis()).expect("it fits")
}

/// Makes a folder with an inventory, and `save.toml`, which issues a receipt for the file `backup`. It is about noon in
/// its time zone, so that no test meets midnight.
fn house() -> TestEnv {
    let behind = i64::try_from(now() % DAY / HOUR).expect("it fits") - 12;
    let env = TestEnv::new().var("TZ", &format!("LAB{behind}")).var("COLUMNS", "80");
    env.write("hosts.toml", "[hosts.nas]\ntransport = \"local\"\n");
    let with = format!("kind = \"backup\", subject = \"nas\", path = \"{}\"", env.write("backup", "data").display());
    write(&env, "save", "", &format!("uses = \"core/receipt\"\nwith = {{ {with} }}"));
    env
}

fn write(env: &TestEnv, name: &str, head: &str, step: &str) {
    let head = format!("schema = 1\nname = \"{name}\"\ninventory = \"hosts.toml\"\n{head}");
    env.write(&format!("{name}.toml"), format!("{head}\n[[step]]\nid = \"a\"\non = \"nas\"\n{step}\n"));
}

fn status(env: &TestEnv, code: i32) -> Value {
    serde_json::from_str(&env.run(&["status", "--json"]).code(code).stdout).expect("it is JSON")
}

#[track_caller]
fn assert_fact(fact: &Value, state: &str, part: &str) {
    assert!(fact["state"] == state && fact["text"].as_str().is_some_and(|text| text.contains(part)), "{fact}");
}

fn edit_journal(run: &Path, edit: impl Fn(&mut Record)) {
    let file = run.join(journal::FILE);
    let mut records = journal::decode(&fs::read_to_string(&file).expect("a journal")).expect("it is whole");
    records.iter_mut().for_each(edit);
    fs::write(file, records.iter().map(journal::encode).collect::<String>()).expect("our own file");
}

/// Runs `save.toml`, and moves the run and its backup into the past.
fn save(env: &TestEnv, code: i32, age: u64) -> PathBuf {
    env.run(&["exec", "save.toml"]).code(code);
    let _ = fs::remove_file(env.xdg().join("state/runbook/receipts.jsonl"));
    edit_journal(&env.last_run(), |record| {
        record.at -= age;
        if let Event::Receipt { receipt, .. } = &mut record.event {
            receipt.made_at -= age;
        }
    });
    env.last_run()
}

/// Gives a run the outputs and the receipt of a backup or a test restore of stacks.
fn with_stacks(run: &Path, is_test: bool, listed: &Value) {
    edit_journal(run, |record| match &mut record.event {
        Event::Receipt { receipt, .. } if is_test => receipt.known_by = Some("restored on trial".to_owned()),
        Event::StepFinished { outputs, .. } => *outputs = listed.clone(),
        _ => {}
    });
}

fn stored(env: &TestEnv, kind: &str) -> PathBuf {
    let files = fs::read_dir(env.xdg().join("state/runbook/status")).expect("something was stored").flatten();
    files.into_iter().find(|file| file.file_name().to_string_lossy().starts_with(kind)).expect("it was stored").path()
}

fn edit_stored(env: &TestEnv, kind: &str, key: &str, value: u64) {
    let file = stored(env, kind);
    let mut content: Value = serde_json::from_slice(&fs::read(&file).expect("our own file")).expect("it is JSON");
    content[key] = value.into();
    fs::write(file, content.to_string()).expect("our own file");
}

#[test]
fn all_is_well_only_after_a_backup_and_a_test_restore() {
    let env = house();
    env.run(&["status"]).code(10).stdout_has("Nothing protects the host nas").stdout_has("no backup is known");
    let listed = json!({ "stacks": ["wiki", "<b>vpn"], "not_saved": ["media (as asked)"] });
    with_stacks(&save(&env, 0, 3 * HOUR), false, &listed);
    assert_eq!(status(&env, 10)["sentence"], "The backup of nas has had no test restore yet.");
    with_stacks(&save(&env, 0, 0), true, &json!({ "stacks": ["wiki"] }));

    let found = status(&env, 0);
    assert_fact(&found["items"][0]["backup"], "good", "3 hours ago");
    assert_fact(&found["items"][0]["drift"], "unknown", "never checked");
    assert_fact(&found["items"][1]["restore"], "good", "");
    assert_fact(&found["items"][2]["restore"], "unknown", "not seen to work");
    assert_fact(&found["unprotected"][0], "unknown", "media (as asked)");
    let out = env.run(&["status", "--html", "page.html"]).ok();
    assert_eq!(found["sentence"], "All is well, except that 2 facts below aren't known.");
    assert!(out.stdout.starts_with("All is well") && out.stdout.lines().all(|it| it.chars().count() <= 80), "{out}");
    let page = fs::read_to_string(env.work().join("page.html")).expect("it was written");
    assert!(page.contains("default-src 'none'") && page.contains("&lt;b&gt;vpn"), "{page}");
    assert!(!page.contains("<script") && !page.contains("style=") && !page.contains("href"), "{page}");

    env.write("hosts.toml", "[hosts.nas]\ntransport = \"local\"\n[hosts.pi]\ntransport = \"local\"\n");
    env.run(&["status"]).code(10).stdout_has("Nothing protects the host pi");
    let labelled = "[hosts.nas]\ntransport = \"local\"\n[hosts.pi]\ntransport = \"local\"\nlabels = [\"no-backup\"]\n";
    env.write("hosts.toml", labelled);
    env.run(&["status"]).ok();
}

#[test]
fn a_retired_dataset_is_not_missed_until_it_is_saved_again() {
    let env = house();
    let save_as = |subject: &str, age: u64| {
        let with = format!("kind = \"backup\", subject = {subject:?}, path = {:?}", env.write("backup", "data"));
        write(&env, "save", "", &format!("uses = \"core/receipt\"\nwith = {{ {with} }}"));
        save(&env, 0, age)
    };
    save_as("wiki.data", 20 * DAY);
    assert_eq!(status(&env, 10)["attention"][0]["command"], "runbook exec save.toml");
    save_as("nas", HOUR);
    with_stacks(&save_as("nas", 0), true, &json!({}));
    assert_eq!(status(&env, 10)["attention"][0]["command"], "runbook status --retire wiki.data");

    env.run(&["status", "--retire", "wiki"]).code(2).stderr_has("no backup is named wiki");
    env.run(&["status", "--retire", "wiki/data"]).ok().stdout_has("wiki.data: retired");
    assert_eq!(status(&env, 0)["items"].as_array().map(Vec::len), Some(1));
    save_as("wiki.data", 0);
    assert_eq!(status(&env, 10)["sentence"], "The backup of wiki.data has had no test restore yet.");

    edit_journal(&save_as("wiki.data", 0), |record| {
        if let Event::Receipt { receipt, .. } = &mut record.event {
            receipt.kind = "backup-fault".to_owned();
        }
    });
    env.run(&["status", "--retire", "wiki/data"]).code(2).stderr_has("still had wiki/data, and it was suspect");
    save_as("nas", 0);
    env.run(&["status", "--retire", "wiki/data"]).stdout_has("wiki.data: retired");
}

#[test]
fn the_runbooks_of_the_folder_are_suggested_before_their_first_run() {
    let env = house();
    env.write("hosts.toml", "[hosts.nas]\ntransport = \"local\"\nlabels = [\"docker\"]\n");
    for name in ["compose-save.toml", "compose-prove.toml"] {
        env.write(name, fs::read(runbook_tests::tests_dir().join("../runbooks").join(name)).expect("it is shipped"));
    }
    assert_eq!(status(&env, 10)["attention"][0]["command"], "runbook exec compose-save.toml");
    save(&env, 0, 0);
    assert_eq!(status(&env, 10)["attention"][0]["command"], "runbook exec compose-prove.toml");
}

#[test]
fn a_scheduled_night_that_never_ran_is_missed() {
    let env = house();
    let units = env.home().join(".config/systemd/user");
    env.run(&["schedule", "save.toml", "--exec", "--at", "04:00", "--output", &units.to_string_lossy()]).ok();
    let enable = "systemctl --user enable --now runbook-exec-save.timer";
    env.run(&["status", "--json"]).code(10).stdout_has(enable);
    env.other(&["systemctl", "--user", "--no-reload", "enable", "runbook-exec-save.timer"]).ok();
    env.run(&["status", "--json"]).nowhere(enable);
    edit_stored(&env, "job-", "since", now() - 5 * DAY);
    save(&env, 0, 4 * DAY);
    fs::remove_file(env.work().join("backup")).expect("our own file");
    save(&env, 1, 2 * DAY);

    let expected = [&["not_due"; 25][..], &["good", "missed", "failed", "missed", "missed"]].concat();
    let found = status(&env, 10);
    assert_eq!((&found["items"][0]["nights"], &found["jobs"][0]["nights"]), (&json!(expected), &json!(expected)));
    assert_fact(&found["items"][0]["backup"], "bad", "4 days ago, stale");
    assert_fact(&found["jobs"][0]["last"], "bad", "missed");
    env.run(&["status"]).code(10).stdout_has("..=!x!!\n").stdout_has("systemctl --user status runbook-exec-save.timer");

    // Released versions left only the units.
    fs::remove_file(stored(&env, "job-")).expect("our own file");
    let timer = fs::File::options().write(true).open(units.join("runbook-exec-save.timer")).expect("our own file");
    timer.set_modified(SystemTime::now() - Duration::from_millis(5 * DAY)).expect("our own file");
    assert_eq!(status(&env, 10)["jobs"][0]["nights"], json!(expected));

    // Of five nights, a weekly timer is due in one at most.
    env.run(&["schedule", "save.toml", "--exec", "--at", "mon 04:00", "--output", &units.to_string_lossy()]).ok();
    edit_stored(&env, "job-", "since", now() - 5 * DAY);
    let nights = status(&env, 10)["jobs"][0]["nights"].to_string();
    assert!(nights.matches("missed").count() <= 1 && nights.contains("good"), "{nights}");
}

#[test]
fn recovery_time_drift_and_readiness_have_their_ages() {
    let env = house();
    let file = env.work().join("restored");
    let step = format!("uses = \"core/file\"\nwith = {{ path = \"{}\", content = \"a\" }}", file.display());
    write(&env, "dr", "targets = { rto = \"1h\" }", &step);
    assert_fact(&status(&env, 10)["items"][0]["recovery"], "unknown", "never measured");
    env.run(&["exec", "dr.toml"]).ok();
    assert_fact(&status(&env, 10)["items"][0]["recovery"], "good", "within the target");
    edit_journal(&env.last_run(), |record| record.at -= if record.seq == 1 { 2 * HOUR } else { 0 });
    let slow = env.last_run();
    // A run that has nothing to do measures nothing.
    env.run(&["exec", "dr.toml"]).ok();
    assert_fact(&status(&env, 10)["items"][0]["recovery"], "bad", "over the target");
    let rehearsals = env.xdg().join("state/runbook/rehearsals/runbook/runs");
    fs::create_dir_all(&rehearsals).expect("our own folder");
    fs::rename(slow, rehearsals.join("moved")).expect("our own folder");
    assert_fact(&status(&env, 10)["items"][0]["recovery"], "bad", "in a rehearsal");

    env.run(&["drift", "dr.toml"]).ok();
    assert_fact(&status(&env, 10)["items"][0]["drift"], "good", "none, checked");
    edit_stored(&env, "drift-", "at", now() - 20 * DAY);
    assert_fact(&status(&env, 10)["items"][0]["drift"], "unknown", "checked 20 days ago");
    fs::write(file, "b").expect("our own file");
    env.run(&["drift", "dr.toml"]).code(10);
    assert_fact(&status(&env, 10)["items"][0]["drift"], "bad", "1 difference");
    env.run(&["drift", "dr.toml", "--accept", "a", "--until", "2099-01-01"]).ok();
    assert_fact(&status(&env, 10)["items"][0]["drift"], "good", "1 accepted");

    env.run(&["ready", "dr.toml"]).ok();
    write(&env, "dr", "targets = { rto = \"3h\" }", &step);
    let found = status(&env, 10);
    assert_fact(&found["runbooks"][0]["readiness"], "unknown", "has changed since");
    assert_fact(&found["items"][0]["recovery"], "good", "within the target");
}

#[test]
fn a_host_that_ready_cannot_reach_is_down() {
    let env = house();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    env.write("hosts.toml", format!("[hosts.nas]\naddress = \"127.0.0.1\"\nport = {port}\n"));
    env.run(&["ready", "save.toml"]).code(10);
    edit_stored(&env, "ready-", "at", now() - 3 * HOUR);
    let found = status(&env, 10);
    assert_fact(&found["items"][0]["reach"], "bad", "down, as found 3 hours ago");
    assert_eq!(found["attention"][0]["command"], "runbook ready save.toml");

    env.write("hosts.toml", "[hosts.nas]\ntransport = \"local\"\n");
    env.run(&["exec", "save.toml"]).ok();
    assert_fact(&status(&env, 10)["items"][0]["reach"], "good", "answered");
}

#[test]
fn a_live_run_differs_from_one_that_was_broken_off() {
    let env = house();
    let mark = env.write("waits", "");
    let script = format!("echo x > {0}; while [ -e {0} ]; do sleep 0.1; done", mark.display());
    write(&env, "slow", "", &format!("uses = \"core/command\"\nwith.argv = [\"sh\", \"-c\", \"{script}\"]"));
    let run = env.start(&["exec", "slow.toml"]);
    wait_until("it is at work", Duration::from_secs(120), || mark.metadata().is_ok_and(|it| it.len() > 0));
    assert_fact(&status(&env, 10)["runs"][0]["outcome"], "unknown", "running");
    run.signal(rustix::process::Signal::KILL);
    assert_eq!(run.wait().signal, Some(9));
    fs::remove_file(mark).expect("our own file");

    let found = status(&env, 10);
    assert_fact(&found["runs"][0]["outcome"], "bad", "stopped halfway");
    assert_eq!(found["items"][0]["unfinished"], json!([found["runs"][0]["run"]]));
    let command = found["attention"][0]["command"].as_str().expect("a command");
    env.run(&Vec::from_iter(command.split(' ').skip(1))).stdout_has("runbook resume");
}

#[test]
fn files_that_cannot_be_read_are_shown_and_others_are_left_out() {
    let env = house();
    let run = save(&env, 0, 0);
    env.run(&["drift", "save.toml"]).ok();
    fs::write(stored(&env, "drift-"), "{").expect("our own file");
    fs::write(run.join(journal::FILE), "a\nb\n").expect("our own file");
    env.write("broken.toml", "[[step]\n");
    let text = fs::read(env.work().join("save.toml")).expect("our own file");
    for name in [".hidden.toml", "pack.toml", "../outside.toml"] {
        env.write(name, &text);
    }
    std::os::unix::fs::symlink("../outside.toml", env.work().join("link.toml")).expect("our own folder");

    let found = status(&env, 10);
    let files = found["runbooks"].as_array().expect("a list").iter().map(|runbook| &runbook["file"]);
    assert_eq!(Vec::from_iter(files), ["broken.toml", "save.toml"]);
    let attention = found["attention"].to_string();
    for part in ["runbook validate broken.toml", "The journal of the run", "The stored file"] {
        assert!(attention.contains(part), "{attention}");
    }
    // A damaged cache only costs time.
    fs::write(stored(&env, "cache-runbooks"), "{").expect("our own file");
    assert_eq!(status(&env, 10)["attention"], found["attention"]);
}
