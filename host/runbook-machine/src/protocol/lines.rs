//! Splits a command's output into lines for live display, and finds the places at which output may be cut.
//!
//! Secrets are redacted later, and half of a secret wouldn't be recognised. So output is only ever cut at line ends.

use std::time::Instant;

use memchr::{memchr2, memrchr2};
use runbook_traits::backend::Progress;

/// The longest line in bytes that is shown.
const LONGEST_LINE: usize = 4 << 10;
/// The number of bytes that are shown without throttling. Nobody can read more as it scrolls by, and each line is
/// stored in the journal.
const BURST_BYTES: u64 = 256 << 10;
/// The bytes per second that are shown after that, so that a long command still shows its progress.
const BYTES_PER_SECOND: u64 = 256;
/// The overhead in bytes that is counted for each line.
const LINE_OVERHEAD: u64 = 128;

/// Returns the position after the first line end. A carriage return counts as one, because progress bars use it.
pub(crate) fn first_end(bytes: &[u8]) -> Option<usize> {
    memchr2(b'\n', b'\r', bytes).map(|end| end + 1)
}

/// Returns the position after the last line end.
pub(crate) fn last_end(bytes: &[u8]) -> Option<usize> {
    memrchr2(b'\n', b'\r', bytes).map(|end| end + 1)
}

/// Splits a stream into lines, and reports them as progress.
#[derive(Default)]
pub(crate) struct LineReporter {
    line: Vec<u8>,
    /// True if the beginning of the current line was dropped, so that its rest must be dropped too.
    is_cut: bool,
    /// The bytes reported so far, including the overhead for each line.
    reported: u64,
    since: Option<Instant>,
}

impl LineReporter {
    pub(crate) fn push(&mut self, mut data: &[u8], progress: &dyn Progress) {
        if !self.may_report() {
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

    /// Drops the current line, and returns the part of `data` after its end.
    fn skip<'a>(&mut self, data: &'a [u8], end: Option<usize>) -> &'a [u8] {
        self.line.clear();
        self.is_cut = end.is_none();
        &data[end.unwrap_or(data.len())..]
    }

    /// Shortens the buffer when a line has grown too long.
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
            self.reported += line.len() as u64 + LINE_OVERHEAD;
            progress.line(line);
        }
        self.line.clear();
    }

    fn may_report(&mut self) -> bool {
        if self.reported < BURST_BYTES {
            return true;
        }
        let seconds = self.since.get_or_insert_with(Instant::now).elapsed().as_secs();
        self.reported < BURST_BYTES + seconds * BYTES_PER_SECOND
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
        let (seen, mut lines) = (Seen::default(), LineReporter::default());
        for n in 0..200_000 {
            lines.push(format!("{n}\n").as_bytes(), &seen);
        }
        let reported = seen.0.lock().expect("not poisoned");
        assert_eq!(reported[..3], ["0", "1", "2"]);
        let most = usize::try_from(BURST_BYTES / LINE_OVERHEAD).expect("small");
        assert!(reported.len() > most / 2 && reported.len() < 2 * most, "{}", reported.len());
    }

    #[test]
    fn no_half_of_a_secret_is_told() {
        let (long, note) = ("x".repeat(LONGEST_LINE - 3), "[runbook: a line of more than 4 KiB left out here]");
        let text = format!("first\n{long}hunter2 and {long}hunter2\nlast hunter2\n");
        for piece in [1, 7, 1000, 4096] {
            let (seen, mut lines) = (Seen::default(), LineReporter::default());
            text.as_bytes().chunks(piece).for_each(|data| lines.push(data, &seen));
            lines.finish(&seen);
            assert_eq!(*seen.0.lock().expect("not poisoned"), ["first", note, "last hunter2"], "{piece}");
        }
    }

    #[test]
    fn a_progress_bar_is_told_as_it_grows() {
        let (seen, mut lines) = (Seen::default(), LineReporter::default());
        for n in 0..2000 {
            lines.push(format!("\r{n} of 2000").as_bytes(), &seen);
        }
        lines.finish(&seen);
        let reported = seen.0.lock().expect("not poisoned");
        assert!(reported.len() > 3 && reported.iter().all(|line| line.ends_with(" of 2000")), "{reported:?}");
    }

    #[test]
    fn a_line_that_began_in_a_flood_is_not_told() {
        let (seen, mut lines) = (Seen::default(), LineReporter { reported: u64::MAX, ..LineReporter::default() });
        lines.push(b"one\nhun", &seen);
        lines.push(b"ter", &seen);
        lines.reported = 0;
        lines.push(b"2\ntwo\n", &seen);
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["two"]);
    }
}
