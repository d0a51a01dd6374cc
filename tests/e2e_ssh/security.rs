//! Promises and limits of `docs/reference/security.md` that need a host or a second user. `tests/promises.toml` lists
//! them all.

use runbook_tests::{Outcome, SshLab, TestEnv, behind};

use crate::guarantees::{last_run, shell, step, write_with_plugin};
use crate::support::{sudo_runbook, text};

#[test]
fn ssh_config_cannot_switch_off_the_check_of_host_keys() {
    let (mut lab, env) = (SshLab::start(2), TestEnv::new());
    // The key of h1 has changed, and that of h2 is unknown.
    let known = env.write("known_hosts", lab.host("h1").known_hosts_line());
    lab.host_mut("h1").stop();
    lab.host("h1").new_host_key();
    lab.host_mut("h1").start();
    let touch =
        step("touch", "core/file", r#"path = "/srv/touched", content = """#).replace("\"h1\"", "[\"h1\", \"h2\"]");
    let known_hosts = format!("known_hosts = \"{}\"\n", lab.known_hosts().display());
    env.write("x.toml", sudo_runbook(&lab, &touch).replace(&known_hosts, ""));
    let known = known.display().to_string();
    for (checking, file) in [("no", known.as_str()), ("accept-new", &known), ("no", "/dev/null")] {
        let config = format!(
            "Host *\n  StrictHostKeyChecking {checking}\n  UserKnownHostsFile {file}\n  NoHostAuthenticationForLocalhost yes\n"
        );
        env.write("../home/.ssh/config", config);
        let out = env.run(&["exec", "x.toml"]).code(1).stderr_has("its host key is not known");
        assert_eq!(out.stderr.contains("its host key has changed"), file == known, "{out}");
    }
    assert_eq!((lab.host("h1").logins(), lab.host("h2").logins()), (0, 0));
}

#[test]
fn control_characters_from_a_host_reach_no_output() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    // Sets the title, clears the screen in 7-bit and 8-bit form, and goes back over the line.
    let controls = "\u{1b}]0;title\u{7}\u{1b}[2J\u{9b}2J\u{8}\r";
    lab.host("h1").machine().put("/srv/motd", format!("visible{controls}text\n"), 0o644);
    let steps = step("edit", "core/line", r#"path = "/srv/motd", line = "new""#)
        + &step("fail", "core/script", r#"script = "cat /srv/motd; cat /srv/motd >&2; false""#);
    env.write("x.toml", sudo_runbook(&lab, &steps));
    for args in [&["plan", "x.toml"][..], &["exec", "x.toml"], &["show"], &["report"]] {
        // Without this variable, output that isn't a terminal loses its escape sequences anyway.
        let out = Outcome::of(env.command(args).env("CLICOLOR_FORCE", "1"));
        let all = format!("{}{}", out.stdout, out.stderr);
        assert!(all.contains("visible"), "{out}");
        for control in ["\u{1b}]", "\u{7}", "\u{1b}[2J", "\u{9b}", "\u{8}", "\r"] {
            assert!(!all.contains(control), "{control:?} in the output of {args:?}: {all:?}");
        }
    }
}

#[test]
fn a_path_that_a_host_names_is_written_only_inside_of_allow() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let steps = step("ask", "core/command", r#"argv = ["cat", "/srv/answer"], changed_when = "never""#)
        + &step("write", "core/file", r#"path = "{{ steps.ask.outputs.stdout }}", content = "x""#);
    let allow = "allow = [{ call = \"files.write\", path = \"/srv/inside/**\" }]\n";
    shell(&lab, "h1", "mkdir /srv/inside");
    for (allow, path, is_written) in [
        ("", "/srv/inside/a", false),
        (allow, "/srv/outside", false),
        (allow, "/srv/inside/../up", false),
        (allow, "/srv/inside/a", true),
    ] {
        lab.host("h1").machine().put("/srv/answer", path, 0o644);
        env.write("x.toml", sudo_runbook(&lab, &format!("{steps}{allow}")));
        let out = env.run(&["exec", "x.toml"]);
        assert_eq!(
            (out.code == Some(0), lab.host("h1").path(path).exists()),
            (is_written, is_written),
            "{path}: {out}"
        );
    }
}

#[test]
fn grant_shows_a_shell_as_root_which_can_then_write_anywhere() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let steps = step("shell", "deferring/run", r#"script = "echo written > /etc/not-granted", at_end = "true""#);
    write_with_plugin(&lab, &env, &steps).stdout_has("ssh.change as root sh -c").nowhere("files.write");
    env.run(&["exec", "x.toml", "--yes"]).ok();
    assert_eq!(text(&lab, "h1", "/etc/not-granted"), "written\n");
}

const SECRET: &str = "tulips-in-november";

/// A runbook that writes a secret over an old file, and gives it to a command.
fn with_secret(lab: &SshLab) -> TestEnv {
    let env = TestEnv::new().var("TOKEN", SECRET);
    shell(lab, "h1", "echo 'the old content' > /srv/conf; chmod 600 /srv/conf");
    let steps = "[inputs.token]\ntype = \"secret\"\nfrom = { env = \"TOKEN\" }\n".to_owned()
        + &step("conf", "core/file", r#"path = "/srv/conf", content = "{{ inputs.token }}""#)
        + &step(
            "use",
            "core/script",
            r#"script = "echo $T; echo $T >&2", env = { T = "{{ inputs.token }}" }, harmless = true"#,
        );
    env.write("x.toml", sudo_runbook(lab, &steps));
    env
}

#[test]
fn the_debug_log_and_the_log_of_sshd_have_no_secret() {
    let lab = SshLab::start(1);
    let env = with_secret(&lab).var("RUNBOOK_LOG", "trace");
    env.run(&["exec", "x.toml"]).ok().nowhere(SECRET);
    assert_eq!(text(&lab, "h1", "/srv/conf"), SECRET, "the host itself gets the value");
    assert!(!lab.host("h1").log().contains(SECRET));
}

#[test]
fn another_user_reads_nothing_in_the_state_folder() {
    let lab = SshLab::start(1);
    let env = with_secret(&lab);
    Outcome::of(&mut behind(&["sh", "-c", "umask 0; exec \"$@\"", "sh"], &env.command(&["exec", "x.toml"]))).ok();
    let files = env.other(&["find", &env.xdg().display().to_string(), "-type", "f"]).ok().stdout;
    assert!(files.contains("/key\n") && files.contains("/journal.jsonl\n"), "{files}");
    let read = |file: &str| env.other(&["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "cat", file]);
    read(&env.work().join("x.toml").display().to_string()).ok();
    for file in files.lines() {
        read(file).code(1).stderr_has("Permission denied");
    }
}

#[test]
fn a_copied_run_gives_away_the_old_content_only_with_the_key() {
    let lab = SshLab::start(1);
    let (env, other) = (with_secret(&lab), TestEnv::new().var("TOKEN", SECRET));
    env.run(&["exec", "x.toml"]).ok();
    let state = |env: &TestEnv| env.xdg().join("state/runbook").display().to_string();
    let copy = |name: &str| {
        env.other(&["sh", "-c", r#"mkdir -p "$2" && cp -a "$1/$3" "$2/""#, "sh", &state(&env), &state(&other), name])
            .ok();
    };
    copy("runs");
    env.other(&["grep", "-r", "-e", "the old content", "-e", SECRET, &state(&other)]).code(1);
    other.run(&["show", &last_run(&env)]).ok().stdout_has("/srv/conf");
    other.run(&["undo"]).code(5);
    assert_eq!(text(&lab, "h1", "/srv/conf"), SECRET);
    copy("key");
    other.run(&["undo"]).ok();
    assert_eq!(text(&lab, "h1", "/srv/conf"), "the old content\n");
}
