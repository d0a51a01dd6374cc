//! Copies of recoveries that earlier versions wrote: `validate` and `ready` notice them, and `update` corrects them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use runbook_tests::{TestEnv, tests_dir, wait_until};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use toml::Table;

const FAULT: &str = "reports success for a cluster that isn't healthy";
const NODES: &str = "[hosts.n1]\naddress = \"n1.invalid\"\nbecome = \"sudo\"\nlabels = [\"nodes\"]\n";
const OWN_STEP: &str = "\n[[step]]\nid = \"own\"\nuses = \"core/assert\"\nwith = { that = true, message = \"no\" }\n";
const RUNG: &str = "talos-ladder/rung.toml";

/// Returns a folder with the copies that a release before 0.4.0 has written.
fn copies_of(release: &str) -> TestEnv {
    let env = TestEnv::new();
    env.other(&["cp", "-R", &format!("{}/stored/{release}/copies/.", tests_dir().display()), "."]).ok();
    env.write("hosts.toml", NODES);
    env
}

/// Returns a folder with a copy of talos-ladder, as if an earlier version had shipped the recovery with each `why`
/// reworded, and `new` had stored that as its base.
fn earlier_ladder() -> TestEnv {
    let env = TestEnv::new();
    let earlier = |file: &str| {
        assert!(shipped(file).contains("\nwhy = \""), "{file}");
        shipped(file).replace("\nwhy = \"", "\nwhy = \"Earlier: ")
    };
    let base = json!({ "text": earlier("talos-ladder.toml"), "extra_files": { RUNG: earlier(RUNG) } }).to_string();
    let id = &hex::encode(Sha256::digest(&base))[..12];
    env.write(&format!("runbook.bases/{id}.json"), base);
    let record =
        format!("# runbook: copy of talos-ladder, version 0.4.9, base {id} (`runbook update` reads this line)\n");
    env.write("talos-ladder.toml", record + &earlier("talos-ladder.toml"));
    env.write(RUNG, earlier(RUNG));
    env.write("hosts.toml", NODES);
    env
}

/// Returns the path of the only base that is stored.
fn stored_base(env: &TestEnv) -> String {
    let listed = env.other(&["ls", "runbook.bases"]).ok().stdout;
    assert_eq!(listed.lines().count(), 1, "{listed}");
    format!("runbook.bases/{}", listed.trim())
}

fn read(env: &TestEnv, file: &str) -> String {
    fs::read_to_string(env.work().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn edit(env: &TestEnv, file: &str, old: &str, new: &str) {
    let text = read(env, file);
    assert!(text.contains(old), "{file} has no {old}");
    env.write(file, text.replacen(old, new, 1));
}

fn shipped(file: &str) -> String {
    fs::read_to_string(tests_dir().join("../runbooks").join(file)).expect("it is shipped")
}

fn toml(text: &str) -> Table {
    text.parse().expect("it is TOML")
}

#[test]
fn a_new_copy_has_its_base_beside_it_and_is_up_to_date() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "talos-ladder"]).ok();
    let text = read(&env, "talos-ladder.toml");
    let (record, rest) = text.split_once('\n').expect("it has lines");
    assert_eq!(rest, shipped("talos-ladder.toml"));
    let file = stored_base(&env);
    let base = read(&env, &file);
    let id = &hex::encode(Sha256::digest(&base))[..12];
    assert_eq!(file, format!("runbook.bases/{id}.json"));
    assert!(record.starts_with("# runbook: copy of talos-ladder, version ") && record.contains(id), "{record}");
    let base: serde_json::Value = serde_json::from_str(&base).expect("it is JSON");
    assert_eq!(base, json!({ "text": rest, "extra_files": { RUNG: shipped(RUNG) } }));

    let before = env.snapshot();
    env.run(&["validate", "talos-ladder.toml"]).ok().nowhere("corrected");
    env.run(&["update", "talos-ladder.toml"]).ok().stdout_has("is up to date");
    before.assert_untouched();

    edit(&env, "talos-ladder.toml", record, "# runbook: copy of talos-ladder, version 999.0.0, base 0123456789ab");
    env.run(&["validate", "talos-ladder.toml"]).ok().nowhere("corrected");
    env.run(&["update", "talos-ladder.toml"]).code(2).stderr_has("install a newer runbook");
}

#[test]
fn an_edited_and_renamed_copy_is_merged_with_its_stored_base() {
    let env = earlier_ladder();
    edit(&env, "talos-ladder.toml", "name = \"talos-ladder\"", "name = \"cellar\" # ask Ann");
    edit(&env, "talos-ladder.toml", "\"192.168.1.11\"", "\"192.0.2.7\"");
    let windows = format!("\u{feff}{}{OWN_STEP}", read(&env, "talos-ladder.toml")).replace('\n', "\r\n");
    let file = env.write("cellar.toml", &windows);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("it is ours");

    env.run(&["validate", "cellar.toml"]).ok().stderr_has("has changed since").stderr_has("runbook update cellar.toml");
    env.run(&["validate", "--json", "cellar.toml"]).ok().stdout_has("\"corrected-recovery\"");
    let before = env.snapshot();
    env.run(&["update", "cellar.toml", "--diff"]).code(10).stdout_has("\n-why = \"Earlier: ");
    before.assert_untouched();

    env.run(&["update", "cellar.toml"]).ok().stdout_has("cellar.before-update");
    assert_eq!(read(&env, "cellar.before-update/cellar.toml"), windows);
    let text = read(&env, "cellar.toml");
    let mut expected = toml(&(shipped("talos-ladder.toml").replace("\"192.168.1.11\"", "\"192.0.2.7\"") + OWN_STEP));
    expected["name"] = "cellar".into();
    assert_eq!(toml(text.strip_prefix('\u{feff}').expect("the mark stays").replace("\r\n", "\n").as_str()), expected);
    assert!(text.contains("# ask Ann\r\n"), "{text}");
    assert_eq!(file.metadata().expect("it is there").permissions().mode() & 0o777, 0o600);
    assert_eq!(read(&env, RUNG), shipped(RUNG));
    assert!(read(&env, &format!("cellar.before-update/{RUNG}")).contains("Earlier: "));
    assert_eq!(read(&env, "hosts.toml"), NODES);

    let id = text.split(", base ").nth(1).and_then(|rest| rest.get(..12)).expect("it names its new base");
    assert!(!read(&env, &format!("runbook.bases/{id}.json")).contains("Earlier: "));
    env.run(&["validate", "cellar.toml"]).ok().nowhere("corrected");
    env.run(&["update", "cellar.toml"]).ok().stdout_has("is up to date");
}

#[test]
fn a_copy_of_0_4_0_keeps_its_edits_without_a_stored_base() {
    let env = TestEnv::new();
    let released = tests_dir().join("../host/runbook-controller/history/0.4.0/quiet-disks.toml");
    let record = "# runbook: copy of quiet-disks, version 2 (`runbook update` reads this line)\n";
    env.write("quiet-disks.toml", record.to_owned() + &fs::read_to_string(released).expect("it is kept") + OWN_STEP);
    env.write("hosts.toml", NODES.replace("nodes", "disks"));
    env.run(&["update", "quiet-disks.toml"]).ok().nowhere("only your answers");
    assert_eq!(toml(&read(&env, "quiet-disks.toml")), toml(&(shipped("quiet-disks.toml") + OWN_STEP)));
}

#[test]
fn a_copy_of_0_3_0_keeps_its_answers_and_shows_its_other_edits() {
    let env = copies_of("0.3.0");
    edit(&env, "talos-ladder.toml", "\"192.168.1.11\"", "\"192.0.2.7\"");
    edit(&env, "talos-ladder.toml", "transport = \"local\"", "address = \"admin.invalid\"");
    let old = read(&env, "talos-ladder.toml") + OWN_STEP;
    env.write("cellar.toml", &old);
    let old_rung = read(&env, RUNG);
    env.run(&["validate", "cellar.toml"]).ok().stderr_has("the first worker").nowhere("one quoted line");

    let before = env.snapshot();
    env.run(&["update", "cellar.toml", "--diff"]).code(10).stdout_has("\n-id = \"own\"");
    before.assert_untouched();
    env.run(&["update", "cellar.toml"]).ok().stdout_has("\n-id = \"own\"").stdout_has("only your answers");
    let expected = shipped("talos-ladder.toml").replace("\"192.168.1.11\"", "\"192.0.2.7\"");
    let expected = expected.replace("transport = \"local\"", "address = \"admin.invalid\"");
    assert_eq!(toml(&read(&env, "cellar.toml")), toml(&expected));
    assert_eq!(read(&env, RUNG), shipped(RUNG));
    assert_eq!(read(&env, "cellar.before-update/cellar.toml"), old);
    assert_eq!(read(&env, &format!("cellar.before-update/{RUNG}")), old_rung);
    env.run(&["validate", "cellar.toml"]).ok().nowhere("corrected");
    env.run(&["update", "cellar.toml"]).ok().stdout_has("is up to date");
}

#[test]
fn a_copy_of_0_2_0_is_recognised_without_a_record() {
    let env = copies_of("0.2.0");
    edit(&env, "talos-recover.toml", "\"192.168.1.11\"", "\"talos.invalid\"");
    // Its only host is this computer.
    let out = env.run(&["ready", "talos-recover.toml", "--json"]);
    let line = out.stdout.lines().find(|line| line.contains(FAULT)).unwrap_or_else(|| panic!("{out}"));
    assert!(line.contains("\"doubtful\"") && line.contains("runbook update talos-recover.toml"), "{line}");

    env.run(&["update", "talos-recover.toml"]).ok().stdout_has(FAULT);
    let expected = shipped("talos-recover.toml").replace("\"192.168.1.11\"", "\"talos.invalid\"");
    assert_eq!(toml(&read(&env, "talos-recover.toml")), toml(&expected));
}

#[test]
fn the_hosts_of_an_early_copy_get_the_labels_of_the_new_steps() {
    let env = copies_of("0.2.0");
    edit(&env, "new-pc.toml", "become = \"sudo\"", "become = \"sudo\"\nport = 2222");
    // The old recovery's own default can't be told from an answer.
    env.run(&["update", "new-pc.toml"]).ok().stdout_has("the input `channel` keeps its value; new copies have");
    let updated = toml(&read(&env, "new-pc.toml"));
    let expected = toml(&shipped("new-pc.toml").replacen("become = \"sudo\"", "become = \"sudo\"\nport = 2222", 1));
    assert_eq!(updated["hosts"], expected["hosts"]);
    assert_eq!(updated["step"], expected["step"]);
    assert_eq!(updated["inputs"]["channel"]["default"].as_str(), Some("1.32/stable"));
}

#[test]
fn without_a_base_no_example_host_comes_back_and_an_inventory_stays() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "dr-site-refresh"]).ok();
    edit(&env, "dr-site.toml", "\"192.168.1.10\"", "\"first.invalid\"");
    let sites = read(&env, "dr-site.toml");
    let released = tests_dir().join("../host/runbook-controller/history/0.4.0/dr.toml");
    let renamed = fs::read_to_string(released).expect("it is kept").replace("node1", "cellar");
    env.write("dr.toml", format!("# runbook: copy of dr, version 5\n{renamed}"));
    let record = read(&env, "dr-site-refresh.toml").lines().next().expect("it has lines").to_owned();
    edit(&env, "dr-site-refresh.toml", &record, "# runbook: copy of dr-site-refresh, version 5");

    env.run(&["update", "dr-site-refresh.toml"]).ok().stdout_has("only your answers");
    assert_eq!(read(&env, "dr-site.toml"), sites);
    env.run(&["update", "dr.toml"]).ok().stdout_has("only your answers");
    assert_eq!(toml(&read(&env, "dr.toml"))["hosts"], toml(&renamed)["hosts"]);
}

#[test]
fn a_base_that_was_edited_with_the_copy_does_not_cost_an_answer() {
    let env = earlier_ladder();
    for file in ["talos-ladder.toml", &stored_base(&env)] {
        env.write(file, read(&env, file).replace("192.168.1.11", "192.0.2.7"));
    }
    env.run(&["update", "talos-ladder.toml"]).ok().stdout_has("only your answers");
    let expected = shipped("talos-ladder.toml").replace("192.168.1.11", "192.0.2.7");
    assert_eq!(toml(&read(&env, "talos-ladder.toml")), toml(&expected));
}

#[test]
fn other_runbooks_are_left_alone() {
    let env = copies_of("0.2.0");
    env.write("own.toml", format!("schema = 1\nname = \"talos-recover\"\n{OWN_STEP}"));
    env.write("parted.toml", format!("# runbook: not a copy\n{}", read(&env, "talos-recover.toml")));
    env.write("broken.toml", read(&env, "talos-recover.toml") + "[[");
    let before = env.snapshot();
    for file in ["own.toml", "parted.toml"] {
        env.run(&["validate", file]).ok().nowhere("corrected");
        env.run(&["update", file]).code(2).stderr_has("isn't a copy");
    }
    env.run(&["update", "broken.toml"]).code(3).stderr_has("isn't TOML");
    env.run(&["update", "missing.toml"]).code(2).stderr_has("no such file");
    before.assert_untouched();
}

#[test]
fn a_conflict_is_shown_and_nothing_changes_until_a_side_is_chosen() {
    for (file, side, is_kept) in [("talos-ladder.toml", "mine", true), (RUNG, "shipped", false)] {
        let env = earlier_ladder();
        edit(&env, file, "Earlier: ", "Ann says: ");
        let before = env.snapshot();
        env.run(&["update", "talos-ladder.toml"])
            .code(5)
            .stdout_has(&format!("conflict in {file}"))
            .stdout_has("Ann says");
        before.assert_untouched();
        env.run(&["update", "talos-ladder.toml", "--prefer", side]).ok();
        assert_eq!(read(&env, file).contains("Ann says"), is_kept);
        assert!(read(&env, &format!("talos-ladder.before-update/{file}")).contains("Ann says"));
    }
}

#[test]
fn new_does_not_hide_an_outdated_included_file_that_it_keeps() {
    // Another copy knows the file's base.
    let env = earlier_ladder();
    fs::rename(env.work().join("talos-ladder.toml"), env.work().join("cellar.toml")).expect("it was written");
    env.run(&["new", "--from", "talos-ladder"]).ok().stdout_has(&format!("kept {RUNG}"));
    env.run(&["validate", "talos-ladder.toml"]).ok().stderr_has("has changed since");
    env.run(&["update", "talos-ladder.toml"]).ok();
    assert_eq!(read(&env, RUNG), shipped(RUNG));

    // Nothing knows it, so the file may have edits.
    let env = copies_of("0.3.0");
    fs::remove_file(env.work().join("talos-ladder.toml")).expect("it was copied");
    edit(&env, RUNG, "\nwhy = \"", "\nwhy = \"Ann says: ");
    env.run(&["new", "--from", "talos-ladder"]).ok().stdout_has(&format!("kept {RUNG}"));
    env.run(&["validate", "talos-ladder.toml"]).stderr_has("has changed since");
    env.run(&["update", "talos-ladder.toml"]).code(5).stdout_has(&format!("conflict in {RUNG}"));
    env.run(&["update", "talos-ladder.toml", "--prefer", "shipped"]).ok();
    assert_eq!(toml(&read(&env, RUNG)), toml(&shipped(RUNG)));
    env.run(&["validate", "talos-ladder.toml"]).ok().nowhere("corrected");
}

#[test]
fn a_file_that_the_new_version_needs_is_added() {
    let env = earlier_ladder();
    fs::remove_dir_all(env.work().join("talos-ladder")).expect("it was written");
    env.run(&["update", "talos-ladder.toml"]).ok();
    assert_eq!(read(&env, RUNG), shipped(RUNG));
}

#[test]
fn an_update_that_would_be_invalid_changes_nothing() {
    let env = earlier_ladder();
    let own = OWN_STEP.replace("that = true", "that = \"{{ steps.gone.outputs.objects == [] }}\"");
    env.write("talos-ladder.toml", read(&env, "talos-ladder.toml") + &own);
    let before = env.snapshot();
    env.run(&["update", "talos-ladder.toml"]).code(3).stderr_has("gone").stderr_has("nothing was changed");
    before.assert_untouched();
}

#[test]
fn an_unfinished_run_stops_an_update() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "quickstart"]).ok();
    let record = read(&env, "quickstart.toml").lines().next().expect("it has lines").to_owned();
    edit(&env, "quickstart.toml", &record, "# runbook: copy of quickstart, version 2");
    let scratch = format!("\"{}/scratch\"", env.dir().display());
    edit(&env, "quickstart.toml", "\"/tmp/runbook-quickstart\"", &scratch);
    let started = env.dir().join("started");
    let release = env.dir().join("release");
    let script = format!(
        "touch {}; for i in $(seq 600); do [ ! -e {} ] || break; sleep 0.1; done",
        started.display(),
        release.display()
    );
    let waits =
        format!("\n[[step]]\nid = \"waits\"\nuses = \"core/script\"\non = \"here\"\nwith.script = \"{script}\"\n");
    env.write("quickstart.toml", read(&env, "quickstart.toml") + &waits);

    let running = env.start(&["exec", "quickstart.toml"]);
    wait_until("the step has started", std::time::Duration::from_secs(120), || started.exists());
    let before = env.snapshot();
    let refused = env.run(&["update", "quickstart.toml"]);
    fs::write(release, "").expect("it is ours");
    running.wait().ok();
    refused.code(4).stderr_has("is unfinished");
    before.assert_untouched();

    env.run(&["update", "quickstart.toml"]).ok();
    assert!(read(&env, "quickstart.toml").contains(&scratch));
    env.run(&["plan", "quickstart.toml"]).ok();
}
