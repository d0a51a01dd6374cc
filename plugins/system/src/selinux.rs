//! `selinux`: what SELinux lets programs do, and whether it is at work.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;

/// What stands under `with`.
#[derive(Input)]
#[input(any_of("booleans", "mode"))]
pub(crate) struct Wanted {
    /// Switches to set, now and after each boot, such as { virt_use_nfs = true }. `getsebool -a` lists them.
    booleans: Option<BTreeMap<String, bool>>,
    /// The mode, now and after each boot.
    mode: Option<AtWork>,
}

/// What SELinux does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
enum AtWork {
    /// Refuses what no rule allows.
    Enforcing,
    /// Only logs it.
    Permissive,
}

/// Called as what it looks for.
pub(crate) const SELINUX: &str = include_str!("../scripts/selinux.sh");

const CONFIG: &str = "/etc/selinux/config";

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let is_so = |words: &[&str]| {
        let cmd = machine.cmd(["sh", "-c", SELINUX]).args(words.iter().copied());
        cmd.privileged().reads(["selinux"])
    };
    if let Some(mode) = wanted.mode {
        let (word, now, before) = match mode {
            AtWork::Enforcing => ("enforcing", "1", "0"),
            AtWork::Permissive => ("permissive", "0", "1"),
        };
        if machine.files().exists(CONFIG).if_known()? == Some(false) {
            fail!("{} has no {CONFIG}: install a policy first, or it may not boot", machine.name());
        }
        edit_lines(&machine, CONFIG, format!("SELinux is {word} after a boot"), |mut lines| {
            let line = format!("SELINUX={word}");
            match lines.iter().position(|line| line.trim_start().starts_with("SELINUX=")) {
                Some(place) => lines[place] = line,
                None => lines.push(line),
            }
            lines
        })?;
        if is_so(&["mode", "disabled"]).observe().if_known()?.is_some_and(|output| output.success()) {
            warn!("SELinux is off on {}: it will be {word} after a reboot", machine.name());
        } else {
            let set = |value: &str| machine.cmd(["setenforce", value]).privileged();
            let change = set(now).change(format!("SELinux is {word}")).done_when(is_so(&["mode", word]));
            change.undo(set(before)).checked_by(is_so(&["mode", word])).alters(["selinux"]).run()?;
        }
    }
    for (name, on) in wanted.booleans.into_iter().flatten() {
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            invalid!("booleans: {name:?} isn't the name of an SELinux switch");
        }
        let (now, before) = if on { ("on", "off") } else { ("off", "on") };
        let set = |value: &str| machine.cmd(["setsebool", "-P", &format!("{name}={value}")]).privileged();
        let change = set(now).change(format!("SELinux: switch {name} {now}"));
        change
            .done_when(is_so(&["boolean", &name, now]))
            .undo(set(before))
            .checked_by(is_so(&["boolean", &name, now]))
            .alters(["selinux"])
            .run()?;
    }
    Ok(())
}
