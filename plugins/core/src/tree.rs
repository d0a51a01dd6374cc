//! Commands for undoing a change that has made a file or a folder.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

const TREE: &str = include_str!("../scripts/tree.sh");
pub(crate) const ASIDE: &str = include_str!("../scripts/aside.sh");

/// Reads a checksum of a folder and everything in it. Of large files, it takes size and time.
pub(crate) fn folder_state<'a>(machine: &'a Machine, path: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", TREE, "tree", path]).privileged()
}

/// Reads a checksum of a file, with its mode and owner.
pub(crate) fn file_state<'a>(machine: &'a Machine, path: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", TREE, "whole", path]).privileged()
}

/// Moves a path aside, and says where.
pub(crate) fn aside<'a>(machine: &'a Machine, path: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-e", "-c", ASIDE, "aside", path]).privileged()
}
