use std::process::{Command, Stdio};

use super::*;

/// Scripts in which a pipe hides the failure of `check`.
const HIDING: [&str; 14] = [
    "check | tail -n 5",
    "check --wait 20m 2>&1 | tail -n 5",
    "[ -z \"$1\" ] || export A=\"$1\"; check \"$2\" 2>&1 | tail -n 5",
    "check | grep -v noise | head -n 1",
    "check |\n  tee /dev/null",
    "LC_ALL=C check | /bin/cat",
    "if check | wc -l; then echo well; else exit 1; fi",
    "{ echo start; check; } 2>&1 | sed 's/^/> /'",
    "(check) | awk '{ print $1 }'",
    "for node in a b; do\n  check \"$node\" | cut -c1-80\ndone",
    "case x in a | x) check | tr a b ;; esac",
    "cat <<EOF\nit's text\nEOF\ncheck | sort -u",
    "# it's a comment\ncheck | gzip > /dev/null",
    "check | tail -n 1 || exit 1",
];

/// Scripts that fail if `check` does.
const FAILING: [&str; 8] = [
    "check | grep -q ready",
    "check | tail -n 1 | grep -q ready",
    "echo input | check",
    "check | awk '/ready/ { found = 1 } END { exit !found }'",
    "check | gzip -t",
    "[ \"$(check | wc -l)\" -ge 4 ]",
    "output=$(check); printf '%s\\n' \"$output\" | tail -n 5",
    "check || { echo failed | tail -n 1; exit 1; }",
];

/// Asks a real shell whether a script succeeds although `check` fails.
fn succeeds(script: &str) -> bool {
    let script = format!("check() {{ return 1; }}\n{script}");
    let mut shell = Command::new("sh");
    shell.args(["-e", "-c", &script]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.status().expect("sh starts").success()
}

#[test]
fn a_warning_is_given_where_a_real_shell_loses_the_failure() {
    for script in HIDING {
        assert!(succeeds(script), "{script}");
        let hidden: Vec<String> = hidden_exit_codes(script).into_iter().map(|found| found.hidden).collect();
        assert_eq!(hidden, ["check"], "{script}");
    }
    for script in FAILING {
        assert!(!succeeds(script), "{script}");
        assert_eq!(hidden_exit_codes(script), [], "{script}");
    }
}

#[test]
fn pipes_that_are_no_checks_get_no_warning() {
    for script in [
        "set -o pipefail\ncheck | tail",
        "set -euo pipefail; check | tail",
        "check | tail; exit ${PIPESTATUS[0]}",
        "check | tail || true",
        "name=$(uname -n | tr A-Z a-z)",
        "name=`uname -n | tr A-Z a-z`",
        "echo 'a | tail' \"b | tail\" c \\| tail # d | tail",
        "run {{ inputs.names | sort | head }} \"{{ vars.x | default(\"a | tail\") }}\"",
        "{% for x in vars.all | sort %}run{% endfor %}",
        "case $1 in check | tail) run ;; (head | cat) run ;; esac",
        "cat > /usr/bin/x <<-'EOF'\n\tcheck | tail\n\tEOF\nrun",
        "version() { check | sed 's/v//'; }",
        "for disk in a b; do check $disk | tail -n 1; done | grep -q .",
        "if check; then echo yes; else echo no; fi | tail -n 1",
        "[[ $a =~ check|tail ]]",
        "check >| tail",
        "uname -n | cut -d . -f 1",
    ] {
        assert_eq!(hidden_exit_codes(script), [], "{script}");
    }
    assert_eq!(hidden_exit_codes("a | tail; set -o pipefail; b | tail; set +o pipefail; c | tail").len(), 2);
}

#[test]
fn the_warning_points_at_the_last_pipe() {
    let script = "é=1; sudo timeout 30 talosctl health | sort | tail -n 5";
    let [found] = &hidden_exit_codes(script)[..] else { panic!("one warning") };
    assert_eq!((found.hidden.as_str(), &script[found.range.clone()]), ("talosctl", "| tail"));
}

#[test]
fn the_script_of_a_command_line_is_found() {
    assert_eq!(script_argument(&["sh", "-c", "x"]), Some(2));
    assert_eq!(script_argument(&["sudo", "/bin/bash", "--norc", "-o", "errexit", "-uc", "x", "y"]), Some(6));
    for argv in [&["bash", "-eo", "pipefail", "-c", "x"][..], &["sh", "file"], &["grep", "-c", "x"], &["sh", "-c"]] {
        assert_eq!(script_argument(argv), None, "{argv:?}");
    }
}

#[test]
fn broken_scripts_end_the_search() {
    for script in HIDING.iter().chain(&FAILING) {
        for (at, _) in script.char_indices() {
            hidden_exit_codes(&format!("{}\\é|", &script[..at]));
            hidden_exit_codes(&script[at..]);
        }
    }
    for piece in ["(", "{ ", "f() ", "$(", "| ", "if "] {
        assert_eq!(hidden_exit_codes(&format!("{} |", piece.repeat(50_000))), []);
    }
}
