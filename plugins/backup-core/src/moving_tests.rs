//! Tests of the shell functions that put restored data into their places.

use std::process::Command;

use crate::jobs::{FILES_SCRIPT, Job, run_here};

/// Makes files, each with its path as its text, and calls a function. Returns each file then, as `PATH=TEXT`.
fn after(name: &str, files: &str, call: &str) -> Result<String, String> {
    let top = std::env::temp_dir().join(format!("runbook-{name}-{}", std::process::id()));
    for file in files.split(' ') {
        std::fs::create_dir_all(top.join(file).parent().unwrap()).unwrap();
        std::fs::write(top.join(file), format!("{file}\n")).unwrap();
    }
    let (function, paths) = call.split_once(' ').unwrap();
    let job = Job::of(function, paths.split(' ').map(|path| format!("{}/{path}", top.display())));
    let before = "is_disk() { [ \"${1##*/}\" = disk ]; }; sync() { :; }";
    let ended = run_here("change", &[FILES_SCRIPT], before, &[job]).remove(0);
    let found =
        Command::new("sh").args(["-c", "grep -r . | sort | tr : ="]).current_dir(&top).env("LC_ALL", "C").output();
    std::fs::remove_dir_all(top).unwrap();
    ended.failure().map_or_else(|| Ok(String::from_utf8(found.unwrap().stdout).unwrap().trim().replace('\n', " ")), Err)
}

#[test]
fn replaced_data_are_kept_wherever_an_earlier_attempt_has_ended() {
    let replace = |files, rest: &str| after("replace", files, &format!("replace_data new {rest}"));
    assert_eq!(replace("new/a at/a at/b", "at old").unwrap(), "at/a=new/a old/a=at/a old/b=at/b");
    assert_eq!(replace("new/a at/a at/k/b", "at old mark at/k").unwrap(), "at/a=new/a at/k/b=at/k/b old/a=at/a");
    assert_eq!(replace("new/a old/a at/a", "at old mark").unwrap(), "at/a.~1~=at/a at/a=new/a old/a=old/a");
    assert_eq!(replace("mark old/a at/a", "at old mark").unwrap(), "at/a=at/a mark=mark old/a=old/a");
    assert!(replace("at/a", "at old mark").unwrap_err().contains("no longer in"));
}

#[test]
fn a_disk_stays_and_no_file_on_it_is_overwritten() {
    let replace = |files| after("disk", files, "replace_data new disk disk/.runbook.before-1 mark").unwrap();
    assert_eq!(replace("new/a disk/.b"), "disk/.runbook.before-1/.b=disk/.b disk/a=new/a");
    assert_eq!(
        replace("new/a disk/.runbook.before-1/a disk/a"),
        "disk/.runbook.before-1/a.~1~=disk/.runbook.before-1/a disk/.runbook.before-1/a=disk/a disk/a=new/a"
    );
    assert_eq!(
        replace("new/.runbook.toml disk/a"),
        "disk/.runbook.before-1/a=disk/a disk/.runbook.toml=new/.runbook.toml"
    );
    assert_eq!(replace("mark new/b disk/a"), "disk/a=disk/a disk/b=new/b mark=mark");
}
