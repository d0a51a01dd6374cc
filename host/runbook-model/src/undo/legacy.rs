//! Replaces undo commands in journals up to version 1.3 that would remove data which the run didn't write.

use crate::call::{Command, Undo};

/// A script that moves each of its arguments aside, and prints the new paths.
const ASIDE: &str = include_str!("aside.sh");

/// Replaces an unchecked removal that a standard action has recorded by a command that moves the same paths aside.
///
/// Such a journal only has the commands to go by. Each action gave its script a name (`$0`), which is never "script",
/// the name of a user's own script. The undo command of a user stays as it is.
pub(super) fn safer(original: &Command, undo: &Undo) -> Option<Undo> {
    let Undo::Inverse { command, only_if } = undo else { return None };
    let (change_argv, undo_argv) = (argv_of(original), argv_of(command));
    let paths = match (change_argv.as_slice(), undo_argv.as_slice()) {
        // The change put an archive, a clone or a Python environment into a new folder.
        (
            ["sh", "-e", "-c", _, "unpack", folder, ..]
            | ["sh", "-e", "-c", _, "take", _, folder, ..]
            | ["sh", "-c", _, "install", folder, ..],
            ["rm", "-rf", removed],
        ) if folder == removed => vec![*folder],
        // The change created a pair of SSH keys.
        (["sh", "-c", _, "make", key, ..], ["rm", "-f", removed, public]) if key == removed => vec![*key, *public],
        // The change downloaded a new file without a checksum.
        (["sh", "-e", "-c", _, "get", ..], ["sh", "-e", "-c", _, "unget", file, "", _, ""]) => vec![*file],
        _ => return None,
    };
    let argv = ["sh", "-e", "-c", ASIDE, "aside"].into_iter().chain(paths).map(str::to_owned).collect();
    Some(Undo::Inverse { command: Box::new(Command { argv, ..command.as_ref().clone() }), only_if: only_if.clone() })
}

fn argv_of(command: &Command) -> Vec<&str> {
    command.argv.iter().map(String::as_str).collect()
}
