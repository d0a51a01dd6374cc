//! Entry points for fuzzers into the private parsers of machine output. Programs must not use them.

use runbook_model::call::{Exit, Output};

use crate::confirm::state::ConfirmState;
use crate::net::dns::{self, RecordType};
use crate::net::http;
use crate::protocol::frame::{FrameParser, FrameSpec, OutputLimit};
use crate::protocol::output::MachineLabel;
use crate::state::marks::CommandMarks;
use crate::{files, system};

/// The nonces of the two consecutive commands that [`frames`] expects.
pub const NONCES: [&str; 2] = ["n0nce-a", "n0nce-b"];

/// The output limit in bytes for a command of [`frames`].
const LIMIT: u64 = 1 << 16;

/// The parsed frame of one command.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedFrame {
    /// The exit status.
    pub status: i32,
    /// True if the command was started.
    pub started: bool,
    /// The command's standard output.
    pub stdout: Vec<u8>,
    /// The command's standard error.
    pub stderr: Vec<u8>,
    /// The index and status of each command of a pipeline that failed.
    pub failed_parts: Vec<(usize, i32)>,
    /// The pids that the command's processes reported.
    pub pids: Vec<u32>,
}

/// Parses the frames of two commands from streams that arrive in chunks of `piece` bytes. `None` if the frames are
/// incomplete or garbled.
pub fn frames(stdout: &[u8], stderr: &[u8], piece: usize) -> Option<Vec<ParsedFrame>> {
    let spec = |nonce: &str| FrameSpec {
        nonce: nonce.to_owned(),
        follow: None,
        output_limit: OutputLimit::Stop(LIMIT),
        pass_on: false,
    };

    let mut frames = FrameParser::new(NONCES.iter().map(|nonce| spec(nonce)).collect());
    for (which, stream) in [stdout, stderr].into_iter().enumerate() {
        for piece in stream.chunks(piece.max(1)) {
            frames.push(which, piece).ok()?;
        }
    }

    if !frames.is_done() {
        return None;
    }
    let framed = frames.into_frames().into_iter().map(|frame| {
        Some(ParsedFrame {
            status: frame.status,
            started: frame.started,
            stdout: frame.stdout.into_bytes().ok()?,
            stderr: frame.stderr.into_bytes().ok()?,
            failed_parts: frame.failed_parts,
            pids: frame.pids,
        })
    });
    framed.collect()
}

/// Parses the bytes as each kind of answer from a machine: DNS, the marks of a write, the state of a confirmed change,
/// HTTP, and os-release.
pub fn answers(bytes: &[u8]) {
    for record in ["A", "AAAA", "CNAME", "MX", "TXT", "SRV", "NS", "PTR"] {
        if let Ok(record) = RecordType::named(record) {
            let id = bytes.get(..2).map_or(0, |id| u16::from_be_bytes([id[0], id[1]]));
            let _ = dns::answers(id, record, bytes);
        }
    }
    let _ = CommandMarks::read(bytes);
    let _ = ConfirmState::parse(bytes).map(|state| state.output());
    if let Some(response) = http::response(bytes) {
        let output = Output::of_http(response);
        let _ = http::saved_outcome(output);
    }
    let said = Output { exit: Exit::Code(1), stdout: Vec::new().into(), stderr: bytes.to_vec().into() };
    let _ = http::wget_response(&said);
    let text = String::from_utf8_lossy(bytes);
    let _ = (system::os_release(&text, "ID"), system::os_release(&text, "VERSION_ID"));
}

/// Parses the bytes as a helper's answer to file operations. Returns the names in a listing, and the total size of the
/// file contents.
pub fn file_answers(bytes: &[u8]) -> (Vec<String>, usize) {
    files::parse_for_fuzzing(&MachineLabel { name: "n1".to_owned(), lacks_become: true }, bytes)
}
