//! What holds a recovery together: what is due stays due, failures that are answers, choices of a person, tables of all hosts.

use runbook_tests::{TestEnv, Tree};

use crate::support::{folder, journal, local, outcomes, reason, records};

fn world(steps: &str) -> (TestEnv, std::path::PathBuf) {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    env.write("x.toml", local(&steps.replace("SCRATCH", &scratch.display().to_string())));
    (env, scratch)
}

fn lines(path: &std::path::Path) -> usize {
    std::fs::read_to_string(path).unwrap_or_default().lines().count()
}

const RESTART: &str = r#"
[hosts.other]
transport = "local"

[inputs.content]
type = "string"

[inputs.program]
type = "string"
default = "true"

[[step]]
id = "conf"
uses = "core/file"
on = "here"
with = { path = "SCRATCH/conf", content = "{{ inputs.content }}" }

[[step]]
id = "middle"
uses = "core/command"
on = "here"
with = { argv = ["{{ inputs.program }}"], changed_when = "never" }

[[step]]
id = "restart"
uses = "core/script"
on = ["here", "other"]
after_change_of = ["conf"]
with = { script = "echo $0 >> SCRATCH/restarts" }
"#;

#[test]
fn a_restart_that_is_due_is_not_forgotten() {
    let (env, scratch) = world(RESTART);
    let restarts = || lines(&scratch.join("restarts"));
    env.run(&["exec", "x.toml", "--var", "content=new", "--var", "program=false"]).code(1);
    assert_eq!(restarts(), 0);
    let plan = env.run(&["plan", "x.toml", "--var", "content=new"]);
    assert!(plan.stdout.contains("since conf changed in the run "), "{plan}");
    env.run(&["exec", "x.toml", "--var", "content=new", "--abandon"])
        .ok()
        .last_line("succeeded: 3 steps, 1 changed, 2 unchanged, 0 skipped, 0 failed");
    assert_eq!(restarts(), 1, "on the host that was changed, and on no other one");
    env.run(&["exec", "x.toml", "--var", "content=new"])
        .ok()
        .last_line("succeeded: 3 steps, 0 changed, 2 unchanged, 1 skipped, 0 failed");
    assert_eq!(restarts(), 1);
    let plan = env.run(&["plan", "x.toml", "--var", "content=newer"]);
    assert!(plan.stdout.contains("since conf would change"), "{plan}");
    assert_eq!(restarts(), 1);
}

#[test]
fn files_that_a_step_names_are_looked_at_by_validate() {
    let source = |path: &str| format!("with = {{ path = \"SCRATCH/x\", source = \"{path}\" }}\n");
    let step = |id: &str, rest: &str| format!("[[step]]\nid = \"{id}\"\nuses = \"core/file\"\non = \"here\"\n{rest}");
    let (env, _) = world(&step("copy", &source("files/none.gpg")));
    let out = env.run(&["validate", "x.toml"]).code(3);
    assert!(out.stderr.contains("files/none.gpg") && out.stderr.contains("x.toml:"), "{out}");
    env.run(&["exec", "x.toml"]).code(3);
    env.write("files/none.gpg", "there");
    env.run(&["validate", "x.toml"]).ok();

    // For each item of a list that is the same in each run.
    let each = format!("for_each = [\"none.gpg\", \"more.gpg\"]\n{}", source("files/{{ item }}"));
    env.write("each.toml", local(&step("copy", &each)));
    let out = env.run(&["validate", "each.toml"]).code(3);
    assert!(out.stderr.contains("files/more.gpg"), "{out}");

    // What a step above makes is there when its time comes.
    let made = env.work().join("made.txt").display().to_string();
    let steps = step("make", &format!("with = {{ path = \"{made}\", content = \"x\" }}\n"))
        + &step("copy", &source("made.txt"));
    env.write("made.toml", local(&steps.replace("SCRATCH/x", &env.work().join("copied").display().to_string())));
    env.run(&["validate", "made.toml"]).ok();
    env.run(&["exec", "made.toml"]).ok();
}

#[test]
fn a_step_without_a_host_in_a_block_that_is_off_is_skipped() {
    let steps = r#"
[[step]]
id = "b"
when = "1 == 2"
[[step.do]]
id = "s"
uses = "core/command"
on = "{{ [] }}"
among = "here"
with = { argv = ["true"] }
"#;
    let (env, _) = world(steps);
    env.run(&["exec", "x.toml"]).ok().last_line("succeeded: 1 steps, 0 changed, 0 unchanged, 1 skipped, 0 failed");
    env.write("on.toml", local(&steps.replace("1 == 2", "1 == 1")));
    env.run(&["exec", "on.toml"]).code(1);
    let words = reason(&records(&env.last_run()), "s");
    assert!(words.contains("`on` gives no host"), "{words}");
    let plan = env.run(&["plan", "on.toml"]).code(1);
    assert!(plan.stdout.contains(&words), "{plan}");
}

const LOOK: &str = r#"
[hosts.a]
transport = "local"
labels = ["all"]
vars = { behind = "7 min" }
[hosts.b]
transport = "local"
labels = ["all"]
vars = { behind = "2 min" }

[[step]]
id = "look"
uses = "core/command"
on = "all"
with = { argv = ["echo", "{{ host.vars.behind }}"], changed_when = "never" }

[[step]]
id = "healthy"
uses = "core/command"
on = "a"
on_failure = "accept"
with = { argv = ["false"], changed_when = "never" }

[[step]]
id = "repair"
uses = "core/command"
on = "{{ (steps.look.all | sort(attribute='outputs.stdout') | first).host }}"
among = "all"
when = "steps.healthy.outcome == 'failed' and steps.look.outcome_here == 'unchanged'"
allow = "asked"
with = { argv = ["sh", "-c", "echo $0 > SCRATCH/repaired", "{{ host.name }}"] }
"#;

#[test]
fn a_failure_can_be_an_answer_and_the_host_is_chosen_by_what_was_seen() {
    let (env, scratch) = world(LOOK);
    env.run(&["exec", "x.toml"]).ok().last_line("succeeded: 3 steps, 1 changed, 2 unchanged, 0 skipped, 0 failed");
    assert_eq!(std::fs::read_to_string(scratch.join("repaired")).expect("it was repaired"), "b\n");
    let ended = outcomes(&journal(&env));
    assert_eq!(ended.len(), 4, "{ended:?}");
}

const CHOOSE: &str = r#"
[hosts.a]
transport = "local"
labels = ["all"]
[hosts.b]
transport = "local"
labels = ["all"]

[[step]]
id = "look"
uses = "core/command"
on = "all"
with = { argv = ["echo", "of {{ host.name }}"], changed_when = "never" }

[[step]]
id = "pick"
uses = "core/command"
on = "a"
confirm = { text = "Which copy is restored?", choose = "{{ steps.look.all }}" }
allow = "asked"
with = { argv = ["sh", "-c", "echo $0 >> SCRATCH/picked", "{{ chosen }}"] }

[[step]]
id = "use"
uses = "core/command"
on = "{{ steps.pick.outputs.chosen }}"
among = "all"
allow = "asked"
with = { argv = ["PROGRAM", "SCRATCH/used-{{ host.name }}"] }
"#;

#[test]
fn a_person_picks_one_of_several() {
    let (env, scratch) = world(&CHOOSE.replace("PROGRAM", "touch"));
    let out = env.run(&["exec", "x.toml"]).code(2);
    assert!(out.stderr.contains("--approve pick=VALUE"), "{out}");
    env.run(&["exec", "x.toml", "--yes"]).code(2);
    let out = env.run(&["exec", "x.toml", "--approve", "pick=c"]).code(6);
    assert!(out.stderr.contains("choose one of a, b"), "{out}");
    assert!(Tree::of(&scratch).paths().all(|path| path.is_empty()), "nothing was done");
    env.run(&["plan", "x.toml"]).ok();
    env.run(&["exec", "x.toml", "--approve", "pick=b"]).ok();
    assert!(scratch.join("used-b").exists() && !scratch.join("used-a").exists());
}

#[test]
fn what_was_picked_holds_when_the_run_is_resumed() {
    let (env, scratch) = world(&CHOOSE.replace("PROGRAM", "false"));
    env.run(&["exec", "x.toml", "--approve", "pick=b"]).code(1);
    env.write("x.toml", local(&CHOOSE.replace("PROGRAM", "touch").replace("SCRATCH", &scratch.display().to_string())));
    env.run(&["resume"]).ok();
    assert!(scratch.join("used-b").exists());
    assert_eq!(lines(&scratch.join("picked")), 1);
}
