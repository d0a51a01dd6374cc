//! What a person must agree to: at a terminal, beforehand, or where nobody is there.

use runbook_model::event::{Event, Record, RunOutcome};
use runbook_tests::{Outcome, TestEnv, Tree};

use crate::support::{behind, folder, journal, local, outcomes, runs};

const RUNBOOK: &str = r#"
[[step]]
id = "before"
uses = "core/command"
on = "here"
with = { argv = ["touch", "SCRATCH/before"], creates = "SCRATCH/before" }

[[step]]
id = "wipe"
uses = "core/absent"
on = "here"
confirm = { text = "Remove the old data?", type = "here" }
with = { path = "SCRATCH/old" }
"#;

fn world() -> (TestEnv, std::path::PathBuf) {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    std::fs::write(scratch.join("old"), "data").expect("our own folder");
    env.write("ask.toml", local(&RUNBOOK.replace("SCRATCH", &scratch.display().to_string())));
    (env, scratch)
}

fn confirmed(records: &[Record]) -> Vec<(String, String, bool)> {
    let confirmed = records.iter().filter_map(|record| match &record.event {
        Event::Confirmed { step, by, approved, .. } => Some((step.clone(), by.clone(), *approved)),
        _ => None,
    });
    confirmed.collect()
}

#[test]
fn without_a_terminal_a_question_is_refused_before_anything_runs() {
    let (env, scratch) = world();
    let before = Tree::of(&scratch);
    let out = env.run(&["exec", "ask.toml"]).code(2).stderr_has("wipe").stderr_has("--approve").stderr_has("--yes");
    assert_eq!(out.stdout, "");
    before.assert_untouched();
    assert!(runs(&env).is_empty(), "no run was begun");
    // Who leaves the step out is not asked.
    env.run(&["exec", "ask.toml", "--only", "before"])
        .ok()
        .last_line("succeeded: 2 steps, 1 changed, 0 unchanged, 1 skipped, 0 failed");
    // A plan asks nothing.
    env.run(&["plan", "ask.toml"])
        .ok()
        .last_line("plan: 2 steps, 1 would change, 0 may change, 1 unchanged, 0 skipped, 0 failed");
}

#[test]
fn each_step_to_confirm_is_named_once() {
    let env = TestEnv::new();
    let step = |id: &str| {
        let with = "with = { dataset = \"tank/db\", prefix = \"auto_\", daily = 14 }\n";
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"zfs/prune\"\non = \"here\"\nconfirm = {{ text = \"Sure?\" }}\n{with}\n"
        )
    };
    env.write("prune.toml", local(&(step("db") + &step("again"))));
    env.run(&["exec", "prune.toml"]).code(2).stderr_has("there is no terminal: db, again\n");
}

#[test]
fn yes_and_approve_say_it_beforehand() {
    for (args, by) in [(&["--yes"][..], "--yes"), (&["--approve", "wipe=here"], "--approve"), (&["-y"], "--yes")] {
        let (env, scratch) = world();
        env.run(&[&["exec", "ask.toml"], args].concat())
            .ok()
            .last_line("succeeded: 2 steps, 2 changed, 0 unchanged, 0 skipped, 0 failed");
        assert!(!scratch.join("old").exists());
        assert_eq!(confirmed(&journal(&env)), [("wipe".to_owned(), by.to_owned(), true)]);
        // Nothing is due any more, so nothing is asked, and no approval is needed.
        for args in [args, &[]] {
            env.run(&[&["exec", "ask.toml"], args].concat())
                .ok()
                .last_line("succeeded: 2 steps, 0 changed, 2 unchanged, 0 skipped, 0 failed");
        }
    }
}

/// A step that only runs `script` if its guard fails, and asks first. The guard passes the first `passes` times.
fn guarded(passes: u32) -> (TestEnv, std::path::PathBuf) {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    let at = scratch.display();
    let step = format!(
        "[[step]]\nid = \"wipe\"\nuses = \"core/script\"\non = \"here\"\nconfirm = {{ text = \"Sure?\" }}\n\
         with.script = \"touch {at}/wiped\"\nwith.unless = \"echo >> {at}/looks; test $(wc -l < {at}/looks) -le {passes}\"\n"
    );
    env.write("inner.toml", local(&step));
    env.write(
        "ask.toml",
        "schema = 1\nname = \"x\"\n[[step]]\nid = \"all\"\ninclude = \"inner.toml\"\nfor_each = [\"a\"]\n",
    );
    (env, scratch.join("wiped"))
}

#[test]
fn a_change_that_turns_up_late_is_not_made_without_approval() {
    // In the plan, when the question is due, and when the step runs.
    for (passes, code, says) in [(0, 2, "no terminal"), (1, 2, "no terminal"), (2, 1, "wasn't confirmed")] {
        let (env, wiped) = guarded(passes);
        env.run(&["exec", "ask.toml"]).code(code).stderr_has(says);
        assert!(!wiped.exists(), "{passes}");
    }
    let (env, wiped) = guarded(100);
    env.run(&["exec", "ask.toml"]).ok();
    assert!(!wiped.exists());
}

#[test]
fn work_that_an_earlier_step_will_create_is_refused_at_the_start() {
    let (env, scratch) = world();
    std::fs::remove_file(scratch.join("old")).expect("our own file");
    let text = std::fs::read_to_string(env.work().join("ask.toml")).expect("our own file");
    env.write("ask.toml", text.replace("/before", "/old"));
    env.run(&["exec", "ask.toml"]).code(2).stderr_has("there is no terminal: wipe");
    assert!(!scratch.join("old").exists() && runs(&env).is_empty());
}

#[test]
fn the_wrong_word_is_no_yes() {
    for wrong in ["wipe=there", "wipe", "wipe="] {
        let (env, scratch) = world();
        let out = env.run(&["exec", "ask.toml", "--approve", wrong]);
        assert_ne!(out.code, Some(0), "{out}");
        assert!(scratch.join("old").exists(), "{wrong}");
        for run in runs(&env) {
            let records = crate::support::records(&run);
            assert!(!outcomes(&records).iter().any(|(step, outcome)| step.starts_with("wipe") && outcome.is_ok()));
        }
    }
}

#[test]
fn no_is_no_yes() {
    for (answer, code) in [("no", 6), ("N", 6), ("False", 6), ("yes", 0)] {
        let (env, scratch) = world();
        let text = std::fs::read_to_string(env.work().join("ask.toml")).expect("our own file");
        env.write("ask.toml", text.replace(", type = \"here\"", ""));
        env.run(&["exec", "ask.toml", "--approve", &format!("wipe={answer}")]).code(code);
        assert_eq!(scratch.join("old").exists(), code != 0, "{answer}");
    }
}

#[test]
fn a_missing_answer_does_not_hide_that_the_run_would_fail() {
    let (env, _) = world();
    let text = std::fs::read_to_string(env.work().join("ask.toml")).expect("our own file");
    let refusal =
        "[[step]]\nid = \"room\"\nuses = \"core/probe\"\non = \"here\"\nwith.argv = [\"no-such-program\"]\n[[step]]";
    env.write("ask.toml", text.replacen("[[step]]", refusal, 1));
    env.run(&["exec", "ask.toml"]).code(2).stderr_has("there is no terminal: wipe").stderr_has("room would fail");
}

/// `runbook exec ask.toml` at a terminal, where somebody does this once they are asked. What is to be seen there is in the file `seen`, too: at
/// last, how the terminal was left.
fn with_somebody(env: &TestEnv, does: &str) -> Outcome {
    let inner = env.command(&[]);
    let program = inner.get_program().to_string_lossy();
    let text = format!(
        "{{ until grep -qs 'Remove the old data' seen; do sleep 0.1; done; {does}; until test -e over; do sleep 0.1; done; }} | \
         {{ script -qefc 'trap : INT; {program} exec ask.toml; code=$?; stty -a; exit $code' seen; code=$?; touch over; exit $code; }}"
    );
    Outcome::of(&mut behind(&["sh", "-c", &text], &inner))
}

#[test]
fn other_steps_go_on_while_somebody_thinks() {
    let (env, scratch) = world();
    let env = env.var("TERM", "xterm");
    let (seen, after) = (env.work().join("seen"), scratch.join("after"));
    let beside = format!(
        "\n[[step]]\nid = \"asked\"\nneeds = [\"before\"]\nuses = \"core/wait\"\non = \"here\"\nwith = {{ command = [\"grep\", \"-qs\", \"Remove the old \
         data\", \"{}\"], interval = \"1s\", timeout = \"2m\" }}\n\n[[step]]\nid = \"after\"\nneeds = [\"asked\"]\nuses = \"core/command\"\non = \
         \"here\"\nwith = {{ argv = [\"touch\", \"{}\"] }}\n",
        seen.display(),
        after.display()
    );
    let text = std::fs::read_to_string(env.work().join("ask.toml")).expect("our own file");
    env.write("ask.toml", text + &beside);
    let thinks = format!("until test -e {}; do sleep 0.1; done; echo here", after.display());
    let out = with_somebody(&env, &thinks).ok();
    assert!(!scratch.join("old").exists(), "{out}");
    assert_eq!(confirmed(&journal(&env)), [("wipe".to_owned(), "typed".to_owned(), true)]);
}

#[test]
fn ctrl_c_ends_a_question_and_the_run() {
    for terminal in ["xterm", "dumb"] {
        let (env, scratch) = world();
        let env = env.var("TERM", terminal);
        let _ = with_somebody(&env, "printf '\\003'").code(6).stdout_has("cancelling");
        assert!(scratch.join("old").exists());
        let records = journal(&env);
        assert_eq!(confirmed(&records), [("wipe".to_owned(), "cancelled".to_owned(), false)]);
        let last = records.last().map(|record| &record.event);
        assert!(matches!(last, Some(Event::RunFinished { outcome: RunOutcome::Cancelled, .. })), "{last:?}");
    }
}

#[test]
fn ctrl_c_ends_a_question_before_the_run_and_the_terminal_is_as_it_was() {
    let (env, scratch) = world();
    let text = std::fs::read_to_string(env.work().join("ask.toml")).expect("our own file");
    let input = "[inputs.pin]\ntype = \"secret\"\nfrom = { prompt = \"Remove the old data: your PIN\" }\n\n[[step]]";
    env.write("ask.toml", text.replacen("[[step]]", input, 1));
    let out = with_somebody(&env, "printf '\\003'").code(6).stdout_has(" icanon ").stdout_has(" echo ");
    assert!(!out.stdout.contains("-echo "), "{out}");
    assert!(runs(&env).is_empty() && scratch.join("old").exists(), "{out}");
}

#[test]
fn one_of_several_is_picked_at_the_terminal() {
    let (env, scratch) = world();
    let step = format!(
        "[[step]]\nid = \"pick\"\nuses = \"core/command\"\non = \"here\"\nconfirm = {{ text = \"Which copy?\", choose = [\"nas\", \"usb\"] }}\nwith = {{ argv = \
         [\"touch\", \"{}/{{{{ chosen }}}}\"] }}\n",
        scratch.display()
    );
    env.write("pick.toml", local(&step));
    let out = env.at_a_terminal(&["exec", "pick.toml"], &[("stops the run] ", "2")]).ok();
    assert!(scratch.join("usb").exists() && !scratch.join("nas").exists(), "{out}");
}
