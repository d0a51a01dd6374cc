//! Commands that guard and check the undo of a change.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

const STATE: &str = include_str!("../scripts/state.sh");
const TREE: &str = include_str!("../../core/scripts/tree.sh");
const ASIDE: &str = include_str!("../../core/scripts/aside.sh");

/// Reads the state of one thing. `scripts/state.sh` lists the kinds.
pub(crate) fn state<'a>(machine: &'a Machine, kind: &str, name: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", STATE, kind, name]).privileged()
}

/// Reads a checksum of files and folders. `how` is "whole", or "python" to leave byte code out.
pub(crate) fn tree<'a>(machine: &'a Machine, how: &str, paths: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", TREE, how]).args(paths.iter().copied()).privileged()
}

/// Moves files and folders aside, and says where.
pub(crate) fn aside<'a>(machine: &'a Machine, paths: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-e", "-c", ASIDE, "aside"]).args(paths.iter().copied()).privileged()
}
