//! `core/probe`, with this machine's programs.

use std::fs;

use runbook_model::event::StepOutcome;
use runbook_tests::TestEnv;
use serde_json::{Value, json};

use crate::support::{local, outcomes};

/// Writes a runbook with a probe, and a step that writes its outputs into `answer.json`.
fn write_probe(env: &TestEnv, before: &str, with: &str) {
    let steps = r#"BEFORE
[[step]]
id = "it"
uses = "core/probe"
on = "here"
with = { WITH }

[[step]]
id = "answer"
uses = "core/file"
on = "here"
with = { path = "TOP/answer.json", content = "answer: {{ steps.it.outputs | to_json }}" }
"#;
    let steps = steps.replace("BEFORE", before).replace("WITH", with);
    env.write("x.toml", local(&steps.replace("TOP", &env.dir().display().to_string())));
}

fn answer(env: &TestEnv) -> Option<Value> {
    let text = fs::read_to_string(env.dir().join("answer.json")).ok()?;
    Some(serde_json::from_str(text.trim_start_matches("answer: ")).expect("the step wrote JSON"))
}

#[test]
fn any_exit_code_is_an_answer_and_no_change() {
    let env = TestEnv::new();
    write_probe(&env, "", r#"script = 'echo "$WORD"; echo why >&2; exit 3', env = { WORD = "no" }, json = true"#);
    let out = env.run(&["exec", "x.toml", "--json"]).ok();
    assert_eq!(outcomes(&out.records())[0], ("it on here".to_owned(), StepOutcome::Unchanged));
    assert_eq!(answer(&env), Some(json!({ "ok": false, "code": 3, "stdout": "no", "stderr": "why", "json": null })));

    write_probe(&env, "", r#"argv = ["echo", "[1, 2]"], json = true"#);
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(answer(&env), Some(json!({ "ok": true, "code": 0, "stdout": "[1, 2]", "stderr": "", "json": [1, 2] })));

    for (with, code) in [
        (r#"script = "(exit 7) | cat", pipefail = true"#, 7),
        (r#"script = "command -v no-such-program || exit 1""#, 1),
    ] {
        write_probe(&env, "", with);
        env.run(&["exec", "x.toml"]).ok();
        assert_eq!(answer(&env).map(|answer| answer["code"].clone()), Some(json!(code)), "{with}");
    }
}

#[test]
fn not_knowing_is_no_answer() {
    for (with, error) in [
        (r#"argv = ["no-such-program"]"#, "is missing"),
        (r#"argv = ["/dev/null"]"#, "is missing"),
        (r#"script = "no-such-program 2>/dev/null""#, "is missing"),
        (r#"script = "no-such-program | grep -q x""#, "is missing"),
        (r#"script = "! no-such-program""#, "is missing"),
        (r#"script = "kill -KILL $$""#, "SIGKILL"),
        (r#"argv = ["sleep", "60"], timeout = "1s""#, "timed out"),
        (r#"argv = ["echo", "text"], json = true"#, "JSON"),
    ] {
        let env = TestEnv::new();
        write_probe(&env, "", with);
        env.run(&["exec", "x.toml"]).code(1).stderr_has(error);
        assert_eq!(answer(&env), None, "{with}");
    }
}

#[test]
fn a_host_that_is_down_gives_no_answer() {
    let env = TestEnv::new();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    drop(listener);
    let host = format!("[hosts.off]\naddress = \"127.0.0.1\"\nport = {port}\nuser = \"ann\"\n");
    let step = "[[step]]\nid = \"it\"\nuses = \"core/probe\"\non = \"off\"\nwith.argv = [\"true\"]\n";
    env.write("x.toml", local(&(host + step)));
    let out = env.run(&["exec", "x.toml", "--json"]);
    assert_eq!(outcomes(&out.records()), [("it on off".to_owned(), StepOutcome::Unreachable)], "{out}");
}

#[test]
fn a_plan_asks_unless_an_earlier_step_may_change_the_answer() {
    let env = TestEnv::new();
    let with = r#"argv = ["ls", "TOP/made"]"#;
    write_probe(&env, "", with);
    env.run(&["plan", "x.toml"]).ok().stdout_has("false").stdout_has("1 would change, 0 may change, 1 unchanged");

    let before = "[[step]]\nid = \"make\"\nuses = \"core/directory\"\non = \"here\"\nwith.path = \"TOP/made\"\n";
    write_probe(&env, before, with);
    env.run(&["plan", "x.toml"]).ok().stdout_has("1 would change, 2 may change").nowhere("false");
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(answer(&env).map(|answer| answer["ok"].clone()), Some(json!(true)));
}
