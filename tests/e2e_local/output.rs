//! The short output of plans and runs, which users get unless they ask for `--verbose`.

use std::fmt::Write as _;

use runbook_tests::{Outcome, TestEnv};

use crate::support::{behind, local};

fn at_80_columns() -> TestEnv {
    TestEnv::new().var("RUNBOOK_VERBOSE", "0").var("COLUMNS", "80")
}

fn step(id: &str, uses: &str, rest: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = \"here\"\n{rest}\n\n")
}

fn file(env: &TestEnv, id: &str, rest: &str) -> String {
    let (path, content) = (env.dir().join(id), "a line of the file\\n".repeat(30));
    step(id, "file", &format!("with = {{ path = \"{}\", content = \"{content}\" }}\n{rest}", path.display()))
}

/// 40 steps: 20 write files, 8 are skipped, 8 only check something, and 4 run scripts without an undo.
fn forty_steps(env: &TestEnv) -> String {
    let mut steps = String::new();
    for number in 0..40 {
        let script = format!("with.script = '''\ninternal=1\ntouch {}/ran{number}\n'''", env.dir().display());
        steps += &match number {
            0..20 => file(env, &format!("conf{number}"), ""),
            20..28 => file(env, &format!("spare{number}"), "when = \"'condition' == 'false'\""),
            28..36 => step(&format!("check{number}"), "directory", "with.path = \"/\""),
            _ => step(&format!("script{number}"), "script", &script),
        };
    }
    local(&steps)
}

/// Returns what a person sees: the lines of stderr, then those of stdout.
fn screen(out: &Outcome) -> String {
    let lines = out.stderr.lines().chain(out.stdout.lines()).filter(|line| !line.starts_with("compiling plugin"));
    lines.map(|line| line.to_owned() + "\n").collect()
}

/// Returns the screen with single blanks in place of line breaks and padding.
fn flowing(out: &Outcome) -> String {
    screen(out).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Checks the number of lines, and that only the last line, a single word or a command is over 80 columns.
fn fits(out: Outcome, most: usize) -> Outcome {
    let screen = screen(&out);
    assert!(screen.lines().count() <= most, "{out}");
    for line in screen.lines().rev().skip(1).filter(|line| line.chars().count() > 80).map(str::trim) {
        assert!(!line.contains(' ') || line.starts_with('`'), "too long: {line}\n{out}");
    }
    out
}

fn says(out: &Outcome, parts: &[&str]) {
    let text = flowing(out);
    let mut rest = text.as_str();
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing or too early; {out}")).1;
    }
}

#[test]
fn forty_steps_fit_on_a_screen() {
    let env = at_80_columns();
    env.write("x.toml", forty_steps(&env));

    let plan = fits(env.run(&["plan", "x.toml"]).ok(), 45).nowhere("'condition'").nowhere("internal=1");
    for number in 0..20 {
        says(&plan, &[&format!("~ conf{number} on here create {}/conf{number} (+30)", env.dir().display())]);
    }
    let warning = "warning: script36, script37, script38, script39 on here: can only be undone by hand plan: 40 steps";
    says(&plan, &["script36 on here (!) run a script", "8 steps unchanged", "8 steps skipped", "--verbose", warning]);

    let full = env.run(&["plan", "x.toml", "--verbose"]).ok().stdout_has("'condition'").stdout_has("internal=1");
    assert_eq!(full.stdout.matches("+a line of the file").count(), 20 * 30);
    assert_eq!(full.stdout.lines().last(), plan.stdout.lines().last());

    let run = fits(env.run(&["exec", "x.toml"]).ok(), 30).nowhere("'condition'").nowhere("internal=1");
    assert_eq!(run.stdout, "succeeded: 40 steps, 24 changed, 8 unchanged, 8 skipped, 0 failed\n");
    says(&run, &["~ conf0 on here changed", "~ script39 on here changed", "= 8 steps unchanged", "- 8 steps skipped"]);
    assert!(env.dir().join("ran39").exists());

    let again = fits(env.run(&["exec", "x.toml"]).ok(), 10);
    says(&again, &["28 steps unchanged"]);
}

#[test]
fn a_short_plan_shows_the_beginning_of_a_long_diff() {
    let env = at_80_columns();
    env.write("x.toml", local(&file(&env, "conf", "")));
    let plan = fits(env.run(&["plan", "x.toml"]).ok(), 24);
    assert_eq!(plan.stdout.matches("+a line of the file").count(), 20);
    says(&plan, &["... 10 more lines", "hint: --verbose"]);
}

#[test]
fn hosts_and_items_share_a_row() {
    let env = at_80_columns();
    let with = format!("with.path = \"{}/{{{{ host.name }}}}-{{{{ item }}}}\"", env.dir().display());
    let steps = step("folders", "directory", &format!("for_each = [\"a\", \"b\"]\nkey = \"item\"\n{with}"));
    let steps = steps.replace("on = \"here\"", "on = [\"here\", \"there\"]");
    env.write("x.toml", local(&format!("[hosts.there]\ntransport = \"local\"\n{steps}")));
    fits(env.run(&["exec", "x.toml"]).ok(), 3).stderr_has("~ folders[a, b] on here, there  changed");
    fits(env.run(&["undo"]).ok(), 3).stderr_has("on here, there  4 changes undone");
}

#[test]
fn a_failure_ends_with_its_cause_and_the_next_commands() {
    let env = at_80_columns();
    let (cause, gate) = ("the disk is full and so on ".repeat(8), env.dir().join("gate"));
    let script = format!("with.script = '''\ntest -e {} || {{ echo {cause} >&2; exit 3; }}\n'''", gate.display());
    let steps = [file(&env, "first", ""), step("restore", "script", &script), file(&env, "last", "")];
    env.write("x.toml", local(&steps.concat()));

    let out = fits(env.run(&["exec", "x.toml"]).code(1), 24).nowhere("test -e");
    let run = env.last_run().file_name().expect("a run has a name").to_string_lossy().into_owned();
    let failure = format!("x restore on here failed the script on here: exit code 3: {}", cause.trim());
    says(&out, &["1 step not started: last", &failure, "changes in effect: first, restore next:", "failed: 3 steps"]);
    assert!(out.stderr.lines().filter(|line| line.contains("disk")).all(|line| line.starts_with("    ")), "{out}");
    out.stderr_has(&format!("runbook resume {run}")).stderr_has(&format!("runbook undo {run}"));

    // A pipe without `COLUMNS` gets whole lines.
    let piped = Outcome::of(env.command(&["resume"]).env_remove("COLUMNS")).code(1);
    piped.stderr_has(cause.trim()).stderr_has("= 1 step done before: first");

    // Once the script has succeeded, only a person can undo it.
    std::fs::write(&gate, "").expect("the folder is ours");
    env.run(&["resume"]).ok();
    let stuck = env.run(&["undo"]).code(5);
    says(&stuck, &["x restore on here needs you", "changes in effect: first, restore", &format!("runbook next {run}")]);
}

#[test]
fn a_run_that_succeeds_names_what_it_left_out() {
    let env = at_80_columns();
    let away = file(&env, "copy", "on_unreachable = \"skip\"").replace("on = \"here\"", "on = \"nas\"");
    let probe =
        step("probe", "command", "on_failure = \"accept\"\nwith = { argv = [\"false\"], changed_when = \"never\" }");
    env.write("x.toml", local(&format!("[hosts.nas]\ntransport = \"local\"\n{away}{probe}{}", file(&env, "last", ""))));

    let out = fits(env.run(&["exec", "x.toml", "--drill-unreachable", "nas"]).ok(), 24);
    says(&out, &["~ last on here", "accepted failure: probe on here", "left out: copy on nas: unreachable"]);
    assert!(!env.dir().join("copy").exists());
}

#[test]
fn an_undo_names_what_it_kept() {
    let env = at_80_columns();
    env.write("x.toml", local(&(file(&env, "kept", "undo = \"none\"") + &file(&env, "gone", ""))));
    env.run(&["exec", "x.toml"]).ok();
    let out = fits(env.run(&["undo"]).ok(), 24).last_line("undone: 1 changes taken back, 1 left as they are");
    says(&out, &["~ gone on here 1 change undone", "not undone: kept on here: its step says"]);
    assert!(env.dir().join("kept").exists() && !env.dir().join("gone").exists());
}

#[test]
fn warnings_are_repeated_at_the_end_of_a_resumed_run() {
    let env = at_80_columns();
    let source = env.work().join("source");
    env.write("source/file", "x");
    env.other(&["mkfifo", "source/pipe"]).ok();
    let mut with = format!("with.source = \"{}\"\n", source.display());
    let _ = write!(with, "with.path = \"{}/target\"", env.dir().display());
    let copy = step("copy", "copy", &with).replace("on = \"here\"", "on = { from = \"here\", to = \"here\" }");
    env.write("x.toml", local(&(copy + &file(&env, "last", ""))));

    let warning = ["warning: copy", "is a device, socket or pipe"];
    let failed = env.run(&["exec", "x.toml", "--drill-fail", "last"]).code(1);
    says(&failed, &[warning[1], "~ copy", warning[0], warning[1], "x last on here"]);
    says(&env.run(&["resume"]).ok(), &["~ last on here", warning[0], warning[1], "succeeded: "]);
}

#[test]
fn a_terminal_gets_lines_of_its_own_width() {
    let env = TestEnv::new().var("RUNBOOK_VERBOSE", "0");
    let message = "there is no backup of that day ".repeat(5);
    let steps =
        format!("[[step]]\nid = \"a\"\nuses = \"core/assert\"\nwith = {{ that = false, message = \"{message}\" }}");
    env.write("x.toml", local(&steps));
    let program = env.command(&[]);
    let line = format!("stty cols 50; {} plan x.toml", program.get_program().to_string_lossy());
    let mut script = behind(&["sh", "-c", "script -qec \"$LINE\" /dev/null"], &program);
    let out = Outcome::of(script.env("LINE", line)).code(1);

    says(&out, &["x a failed", message.trim(), "repeat `runbook plan`", "plan failed: "]);
    assert!(out.stdout.lines().rev().skip(1).all(|line| line.trim_end().len() <= 50), "{out}");
}

#[test]
fn json_has_every_step_and_no_closing_lines() {
    let env = at_80_columns();
    env.write("x.toml", forty_steps(&env));
    let out = env.run(&["exec", "x.toml", "--json"]).ok().nowhere("steps skipped");
    assert_eq!(crate::support::outcomes(&out.records()).len(), 40);
}
