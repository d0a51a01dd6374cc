//! Filters on strings and paths.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::{Error, Value};

use crate::Values;
use crate::arguments::{failure, refuse_secret, text};

/// Quotes a string as one word for a POSIX shell.
pub(crate) fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./-_".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

pub(crate) fn b64decode<V: Values>(value: &Value) -> Result<String, Error> {
    let packed: String = text::<V>(value, "b64decode")?.split_whitespace().collect();
    let bytes = STANDARD.decode(packed).map_err(|error| failure(format!("this is not a text in Base64: {error}")))?;
    let text = String::from_utf8(bytes).map_err(|_| failure("what this Base64 holds is not text"))?;
    refuse_secret::<V>(&text, "b64decode")?;
    Ok(text)
}

/// Splits a path into its directory and file name.
pub(crate) fn split_path(path: &str) -> (&str, &str) {
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some(cut) => cut,
        None => ("", path),
    }
}

pub(crate) fn splitext<V: Values>(value: &Value) -> Result<Value, Error> {
    let path = text::<V>(value, "splitext")?;
    let name = split_path(path).1;
    let dot = name.trim_start_matches('.').rfind('.').map(|at| path.len() - name.trim_start_matches('.').len() + at);
    let (stem, end) = path.split_at(dot.unwrap_or(path.len()));
    Ok(Value::from(vec![stem.to_owned(), end.to_owned()]))
}

pub(crate) fn comment<V: Values>(value: &Value, style: Option<&str>) -> Result<String, Error> {
    let begins = match style.unwrap_or("plain") {
        "plain" => "#",
        "erlang" => "%",
        "c" => "//",
        other => return Err(failure(format!("`comment` knows no style {other:?}: plain, c or erlang"))),
    };
    let line = |line: &str| if line.is_empty() { begins.to_owned() } else { format!("{begins} {line}") };
    Ok(text::<V>(value, "comment")?.lines().map(line).collect::<Vec<_>>().join("\n"))
}
