//! Finds a command's output in what a helper shell writes.
//!
//! Each command has a nonce that it never sees. The shell writes marks, from the nonce to the end of the line, around the
//! command's output on both streams. A mark holds no other line end: some shells write line by line, and what else writes to
//! the stream at that moment must not come in between. Whatever stands before the start mark is noise and is dropped; whatever stands between
//! start and end is the command's, byte for byte, whatever it looks like. The worker writes nothing to standard error for what says nothing
//! there: it ends with the mark `A` in place of `E`.

use std::io;
use std::sync::Arc;

use memchr::{memchr, memmem};
use runbook_traits::backend::Progress;

use crate::lines::Lines;
use crate::spool::Spool;

/// Bytes: a longer mark is not one of ours.
const LONGEST_MARK: usize = 4 << 10;
/// Bytes before the start mark that are kept for messages.
const NOISE: usize = 1 << 10;
/// Bytes behind the last frame that are kept for those who follow: their answers are read as soon as it has ended on both streams.
const LONGEST_REST: usize = 8 << 20;

/// What one command gave.
#[derive(Default)]
pub(crate) struct Frame {
    /// Standard output.
    pub(crate) stdout: Spool,
    /// Standard error.
    pub(crate) stderr: Spool,
    /// As the shell's `$?` says.
    pub(crate) status: i32,
    /// The parts of a pipeline that failed, by their place.
    pub(crate) failed_parts: Vec<(usize, i32)>,
    /// Why the shell did not even start it.
    pub(crate) refused: Option<String>,
    /// Whether it was started.
    pub(crate) started: bool,
    /// The last of what was written before it was started.
    pub(crate) noise: Vec<u8>,
    /// Its processes, as far as they said so.
    pub(crate) pids: Vec<u32>,
    /// The folder of its temporary files.
    pub(crate) folder: Option<String>,
    /// Nothing of it comes on standard error.
    silent: bool,
}

/// How to read one frame.
pub(crate) struct FrameSpec {
    /// Its nonce.
    pub(crate) nonce: String,
    /// Told every line.
    pub(crate) follow: Option<Arc<dyn Progress>>,
    /// What happens to a long output.
    pub(crate) room: Room,
    /// Standard output is passed on and not kept.
    pub(crate) pass_on: bool,
}

/// How much a command may write to each stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    /// So many bytes: at more it is stopped.
    Most(u64),
    /// So many bytes: what is longer is cut, and the command goes on.
    Cut(u64),
}

/// Why reading cannot go on.
pub(crate) enum FrameError {
    /// More output than the limit.
    TooMuch { limit: u64 },
    /// The controller's temporary directory does not take it.
    Spool(io::Error),
    /// Not what a helper shell writes.
    Garbled,
    /// Processes of an earlier command still hold the shell's output. Nothing was run.
    Stale,
}

/// Reads the frames of several commands from both streams of a shell.
pub(crate) struct Frames {
    specs: Vec<FrameSpec>,
    needles: Vec<Vec<u8>>,
    frames: Vec<Frame>,
    streams: [Stream; 2],
    /// Output to pass on.
    pub(crate) passed_on: Vec<Vec<u8>>,
    /// What comes behind the last frame belongs to somebody.
    pub(crate) is_followed: bool,
}

#[derive(Default)]
struct Stream {
    carry: Vec<u8>,
    at: usize,
    started: bool,
    lines: Lines,
}

impl Frames {
    pub(crate) fn new(specs: Vec<FrameSpec>) -> Self {
        let needles = specs.iter().map(|spec| format!("{} ", spec.nonce).into_bytes()).collect();
        let frames = specs.iter().map(|_| Frame::default()).collect();
        Self { specs, needles, frames, streams: Default::default(), passed_on: Vec::new(), is_followed: false }
    }

    /// The command that is running: the first that has not ended on both streams.
    pub(crate) fn current(&self) -> usize {
        self.streams[0].at.min(self.streams[1].at)
    }

    /// Whether every command has ended.
    pub(crate) fn is_done(&self) -> bool {
        self.current() == self.specs.len()
    }

    pub(crate) fn frame(&self, index: usize) -> Option<&Frame> {
        self.frames.get(index)
    }

    /// What came behind the last frame.
    pub(crate) fn rest(&mut self) -> [Vec<u8>; 2] {
        [0, 1].map(|which| std::mem::take(&mut self.streams[which].carry))
    }

    pub(crate) fn into_frames(self) -> Vec<Frame> {
        self.frames
    }

    /// Takes bytes of standard output (0) or standard error (1).
    pub(crate) fn push(&mut self, which: usize, bytes: &[u8]) -> Result<(), FrameError> {
        self.streams[which].carry.extend_from_slice(bytes);
        loop {
            let at = self.streams[which].at;
            if at == self.needles.len() {
                if !self.is_followed {
                    self.streams[which].carry.clear();
                }
                return self.fits(which);
            }
            // What comes on standard error may be of a later one: then those before it said nothing there.
            let ahead = if which == 1 && !self.streams[1].started { self.needles.len() } else { at + 1 };
            let carry = &self.streams[which].carry;
            let marks = (at..ahead).filter_map(|at| Some((at, memmem::find(carry, &self.needles[at])?)));
            let next = marks.min_by_key(|(_, found)| *found);
            let Some((at, found)) = next else {
                if self.is_followed && which == 1 && !self.streams[1].started {
                    // The last one may turn out to have said nothing here.
                    return self.fits(which);
                }
                let starts = self.needles[at..ahead].iter().map(|needle| possible_start(carry, needle));
                let keep = starts.max().unwrap_or(0);
                let rest = self.streams[which].carry.split_off(carry.len() - keep);
                let data = std::mem::replace(&mut self.streams[which].carry, rest);
                self.data(which, at, &data)?;
                return Ok(());
            };
            self.streams[which].at = at;
            let length = self.needles[at].len();
            let Some(end) = memchr(b'\n', &carry[found + length..]) else {
                return if carry.len() - found > LONGEST_MARK { Err(FrameError::Garbled) } else { Ok(()) };
            };
            let mark = String::from_utf8_lossy(&carry[found + length..found + length + end]).into_owned();
            let rest = self.streams[which].carry.split_off(found + length + end + 1);
            let mut data = std::mem::replace(&mut self.streams[which].carry, rest);
            data.truncate(found);
            self.data(which, at, &data)?;
            self.mark(which, at, &mark)?;
        }
    }

    /// Whether what belongs to nobody yet is no more than a helper shell may say there.
    fn fits(&self, which: usize) -> Result<(), FrameError> {
        if self.streams[which].carry.len() > LONGEST_REST { Err(FrameError::Garbled) } else { Ok(()) }
    }

    fn data(&mut self, which: usize, at: usize, data: &[u8]) -> Result<(), FrameError> {
        if data.is_empty() {
            return Ok(());
        }
        let (frame, spec, stream) = (&mut self.frames[at], &self.specs[at], &mut self.streams[which]);
        if !stream.started {
            frame.noise.extend_from_slice(&data[data.len().saturating_sub(NOISE)..]);
            let surplus = frame.noise.len().saturating_sub(NOISE);
            frame.noise.drain(..surplus);
            return Ok(());
        }
        if let Some(progress) = &spec.follow {
            stream.lines.push(data, progress.as_ref());
        }
        if which == 0 && spec.pass_on {
            self.passed_on.push(data.to_vec());
            return Ok(());
        }
        let spool = if which == 0 { &mut frame.stdout } else { &mut frame.stderr };
        let size = spool.size() + data.len() as u64;
        match spec.room {
            Room::Most(limit) if size > limit => return Err(FrameError::TooMuch { limit }),
            Room::Cut(limit) if size > limit => spool.cut(data),
            Room::Most(_) | Room::Cut(_) => spool.push(data),
        }
        .map_err(FrameError::Spool)
    }

    fn mark(&mut self, which: usize, at: usize, mark: &str) -> Result<(), FrameError> {
        let (frame, stream) = (&mut self.frames[at], &mut self.streams[which]);
        let (kind, rest) = mark.split_at_checked(1).ok_or(FrameError::Garbled)?;
        let rest = rest.trim_start();
        match kind {
            "S" => {
                stream.started = true;
                frame.started = true;
                frame.pids.extend(rest.parse().ok().filter(|pid: &u32| *pid > 1));
            }
            "Q" => frame.pids.extend(rest.parse().ok().filter(|pid: &u32| *pid > 1)),
            "D" => frame.folder = Some(rest.to_owned()),
            "F" => frame.refused = Some(rest.to_owned()),
            "P" => {
                let (place, status) = rest.split_once(' ').ok_or(FrameError::Garbled)?;
                let status = status.parse().map_err(|_| FrameError::Garbled)?;
                if status != 0 {
                    frame.failed_parts.push((place.parse().map_err(|_| FrameError::Garbled)?, status));
                }
            }
            "E" | "A" => {
                frame.silent = kind == "A";
                frame.status = rest.parse().map_err(|_| FrameError::Garbled)?;
                if let Some(progress) = &self.specs[at].follow {
                    stream.lines.finish(progress.as_ref());
                }
                stream.lines = Lines::default();
                stream.started = false;
                stream.at += 1;
                while self.frames.get(self.streams[1].at).is_some_and(|frame| frame.silent) {
                    self.streams[1].at += 1;
                }
            }
            "B" => return Err(FrameError::Stale),
            _ => return Err(FrameError::Garbled),
        }
        Ok(())
    }
}

/// How many bytes at the end may be the start of the needle.
fn possible_start(carry: &[u8], needle: &[u8]) -> usize {
    let longest = carry.len().min(needle.len() - 1);
    (1..=longest).rev().find(|length| carry[carry.len() - length..] == needle[..*length]).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    fn spec(nonce: &str) -> FrameSpec {
        FrameSpec { nonce: nonce.to_owned(), follow: None, room: Room::Most(1 << 20), pass_on: false }
    }

    #[test]
    fn any_cut_gives_the_same_frames() {
        let good = "login noiseN1 S 7\nout\n\nN1N1 E 3\nstrayN2 S 0\n\nN2 E 0\n";
        let stderr = b"N1 S 7\nerrN1 E 3\nN2 S 0\nN2 E 0\n";
        for size in 1..good.len() {
            let mut frames = Frames::new(vec![spec("N1"), spec("N2")]);
            for chunk in good.as_bytes().chunks(size) {
                assert!(frames.push(0, chunk).is_ok());
            }
            assert!(!frames.is_done());
            for chunk in stderr.chunks(size) {
                assert!(frames.push(1, chunk).is_ok());
            }
            assert!(frames.is_done());
            let mut frames = frames.into_frames();
            let second = frames.pop().expect("two frames");
            let first = frames.pop().expect("two frames");
            assert_eq!(first.status, 3);
            assert_eq!(first.pids, [7, 7]);
            assert_eq!(first.stdout.into_bytes().expect("in memory"), b"out\n\nN1");
            assert_eq!(first.stderr.into_bytes().expect("in memory"), b"err");
            assert_eq!(second.stdout.into_bytes().expect("in memory"), b"\n");
        }
    }

    #[test]
    fn what_says_nothing_on_standard_error_ends_without_it() {
        let stdout = "N1 S 0\noneN1 A 0\nN2 S 8\ntwoN2 E 3\nN3 S 0\nN3 A 1\nN4 S 7\nfourN4 E 0\nN5 S 0\nN5 A 0\n";
        let stderr = "a warning\nN2 S 8\nN1 S N2 E 3\nN4 S 7\nerrN4 E 0\n";
        // Whichever is read first.
        for order in [[0, 1], [1, 0]] {
            for size in 1..stdout.len() {
                let mut frames = Frames::new(["N1", "N2", "N3", "N4", "N5"].map(spec).into());
                for which in order {
                    for chunk in [stdout, stderr][which].as_bytes().chunks(size) {
                        assert!(!frames.is_done());
                        assert!(frames.push(which, chunk).is_ok());
                    }
                }
                assert!(frames.is_done());
                let text = |spool: Spool| String::from_utf8(spool.into_bytes().expect("in memory")).expect("a text");
                let ended = |frame: Frame| (frame.status, text(frame.stdout), text(frame.stderr));
                let ended: Vec<_> = frames.into_frames().into_iter().map(ended).collect();
                let expected = [(0, "one", ""), (3, "two", "N1 S "), (1, "", ""), (0, "four", "err"), (0, "", "")];
                assert_eq!(ended, expected.map(|(status, out, err)| (status, out.to_owned(), err.to_owned())));
            }
        }
    }

    #[test]
    fn what_belongs_to_nobody_has_an_end() {
        let mut frames = Frames::new(vec![spec("N1")]);
        frames.is_followed = true;
        let noise = vec![b'x'; 1 << 20];
        let taken = (0..100).take_while(|_| frames.push(1, &noise).is_ok()).count();
        assert_eq!(taken, LONGEST_REST >> 20);
    }

    #[test]
    fn what_is_too_long_stops_it_or_is_cut() {
        let long = format!("N1 S 0\n{}", "a line\n".repeat(20_000));
        let mut stopped = Frames::new(vec![FrameSpec { room: Room::Most(100_000), ..spec("N1") }]);
        assert!(matches!(stopped.push(0, long.as_bytes()), Err(FrameError::TooMuch { limit: 100_000 })));

        let mut frames = Frames::new(vec![FrameSpec { room: Room::Cut(100_000), ..spec("N1") }]);
        for (which, text) in [(0, long.as_str()), (0, "the endN1 E 0\n"), (1, "N1 S 0\nN1 E 0\n")] {
            assert!(frames.push(which, text.as_bytes()).is_ok());
        }
        assert!(frames.is_done());
        let stdout = frames.into_frames().remove(0).stdout.into_bytes().expect("in memory");
        let stdout = String::from_utf8(stdout).expect("a text");
        assert!(stdout.starts_with("a line\n") && stdout.contains("left out here]\n") && stdout.ends_with("the end"));
    }

    #[test]
    fn lines_are_shown_when_they_end() {
        #[derive(Default)]
        struct Seen(Mutex<Vec<String>>);
        impl Progress for Seen {
            fn progress(&self, _: &str, _: u64, _: Option<u64>, _: &str) {}
            fn line(&self, line: &str) {
                self.0.lock().expect("not poisoned").push(line.to_owned());
            }
            fn took_over(&self, _: &str, _: &str, _: u32) {}
        }
        let seen = Arc::new(Seen::default());
        let mut frames = Frames::new(vec![FrameSpec { follow: Some(seen.clone()), ..spec("N") }]);
        assert!(frames.push(0, b"N S 0\nfirst\n").is_ok());
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["first"]);
        assert!(frames.push(0, b"second\nthirdN E 0\n").is_ok());
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["first", "second", "third"]);
    }
}
