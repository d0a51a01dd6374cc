//! Shows the warnings that the API server sends with its answer to a write, such as those of Pod Security.

use std::sync::PoisonError;

use http::HeaderMap;

use crate::session::Api;
use crate::truncate::shorten;

/// Limits on the bytes of one warning, and on the number of warnings read from one response.
const MAX_TEXT: usize = 2 << 10;
const MAX_WARNINGS: usize = 20;

impl Api {
    /// Shows the warnings of a response. `what` describes the request, such as "apply Deployment d/web".
    pub(crate) fn show_warnings(&self, what: &str, headers: &HeaderMap) {
        for header in headers.get_all(http::header::WARNING).iter().take(MAX_WARNINGS) {
            let mut text = text_of(&String::from_utf8_lossy(header.as_bytes()));
            shorten(&mut text, MAX_TEXT, &self.ctx.passwords);
            self.warn(&format!("{what}: {text}"));
        }
    }

    /// Shows a warning once for each step, because a dry run gets the same warnings as the write after it.
    pub(crate) fn warn(&self, message: &str) {
        let key = (self.ctx.field_manager.clone(), message.to_owned());
        if self.session.warned.lock().unwrap_or_else(PoisonError::into_inner).insert(key) {
            self.ctx.progress.warning(message);
        }
    }
}

/// Returns the quoted string of a header such as `299 - "text"` (RFC 7234, 5.5), or else all of it.
fn text_of(header: &str) -> String {
    let Some((_, quoted)) = header.split_once('"') else { return header.to_owned() };
    let (mut text, mut chars) = (String::new(), quoted.chars());
    while let Some(next) = chars.next().filter(|next| *next != '"') {
        text.extend(if next == '\\' { chars.next() } else { Some(next) });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_unquoted() {
        assert_eq!(
            text_of(r#"299 - "would violate \"restricted\": a\\b" "a date""#),
            r#"would violate "restricted": a\b"#
        );
        assert_eq!(text_of("no quotes"), "no quotes");
        assert_eq!(text_of("299 - \"cut off\\"), "cut off");
    }
}
