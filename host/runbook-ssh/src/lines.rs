//! What a command writes, line by line, for whoever watches; and where output may be cut.
//!
//! Secrets are taken out of output later, and nobody finds one of which the cut has left a half. So all that is cut, is cut at line ends.

use std::time::Instant;

use memchr::{memchr2, memrchr2};
use runbook_traits::backend::Progress;

/// Bytes: longer lines are not shown.
const LONGEST_LINE: usize = 4 << 10;
/// Bytes of lines that are told as they come. Nobody reads more as it rushes by, and each line is kept in the journal.
const AT_ONCE: u64 = 256 << 10;
/// Bytes a second that may follow them, so that a long command still shows where it is.
const A_SECOND: u64 = 256;
/// Bytes that a line costs besides.
const EACH: u64 = 128;

/// Where the first line ends. A program also ends one to write over it, as progress bars do.
pub(crate) fn first_end(bytes: &[u8]) -> Option<usize> {
    memchr2(b'\n', b'\r', bytes).map(|end| end + 1)
}

/// Where the last line ends that has an end.
pub(crate) fn last_end(bytes: &[u8]) -> Option<usize> {
    memrchr2(b'\n', b'\r', bytes).map(|end| end + 1)
}

/// Cuts a stream into lines for whoever watches.
#[derive(Default)]
pub(crate) struct Lines {
    line: Vec<u8>,
    /// The beginning of the line was dropped, and so is the rest.
    is_cut: bool,
    /// What the lines cost that were told.
    told: u64,
    since: Option<Instant>,
}

impl Lines {
    pub(crate) fn push(&mut self, mut data: &[u8], progress: &dyn Progress) {
        if !self.may_be_told() {
            let rest = self.skip(data, last_end(data));
            self.line.extend_from_slice(rest);
            return;
        }
        if self.is_cut {
            data = self.skip(data, first_end(data));
        }
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                self.finish(progress);
            } else if self.line.len() > LONGEST_LINE {
                self.cut(progress);
            }
        }
    }

    /// Forgets the line so far. Gives what comes behind its end.
    fn skip<'a>(&mut self, data: &'a [u8], end: Option<usize>) -> &'a [u8] {
        self.line.clear();
        self.is_cut = end.is_none();
        &data[end.unwrap_or(data.len())..]
    }

    /// Makes room where a line does not end.
    fn cut(&mut self, progress: &dyn Progress) {
        let rest = match last_end(&self.line) {
            Some(end) => self.line.split_off(end),
            None => {
                self.is_cut = true;
                let limit = LONGEST_LINE >> 10;
                self.line = format!("[runbook: a line of more than {limit} KiB left out here]").into_bytes();
                Vec::new()
            }
        };
        self.finish(progress);
        self.line = rest;
    }

    pub(crate) fn finish(&mut self, progress: &dyn Progress) {
        let line = String::from_utf8_lossy(&self.line);
        let line = line.trim_end_matches(['\n', '\r']);
        if !line.is_empty() {
            self.told += line.len() as u64 + EACH;
            progress.line(line);
        }
        self.line.clear();
    }

    fn may_be_told(&mut self) -> bool {
        if self.told < AT_ONCE {
            return true;
        }
        let seconds = self.since.get_or_insert_with(Instant::now).elapsed().as_secs();
        self.told < AT_ONCE + seconds * A_SECOND
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Default)]
    struct Seen(Mutex<Vec<String>>);

    impl Progress for Seen {
        fn progress(&self, _: &str, _: u64, _: Option<u64>, _: &str) {}
        fn line(&self, line: &str) {
            self.0.lock().expect("not poisoned").push(line.to_owned());
        }
        fn took_over(&self, _: &str, _: &str, _: u32) {}
    }

    #[test]
    fn a_flood_is_not_told_line_by_line() {
        let (seen, mut lines) = (Seen::default(), Lines::default());
        for n in 0..200_000 {
            lines.push(format!("{n}\n").as_bytes(), &seen);
        }
        let told = seen.0.lock().expect("not poisoned");
        assert_eq!(told[..3], ["0", "1", "2"]);
        let most = usize::try_from(AT_ONCE / EACH).expect("small");
        assert!(told.len() > most / 2 && told.len() < 2 * most, "{}", told.len());
    }

    #[test]
    fn no_half_of_a_secret_is_told() {
        let (long, note) = ("x".repeat(LONGEST_LINE - 3), "[runbook: a line of more than 4 KiB left out here]");
        let text = format!("first\n{long}hunter2 and {long}hunter2\nlast hunter2\n");
        for piece in [1, 7, 1000, 4096] {
            let (seen, mut lines) = (Seen::default(), Lines::default());
            text.as_bytes().chunks(piece).for_each(|data| lines.push(data, &seen));
            lines.finish(&seen);
            assert_eq!(*seen.0.lock().expect("not poisoned"), ["first", note, "last hunter2"], "{piece}");
        }
    }

    #[test]
    fn a_progress_bar_is_told_as_it_grows() {
        let (seen, mut lines) = (Seen::default(), Lines::default());
        for n in 0..2000 {
            lines.push(format!("\r{n} of 2000").as_bytes(), &seen);
        }
        lines.finish(&seen);
        let told = seen.0.lock().expect("not poisoned");
        assert!(told.len() > 3 && told.iter().all(|line| line.ends_with(" of 2000")), "{told:?}");
    }

    #[test]
    fn a_line_that_began_in_a_flood_is_not_told() {
        let (seen, mut lines) = (Seen::default(), Lines { told: u64::MAX, ..Lines::default() });
        lines.push(b"one\nhun", &seen);
        lines.push(b"ter", &seen);
        lines.told = 0;
        lines.push(b"2\ntwo\n", &seen);
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["two"]);
    }
}
