//! Edits of text, one line or one block at a time, that find nothing to do the second time.

use regex_lite::Regex;

use crate::Text;

/// Stand for the bytes 0x80 to 0xFF where they are no part of a UTF-8 character. Unicode leaves these characters to whoever uses them.
const BYTES: std::ops::RangeInclusive<u32> = 0x10_F080..=0x10_F0FF;
const FIRST_BYTE: u32 = 0x10_F000;

/// A file as it lies on a machine, for an edit that leaves every other byte as it is: a comment in Latin-1 as well as a byte-order mark.
///
/// ```
/// # use runbook_sdk::edit::{Original, ensure_line};
/// let original = Original::new(b"# caf\xe9\na=1\n".to_vec())?;
/// let edited = ensure_line(original.text(), Some(&regex_lite::Regex::new("^a=").unwrap()), "a=2");
/// assert_eq!(Original::bytes(&edited), b"# caf\xe9\na=2\n");
/// # Ok::<(), runbook_sdk::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Original {
    text: String,
    /// Begins with a byte-order mark, which is no part of the first line.
    is_marked: bool,
    /// Its lines end in CR alone. In `text`, they end in LF.
    has_bare_returns: bool,
}

impl Original {
    /// Reads the content of a file.
    ///
    /// # Errors
    ///
    /// [`Kind::Conflict`](crate::Kind::Conflict) where it is no text, or one in UTF-16.
    pub fn new(content: Vec<u8>) -> Result<Self, crate::Error> {
        if content.contains(&0) {
            return Err(crate::Error::conflict("it is no text, or one in UTF-16: a line of it cannot be set"));
        }
        let is_marked = content.starts_with(b"\xef\xbb\xbf");
        let mut text = String::with_capacity(content.len());
        for chunk in content[if is_marked { 3 } else { 0 }..].utf8_chunks() {
            for character in chunk.valid().chars() {
                if BYTES.contains(&u32::from(character)) {
                    text.extend(character.encode_utf8(&mut [0; 4]).bytes().map(stand_in));
                } else {
                    text.push(character);
                }
            }
            text.extend(chunk.invalid().iter().copied().map(stand_in));
        }
        let (returns, feeds) = (text.matches('\r').count() - text.matches("\r\n").count(), text.matches('\n').count());
        if feeds > 0 && returns > feeds {
            return Err(crate::Error::conflict(
                "most of its lines end in CR alone, and some in LF: give all the same ending",
            ));
        }
        let has_bare_returns = feeds == 0 && returns > 0;
        Ok(Self { text: if has_bare_returns { text.replace('\r', "\n") } else { text }, is_marked, has_bare_returns })
    }

    /// Its text without a byte-order mark. What is no UTF-8 stands in it as characters that nobody types.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The bytes of a text that was made of [`Original::text`].
    pub fn bytes(text: &str) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(text.len());
        for character in text.chars() {
            match u8::try_from(u32::from(character).wrapping_sub(FIRST_BYTE)) {
                Ok(byte) if byte >= 0x80 => bytes.push(byte),
                _ => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        bytes
    }

    /// The file's new content, of an edit of [`Original::text`].
    ///
    /// # Errors
    ///
    /// [`Kind::Conflict`](crate::Kind::Conflict) where a secret would come into a file that is no UTF-8.
    pub fn edited(&self, edited: Text) -> Result<Edited, crate::Error> {
        let mark = if self.is_marked { "\u{feff}" } else { "" };
        let is_utf8 = !self.text.chars().any(|character| BYTES.contains(&u32::from(character)));
        let edited = match edited.as_plain() {
            _ if !self.has_bare_returns => edited,
            Some(plain) => Text::plain(plain.replace('\n', "\r")),
            None => {
                return Err(crate::Error::conflict(
                    "its lines end in CR alone: for a secret, convert them to LF first",
                ));
            }
        };
        match edited.as_plain() {
            _ if is_utf8 => Ok(Edited::Text(Text::plain(mark).and(edited))),
            Some(plain) => Ok(Edited::Bytes([mark.as_bytes(), &Self::bytes(plain)].concat())),
            None => Err(crate::Error::conflict(
                "it is not UTF-8, and a secret can only be put into a file that is: convert it with iconv first",
            )),
        }
    }
}

fn stand_in(byte: u8) -> char {
    char::from_u32(FIRST_BYTE + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// What a file is to contain after an edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edited {
    /// A text, which may have secrets in it.
    Text(Text),
    /// Bytes that are no UTF-8.
    Bytes(Vec<u8>),
}

/// What marks a block: a comment line with its name before it, and one after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    begin: String,
    end: String,
}

impl Marker {
    /// `# BEGIN name` and `# END name`.
    pub fn new(name: &str) -> Self {
        Self::with_comment(name, "#")
    }

    /// The same with other characters before: `//`, `;`, `--`.
    pub fn with_comment(name: &str, comment: &str) -> Self {
        let name = name.trim_end();
        Self { begin: format!("{comment} BEGIN {name}"), end: format!("{comment} END {name}") }
    }
}

/// Why an edit was not made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EditError {
    /// There is a first marker and no last one, or the other way round, or one of them twice.
    BrokenBlock(String),
}

impl std::fmt::Display for EditError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::BrokenBlock(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for EditError {}

impl From<EditError> for crate::Error {
    fn from(error: EditError) -> Self {
        Self::conflict(error.to_string())
    }
}

/// The text with `line` in it: in place of the last line that `pattern` matches, else appended, unless it is there already.
///
/// Only one line is replaced, and the ends of the other lines (`\r\n` too) stay as they are.
pub fn ensure_line(text: &str, pattern: Option<&Regex>, line: &str) -> String {
    let lines = lines(text);
    let matching = pattern.and_then(|pattern| lines.iter().rposition(|(content, _)| pattern.is_match(content)));
    match matching {
        Some(index) if lines[index].0 == line => text.to_owned(),
        Some(index) => {
            join(lines.iter().enumerate().map(|(i, &(old, end))| (if i == index { line } else { old }, end)))
        }
        None if lines.iter().any(|(content, _)| *content == line) => text.to_owned(),
        None => append(text, line),
    }
}

/// The text without the lines that `pattern` matches.
pub fn remove_lines(text: &str, pattern: &Regex) -> String {
    join(lines(text).into_iter().filter(|(content, _)| !pattern.is_match(content)))
}

/// The text with `content` between the marker's lines: in place of what is between them, else appended. An empty content removes
/// the block with its markers.
///
/// # Errors
///
/// [`EditError::BrokenBlock`] where the markers do not come as a pair: whose lines those are cannot be known.
pub fn ensure_block(text: &str, marker: &Marker, content: &str) -> Result<String, EditError> {
    let lines = lines(text);
    let find = |wanted: &str| -> Vec<usize> {
        lines.iter().enumerate().filter(|(_, (line, _))| line.trim_end() == wanted).map(|(index, _)| index).collect()
    };
    if let Some(line) = content.lines().map(str::trim_end).find(|line| *line == marker.begin || *line == marker.end) {
        return Err(EditError::BrokenBlock(format!("the content has the block's own marker {line:?}: leave it out")));
    }
    let newline = newline(text);
    let mut block = String::new();
    if !content.is_empty() {
        for line in std::iter::once(marker.begin.as_str()).chain(content.lines()).chain([marker.end.as_str()]) {
            block.push_str(line);
            block.push_str(newline);
        }
    }
    match (find(&marker.begin).as_slice(), find(&marker.end).as_slice()) {
        ([], []) if block.is_empty() => Ok(text.to_owned()),
        ([], []) => Ok(append(text, block.trim_end_matches(['\r', '\n']))),
        (&[begin], &[end]) if begin < end => {
            let before = join(lines[..begin].iter().copied());
            let after = join(lines[end + 1..].iter().copied());
            Ok(before + &block + &after)
        }
        (begins, ends) => Err(EditError::BrokenBlock(format!(
            "the markers {:?} ({} times) and {:?} ({} times) do not stand there as one pair: put that right by hand",
            marker.begin,
            begins.len(),
            marker.end,
            ends.len(),
        ))),
    }
}

/// Lines, each with what ends it; the last may have no end.
fn lines(text: &str) -> Vec<(&str, &str)> {
    text.split_inclusive('\n')
        .map(|line| {
            let content = line.strip_suffix('\n').map_or(line, |line| line.trim_suffix('\r'));
            (content, &line[content.len()..])
        })
        .collect()
}

fn join<'a>(lines: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    lines.flat_map(|(content, end)| [content, end]).collect()
}

/// What ends most lines.
fn newline(text: &str) -> &'static str {
    if text.matches("\r\n").count() * 2 > text.matches('\n').count() { "\r\n" } else { "\n" }
}

fn append(text: &str, line: &str) -> String {
    let newline = newline(text);
    let gap = if text.is_empty() || text.ends_with('\n') { "" } else { newline };
    [text, gap, line, newline].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regex(pattern: &str) -> Regex {
        Regex::new(pattern).unwrap()
    }

    /// Makes an edit, and checks that making it again changes nothing.
    fn line(text: &str, pattern: Option<&str>, line: &str) -> String {
        let pattern = pattern.map(regex);
        let once = ensure_line(text, pattern.as_ref(), line);
        assert_eq!(ensure_line(&once, pattern.as_ref(), line), once);
        once
    }

    #[test]
    fn a_line_is_replaced_or_appended() {
        assert_eq!(line("a\nb=1\nc\n", Some("^b="), "b=2"), "a\nb=2\nc\n");
        assert_eq!(line("a\n", Some("^b="), "b=2"), "a\nb=2\n");
        assert_eq!(line("a", None, "b"), "a\nb\n");
        assert_eq!(line("", None, "b"), "b\n");
        assert_eq!(line("b\na\n", None, "b"), "b\na\n");
        assert_eq!(line("b=1\nb=3\n", Some("^b="), "b=2"), "b=1\nb=2\n", "the last one counts for most readers");
        assert_eq!(line("a\r\nb=1\r\n", Some("^b=1$"), "b=2"), "a\r\nb=2\r\n");
    }

    #[test]
    fn one_stray_line_end_does_not_decide() {
        assert_eq!(line("a\nb\r\nc\n", None, "d"), "a\nb\r\nc\nd\n");
        assert_eq!(line("a\r\nb\r\nc\n", None, "d"), "a\r\nb\r\nc\nd\r\n");
    }

    #[test]
    fn every_byte_of_a_file_comes_back() {
        let all: Vec<u8> = (1..=255).collect();
        let private = "\u{10F080}\u{10F0FF}\u{10F07F}".as_bytes().to_vec();
        let marked = b"\xef\xbb\xbfa=1\r\n".to_vec();
        for content in [all, private, marked, b"\xf0\x9f\x8d".to_vec(), Vec::new(), "K\u{fc}che".into()] {
            let original = Original::new(content.clone()).unwrap();
            let back = match original.edited(original.text().into()).unwrap() {
                Edited::Bytes(bytes) => bytes,
                Edited::Text(text) => text.as_plain().unwrap().as_bytes().to_vec(),
            };
            assert_eq!(back, content);
        }
        assert!(Original::new(b"a\0".to_vec()).is_err());
        let latin = Original::new(b"caf\xe9\n".to_vec()).unwrap();
        assert!(latin.edited(Text::plain(latin.text()).and(Text::secret("pw"))).is_err());
        let marked = Original::new(b"\xef\xbb\xbfa=1\n".to_vec()).unwrap();
        assert_eq!(ensure_line(marked.text(), Some(&regex("^a=")), "a=2"), "a=2\n");
    }

    #[test]
    fn a_new_line_that_the_pattern_does_not_match_is_not_added_twice() {
        assert_eq!(line("#Port 22\n", Some("^#Port"), "Port 2222"), "Port 2222\n");
    }

    #[test]
    fn lines_are_removed() {
        assert_eq!(remove_lines("a\nb=1\nc", &regex("^b=")), "a\nc");
    }

    fn block(text: &str, content: &str) -> String {
        let marker = Marker::new("dns");
        let once = ensure_block(text, &marker, content).unwrap();
        assert_eq!(ensure_block(&once, &marker, content).unwrap(), once);
        once
    }

    #[test]
    fn a_block_is_put_in_replaced_and_removed() {
        let with = block("a\n", "x\ny\n");
        assert_eq!(with, "a\n# BEGIN dns\nx\ny\n# END dns\n");
        assert_eq!(block(&(with.clone() + "z\n"), "new"), "a\n# BEGIN dns\nnew\n# END dns\nz\n");
        assert_eq!(block(&with, ""), "a\n");
        assert_eq!(block("a", "x"), "a\n# BEGIN dns\nx\n# END dns\n");
        assert_eq!(block("a\r\n", "x"), "a\r\n# BEGIN dns\r\nx\r\n# END dns\r\n");
    }

    #[test]
    fn a_broken_block_is_left_alone() {
        let marker = Marker::new("dns");
        for broken in ["# BEGIN dns\n", "# END dns\n# BEGIN dns\n", "# BEGIN dns\n# BEGIN dns\n# END dns\n"] {
            assert!(ensure_block(broken, &marker, "x").is_err(), "{broken}");
        }
    }
}
