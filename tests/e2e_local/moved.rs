//! A run that continues on a second computer, with a copy of the runbook in another folder.

use std::fs;
use std::path::PathBuf;

use runbook_model::event::Event;
use runbook_tests::{Outcome, TestEnv};

use crate::support::{folder, journal, local};

const MAIN: &str = r#"
[[step]]
id = "dump"
uses = "core/script"
on = "here"
with.script = "echo dump >> SCRATCH/log; mkdir -p '{{ run.dir }}'; echo data > '{{ run.dir }}/dump'; echo '{{ run.dir }}/dump'"

[[step]]
id = "motd"
uses = "core/file"
on = "here"
with = { path = "SCRATCH/motd", template = "motd.j2", vars = { who = "ann" } }

[[step]]
id = "inner"
include = "parts/inner.toml"

[[step]]
id = "restore"
uses = "core/command"
on = "here"
allow = "asked"
with.argv = ["sh", "-c", "cat \"$0\" >> SCRATCH/log", "{{ steps.dump.outputs.stdout }}"]
"#;

const INNER: &str = r#"schema = 1
name = "inner"

[[step]]
id = "unpack"
uses = "core/unpack"
on = "here"
with = { file = "../../app.tar", path = "SCRATCH/app" }

[[step]]
id = "profile"
uses = "core/file"
on = "here"
with = { path = "SCRATCH/profile", source = "~/profile" }
"#;

struct Computers {
    env: TestEnv,
    scratch: PathBuf,
}

impl Computers {
    /// The first computer has its runbook, home and state in `work/first`.
    fn new() -> Self {
        let env = TestEnv::new();
        let scratch = folder(&env, "scratch");
        let here = |text: &str| text.replace("SCRATCH", &scratch.display().to_string());
        env.write("first/dr/dr.toml", local(&here(MAIN)));
        env.write("first/dr/parts/inner.toml", here(INNER));
        env.write("first/dr/motd.j2", "hello {{ who }}\n");
        env.write("first/home/profile", "profile\n");
        env.write("index.html", "app\n");
        env.other(&["tar", "-cf", "first/app.tar", "index.html"]).ok();
        Self { env, scratch }
    }

    fn on(&self, computer: &str, folder: &str, args: &[&str]) -> Outcome {
        let top = self.env.work().join(computer);
        let mut command = self.env.command(args);
        command.env("HOME", top.join("home")).env("XDG_STATE_HOME", top.join("state"));
        Outcome::of(command.current_dir(top.join(folder)))
    }

    /// Nothing is left in the old place.
    fn move_to(&self, from: &str, to: &str) {
        fs::rename(self.env.work().join(from), self.env.work().join(to)).expect("our own folder");
    }

    fn assert_done_once(&self) {
        let texts =
            ["log", "motd", "app/index.html", "profile"].map(|name| fs::read_to_string(self.scratch.join(name)).ok());
        assert_eq!(texts, ["dump\ndata\n", "hello ann\n", "app\n", "profile\n"].map(|text| Some(text.to_owned())));
    }
}

/// The changes of a run that isn't interrupted, as `STEP:CALL`.
fn changes() -> Vec<String> {
    let computers = Computers::new();
    let home = computers.env.work().join("first/home");
    Outcome::of(computers.env.command(&["exec", "first/dr/dr.toml"]).env("HOME", home)).ok();
    computers.assert_done_once();
    let intents = journal(&computers.env).into_iter().filter_map(|record| match record.event {
        Event::Intended { instance, call, .. } => Some(format!("{}:{call}", instance.step)),
        _ => None,
    });
    intents.collect()
}

#[test]
fn nothing_is_done_twice_wherever_the_run_stopped() {
    let changes = changes();
    assert_eq!(changes.len(), 5, "{changes:?}");
    for kill in changes.into_iter().flat_map(|change| [format!("{change}:after"), change]) {
        let computers = Computers::new();
        assert_eq!(computers.on("first", "dr", &["exec", "dr.toml", "--drill-kill", &kill]).signal, Some(9), "{kill}");
        computers.move_to("first", "second");
        computers.on("second", "home", &["resume", "--file", "../dr/dr.toml"]).ok();
        computers.assert_done_once();
        let events = computers.on("second", "home", &["show", "--json"]).ok().events();
        let starts = events.iter().filter(|event| matches!(event, Event::StepStarted { .. })).count();
        assert_eq!(starts, 5, "{kill}: each step started once");
    }
}

#[test]
fn a_copy_in_the_current_folder_is_found_and_can_move_again() {
    let computers = Computers::new();
    computers.on("first", "dr", &["exec", "dr.toml", "--drill-fail", "motd"]).code(1);
    computers.move_to("first", "second");
    computers.on("second", "dr", &["resume", "--drill-fail", "restore"]).code(1).stderr_has("its copy");
    computers.move_to("second", "third");
    computers
        .on("third", "dr", &["resume", "--file", "parts/inner.toml"])
        .code(2)
        .stderr_has("isn't the runbook of the run");
    computers.on("third", "dr", &["resume", "--file", "missing.toml"]).code(2).stderr_has("missing.toml");
    let out = computers.on("third", "dr", &["resume", "--json"]).ok();
    assert_eq!(out.stdout.matches(r#""kind":"kept""#).count(), 4, "{out}");
    computers.assert_done_once();
}

#[test]
fn without_its_key_a_run_is_not_resumed() {
    let computers = Computers::new();
    computers.on("first", "dr", &["exec", "dr.toml", "--drill-fail", "motd"]).code(1);
    let key = computers.env.work().join("first/state/runbook/key");
    fs::remove_file(&key).expect("our own file");
    computers.on("first", "dr", &["resume"]).code(3).stderr_has("another key");
    fs::write(&key, [7; 32]).expect("our own file");
    computers.on("first", "dr", &["resume"]).code(3).stderr_has("another key");
    assert_eq!(fs::read_to_string(computers.scratch.join("log")).expect("it was written"), "dump\n");
}
