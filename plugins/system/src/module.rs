//! `module`: modules of the kernel, now and after each boot.

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;
use crate::undo;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Names of the modules, such as "br_netfilter".
    #[input(min_items = 1)]
    names: Vec<String>,
}

/// Called as what it is to do.
pub(crate) const MODULE: &str = include_str!("../scripts/module.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let file = match machine.facts()?.os_id.as_str() {
        "alpine" | "postmarketos" => "/etc/modules",
        _ => "/etc/modules-load.d/runbook.conf",
    };
    let names: Vec<String> = wanted.names.iter().map(|name| name.replace('-', "_")).collect();
    for name in &names {
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        ensure!(is_name, "names: {name:?} isn't the name of a module");
    }
    for name in &names {
        let script = |what: &str| machine.cmd(["sh", "-c", MODULE, what, name]);
        let load = machine.cmd(["modprobe", name]).privileged();
        load.change(format!("load the module {name}"))
            .done_when(script("there").reads([format!("module:{name}")]))
            // One that is in use by then stays.
            .undo(script("unload").privileged())
            .checked_by(undo::state(&machine, "idle-module", name))
            .alters([format!("module:{name}"), "sysctl".to_owned()])
            .run()?;
    }
    // Last, so that a module which can't be loaded isn't listed for the next boot.
    edit_lines(&machine, file, format!("load {} with the system", names.join(", ")), |mut lines| {
        for name in &names {
            if !lines.iter().any(|line| line.trim().replace('-', "_") == *name) {
                lines.push(name.clone());
            }
        }
        lines
    })
}
