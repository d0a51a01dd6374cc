//! Collects output of unknown size: in memory while it is small, and then in an unnamed temporary file on the
//! controller.
//!
//! Long output can be truncated if it isn't needed in full. Its beginning and end are kept, and a line between them
//! says how much is missing.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use crate::protocol::lines::{first_end, last_end};

/// The number of bytes of each stream that are kept in memory.
const IN_MEMORY: usize = 1 << 20;
/// The number of bytes at the end that are available for messages.
const TAIL: usize = 1 << 10;
/// The number of bytes that are kept from the beginning of truncated output.
const FIRST: usize = 16 << 10;
/// The number of bytes that are kept from the end of truncated output, where a command usually reports its result.
const LAST: usize = 64 << 10;

/// Collects one output stream.
#[derive(Default)]
pub(crate) struct Spool {
    memory: Vec<u8>,
    /// The whole output, once it is too large for memory.
    file: Option<File>,
    size: u64,
    /// The last bytes, if `memory` no longer has them.
    last: Vec<u8>,
    /// True if the output is truncated. Then `memory` has only the first bytes, and `last` the last ones.
    is_cut: bool,
}

impl Spool {
    pub(crate) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.size += bytes.len() as u64;
        if self.is_cut {
            self.keep_last(bytes);
            return Ok(());
        }
        if self.file.is_none() && self.memory.len() + bytes.len() > IN_MEMORY {
            let mut file = tempfile::tempfile()?;
            file.write_all(&self.memory)?;
            let memory = std::mem::take(&mut self.memory);
            self.keep_last(&memory);
            self.file = Some(file);
        }
        match &mut self.file {
            Some(file) => {
                file.write_all(bytes)?;
                self.keep_last(bytes);
            }
            None => self.memory.extend_from_slice(bytes),
        }
        Ok(())
    }

    /// Appends bytes, and truncates the output. From then on, further output needs no more space.
    pub(crate) fn cut(&mut self, bytes: &[u8]) -> io::Result<()> {
        if !self.is_cut {
            match self.file.take() {
                Some(mut file) => {
                    file.seek(SeekFrom::Start(0))?;
                    file.take(FIRST as u64).read_to_end(&mut self.memory)?;
                }
                None => {
                    let memory = std::mem::take(&mut self.memory);
                    self.keep_last(&memory);
                    self.memory = memory[..memory.len().min(FIRST)].to_vec();
                }
            }
            if let Some(missing) = FIRST.checked_sub(self.memory.len()) {
                self.memory.extend_from_slice(&bytes[..missing.min(bytes.len())]);
            }
            self.is_cut = true;
        }
        self.push(bytes)
    }

    /// Appends to `last`. Its front is only dropped now and then, so that each byte is moved at most once.
    fn keep_last(&mut self, bytes: &[u8]) {
        let bytes = &bytes[bytes.len().saturating_sub(LAST)..];
        if self.last.len() + bytes.len() > 2 * LAST {
            self.last.drain(..(self.last.len() + bytes.len() - LAST).min(self.last.len()));
        }
        self.last.extend_from_slice(bytes);
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the bytes that are in memory: all of them, unless there are very many.
    pub(crate) fn head(&self) -> &[u8] {
        &self.memory
    }

    /// Returns the last bytes.
    pub(crate) fn tail(&self) -> &[u8] {
        let end = if self.file.is_some() || self.is_cut { &self.last } else { &self.memory };
        &end[end.len().saturating_sub(TAIL)..]
    }

    /// Returns the last whole lines, for messages.
    pub(crate) fn last_lines(&self) -> &[u8] {
        let tail = self.tail();
        if self.size <= TAIL as u64 {
            return tail;
        }
        &tail[first_end(tail).unwrap_or(tail.len())..]
    }

    /// Returns the whole output, or its beginning and end if it was truncated.
    pub(crate) fn into_bytes(self) -> io::Result<Vec<u8>> {
        if self.is_cut {
            return Ok(joined(&self.memory, &self.last[self.last.len().saturating_sub(LAST)..], self.size));
        }
        let Some(mut file) = self.file else {
            return Ok(self.memory);
        };
        file.seek(SeekFrom::Start(0))?;
        let mut bytes = Vec::with_capacity(usize::try_from(self.size).unwrap_or_default());
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// Joins the whole lines at the beginning and end of an output of `size` bytes, with a note on how much is missing.
fn joined(first: &[u8], last: &[u8], size: u64) -> Vec<u8> {
    let first = &first[..last_end(first).unwrap_or(0)];
    let last = &last[first_end(last).unwrap_or(last.len())..];
    let left_out = size.saturating_sub((first.len() + last.len()) as u64);
    let line_end = if first.ends_with(b"\n") { "" } else { "\n" };
    let between = format!("{line_end}[runbook: {left_out} bytes of output left out here]\n");
    [first, between.as_bytes(), last].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_everything_in_order() {
        let mut spool = Spool::default();
        let mut expected = Vec::new();
        for n in 0..300u32 {
            let chunk = vec![n.to_le_bytes()[0]; 9_000];
            spool.push(&chunk).expect("the temporary directory is writable");
            expected.extend_from_slice(&chunk);
            assert_eq!(spool.tail(), &expected[expected.len() - TAIL..]);
        }
        assert_eq!(spool.size(), expected.len() as u64);
        assert!(spool.file.is_some() && spool.memory.is_empty());
        assert_eq!(spool.into_bytes().expect("it can be read back"), expected);
    }

    #[test]
    fn the_last_lines_are_whole() {
        for (lines, wanted) in [(3, 3), (200, 113)] {
            let text: String = (0..lines).map(|n| format!("line {n:03}\n")).collect();
            let mut spool = Spool::default();
            spool.push(text.as_bytes()).expect("in memory");
            let last = String::from_utf8(spool.last_lines().to_vec()).expect("a text");
            assert!(last.starts_with("line ") && text.ends_with(&last));
            assert_eq!(last.lines().count(), wanted);
        }
        let mut spool = Spool::default();
        spool.push(&[b'x'; 2 * TAIL]).expect("in memory");
        assert_eq!(spool.last_lines(), b"");
    }

    /// Spools the text in chunks of `piece` bytes, and truncates it from the first chunk that exceeds `most`.
    fn cut(text: &[u8], piece: usize, most: usize) -> Vec<u8> {
        let mut spool = Spool::default();
        for piece in text.chunks(piece) {
            let is_long = spool.size() + piece.len() as u64 > most as u64;
            if is_long { spool.cut(piece) } else { spool.push(piece) }.expect("the temporary directory is writable");
            assert!(spool.memory.len() <= IN_MEMORY && spool.last.len() <= 2 * LAST);
        }
        spool.into_bytes().expect("it can be read back")
    }

    #[test]
    fn what_is_cut_has_its_beginning_and_its_end_and_says_what_is_missing() {
        let lines: String = (0..400_000).map(|n| format!("line {n}\n")).collect();
        let whole = lines.len();
        for (piece, most) in [(1 << 15, 1 << 20), (100_000, 2 << 20), (whole, 1000), (777, 0)] {
            let text = String::from_utf8(cut(lines.as_bytes(), piece, most)).expect("a text");
            assert!(text.starts_with("line 0\nline 1\n") && text.ends_with("\nline 399999\n"), "{piece}");
            assert!(text.len() < FIRST + LAST + 100, "{}", text.len());
            let (first, rest) = text.split_once("[runbook: ").expect("it says so");
            let (left_out, last) = rest.split_once(" bytes of output left out here]\n").expect("it says how much");
            assert!(first.ends_with('\n') && last.starts_with("line "));
            assert_eq!(left_out.parse::<usize>().expect("a number") + first.len() + last.len(), whole);
        }
    }

    #[test]
    fn no_half_of_a_secret_is_left_where_it_is_cut() {
        // Every possible cut falls inside a secret.
        let long = "hunter2".repeat(200_000);
        for (text, first, last) in [
            (long.clone(), "", ""),
            (format!("{long}\n"), "", ""),
            (format!("first\n{long}\nlast"), "first\n", "last"),
            (format!("10%\r20%\r{long}\r99%\r100%\n"), "10%\r20%\r", "99%\r100%\n"),
        ] {
            let cut = String::from_utf8(cut(text.as_bytes(), 1 << 15, 1 << 20)).expect("a text");
            let left_out = text.len() - first.len() - last.len();
            let line_end = if first.ends_with('\n') { "" } else { "\n" };
            let note = format!("{line_end}[runbook: {left_out} bytes of output left out here]\n");
            assert_eq!(cut, format!("{first}{note}{last}"));
        }
    }
}
