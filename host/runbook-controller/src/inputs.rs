//! Reads the values of inputs from their `from` sources: the environment, files, programs and prompts.

pub(crate) mod sops;

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use runbook_language::expr::{self, Scope};
use runbook_language::plan::{InputDef, InputFrom, InputType, Runbook};
use runbook_language::{prepare, resolve};
use runbook_model::document::{Document, DocumentError};
use runbook_model::text;
use serde_json::Value;

use crate::frontend::Frontend;
use sops::SopsError;

/// The values that a run gets without reading a `from` source.
#[derive(Debug, Clone, Default)]
pub(crate) struct InputValues {
    /// The values that the user gave, for example with `--var`.
    pub(crate) given: BTreeMap<String, String>,
    /// Secrets that were read already, or placeholders for them.
    pub(crate) secrets: BTreeMap<String, String>,
}

/// Returns a scope with the values that are known without reading any source: the defaults and the given values.
pub(crate) fn early_scope(runbook: &Runbook, vars: &[(String, String)]) -> Scope {
    let plain = runbook.inputs.iter().filter(|input| input.kind != InputType::Secret);
    let defaults = plain.filter_map(|input| Some((input.name.clone(), input.default.clone()?)));
    let given = vars.iter().map(|(name, value)| (name.clone(), Value::from(value.as_str())));
    let mut scope = Scope { inputs: defaults.chain(given).collect(), ..Scope::default() };
    // A var that can't be resolved yet is reported by the code that needs it.
    let _ = resolve::vars(runbook, &mut scope);
    scope
}

/// Renders a template. Returns `None` if it needs values that the scope doesn't have.
pub(crate) fn render(text: &str, scope: &Scope) -> Option<String> {
    expr::render(&Value::from(text), scope).ok()?.value.as_str().map(str::to_owned)
}

/// Reads the sources of a runbook's inputs, and returns each value or the reason why it can't be read. An input whose
/// source has no value is left out.
pub(crate) fn read(
    runbook: &Runbook,
    values: &InputValues,
    folder: &str,
    home: &str,
    frontend: &Frontend,
) -> BTreeMap<String, std::io::Result<String>> {
    let sources = runbook_language::inputs::to_read(&runbook.inputs, &values.given);
    let mut secrets = supplied_secrets();
    secrets.extend(values.secrets.clone());
    let mut decrypted = DecryptedFiles::new();
    sources
        .into_iter()
        .filter_map(|(input, from)| {
            let secrets = secrets.get(&input.name).filter(|_| input.kind == InputType::Secret);
            let value = match secrets {
                Some(value) => Ok(value.clone()),
                None => {
                    read_source(input, from, folder, home, frontend, &mut decrypted)?.map_err(std::io::Error::other)
                }
            };
            Some((input.name.clone(), value))
        })
        .collect()
}

/// Reads the secrets that a bundle, a pod or a timer supplies in `$RUNBOOK_SECRETS`. They replace sources that only
/// exist on the original computer.
pub(crate) fn supplied_secrets() -> BTreeMap<String, String> {
    let file = std::env::var_os("RUNBOOK_SECRETS");
    let text = file.and_then(|file| runbook_files::read(file).ok());
    text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// The results of sops by path. Each file is decrypted once, since that may take a passphrase or a touch of a key.
type DecryptedFiles = BTreeMap<String, Result<String, SopsError>>;

/// Reads one source. Returns `None` for an unset variable, and for a missing file, key or terminal if the input has a
/// default.
fn read_source(
    input: &InputDef,
    from: &InputFrom,
    folder: &str,
    home: &str,
    frontend: &Frontend,
    decrypted: &mut DecryptedFiles,
) -> Option<Result<String, SourceError>> {
    let prompts = &frontend.prompts;
    match from {
        InputFrom::Env(name) => {
            frontend.credentials.variable(name).or_else(|| ask_instead(input, name, frontend)).map(Ok)
        }
        InputFrom::File(path) => {
            let path = prepare::absolute(path, folder, home);
            Some(read_file(input, &path)?.and_then(|text| whole(input, path, text)))
        }
        InputFrom::FileKey { file, key } => {
            let path = prepare::absolute(file, folder, home);
            read_file(input, &path)?.and_then(|text| select(input, path, &text, key, false)).transpose()
        }
        InputFrom::Sops { file, key } => {
            let path = prepare::absolute(file, folder, home);
            let text = read_file(input, &path)?.and_then(|text| {
                let result = decrypted.entry(path.clone()).or_insert_with(|| sops::decrypt(&path, &text, folder));
                result.clone().map_err(|why| SourceError::Sops { path: path.clone(), why })
            });
            match key {
                Some(key) => text.and_then(|text| select(input, path, &text, key, true)).transpose(),
                None => Some(text.and_then(|text| whole(input, path, text))),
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
        InputFrom::Prompt(_) if !prompts.can_read_input() && input.default.is_some() => None,
        InputFrom::Prompt(_) if !prompts.can_read_input() => Some(Err(SourceError::NoTerminal)),
        InputFrom::Prompt(text) => {
            let answer = prompts.ask(&format!("{text}: "), input.kind != InputType::Secret);
            Some(answer.ok_or(SourceError::NoAnswer))
        }
    }
}

/// Reads a text file. Returns `None` if it's missing and the input has a default.
fn read_file(input: &InputDef, path: &str) -> Option<Result<String, SourceError>> {
    let text = match runbook_files::read(path) {
        Ok(bytes) => text::read(&bytes).map_err(|why| why.to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && input.default.is_some() => return None,
        Err(error) => Err(error.to_string()),
    };
    Some(text.map_err(|why| SourceError::File { path: path.to_owned(), why }))
}

/// Makes the whole text of a file the value of an input.
fn whole(input: &InputDef, path: String, text: String) -> Result<String, SourceError> {
    match chomp(text) {
        text if text.is_empty() && input.kind == InputType::Secret => Err(SourceError::EmptySecret { path }),
        text => Ok(text),
    }
}

/// Selects one value of a file. Returns `None` if the key is missing and the input has a default.
fn select(
    input: &InputDef,
    path: String,
    text: &str,
    key: &str,
    lists_keys: bool,
) -> Result<Option<String>, SourceError> {
    const MOST_KEYS: usize = 30;
    let document = Document::parse(text).map_err(|why| SourceError::Document { path: path.clone(), why })?;
    match document.get(key) {
        Ok("") if input.kind == InputType::Secret && input.default.is_none() => {
            Err(SourceError::EmptySecret { path: format!("`{key}` in {path}") })
        }
        Ok(value) if value.starts_with(sops::CIPHERTEXT) => Err(SourceError::StillEncrypted { path }),
        Ok(value) => Ok(Some(value.to_owned())),
        Err(DocumentError::NoKey(_)) if input.default.is_some() => Ok(None),
        Err(why @ (DocumentError::NoKey(_) | DocumentError::Collection(_))) if lists_keys => {
            let all = document.keys();
            let keys = match all.split_at_checked(MOST_KEYS) {
                Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
                _ if all.is_empty() => "none".to_owned(),
                _ => all.join(", "),
            };
            Err(SourceError::OtherKeys { path, why, keys })
        }
        Err(why) => Err(SourceError::Document { path, why }),
    }
}

/// Asks for a required secret whose environment variable isn't set.
fn ask_instead(input: &InputDef, variable: &str, frontend: &Frontend) -> Option<String> {
    if input.kind != InputType::Secret || input.default.is_some() || !frontend.prompts.is_interactive() {
        return None;
    }
    let question = format!("{} (${variable}): ", input.description.as_deref().unwrap_or(&input.name));
    let typed = frontend.prompts.ask(&question, false).filter(|typed| !typed.is_empty())?;
    frontend.credentials.set_variable(variable, typed.clone());
    Some(typed)
}

/// Runs a local program and returns its output. It inherits stdin and stderr, because a password store may ask for its
/// own password.
fn output(argv: &[String], folder: &str) -> Result<String, SourceError> {
    let (program, arguments) = argv.split_first().ok_or(SourceError::EmptyCommand)?;
    let not_run = |error| SourceError::Spawn { program: program.clone(), error };
    let mut child =
        Command::new(program).args(arguments).current_dir(folder).stdout(Stdio::piped()).spawn().map_err(not_run)?;
    let stdout = child.stdout.take().map_or(Ok(Vec::new()), runbook_files::read_stream);
    if stdout.is_err() {
        child.kill().map_err(not_run)?;
    }
    let status = child.wait().map_err(not_run)?;
    let stdout = stdout.map_err(|error| SourceError::Output { program: program.clone(), error })?;
    if !status.success() {
        return Err(SourceError::Exit { command: argv.join(" "), status });
    }
    let text =
        text::read(&stdout).map_err(|why| SourceError::NotText { program: program.clone(), why: why.to_string() })?;
    Ok(chomp(text))
}

/// Removes the last line break, and the blank lines before it. Spaces at the end of the last line stay.
fn chomp(mut text: String) -> String {
    let last_character = text.trim_end_matches([' ', '\t', '\r', '\n']).len();
    if let Some(line_end) = text[last_character..].find(['\r', '\n']) {
        text.truncate(last_character + line_end);
    }
    text
}

/// The reason why the source of an input couldn't be read.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error("the output of {program}: {error}")]
    Output { program: String, error: std::io::Error },
    #[error("{path}: {why}")]
    File { path: String, why: String },
    #[error("{path} is empty: write the secret into it")]
    EmptySecret { path: String },
    #[error("{path} {why}")]
    Sops { path: String, why: SopsError },
    #[error("{path} {why}")]
    Document { path: String, why: DocumentError },
    #[error("{path} {why}. Its keys are: {keys}")]
    OtherKeys { path: String, why: DocumentError, keys: String },
    #[error("{path} is encrypted with sops: write `sops` in place of `file`")]
    StillEncrypted { path: String },
    #[error("it is asked for at the terminal, and there is none")]
    NoTerminal,
    #[error("there was no answer at the terminal")]
    NoAnswer,
    #[error("the command is empty")]
    EmptyCommand,
    #[error("`{program}` cannot be started: {error}")]
    Spawn { program: String, error: std::io::Error },
    #[error("`{command}` ended with {status}")]
    Exit { command: String, status: std::process::ExitStatus },
    #[error("`{program}` did not print text: {why}")]
    NotText { program: String, why: String },
}

/// Returns the text that replaces a secret which isn't read.
pub(crate) fn placeholder(secret: &str) -> String {
    format!("the secret {secret}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn blank_lines_at_the_end_are_no_part_of_a_secret() {
        for (saved, secret) in [("a", "a"), ("a \r\n", "a "), ("a\n\n \n", "a"), ("a\n\nb\n\n", "a\n\nb"), ("\n\n", "")]
        {
            assert_eq!(super::chomp(saved.to_owned()), secret, "{saved:?}");
        }
    }
}
