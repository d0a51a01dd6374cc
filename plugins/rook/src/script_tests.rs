//! Tests how the scripts take the failures of their programs. A file stands for the disk.

use std::process::{Command, Stdio};

use crate::disk::{CONTENTS, DISK};
use crate::wipe::WIPE;

/// The disk has no signatures, and a partition as long as `$partition` is set.
const PROGRAMS: &str = r#"
partition=yes
wipefs() { :; }
sleep() { :; }
lsblk() {
    case $* in
        *KNAME,TYPE*) echo "$disk disk 1048576 0"; echo "$disk part 1048576 0 $disk" ;;
        *SIZE*) echo 1048576 ;;
        *' KNAME '*) echo "$disk"; [ -z "$partition" ] || echo "$disk"1 ;;
    esac
}"#;

/// Runs a script after these definitions, on a disk with a label of Ceph. Returns its output, or its error output.
fn run(script: &str, verb: &str, definitions: &str) -> Result<String, String> {
    let folder = std::env::temp_dir().join(format!("runbook-rook-{verb}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let label = "bluestore block device\n0c7bd0f5-92a1-4d3e-8f10-000000000009\n";
    std::fs::write(folder.join("disk"), if verb == "wipe" { "\0".repeat(60) } else { label.to_owned() }).unwrap();
    std::fs::write(folder.join("fstab"), "LABEL=photos /srv/photos ext4 noauto\n").unwrap();
    let script = format!("{PROGRAMS}\n{definitions}\n{}", script.replace("/etc/fstab", "fstab"));
    let mut command = Command::new("sh");
    command.args(["-c", &script, verb, "disk", &CONTENTS.replace("[ -b ", "[ -f ")]);
    let output = command.current_dir(&folder).stdin(Stdio::null()).output().unwrap();
    std::fs::remove_dir_all(&folder).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn a_block_that_cannot_be_read_is_not_one_without_a_label() {
    assert!(run(DISK, "contents", "").unwrap().contains(" ceph_bluestore,0c7bd0f5-92a1-4d3e-8f10-000000000009,"));
    for dd in ["dd() { false; }", "dd() { printf blue; }"] {
        assert!(run(DISK, "contents", dd).unwrap_err().contains("can't be read"), "{dd}");
    }
}

#[test]
fn an_fstab_that_cannot_be_read_is_not_one_without_the_disk() {
    assert!(run(DISK, "users", "pvs() { :; }; findmnt() { :; }").is_ok());
    assert_eq!(run(DISK, "users", "findmnt() { echo broken >&2; false; }"), Err("broken\n".to_owned()));
}

#[test]
fn a_wipe_fails_if_the_kernel_keeps_a_partition() {
    let partx = "partx() { echo error deleting partition 1 >&2; false; }";
    assert!(run(WIPE, "wipe", partx).unwrap_err().contains("error deleting partition 1"));
    assert_eq!(run(WIPE, "wipe", &format!("{partx}; partition=")), Ok(String::new()));
}
