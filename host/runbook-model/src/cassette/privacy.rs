//! Tells which files of a recorded step may be private.

use std::collections::BTreeMap;

use crate::call::{Answer, Call, FileKind, FileWant, FilesRead, Prior, ReadOp, Request, Stat, Target, WriteOp};
use crate::event::{Event, Record};
use crate::hide::is_private_mode;

/// Returns the files that the records read or write, unless they also show that others can read those files.
/// `local_mode` gives the mode of a file on this computer.
pub(super) fn private_files(records: &[Record], local_mode: &dyn Fn(&str) -> Option<u32>) -> Vec<String> {
    // The value is true for a private file. A file that was seen to be private once stays so.
    let mut privacy: BTreeMap<(&Target, &str), bool> = BTreeMap::new();
    let mut used = Vec::new();
    let of_stat = |stat: &Stat| stat.kind != FileKind::File || is_private_mode(stat.mode);

    for record in records {
        let (request, is_private) = match &record.event {
            Event::Looked { request, response: Ok(Answer::Stat(Some(stat))), .. } => (request, Some(of_stat(stat))),
            Event::Looked { request, response: Ok(Answer::Bytes(_)), .. } => (request, None),
            Event::Intended { request, prior: Prior::File(prior), .. } => {
                (request, Some(prior.stat.as_ref().is_some_and(of_stat)))
            }
            Event::Unchanged { request, .. } | Event::Deferred { request, .. } | Event::Denied { request, .. } => {
                (request, None)
            }
            _ => continue,
        };

        let Some(FileCall { path, has_content, mode }) = FileCall::of(request) else { continue };
        let file = (&request.target, path);
        let mode = mode.or_else(|| (request.target == Target::Controller).then(|| local_mode(path)).flatten());
        for is_private in is_private.into_iter().chain(mode.map(is_private_mode)) {
            *privacy.entry(file).or_default() |= is_private;
        }
        if has_content && !used.contains(&file) {
            used.push(file);
        }
    }
    used.retain(|file| privacy.get(file) != Some(&false));
    used.into_iter().map(|(target, path)| format!("{path} on {target}")).collect()
}

/// A call about one file.
struct FileCall<'a> {
    path: &'a str,
    has_content: bool,
    /// The mode that the call gives the file.
    mode: Option<u32>,
}

impl<'a> FileCall<'a> {
    fn of(request: &'a Request) -> Option<Self> {
        match &request.call {
            Call::Read(ReadOp::Files(read)) => {
                Some(Self { path: read.path(), has_content: matches!(read, FilesRead::Read { .. }), mode: None })
            }
            Call::Change(change) => match &change.op {
                WriteOp::Files(op) => match &op.want {
                    FileWant::File { attributes, .. } => {
                        Some(Self { path: &op.path, has_content: true, mode: attributes.mode })
                    }
                    _ => None,
                },
                WriteOp::Ssh(_) | WriteOp::Kube(_) => None,
            },
            Call::Read(_) | Call::Note(_) => None,
        }
    }
}
