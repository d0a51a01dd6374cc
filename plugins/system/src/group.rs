//! `group`: a group of the machine itself.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::accounts::{ALTERS, Accounts, Tools, privileged};
use crate::undo;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the group.
    #[input(pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether it should exist.
    #[input(default = "present")]
    state: State,
    /// Its number (ID). By default, it doesn't change, and a new group gets the next free one.
    gid: Option<u32>,
    /// It's for a service: a new group gets a number below those of people.
    #[input(default = false)]
    system: bool,
}

/// Undoes removing a group.
pub(crate) const AGAIN: &str = include_str!("../scripts/group-again.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { name, state, gid, system } = wanted;
    let tools = Tools::of(&machine)?;
    let accounts = Accounts::read(&machine).if_known()?.unwrap_or_default();
    let gid = gid.map(|gid| gid.to_string());
    let (add, remove, number, of_service) = match tools {
        Tools::Shadow => ("groupadd", "groupdel", "--gid", "--system"),
        Tools::Busybox => ("addgroup", "delgroup", "-g", "-S"),
    };
    let adding = |gid: Option<&str>| {
        let mut argv = vec![add];
        argv.extend(gid.iter().flat_map(|gid| [number, gid]));
        argv.extend(system.then_some(of_service));
        argv.push(&name);
        privileged(&machine, &argv)
    };
    let removing = || privileged(&machine, &[remove, &name]);
    let entry = || undo::state(&machine, "group", &name);
    let own = accounts.group(&name).map(|group| &group.gid);
    if let Some(other) =
        gid.as_ref().filter(|gid| state == State::Present && own != Some(gid)).and_then(|gid| accounts.group_with(gid))
    {
        conflict!("the group {} has the number {} on {}", other.name, other.gid, machine.name());
    }
    if let Some(user) = accounts.users().iter().find(|user| state == State::Absent && Some(&user.gid) == own) {
        conflict!("{name} is the main group of {} on {}: change or remove that user first", user.name, machine.name());
    }
    match (accounts.group(&name), state) {
        (None, State::Absent) => {}
        (Some(group), State::Absent) => {
            let members = group.members.join(",");
            let again = privileged(&machine, &["sh", "-e", "-c", AGAIN, "again", &name, &group.gid, &members]);
            removing()
                .change(format!("remove the group {name}"))
                .undo(again)
                .guarded_by(entry())
                .alters(ALTERS)
                .run()?;
        }
        (None, State::Present) => {
            let change = adding(gid.as_deref()).change(format!("add the group {name}")).undo(removing());
            change.guarded_by(entry()).alters(ALTERS).run()?;
        }
        (Some(group), State::Present) => {
            let Some(gid) = gid.filter(|gid| *gid != group.gid) else { return Ok(()) };
            ensure!(tools == Tools::Shadow, "{} has no groupmod: install the package `shadow` first", machine.name());
            warn!("the files of the group {name} on {} keep the number {}", machine.name(), group.gid);
            let modify = |gid: &str| privileged(&machine, &["groupmod", "--gid", gid, &name]);
            let change = modify(&gid).change(format!("give the group {name} the number {gid}"));
            change.undo(modify(&group.gid)).guarded_by(entry()).alters(ALTERS).run()?;
        }
    }
    Ok(())
}
