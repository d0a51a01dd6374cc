//! `probe`: runs a command that only looks, and gives its answer to later steps.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::command::{require_pipefail, shell, shell_with_pipefail};
use crate::room;

/// The `$0` of a script. The shell begins its own complaints with it.
const SCRIPT_NAME: &str = "runbook-probe";

/// What stands under `with`.
#[derive(Input)]
#[input(one_of("argv", "script"))]
pub(crate) struct Question {
    /// Program and arguments. It must not change anything, since plans run it, too. Put secrets into `env`.
    #[input(min_items = 1)]
    argv: Option<Vec<String>>,
    /// Instead of `argv`: a shell script. It ends at the first command that fails (`sh -e`). Pass values from elsewhere
    /// in `env`, not in its text.
    #[input(min_length = 1)]
    script: Option<String>,
    /// A pipe in `script` fails if any of its commands fails, as for `core/script`.
    #[input(default = false)]
    pipefail: bool,
    /// Additional environment variables. Messages are in English unless you set LC_ALL or LC_MESSAGES here.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Runs with the rights of the host's `become`, if it has one.
    #[input(default = true)]
    privileged: bool,
    /// Time limit, such as "30s". The step fails when it's over.
    #[input(pattern = "^([0-9]+(ms|s|m|h|d))+$")]
    timeout: Option<Period>,
    /// The step fails if the command succeeds and its output isn't JSON.
    #[input(default = false)]
    json: bool,
}

/// What stands under `outputs`.
#[derive(Debug, Output)]
pub(crate) struct Answer {
    /// True if the exit code is 0. If a program is missing or is ended by a signal, there is no answer: the step fails.
    ok: bool,
    /// The exit code.
    code: i32,
    /// Standard output, without white space at the end. Of more than 1 MiB, only the beginning and the end.
    stdout: String,
    /// Standard error, in the same way.
    stderr: String,
    /// Standard output as JSON, or null if it isn't JSON.
    json: Value,
}

pub(crate) fn converge(question: Question) -> Result<Answer> {
    let Question { argv, script, pipefail, env, privileged, timeout, json } = question;
    let argv = match (argv, script) {
        (Some(_), None) if pipefail => invalid!("`pipefail` needs `script`"),
        (Some(argv), None) => argv,
        (None, Some(script)) => script_argv(script, pipefail)?,
        _ => invalid!("give exactly one of `argv` and `script`"),
    };

    let machine = Machine::target("host")?.brief();
    let mut command = machine.cmd(argv).envs(env).system_locale().privileged_if(privileged);
    if let Some(timeout) = timeout {
        command = command.timeout(timeout);
    }
    answer(command.observe()?, json)
}

fn script_argv(script: String, pipefail: bool) -> Result<Vec<String>> {
    if pipefail {
        require_pipefail()?;
    }
    let mut argv = if pipefail { shell_with_pipefail(script) } else { shell(script) };
    argv.push(SCRIPT_NAME.to_owned());
    Ok(argv)
}

fn answer(mut output: Output, needs_json: bool) -> Result<Answer> {
    let Some(code) = output.code() else { return Err(output.error()) };
    if matches!(code, 126 | 127) || lacked_a_program(&output.stderr_text()) {
        fail!(
            "a program is missing or can't be run, so there is no answer: {}\n\
             To ask whether a program is installed, use the script `command -v NAME || exit 1`",
            output.error().message()
        );
    }

    let (stdout, stderr) = room::fit(output.text(), output.stderr_text());
    if let Some(rest) = output.stdout.strip_prefix("\u{feff}".as_bytes()) {
        output.stdout = rest.to_vec();
    }
    let json = match output.json() {
        Ok(json) => json,
        Err(_) if !needs_json || code != 0 => Value::Null,
        Err(_) if output.is_cut() => fail!("the output has more than 1 MiB, which is too much to read as JSON"),
        Err(error) => return Err(error),
    };
    Ok(Answer { ok: code == 0, code, stdout, stderr, json })
}

/// True if the shell of a script didn't find a program. In a pipe or after `!`, the exit code doesn't show that.
fn lacked_a_program(stderr: &str) -> bool {
    let mut complaints = stderr.lines().filter(|line| line.starts_with(SCRIPT_NAME));
    complaints.any(|line| line.ends_with("not found"))
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Exit;
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    fn ended(code: i32, stdout: &str, stderr: &str) -> Output {
        Output::new("`x` on n1", Exit::Code(code), stdout, stderr)
    }

    #[test]
    fn a_plan_gets_the_answer_and_changes_nothing() {
        let host = Machine::new("n1")
            .fails(["zpool", "list"], 1, "no pools\n")
            .answers(["sh", "-e", "-c", "lsblk -J", "runbook-probe"], "{\"disks\": 2}\n");
        let world = World::new().machine(host);

        let run = world.plan(converge, json!({ "argv": ["zpool", "list"] }));
        assert!(run.changes.is_empty());
        assert_eq!(
            run.outputs,
            Ok(json!({ "ok": false, "code": 1, "stdout": "", "stderr": "no pools", "json": null }))
        );
        let outputs = world.plan(converge, json!({ "script": "lsblk -J" })).outputs.unwrap();
        assert_eq!((&outputs["ok"], &outputs["json"]), (&json!(true), &json!({ "disks": 2 })));

        for wrong in [json!({}), json!({ "argv": ["a"], "script": "a" }), json!({ "argv": ["a"], "pipefail": true })] {
            assert_eq!(world.plan(converge, wrong).outputs.unwrap_err().kind(), Kind::Invalid);
        }
    }

    #[test]
    fn a_program_that_did_not_run_to_its_end_gives_no_answer() {
        for output in [
            ended(127, "", ""),
            ended(126, "", "x: Permission denied"),
            ended(1, "", "runbook-probe: 1: zpool: not found\n"),
            ended(0, "", "runbook-probe: line 1: zpool: command not found\n"),
            Output::new("`x` on n1", Exit::Signal("KILL".to_owned()), "", ""),
        ] {
            assert!(answer(output.clone(), false).is_err(), "{output:?}");
        }
        assert!(!answer(ended(1, "", "Error: release: not found"), false).unwrap().ok);
    }

    #[test]
    fn only_a_command_that_succeeds_owes_json() {
        let json = |code, stdout, needs_json| answer(ended(code, stdout, ""), needs_json).map(|answer| answer.json);
        assert_eq!(json(0, "text", false), Ok(Value::Null));
        assert_eq!(json(1, "text", true), Ok(Value::Null));
        assert_eq!(json(1, "[1]", true), Ok(json!([1])));
        assert_eq!(json(0, "\u{feff}[1]\r\n", true), Ok(json!([1])));
        for wrong in ["text", "", "[1] [2]"] {
            assert!(json(0, wrong, true).unwrap_err().message().contains("not the JSON"), "{wrong}");
        }
        let cut = "[1,\n[runbook: 999 bytes of output left out here]\n2]";
        assert!(json(0, cut, true).unwrap_err().message().contains("more than 1 MiB"));
    }
}
