//! Writes a command as a standalone shell script, which the machine can run while nobody is connected.

use runbook_model::call::{CallError, Command, Input};
use runbook_traits::backend::CallContext;

use crate::protocol::prepare::{PreparedCommand, ShellWord, Stdin, WordPart, prepare};
use crate::protocol::quote::{describe, quote};

/// Returns the names and contents of the files that make up a command in the folder of its change.
pub(super) fn files(
    name: &str,
    folder: &str,
    command: &Command,
    ctx: &CallContext,
) -> Result<Vec<(String, Vec<u8>)>, CallError> {
    let invalid = |text: &str| Err(CallError::Invalid(format!("{}: {text}", describe(&command.argv))));
    if !command.privileged {
        return invalid(
            "a change that is confirmed over a new connection needs `privileged`: root keeps watch over it",
        );
    }

    match command.stdin {
        Input::None | Input::Text(_) => {}
        Input::Bytes(_) | Input::CopyOf(_) => {
            return invalid("it runs while nobody is connected, so its input can be a short text only");
        }
    }

    let prepared = prepare(command, &ctx.secrets)?;
    let stdin = match &prepared.stdin {
        Stdin::Null => Vec::new(),
        Stdin::Inline(text) => text.clone(),
        Stdin::Feed | Stdin::Part(_) => return invalid("its input is too large"),
    };

    let mut files =
        vec![(name.to_owned(), program(&prepared, &format!("{folder}/{name}.d"))), (format!("{name}.in"), stdin)];
    files.extend(prepared.files.into_iter().map(|(file, content)| (format!("{name}.d/{file}"), content)));
    Ok(files)
}

/// Returns the shell script for a command whose temporary files are in `folder`.
fn program(command: &PreparedCommand, folder: &str) -> Vec<u8> {
    let mut text = Vec::new();
    if let Some(cwd) = &command.cwd {
        text.extend_from_slice(b"cd -- ");
        quote(&mut text, cwd.as_bytes());
        text.extend_from_slice(b" || exit 125\n");
    }
    for (name, value) in &command.env {
        text.extend_from_slice(format!("{name}=").as_bytes());
        word(&mut text, value, folder);
        text.extend_from_slice(format!("\nexport {name}\n").as_bytes());
    }
    text.extend_from_slice(b"exec");
    for argument in &command.argv {
        text.push(b' ');
        word(&mut text, argument, folder);
    }
    text.push(b'\n');
    text
}

fn word(text: &mut Vec<u8>, word: &ShellWord, folder: &str) {
    for piece in word {
        match piece {
            WordPart::Literal(bytes) => quote(text, bytes),
            WordPart::File(name) => quote(text, format!("{folder}/{name}").as_bytes()),
        }
    }
}
