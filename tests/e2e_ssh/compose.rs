//! What `core` offers for recoveries of many steps, on real hosts: a state for the time of a block, a change of sshd that must not lock
//! anybody out, folders from host to host.

use runbook_model::event::StepOutcome;
use runbook_tests::{LOGIN_FREE, SshLab, TestEnv};

use crate::support::{assert_as_before, changes, ended, runbook, stat, text};

const SUDO: &str = "become = \"sudo\"";

const HELD: &str = r#"
[[step]]
id = "quiet"
on_failure = "release"

[[step.do]]
id = "held"
uses = "core/during"
on = "h1"
with = { script = "echo $1 > /srv/held", end = "rm -f /srv/held; echo $1 >> /srv/ended", unless = "test -e /srv/held", args = ["db"] }

[[step.do]]
id = "copied"
uses = "core/script"
on = "h1"
with = { script = "cp /srv/held /srv/seen", creates = "/srv/seen", undo = "rm /srv/seen" }
"#;

#[test]
fn a_state_ends_with_its_block_also_after_a_crash() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    env.write("x.toml", runbook(&lab, LOGIN_FREE, SUDO, HELD));
    env.run(&["plan", "x.toml"]).ok().stdout_has("echo $1 > /srv/held; when the block ends: rm -f /srv/held");
    assert!(!lab.host("h1").path("/srv/held").exists());
    let killed = env.run(&["exec", "x.toml", "--drill-kill", "copied"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    assert_eq!(text(&lab, "h1", "/srv/held"), "db\n");
    env.run(&["resume"]).ok();
    assert!(!lab.host("h1").path("/srv/held").exists());
    assert_eq!((text(&lab, "h1", "/srv/seen"), text(&lab, "h1", "/srv/ended")), ("db\n".into(), "db\n".into()));

    // What somebody else began is theirs to end.
    lab.host("h1").machine().put("/srv/held", "by hand\n", 0o644);
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!((text(&lab, "h1", "/srv/held"), text(&lab, "h1", "/srv/ended")), ("by hand\n".into(), "db\n".into()));
}

/// A line for sshd's configuration, which it reads anew. `CONFIG` is its file.
fn sshd(lab: &SshLab, line: &str, config: &std::path::Path) -> String {
    let step = r#"
[[step]]
id = "ssh"
uses = "core/confirmed"
on = "h1"
[step.with]
script = "sed -i '1i LINE' CONFIG; pkill -HUP -o -f CONFIG"
undo = "sed -i '/^LINE$/d' CONFIG; pkill -HUP -o -f CONFIG"
unless = "grep -q '^LINE$' CONFIG"
window = "15s"
"#;
    runbook(lab, LOGIN_FREE, SUDO, &step.replace("LINE", line).replace("CONFIG", &config.display().to_string()))
}

#[test]
fn settings_of_sshd_that_lock_everybody_out_are_taken_back_by_the_host() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let config = lab.identity().with_file_name("h1").join("sshd_config");
    env.write("locks.toml", sshd(&lab, &format!("DenyUsers {LOGIN_FREE}"), &config));
    let out = env.run(&["exec", "--json", "locks.toml"]).code(1);
    let (outcome, why) = ended(&out.records(), "ssh", "h1");
    assert_eq!(outcome, StepOutcome::Failed, "{why}");
    let denied = || text(&lab, "h1", &config.display().to_string()).contains("DenyUsers");
    assert!(!denied(), "it was undone");

    env.write("fine.toml", sshd(&lab, "LoginGraceTime 60", &config));
    env.run(&["exec", "fine.toml", "--abandon"])
        .ok()
        .last_line("succeeded: 1 steps, 1 changed, 0 unchanged, 0 skipped, 0 failed");
    env.run(&["exec", "fine.toml"]).ok().last_line("succeeded: 1 steps, 0 changed, 1 unchanged, 0 skipped, 0 failed");
}

const COPY: &str = r#"
[[step]]
id = "copy"
uses = "core/copy"
on = { from = "h1", to = "h2" }
with = { source = "/srv/app", path = "/srv/copy", preserve = true, delete = true }

[[step]]
id = "here"
uses = "core/copy"
on = { from = "h2", to = "here" }
with = { source = "/srv/copy/large", path = "SCRATCH/large" }
"#;

#[test]
fn a_folder_goes_from_host_to_host_and_to_the_controller() {
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let (from, to) = (lab.host("h1").machine(), lab.host("h2").machine());
    // More than goes through anybody's memory at once.
    let large: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
    from.put("/srv/app/large", &large, 0o600);
    from.put("/srv/app/bin/run", "#!/bin/sh\n", 0o755);
    assert!(from.run(&["ln", "-s", "bin/run", "/srv/app/now"]).status.success());
    assert!(from.run(&["chown", "daemon:mail", "/srv/app/bin/run"]).status.success());
    to.put("/srv/copy/old", "what was there before\n", 0o644);
    let steps = COPY.replace("SCRATCH", &env.work().display().to_string()) + "\n[hosts.here]\ntransport = \"local\"\n";
    env.write("x.toml", runbook(&lab, LOGIN_FREE, SUDO, &steps));

    let before = changes(&lab);
    env.run(&["plan", "x.toml"]).ok().stdout_has("create /srv/copy/large").stdout_has("remove the file /srv/copy/old");
    assert_as_before(&lab, &before);
    env.run(&["exec", "x.toml"]).ok().last_line("succeeded: 2 steps, 2 changed, 0 unchanged, 0 skipped, 0 failed");
    let copied = |path: &str| std::fs::read(lab.host("h2").path(path)).expect("it was copied");
    assert!(copied("/srv/copy/large") == large, "the content is the same");
    assert!(std::fs::read(env.work().join("large")).expect("it was copied") == large);
    assert_eq!(stat(&lab, "h2", "%a %U:%G", "/srv/copy/bin/run"), "755 daemon:mail");
    assert_eq!(stat(&lab, "h2", "%N", "/srv/copy/now"), "'/srv/copy/now' -> 'bin/run'");
    assert!(!lab.host("h2").path("/srv/copy/old").exists());

    env.run(&["exec", "x.toml"]).ok().last_line("succeeded: 2 steps, 0 changed, 2 unchanged, 0 skipped, 0 failed");
    from.put("/srv/app/bin/run", "#!/bin/sh\necho new\n", 0o755);
    let plan = env.run(&["plan", "x.toml"]).ok().stdout_has("/srv/copy/bin/run");
    assert!(!plan.stdout.contains("/srv/copy/large"), "only what differs: {plan}");
}
