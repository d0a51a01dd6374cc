//! Journals of version 1.3 with a chain: steps that were started before their turn (`"ahead": true`), so that their changes could be
//! sent together. Today's program writes no chains, but it must resume and undo them, wherever they were cut off.

use std::time::Duration;

use runbook_tests::{Running, wait_until};
use serde_json::Value;

use super::Home;

/// Five changes that form one chain. The check of `motd` fails while `/run/refuse` exists, after waiting for `/run/hold` to go.
const STEPS: &str = r#"
[[step]]
id = "app"
uses = "core/directory"
on = "nas"
with = { path = "/srv/app", mode = "0750" }

[[step]]
id = "conf"
uses = "core/file"
on = "nas"
with = { path = "/srv/app/conf", content = "x = 1\n", mode = "0640" }

[[step]]
id = "motd"
uses = "core/line"
on = "nas"
with.path = "/srv/motd"
with.line = "recovered"
with.validate = ["sh", "-c", "while [ -e /run/hold ]; do sleep 0.1; done; [ ! -e /run/refuse ]"]

[[step]]
id = "password"
uses = "core/line"
on = "nas"
with = { path = "/srv/db.env", match = "^USER=", line = "USER=new" }

[[step]]
id = "note"
uses = "core/file"
on = "nas"
with = { path = "/srv/note", content = "new note\n" }

[[step]]
id = "count"
uses = "core/script"
on = "nas"
with = { script = "echo ran >> /srv/count", undo = "rm /srv/count" }
"#;

const SET_UP: &str = "cd /srv; echo welcome > motd; echo 'old note' > note; printf 'USER=old\nPASSWORD=tulip\n' > db.env; \
                      chmod 600 db.env";

/// Prints each path below `/srv` with its mode and content.
const LIST: &str = r#"cd /srv; for path in $(find . -mindepth 1 | sort); do stat -c '%n %a' "$path"; [ -d "$path" ] || cat "$path"; done"#;

const BEFORE: &str = "./db.env 600\nUSER=old\nPASSWORD=tulip\n./motd 644\nwelcome\n./note 644\nold note\n";
const AFTER: &str = "./app 750\n./app/conf 640\nx = 1\n./count 644\nran\n./db.env 600\nUSER=new\nPASSWORD=tulip\n\
                     ./motd 644\nwelcome\nrecovered\n./note 644\nnew note\n";

fn prepared() -> Home {
    let home = Home::new();
    home.shell(SET_UP);
    home.write_runbook(STEPS);
    home
}

/// The events of the journal, read without the program's own types.
fn events(home: &Home) -> Vec<Value> {
    let text = std::fs::read_to_string(home.env.last_run().join("journal.jsonl")).expect("the run has a journal");
    let event = |line| serde_json::from_str::<Value>(line).expect("a line is JSON")["record"]["event"].take();
    text.lines().map(event).collect()
}

#[test]
#[ignore = "it writes the fixtures, and needs the released program"]
fn store() {
    let whole = prepared();
    whole.run(&["exec", "dr.toml"]).ok();
    whole.store("chain-finished");
    let results = (1..).zip(events(&whole)).filter(|(_, event)| event["kind"] == "changed");
    let results: Vec<String> = results.map(|(record, _): (u32, _)| format!("@{record}")).collect();

    for (name, cut) in
        [("chain-intents-only", "app"), ("chain-some-results", &results[1]), ("chain-all-results", &results[4])]
    {
        let home = prepared();
        assert_eq!(home.run(&["exec", "dr.toml", "--drill-kill", cut]).signal, Some(9));
        home.store(name);
    }

    let home = prepared();
    home.shell("touch /run/refuse");
    home.run(&["exec", "dr.toml"]).code(1);
    home.store("chain-refused");

    // The host makes two changes, and refuses the third when the controller is dead.
    let home = prepared();
    home.shell("touch /run/hold /run/refuse");
    let running = Running::start(&mut home.command(&["exec", "dr.toml"]));
    let temporary = || home.shell("ls -A /srv").contains(".runbook-");
    wait_until("the host checks the third change", Duration::from_secs(60), temporary);
    drop(running);
    home.shell("rm /run/hold");
    wait_until("the host has refused it", Duration::from_secs(60), || !temporary());
    home.store("chain-half-made");
}

/// Opens a fixture, and checks that it has a chain.
fn open(name: &str) -> Home {
    let home = Home::open(name);
    let events = events(&home);
    assert_eq!(events[0]["version"], "1.3");
    assert_eq!(events.iter().filter(|event| event["ahead"] == true).count(), 4, "{name} has a chain of five");
    home
}

fn resumes_and_undoes(name: &str) {
    let home = open(name);
    home.run(&["next"]).ok().stdout_has("runbook resume");
    home.run(&["resume"]).ok().last_line("succeeded: 6 steps, 6 changed, 0 unchanged, 0 skipped, 0 failed");
    assert_eq!(home.shell(LIST), AFTER);
    home.run(&["report"]).ok().stdout_has("/srv/app/conf");
    home.run(&["undo"]).ok();
    assert_eq!(home.shell(LIST), BEFORE);

    let home = open(name);
    home.run(&["undo"]).ok();
    assert_eq!(home.shell(LIST), BEFORE, "after an undo without a resume");
    home.run(&["exec", "dr.toml"]).ok();
    assert_eq!(home.shell(LIST), AFTER, "after a new run");
}

#[test]
fn a_chain_with_intents_only_is_resumed_and_undone() {
    resumes_and_undoes("chain-intents-only");
}

#[test]
fn a_chain_of_which_the_host_made_half_is_resumed_and_undone() {
    resumes_and_undoes("chain-half-made");
}

#[test]
fn a_chain_with_some_results_is_resumed_and_undone() {
    resumes_and_undoes("chain-some-results");
}

#[test]
fn a_chain_with_all_results_and_no_checks_is_resumed_and_undone() {
    resumes_and_undoes("chain-all-results");
}

#[test]
fn a_chain_with_a_refused_change_is_resumed_and_undone() {
    resumes_and_undoes("chain-refused");
}

#[test]
fn a_finished_chain_is_shown_undone_and_redone() {
    let home = open("chain-finished");
    assert_eq!(home.shell(LIST), AFTER);
    home.run(&["runs"]).ok().stdout_has("succeeded");
    home.run(&["show"]).ok().stdout_has("note");
    home.run(&["undo", "--step", "note"]).ok();
    assert_eq!(home.shell(LIST), AFTER.replace("new note", "old note"));
    home.run(&["undo"]).ok();
    assert_eq!(home.shell(LIST), BEFORE);
    home.run(&["undo", "--redo"]).ok();
    assert_eq!(home.shell(LIST), AFTER);
}
