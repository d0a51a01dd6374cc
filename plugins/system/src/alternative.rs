//! `alternative`: which program a name such as `editor` or `java` means.

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The name, as in `update-alternatives`, such as "editor".
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.+-]*$")]
    name: String,
    /// Path of the program, such as "/usr/bin/vim.basic".
    path: TargetPath,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let (name, path) = (&wanted.name, &*wanted.path);
    let link = format!("/etc/alternatives/{name}");
    let look = machine.cmd(["readlink", &link]).reads([format!("path:{link}")]).observe().if_known()?;
    let old = look.filter(|output| output.success()).map(|output| output.text());
    // Only Debian's program has `--query`.
    let query =
        machine.cmd(["update-alternatives", "--query", name]).reads(["package".to_owned(), format!("path:{link}")]);
    let facts = query.observe().if_known()?.filter(Output::success).map(|output| output.lines()).unwrap_or_default();
    let offered: Vec<&str> = facts.iter().filter_map(|line| line.strip_prefix("Alternative: ")).collect();
    if !facts.is_empty() && !offered.contains(&path) {
        fail!("{name} on {} can't mean {path}, only {}", machine.name(), offered.join(" or "));
    }
    // In automatic mode, the next package may change it.
    let is_automatic = facts.iter().any(|line| line == "Status: auto");
    if old.as_deref() == Some(path) && !is_automatic {
        return Ok(());
    }
    let set = |path: &str| machine.cmd(["update-alternatives", "--set", name, path]).privileged();
    let change = set(path).change(format!("let {name} mean {path}"));
    let change = match old.as_ref().filter(|_| !is_automatic) {
        Some(old) => change.undo(set(old)),
        None => change.undo(machine.cmd(["update-alternatives", "--auto", name]).privileged()),
    };
    change.guarded_by(machine.cmd(["readlink", &link])).alters([format!("path:{link}")]).run()?;
    Ok(())
}
