//! Consecutive steps that change files on one host: killed, failing and cancelled among them.

use std::time::Duration;

use runbook_model::event::{Event, StepOutcome};
use runbook_tests::{SshLab, TestEnv, wait_until};
use rustix::process::Signal;

use crate::support::{assert_as_before, changes, ended, sudo_runbook, text};

const SOON: Duration = Duration::from_secs(60);

const STEPS: &str = r#"
[[step]]
id = "app"
uses = "core/directory"
on = "h1"
with = { path = "/srv/app/etc", mode = "0750", group = "adm" }

[[step]]
id = "conf"
uses = "core/file"
on = "h1"
with = { path = "/srv/app/etc/conf", content = "x = 1\n", mode = "0640" }

[[step]]
id = "motd"
uses = "core/line"
on = "h1"
with = { path = "/etc/motd", line = "recovered" }

[[step]]
id = "data"
uses = "core/directory"
on = "h1"
with = { path = "/srv/app/data", owner = "nobody" }

[[step]]
id = "note"
uses = "core/file"
on = "h1"
with = { path = "/srv/app/data/note", content = "y = 2\n" }
"#;

#[test]
fn a_run_that_is_killed_among_them_comes_to_the_same_end() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    lab.host("h1").machine().put("/etc/motd", "welcome\n", 0o644);
    lab.host("h1").machine().put("/srv/old", "", 0o644);
    env.write("x.toml", sudo_runbook(&lab, STEPS));
    let before = changes(&lab);
    let out = env.run(&["exec", "x.toml"]).ok();
    let out = out.last_line("succeeded: 5 steps, 5 changed, 0 unchanged, 0 skipped, 0 failed");
    let steps = ["app", "conf", "motd", "data", "note"];
    let shown =
        out.stderr.lines().filter_map(|line| steps.into_iter().find(|step| line[1..].contains(&format!(" {step} "))));
    let wanted: Vec<&str> = steps.iter().flat_map(|step| [*step; 2]).collect();
    assert_eq!(shown.collect::<Vec<_>>(), wanted, "{out}");

    let (after, records) = (changes(&lab), env.journal());
    assert_eq!(text(&lab, "h1", "/etc/motd"), "welcome\nrecovered\n");
    env.run(&["undo"]).ok();
    assert_as_before(&lab, &before);

    let of_changes = records.iter().filter(|r| matches!(r.event, Event::Intended { .. } | Event::Changed { .. }));
    let places =
        of_changes.map(|record| format!("@{}", record.seq)).chain(["conf:1", "data:1:after"].map(str::to_owned));
    for place in places {
        // On a busy computer, the run's end can reach the journal in one write with its last change. Such a run is
        // finished, and its lock stays until the next session.
        if env.cut_and_resume(&["exec", "x.toml"], &place) {
            assert_as_before(&lab, &after);
        }
        env.run(&["undo"]).ok();
        assert_as_before(&lab, &before);
    }
}

#[test]
fn what_comes_after_a_change_that_fails_is_not_made() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    lab.host("h1").machine().put("/etc/motd", "welcome\n", 0o644);
    let steps = STEPS.replace("line = \"recovered\"", "line = \"recovered\", validate = [\"false\"]");
    env.write("x.toml", sudo_runbook(&lab, &steps));
    let out = env.run(&["exec", "x.toml"]).code(1);
    let out =
        out.last_line("failed: 5 steps, 2 changed, 0 unchanged, 2 skipped, 1 failed").stderr_has("refused by false");
    let records = env.journal();
    let outcomes = ["app", "conf", "motd", "data", "note"].map(|step| ended(&records, step, "h1").0);
    use StepOutcome::{Changed, Failed, Skipped};
    assert_eq!(outcomes, [Changed, Changed, Failed, Skipped, Skipped]);
    assert!(!out.stderr.contains("/srv/app/data"), "nothing is said of what was not begun: {out}");
    assert!(!lab.host("h1").path("/srv/app/data").exists());
    assert_eq!(text(&lab, "h1", "/etc/motd"), "welcome\n");

    env.write("x.toml", sudo_runbook(&lab, STEPS));
    env.run(&["resume"]).ok();
    assert_eq!(text(&lab, "h1", "/etc/motd"), "welcome\nrecovered\n");
    assert_eq!(text(&lab, "h1", "/srv/app/data/note"), "y = 2\n");
}

#[test]
fn one_that_takes_long_can_be_cancelled() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    lab.host("h1").machine().put("/etc/motd", "welcome\n", 0o644);
    let steps = STEPS.replace("line = \"recovered\"", "line = \"recovered\", validate = [\"sleep\", \"1000\"]");
    env.write("x.toml", sudo_runbook(&lab, &steps));
    let running = env.start(&["exec", "x.toml"]);
    wait_until("the one before it is made", SOON, || lab.host("h1").path("/srv/app/etc/conf").exists());
    running.signal(Signal::INT);
    let out = running.wait();
    assert_ne!(out.code, Some(0), "{out}");
    assert_eq!(text(&lab, "h1", "/etc/motd"), "welcome\n", "{out}");
    let left = std::fs::read_dir(lab.host("h1").path("/etc")).expect("a folder").flatten();
    assert!(!left.into_iter().any(|entry| entry.file_name().to_string_lossy().contains(".runbook-")), "{out}");

    env.write("x.toml", sudo_runbook(&lab, STEPS));
    env.run(&["resume"]).ok();
    assert_eq!(text(&lab, "h1", "/etc/motd"), "welcome\nrecovered\n");
    assert_eq!(text(&lab, "h1", "/srv/app/data/note"), "y = 2\n");
}

#[test]
fn a_command_that_a_later_session_never_sent_needs_no_person() {
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let step = |host: &str| {
        format!(
            "[[step]]\nid = \"on_{host}\"\nuses = \"core/script\"\non = \"{host}\"\nwith.script = \"echo once >> /srv/log\"\n"
        )
    };
    env.write("x.toml", sudo_runbook(&lab, &(step("h1") + &step("h2"))));
    assert_eq!(env.run(&["exec", "x.toml", "--drill-kill", "on_h1"]).signal, Some(9));
    assert_eq!(env.run(&["resume", "--drill-kill", "on_h2"]).signal, Some(9));
    env.run(&["resume"]).ok();
    assert_eq!(["h1", "h2"].map(|host| text(&lab, host, "/srv/log")), ["once\n"; 2]);
}
