//! Reads the inputs that `--var` does not give: from the environment, files, programs and the person.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::process::{Command, Stdio};

use runbook_language::expr::{self, Scope};
use runbook_language::plan::{InputDef, InputFrom, InputType, Runbook};
use runbook_language::{prepare, resolve};
use runbook_model::text;
use serde_json::Value;

use crate::prompts;

/// What a run is given: values that stand on the command line, and secrets that were opened already, or have something in their place.
#[derive(Debug, Clone, Default)]
pub(crate) struct Values {
    pub(crate) given: BTreeMap<String, String>,
    pub(crate) secrets: BTreeMap<String, String>,
}

/// The values that are known before anything is read: defaults, and what the command line says.
pub(crate) fn beforehand(runbook: &Runbook, vars: &[(String, String)]) -> Scope {
    let plain = runbook.inputs.iter().filter(|input| input.kind != InputType::Secret);
    let defaults = plain.filter_map(|input| Some((input.name.clone(), input.default.clone()?)));
    let given = vars.iter().map(|(name, value)| (name.clone(), Value::from(value.as_str())));
    let mut scope = Scope { inputs: defaults.chain(given).collect(), ..Scope::default() };
    // One that has no value yet is told by whoever needs it.
    let _ = resolve::vars(runbook, &mut scope);
    scope
}

/// A text with these values in it. None: it needs others.
pub(crate) fn said(text: &str, scope: &Scope) -> Option<String> {
    expr::render(&Value::from(text), scope).ok()?.value.as_str().map(str::to_owned)
}

/// What stands at the places of the inputs' `from`, or why it cannot be read; what is not there is left out.
pub(crate) fn read(
    runbook: &Runbook,
    values: &Values,
    folder: &str,
    home: &str,
) -> BTreeMap<String, Result<String, String>> {
    let places = runbook_language::inputs::to_read(&runbook.inputs, &values.given);
    let mut opened = of_bundle();
    opened.extend(values.secrets.clone());
    places
        .into_iter()
        .filter_map(|(input, from)| {
            let opened = opened.get(&input.name).filter(|_| input.kind == InputType::Secret);
            let value = match opened {
                Some(value) => Ok(value.clone()),
                None => value(input, from, folder, home)?,
            };
            Some((input.name.clone(), value))
        })
        .collect()
}

/// The secrets that a bundle has brought along, whose places are somewhere else.
fn of_bundle() -> BTreeMap<String, String> {
    let file = std::env::var_os("RUNBOOK_SECRETS");
    let text = file.and_then(|file| std::fs::read(file).ok());
    text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// None: there is nothing at that place, and the input has a default.
fn value(input: &InputDef, from: &InputFrom, folder: &str, home: &str) -> Option<Result<String, String>> {
    match from {
        InputFrom::Env(name) => std::env::var(name).ok().map(Ok),
        InputFrom::File(path) => {
            let path = prepare::absolute(path, folder, home);
            match std::fs::read(&path) {
                Ok(bytes) => Some(match text::read(&bytes).map(chomp) {
                    Ok(text) if text.is_empty() && input.kind == InputType::Secret => {
                        Err(format!("{path} is empty: write the secret into it"))
                    }
                    Ok(text) => Ok(text),
                    Err(why) => Err(format!("{path}: {why}")),
                }),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound && input.default.is_some() => None,
                Err(error) => Some(Err(format!("{path}: {error}"))),
            }
        }
        InputFrom::Age { file, identity } => {
            let mut argv = vec!["age".to_owned(), "--decrypt".to_owned()];
            if let Some(identity) = identity {
                argv.extend(["--identity".to_owned(), prepare::absolute(identity, folder, home)]);
            }
            argv.push(prepare::absolute(file, folder, home));
            Some(output(&argv, folder))
        }
        InputFrom::Command(argv) => Some(output(argv, folder)),
        InputFrom::Prompt(_) if !std::io::stdin().is_terminal() && input.default.is_some() => None,
        InputFrom::Prompt(_) if !std::io::stdin().is_terminal() => {
            Some(Err("it is asked for at the terminal, and there is none".to_owned()))
        }
        InputFrom::Prompt(text) => {
            let answer = prompts::ask(&format!("{text}: "), input.kind != InputType::Secret);
            Some(answer.ok_or_else(|| "there was no answer at the terminal".to_owned()))
        }
    }
}

/// What a program of the controller prints. It may talk to the person (a password store that asks for its own).
fn output(argv: &[String], folder: &str) -> Result<String, String> {
    let (program, arguments) = argv.split_first().ok_or("the command is empty")?;
    let output = Command::new(program)
        .args(arguments)
        .current_dir(folder)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("`{program}` cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!("`{}` ended with {}", argv.join(" "), output.status));
    }
    let text = text::read(&output.stdout).map_err(|why| format!("`{program}` did not print text: {why}"))?;
    Ok(chomp(text))
}

fn chomp(mut text: String) -> String {
    if text.ends_with('\n') {
        text.pop();
        if text.ends_with('\r') {
            text.pop();
        }
    }
    text
}
