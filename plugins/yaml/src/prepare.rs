//! Checks a text against the limits, and gives each of its anchors a name of its own.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Write as _};

use crate::events::{Event, EventKind, Events};

/// The most tables and lists inside each other. `yaml_serde` has the same limit, but only checks it after parsing.
const MAX_DEPTH: usize = 128;

/// The most that all aliases of a text can repeat.
const MAX_REPEATED: Size = Size { values: 1_000_000, bytes: 16 << 20 };

/// The most `%TAG` directives. The parser compares each of them with all others.
const MAX_DIRECTIVES: usize = 1000;

/// The limit that a text exceeds. It quotes nothing of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitError {
    /// Tables and lists are nested too deep at this line.
    Depth(u64),
    /// The aliases up to this line repeat too much, or one is inside its own anchor.
    Repetition(u64),
    /// The text has too many `%TAG` directives.
    Directives,
}

impl fmt::Display for LimitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Depth(line) => write!(f, "tables and lists are nested more than {MAX_DEPTH} deep (line {line})"),
            Self::Repetition(line) => {
                let (millions, mebibytes) = (MAX_REPEATED.values / 1_000_000, MAX_REPEATED.bytes >> 20);
                write!(f, "aliases repeat more than {millions} million values or {mebibytes} MiB (line {line})")
            }
            Self::Directives => write!(f, "there are more than {MAX_DIRECTIVES} `%TAG` directives"),
        }
    }
}

impl std::error::Error for LimitError {}

#[derive(Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, other: Self) {
        self.values += other.values;
        self.bytes += other.bytes;
    }
}

/// A text that `yaml_serde` can read correctly, with time and memory in proportion to its length.
pub struct Prepared<'text>(Cow<'text, str>);

impl<'text> Prepared<'text> {
    /// Prepares a text. Mistakes in its syntax are left to the deserializer, which stops at the same place.
    ///
    /// # Errors
    ///
    /// The text exceeds a limit.
    pub fn new(text: &'text str) -> Result<Self, LimitError> {
        // The parser would take a byte order mark for indentation.
        let text = text.trim_prefix('\u{feff}');
        if text.matches("%TAG").count() > MAX_DIRECTIVES {
            return Err(LimitError::Directives);
        }
        // Each name leads to the number of its latest anchor, and each number to a size once its value has ended.
        let (mut anchors, mut sizes) = (HashMap::new(), Vec::<Option<Size>>::new());
        let (mut open, mut repeated) = (Vec::<(Option<usize>, Size)>::new(), Size::default());
        let mut renamed = RenamedText { text, done: String::new(), rest: 0 };
        let mut is_any_reused = false;
        for event in Events::new(text).map_while(Result::ok) {
            let number = event.anchor.as_ref().map(|name| {
                is_any_reused |= anchors.insert(name.clone(), sizes.len()).is_some();
                renamed.rename(&event, name, Some(sizes.len()));
                sizes.push(None);
                sizes.len() - 1
            });
            // A directive can make a tag longer than its text.
            let tag = event.tag.as_ref().map_or(0, String::len);
            repeated.bytes += tag.saturating_sub(event.span.len());
            let own = Size { values: 1, bytes: event.span.len() + tag };
            let ended = match &event.kind {
                EventKind::Document => {
                    anchors = HashMap::new();
                    None
                }
                EventKind::List | EventKind::Table if open.len() == MAX_DEPTH => {
                    return Err(LimitError::Depth(event.line));
                }
                EventKind::List | EventKind::Table => {
                    open.push((number, own));
                    None
                }
                EventKind::End => open.pop(),
                EventKind::Scalar { .. } => Some((number, own)),
                EventKind::Alias(name) => {
                    let number = anchors.get(name).copied();
                    renamed.rename(&event, name, number);
                    let size = number.map_or(Some(own), |it| sizes[it]).ok_or(LimitError::Repetition(event.line))?;
                    repeated.add(size);
                    Some((None, size))
                }
            };
            if repeated.values > MAX_REPEATED.values || repeated.bytes > MAX_REPEATED.bytes {
                return Err(LimitError::Repetition(event.line));
            }
            let Some((number, size)) = ended else { continue };
            if let Some(number) = number {
                sizes[number] = Some(size);
            }
            if let Some((_, outer)) = open.last_mut() {
                outer.add(size);
            }
        }
        Ok(Self(if is_any_reused { (renamed.done + &text[renamed.rest..]).into() } else { text.into() }))
    }

    /// Returns the deserializer of the only document, which is also an iterator over all documents.
    pub fn documents(&self) -> yaml_serde::Deserializer<'_> {
        yaml_serde::Deserializer::from_str(&self.0)
    }
}

/// A copy of a text in which anchors and aliases have numbers for names.
struct RenamedText<'text> {
    text: &'text str,
    done: String,
    /// The first byte that hasn't been copied.
    rest: usize,
}

impl RenamedText<'_> {
    /// Replaces the name of an event's anchor or alias. An alias without an anchor gets a name that no anchor has.
    fn rename(&mut self, event: &Event, name: &str, number: Option<usize>) {
        let start = event.span.start + sign_offset(&self.text[event.span.clone()]) + 1;
        self.done += &self.text[self.rest..start];
        let _ = match number {
            Some(number) => write!(self.done, "{number}"),
            None => write!(self.done, "unknown"),
        };
        self.rest = start + name.len();
    }
}

/// Returns where the `&` or `*` is in the text of an event. A tag and comments may come before it.
fn sign_offset(text: &str) -> usize {
    let is_line_end = |c: char| matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}');
    let is_space = |c: char| matches!(c, ' ' | '\t' | '\u{feff}') || is_line_end(c);
    let mut rest = text;
    while let Some(first) = rest.chars().next().filter(|c| matches!(c, '!' | '#')) {
        let is_end = |c: char| if first == '!' { is_space(c) } else { is_line_end(c) };
        rest = rest.trim_start_matches(|c| !is_end(c)).trim_start_matches(is_space);
    }
    text.len() - rest.len()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{documents, from_str};

    #[test]
    fn an_alias_has_the_value_of_the_latest_anchor_of_its_name() {
        for (text, value) in [
            ("[&x 1, &x 2, &y 3, *x]", json!([1, 2, 3, 2])),
            ("[&x 1, *x, &x 2, *x, &y 3, *y]", json!([1, 1, 2, 2, 3, 3])),
            ("[&x [&x é], &y '&x *x', *x]", json!([["é"], "&x *x", "é"])),
            ("- &x a: 1\r\n- !!map # &x\r\n  &x\r\n  b: 2\r\n- &y 3\r\n- *x", json!([{"a": 1}, {"b": 2}, 3, {"b": 2}])),
            ("\u{feff}- &1 a\n- &1 b\n- &0 c\n- *1\n- *0", json!(["a", "b", "c", "b", "c"])),
        ] {
            assert_eq!(from_str::<Value>(text).ok(), Some(value), "{text}");
        }
        for text in ["[&x 1, &x 2, *0]", "[&x 1, &x 2]\n---\n*x"] {
            assert!(documents::<Value>(text).is_err_and(|it| it.to_string().contains("unknown anchor")), "{text}");
        }
    }

    #[test]
    fn a_small_text_cannot_take_much_time_or_memory() {
        let aliases = |value: &str, count: usize| format!("- &a {value}\n- [{}]\n", "*a,".repeat(count));
        let list = format!("[{}]", "1,".repeat(999));
        let tags = format!("%TAG !a! !{}\n---\n[{}]", "x".repeat(20_000), "!a!b 1,".repeat(1000));
        for (text, limit) in [
            (aliases(&list, 1000), None),
            (aliases(&list, 1001), Some(LimitError::Repetition(2))),
            (aliases(&"1".repeat(20_000), 1000), Some(LimitError::Repetition(2))),
            ("&a [*a]".to_owned(), Some(LimitError::Repetition(1))),
            (tags, Some(LimitError::Repetition(3))),
            ("%TAG !a! !b\n".repeat(1001), Some(LimitError::Directives)),
            ("{a: ".repeat(1 << 20), Some(LimitError::Depth(1))),
        ] {
            assert_eq!(Prepared::new(&text).err(), limit, "{text:.40}");
        }
        assert!(from_str::<Value>(&("[".repeat(MAX_DEPTH) + &"]".repeat(MAX_DEPTH))).is_ok());
    }
}
