//! Marks record the start and end of a command on the machine, so that its outcome can be found if the answer is lost.
//!
//! The file `marks` in the run's folder has the marks of all writes. Each line begins with `RECORD.SESSION`, followed
//! by:
//!
//! - `start BOOT-ID NONCE GROUP` at the start. The nonce is that of the frame.
//! - `group GROUP` for each process group of a pipeline.
//! - `refused` if the command didn't run.
//! - `part INDEX STATUS` for each command of a pipeline, and `end STATUS` at the end.
//! - `said OUT ERR` for short output that the worker saves, in hexadecimal (`-` if a stream is empty).
//!
//! Each mark ends with ` .` and begins with a newline, so a torn mark doesn't damage the next one. The shell writes the
//! marks itself, which needs no further process. A run has a single file, because creating a file is slow on a disk
//! that others are syncing. If output is saved, `RECORD.SESSION.out` and `.err` hold the streams as the shell wrote
//! them, including the frame markers.

use std::sync::Arc;

use runbook_model::call::{CallError, Output};
use runbook_traits::backend::{CallContext, ChangeMark};

use crate::machine::{Machine, RunAs};
use crate::protocol::frame::{FrameParser, FrameSpec, OutputLimit};
use crate::protocol::item::{JobItem, OUTPUT_LIMIT};
use crate::protocol::mark_spec::{MARKER_BYTES, NO_BOOT_ID};
use crate::shell::pool::Lane;
use crate::state::lease::RunFolder;

/// The most process groups that are read for one write.
const MAX_GROUPS: usize = 64;

/// Reads the marks of a write. The arguments are the run's folder, the record, and the newest session that may have
/// made the write. The script checks for live processes before it reads the end mark, because otherwise the command
/// could end in between.
const READ_MARKS: &str = include_str!("../sh/marks-read.sh");

/// Prints the saved output of both streams. The arguments are their common path, and the number of 64 KiB blocks to
/// read from each.
const READ_OUTPUT: &str = r#"
[ -f "$1.out" ] && [ -f "$1.err" ] || exit 1
dd if="$1.out" bs=65536 count="$2" 2>/dev/null && dd if="$1.err" bs=65536 count="$2" >&2 2>/dev/null
"#;

/// The marks that were found for one write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CommandMarks {
    /// The start mark, if there is one.
    pub(crate) start: Option<StartMark>,
    /// True if a process of the command is still running.
    pub(crate) alive: bool,
    pub(crate) exit: Option<EndMark>,
    /// The output of both streams, if it was short and the command has ended.
    pub(crate) short_output: Option<[Vec<u8>; 2]>,
    /// The path that the names of the saved output files begin with.
    pub(crate) path: String,
}

/// A start mark. After a power cut, its fields may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StartMark {
    pub(crate) boot_id: String,
    pub(crate) nonce: String,
    /// The command's process groups. Those whose number the shell couldn't find are missing.
    pub(crate) groups: Vec<u32>,
}

/// An end mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndMark {
    /// The command found that a newer session holds the lease, and did nothing.
    Refused,
    /// The command ended with this status, as in a shell's `$?`.
    Status(i32),
}

impl CommandMarks {
    /// Parses the answer of [`READ_MARKS`]. Its fields are the session, the start mark, `alive`, the end marks, and the
    /// path.
    pub(crate) fn read(answer: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(answer);
        let mut fields = text.split('\0');
        let mut next = || fields.next();
        let (session, start, alive, exit, path) = (next()?, next()?, next()?, next()?, next()?);
        let found = session.parse::<i64>().ok()? > 0;
        Some(Self {
            start: found.then(|| parse_start(start)),
            alive: alive == "alive",
            exit: found.then(|| parse_end(exit)).flatten(),
            short_output: found.then(|| short_output(exit)).flatten(),
            path: path.to_owned(),
        })
    }
}

fn parse_start(text: &str) -> StartMark {
    let mut lines = text.lines();
    let mut next = || lines.next().unwrap_or_default().to_owned();
    let (boot_id, nonce) = (next(), next());
    let boot_id = if boot_id == NO_BOOT_ID { String::new() } else { boot_id };
    let groups = lines.filter_map(|line| line.parse().ok()).filter(|group| *group > 1).take(MAX_GROUPS).collect();
    StartMark { boot_id, nonce, groups }
}

/// Parses the end marks. `None` if they are incomplete. The status of a pipeline is that of its last failed command.
fn parse_end(text: &str) -> Option<EndMark> {
    let mut failed: Option<(u32, i32)> = None;
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["refused"] => return Some(EndMark::Refused),
            ["part", place, status] => {
                let part = (place.parse().ok()?, status.parse().ok()?);
                if part.1 != 0 {
                    failed = failed.max(Some(part));
                }
            }
            ["said", ..] => {}
            ["end", status] => {
                let status = status.parse().ok()?;
                return Some(EndMark::Status(failed.map_or(status, |(_, status)| status)));
            }
            _ => return None,
        }
    }
    None
}

/// Parses the `said` mark into standard output and standard error.
fn short_output(text: &str) -> Option<[Vec<u8>; 2]> {
    let (out, err) = text.lines().find_map(|line| line.strip_prefix("said "))?.split_once(' ')?;
    let read = |digits: &str| if digits == "-" { Some(Vec::new()) } else { hex::decode(digits).ok() };
    Some([read(out)?, read(err)?])
}

/// Reads the marks of a write from the machine.
pub(crate) async fn read(
    machine: &Arc<Machine>,
    run_as: RunAs,
    run_folder: &RunFolder,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<CommandMarks, CallError> {
    let arguments = [run_folder.folder.clone(), mark.record.to_string(), mark.session.to_string()];
    let arguments: Vec<Vec<u8>> = arguments.into_iter().map(String::into_bytes).collect();
    let item = || JobItem::script("looking at the marks of a change", READ_MARKS, arguments.clone());
    let answer = machine.script(run_as, Lane::Read, item, ctx, &[]).await?;
    CommandMarks::read(&answer)
        .ok_or_else(|| CallError::Unreachable(format!("{} gave a garbled answer about a change", machine.name)))
}

/// The output of a command that was saved on the machine.
pub(crate) enum SavedOutput {
    Nothing,
    /// The end of the output is missing. It may or may not still arrive.
    Part,
    /// The output exceeded the size that is saved, so its exit status isn't included.
    Beginning(Output),
    Whole(Output),
}

/// Reads the saved output of a command from the machine.
pub(crate) async fn saved_output(
    machine: &Arc<Machine>,
    run_as: RunAs,
    what: &str,
    marks: &CommandMarks,
    most: u64,
    ctx: &CallContext,
) -> Result<SavedOutput, CallError> {
    let Some(start) = marks.start.as_ref().filter(|start| !start.nonce.is_empty()) else {
        return Ok(SavedOutput::Nothing);
    };
    // The frame markers come on top of the command's own output.
    let pieces = (most + MARKER_BYTES).div_ceil(64 << 10).to_string();
    let arguments = || vec![marks.path.clone().into_bytes(), pieces.clone().into_bytes()];
    let item = || JobItem {
        output_limit: OutputLimit::Stop(OUTPUT_LIMIT + (1 << 20)),
        ..JobItem::script("reading kept output", READ_OUTPUT, arguments())
    };

    let frames = machine.run(run_as, Lane::Read, || Ok(vec![item()]), ctx, &[]).await?;
    let Some(frame) = frames.into_iter().next() else { return Ok(SavedOutput::Nothing) };
    let read = machine.label.output("reading kept output", frame)?;
    if !read.exit.success() {
        return Ok(SavedOutput::Nothing);
    }

    let spec = FrameSpec {
        nonce: start.nonce.clone(),
        follow: None,
        output_limit: OutputLimit::Truncate(most),
        pass_on: false,
    };

    let mut frames = FrameParser::new(vec![spec]);
    if frames.push(0, &read.stdout.0).is_err() || frames.push(1, &read.stderr.0).is_err() {
        return Ok(SavedOutput::Part);
    }

    let is_full = [&read.stdout, &read.stderr].into_iter().any(|stream| stream.0.len() as u64 > most);
    let is_done = frames.is_done();
    match frames.into_frames().pop() {
        Some(frame) if is_done => machine.label.output(what, frame).map(SavedOutput::Whole),
        Some(frame) if is_full => machine.label.output(what, frame).map(SavedOutput::Beginning),
        _ => Ok(SavedOutput::Part),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_believed_when_they_are_whole() {
        let cases = [
            ("", None),
            ("end 0\n", Some(EndMark::Status(0))),
            ("end 137\n", Some(EndMark::Status(137))),
            ("refused\nend 125\n", Some(EndMark::Refused)),
            ("part 0 0\npart 1 3\n", None),
            ("part 1 3\npart 0 4\npart 2 0\nend 0\n", Some(EndMark::Status(3))),
            ("part 0 0\nend 0\n", Some(EndMark::Status(0))),
            ("said 6f -\nend 4\n", Some(EndMark::Status(4))),
            ("said 6f -\n", None),
            ("end \n", None),
            ("end\n", None),
            ("\0\0\0\n", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_end(text), expected, "{text:?}");
        }
    }

    #[test]
    fn short_output_is_read_back() {
        assert_eq!(short_output("said 6f75740a -\nend 0\n"), Some([b"out\n".to_vec(), Vec::new()]));
        for text in ["end 0\n", "said 6f\nend 0\n", "said 6f7 -\nend 0\n", "said x -\n"] {
            assert_eq!(short_output(text), None, "{text:?}");
        }
    }

    #[test]
    fn starts_are_read_as_far_as_they_go() {
        let start = |boot_id: &str, nonce: &str, groups: &[u32]| StartMark {
            boot_id: boot_id.to_owned(),
            nonce: nonce.to_owned(),
            groups: groups.to_vec(),
        };
        assert_eq!(parse_start("b\nn\n4711\n"), start("b", "n", &[4711]));
        assert_eq!(parse_start("b\nn\n\n12\n13\n"), start("b", "n", &[12, 13]));
        assert_eq!(parse_start("b\nn\n0\n"), start("b", "n", &[]));
        assert_eq!(parse_start("-\nn\n5\n"), start("", "n", &[5]));
        assert_eq!(parse_start(""), start("", "", &[]));
        assert_eq!(
            CommandMarks::read(b"0\0\0\0\0/x/7.0\0"),
            Some(CommandMarks { path: "/x/7.0".to_owned(), ..CommandMarks::default() })
        );
        assert_eq!(CommandMarks::read(b"garbled"), None);
    }
}
