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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::KEYS;

    #[test]
    fn an_undo_brings_back_the_own_keys_although_the_first_try_had_no_archive() {
        let scenario = r#"
            folder=$(mktemp -d); trap 'rm -r "$folder"' EXIT
            keys() { sh -c "$0" "$1" "$folder/saved.tar" "$folder/kept.tar" > /dev/null; }
            echo saved > "$folder/key"
            tar -C / -cf "$folder/late.tar" "${folder#/}/key"
            echo own > "$folder/key"
            keys place || echo refused
            mv "$folder/late.tar" "$folder/saved.tar"
            keys place; cat "$folder/key"
            keys put-back; cat "$folder/key""#;
        let output = Command::new("sh").args(["-ec", scenario, KEYS]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "refused\nsaved\nown\n");
    }
}
