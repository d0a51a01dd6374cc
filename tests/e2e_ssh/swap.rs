//! This computer is short of memory, and the kernel swaps the program out while it runs.

use std::fmt::Write as _;
use std::process::Command;

use runbook_tests::{SshLab, TestEnv, tests_dir};

use crate::support::{sudo_runbook, text};

/// Enough steps for the calls of a plugin to reuse the memories of earlier ones.
const ROUNDS: usize = 12;

/// A swap device, which this computer has until the value is dropped.
struct Swap(String);

impl Swap {
    fn start(env: &TestEnv) -> Self {
        // A loop device works on each file system. Once it is detached, it goes away with its last use.
        let script = "fallocate -l 512M swap; device=$(losetup --find --show swap); trap 'losetup -d $device' EXIT\n\
                      mkswap -q $device; swapon $device; printf %s $device";
        Self(env.other(&["sh", "-ec", script]).ok().stdout)
    }
}

impl Drop for Swap {
    fn drop(&mut self) {
        let is_off = Command::new("swapoff").arg(&self.0).status().is_ok_and(|status| status.success());
        assert!(is_off || std::thread::panicking(), "this computer still swaps to {}", self.0);
    }
}

#[test]
fn a_run_that_is_swapped_out_writes_the_right_files() {
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let mut steps = String::new();
    for n in 0..ROUNDS {
        for (action, with) in [
            ("directory", format!("path = '/srv/{n}'")),
            ("file", format!("path = '/srv/{n}/file', content = \"{n} on {{{{ host.name }}}}\\n\"")),
            ("line", format!("path = '/srv/{n}/file', line = 'line {n}'")),
        ] {
            let step = format!("id = '{action}{n}'\nuses = 'core/{action}'\non = ['h1', 'h2']\nwith = {{ {with} }}");
            writeln!(steps, "[[step]]\n{step}").expect("a string grows");
        }
    }
    env.write("x.toml", sudo_runbook(&lab, &steps));

    let _swap = Swap::start(&env);
    let run = env.start(&["exec", "x.toml"]);
    let page_out = tests_dir().join("e2e_ssh/page_out.py");
    let swapped = env.other(&["python3", &page_out.to_string_lossy(), &run.pid().to_string()]).ok().stdout;
    run.wait().ok().last_line("succeeded: 36 steps, 36 changed, 0 unchanged, 0 skipped, 0 failed");

    assert!(swapped.trim().parse::<u64>().expect("a number of KiB") > 1024, "only {swapped} KiB were in swap");
    for (n, host) in (0..ROUNDS).flat_map(|n| [(n, "h1"), (n, "h2")]) {
        assert_eq!(text(&lab, host, &format!("/srv/{n}/file")), format!("{n} on {host}\nline {n}\n"));
    }
}
