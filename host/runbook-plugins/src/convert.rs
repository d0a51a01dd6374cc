//! Converts the types that all capabilities share to and from the bindings, and limits the size of a plugin's
//! arguments.

use runbook_model::call::{Answer, CallError, Effect, Text, TextPart, Timing, Verdict};
use serde_json::Value;

use crate::bindings::runbook::base::types as guest;
use crate::state::{HostError, State};

/// The maximum bytes of a path, as on Linux.
const MAX_PATH: usize = 4096;

/// The maximum bytes of a name, kind, selector or address. Kubernetes and DNS allow 253 for a single name.
const MAX_NAME: usize = 4096;

/// The maximum characters of a one-line message, such as a summary, reason or consequence.
const MAX_LINE: usize = 500;

/// The maximum bytes of an error message, or of a problem that `verify` reports.
const MAX_MESSAGE: usize = 16 << 10;

/// The maximum bytes of JSON in one call. Kubernetes accepts objects up to 3 MiB, and parsed JSON takes many times its
/// length.
const MAX_JSON: usize = 4 << 20;

/// The longest wait of one call in milliseconds: one day. The step's deadline applies too.
const MAX_WAIT_MS: u32 = 24 * 60 * 60 * 1000;

/// Unwraps a variant of [`Answer`], or returns [`wrong_answer`] for any other variant.
macro_rules! take {
    ($answer:expr, $variant:path) => {
        match $answer {
            $variant(inner) => inner,
            _ => return Err($crate::convert::wrong_answer()),
        }
    };
}
pub(crate) use take;

impl guest::Host for State {
    fn convert_call_error(&mut self, host_error: HostError) -> wasmtime::Result<guest::CallError> {
        match host_error {
            HostError::Call(error) => Ok(error_to_guest(error)),
            HostError::Trap(error) => Err(error),
        }
    }
}

pub(crate) fn error_to_guest(error: CallError) -> guest::CallError {
    match error {
        CallError::Denied(text) => guest::CallError::Denied(text),
        CallError::Unknown(text) => guest::CallError::Unknown(text),
        CallError::NotFound(text) => guest::CallError::NotFound(text),
        CallError::Unreachable(text) => guest::CallError::Unreachable(text),
        CallError::TimedOut(text) => guest::CallError::TimedOut(text),
        CallError::Conflict(text) => guest::CallError::Conflict(text),
        CallError::Invalid(text) => guest::CallError::Invalid(text),
        CallError::Failed(text) => guest::CallError::Failed(text),
    }
}

pub(crate) fn error_from_guest(error: guest::CallError) -> CallError {
    let text = |text| capped(text, MAX_MESSAGE);
    match error {
        guest::CallError::Denied(said) => CallError::Denied(text(said)),
        guest::CallError::Unknown(said) => CallError::Unknown(text(said)),
        guest::CallError::NotFound(said) => CallError::NotFound(text(said)),
        guest::CallError::Unreachable(said) => CallError::Unreachable(text(said)),
        guest::CallError::TimedOut(said) => CallError::TimedOut(text(said)),
        guest::CallError::Conflict(said) => CallError::Conflict(text(said)),
        guest::CallError::Invalid(said) => CallError::Invalid(text(said)),
        guest::CallError::Failed(said) => CallError::Failed(text(said)),
    }
}

pub(crate) fn effect(effect: guest::Effect) -> Effect {
    Effect {
        summary: line(&effect.summary),
        timing: match effect.timing {
            guest::Timing::Now => Timing::Now,
            guest::Timing::StepEnd => Timing::StepEnd,
            guest::Timing::StepEndIfChanged => Timing::StepEndIfChanged,
            guest::Timing::BlockEnd => Timing::BlockEnd,
        },
        alters: effect.alters,
        repeats: effect.repeats,
        undo_check: None,
    }
}

pub(crate) fn text(text: guest::Text) -> Text {
    let part = |part| match part {
        guest::TextPart::Plain(characters) => TextPart::Plain(characters),
        guest::TextPart::Secret(name) => TextPart::Secret(name),
    };
    Text(text.into_iter().map(part).collect())
}

/// Returns the bytes that a [`Text`] occupies in the host.
pub(crate) fn size(text: &Text) -> usize {
    let of_part = |part: &TextPart| match part {
        TextPart::Plain(text) | TextPart::Secret(text) => size_of::<TextPart>() + text.len(),
    };
    text.0.iter().map(of_part).sum()
}

pub(crate) fn verdict(answer: Answer) -> Result<guest::Verdict, HostError> {
    Ok(match take!(answer, Answer::Verdict) {
        Verdict::Unchanged => guest::Verdict::Unchanged,
        Verdict::Changed => guest::Verdict::Changed,
        Verdict::Deferred => guest::Verdict::Deferred,
    })
}

/// Returns the error for an answer whose type doesn't match the request. Only a bug in the host causes it, so the
/// plugin gets an ordinary error instead of a trap, and the run reports it.
pub(crate) fn wrong_answer() -> HostError {
    HostError::Call(CallError::Failed("internal error: the answer is of another kind than the question".to_owned()))
}

fn invalid(message: String) -> HostError {
    HostError::Call(CallError::Invalid(message))
}

/// Checks the length of a path, and that it contains no NUL.
pub(crate) fn path(path: String) -> Result<String, HostError> {
    if path.len() > MAX_PATH {
        return Err(invalid(format!("a path of {} bytes is longer than {MAX_PATH}", path.len())));
    }
    if path.contains('\0') {
        return Err(invalid("a path cannot hold the character NUL".to_owned()));
    }
    Ok(path)
}

/// Checks the length of a name, selector or address. `what` names it in the error.
pub(crate) fn name(what: &str, name: String) -> Result<String, HostError> {
    if name.len() > MAX_NAME {
        return Err(invalid(format!("{what} of {} bytes is longer than {MAX_NAME}", name.len())));
    }
    Ok(name)
}

/// Parses a creation time into milliseconds since 1970.
pub(crate) fn made_at(text: &str) -> Result<u64, HostError> {
    runbook_model::timestamp::parse(text).map_err(|wrong| invalid(format!("{:?} {wrong}", line(text))))
}

/// Applies [`name`] to an optional value.
pub(crate) fn optional_name(what: &str, value: Option<String>) -> Result<Option<String>, HostError> {
    value.map(|value| name(what, value)).transpose()
}

/// Makes a string one short line without control characters.
pub(crate) fn line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_LINE).collect()
}

/// Limits a wait to one day.
pub(crate) fn wait_ms(milliseconds: u32) -> u32 {
    milliseconds.min(MAX_WAIT_MS)
}

/// Truncates a string to `most` bytes, and appends an ellipsis if it was longer.
pub(crate) fn capped(mut text: String, most: usize) -> String {
    if text.len() > most {
        text.truncate(text.floor_char_boundary(most));
        text.push('…');
    }
    text
}

/// Truncates a problem that `verify` reported.
pub(crate) fn problem(text: String) -> String {
    capped(text, MAX_MESSAGE)
}

/// Parses JSON from a plugin. `what` names it in the error.
pub(crate) fn json(what: &str, text: &str) -> Result<Value, HostError> {
    if text.len() > MAX_JSON {
        return Err(invalid(format!("{what} is larger than {} MiB", MAX_JSON >> 20)));
    }
    serde_json::from_str(text).map_err(|error| invalid(format!("{what} is not JSON: {error}")))
}
