//! Promises and limits of `docs/reference/guarantees.md` and the README that no test of a feature covers.
//! `tests/promises.toml` lists them all.

use std::time::Duration;

use runbook_tests::{
    LOGIN_FREE, LOGIN_PLAIN, Outcome, Renderer, SshLab, System, TestEnv, behind, component, wait_until,
};
use rustix::process::Signal;

use crate::support::{SUDO, runbook, sudo_runbook, text};

const SOON: Duration = Duration::from_secs(120);

/// A step on `h1`. `with` is the inside of an inline table.
pub(crate) fn step(id: &str, uses: &str, with: &str) -> String {
    format!("\n[[step]]\nid = \"{id}\"\nuses = \"{uses}\"\non = \"h1\"\nwith = {{ {with} }}\n")
}

/// Runs a script on a host, and returns its output.
pub(crate) fn shell(lab: &SshLab, host: &str, script: &str) -> String {
    let out = lab.host(host).run(&["sh", "-ec", script]);
    assert!(out.status.success(), "{script}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

fn exists(lab: &SshLab, path: &str) -> bool {
    lab.host("h1").path(path).exists()
}

/// Writes `x.toml` with steps that may use `deferring/run`, grants that, and returns what `grant` has shown.
pub(crate) fn write_with_plugin(lab: &SshLab, env: &TestEnv, steps: &str) -> Outcome {
    let plugins = format!("[plugins]\ndeferring = \"{}\"\n{steps}", component("deferring").display());
    env.write("x.toml", sudo_runbook(lab, &plugins));
    env.run(&["grant", "x.toml", "--yes"]).ok()
}

/// Starts `x.toml`, and kills it when a command has created `/srv/begun`.
fn kill_in_the_command(lab: &SshLab, env: &TestEnv) {
    let mut running = env.start(&["exec", "x.toml", "--yes"]);
    wait_until("the command is running", SOON, || exists(lab, "/srv/begun") || !running.is_running());
    assert!(running.is_running(), "{}", running.wait());
    running.signal(Signal::KILL);
    drop(running.wait());
}

pub(crate) fn last_run(env: &TestEnv) -> String {
    env.last_run().file_name().expect("a run has a name").to_string_lossy().into_owned()
}

#[test]
fn a_command_starts_only_after_its_intent_is_synced() {
    let env = TestEnv::new();
    let steps = step("one", "core/command", r#"argv = ["/usr/bin/touch", "first-mark"], cwd = "DIR""#)
        + &step("two", "core/command", r#"argv = ["/usr/bin/touch", "second-mark"], cwd = "DIR""#);
    let steps = steps.replace("DIR", &env.work().display().to_string());
    env.write("x.toml", format!("schema = 1\nname = \"x\"\n[hosts.h1]\ntransport = \"local\"\n{steps}"));
    let strace =
        ["strace", "-f", "-y", "-s", "65536", "-o", "trace", "-e", "trace=write,writev,fdatasync,fsync,execve"];
    Outcome::of(&mut behind(&strace, &env.command(&["exec", "x.toml"]))).ok();

    let trace = std::fs::read_to_string(env.work().join("trace")).expect("strace has written it");
    let lines: Vec<&str> = trace.lines().collect();
    let find = |from: usize, parts: &[&str]| {
        let found = lines[from..].iter().position(|line| parts.iter().all(|part| line.contains(part)));
        from + found.unwrap_or_else(|| panic!("no call with {parts:?} after line {from}"))
    };
    for mark in ["first-mark", "second-mark"] {
        let written = find(0, &["journal.jsonl>", "intended", mark]);
        let mut synced = find(written, &["sync(", "journal.jsonl>"]);
        if lines[synced].contains("<unfinished") {
            synced = find(synced, &["sync resumed>"]);
        }
        assert!(synced < find(0, &["execve(\"/usr/bin/touch\"", mark]), "{mark} ran before its intent was on disk");
    }
}

/// Resumes a command that `interrupt` has ended in the middle: with a guard that says "done", as harmless, and with neither.
fn resume_after(lab: &mut SshLab, interrupt: impl Fn(&mut SshLab)) {
    let script = r#"script = "echo run >> /srv/count; [ -e /srv/begun ] || { touch /srv/begun; exec sleep 1000; }""#;
    for (more, code, count) in [
        (", unless = \"grep -qs run /srv/count\"", 0, "run\n"),
        (", harmless = true", 0, "run\nrun\n"),
        ("", 5, "run\n"),
    ] {
        let env = TestEnv::new();
        shell(lab, "h1", "rm -f /srv/begun /srv/count");
        let keys = format!("{SUDO}\nhost_key = \"{}\"", lab.host("h1").fingerprint());
        env.write("x.toml", runbook(lab, LOGIN_FREE, &keys, &step("slow", "core/script", &format!("{script}{more}"))));
        kill_in_the_command(lab, &env);
        interrupt(lab);
        env.run(&["resume"]).code(code);
        assert_eq!(text(lab, "h1", "/srv/count"), count, "with `{more}`");
    }
}

#[test]
fn after_a_crash_of_the_host_the_guard_decides_or_a_person_is_asked() {
    resume_after(&mut SshLab::start(1), |lab| {
        shell(lab, "h1", "rm -rf /var/lib/runbook");
        lab.host_mut("h1").reboot();
    });
}

#[test]
fn after_logind_has_ended_a_command_the_guard_decides_or_a_person_is_asked() {
    resume_after(&mut SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::default()), |lab| {
        let is_ended =
            || !shell(lab, "h1", "cat /proc/[0-9]*/comm 2> /dev/null || :").lines().any(|name| name == "sleep");
        wait_until("logind has ended the command", SOON, is_ended);
    });
}

#[test]
fn a_deferred_change_waits_until_an_unknown_outcome_is_resolved() {
    let (mut lab, env) = (SshLab::start(1), TestEnv::new());
    let with = r#"script = "touch /srv/begun; sleep 1000", at_end = "echo restart >> /srv/restarts""#;
    write_with_plugin(&lab, &env, &step("pages", "deferring/run", with));
    kill_in_the_command(&lab, &env);
    lab.host_mut("h1").reboot();
    let out = env.run(&["resume"]).code(5);
    assert!(!exists(&lab, "/srv/restarts"), "{out}");
    env.run(&["resolve", &last_run(&env), "pages", "--done", "--because", "I finished it"]).ok();
    env.run(&["resume"]).ok();
    assert_eq!(text(&lab, "h1", "/srv/restarts"), "restart\n");
}

#[test]
fn resume_and_undo_catch_up_on_a_deferred_change() {
    let lab = SshLab::start(1);
    for verb in ["resume", "undo"] {
        let env = TestEnv::new();
        let with = format!(r#"script = "true", at_end = "echo restart >> /srv/{verb}""#);
        write_with_plugin(&lab, &env, &step("pages", "deferring/run", &with));
        assert_eq!(env.run(&["exec", "x.toml", "--yes", "--drill-kill", "pages"]).signal, Some(9));
        assert!(!exists(&lab, &format!("/srv/{verb}")));
        env.run(&[verb]).ok();
        assert_eq!(text(&lab, "h1", &format!("/srv/{verb}")), "restart\n");
    }
}

#[test]
fn an_irreversible_change_stays_and_the_undo_names_the_consequence() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    shell(&lab, "h1", "echo old > /srv/pages");
    let steps = step("copy", "core/copy", r#"source = "/srv/pages", path = "/srv/copy""#)
        + &step("wipe", "deferring/run", r#"script = "rm /srv/pages", at_end = "true""#);
    write_with_plugin(&lab, &env, &steps);
    env.run(&["exec", "x.toml", "--yes"]).ok();
    // The undo can't know that this copy is the last one.
    env.run(&["undo", "--step", "copy"]).ok();
    assert!(!exists(&lab, "/srv/copy"));
    let out = env.run(&["undo"]).ok();
    assert!(format!("{}{}", out.stdout, out.stderr).contains("The old pages are lost."), "{out}");
    assert!(!exists(&lab, "/srv/pages"));
}

const QUORUM: &str = r#"
[quorum.store]
hosts = ["h1", "h2", "h3"]
healthy = ["test", "-e", "/srv/up"]
alters = ["path:/srv/up"]
within = "1s"
"#;

fn three_members() -> SshLab {
    let lab = SshLab::start(3);
    lab.hosts().iter().for_each(|host| host.machine().put("/srv/up", "", 0o644));
    lab
}

#[test]
fn an_undo_is_checked_against_the_quorum() {
    let (lab, env) = (three_members(), TestEnv::new());
    shell(&lab, "h1", "rm /srv/up");
    let start = step("start", "core/file", r#"path = "/srv/up", content = """#);
    env.write("x.toml", sudo_runbook(&lab, &format!("{QUORUM}{start}")));
    env.run(&["exec", "x.toml"]).ok();
    shell(&lab, "h3", "rm /srv/up");
    let out = env.run(&["undo"]);
    assert!(out.code != Some(0) && exists(&lab, "/srv/up"), "{out}");
    out.stderr_has("2 of 3 are healthy");
    shell(&lab, "h3", "touch /srv/up");
    env.run(&["undo"]).ok();
    assert!(!exists(&lab, "/srv/up"));
}

#[test]
fn a_change_at_the_end_of_a_step_is_checked_against_the_quorum() {
    let (lab, env) = (three_members(), TestEnv::new());
    shell(&lab, "h3", "rm /srv/up");
    let stop = step("stop", "deferring/run", r#"script = "touch /srv/pages", at_end = "rm /srv/up""#);
    write_with_plugin(&lab, &env, &format!("{QUORUM}{stop}"));
    let out = env.run(&["exec", "x.toml", "--yes"]);
    assert!(out.code != Some(0) && exists(&lab, "/srv/up"), "{out}");
    out.stderr_has("2 of 3 are healthy");
    assert!(exists(&lab, "/srv/pages"), "the first change doesn't concern the quorum");
}

/// Leaves `h1` locked by a run that was killed before its change.
fn locked(lab: &SshLab) -> TestEnv {
    let env = TestEnv::new();
    let steps = step("first", "core/file", r#"path = "/srv/first", content = "1""#)
        + &step("second", "core/script", r#"script = "echo run >> /srv/second""#);
    env.write("x.toml", sudo_runbook(lab, &steps));
    assert_eq!(env.run(&["exec", "x.toml", "--drill-kill", "second"]).signal, Some(9));
    env
}

/// Tries to write a file on `h1` from another computer, and returns whether the host has let it in.
fn gets_in(lab: &SshLab, user: &str) -> bool {
    let env = TestEnv::new();
    shell(lab, "h1", "rm -f /tmp/other");
    let sudo = if user == LOGIN_FREE { SUDO } else { "" };
    env.write("x.toml", runbook(lab, user, sudo, &step("other", "core/file", r#"path = "/tmp/other", content = "1""#)));
    let out = env.run(&["exec", "x.toml"]);
    assert!(out.code == Some(0) || out.stderr.contains("is held by the run"), "{out}");
    exists(lab, "/tmp/other")
}

#[test]
fn a_lock_on_a_host_holds_only_for_the_same_user_and_state_folder() {
    let mut lab = SshLab::start(1);
    let _holder = locked(&lab);
    // A change through sudo takes root's lock. Root logs in here, because sudo drops the XDG_STATE_HOME of a session.
    assert!(!gets_in(&lab, "root"));
    assert!(gets_in(&lab, LOGIN_PLAIN));

    lab.host_mut("h1").stop();
    lab.host("h1").configure("SetEnv XDG_STATE_HOME=/srv/state");
    lab.host_mut("h1").start();
    assert!(gets_in(&lab, "root"));
}

#[test]
fn anybody_with_access_to_a_host_can_remove_its_lock() {
    let lab = SshLab::start(1);
    let _holder = locked(&lab);
    assert!(!gets_in(&lab, LOGIN_FREE));
    shell(&lab, "h1", "rm /var/lib/runbook/lock");
    assert!(gets_in(&lab, LOGIN_FREE));
}

#[test]
fn the_first_computer_takes_over_the_lock_of_a_run_that_a_second_one_continues() {
    let lab = SshLab::start(1);
    let (first, second) = (locked(&lab), TestEnv::new());
    let copy = r#"mkdir -p "$2/state/runbook" && cd "$1/state/runbook" && cp -a key runs "$2/state/runbook/""#;
    first
        .other(&["sh", "-c", copy, "sh", &first.xdg().display().to_string(), &second.xdg().display().to_string()])
        .ok();
    let lock = text(&lab, "h1", "/var/lib/runbook/lock");
    assert_eq!(second.run(&["resume", "--drill-kill", "second"]).signal, Some(9));
    assert_ne!(text(&lab, "h1", "/var/lib/runbook/lock"), lock, "the second computer has taken the lock");
    assert!(!gets_in(&lab, LOGIN_FREE), "a third computer is kept away");
    first.run(&["resume"]).ok();
    assert_eq!(text(&lab, "h1", "/srv/second"), "run\n");
}

#[test]
fn a_report_needs_nothing_but_the_journal() {
    let (mut lab, env) = (SshLab::start(1), TestEnv::new());
    shell(&lab, "h1", "echo before > /srv/motd");
    env.write("x.toml", sudo_runbook(&lab, &step("motd", "core/line", r#"path = "/srv/motd", line = "after""#)));
    env.run(&["exec", "x.toml"]).ok();
    let report = env.run(&["report"]).ok().stdout_has("+after").stdout;

    shell(&lab, "h1", "echo 'by hand' > /srv/motd");
    assert_eq!(env.run(&["report"]).ok().stdout, report);
    lab.host_mut("h1").stop();
    env.other(&["find", ".", &env.xdg().display().to_string(), "-type", "f", "!", "-name", "journal.jsonl", "-delete"])
        .ok();
    assert_eq!(env.run(&["report"]).ok().stdout, report);
}

#[test]
fn a_host_needs_no_interpreter_and_no_internet_and_keeps_no_agent() {
    // The hosts behind the jump host have no route.
    let (lab, env) = (SshLab::start_behind_jump(1), TestEnv::new());
    shell(&lab, "h1", "rm -f /usr/bin/perl* /usr/bin/python* /usr/local/bin/python*; echo old > /srv/motd");
    assert_eq!(shell(&lab, "h1", "ip route show default"), "");
    let before = lab.host("h1").changes();
    let steps = step("motd", "core/line", r#"path = "/srv/motd", line = "new""#)
        + &step("copy", "core/script", r#"script = "cp /srv/motd /srv/copy", creates = "/srv/copy""#);
    env.write("x.toml", sudo_runbook(&lab, &steps));
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(text(&lab, "h1", "/srv/copy"), "old\nnew\n");
    let changed = before.differences(&lab.host("h1").changes());
    assert!(
        matches!(&changed[..], [motd, copy] if motd.contains("srv/motd") && copy.contains("srv/copy")),
        "{changed:?}"
    );
    wait_until("only sshd is left", SOON, || lab.host("h1").machine().processes().len() == 1);
}
