//! Fills the values of secrets into the content, input and environment that are sent to a machine.

use runbook_model::call::{CallError, Content, Text, TextPart};
use runbook_model::redact;
use runbook_traits::backend::Secrets;

/// Returns the wanted content with the values of its secrets filled in. `None` if the content is a copy of another
/// file.
///
/// If a plugin writes back a token that it got from a redacted read, the token is replaced by the secret's value.
///
/// # Errors
///
/// `invalid` if a secret has no value.
pub(crate) fn materialise(content: &Content, secrets: &Secrets) -> Result<Option<Vec<u8>>, CallError> {
    match content {
        Content::Bytes(bytes) => Ok(Some(materialise_bytes(&bytes.0, secrets))),
        Content::Text(text) => materialise_text(text, secrets).map(Some),
        Content::CopyOf(_) => Ok(None),
    }
}

/// Returns a text with the values of its secrets filled in. See [`materialise`].
///
/// # Errors
///
/// `invalid` if a secret has no value.
pub(crate) fn materialise_text(text: &Text, secrets: &Secrets) -> Result<Vec<u8>, CallError> {
    let mut out = Vec::new();
    for part in &text.0 {
        match part {
            TextPart::Plain(plain) => out.extend_from_slice(&materialise_bytes(plain.as_bytes(), secrets)),
            TextPart::Secret(name) => out.extend_from_slice(secret(name, secrets)?.as_bytes()),
        }
    }
    Ok(out)
}

/// Replaces the tokens of secrets in bytes by their values. See [`materialise`].
pub(crate) fn materialise_bytes(bytes: &[u8], secrets: &Secrets) -> Vec<u8> {
    redact::fill_in_secrets(bytes, |name| secrets.0.get(name).map(String::as_str))
}

pub(super) fn secret<'a>(name: &str, secrets: &'a Secrets) -> Result<&'a str, CallError> {
    let value = secrets.0.get(name).map(String::as_str);
    value.ok_or_else(|| CallError::Invalid(format!("the secret `{name}` has no value in this run")))
}
