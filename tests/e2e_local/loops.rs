//! Blocks with `for_each`.

use std::fs;

use crate::support::{files_in, last_run, three_hosts};

/// Writes a file for each item, fails for those that have a file `bad-ITEM`, and then writes a summary.
fn apps(keys: &str) -> String {
    format!(
        r#"
[defaults]
on = "n1"

[[step]]
id = "list"
uses = "core/command"
trusted = true
with = {{ argv = ["echo", "a b c"], changed_when = "never" }}

[[step]]
id = "apps"
for_each = "{{{{ steps.list.outputs.stdout.split() }}}}"
key = "item"
let.path = "SCRATCH/{{{{ item }}}}"
{keys}

[[step.do]]
id = "file"
uses = "core/file"
with = {{ path = "{{{{ vars.path }}}}", content = "{{{{ item }}}} of {{{{ steps.list.outputs.stdout }}}}" }}

[[step.do]]
id = "check"
uses = "core/command"
when = "steps.file.outcome != 'skipped'"
with = {{ argv = ["test", "!", "-e", "SCRATCH/bad-{{{{ item }}}}"], harmless = true }}

[[step]]
id = "summary"
uses = "core/file"
with = {{ path = "SCRATCH/summary", content = "{{{{ steps.apps.all | map(attribute='outcome') | join(' ') }}}}" }}
"#
    )
}

#[test]
fn each_item_is_a_block_of_its_own() {
    let (env, scratch) = three_hosts(&apps(""));
    fs::write(scratch.join("bad-b"), "").expect("the folder can be written to");
    env.run(&["plan", "x.toml"]).ok().stdout_has("apps[c]/file");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("apps[b]/check");
    assert_eq!(files_in(&scratch), ["a", "bad-b"]);

    fs::remove_file(scratch.join("bad-b")).expect("the folder can be written to");
    let run = last_run(&env);
    env.run(&["resume", &run]).ok();
    assert_eq!(files_in(&scratch), ["a", "b", "c", "summary"]);
    assert_eq!(fs::read_to_string(scratch.join("c")).expect("the file is there"), "c of a b c");

    env.run(&["undo", &run]).ok();
    assert_eq!(files_in(&scratch), [""; 0]);
}

#[test]
fn a_dropped_item_is_undone_and_the_others_go_on() {
    let (env, scratch) =
        three_hosts(&apps("on_failure = \"drop\"\nparallel = 3\nunless = \"vars.path.endswith('/c')\""));
    fs::write(scratch.join("bad-a"), "").expect("the folder can be written to");
    env.run(&["exec", "x.toml"]).code(1);
    assert_eq!(files_in(&scratch), ["b", "bad-a", "summary"]);
    assert_eq!(fs::read_to_string(scratch.join("summary")).expect("the file is there"), "failed changed skipped");
}

#[test]
fn one_approval_covers_a_step_in_all_items() {
    let (env, scratch) =
        three_hosts(&apps("").replace("id = \"file\"", "id = \"file\"\nconfirm.text = \"Write {{ item }}?\""));
    env.run(&["exec", "x.toml"]).code(2).stderr_has("--approve apps/file");
    env.run(&["exec", "x.toml", "--approve", "apps/file"]).ok();
    assert_eq!(files_in(&scratch), ["a", "b", "c", "summary"]);
}

#[test]
fn a_held_item_is_undone_by_the_command_that_the_run_names() {
    let (env, scratch) = three_hosts(&apps("on_failure = \"hold\""));
    fs::write(scratch.join("bad-b"), "").expect("the folder can be written to");
    let out = env.run(&["exec", "x.toml"]);
    assert_eq!(files_in(&scratch), ["a", "b", "bad-b"], "{out}");

    let run = last_run(&env);
    out.stderr_has(&format!("runbook undo {run} --step apps[b]"));
    env.run(&["undo", &run, "--step", "apps[b]"]).ok();
    assert_eq!(files_in(&scratch), ["a", "bad-b"]);
}

#[test]
fn as_many_items_run_side_by_side_as_the_block_allows() {
    // Each item waits until a second one has begun, and notes how many are running.
    let (env, scratch) = three_hosts(
        r#"
[[step]]
id = "apps"
for_each = ["n1", "n2", "n3"]
parallel = 2

[[step.do]]
id = "work"
uses = "core/script"
on = "{{ item }}"
among = "nodes"
timeout = "60s"
with.harmless = true
with.script = """
cd SCRATCH
touch n1/{{ item }} n2/{{ item }}
until [ $(ls n1 | wc -l) -ge 2 ]; do sleep 0.05; done
sleep 0.2
echo $(ls n2 | wc -l) >> running
rm n2/{{ item }}
"""
"#,
    );
    env.run(&["exec", "x.toml"]).ok();
    let running = fs::read_to_string(scratch.join("running")).expect("the file is there");
    assert_eq!((running.lines().count(), running.lines().max()), (3, Some("2")), "{running}");
}

#[test]
fn a_plan_does_not_trust_what_a_loop_over_unknown_items_may_change() {
    let (env, scratch) =
        three_hosts(&apps("").replace("changed_when = \"never\"", "harmless = true, alters = [\"service:x\"]"));
    let check = format!("[[step]]\nid = \"gone\"\nuses = \"core/absent\"\nwith.path = \"{}/a\"\n", scratch.display());
    let runbook = fs::read_to_string(env.work().join("x.toml")).expect("the file is there");
    env.write("x.toml", runbook + &check);
    let out = env.run(&["plan", "x.toml"]).ok();
    assert!(out.stdout.trim_end().ends_with("0 unchanged, 0 skipped, 0 failed"), "{out}");
}
