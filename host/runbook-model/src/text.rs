//! Decodes text files that people edit: runbooks, inventories, secrets, templates and manifests.
//!
//! Editors add byte-order marks, use different line endings and write UTF-16. None of that is part of the author's
//! text.

use std::fmt;

/// The error for bytes that aren't valid text, with the position of the first invalid byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotText {
    /// The number of the line, from 1.
    pub line: usize,
    /// The position of the byte within the line, from 1.
    pub byte: usize,
    /// The encoding that the bytes were read in.
    encoding: Encoding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, byte, encoding } = self;
        match encoding {
            // The byte itself isn't shown, because it may be part of a password.
            Encoding::Utf8 => write!(
                f,
                "byte {byte} of line {line} is not UTF-8 (an umlaut or accent in Latin-1 or Windows-1252?): \
                 save the file as UTF-8"
            ),
            Encoding::Utf16 => write!(f, "it begins as UTF-16 and breaks off in line {line}: save the file as UTF-8"),
        }
    }
}

impl std::error::Error for NotText {}

/// Decodes a file as UTF-8 or UTF-16, with or without a byte-order mark. The result has no such mark, and its lines end
/// with `\n`.
///
/// # Errors
///
/// The bytes are valid in neither encoding.
pub fn read(bytes: &[u8]) -> Result<String, NotText> {
    let text = match utf16(bytes) {
        Some((units, rest)) => {
            let decoded: Result<String, _> = char::decode_utf16(units).collect();
            match decoded {
                Ok(text) if rest.is_empty() => text,
                _ => return Err(broken_utf16(bytes)),
            }
        }
        None => {
            let bytes = bytes.trim_prefix(b"\xef\xbb\xbf");
            std::str::from_utf8(bytes).map_err(|error| not_utf8(bytes, error.valid_up_to()))?.to_owned()
        }
    };

    Ok(match (text.contains("\r\n"), text.contains('\n')) {
        (true, _) => text.replace("\r\n", "\n"),
        (false, true) => text,
        (false, false) => text.replace('\r', "\n"),
    })
}

/// Splits UTF-16 text into its code units, without the byte-order mark, and any leftover byte. `None` if the text isn't
/// UTF-16.
fn utf16(bytes: &[u8]) -> Option<(Vec<u16>, &[u8])> {
    let (bytes, read): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        // Without a mark, UTF-16 is recognised by the zero bytes of the ASCII characters that make up most of such
        // files.
        _ => {
            let (pairs, _) = bytes.as_chunks::<2>();
            let zeros = |place: usize| pairs.iter().filter(|pair| pair[place] == 0).count();
            let (first, second) = (zeros(0), zeros(1));
            match pairs.len() {
                0 | 1 => return None,
                all if first == 0 && second * 2 > all => (bytes, u16::from_le_bytes),
                all if second == 0 && first * 2 > all => (bytes, u16::from_be_bytes),
                _ => return None,
            }
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    Some((pairs.iter().map(|pair| read(*pair)).collect(), rest))
}

fn not_utf8(bytes: &[u8], at: usize) -> NotText {
    let before = &bytes[..at];
    let line_start = memchr::memrchr(b'\n', before).map_or(0, |end| end + 1);
    NotText {
        line: 1 + memchr::memchr_iter(b'\n', before).count(),
        byte: 1 + at - line_start,
        encoding: Encoding::Utf8,
    }
}

fn broken_utf16(bytes: &[u8]) -> NotText {
    let (units, _) = utf16(bytes).unwrap_or_default();
    let whole = char::decode_utf16(units).map_while(Result::ok);
    NotText { line: 1 + whole.filter(|c| *c == '\n').count(), byte: 0, encoding: Encoding::Utf16 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Küche\"\nscript = \"\"\"\nmkdir a\n\"\"\"\n# 🍓\n";

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_text_is_the_same_however_it_is_saved() {
        let windows = TEXT.replace('\n', "\r\n");
        for text in [TEXT, &windows, &TEXT.replace('\n', "\r")] {
            let marked = format!("\u{feff}{text}");
            let forms = [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                utf16(text, u16::to_le_bytes),
                utf16(text, u16::to_be_bytes),
            ];
            for form in forms {
                assert_eq!(read(&form).as_deref(), Ok(TEXT), "{form:?}");
            }
        }
    }

    #[test]
    fn little_and_odd_texts_are_left_as_they_are() {
        for text in ["", "a", "\0", "ab", "a\0b", "\u{1}\0", "a\n\r", "x\ty", "a\u{feff}b"] {
            assert_eq!(read(text.as_bytes()).as_deref(), Ok(text), "{text:?}");
        }
        assert_eq!(read(b"\xef\xbb\xbf").as_deref(), Ok(""));
        assert_eq!(read(b"\xff\xfe").as_deref(), Ok(""));
    }

    #[test]
    fn what_is_no_text_is_said_with_its_place() {
        let error = read(b"a = 1\n# caf\xe9\n").expect_err("Latin-1");
        assert_eq!((error.line, error.byte), (2, 6));
        assert!(error.to_string().starts_with("byte 6 of line 2 is not UTF-8"), "{error}");
        let with_mark = read(b"\xef\xbb\xbfcaf\xe9").expect_err("Latin-1");
        assert_eq!((with_mark.line, with_mark.byte), (1, 4));
        let cut = [&utf16("\u{feff}a\nb", u16::to_le_bytes)[..], b"c"].concat();
        assert!(read(&cut).expect_err("half a character").to_string().contains("breaks off in line 2"));
        assert!(read(b"\xff\xfea\0\0\xd8").is_err(), "half a pair");
    }
}
