//! Copies of recoveries that earlier releases wrote: they still work, and `validate`, `ready` and `update` correct them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use runbook_tests::{TestEnv, Tree, tests_dir, wait_until};
use toml::{Table, Value};

const FAULT: &str = "reports success for a cluster that isn't healthy";
const NODES: &str = "[hosts.n1]\naddress = \"n1.invalid\"\nbecome = \"sudo\"\nlabels = [\"nodes\"]\n";

/// Returns the folder with a recovery as a release wrote it.
fn released(name: &str, release: &str) -> PathBuf {
    let folder = tests_dir().join("../host/runbook-controller/history").join(name);
    let list: Table = fs::read_to_string(folder.join("versions.toml")).expect("a list").parse().expect("it is TOML");
    let mut versions = list["version"].as_array().into_iter().flatten();
    let version = versions.find(|it| it.get("release").and_then(Value::as_str) == Some(release)).expect("it is kept");
    folder.join(version["number"].to_string())
}

fn copy_of(name: &str, release: &str) -> TestEnv {
    let env = TestEnv::new();
    env.other(&["cp", "-R", &format!("{}/.", released(name, release).display()), "."]).ok();
    env.write("hosts.toml", NODES);
    env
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
fn the_quickstart_of_each_release_runs_is_idempotent_and_undoes() {
    for release in ["0.1.0", "0.2.0"] {
        let env = copy_of("quickstart", release);
        let scratch = env.dir().join("scratch");
        let exec = ["exec", "quickstart.toml", "--var", &format!("scratch={}", scratch.display())];
        env.run(&["validate", "quickstart.toml"]).ok().nowhere("corrected");
        env.run(&exec).ok().last_line("succeeded: 7 steps, 6 changed, 1 unchanged, 0 skipped, 0 failed");
        let first = env.last_run().file_name().expect("a name").to_string_lossy().into_owned();
        env.other(&[&scratch.join("greeter").display().to_string()]).ok().last_line("good evening, homelab");

        let settled = Tree::of(&scratch);
        env.run(&exec).ok().last_line("succeeded: 7 steps, 0 changed, 7 unchanged, 0 skipped, 0 failed");
        settled.assert_unchanged();
        env.run(&["undo", &first]).ok();
        assert!(!scratch.exists(), "{release}");
    }
}

#[test]
fn a_new_copy_records_its_origin_and_is_up_to_date() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "talos-recover"]).ok();
    let text = read(&env, "talos-recover.toml");
    let (record, rest) = text.split_once('\n').expect("it has lines");
    assert!(record.starts_with("# runbook: copy of talos-recover, version "), "{record}");
    assert_eq!(rest, shipped("talos-recover.toml"));
    let before = env.snapshot();
    env.run(&["validate", "talos-recover.toml"]).ok().nowhere("corrected");
    env.run(&["update", "talos-recover.toml"]).ok().stdout_has("is up to date");
    before.assert_untouched();

    edit(&env, "talos-recover.toml", record, "# runbook: copy of talos-recover, version 999");
    env.run(&["update", "talos-recover.toml"]).code(2).stderr_has("install a newer runbook");
}

#[test]
fn an_edited_and_renamed_copy_is_recognised_and_corrected() {
    let env = copy_of("talos-recover", "0.2.0");
    edit(&env, "talos-recover.toml", "name = \"talos-recover\"", "name = \"cellar\" # ask Ann");
    let own = "\n[[step]]\nid = \"own\"\nuses = \"core/assert\"\nwith = { that = true, message = \"no\" }\n";
    let windows = format!("\u{feff}{}{own}", read(&env, "talos-recover.toml")).replace('\n', "\r\n");
    let file = env.write("cellar.toml", &windows);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("it is ours");

    env.run(&["validate", "cellar.toml"]).ok().stderr_has(FAULT).stderr_has("runbook update cellar.toml");
    env.run(&["validate", "--json", "cellar.toml"]).ok().stdout_has("\"corrected-recovery\"");
    let before = env.snapshot();
    env.run(&["update", "cellar.toml", "--diff"]).code(10).stdout_has("\n-with.script = ").stdout_has(FAULT);
    before.assert_untouched();

    env.run(&["update", "cellar.toml"]).ok().stdout_has("cellar.before-update");
    assert_eq!(read(&env, "cellar.before-update/cellar.toml"), windows);
    let text = read(&env, "cellar.toml");
    let mut expected = toml(&(shipped("talos-recover.toml") + own));
    expected["name"] = "cellar".into();
    assert_eq!(toml(text.strip_prefix('\u{feff}').expect("the mark stays").replace("\r\n", "\n").as_str()), expected);
    assert!(text.contains("# ask Ann\r\n"), "{text}");
    assert_eq!(file.metadata().expect("it is there").permissions().mode() & 0o777, 0o600);
    env.run(&["validate", "cellar.toml"]).ok().nowhere("corrected");
    env.run(&["update", "cellar.toml"]).ok().stdout_has("is up to date");
}

#[test]
fn ready_names_the_correction() {
    // Its only host is this computer.
    let out = copy_of("talos-recover", "0.2.0").run(&[
        "ready",
        "talos-recover.toml",
        "--json",
        "--var",
        "control=talos.invalid",
    ]);
    let line = out.stdout.lines().find(|line| line.contains(FAULT)).unwrap_or_else(|| panic!("{out}"));
    assert!(line.contains("\"doubtful\"") && line.contains("runbook update talos-recover.toml"), "{line}");
}

#[test]
fn other_runbooks_are_left_alone() {
    let env = copy_of("talos-recover", "0.2.0");
    env.write(
        "own.toml",
        "schema = 1\nname = \"talos-recover\"\n[[step]]\nid = \"a\"\nuses = \"core/assert\"\nwith = { that = true, message = \"no\" }\n",
    );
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
    for (side, is_kept) in [("shipped", false), ("mine", true)] {
        let env = copy_of("talos-recover", "0.2.0");
        edit(&env, "talos-recover.toml", "with = { nodes =", "with = { timeout = \"21m\", nodes =");
        let before = env.snapshot();
        env.run(&["update", "talos-recover.toml"])
            .code(5)
            .stdout_has("conflict in talos-recover.toml")
            .stdout_has("21m");
        before.assert_untouched();
        env.run(&["update", "talos-recover.toml", "--prefer", side]).ok();
        assert_eq!(read(&env, "talos-recover.toml").contains("21m"), is_kept);
        assert!(read(&env, "talos-recover.before-update/talos-recover.toml").contains("21m"));
    }
}

#[test]
fn included_files_follow_the_shipped_ones_and_answers_stay() {
    let env = copy_of("claims-save", "0.2.0");
    edit(&env, "claims-save.toml", "sftp:backup@192.168.1.20:/srv/restic", "/mnt/usb");
    env.run(&["update", "claims-save.toml"]).ok();
    assert_eq!(
        toml(&read(&env, "claims-save.toml")),
        toml(&shipped("claims-save.toml").replace("sftp:backup@192.168.1.20:/srv/restic", "/mnt/usb"))
    );
    let included = "claims-save/namespace.toml";
    let [copied, wanted] = [env.work(), tests_dir().join("../runbooks")].map(|it| fs::read(it.join(included)).ok());
    assert_eq!(copied, wanted);
    let old = fs::read_to_string(released("claims-save", "0.2.0").join(included)).expect("it is kept");
    assert_eq!(read(&env, &format!("claims-save.before-update/{included}")), old);
    assert_eq!(read(&env, "hosts.toml"), NODES);
}

#[test]
fn a_fault_in_an_included_file_is_found() {
    let env = copy_of("talos-ladder", "0.2.0");
    env.run(&["validate", "talos-ladder.toml"]).ok().stderr_has("one quoted line");
    env.run(&["update", "talos-ladder.toml"]).ok().stdout_has("talos-ladder/rung.toml");
    env.run(&["validate", "talos-ladder.toml"]).ok().nowhere("corrected");
}

#[test]
fn new_does_not_hide_the_fault_of_an_included_file_that_it_keeps() {
    let env = copy_of("talos-ladder", "0.2.0");
    fs::remove_file(env.work().join("talos-ladder.toml")).expect("it was copied");
    env.run(&["new", "--from", "talos-ladder"]).ok().stdout_has("kept talos-ladder/rung.toml");
    env.run(&["validate", "talos-ladder.toml"]).code(3).stderr_has("one quoted line");
    env.run(&["update", "talos-ladder.toml"]).ok();
    env.run(&["validate", "talos-ladder.toml"]).ok().nowhere("corrected");
    assert_eq!(read(&env, "talos-ladder/rung.toml"), shipped("talos-ladder/rung.toml"));

    // A file that the new version needs is added.
    let env = copy_of("talos-ladder", "0.2.0");
    fs::remove_dir_all(env.work().join("talos-ladder")).expect("it was copied");
    env.run(&["update", "talos-ladder.toml"]).ok();
    assert_eq!(read(&env, "talos-ladder/rung.toml"), shipped("talos-ladder/rung.toml"));
}

#[test]
fn an_edit_of_an_included_file_is_never_dropped_silently() {
    let (env, included) = (copy_of("claims-save", "0.2.0"), "claims-save/namespace.toml");
    edit(&env, included, "is a disk without files", "is a raw disk");
    let before = env.snapshot();
    env.run(&["update", "claims-save.toml"]).code(5).stdout_has(included).stdout_has("is a raw disk");
    before.assert_untouched();
    env.run(&["update", "claims-save.toml", "--prefer", "shipped"]).ok();
    assert!(read(&env, &format!("claims-save.before-update/{included}")).contains("is a raw disk"));
}

#[test]
fn an_update_that_would_be_invalid_changes_nothing() {
    let env = copy_of("claims-save", "0.2.0");
    let own = "\n[[step]]\nid = \"own\"\nuses = \"core/assert\"\nwith.that = \"{{ steps.sets.outputs.objects == [] }}\"\nwith.message = \"no\"\n";
    env.write("claims-save.toml", read(&env, "claims-save.toml") + own);
    env.run(&["validate", "claims-save.toml"]).ok();
    let before = env.snapshot();
    env.run(&["update", "claims-save.toml"]).code(3).stderr_has("sets").stderr_has("nothing was changed");
    before.assert_untouched();
}

#[test]
fn an_unfinished_run_stops_an_update() {
    let env = copy_of("quickstart", "0.1.0");
    edit(
        &env,
        "quickstart.toml",
        "default = \"/tmp/runbook-quickstart\"",
        &format!("default = \"{}/scratch\"", env.dir().display()),
    );
    let (started, release) = (env.dir().join("started"), env.dir().join("release"));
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
    assert!(read(&env, "quickstart.toml").contains(&format!("{}/scratch", env.dir().display())));
    env.run(&["plan", "quickstart.toml"]).ok();
}
