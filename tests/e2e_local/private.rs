//! The contents of private files stay out of journals, `--json`, diffs, reports and cassettes.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use runbook_tests::{TestEnv, Tree};

use crate::support::{folder, local};

/// Has no name that marks it as a secret.
const PRIVATE: &str = "not-for-others";

fn put(env: &TestEnv, name: &str, content: &str, mode: u32) -> PathBuf {
    let path = folder(env, "host").join(name);
    std::fs::write(&path, content).expect("our own folder");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("our own file");
    path
}

fn step(id: &str, uses: &str, path: &Path, with: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = \"here\"\nwith = {{ path = {path:?}, {with} }}\n")
}

/// Checks all that the runs have stored, and what each command prints of the last one.
fn assert_nowhere(env: &TestEnv, text: &str) {
    for args in [&["show"][..], &["show", "--json"], &["report"], &["replay", "--trace"]] {
        env.run(args).nowhere(text);
    }
    let state = env.xdg().join("state");
    for path in Tree::of(&state).paths() {
        let stored = std::fs::read(state.join(path)).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&stored).contains(text), "{path:?} has it");
    }
}

#[test]
fn an_edited_private_file_is_nowhere_and_the_run_still_resumes_and_undoes() {
    let env = TestEnv::new();
    let before = format!("a={PRIVATE}\nport=1\n");
    let path = put(&env, "env", &before, 0o600);
    let edit = step("edit", "line", &path, "match = \"^port=\", line = \"port=2\"");
    let read = format!(
        "[[step]]\nid = \"read\"\nuses = \"core/look\"\non = \"here\"\nwith = {{ paths = [{path:?}], content = true }}\n"
    );
    env.write("x.toml", local(&(edit + &read)));
    env.run(&["plan", "x.toml"]).ok().nowhere(PRIVATE).stdout_has("--show-private");
    env.run(&["plan", "x.toml", "--json"]).ok().nowhere(PRIVATE).stdout_has("\"bytes\":\"⟦file content⟧\"");
    env.run(&["plan", "x.toml", "--show-private"]).ok().stdout_has(PRIVATE).stdout_has("+port=2");

    for cut in ["edit:2", "edit:2:after"] {
        assert!(env.cut_and_resume(&["exec", "x.toml"], cut), "{cut}");
        assert_eq!(std::fs::read_to_string(&path).ok(), Some(before.replace("=1", "=2")), "{cut}");
        assert_nowhere(&env, PRIVATE);
        env.run(&["undo", "--json"]).ok().nowhere(PRIVATE);
        assert_eq!(std::fs::read_to_string(&path).ok(), Some(before.clone()), "{cut}");
    }
    env.run(&["exec", "x.toml", "--json"]).ok().nowhere(PRIVATE);
    env.run(&["replay"]).ok().stdout_has("same: 2 attempts");
    assert_nowhere(&env, PRIVATE);
}

#[test]
fn without_the_key_no_marker_is_written_into_a_file() {
    let env = TestEnv::new();
    let before = format!("a={PRIVATE}\n");
    let path = put(&env, "env", &before, 0o600);
    env.write("x.toml", local(&step("edit", "line", &path, "line = \"port=2\"")));
    assert_eq!(env.run(&["exec", "x.toml", "--drill-kill", "edit:2"]).code, None);
    std::fs::remove_file(env.xdg().join("state/runbook/key")).expect("the run has made a key");
    let out = env.run(&["resume", "--yes"]);
    let now = std::fs::read_to_string(&path).expect("it is still there");
    assert!([before.clone(), before + "port=2\n"].contains(&now), "{now}: {out}");
}

#[test]
fn the_old_value_of_a_secret_is_in_no_diff() {
    for mode in ["0600", "0644"] {
        let env = TestEnv::new().var("PW", "this-years-value");
        let path = put(&env, "conf", "login last-years-value\n", 0o644);
        let file =
            step("file", "file", &path, &format!("content = \"login {{{{ inputs.pw }}}}\\n\", mode = \"{mode}\""));
        env.write("x.toml", local(&format!("[inputs.pw]\ntype = \"secret\"\nfrom.env = \"PW\"\n{file}")));
        env.run(&["plan", "x.toml", "--show-private"]).ok().nowhere("last-years").stdout_has("-login (hidden)");
        env.run(&["exec", "x.toml", "--json"]).ok().nowhere("last-years");
        env.run(&["undo", "--json"]).ok().nowhere("last-years");
        assert_nowhere(&env, "last-years");
    }
}

#[test]
fn a_cassette_has_private_content_only_on_request() {
    let env = TestEnv::new();
    let edit = |id: &str, mode| step(id, "line", &put(&env, id, &format!("{id}-content\n"), mode), "line = \"x\"");
    env.write("x.toml", local(&(edit("closed", 0o600) + &edit("open", 0o644))));
    env.run(&["exec", "x.toml"]).ok();
    let has_content = |id: &str, more: &[&str]| {
        let name = format!("{id}{}.json", more.len());
        env.run(&[&["plugin", "record", "--step", id, "-o", &name], more].concat()).ok();
        std::fs::read_to_string(env.work().join(name)).expect("a cassette").contains(&format!("{id}-content"))
    };
    assert!(!has_content("closed", &[]));
    assert!(has_content("closed", &["--with-private"]));
    assert!(has_content("open", &[]));
}

#[test]
fn what_a_command_prints_is_not_encrypted() {
    let env = TestEnv::new();
    let path = put(&env, "env", PRIVATE, 0o600);
    env.write(
        "x.toml",
        local(&format!(
            "[[step]]\nid = \"cat\"\nuses = \"core/command\"\non = \"here\"\nwith.argv = [\"cat\", {path:?}]\n"
        )),
    );
    env.run(&["exec", "x.toml", "--json"]).ok().stdout_has(PRIVATE);
    assert!(std::fs::read_to_string(env.last_run().join("journal.jsonl")).expect("a journal").contains(PRIVATE));
}

#[test]
fn an_older_journal_has_contents_in_plain_text() {
    let stored = runbook_tests::tests_dir().join("stored/0.2.0");
    let tree = Tree::of(&stored);
    let mut journals = tree.paths().filter(|path| Path::new(path).ends_with("journal.jsonl"));
    let has_content = |path| {
        let text = std::fs::read_to_string(stored.join(path)).expect("a fixture");
        let records = runbook_model::journal::decode(&text).expect("it can be read");
        let mut contents = records.into_iter().flat_map(|mut record| runbook_model::contents::take(&mut record.event));
        contents.any(|content| !content.to_string().contains(runbook_model::contents::MARKER))
    };
    assert!(journals.any(has_content));
}
