//! Jobs that wait for each other, and clean up after an interrupted one.

use std::time::Duration;

use runbook_tests::{Running, TestEnv, behind, wait_until};

const NIGHT: [&str; 4] = ["exec", "save.toml", "--prune-after", "35d"];

/// Writes a runbook that stops something, copies for as long as the file `slow` is there, and starts it again.
fn write(env: &TestEnv, name: &str, is_job: bool) {
    let work = env.work().display().to_string();
    let text = format!(
        r#"schema = 1
name = "{name}"
job = {is_job}
hosts.nas.transport = "local"
defaults.on = "nas"

[[step]]
id = "held"

[[step.do]]
id = "stop"
uses = "core/during"
with.script = "echo stop >> {work}/log"
with.end = "echo start >> {work}/log"

[[step.do]]
id = "copy"
uses = "core/script"
with.script = "cd {work}; touch copying; while [ -e slow ]; do sleep 0.1; done; echo {name} >> log"
"#
    );
    env.write(&format!("{name}.toml"), text);
}

fn log(env: &TestEnv) -> String {
    std::fs::read_to_string(env.work().join("log")).expect("a step has run").trim().replace('\n', " ")
}

#[test]
fn a_job_cleans_up_after_another_but_not_after_a_recovery() {
    let env = TestEnv::new();
    [("save", true), ("prove", true), ("recover", false)].iter().for_each(|(name, is_job)| write(&env, name, *is_job));
    let cut = |file| assert_ne!(env.run(&["exec", file, "--drill-kill", "copy"]).code, Some(0));
    cut("prove.toml");
    env.run(&["exec", "recover.toml"]).code(4).stderr_has("unfinished run");
    env.run(&NIGHT).ok().stderr_has("cleaning up");
    assert_eq!(log(&env), "stop start stop save start");
    env.run(&["status"]).nowhere("stopped halfway");

    cut("recover.toml");
    env.run(&NIGHT).code(4).stderr_has("unfinished run");
    env.run(&["resume"]).ok();
    assert_eq!(log(&env), "stop start stop save start stop recover start");
}

#[test]
fn a_job_waits_for_a_running_one_and_for_the_copy_of_a_dead_one() {
    for dies in [false, true] {
        let env = TestEnv::new();
        ["save", "prove"].iter().for_each(|name| write(&env, name, true));
        let slow = env.write("slow", "");
        let first = env.start(&["exec", "prove.toml"]);
        wait_until("it copies", Duration::from_secs(120), || env.work().join("copying").exists());
        let second = Running::start(&mut behind(&["sh", "-c", "exec \"$@\" 2> said", "sh"], &env.command(&NIGHT)));
        let wait_for = |text: &str| {
            let has_said = || std::fs::read_to_string(env.work().join("said")).is_ok_and(|it| it.contains(text));
            wait_until(text, Duration::from_secs(120), has_said);
        };
        wait_for("waiting for the run");
        if dies {
            first.signal(rustix::process::Signal::KILL);
            wait_for("cleaning up");
            std::thread::sleep(Duration::from_secs(2));
        }
        std::fs::remove_file(slow).expect("our own file");
        assert_eq!(first.wait().code.is_none(), dies);
        second.wait().ok();
        assert_eq!(log(&env), "stop prove start stop save start");
    }
}

#[test]
fn a_night_that_could_not_start_has_failed() {
    let env = TestEnv::new();
    write(&env, "save", true);
    env.run(&["schedule", "save.toml", "--output", "units"]).ok().stderr_has("only checks for drift");
    env.run(&["schedule", "save.toml", "--exec", "--output", "units"]).ok().stdout_has("runbook-retry-save.timer");
    env.run(&NIGHT).ok();
    env.run(&[&NIGHT[..], &["--var", "removed=1"]].concat()).code(3);
    env.run(&["status", "--json"]).stdout_has("couldn't run just now");
    env.run(&NIGHT).ok();
    env.run(&["status", "--json"]).nowhere("couldn't run");
}
