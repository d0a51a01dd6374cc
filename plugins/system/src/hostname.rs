//! `hostname`: what a machine is called.

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The new name, preferably without a domain.
    #[input(
        pattern = "^[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?(\\.[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*$"
    )]
    name: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let name = wanted.name;
    let look = machine.cmd(["hostname"]).reads(["hostname"]).observe().if_known()?;
    let old = look.map(|output| output.ok().map(|output| output.text())).transpose()?;
    machine.files().file("/etc/hostname").text(format!("{name}\n")).mode(0o644).ensure()?;
    // Where the machine knows its old name by itself, as Debian's do, it is to know the new one.
    edit_lines(&machine, "/etc/hosts", format!("call it {name} in /etc/hosts"), |lines| {
        let earlier = old.as_deref().unwrap_or_default();
        lines.into_iter().map(|line| renamed(&line, earlier, &name)).collect()
    })?;
    if old.as_ref() != Some(&name) {
        let set = |name: &str| machine.cmd(["hostname", name]).privileged();
        let change = set(&name).change(format!("call it {name}"));
        let change = match &old {
            Some(old) => change.undo(set(old)).guarded_by(machine.cmd(["hostname"])),
            None => change.undo_by_hand(format!("call {} what it was called before", machine.name())),
        };
        change.alters(["hostname"]).run()?;
    }
    Ok(())
}

/// The line of /etc/hosts for the machine's own name, with the new one.
fn renamed(line: &str, old: &str, new: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    if words.first() != Some(&"127.0.1.1") || words.contains(&new) {
        return line.to_owned();
    }
    if !words.contains(&old) {
        return format!("{} {new}", line.trim_end());
    }
    line.split(' ')
        .map(|part| part.split('\t').map(|word| if word == old { new } else { word }).collect::<Vec<_>>().join("\t"))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_lines_are_renamed() {
        assert_eq!(renamed("127.0.1.1\tnas.home nas", "nas", "pi"), "127.0.1.1\tnas.home pi");
        assert_eq!(renamed("127.0.1.1 nas", "pi", "pi"), "127.0.1.1 nas pi");
        for other in ["192.0.2.1 nas", "127.0.0.1 localhost", "127.0.1.1 pi"] {
            assert_eq!(renamed(other, "nas", "pi"), other);
        }
    }
}
