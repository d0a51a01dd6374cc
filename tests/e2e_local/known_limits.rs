//! Limits that `docs/reference/guarantees.md` and `docs/reference/security.md` state, together with the promise beside
//! each. `tests/promises.toml` lists them all.

use std::process::Command;
use std::time::Duration;

use runbook_tests::{Outcome, TestEnv, tests_dir, wait_until};
use rustix::process::Signal;

use crate::support::local;

/// Writes `x.toml`, in which `DIR` stands for the working directory.
fn write(env: &TestEnv, steps: &str) {
    env.write("x.toml", local(&steps.replace("DIR", &env.work().display().to_string())));
}

fn read(env: &TestEnv, name: &str) -> String {
    std::fs::read_to_string(env.work().join(name)).unwrap_or_default()
}

#[test]
fn a_wait_that_is_resumed_after_its_time_checks_once_more() {
    for (is_ready, code) in [(false, 1), (true, 0)] {
        let env = TestEnv::new();
        write(
            &env,
            r#"[[step]]
id = "wait"
uses = "core/wait"
on = "here"
with = { command = ["sh", "-c", "echo check >> DIR/checks; test -e DIR/ready"], timeout = "4s", interval = "200ms" }
"#,
        );
        let running = env.start(&["exec", "x.toml"]);
        wait_until("it has checked twice", Duration::from_secs(120), || read(&env, "checks").lines().count() >= 2);
        running.signal(Signal::KILL);
        assert_eq!(running.wait().signal, Some(9));
        std::thread::sleep(Duration::from_secs(4));
        env.write("checks", "");
        if is_ready {
            env.write("ready", "");
        }
        env.run(&["resume"]).code(code);
        assert_eq!(read(&env, "checks"), "check\n", "ready: {is_ready}");
    }
}

#[test]
fn diffs_hide_undeclared_secrets_by_their_names_only() {
    let hidden =
        ["DB_PASSWORD=orchid-one", "api_token: orchid-two", "APP_KEY=orchid-three", "PrivateKey = orchid-four"];
    let key = "-----BEGIN OPENSSH PRIVATE KEY-----\norchid-five\n-----END OPENSSH PRIVATE KEY-----";
    let env = TestEnv::new();
    env.write("conf", format!("{}\n{key}\nMOTTO=poppy\n", hidden.join("\n")));
    write(
        &env,
        "[[step]]\nid = \"conf\"\nuses = \"core/file\"\non = \"here\"\nwith = { path = \"DIR/conf\", content = \"new\\n\" }\n",
    );
    env.run(&["plan", "x.toml"]).ok().stdout_has("-MOTTO=poppy").nowhere("orchid");
    env.run(&["exec", "x.toml"]).ok().nowhere("orchid");
    env.run(&["report"]).ok().stdout_has("-MOTTO=poppy").nowhere("orchid");
    let journal = std::fs::read_to_string(env.last_run().join("journal.jsonl")).expect("a run has a journal");
    assert!(journal.contains("MOTTO=poppy") && !journal.contains("orchid"), "{journal}");
}

/// Runs a script that gets a secret as `$S`, and returns the journal.
fn journal_of(secret: &str, script: &str) -> String {
    let env = TestEnv::new().var("SECRET", secret);
    let input = "[inputs.s]\ntype = \"secret\"\nfrom = { env = \"SECRET\" }\n";
    let with = format!("with = {{ script = '{script}', env = {{ S = \"{{{{ inputs.s }}}}\" }}, harmless = true }}");
    write(&env, &format!("{input}[[step]]\nid = \"print\"\nuses = \"core/script\"\non = \"here\"\n{with}\n"));
    env.run(&["exec", "x.toml", "--json"]).ok().stdout
}

#[test]
fn output_is_searched_for_secrets_of_four_characters_or_more() {
    assert!(journal_of("q7z", "echo is $S").contains("is q7z"));
    let journal = journal_of("q7z!", "echo is $S");
    assert!(journal.contains("is \u{27E6}secret:s\u{27E7}") && !journal.contains("q7z!"), "{journal}");
}

/// Makes a file and runs a script with this password, with a kill and a resume. Returns the output of the resume.
fn resumed_with_password(password: &str) -> (TestEnv, Outcome) {
    let env = TestEnv::new().var("SECRET", password);
    env.write("wombat", "old");
    write(
        &env,
        r#"[inputs.password]
type = "secret"
from = { env = "SECRET" }
[[step]]
id = "new"
uses = "core/file"
on = "here"
with = { path = "DIR/emu-77", content = "new" }
[[step]]
id = "quokka2"
uses = "core/file"
on = "here"
with = { path = "DIR/wombat", content = "{{ inputs.password }}" }
[[step]]
id = "script"
uses = "core/script"
on = "here"
with = { script = "echo made >> DIR/made", undo = "rm -f DIR/made", env = { P = "{{ inputs.password }}" } }
"#,
    );
    assert_eq!(env.run(&["exec", "x.toml", "--drill-kill", "script:1:after"]).signal, Some(9), "{password}");
    let out = env.run(&["resume"]).ok();
    assert_eq!([read(&env, "wombat"), read(&env, "made")], [password, "made\n"]);
    (env, out)
}

fn assert_undone(env: &TestEnv, password: &str) {
    env.run(&["undo", "--yes"]).ok();
    assert_eq!(["wombat", "made", "emu-77"].map(|name| read(env, name)), ["old", "", ""], "{password}");
}

#[test]
fn a_secret_that_the_journal_has_by_chance_breaks_no_resume_or_undo() {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux");
    let today = Command::new("date").args(["-u", "+%Y"]).output().expect("date").stdout;
    let year = String::from_utf8_lossy(&today);
    for password in ["step_started", "intended", "sha256", "elapsed_us", "pipeline", &boot_id[..8], year.trim()] {
        assert_undone(&resumed_with_password(password).0, password);
    }
}

#[test]
fn an_undo_stops_at_a_file_with_a_secret_in_its_name() {
    let (env, _) = resumed_with_password("emu-77");
    let out = env.run(&["undo", "--yes"]).code(5).stderr_has("`password` is part of its name");
    assert!(!out.stderr.contains("emu-77"), "{out}");
    assert_eq!(["wombat", "made", "emu-77"].map(|name| read(&env, name)), ["old", "", "new"]);
}

#[test]
fn no_file_is_written_under_a_name_in_which_a_secret_was_hidden() {
    let env = TestEnv::new().var("SECRET", "emu-77");
    write(
        &env,
        r#"[inputs.password]
type = "secret"
from = { env = "SECRET" }
[[step]]
id = "ask"
trusted = true
uses = "core/script"
on = "here"
with = { script = "printf emu-%s 77", env = { P = "{{ inputs.password }}" } }
[[step]]
id = "file"
uses = "core/file"
on = "here"
with = { path = "DIR/made/{{ steps.ask.outputs.stdout }}", content = "new" }
"#,
    );
    std::fs::create_dir(env.work().join("made")).expect("our own folder");
    let out = env.run(&["exec", "x.toml"]).stderr_has("`password` is part of the name");
    assert_ne!(out.code, Some(0), "{out}");
    assert_eq!(std::fs::read_dir(env.work().join("made")).expect("a folder").count(), 0);
}

#[test]
fn a_secret_that_is_one_of_the_runs_own_words_is_not_hidden_and_breaks_no_undo() {
    // The words of the tokens, of a plugin, of Kubernetes, and of this runbook.
    for word in ["secret", "password", "change", "path", "undo", "other", "stringData", "here", "wombat", "quokka2"] {
        let (env, out) = resumed_with_password(word);
        out.stderr_has("`password` is a name or an ordinary word");
        assert_undone(&env, word);
    }
    assert!(journal_of("backup", "echo is $S").contains("is backup"));
    assert!(!journal_of("wombat", "echo is $S").contains("wombat"));
}

#[test]
fn a_secret_that_a_program_has_transformed_is_not_recognized() {
    let journal = journal_of("first-half/second-half", "echo $S; echo $S | tr a-z b-za; echo $S | cut -d / -f 2");
    assert!(!journal.contains("first-half"), "{journal}");
    assert!(journal.contains("gjstu-ibmg/tfdpoe-ibmg") && journal.contains("second-half"), "{journal}");
}

#[test]
fn only_the_checksum_of_the_manual_notices_a_bundle_that_was_altered_with_its_list() {
    let env = TestEnv::new();
    env.write("motd", "welcome\n");
    write(
        &env,
        "[[step]]\nid = \"motd\"\nuses = \"core/file\"\non = \"here\"\nwith = { path = \"DIR/copy\", source = \"motd\" }\n",
    );
    env.run(&["bundle", "x.toml", "stick"]).ok();
    let page = std::fs::read_to_string(tests_dir().join("../docs/reference/security.md")).expect("the manual is there");
    let command = page.lines().find(|line| line.starts_with("cd /media/stick/dr ")).expect("the page has the command");
    let checksum = || env.other(&["sh", "-c", &command.replace("/media/stick/dr", "stick")]).ok().stdout;
    let exec = || {
        let mut shell = Command::new("sh");
        shell.env_clear().envs(env.command(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
        Outcome::of(shell.args(["stick/run", "exec"]).current_dir(env.work()))
    };
    let written_down = checksum();

    env.other(&["sh", "-ec", "cd stick/files; chmod u+w motd; echo altered > motd"]).ok();
    exec().code(3).stderr_has("this copy is damaged");
    let relist =
        "cd stick; { grep -v files/motd SHA256SUMS; sha256sum files/motd; } > ../list; mv -f ../list SHA256SUMS";
    env.other(&["sh", "-ec", relist]).ok();
    assert_ne!(checksum(), written_down);
    exec().ok();
    assert_eq!(read(&env, "copy"), "altered\n");
}
