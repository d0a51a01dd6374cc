//! Splits the output of a helper shell into frames, one for each command.
//!
//! Each command has a nonce that the command itself never sees. On both streams, the shell writes markers around the
//! command's output. A marker runs from the nonce to the end of the line. It is a single line, because some shells
//! write line by line, and other output must not end up inside a marker.
//!
//! Everything before the start marker is noise and is dropped. Everything between the start and end markers is the
//! command's output, byte for byte. If a command writes nothing to standard error, the worker writes no markers there
//! either, and ends the frame with `A` instead of `E`.

use std::io;
use std::sync::Arc;

use memchr::{memchr, memmem};
use runbook_traits::backend::Progress;

use crate::protocol::lines::LineReporter;
use crate::protocol::spool::Spool;

/// The longest marker in bytes. Anything longer is garbled.
const MAX_MARKER: usize = 4 << 10;
/// The number of bytes before the start marker that are kept for messages.
const MAX_NOISE: usize = 1 << 10;
/// The most bytes after the last frame that are kept for pipelined reads. Their answers are parsed once that frame has
/// ended on both streams.
const MAX_REST: usize = 8 << 20;

/// The output and status of one command.
#[derive(Default)]
pub(crate) struct Frame {
    /// The command's standard output.
    pub(crate) stdout: Spool,
    /// The command's standard error.
    pub(crate) stderr: Spool,
    /// The exit status, as in the shell's `$?`.
    pub(crate) status: i32,
    /// The index and status of each command of a pipeline that failed.
    pub(crate) failed_parts: Vec<(usize, i32)>,
    /// The reason why the shell refused to start the command.
    pub(crate) refused: Option<String>,
    /// True if the command was started.
    pub(crate) started: bool,
    /// The last bytes that were written before the command started.
    pub(crate) noise: Vec<u8>,
    /// The pids that the command's processes reported.
    pub(crate) pids: Vec<u32>,
    /// The folder of the command's temporary files.
    pub(crate) folder: Option<String>,
    /// True if the frame has no markers and no output on standard error.
    silent: bool,
}

/// The settings for parsing one frame.
pub(crate) struct FrameSpec {
    /// The nonce that begins the frame's markers.
    pub(crate) nonce: String,
    /// Receives each line of output as it arrives.
    pub(crate) follow: Option<Arc<dyn Progress>>,
    /// The limit for each output stream.
    pub(crate) output_limit: OutputLimit,
    /// True if standard output is streamed to the caller instead of being kept.
    pub(crate) pass_on: bool,
}

/// The limit for each output stream of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutputLimit {
    /// The command is stopped if it writes more than this many bytes.
    Stop(u64),
    /// The command continues beyond this many bytes, and the middle of its output is left out.
    Truncate(u64),
}

/// The reason why a shell's output can't be parsed any further.
pub(crate) enum FrameError {
    /// A command wrote more than its limit.
    TooMuch { limit: u64 },
    /// The output couldn't be stored in the controller's temporary directory.
    Spool(io::Error),
    /// The output doesn't follow the helper shell's protocol.
    Garbled,
    /// Processes of an earlier command still hold the shell's output open. Nothing was run.
    Stale,
}

/// Parses the frames of several commands from both streams of a shell.
pub(crate) struct FrameParser {
    specs: Vec<FrameSpec>,
    needles: Vec<Vec<u8>>,
    frames: Vec<Frame>,
    streams: [StreamState; 2],
    /// The chunks of standard output that are ready to be streamed to the caller.
    pub(crate) passed_on: Vec<Vec<u8>>,
    /// True if the output after the last frame belongs to pipelined reads, and must be kept.
    pub(crate) is_followed: bool,
}

#[derive(Default)]
struct StreamState {
    carry: Vec<u8>,
    at: usize,
    started: bool,
    lines: LineReporter,
}

impl FrameParser {
    pub(crate) fn new(specs: Vec<FrameSpec>) -> Self {
        let needles = specs.iter().map(|spec| format!("{} ", spec.nonce).into_bytes()).collect();
        let frames = specs.iter().map(|_| Frame::default()).collect();
        Self { specs, needles, frames, streams: Default::default(), passed_on: Vec::new(), is_followed: false }
    }

    /// Returns the index of the running command, which is the first that hasn't ended on both streams.
    pub(crate) fn current(&self) -> usize {
        self.streams[0].at.min(self.streams[1].at)
    }

    /// True if every command has ended.
    pub(crate) fn is_done(&self) -> bool {
        self.current() == self.specs.len()
    }

    pub(crate) fn frame(&self, index: usize) -> Option<&Frame> {
        self.frames.get(index)
    }

    /// Takes the bytes that followed the last frame on each stream.
    pub(crate) fn rest(&mut self) -> [Vec<u8>; 2] {
        [0, 1].map(|which| std::mem::take(&mut self.streams[which].carry))
    }

    pub(crate) fn into_frames(self) -> Vec<Frame> {
        self.frames
    }

    /// Parses more bytes of standard output (`which` is 0) or standard error (`which` is 1).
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
            // A marker on standard error may belong to a later command. Then the commands before it wrote nothing
            // there.
            let ahead = if which == 1 && !self.streams[1].started { self.needles.len() } else { at + 1 };
            let carry = &self.streams[which].carry;
            let markers = (at..ahead).filter_map(|at| Some((at, memmem::find(carry, &self.needles[at])?)));
            let next = markers.min_by_key(|(_, found)| *found);
            let Some((at, found)) = next else {
                if self.is_followed && which == 1 && !self.streams[1].started {
                    // Keep the bytes: the last command may turn out to have no markers on this stream.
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
                return if carry.len() - found > MAX_MARKER { Err(FrameError::Garbled) } else { Ok(()) };
            };
            let marker = String::from_utf8_lossy(&carry[found + length..found + length + end]).into_owned();
            let rest = self.streams[which].carry.split_off(found + length + end + 1);
            let mut data = std::mem::replace(&mut self.streams[which].carry, rest);
            data.truncate(found);
            self.data(which, at, &data)?;
            self.marker(which, at, &marker)?;
        }
    }

    /// Fails if more unparsed bytes have piled up on a stream than a helper shell may write there.
    fn fits(&self, which: usize) -> Result<(), FrameError> {
        if self.streams[which].carry.len() > MAX_REST { Err(FrameError::Garbled) } else { Ok(()) }
    }

    fn data(&mut self, which: usize, at: usize, data: &[u8]) -> Result<(), FrameError> {
        if data.is_empty() {
            return Ok(());
        }
        let (frame, spec, stream) = (&mut self.frames[at], &self.specs[at], &mut self.streams[which]);
        if !stream.started {
            frame.noise.extend_from_slice(&data[data.len().saturating_sub(MAX_NOISE)..]);
            let surplus = frame.noise.len().saturating_sub(MAX_NOISE);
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
        match spec.output_limit {
            OutputLimit::Stop(limit) if size > limit => return Err(FrameError::TooMuch { limit }),
            OutputLimit::Truncate(limit) if size > limit => spool.cut(data),
            OutputLimit::Stop(_) | OutputLimit::Truncate(_) => spool.push(data),
        }
        .map_err(FrameError::Spool)
    }

    fn marker(&mut self, which: usize, at: usize, marker: &str) -> Result<(), FrameError> {
        let (frame, stream) = (&mut self.frames[at], &mut self.streams[which]);
        let (kind, rest) = marker.split_at_checked(1).ok_or(FrameError::Garbled)?;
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
                stream.lines = LineReporter::default();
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

/// Returns the number of bytes at the end of `carry` that could be the start of the needle.
fn possible_start(carry: &[u8], needle: &[u8]) -> usize {
    let longest = carry.len().min(needle.len() - 1);
    (1..=longest).rev().find(|length| carry[carry.len() - length..] == needle[..*length]).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    fn spec(nonce: &str) -> FrameSpec {
        FrameSpec { nonce: nonce.to_owned(), follow: None, output_limit: OutputLimit::Stop(1 << 20), pass_on: false }
    }

    #[test]
    fn any_cut_gives_the_same_frames() {
        let good = "login noiseN1 S 7\nout\n\nN1N1 E 3\nstrayN2 S 0\n\nN2 E 0\n";
        let stderr = b"N1 S 7\nerrN1 E 3\nN2 S 0\nN2 E 0\n";
        for size in 1..good.len() {
            let mut frames = FrameParser::new(vec![spec("N1"), spec("N2")]);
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
        // The result must not depend on which stream is read first.
        for order in [[0, 1], [1, 0]] {
            for size in 1..stdout.len() {
                let mut frames = FrameParser::new(["N1", "N2", "N3", "N4", "N5"].map(spec).into());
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
        let mut frames = FrameParser::new(vec![spec("N1")]);
        frames.is_followed = true;
        let noise = vec![b'x'; 1 << 20];
        let taken = (0..100).take_while(|_| frames.push(1, &noise).is_ok()).count();
        assert_eq!(taken, MAX_REST >> 20);
    }

    #[test]
    fn what_is_too_long_stops_it_or_is_cut() {
        let long = format!("N1 S 0\n{}", "a line\n".repeat(20_000));
        let mut stopped = FrameParser::new(vec![FrameSpec { output_limit: OutputLimit::Stop(100_000), ..spec("N1") }]);
        assert!(matches!(stopped.push(0, long.as_bytes()), Err(FrameError::TooMuch { limit: 100_000 })));

        let mut frames =
            FrameParser::new(vec![FrameSpec { output_limit: OutputLimit::Truncate(100_000), ..spec("N1") }]);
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
        let mut frames = FrameParser::new(vec![FrameSpec { follow: Some(seen.clone()), ..spec("N") }]);
        assert!(frames.push(0, b"N S 0\nfirst\n").is_ok());
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["first"]);
        assert!(frames.push(0, b"second\nthirdN E 0\n").is_ok());
        assert_eq!(*seen.0.lock().expect("not poisoned"), ["first", "second", "third"]);
    }
}
