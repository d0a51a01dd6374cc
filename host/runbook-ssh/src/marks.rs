//! Marks: what a command leaves at a machine of its start and its end, so that its fate can be found out when the answer was lost.
//!
//! In the run's folder there, the lines of `marks` tell of all changes: `RECORD.SESSION start BOOT-ID NONCE GROUP` of a start, with the nonce
//! of the frame; `RECORD.SESSION group GROUP` of the process groups of a pipeline; and how it ended, `refused`, or `part PLACE STATUS` for
//! each command of a pipeline, and `end STATUS`. A line ends with ` .`, and begins on a line of its own whatever is wrong with the one before it.
//! The shell itself writes them: no process more, and one file for a run, since a disk that is synced by others takes long to make one.
//! `RECORD.SESSION.out` and `.err` hold the streams as the shell wrote them, frames and all, where they are kept. Short ones the worker notes
//! as `said OUT ERR`, in hexadecimal digits (`-`: nothing).

use std::sync::Arc;

use runbook_model::call::{CallError, Output};
use runbook_traits::backend::{CallContext, ChangeMark};

use crate::command::{Item, Library, OUTPUT_LIMIT};
use crate::frame::{FrameSpec, Frames, Room};
use crate::lease::Held;
use crate::machine::{Machine, Who};
use crate::shells::Lane;

/// The shell's streams to where output is kept.
pub(crate) const KEPT: [u8; 2] = [7, 9];
/// Stands in a mark where a machine has no boot id, since a shell does not count empty words.
const NO_BOOT_ID: &str = "-";
/// Most process groups of one change that are read.
const MOST_GROUPS: usize = 64;

/// What a shell that marks commands knows. `RB_M` is the run's folder and `RECORD.SESSION`.
///
/// `rb_start` notes a start, and then looks whether its session still is in charge: so a text that comes late is either seen by
/// the next session, or refuses itself. Where it fails, `RB_F` says why.
///
/// `rb_keep` opens 7 and 9 for what is kept of standard output and standard error, by a `tee` for each that ends when the last
/// writer has closed its stream. Of each so many blocks of 512 bytes are kept: a `tee` that may write no more still passes on what comes.
/// Nobody waits for them: what the shell says through them at the end comes after all output, and
/// something that the command left behind may hold them open for ever. They outlive the connection, which a command would not
/// that writes to it.
const MARKS: Library = include_str!("sh/marks.sh");

pub(crate) const LIBRARIES: &[Library] = &[MARKS];

/// Reads the marks of a change. Arguments: the run's folder, record, the newest session that may have made it. Whether something of
/// it is alive is looked at before its end is read: else it could end in between.
const LOOK: &str = include_str!("sh/marks-look.sh");

/// Gives what was kept of both streams. Arguments: path of the marks, and how many pieces of 64 KiB are read of each.
const OUTPUT: &str = r#"
[ -f "$1.out" ] && [ -f "$1.err" ] || exit 1
dd if="$1.out" bs=65536 count="$2" 2>/dev/null && dd if="$1.err" bs=65536 count="$2" >&2 2>/dev/null
"#;
/// Bytes of a stream that the frames' own words take at most.
const WORDS: u64 = 64 << 10;

/// What a command leaves at a machine.
#[derive(Debug, Clone)]
pub(crate) struct Marked {
    /// Of the run, on the machine.
    pub(crate) folder: String,
    pub(crate) session: u32,
    pub(crate) record: u64,
    /// Of the machine now.
    pub(crate) boot_id: String,
    /// So many bytes of each stream, too: where its exit code alone could not stand for its answer.
    pub(crate) keep: Option<u64>,
}

impl Marked {
    pub(crate) fn new(held: Held, mark: &ChangeMark, keep: Option<u64>) -> Self {
        Self { folder: held.folder, session: mark.session, record: mark.record, boot_id: held.boot_id, keep }
    }

    /// The same with room for the frames.
    pub(crate) fn room(&self) -> Option<u64> {
        self.keep.map(|most| most + WORDS)
    }

    /// The same in blocks of 512 bytes.
    pub(crate) fn blocks(&self) -> Option<u64> {
        self.room().map(|bytes| bytes / 512)
    }

    /// Of the marks, without what tells them apart.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}.{}", self.folder, self.record, self.session)
    }

    /// As a mark has it.
    pub(crate) fn boot_id(&self) -> &str {
        if self.boot_id.is_empty() { NO_BOOT_ID } else { &self.boot_id }
    }
}

/// The marks of one change, as they were found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// None: there is no mark of a start.
    pub(crate) start: Option<Start>,
    /// Whether something of it is at work.
    pub(crate) alive: bool,
    pub(crate) exit: Option<Ended>,
    /// Both streams, where they were short and the change ended.
    pub(crate) said: Option<[Vec<u8>; 2]>,
    /// Where they are.
    pub(crate) path: String,
}

/// A mark of a start. Where power was lost, it may be there without a word in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) boot_id: String,
    pub(crate) nonce: String,
    /// Without the number where the shell could not tell.
    pub(crate) groups: Vec<u32>,
}

/// A mark of an end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It saw a newer session in charge, and did nothing.
    Refused,
    /// With this status, as a shell's `$?`.
    Status(i32),
}

impl Marks {
    /// Reads the fields of [`LOOK`]: session, start, whether alive, exit, path.
    pub(crate) fn read(answer: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(answer);
        let mut fields = text.split('\0');
        let mut next = || fields.next();
        let (session, start, alive, exit, path) = (next()?, next()?, next()?, next()?, next()?);
        let found = session.parse::<i64>().ok()? > 0;
        Some(Self {
            start: found.then(|| start_of(start)),
            alive: alive == "alive",
            exit: found.then(|| ended(exit)).flatten(),
            said: found.then(|| said(exit)).flatten(),
            path: path.to_owned(),
        })
    }
}

fn start_of(text: &str) -> Start {
    let mut lines = text.lines();
    let mut next = || lines.next().unwrap_or_default().to_owned();
    let (boot_id, nonce) = (next(), next());
    let boot_id = if boot_id == NO_BOOT_ID { String::new() } else { boot_id };
    let groups = lines.filter_map(|line| line.parse().ok()).filter(|group| *group > 1).take(MOST_GROUPS).collect();
    Start { boot_id, nonce, groups }
}

/// None where it is not written to its end. The last part of a pipeline that failed tells how all of it ended.
fn ended(text: &str) -> Option<Ended> {
    let mut failed: Option<(u32, i32)> = None;
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["refused"] => return Some(Ended::Refused),
            ["part", place, status] => {
                let part = (place.parse().ok()?, status.parse().ok()?);
                if part.1 != 0 {
                    failed = failed.max(Some(part));
                }
            }
            ["said", ..] => {}
            ["end", status] => {
                let status = status.parse().ok()?;
                return Some(Ended::Status(failed.map_or(status, |(_, status)| status)));
            }
            _ => return None,
        }
    }
    None
}

/// What is noted of both streams.
fn said(text: &str) -> Option<[Vec<u8>; 2]> {
    let (out, err) = text.lines().find_map(|line| line.strip_prefix("said "))?.split_once(' ')?;
    let read = |digits: &str| if digits == "-" { Some(Vec::new()) } else { hex::decode(digits).ok() };
    Some([read(out)?, read(err)?])
}

/// Looks at the marks of a change.
pub(crate) async fn read(
    machine: &Arc<Machine>,
    who: Who,
    held: &Held,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<Marks, CallError> {
    let arguments = [held.folder.clone(), mark.record.to_string(), mark.session.to_string()];
    let arguments: Vec<Vec<u8>> = arguments.into_iter().map(String::into_bytes).collect();
    let item = || Item::script("looking at the marks of a change", LOOK, arguments.clone());
    let answer = machine.script(who, Lane::ReadOp, item, ctx, &[]).await?;
    Marks::read(&answer)
        .ok_or_else(|| CallError::Unreachable(format!("{} gave a garbled answer about a change", machine.name)))
}

/// What was kept of an output.
pub(crate) enum Kept {
    Nothing,
    /// Its end is missing: yet, or for ever.
    Part,
    /// It was more than is kept. How it ended is not in it.
    Beginning(Output),
    Whole(Output),
}

/// Reads the output that was kept.
pub(crate) async fn kept(
    machine: &Arc<Machine>,
    who: Who,
    what: &str,
    marks: &Marks,
    most: u64,
    ctx: &CallContext,
) -> Result<Kept, CallError> {
    let Some(start) = marks.start.as_ref().filter(|start| !start.nonce.is_empty()) else {
        return Ok(Kept::Nothing);
    };
    // The frames' own words come on top of what a command may write.
    let pieces = (most + WORDS).div_ceil(64 << 10).to_string();
    let arguments = || vec![marks.path.clone().into_bytes(), pieces.clone().into_bytes()];
    let item = || Item {
        room: Room::Most(OUTPUT_LIMIT + (1 << 20)),
        ..Item::script("reading kept output", OUTPUT, arguments())
    };
    let frames = machine.run(who, Lane::ReadOp, || Ok(vec![item()]), ctx, &[]).await?;
    let Some(frame) = frames.into_iter().next() else { return Ok(Kept::Nothing) };
    let read = machine.output("reading kept output", frame)?;
    if !read.exit.success() {
        return Ok(Kept::Nothing);
    }
    let spec = FrameSpec { nonce: start.nonce.clone(), follow: None, room: Room::Cut(most), pass_on: false };
    let mut frames = Frames::new(vec![spec]);
    if frames.push(0, &read.stdout.0).is_err() || frames.push(1, &read.stderr.0).is_err() {
        return Ok(Kept::Part);
    }
    let is_full = [&read.stdout, &read.stderr].into_iter().any(|stream| stream.0.len() as u64 > most);
    let is_done = frames.is_done();
    match frames.into_frames().pop() {
        Some(frame) if is_done => machine.output(what, frame).map(Kept::Whole),
        Some(frame) if is_full => machine.output(what, frame).map(Kept::Beginning),
        _ => Ok(Kept::Part),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_are_believed_when_they_are_whole() {
        let cases = [
            ("", None),
            ("end 0\n", Some(Ended::Status(0))),
            ("end 137\n", Some(Ended::Status(137))),
            ("refused\nend 125\n", Some(Ended::Refused)),
            ("part 0 0\npart 1 3\n", None),
            ("part 1 3\npart 0 4\npart 2 0\nend 0\n", Some(Ended::Status(3))),
            ("part 0 0\nend 0\n", Some(Ended::Status(0))),
            ("said 6f -\nend 4\n", Some(Ended::Status(4))),
            ("said 6f -\n", None),
            ("end \n", None),
            ("end\n", None),
            ("\0\0\0\n", None),
        ];
        for (text, expected) in cases {
            assert_eq!(ended(text), expected, "{text:?}");
        }
    }

    #[test]
    fn short_output_is_read_back() {
        assert_eq!(said("said 6f75740a -\nend 0\n"), Some([b"out\n".to_vec(), Vec::new()]));
        for text in ["end 0\n", "said 6f\nend 0\n", "said 6f7 -\nend 0\n", "said x -\n"] {
            assert_eq!(said(text), None, "{text:?}");
        }
    }

    #[test]
    fn starts_are_read_as_far_as_they_go() {
        let start = |boot_id: &str, nonce: &str, groups: &[u32]| Start {
            boot_id: boot_id.to_owned(),
            nonce: nonce.to_owned(),
            groups: groups.to_vec(),
        };
        assert_eq!(start_of("b\nn\n4711\n"), start("b", "n", &[4711]));
        assert_eq!(start_of("b\nn\n\n12\n13\n"), start("b", "n", &[12, 13]));
        assert_eq!(start_of("b\nn\n0\n"), start("b", "n", &[]));
        assert_eq!(start_of("-\nn\n5\n"), start("", "n", &[5]));
        assert_eq!(start_of(""), start("", "", &[]));
        assert_eq!(Marks::read(b"0\0\0\0\0/x/7.0\0"), Some(Marks { path: "/x/7.0".to_owned(), ..Marks::default() }));
        assert_eq!(Marks::read(b"garbled"), None);
    }
}
