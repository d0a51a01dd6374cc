//! `command` and `script`: what the owner wrote, run as it stands there.

use std::collections::BTreeMap;

use regex_lite::Regex;
use runbook_sdk::prelude::*;

use crate::room;

/// How both actions run their program.
#[derive(Input)]
struct Way {
    /// Working directory. By default, the user's home.
    #[input(pattern = "^/")]
    cwd: Option<TargetPath>,
    /// Additional environment variables. LC_ALL is "C" unless you set it here.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Text for its standard input. By default, there's none.
    stdin: Option<Text>,
    /// Runs with the rights of the host's `become`, if it has one.
    #[input(default = true)]
    privileged: bool,
    /// When the output `changed` is true. "always": whenever it ran. { exit_code = [2] }: after these exit codes, which then
    /// don't count as failures. { stdout_matches = "REGEX" }: if its output matches. "never": it only looks, and runs in
    /// plans, too.
    #[input(default = "always")]
    changed_when: ChangedWhen,
    /// Exit codes besides 0 that don't count as failures, such as [1] for grep. Later steps see them in the output
    /// `exit_code`.
    #[input(default, min_items = 1)]
    exit_codes: Vec<i32>,
    /// Time limit, such as "10m". The step's own `timeout` applies as well.
    #[input(pattern = "^([0-9]+(ms|s|m|h|d))+$")]
    timeout: Option<Period>,
}

/// What both actions are told of what the program does.
#[derive(Input)]
struct Effects {
    /// It does no harm if this isn't undone, or is done twice. An undo skips it.
    #[input(default = false)]
    harmless: bool,
    /// What it changes, such as "path:/srv/x" or "service:NAME". By default, it may change anything on the host, so a plan
    /// can't look at anything there afterwards.
    #[input(default)]
    alters: Vec<String>,
    /// What it prints is a secret of at least 12 characters, such as a join token. Later steps can use it as the output
    /// `stdout`, but it's never shown.
    #[input(default)]
    secret_output: bool,
}

/// What stands under `with` of `command`.
#[derive(Input)]
pub(crate) struct CommandInput {
    /// Program and arguments. Put secrets into `env` or `stdin`.
    #[input(min_items = 1)]
    argv: Vec<String>,
    /// If this path exists, it's already done, and nothing runs.
    #[input(pattern = "^/")]
    creates: Option<TargetPath>,
    /// If this command succeeds (exit code 0), it's already done, and the program doesn't run. The command must not change
    /// anything. With `creates` as well, either of them is enough.
    #[input(min_items = 1)]
    unless: Option<Vec<String>>,
    #[input(flatten)]
    way: Way,
    /// Program and arguments that undo it. Without them, you have to undo it by hand.
    #[input(min_items = 1, undo)]
    undo: Option<Vec<String>>,
    /// A command that prints the state of what the program changes, and changes nothing. `undo` runs only if it prints the same as right
    /// after the program, and must bring back what it printed before. Without it, an undo says "ran, not checked".
    #[input(min_items = 1)]
    undo_state: Option<Vec<String>>,
    #[input(flatten)]
    effects: Effects,
}

/// What stands under `with` of `script`.
#[derive(Input)]
pub(crate) struct ScriptInput {
    /// The script. It ends at the first command that fails (`sh -e`), except in a pipe: there only the last command counts, unless
    /// you set `pipefail`. Pass values from elsewhere in `args` or `env`, not in its text.
    #[input(min_length = 1)]
    script: String,
    /// A pipe fails if any of its commands fails, in all scripts of the step. If the host's `sh` can't do that, as dash up to 0.5.12,
    /// they run in bash, BusyBox's ash, ksh or mksh. If it has none of those, the step fails before anything runs.
    #[input(default = false, pipefail)]
    pipefail: bool,
    /// Its arguments: "$1", "$2" and so on. `unless`, `undo` and `undo_state` get them, too.
    #[input(default, min_items = 1)]
    args: Vec<String>,
    /// If this path exists, it's already done, and nothing runs.
    #[input(pattern = "^/")]
    creates: Option<TargetPath>,
    /// If this script succeeds (exit code 0), it's already done, and the main script doesn't run. It must not change
    /// anything. With `creates` as well, either of them is enough.
    #[input(min_length = 1)]
    unless: Option<String>,
    #[input(flatten)]
    way: Way,
    /// Script that undoes it. Without one, you have to undo it by hand.
    #[input(min_length = 1, undo)]
    undo: Option<String>,
    /// A script that prints the state of what the main script changes, and changes nothing. `undo` runs only if it prints the same as
    /// right after the main script, and must bring back what it printed before. Without it, an undo says "ran, not checked".
    #[input(min_length = 1)]
    undo_state: Option<String>,
    #[input(flatten)]
    effects: Effects,
}

/// When the output `changed` is true.
#[derive(Debug, PartialEq, Deserialize, Input)]
#[serde(untagged)]
#[input(schema = r#"{ "oneOf": [
    { "enum": ["always", "never"] },
    {
        "type": "object", "additionalProperties": false, "required": ["exit_code"],
        "properties": { "exit_code": {
            "type": "array", "minItems": 1, "items": { "type": "integer" },
            "description": "Exit codes that mean that something has changed."
        } }
    },
    {
        "type": "object", "additionalProperties": false, "required": ["stdout_matches"],
        "properties": { "stdout_matches": {
            "type": "string", "format": "regex",
            "description": "If standard output matches this, something has changed."
        } }
    }
] }"#)]
enum ChangedWhen {
    Word(Word),
    ExitCode { exit_code: Vec<i32> },
    StdoutMatches { stdout_matches: String },
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Word {
    Always,
    Never,
}

/// What stands under `outputs`. A guard that held leaves out all but `changed`.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Outputs {
    changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stderr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_code: Option<i32>,
}

pub(crate) fn command(input: CommandInput) -> Result<Outputs> {
    let CommandInput { argv, creates, unless, way, undo, undo_state, effects } = input;
    let shown = if effects.secret_output { &argv[..argv.len().min(1)] } else { &argv };
    let summary = format!("run {}", shown.join(" "));
    Program { argv, creates, unless, undo, undo_state, summary, way, effects }.run()
}

pub(crate) fn script(input: ScriptInput) -> Result<Outputs> {
    let ScriptInput { script, pipefail, args, creates, unless, way, undo, undo_state, effects } = input;
    if pipefail {
        require_pipefail()?;
    }
    let shell = |script: String| if pipefail { shell_with_pipefail(script) } else { shell(script) };
    let summary = match effects.secret_output {
        true => "run the script, whose output is a secret".to_owned(),
        false => format!("run the script: {}", first_line(&script)),
    };
    let whole = |script: String| {
        let mut argv = shell(script);
        if !args.is_empty() {
            argv.push("script".to_owned());
            argv.extend(args.iter().cloned());
        }
        argv
    };
    // The others get them where they ask for them: `cd "$1" && rm -r ./*` must never be without.
    let other = |script: String| if asks_for_arguments(&script) { whole(script) } else { shell(script) };
    let (unless, undo, undo_state) = (unless.map(other), undo.map(other), undo_state.map(other));
    Program { argv: whole(script), creates, unless, undo, undo_state, summary, way, effects }.run()
}

/// Whether "$1", "${2}", "$@" and the like stand in a script.
fn asks_for_arguments(script: &str) -> bool {
    script.split('$').skip(1).any(|rest| {
        let rest = rest.trim_prefix('{');
        rest.starts_with(|c: char| matches!(c, '1'..='9' | '@' | '*' | '#'))
    })
}

/// The first command that fails ends the script.
pub(crate) fn shell(script: String) -> Vec<String> {
    vec!["sh".to_owned(), "-e".to_owned(), "-c".to_owned(), script]
}

/// Runs a script in the first shell that has `set -o pipefail`.
const PIPEFAIL: &str = include_str!("../scripts/pipefail.sh");

pub(crate) fn shell_with_pipefail(script: String) -> Vec<String> {
    vec!["sh".to_owned(), "-c".to_owned(), PIPEFAIL.to_owned(), "pipefail".to_owned(), script]
}

/// Fails if the host has no such shell. Otherwise, `unless` or `exit_codes` could take that for the answer of a script.
pub(crate) fn require_pipefail() -> Result<()> {
    let machine = Machine::target("host")?;
    let probe = machine.cmd(shell_with_pipefail(":".to_owned())).reads(["package"]).observe().if_known()?;
    match probe.filter(|output| !output.success()) {
        Some(output) => fail!("`pipefail` doesn't work on {}: {}", machine.name(), output.stderr_text()),
        None => Ok(()),
    }
}

pub(crate) fn first_line(script: &str) -> String {
    let mut lines = script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let first = lines.next().unwrap_or_default();
    if lines.next().is_some() { format!("{first} …") } else { first.to_owned() }
}

struct Program {
    argv: Vec<String>,
    creates: Option<TargetPath>,
    unless: Option<Vec<String>>,
    undo: Option<Vec<String>>,
    undo_state: Option<Vec<String>>,
    summary: String,
    way: Way,
    effects: Effects,
}

impl Program {
    fn run(self) -> Result<Outputs> {
        // What a command of the owner writes is for people: it may be any amount.
        let machine = Machine::target("host")?.brief();
        let Self { argv, creates, unless, undo, undo_state, summary, way, effects } = self;
        let judge = Judge::new(&way.changed_when)?;
        if undo_state.is_some() && undo.is_none() {
            invalid!("`undo_state` needs `undo`");
        }
        let good = &way.exit_codes;
        if effects.secret_output && matches!(judge, Judge::StdoutMatches(_)) {
            invalid!("changed_when: nothing can be matched with an output that is a secret; use an exit code");
        }
        let cmd = |argv: Vec<String>| {
            let cmd = machine.cmd(argv).envs(way.env.clone()).system_locale().privileged_if(way.privileged);
            let cmd = match &way.cwd {
                Some(cwd) => cmd.cwd(cwd),
                None => cmd,
            };
            match way.timeout {
                Some(timeout) => cmd.timeout(timeout),
                None => cmd,
            }
        };
        let created = creates.map(|path| {
            let look = machine.cmd(["test", "-e", &path]).privileged_if(way.privileged);
            look.reads([format!("path:{path}")])
        });
        let unless = unless.map(cmd);
        let program = if effects.secret_output { cmd(argv).secret_output("stdout") } else { cmd(argv).follow() };
        let program = match &way.stdin {
            Some(text) => program.stdin(text),
            None => program,
        };

        if judge.only_looks() {
            for guard in [created, unless].into_iter().flatten() {
                if guard.observe()?.success() {
                    return Ok(Outputs::already());
                }
            }
            return judge.outputs(program.observe()?, good);
        }

        // One guard goes along with the change, where it also answers "did it happen?". Two: either of them is enough.
        let guard = match (created, unless) {
            (Some(created), Some(unless)) => {
                // Where a plan cannot know, the other one is asked, and the program is shown.
                if unless.observe().if_known()?.is_some_and(|output| output.success()) {
                    return Ok(Outputs::already());
                }
                Some(created)
            }
            (created, unless) => created.or(unless),
        };
        let change = program.change(summary).alters(effects.alters);
        let change = match guard {
            Some(guard) => change.done_when(guard),
            None => change.repeats(),
        };
        let change = match undo {
            Some(undo) => change.undo(cmd(undo)),
            None if effects.harmless => change.harmless(),
            None => change,
        };
        let change = match undo_state {
            Some(state) => change.guarded_by(cmd(state)),
            None => change,
        };
        match change.run_unjudged()? {
            Outcome::Done(output) => judge.outputs(output, good),
            Outcome::Already => Ok(Outputs::already()),
            // In a plan. The host knows that nobody has seen what it gives; there is nothing more to ask for.
            Outcome::Planned | Outcome::Deferred => Ok(Outputs { changed: true, ..Outputs::already() }),
        }
    }
}

impl Outputs {
    fn already() -> Self {
        Self { changed: false, stdout: None, stderr: None, exit_code: None }
    }
}

/// `changed_when`, ready for use.
enum Judge {
    Always,
    Never,
    ExitCode(Vec<i32>),
    StdoutMatches(Regex),
}

impl Judge {
    fn new(when: &ChangedWhen) -> Result<Self> {
        Ok(match when {
            ChangedWhen::Word(Word::Always) => Self::Always,
            ChangedWhen::Word(Word::Never) => Self::Never,
            ChangedWhen::ExitCode { exit_code } => Self::ExitCode(exit_code.clone()),
            ChangedWhen::StdoutMatches { stdout_matches: pattern } => match Regex::new(pattern) {
                Ok(regex) => Self::StdoutMatches(regex),
                Err(error) => invalid!("changed_when: {pattern:?} is not a regular expression: {error}"),
            },
        })
    }

    fn only_looks(&self) -> bool {
        matches!(self, Self::Never)
    }

    /// Fails where the exit code says so: neither 0 nor among `good`.
    fn outputs(&self, output: Output, good: &[i32]) -> Result<Outputs> {
        let changes: &[i32] = match self {
            Self::ExitCode(codes) => codes,
            Self::Always | Self::Never | Self::StdoutMatches(_) => &[],
        };
        let output = output.ok_if(&[changes, good, &[0]].concat())?;
        let stdout = output.text();
        let changed = match self {
            Self::Always => true,
            Self::Never => false,
            Self::ExitCode(codes) => output.code().is_some_and(|code| codes.contains(&code)),
            // It may stand in what was left out.
            Self::StdoutMatches(regex) => regex.is_match(&stdout) || output.is_cut(),
        };
        let (stdout, stderr) = room::fit(stdout, output.stderr_text());
        Ok(Outputs { changed, exit_code: output.code(), stderr: Some(stderr), stdout: Some(stdout) })
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Exit;
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    fn judge(when: Value, code: i32, stdout: &str) -> Result<bool> {
        let when: ChangedWhen = serde_json::from_value(when).expect("a changed_when");
        let output = Output::new("x", Exit::Code(code), stdout, "why not");
        Judge::new(&when)?.outputs(output, &[]).map(|outputs| outputs.changed)
    }

    #[test]
    fn changed_when_decides() {
        assert_eq!(judge(json!("always"), 0, ""), Ok(true));
        assert_eq!(judge(json!("never"), 0, ""), Ok(false));
        assert_eq!(judge(json!({ "exit_code": [2] }), 2, ""), Ok(true));
        assert_eq!(judge(json!({ "exit_code": [2] }), 0, ""), Ok(false));
        assert_eq!(judge(json!({ "stdout_matches": "^new" }), 0, "new thing"), Ok(true));
        assert_eq!(judge(json!({ "stdout_matches": "^new" }), 0, "old thing"), Ok(false));
        let cut = "old\n[runbook: 999 bytes of output left out here]\nthing";
        assert_eq!(judge(json!({ "stdout_matches": "^new" }), 0, cut), Ok(true));
        assert_eq!(judge(json!({ "stdout_matches": "(" }), 0, "").unwrap_err().kind(), Kind::Invalid);
    }

    #[test]
    fn an_exit_code_that_nobody_expected_fails() {
        for when in [json!("always"), json!("never"), json!({ "exit_code": [2] })] {
            assert!(judge(when, 1, "").unwrap_err().message().ends_with("exit code 1: why not"));
        }
    }

    #[test]
    fn an_exit_code_that_is_expected_is_no_failure() {
        let outputs = |code: i32| Judge::Never.outputs(Output::new("grep", Exit::Code(code), "", "why not"), &[1]);
        assert_eq!(outputs(1).map(|outputs| (outputs.changed, outputs.exit_code)), Ok((false, Some(1))));
        assert!(outputs(0).is_ok() && outputs(2).is_err());
    }

    #[test]
    fn inputs_are_read() {
        let input: CommandInput = serde_json::from_value(json!({
            "argv": ["a"], "env": { "P": { "$secret": "pw" } }, "changed_when": "never", "timeout": "10s",
        }))
        .unwrap();
        assert!(input.way.privileged && input.way.changed_when == ChangedWhen::Word(Word::Never));
        assert!(serde_json::from_value::<ScriptInput>(json!({ "script": "a" })).is_ok());
    }

    #[test]
    fn a_program_runs_unless_its_file_is_there() {
        let there = ["test", "-e", "/srv/x"];
        let host = Machine::new("n1").fails(there, 1, "").changes(["make", "x"], move |host| host.answers(there, ""));
        let mut world = World::new().machine(host);
        let inputs = json!({ "argv": ["make", "x"], "creates": "/srv/x", "cwd": "/srv", "harmless": true });
        let run = world.converges(command, inputs.clone());
        assert_eq!(run.summaries(), ["run make x"]);
        assert_eq!(run.outputs.unwrap()["changed"], true);
        assert_eq!(world.apply(command, inputs).outputs, Ok(json!({ "changed": false })));
        assert!(serde_json::from_value::<CommandInput>(json!({ "argv": ["a"], "way": {} })).is_err());
    }

    #[test]
    fn a_script_is_named_by_its_first_command() {
        assert_eq!(first_line("#!/bin/sh\n\n# why\nmake all\nmake install\n"), "make all …");
        assert_eq!(first_line("true"), "true");
    }

    #[test]
    fn scripts_get_the_arguments_that_they_ask_for() {
        for script in ["cd \"$1\"", "echo ${2:-x}", "f \"$@\"", "[ $# = 1 ]"] {
            assert!(super::asks_for_arguments(script), "{script}");
        }
        for script in ["echo $HOME", "test -e /srv/1", "echo $(date) $$ $?", "a$"] {
            assert!(!super::asks_for_arguments(script), "{script}");
        }
    }
}
