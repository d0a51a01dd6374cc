//! Hosts whose system disk is full or read-only can be repaired, and keep their lock and their notes meanwhile.

use std::time::Duration;

use runbook_tests::{SshLab, TestEnv, wait_until};
use rustix::process::Signal;

use crate::support::{sudo_runbook, text};

const FILL: &str = "cat /dev/zero > /var/lib/big 2> /dev/null || true";
/// Covers the disk with a read-only view: it can't be remounted while the running command has its notes open.
const CUT_OFF: &str = "mount -o bind,ro /var/lib /var/lib";
const SOON: Duration = Duration::from_secs(120);

fn sh(lab: &SshLab, script: &str) -> String {
    let out = lab.host("h1").run(&["sh", "-ec", script]);
    assert!(out.status.success(), "{script}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

/// A host with a small disk at /var/lib, and with memory that it shares with no other.
fn lab(has_perl: bool) -> SshLab {
    let lab = SshLab::start(1);
    sh(&lab, "mount -t tmpfs -o size=1m disk /var/lib; mount -t tmpfs -o mode=1777 memory /dev/shm");
    if !has_perl {
        sh(&lab, "rm /usr/bin/perl");
    }
    lab
}

fn script(id: &str, script: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"core/script\"\non = \"h1\"\nwith.script = '{script}'\n")
}

#[test]
fn a_full_disk_is_cleaned_and_a_read_only_one_remounted() {
    let remove = "[[step]]\nid = \"clean\"\nuses = \"core/absent\"\non = \"h1\"\nwith.path = \"/var/lib/big\"\n";
    let repairs = [
        (FILL, remove.to_owned()),
        ("mount -o remount,ro /var/lib", script("remount", "mount -o remount,rw /var/lib")),
        // The disk becomes read-only after the run has taken its lock there.
        ("true", script("fault", CUT_OFF) + &script("remount", "umount /var/lib")),
    ];
    for has_perl in [true, false] {
        for (damage, repair) in &repairs {
            let (lab, env) = (lab(has_perl), TestEnv::new());
            sh(&lab, damage);
            env.write("x.toml", sudo_runbook(&lab, &(repair.clone() + &script("proof", "echo well > /var/lib/proof"))));
            env.run(&["exec", "x.toml"]).ok();
            assert_eq!(sh(&lab, "cat /var/lib/proof; ls -A /dev/shm"), "well\n", "perl: {has_perl}, {damage}");
        }
    }
}

#[test]
fn the_lock_holds_and_nothing_runs_twice_whenever_the_disk_fills_up() {
    let slow = script("slow", "echo once >> /srv/log; until [ -e /srv/go ]; do sleep 0.1; done");
    for (before, meanwhile) in [(FILL, "rm /var/lib/big"), ("true", FILL)] {
        let (lab, env, other) = (lab(true), TestEnv::new(), TestEnv::new());
        env.write("x.toml", sudo_runbook(&lab, &slow));
        other.write("x.toml", sudo_runbook(&lab, &script("intruder", "touch /srv/intruder")));
        sh(&lab, before);
        let running = env.start(&["exec", "x.toml"]);
        wait_until("the command runs", SOON, || lab.host("h1").path("/srv/log").exists());
        sh(&lab, meanwhile);

        let out = other.run(&["exec", "x.toml"]).stderr_has("is held by the run");
        assert!(!lab.host("h1").path("/srv/intruder").exists(), "{out}");

        running.signal(Signal::KILL);
        assert_eq!(running.wait().signal, Some(9));
        sh(&lab, "touch /srv/go");
        // It may ask whether the command was done, but it must not guess.
        let out = env.run(&["resume"]);
        assert!(matches!(out.code, Some(0 | 5)), "{out}");
        assert_eq!(text(&lab, "h1", "/srv/log"), "once\n", "{out}");
    }
}
