//! The template's filters for the pieces that recur. Each state has a sign, so that colour is never needed.

use std::fmt::Write as _;

use minijinja::{Error, Value};
use runbook_model::words::safe;

fn escape(value: &Value) -> String {
    safe(&value.to_string()).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn sign(state: &str) -> &'static str {
    match state {
        "good" => "✓",
        "bad" | "failed" => "✗",
        "missed" => "!",
        "neutral" => "–",
        "not_due" => "·",
        _ => "?",
    }
}

/// Renders a fact with its sign.
pub(super) fn fact(fact: Value) -> Result<Value, Error> {
    let (state, text) = (escape(&fact.get_attr("state")?), escape(&fact.get_attr("text")?));
    Ok(Value::from_safe_string(format!("<span class=\"status-fact {state}\"><b>{}</b> {text}</span>", sign(&state))))
}

/// Renders a strip of nights, with their counts for screen readers.
pub(super) fn strip(nights: Value, dates: Value) -> Result<Value, Error> {
    let nights: Vec<String> = nights.try_iter()?.map(|night| escape(&night)).collect();
    let count = |state: &str| format!("{} {state}", nights.iter().filter(|night| *night == state).count());
    let label = ["good", "failed", "missed", "unknown"].map(count).join(", ");
    let mut html = format!("<p class=\"status-nights\" role=\"img\" aria-label=\"Last 30 nights: {label}\">");
    for (night, date) in nights.iter().zip(dates.try_iter()?) {
        let (date, word) = (escape(&date), night.replace('_', " "));
        let _ = write!(html, "<span class=\"{night}\" title=\"{date}: {word}\">{}</span>", sign(night));
    }
    Ok(Value::from_safe_string(html + "</p>"))
}

/// Percent-encodes one segment of a path.
pub(super) fn path_segment(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
