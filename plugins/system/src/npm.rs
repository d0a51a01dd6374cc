//! `npm`: programs from npm, for all users.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::undo;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The packages, with or without a version, such as ["@bitwarden/cli", "pm2@6"].
    #[input(min_items = 1)]
    names: Vec<String>,
    /// Whether they should be installed.
    #[input(default = "present")]
    state: State,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let facet = ["npm"];
    let npm = |verb: &str, name: &str| machine.cmd(["npm", verb, "--global", name]).privileged();
    for name in &wanted.names {
        if name.is_empty() || name.starts_with('-') || name.contains(char::is_whitespace) {
            invalid!("names: {name:?} isn't an npm package");
        }
        // The name may begin with `@`, too.
        let bare = name.get(1..).and_then(|rest| rest.find('@')).map_or(name.as_str(), |at| &name[..=at]);
        let look = |name: &str| machine.cmd(["npm", "ls", "--global", "--depth=0", name]).privileged().reads(facet);
        let is_there = |name: &str| Ok::<_, Error>(look(name).observe().if_known()?.map(|output| output.success()));
        if wanted.state == State::Absent {
            if is_there(bare)? == Some(false) {
                continue;
            }
            let change = npm("uninstall", bare).follow().change(format!("uninstall {bare} with npm"));
            change
                .undo(npm("install", bare))
                .checked_by(undo::state(&machine, "npm-installed", bare))
                .undo_loses(format!("the version of {bare} that was uninstalled: the newest one was installed"))
                .alters(facet)
                .run()?;
            continue;
        }
        let name = &with_version(&machine, name, bare)?;
        let is_new = is_there(bare)? != Some(true);
        let change = npm("install", name).follow().change(format!("install {name} with npm")).done_when(look(name));
        let change = match is_new {
            true => change.undo(npm("uninstall", bare)).guarded_by(undo::state(&machine, "npm-version", bare)),
            false => change.undo_by_hand(format!("`npm install --global {bare}@` with the earlier version")),
        };
        change.alters(facet).run()?;
    }
    Ok(())
}

/// Replaces a tag such as "latest" with the version that it stands for. `npm ls` takes any version for a tag.
fn with_version(machine: &Machine, name: &str, bare: &str) -> Result<String> {
    let tag = name[bare.len()..].trim_start_matches('@');
    if tag.len() < 2 || !tag.chars().all(|c| c.is_ascii_alphabetic() || c == '-') {
        return Ok(name.to_owned());
    }
    let look = machine.cmd(["npm", "view", name, "version"]).privileged().reads(["package"]);
    let Some(output) = look.observe().if_known()? else { return Ok(name.to_owned()) };
    let version = output.ok()?.text();
    ensure!(!version.is_empty(), "the registry has no {name}");
    Ok(format!("{bare}@{version}"))
}
