//! Maps positions inside a TOML string to positions in the file.

use std::ops::Range;

use crate::diagnostic::{Diagnostic, Source};
use crate::expr::syntax::SyntaxError;
use crate::syntax::Reporter;

/// A string in the file. Reports diagnostics at byte ranges inside of that string.
pub(super) struct StringInFile<'p> {
    pub(super) r: &'p Reporter<'p>,
    pub(super) span: &'p Range<usize>,
    pub(super) text: &'p str,
}

impl StringInFile<'_> {
    pub(super) fn syntax(&self, offset: usize, error: SyntaxError) {
        let range = error.range.start + offset..error.range.end + offset;
        self.report(range, Diagnostic::error("expression", error.message).maybe_help(error.help));
    }

    pub(super) fn report(&self, range: Range<usize>, diagnostic: Diagnostic) {
        let span = inner_span(&self.r.source, self.span, self.text, &range).unwrap_or_else(|| self.span.clone());
        self.r.report(&span, diagnostic);
    }
}

/// Maps a range within a string to its span in the file. Returns `None` if the string is written with escapes.
pub(super) fn inner_span(
    source: &Source,
    span: &Range<usize>,
    text: &str,
    range: &Range<usize>,
) -> Option<Range<usize>> {
    let raw = source.text.get(span.clone())?;
    let quotes = if raw.starts_with("\"\"\"") || raw.starts_with("'''") { 3 } else { 1 };
    let mut start = quotes;
    if quotes == 3 {
        let rest = &raw[3..];
        start += if rest.starts_with("\r\n") { 2 } else { usize::from(rest.starts_with('\n')) };
    }
    let inner = raw.get(start..raw.len().checked_sub(quotes)?)?;
    (inner == text).then(|| span.start + start + range.start..span.start + start + range.end)
}
