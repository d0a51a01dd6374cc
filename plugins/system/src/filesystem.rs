//! `filesystem`: a disk or partition holds a file system. What has anything on it is never formatted.

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The disk or partition, such as "/dev/disk/by-id/ata-...-part1".
    #[input(pattern = "^/dev/[^\\s]+$")]
    device: String,
    /// "ext4", "xfs", "btrfs", "vfat", "swap" or any other type that the host can create.
    #[input(name = "type", pattern = "^[a-z0-9]+$")]
    kind: String,
    /// Label for the file system.
    #[input(pattern = "^[^-\\s][^\\s]*$")]
    label: Option<String>,
    /// More options for `mkfs`, such as ["-m", "0"].
    #[input(default)]
    options: Vec<String>,
}

/// Prints what a device holds: a file system, a table of partitions, or nothing.
pub(crate) const HOLDS: &str = include_str!("../scripts/device-holds.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { device, kind, label, options } = wanted;
    let machine = Machine::target("host")?;
    let facet = [format!("path:{device}")];
    let look =
        |words: &[&str]| machine.cmd(["sh", "-c", HOLDS, "holds", &device]).args(words.iter().copied()).privileged();
    // What mkfs calls it, and what it is called afterwards.
    let held = match kind.as_str() {
        "fat" | "msdos" => "vfat",
        kind => kind,
    };
    if let Some(output) = look(&[]).reads(&facet).observe().if_known()? {
        let found = output.ok()?.text();
        if found == held {
            if let Some(label) = &label {
                let look = machine.cmd(["blkid", "-p", "-o", "value", "-s", "LABEL", &device]).privileged();
                let found = look.reads(&facet).observe()?.ok()?.text();
                if !found.eq_ignore_ascii_case(label) {
                    warn!("{device} on {} keeps its label {found:?}, so `LABEL={label}` won't find it", machine.name());
                }
            }
            return Ok(());
        }
        if !found.is_empty() {
            conflict!(
                "{device} on {} holds something ({found}), so it is not formatted: if nothing on it is needed, \
                 run `wipefs --all {device}` there first",
                machine.name()
            );
        }
    }
    let flag = match kind.as_str() {
        "vfat" | "fat" | "msdos" => "-n",
        "f2fs" => "-l",
        _ => "-L",
    };
    let program = if kind == "swap" { "mkswap".to_owned() } else { format!("mkfs.{kind}") };
    let make = machine.cmd([program]).args(options).args(label.iter().flat_map(|label| [flag, label.as_str()]));
    let change = make.arg(&device).privileged().follow().change(format!("make {kind} on {device}"));
    let change = change.done_when(look(&[held]).reads(&facet));
    change
        .undo_by_hand(format!("`wipefs --all {device}` on {}, if nothing on it is needed", machine.name()))
        .alters(&facet)
        .run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use runbook_sdk::fake::{self, World};

    use super::*;

    /// Asks the script about a file in the place of a device: what it says, and its exit code. `blkid` is how that answers.
    fn held(blkid: &str) -> (String, Option<i32>) {
        let script = HOLDS.replace("[ -b ", "[ -f ");
        let script = format!("blkid() {{ case $* in -V) echo util-linux ;; {blkid} esac; }}\n{script}");
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let output = Command::new("sh").args(["-c", &script, "holds", file]).output().unwrap();
        (String::from_utf8_lossy(&output.stdout).trim().to_owned(), output.status.code())
    }

    #[test]
    fn only_what_blkid_finds_nothing_on_is_empty() {
        assert_eq!(held("*\" TYPE \"*) echo ext4 ;;"), ("ext4".to_owned(), Some(0)));
        assert_eq!(held("*) return 2 ;;"), (String::new(), Some(0)));
        // It has no TYPE.
        assert_eq!(held("*PTTYPE*) echo gpt ;;"), ("gpt".to_owned(), Some(0)));
        // Several signatures, and a blkid that says nothing.
        assert_eq!(held("*) return 8 ;;"), (String::new(), Some(3)));
        assert_eq!(held("x) ;;"), (String::new(), Some(3)));
    }

    #[test]
    fn a_disk_is_formatted_once_and_only_if_it_is_empty() {
        let look = |more: &'static [&'static str]| [&["sh", "-c", HOLDS, "holds", "/dev/sdb1"], more].concat();
        let disk = fake::Machine::new("nas")
            .answers(look(&[]), "")
            .answers(["blkid", "**"], "boot")
            .fails(look(&["vfat"]), 1, "")
            .changes(["mkfs.fat", "-n", "boot", "/dev/sdb1"], move |nas| {
                nas.answers(look(&[]), "vfat\n").answers(look(&["vfat"]), "")
            });
        let inputs = json!({ "device": "/dev/sdb1", "type": "fat", "label": "boot" });
        let mut world = World::new().machine(disk.clone());
        assert_eq!(world.converges(converge, inputs.clone()).summaries(), ["make fat on /dev/sdb1"]);
        let full = World::new().machine(disk.answers(look(&[]), "gpt\n"));
        let error = full.plan(converge, inputs).outputs.unwrap_err();
        assert!(error.message().contains("holds something (gpt)"), "{error}");
    }
}
