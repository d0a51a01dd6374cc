//! Fuzz targets for the output of machines.

use runbook_machine::fuzz;

/// Parses the output of a helper shell. A line `---` separates the two streams. The first byte sets the size of the
/// chunks in which they arrive, which must not change the result.
pub(crate) fn helper_shell(data: &[u8]) {
    let Some((piece, streams)) = data.split_first() else { return };
    let cut = streams.windows(5).position(|window| window == b"\n---\n");
    let (stdout, stderr) = match cut {
        Some(at) => (&streams[..=at], &streams[at + 5..]),
        None => (streams, &[][..]),
    };
    let whole = fuzz::frames(stdout, stderr, usize::MAX);
    let pieces = fuzz::frames(stdout, stderr, usize::from(*piece));
    assert_eq!(whole, pieces, "how it arrives in pieces changes what it says");
    for frame in whole.into_iter().flatten() {
        assert!(frame.pids.iter().all(|pid| *pid > 1), "no group that is not the command's own is ever signalled");
    }
}

/// Parses the bytes as DNS and HTTP responses, and as the other answers of a machine.
pub(crate) fn machine_answers(data: &[u8]) {
    fuzz::answers(data);
}

/// Parses the answers of a shell or the perl worker to file operations. No name in a listing may lead out of its
/// directory, and no content may be longer than the answer.
pub(crate) fn file_answers(data: &[u8]) {
    let (names, content) = fuzz::file_answers(data);
    assert!(content <= data.len(), "there is content that nobody sent");
    assert!(names.iter().all(|name| !name.is_empty() && name != ".." && !name.contains('/')), "{names:?}");
}
