//! What is used again to save time: digests of sources, names of users, memories of plugins. None of it may change a result.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use runbook_tests::{Outcome, SshLab, TestEnv, behind};

use crate::support::{sudo_runbook, text};

const COPY: &str = r#"
[[step]]
id = "NAME"
uses = "core/file"
on = ["h1", "h2"]
with = { path = "/srv/NAME", source = "payload" }
"#;

/// The same size, inode and time of modification.
const OVERWRITE: &str = r#"
[hosts.here]
transport = "local"

[[step]]
id = "overwrite"
uses = "core/script"
on = "here"
with.script = "touch -r PATH PATH.was; printf b | dd of=PATH conv=notrunc; touch -r PATH.was PATH"
"#;

#[test]
fn a_source_is_hashed_once_for_all_hosts_until_it_changes() {
    const SIZE: usize = 300 << 10;
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let path = env.write("payload", "a".repeat(SIZE)).display().to_string();
    // The digest of a file that was changed just now is never kept.
    std::thread::sleep(Duration::from_secs(3));
    let copy = COPY.replace("NAME", "old") + "serial = 1\n";
    env.write("x.toml", sudo_runbook(&lab, &copy));
    let strace = ["strace", "-f", "-qq", "-e", "trace=read", "-e", "signal=none", "-P", &path, "-o", "reads"];
    Outcome::of(&mut behind(&strace, &env.command(&["exec", "x.toml"]))).ok();
    let reads = std::fs::read_to_string(env.work().join("reads")).expect("strace wrote a log");
    let read: usize = reads.lines().filter_map(|line| line.rsplit_once("= ")?.1.parse::<usize>().ok()).sum();
    assert_eq!(read, 3 * SIZE, "once for the digest, and once for each host");

    let steps = [copy, OVERWRITE.replace("PATH", &path), COPY.replace("NAME", "new")].concat();
    env.write("x.toml", sudo_runbook(&lab, &steps));
    env.run(&["exec", "x.toml"]).ok();
    for host in ["h1", "h2"] {
        assert!(text(&lab, host, "/srv/old").starts_with("aa") && text(&lab, host, "/srv/new").starts_with("ba"));
    }
}

const RENUMBERED: &str = r#"
[[step]]
id = "user"
uses = "core/line"
on = "h1"
with = { path = "/etc/passwd", line = "app:x:4001:1::/:/bin/false" }

[[step]]
id = "first"
uses = "core/directory"
on = "h1"
with = { path = "/srv/4001", owner = "app" }

[[step]]
id = "by_command"
uses = "core/command"
on = "h1"
with.argv = ["sed", "-i", "s/:4001:/:4002:/", "/etc/passwd"]

[[step]]
id = "second"
uses = "core/directory"
on = "h1"
with = { path = "/srv/4002", owner = "app" }

[[step]]
id = "by_file"
uses = "core/line"
on = "h1"
with = { path = "/etc/passwd", match = "^app:", line = "app:x:4003:1::/:/bin/false" }

[[step]]
id = "third"
uses = "core/directory"
on = "h1"
with = { path = "/srv/4003", owner = "app" }
"#;

#[test]
fn an_owner_is_who_has_the_name_at_that_step() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    env.write("x.toml", sudo_runbook(&lab, RENUMBERED));
    env.run(&["exec", "x.toml"]).ok();
    for uid in 4001..=4003 {
        assert_eq!(lab.host("h1").path(format!("/srv/{uid}")).metadata().expect("it was made").uid(), uid);
    }
}

const OFTEN: &str = r#"
[[step]]
id = "folders"
uses = "core/directory"
on = "h1"
for_each = ITEMS
with.path = "/srv/many/{{ item }}"
"#;

#[test]
fn a_long_run_has_slots_for_its_plugins_and_works_where_the_addresses_are_refused() {
    let (lab, env) = (SshLab::start(1), TestEnv::new().var("RUNBOOK_LOG", "runbook_plugins=debug"));
    let items: Vec<u32> = (0..100).collect();
    env.write("x.toml", sudo_runbook(&lab, &OFTEN.replace("ITEMS", &format!("{items:?}"))));
    let done = env.run(&["exec", "x.toml"]).ok().stderr_has("`core` runs in slots");
    done.last_line("succeeded: 1 steps, 1 changed, 0 unchanged, 0 skipped, 0 failed");
    // As many as some kernels for the Raspberry Pi have.
    let limit = format!("--as={}", 1_u64 << 39);
    let again = Outcome::of(&mut behind(&["prlimit", &limit], &env.command(&["exec", "x.toml"]))).ok();
    again
        .stderr_has("`core` runs without slots")
        .last_line("succeeded: 1 steps, 0 changed, 1 unchanged, 0 skipped, 0 failed");
}

/// `plain` is looked at ahead while nobody knows yet that what it reads is a secret.
const LATE_SECRET: &str = r#"
[[step]]
id = "secret"
uses = "core/script"
on = "h1"
with = { script = "for n in $(seq 100); do [ -e /srv/seen ] || sleep 0.1; done; sleep 1; cat /srv/token", changed_when = "never", secret_output = true }

[[step]]
id = "plain"
uses = "core/script"
on = "h1"
with = { script = "cat /srv/token; touch /srv/seen", changed_when = "never" }

[[step]]
id = "told"
uses = "core/command"
on = "h1"
when = "steps.plain.outputs.stdout[:7] == 'correct'"
with.argv = ["touch", "/srv/told"]
"#;

#[test]
fn what_has_become_a_secret_since_it_was_read_is_given_to_no_later_step() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    lab.host("h1").machine().put("/srv/token", "correct-horse-battery\n", 0o600);
    env.write("x.toml", sudo_runbook(&lab, LATE_SECRET));
    env.run(&["exec", "x.toml"]).ok();
    assert!(!lab.host("h1").path("/srv/told").exists());
}
