//! Logins, sudo and su that want a password or a second factor: given by the inventory, or typed at a terminal.

use std::process::Command;

use runbook_tests::{LOGIN_PASSWORD, Outcome, PASSWORD, SshLab, TestEnv, Tree};

const STEP: &str = "[[step]]\nid = \"who\"\nuses = \"core/command\"\non = \"h1\"\nwith = { argv = [\"id\", \"-un\"], harmless = true }\n";
const INPUT: &str = "[inputs.login]\ntype = \"secret\"\nfrom = { env = \"LOGIN\" }\n";

/// What sshd asks for, and whether a key is among it.
const WAYS: [(&str, &str); 4] = [
    ("password", "PasswordAuthentication yes\nAuthenticationMethods password"),
    ("a key and a password", "PasswordAuthentication yes\nAuthenticationMethods publickey,password"),
    ("questions", "UsePAM yes\nKbdInteractiveAuthentication yes\nAuthenticationMethods keyboard-interactive"),
    (
        "a key and questions",
        "UsePAM yes\nKbdInteractiveAuthentication yes\nAuthenticationMethods publickey,keyboard-interactive",
    ),
];

fn runbook(lab: &SshLab, password: &str) -> String {
    format!("schema = 1\nname = \"x\"\n{INPUT}{}\n{STEP}", lab.inventory(LOGIN_PASSWORD, password))
}

fn restart(lab: &mut SshLab, config: &str) {
    let host = lab.host_mut("h1");
    host.stop();
    host.configure(config);
    host.start();
}

#[test]
fn servers_that_want_a_password_get_it() {
    let mut lab = SshLab::start(1);
    for (way, config) in WAYS {
        restart(&mut lab, config);
        let env = TestEnv::new().var("LOGIN", PASSWORD);
        env.write("x.toml", runbook(&lab, "password = \"{{ inputs.login }}\""));
        let out = env.run(&["exec", "x.toml"]);
        assert_eq!(out.code, Some(0), "{way}: {out}");
        let _ = out.nowhere(PASSWORD);

        let env = TestEnv::new().var("LOGIN", "another horse");
        env.write("x.toml", runbook(&lab, "password = \"{{ inputs.login }}\""));
        let out = env.run(&["exec", "x.toml"]).code(1).nowhere("another horse");
        assert!(out.stderr.contains("the `password` of the inventory"), "{way}: {out}");

        env.write("x.toml", runbook(&lab, ""));
        let out = env.run(&["exec", "x.toml"]).code(1);
        assert!(out.stderr.contains("nobody can be asked"), "{way}: {out}");
    }
}

#[test]
fn a_person_types_it_once() {
    let mut lab = SshLab::start(1);
    for (way, config) in WAYS {
        restart(&mut lab, config);
        let env = TestEnv::new().var("LOGIN", "not used");
        env.write("x.toml", runbook(&lab, "") + &STEP.replace("who", "again"));
        let out = env.at_a_terminal(&["exec", "x.toml"], &[("password: ", PASSWORD)]).nowhere(PASSWORD);
        assert_eq!(out.code, Some(0), "{way}: {out}");
        assert_eq!(out.stdout.to_lowercase().matches("password:").count(), 1, "{way}: {out}");
    }
}

#[test]
fn a_run_that_is_ended_while_a_password_is_typed_leaves_the_terminal_as_it_was() {
    let mut lab = SshLab::start(1);
    restart(&mut lab, WAYS[0].1);
    let env = TestEnv::new().var("LOGIN", "not used");
    env.write("x.toml", runbook(&lab, ""));
    let inner = env.command(&[]);
    let program = inner.get_program().to_string_lossy();
    for signals in ["kill -TERM $(cat pid)", "kill -TERM $(cat pid); sleep 0.05; kill -TERM $(cat pid)"] {
        let text = format!(
            "rm -f seen over; {{ until grep -qis 'password: ' seen; do sleep 0.1; done; {signals}; until test -e over; do sleep 0.1; done; }} | \
             {{ script -qfc 'sh -c \"echo \\$\\$ > pid; exec {program} exec x.toml\"; echo code $?; stty -a' seen; touch over; }}"
        );
        let mut command = Command::new("sh");
        command.args(["-c", &text]).env_clear().current_dir(env.work());
        command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let out = Outcome::of(&mut command).ok().stdout_has("code 6").stdout_has(" icanon ").stdout_has(" echo ");
        assert!(!out.stdout.contains("-echo "), "{out}");
    }
}

/// Returns a runbook that writes as root on each host. Its steps run side by side, so several shells want the password.
fn as_root(lab: &SshLab, method: &str) -> String {
    let step = |(host, id): (&str, &str)| {
        format!(
            "[[step]]\nid = \"{host}_{id}\"\nuses = \"core/script\"\non = \"{host}\"\nneeds = []\nwith.script = \"id -un > /srv/{method}-{id}\"\n"
        )
    };
    let steps = [("h1", "a"), ("h1", "b"), ("h2", "a")].map(step).concat();
    format!("schema = 1\nname = \"x\"\n{}\n{steps}", lab.inventory(LOGIN_PASSWORD, &format!("become = \"{method}\"")))
}

#[test]
fn the_password_of_sudo_or_su_is_typed_once_for_each_host() {
    let lab = SshLab::start(2);
    for host in lab.hosts() {
        // root gets the password of the login user, in the host's own copy of the file.
        let shadow = std::fs::read_to_string(host.path("/etc/shadow")).expect("the host has one");
        let entry = shadow.lines().find_map(|line| line.strip_prefix(&format!("{LOGIN_PASSWORD}:"))).expect("a user");
        let others: Vec<&str> = shadow.lines().filter(|line| !line.starts_with("root:")).collect();
        std::fs::write(host.path("/etc/shadow"), format!("root:{entry}\n{}\n", others.join("\n"))).expect("it is ours");
    }

    for method in ["sudo", "su"] {
        let env = TestEnv::new();
        env.write("x.toml", as_root(&lab, method));
        let written =
            |host: &str, id: &str| std::fs::read_to_string(lab.host(host).path(format!("/srv/{method}-{id}"))).ok();
        let [first, again, other] = [("password", "h1"), ("again", "h1"), ("password", "h2")]
            .map(|(word, host)| format!("{word} for {method} on {host}: "));
        let asked = |out: &Outcome| {
            [&first, &again, &other].map(|question| out.stdout.to_lowercase().matches(question).count())
        };

        env.run(&["plan", "x.toml"]).code(1).stdout_has("asks for a password; give it in hosts.h1");

        let wrong = [(first.as_str(), "wrong horse"), (&again, "wrong horse"), (&other, PASSWORD)];
        let out = env.at_a_terminal(&["plan", "x.toml"], &wrong).code(1).nowhere("horse");
        assert_eq!(asked(&out), [1, 2, 1], "{out}");

        let corrected = [(first.as_str(), "wrong horse"), (&again, PASSWORD), (&other, PASSWORD)];
        let out = env.at_a_terminal(&["exec", "x.toml"], &corrected).ok().nowhere("horse");
        assert_eq!(asked(&out), [1, 1, 1], "{out}");
        for (host, id) in [("h1", "a"), ("h1", "b"), ("h2", "a")] {
            assert_eq!(written(host, id).as_deref(), Some("root\n"), "{method} on {host}");
        }
        for path in Tree::of(env.xdg()).paths() {
            let stored = std::fs::read(env.xdg().join(path)).unwrap_or_default();
            assert!(!String::from_utf8_lossy(&stored).contains("horse"), "{}", path.display());
        }
    }
}
