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
    if name.len() > 64 {
        invalid!("name: Linux takes 64 characters at most");
    }
    let stored = machine.files().read_text_if_found("/etc/hostname").if_known()?.flatten().unwrap_or_default();
    // Where the machine knows its old name by itself, as Debian's do, it is to know the new one.
    edit_lines(&machine, "/etc/hosts", format!("call it {name} in /etc/hosts"), |lines| {
        let earlier = old.as_deref().filter(|old| *old != name).unwrap_or(stored.trim());
        lines.into_iter().map(|line| renamed(&line, earlier, &name)).collect()
    })?;
    machine.files().file("/etc/hostname").text(format!("{name}\n")).mode(0o644).ensure()?;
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
    let (entry, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
    if entry.split_whitespace().next() != Some("127.0.1.1") {
        return line.to_owned();
    }
    let short = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
    let rename = |word: &str| match word.split_once('.') {
        _ if old == new || word == "127.0.1.1" || word.is_empty() || short(word) != short(old) => word.to_owned(),
        None => short(new),
        Some(_) if new.contains('.') => new.to_owned(),
        Some((_, domain)) => format!("{new}.{domain}"),
    };
    let parts = entry.split(' ').map(|part| part.split('\t').map(rename).collect::<Vec<_>>().join("\t"));
    let entry = parts.collect::<Vec<_>>().join(" ");
    if entry.split_whitespace().any(|word| word == new) {
        return format!("{entry}{comment}");
    }
    // The first name is the one that `hostname -f` prints.
    let names = entry.trim().trim_start_matches("127.0.1.1");
    let entry = if new.contains('.') { format!("127.0.1.1 {new}{names}") } else { format!("127.0.1.1{names} {new}") };
    format!("{entry} {comment}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_lines_are_renamed() {
        assert_eq!(renamed("127.0.1.1\tnas.home nas", "nas", "pi"), "127.0.1.1\tpi.home pi");
        assert_eq!(renamed("127.0.1.1 nas # mine", "nas", "pi.home"), "127.0.1.1 pi.home pi # mine");
        assert_eq!(renamed("127.0.1.1 nas", "pi", "pi"), "127.0.1.1 nas pi");
        for other in ["192.0.2.1 nas", "127.0.0.1 localhost", "127.0.1.1 pi"] {
            assert_eq!(renamed(other, "nas", "pi"), other);
        }
    }
}
