//! `package-file`: a package that lies on the machine as a file.

use runbook_sdk::prelude::*;

use crate::upgrade::quiet;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Path of the .deb or .rpm file. Use `core/download` or `core/copy` to get it there.
    #[input(pattern = "\\.(deb|rpm)$")]
    path: TargetPath,
}

/// Called as what it is to do.
pub(crate) const FILE: &str = include_str!("../scripts/package-file.sh");

/// Prints all that removing the package would remove.
const NEEDED_BY: &str = include_str!("../../core/scripts/packages-needed.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let path = &*wanted.path;
    crate::cut_off::repair_and_change(&machine, if path.ends_with(".rpm") { "dnf" } else { "apt" }, path, || {
        install(&machine, path)
    })
}

fn install(machine: &Machine, path: &str) -> Result<()> {
    let look = |what: &str| {
        let cmd = machine.cmd(["sh", "-c", FILE, what, path]).privileged();
        cmd.reads([format!("path:{path}"), "package".to_owned(), "path:/var/lib/dpkg".to_owned()])
    };
    let run = |what: &str| quiet(machine.cmd(["sh", "-c", FILE, what, path]).privileged().follow());
    let other = look("other").observe().if_known()?;
    if other.as_ref().is_some_and(|output| output.code() == Some(2)) {
        fail!(
            "{path} on {} isn't a package: {}",
            machine.name(),
            other.map(|o| o.stderr_text()).unwrap_or_default().trim()
        );
    }
    let change = run("install").change(format!("install {path}")).done_when(look("there"));
    let change = match other.is_some_and(|output| output.success()) {
        true => change.undo_by_hand(format!("install the earlier version of what {path} holds on {}", machine.name())),
        false => change.undo(run("remove")).guarded_by(machine.cmd(["sh", "-c", NEEDED_BY, "file", path]).privileged()),
    };
    change.run()?;
    Ok(())
}
