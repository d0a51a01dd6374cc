//! `place-keys`: gives a node the keys and settings that `fetch` has brought.

use runbook_sdk::prelude::*;

use crate::fetch::FETCHED;

const KEYS: &str = include_str!("../scripts/keys.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The archive for the files that are there now. Use another one for each run.
    #[input(pattern = "^/.*\\.tar$")]
    copy: TargetPath,
}

pub(crate) fn converge(Wanted { copy }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let script = |verb: &str| machine.cmd(["sh", "-c", KEYS, verb, &format!("{FETCHED}/keys.tar"), &copy]).privileged();
    script("place")
        .change(format!("restore the node's keys and settings; the present ones are kept in {}", &*copy))
        .done_when(script("placed").reads([format!("path:{}.placed", &*copy)]))
        .undo(script("put-back"))
        .checked_by(script("checksums"))
        .run()?;
    Ok(())
}
