//! `validate` warns about pipes that hide an exit code, in the inputs of the standard actions.

use runbook_tests::{TestEnv, tests_dir};

use crate::support::local;

const WARNING: &str = "the pipe hides the exit code of `false`";

fn step(action: &str, with: &str) -> String {
    local(&format!("[[step]]\nid = \"a\"\nuses = \"core/{action}\"\non = \"here\"\nwith = {{ {with} }}\n"))
}

#[test]
fn scripts_guards_and_waits_get_a_warning_and_stay_valid() {
    let env = TestEnv::new();
    for (action, with) in [
        ("script", r#"script = "false | tail", changed_when = "never""#),
        ("script", r#"script = "true", unless = "false | tail""#),
        ("command", r#"argv = ["sh", "-c", "false | tail"]"#),
        ("command", r#"argv = ["true"], unless = ["bash", "-ec", "false | tail"]"#),
        ("manual", r#"instructions = "x", until = { command = ["sh", "-c", "false | tail"] }"#),
        ("wait", r#"command = ["sh", "-c", "false | tail"]"#),
    ] {
        env.write("x.toml", step(action, with));
        env.run(&["validate", "x.toml"]).ok().stderr_has(WARNING).last_line("x.toml: 1 step, no mistakes");
    }
    env.run(&["validate", "--json", "x.toml"]).ok().stdout_has("hidden-exit-code");
    env.run(&["plan", "x.toml"]).ok().nowhere(WARNING);
    for (action, with) in [
        ("script", r#"script = "false | grep -q x""#),
        ("script", r#"script = "false | tail", unless = "false | tail", pipefail = true"#),
        ("command", r#"argv = ["bash", "-o", "pipefail", "-c", "false | tail"]"#),
        ("file", r#"path = "/x", content = "false | tail""#),
    ] {
        env.write("x.toml", step(action, with));
        assert_eq!(env.run(&["validate", "x.toml"]).ok().stderr, "");
    }
}

#[test]
fn no_shipped_runbook_hides_an_exit_code() {
    let shipped = std::fs::read_dir(tests_dir().join("../runbooks")).expect("they are shipped");
    let files: Vec<String> = shipped.flatten().map(|entry| entry.path().display().to_string()).collect();
    let mut args = vec!["validate", "--json"];
    args.extend(files.iter().map(String::as_str).filter(|file| file.ends_with(".toml")));
    assert!(args.len() > 20, "{args:?}");
    // They lack their user's inventory, but their scripts are checked all the same.
    let out = TestEnv::new().run(&args).code(3);
    let warnings: Vec<&str> = out.stdout.lines().filter(|line| line.contains("hidden-exit-code")).collect();
    assert_eq!(warnings, [""; 0]);
}
