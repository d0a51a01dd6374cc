//! Validates a command, and fills in its secrets and the placeholders of its temporary files.

use runbook_model::call::{CallError, Command, Input, TextPart};
use runbook_model::redact;
use runbook_traits::backend::Secrets;

use crate::protocol::secrets::{materialise_bytes, materialise_text, secret};

/// The number of bytes of standard input or file content that may be embedded in the shell text. Larger input is
/// streamed.
pub(crate) const INLINE: usize = 32 << 10;

/// Runs a program as the user `$1`, regardless of that user's login shell. If `$2` is `home`, it runs in that user's
/// home directory.
const AS_USER: &str = r#"u=$1 d=$2; shift 2
[ "$(id -un)" != "$u" ] || exec "$@"
exec su -s /bin/sh -c '[ "$0" != home ] || cd 2>/dev/null || cd /; exec "$@"' -- "$u" "$d" "$@""#;

pub(crate) enum Stdin {
    Null,
    Inline(Vec<u8>),
    /// The command reads the shell's own standard input, from the start marker to its end.
    Feed,
    /// The script reads this many bytes of the shell's own standard input. It must exit with a non-zero status if it
    /// hasn't read them all.
    Part(u64),
}

/// A validated command with its secrets filled in.
pub(crate) struct PreparedCommand {
    pub(crate) argv: Vec<ShellWord>,
    pub(crate) cwd: Option<String>,
    pub(crate) env: Vec<(String, ShellWord)>,
    pub(crate) files: Vec<(String, Vec<u8>)>,
    pub(crate) stdin: Stdin,
}

/// A shell word that consists of literal bytes and paths of temporary files.
pub(crate) type ShellWord = Vec<WordPart>;

pub(crate) enum WordPart {
    Literal(Vec<u8>),
    File(String),
}

pub(crate) fn prepare(command: &Command, secrets: &Secrets) -> Result<PreparedCommand, CallError> {
    let invalid = |text: &str| CallError::Invalid(text.to_owned());
    let program = command.argv.first().ok_or_else(|| invalid("no program is named"))?;
    if program.is_empty() || program.starts_with('-') {
        return Err(invalid("the name of the program is empty or starts with a hyphen"));
    }

    let no_nul = |bytes: &[u8], where_: &str| {
        if bytes.contains(&0) { Err(CallError::Invalid(format!("a NUL byte in {where_}"))) } else { Ok(()) }
    };
    for word in &command.argv {
        no_nul(word.as_bytes(), "argv")?;
        if secrets.0.keys().any(|name| word.contains(&redact::token(name))) {
            return Err(CallError::Denied(
                "a secret in argv: arguments are visible to every user of the machine; use env, stdin or a file. \
                 If the secret is also a name there, such as a folder's, change the secret"
                    .to_owned(),
            ));
        }
    }

    let mut files = Vec::new();
    for (name, content) in &command.files {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if name.is_empty() || name.starts_with(['.', '-']) || !name.chars().all(plain) {
            return Err(CallError::Invalid(format!(
                "`{name}` is no name for a temporary file: use letters, digits, _ . -"
            )));
        }
        let content = materialise_text(content, secrets)?;
        no_nul(&content, "a temporary file")?;
        files.push((name.clone(), content));
    }

    let mut env = Vec::new();
    for (name, value) in &command.env {
        let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) || !name.chars().all(word) {
            return Err(CallError::Invalid(format!("`{name}` is no name for an environment variable")));
        }
        if name.starts_with("RB_") {
            return Err(CallError::Invalid(format!(
                "{name}: variables that begin with RB_ are the helper shell's own"
            )));
        }
        let mut pieces = Vec::new();
        for part in &value.0 {
            match part {
                TextPart::Plain(plain) => pieces.extend(split(&materialise_bytes(plain.as_bytes(), secrets), &files)),
                // A secret's value is taken literally, and isn't searched for placeholders.
                TextPart::Secret(name) => pieces.push(WordPart::Literal(secret(name, secrets)?.as_bytes().to_vec())),
            }
        }
        for piece in &pieces {
            if let WordPart::Literal(bytes) = piece {
                no_nul(bytes, "env")?;
            }
        }
        env.push((name.clone(), pieces));
    }

    if let Some(cwd) = &command.cwd {
        no_nul(cwd.as_bytes(), "cwd")?;
    }
    let stdin = match &command.stdin {
        Input::None => Stdin::Null,
        Input::Text(text) => {
            let text = materialise_text(text, secrets)?;
            if inline(&text) { Stdin::Inline(text) } else { Stdin::Feed }
        }
        Input::Bytes(_) | Input::CopyOf(_) => Stdin::Feed,
    };

    let mut argv: Vec<ShellWord> = command.argv.iter().map(|word| split(word.as_bytes(), &files)).collect();
    if let Some(user) = &command.as_user {
        if !files.is_empty() {
            return Err(invalid("a temporary file is root's alone, which another user cannot read: use env or stdin"));
        }
        let folder = if command.cwd.is_none() { "home" } else { "here" };
        let words = ["sh", "-c", AS_USER, "as_user", user, folder];
        argv.splice(0..0, words.map(|word| vec![WordPart::Literal(word.as_bytes().to_vec())]));
    }
    Ok(PreparedCommand { argv, cwd: command.cwd.clone(), env, files, stdin })
}

/// True if the content may be embedded in the shell text.
pub(crate) fn inline(content: &[u8]) -> bool {
    content.len() <= INLINE && !content.contains(&0)
}

/// True if a command runs in the system's locale. That is so if it only chooses the language of messages: it sets
/// LC_MESSAGES but not LC_ALL.
pub(crate) fn uses_system_locale(env: &[(String, ShellWord)]) -> bool {
    let names = |wanted: &str| env.iter().any(|(name, _)| name == wanted);
    names("LC_MESSAGES") && !names("LC_ALL")
}

/// Returns the bytes of a word, or `None` if it refers to a temporary file.
pub(super) fn literal_bytes(word: &ShellWord) -> Option<Vec<u8>> {
    let pieces = word.iter().map(|piece| match piece {
        WordPart::Literal(bytes) => Some(bytes.as_slice()),
        WordPart::File(_) => None,
    });
    pieces.collect::<Option<Vec<_>>>().map(|pieces| pieces.concat())
}

/// Splits a word at the placeholders of temporary files.
fn split(word: &[u8], files: &[(String, Vec<u8>)]) -> ShellWord {
    let mut pieces = Vec::new();
    let (mut start, mut at) = (0, 0);
    while at < word.len() {
        let file = files.iter().find(|(name, _)| {
            word[at..]
                .strip_prefix(b"{")
                .and_then(|rest| rest.strip_prefix(name.as_bytes()))
                .is_some_and(|r| r.starts_with(b"}"))
        });
        let Some((name, _)) = file else {
            at += 1;
            continue;
        };
        pieces.push(WordPart::Literal(word[start..at].to_vec()));
        pieces.push(WordPart::File(name.clone()));
        at += name.len() + 2;
        start = at;
    }
    pieces.push(WordPart::Literal(word[start..].to_vec()));
    pieces
}
