//! Renders a report as one self-contained HTML page, without scripts, images, fonts or requests.
//!
//! A journal has untrusted text from hosts and plugins, so every value that the template shows is escaped. In case that
//! ever fails, the page also tells the browser to forbid all scripts and requests.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::tz::TimeZone;
use minijinja::value::Serde;
use minijinja::{Environment, Error, Output, State, Value, context};
use runbook_model::words;
use sha2::{Digest as _, Sha256};

use super::Report;
use super::phrase::Clock;
use super::template;
use super::view::View;

const TEMPLATE: &str = include_str!("report.html.j2");
const STYLE: &str = include_str!("report.css");

/// Renders a report as an HTML page, with times of day in `zone`.
///
/// # Errors
///
/// The template fails, which is a bug in the program.
pub fn html(report: &Report, zone: &TimeZone) -> Result<String, Error> {
    let mut env = template::environment()?;
    prepare(&mut env);
    env.add_template("report", TEMPLATE)?;
    let (style, digest) = (Value::from_safe_string(STYLE.to_owned()), digest(STYLE));
    env.get_template("report")?
        .render(context! { r => Serde(View::of(report, &Clock::new(zone, report.began_at))), style, digest })
}

/// Makes an environment escape every value for HTML.
pub(crate) fn prepare(env: &mut Environment<'_>) {
    env.set_formatter(escaped);
}

/// Returns the digest of a style sheet for the content security policy. The browser then applies no other styles.
pub(crate) fn digest(style: &str) -> String {
    STANDARD.encode(Sha256::digest(style))
}

/// Writes a value, escaped for HTML text or for an attribute in double quotes.
fn escaped(out: &mut Output<'_>, _: &mut State<'_, '_>, value: &Value) -> Result<(), Error> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if value.is_safe() {
        return out.write_str(&text).map_err(Error::from);
    }

    for c in words::safe(&text).chars() {
        match c {
            '&' => out.write_str("&amp;"),
            '<' => out.write_str("&lt;"),
            '>' => out.write_str("&gt;"),
            '"' => out.write_str("&quot;"),
            '\'' => out.write_str("&#39;"),
            other => out.write_char(other),
        }
        .map_err(Error::from)?;
    }
    Ok(())
}
