//! `pipefail` of `core/script`, with this machine's shells.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use runbook_tests::TestEnv;

use crate::support::{folder, local};

fn write_step(env: &TestEnv, with: &str) {
    env.write(
        "x.toml",
        local(&format!("[[step]]\nid = \"it\"\nuses = \"core/script\"\non = \"here\"\nwith = {{ {with} }}\n")),
    );
}

#[test]
fn a_failure_inside_a_pipe_counts_only_with_pipefail() {
    let env = TestEnv::new();
    write_step(&env, r#"script = "(exit 7) | cat", harmless = true"#);
    env.run(&["exec", "x.toml"]).ok();
    write_step(&env, r#"script = "(exit 7) | cat; true", harmless = true, pipefail = true"#);
    env.run(&["exec", "x.toml"]).code(1).stderr_has("exit code 7");
}

#[test]
fn all_scripts_of_the_step_have_it_and_keep_their_arguments_and_input() {
    let env = TestEnv::new();
    let file = env.dir().join("a b");
    // Without pipefail, `unless` would say that it's done.
    let scripts = r#"script = 'cat > "$1"', unless = 'cat "$1" | cat', undo = 'false | true; rm "$1"'"#;
    write_step(&env, &format!(r#"{scripts}, args = ["{}"], stdin = "text", pipefail = true"#, file.display()));
    env.run(&["exec", "x.toml"]).ok();
    env.run(&["undo"]).code(5);
    assert_eq!(fs::read_to_string(file).ok().as_deref(), Some("text"));
}

#[test]
fn a_host_without_such_a_shell_is_refused_before_anything_runs() {
    let env = TestEnv::new();
    let shells = folder(&env, "shells");
    // Each of them is a POSIX shell that doesn't know the option.
    for name in ["sh", "bash", "busybox", "ksh", "mksh"] {
        let path = shells.join(name);
        let refuses =
            "#!/bin/sh\nfor word; do [ \"$word\" != 'set -o pipefail' ] || exit 2; done\nexec /bin/sh \"$@\"\n";
        fs::write(&path, refuses).expect("our own file");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("our own file");
    }
    let env = env.var("PATH", &format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", shells.display()));
    let file = env.dir().join("made");
    write_step(&env, &format!(r#"script = "touch {}", exit_codes = [126], pipefail = true"#, file.display()));
    env.run(&["plan", "x.toml"]).code(1).stdout_has("`pipefail` doesn't work on here");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("there is no bash, BusyBox, ksh or mksh");
    assert!(!file.exists());
}
