//! `hold`: packages stay in their versions, whatever is upgraded.

use runbook_sdk::prelude::*;

use crate::upgrade::ensure_apt;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Names of apt packages.
    #[input(min_items = 1)]
    names: Vec<String>,
    /// Whether to hold them.
    #[input(default = true)]
    held: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    ensure_apt(&machine, "with dnf, use core/command and `dnf versionlock`")?;
    if let Some(wrong) = wanted.names.iter().find(|name| name.is_empty() || name.starts_with('-')) {
        invalid!("names: {wrong:?} isn't a package name");
    }
    let look = machine.cmd(["apt-mark", "showhold"]).args(&wanted.names).reads(["package", "path:/var/lib/dpkg"]);
    let held = look.clone().observe().if_known()?.map(|output| output.ok().map(|output| output.lines())).transpose()?;
    let differs = |name: &&String| held.as_ref().is_none_or(|held| is_among(held, name) != wanted.held);
    let names: Vec<&String> = wanted.names.iter().filter(differs).collect();
    if names.is_empty() {
        return Ok(());
    }
    let mark = |word: &str| machine.cmd(["apt-mark", word]).args(names.iter().map(|name| name.as_str())).privileged();
    let (now, back) = if wanted.held { ("hold", "unhold") } else { ("unhold", "hold") };
    let said = names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
    mark(now).change(format!("{now} {said}")).undo(mark(back)).checked_by(look).alters(["package"]).run()?;
    Ok(())
}

/// apt-mark prints a package of the host's own architecture without that.
fn is_among(held: &[String], name: &str) -> bool {
    held.iter().any(|other| other == name || name.split_once(':').is_some_and(|(bare, _)| other == bare))
}
