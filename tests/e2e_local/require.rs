//! `let` and `require`.

use std::fs;

use crate::support::{files_in, last_run, three_hosts};

const CHECKED: &str = r#"
[defaults]
on = "nodes"

[[step]]
id = "listing"
uses = "core/command"
with = { argv = ["ls", "{{ host.vars.root }}"], changed_when = "never" }

[[step]]
id = "restore"
uses = "core/file"
on_failure = "continue"
require.that = "steps.listing.outputs.stdout == ''"
require.else = "{{ host.name }} still has {{ steps.listing.outputs.stdout }}"
with = { path = "{{ host.vars.root }}/restored", content = "" }
"#;

#[test]
fn a_step_does_not_start_where_its_requirement_is_false_and_a_resume_looks_again() {
    let (env, scratch) = three_hosts(CHECKED);
    fs::write(scratch.join("n2/old"), "").expect("the folder can be written to");
    env.run(&["plan", "x.toml"]).code(1).stdout_has("n2 still has old");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("n2 still has old");
    assert_eq!(files_in(&scratch), ["n1/restored", "n2/old", "n3/restored"]);

    let run = last_run(&env);
    env.run(&["resume", &run]).code(1).stderr_has("n2 still has old");
    // The other hosts aren't empty any more either, but they are past their requirement.
    fs::remove_file(scratch.join("n2/old")).expect("the folder can be written to");
    env.run(&["resume", &run]).ok();
    assert_eq!(files_in(&scratch), ["n1/restored", "n2/restored", "n3/restored"]);
}

#[test]
fn a_check_without_an_action_stops_the_run_and_is_unknown_in_a_plan() {
    let (env, scratch) = three_hosts(
        r#"
[defaults]
on = "n1"

[[step]]
id = "count"
uses = "core/command"
with = { argv = ["cat", "SCRATCH/count"], harmless = true }

[[step]]
id = "enough"
let.count = "{{ steps.count.outputs.stdout | int }}"
require = [{ that = "true", else = "never" }, { that = "vars.count > 2", else = "only {{ vars.count }} copies" }]

[[step]]
id = "after"
uses = "core/file"
with = { path = "SCRATCH/n1/after", content = "twice: {{ vars.count * 2 }}" }
"#,
    );
    fs::write(scratch.join("count"), "2").expect("the folder can be written to");
    env.run(&["plan", "x.toml"]).ok().stdout_has("`require` depends on a step that has not run");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("only 2 copies");
    assert_eq!(files_in(&scratch), ["count"]);

    fs::write(scratch.join("count"), "3").expect("the folder can be written to");
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(fs::read_to_string(scratch.join("n1/after")).expect("the file is there"), "twice: 6");
}

#[test]
fn a_var_without_a_value_fails_only_the_steps_that_use_it() {
    let (env, scratch) = three_hosts(
        r#"
[inputs]
wanted = false

[defaults]
on = "n1"

[[step]]
id = "never"
uses = "core/command"
when = false
with.argv = ["true"]

[[step]]
id = "first"
uses = "core/file"
let.missing = "{{ steps.never.outputs.stdout }}"
let.name = "second"
with = { path = "SCRATCH/first", content = "" }

[[step]]
id = "second"
uses = "core/file"
with = { path = "SCRATCH/{{ vars.name }}", content = "" }

[[step]]
id = "third"
uses = "core/file"
when = "inputs.wanted"
with = { path = "SCRATCH/third", content = "{{ vars.missing | default('') }}" }
"#,
    );
    // A step that isn't selected still defines its vars.
    env.run(&["exec", "x.toml", "--from", "second"]).ok();
    assert_eq!(files_in(&scratch), ["second"]);

    let out = env.run(&["exec", "x.toml", "--var", "wanted=true"]).code(1);
    out.stderr_has("`vars.missing` has no value: step `never` was skipped");
    assert_eq!(files_in(&scratch), ["first", "second"]);
}

#[test]
fn a_requirement_is_checked_even_if_the_step_has_no_item() {
    let (env, _) = three_hosts(
        r#"
[inputs]
names = []

[[step]]
id = "each"
uses = "core/assert"
for_each = "{{ inputs.names }}"
require = { that = "inputs.names != []", else = "there is nothing to restore" }
with = { that = true, message = "never" }
"#,
    );
    env.run(&["exec", "x.toml"]).code(1).stderr_has("there is nothing to restore");
}

#[test]
fn a_step_whose_condition_uses_a_var_counts_as_one_that_may_run() {
    let (env, scratch) = three_hosts(
        r#"
[[step]]
id = "first"
uses = "core/file"
on = "n1"
let.wanted = true
with = { path = "SCRATCH/first", content = "" }

[[step]]
id = "asks"
uses = "core/file"
on = "n1"
when = "vars.wanted | default(false)"
confirm.text = "Write it?"
with = { path = "SCRATCH/second", content = "" }
"#,
    );
    env.run(&["exec", "x.toml"]).code(2).stderr_has("--approve asks");
    assert_eq!(files_in(&scratch), [""; 0]);
}
