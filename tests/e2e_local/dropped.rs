//! `on_failure = "drop"`: a host or item that fails gets no further steps, and the others go on.

use std::fs;

use runbook_tests::TestEnv;

use crate::support::{files_in, last_run, three_hosts};

/// A step that writes a file on each of its hosts.
fn writes(table: &str, id: &str, name: &str) -> String {
    format!(
        "[[{table}]]\nid = \"{id}\"\nuses = \"core/file\"\nwith = {{ path = \"{{{{ host.vars.root }}}}/{name}\", content = \"\" }}\n"
    )
}

/// A step that fails on each host which has this file.
fn fails_at(table: &str, name: &str) -> String {
    let argv = format!("[\"test\", \"!\", \"-e\", \"{{{{ host.vars.root }}}}/{name}\"]");
    format!("[[{table}]]\nid = \"check\"\nuses = \"core/command\"\nwith = {{ argv = {argv}, harmless = true }}\n")
}

const DROPS: &str = "[defaults]\non = \"nodes\"\non_failure = \"drop\"\n";

#[test]
fn a_host_that_fails_gets_no_further_steps_and_a_resume_catches_up() {
    let included = "[[step]]\nid = \"included\"\ninclude = \"inner.toml\"\n";
    let (env, scratch) = three_hosts(&[DROPS, &fails_at("step", "bad"), &writes("step", "a", "a"), included].concat());
    env.write("inner.toml", format!("schema = 1\nname = \"inner\"\n{}", writes("step", "b", "b")));
    fs::write(scratch.join("n2/bad"), "").expect("the folder can be written to");

    let env: TestEnv = env.var("RUNBOOK_VERBOSE", "0");
    let out = env.run(&["exec", "x.toml"]).code(1);
    out.stderr_has("dropped: check on n2 did not succeed; left out: a, included/b on n2");
    assert_eq!(files_in(&scratch), ["n1/a", "n1/b", "n2/bad", "n3/a", "n3/b"]);

    fs::remove_file(scratch.join("n2/bad")).expect("the folder can be written to");
    env.run(&["resume", &last_run(&env)]).ok();
    assert_eq!(files_in(&scratch), ["n1/a", "n1/b", "n2/a", "n2/b", "n3/a", "n3/b"]);
}

#[test]
fn a_host_that_an_included_runbook_drops_is_dropped_outside_of_it_too() {
    let included = "[[step]]\nid = \"included\"\ninclude = \"inner.toml\"\n";
    let (env, scratch) = three_hosts(&["[defaults]\non = \"nodes\"\n", included, &writes("step", "a", "a")].concat());
    env.write(
        "inner.toml",
        format!("schema = 1\nname = \"inner\"\n{}on_failure = \"drop\"\n", fails_at("step", "bad")),
    );
    fs::write(scratch.join("n1/bad"), "").expect("the folder can be written to");

    env.run(&["exec", "x.toml"]).code(1);
    assert_eq!(files_in(&scratch), ["n1/bad", "n2/a", "n3/a"]);
}

#[test]
fn the_run_stops_if_no_host_of_the_step_is_left() {
    let (env, scratch) =
        three_hosts(&[DROPS, &fails_at("step", "bad"), "on = \"n1\"\n", &writes("step", "a", "a")].concat());
    fs::write(scratch.join("n1/bad"), "").expect("the folder can be written to");

    env.run(&["exec", "x.toml"]).code(1);
    assert_eq!(files_in(&scratch), ["n1/bad"]);
}

#[test]
fn an_item_is_dropped_on_its_host_for_the_steps_with_the_same_items() {
    let items = "for_each = [\"x\", \"y\"]\nkey = \"item\"\n";
    let steps = [&fails_at("step", "bad-{{ item }}"), items, &writes("step", "a", "{{ item }}"), items];
    let (env, scratch) = three_hosts(&[DROPS, &steps.concat(), &writes("step", "b", "end")].concat());
    fs::write(scratch.join("n2/bad-x"), "").expect("the folder can be written to");

    env.run(&["exec", "x.toml"]).code(1);
    let expected = ["n1/end", "n1/x", "n1/y", "n2/bad-x", "n2/end", "n2/y", "n3/end", "n3/x", "n3/y"];
    assert_eq!(files_in(&scratch), expected);
}

#[test]
fn a_block_is_undone_on_the_dropped_host_alone() {
    let block = ["[[step]]\nid = \"block\"\n", &writes("step.do", "a", "a"), &fails_at("step.do", "bad")].concat();
    let (env, scratch) = three_hosts(&[DROPS, &writes("step", "before", "before"), &block].concat());
    fs::write(scratch.join("n3/bad"), "").expect("the folder can be written to");

    env.run(&["exec", "x.toml"]).code(1);
    assert_eq!(files_in(&scratch), ["n1/a", "n1/before", "n2/a", "n2/before", "n3/bad", "n3/before"]);

    fs::remove_file(scratch.join("n3/bad")).expect("the folder can be written to");
    env.run(&["resume", &last_run(&env)]).ok();
    assert!(scratch.join("n3/a").exists());
}

#[test]
fn undoing_the_failed_step_spares_the_hosts_that_go_on() {
    let included = "[[step]]\nid = \"included\"\ninclude = \"inner.toml\"\n";
    let (env, scratch) = three_hosts(&["on_failure = \"undo_step\"\n", DROPS, included].concat());
    let steps = [writes("step", "a", "a"), fails_at("step", "bad")].concat();
    env.write("inner.toml", format!("schema = 1\nname = \"inner\"\n{DROPS}{steps}"));
    fs::write(scratch.join("n1/bad"), "").expect("the folder can be written to");

    env.run(&["exec", "x.toml"]).code(1);
    assert_eq!(files_in(&scratch), ["n1/bad", "n2/a", "n3/a"]);
}
