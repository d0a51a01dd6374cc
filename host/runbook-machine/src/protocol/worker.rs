//! The source of the perl worker, and the encoding of the requests that it reads. `worker/main.pl` describes the
//! protocol.

use std::sync::LazyLock;

/// The source of the perl worker, in the two parts in which it is sent.
#[derive(Default)]
pub(crate) struct WorkerSource {
    /// The part that is sent when the worker starts.
    pub(crate) first: String,
    /// The part that is sent before the first write. Runs that change nothing save the time that perl needs to compile
    /// it.
    pub(crate) changes: String,
}

/// The worker's source without comments, indentation and `use strict`.
pub(crate) static WORKER: LazyLock<WorkerSource> = LazyLock::new(|| {
    let parts = [include_str!("worker/main.pl"), include_str!("worker/command.pl"), "__END__"];
    let (mut worker, mut is_for_changes) = (WorkerSource::default(), false);
    for line in parts.into_iter().flat_map(str::lines).map(str::trim_start) {
        match line {
            "# Only changes need this:" => is_for_changes = true,
            "# All need this:" => is_for_changes = false,
            _ if line.is_empty() || line.starts_with('#') || line == "use strict;" => {}
            _ => {
                let text = if is_for_changes { &mut worker.changes } else { &mut worker.first };
                text.extend([line, "\n"]);
            }
        }
    }
    worker
});

/// Encodes fields for the worker: each is preceded by its length.
pub(super) fn fields<'a>(all: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut fields = Vec::new();
    for field in all {
        fields.extend_from_slice(&u32::try_from(field.len()).unwrap_or(u32::MAX).to_be_bytes());
        fields.extend_from_slice(field);
    }
    fields
}

/// Encodes a block for the worker. The letter gives its type: `S` is text for the worker's shell, `F` a file operation,
/// `D` data for a file operation, `C` a command, `L` more of the worker's own source, and `B` a list of process groups
/// that must have ended before the next block runs.
pub(crate) fn block(letter: char, bytes: &[u8]) -> Vec<u8> {
    let mut block = format!("{letter} {}\n", bytes.len()).into_bytes();
    block.extend_from_slice(bytes);
    block
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    use super::*;

    /// Encodes one file query as `protocol/file_query.rs` does.
    fn question(path: &str, parent: &str, name: &str) -> Vec<u8> {
        let fields = ["nonce", "ask", "prior", path, parent, name, path, "", "0", "", ""];
        let fields =
            fields.iter().flat_map(|field| [&(field.len() as u32).to_be_bytes()[..], field.as_bytes()].concat());
        block('F', &fields.collect::<Vec<u8>>())
    }

    #[test]
    fn files_are_read_whole_where_more_was_told_already() {
        let folder = tempfile::tempdir().expect("a folder");
        // Simulates a perl without modules, as in small images.
        let module = folder.path().join("Digest");
        std::fs::create_dir(&module).expect("a folder");
        std::fs::write(module.join("SHA.pm"), "die;").expect("it can be written to");
        let file = folder.path().join("file");
        std::fs::write(&file, "abc").expect("it can be written to");
        let parent = folder.path().to_str().expect("a plain path");
        let one = question(file.to_str().expect("a plain path"), parent, "file");
        let mut worker = Command::new("perl")
            .arg("-")
            .env("PERL5LIB", folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("there is a perl");
        let all = [WORKER.first.as_bytes(), &one.repeat(3)].concat();
        worker.stdin.take().expect("a pipe").write_all(&all).expect("it listens");
        let mut said = Vec::new();
        worker.stdout.take().expect("a pipe").read_to_end(&mut said).expect("it answers");
        worker.wait().expect("it ends");
        let said = String::from_utf8_lossy(&said);
        let right = said.matches("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad").count();
        assert_eq!(right, 3, "{said}");
    }
}
