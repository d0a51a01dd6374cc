//! `capabilities`: what a program may do without being root, such as listening on port 80.

use runbook_sdk::Stat;
use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Path of the program.
    path: TargetPath,
    /// The capabilities, as for `setcap`, such as "cap_net_bind_service=+ep". By default, it has none.
    #[input(pattern = "^[a-z][a-z0-9_,=+ ]*$")]
    capabilities: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let path = &*wanted.path;
    let facet = [format!("path:{path}")];
    let setcap = |words: &[&str]| machine.cmd(["setcap"]).args(words.iter().copied()).arg(path).privileged();
    let getcap = || machine.cmd(["getcap", path]).privileged().reads(&facet);
    // getcap prints nothing for a link, and ends well for a file that is missing.
    match machine.files().stat(path).if_known()? {
        Some(Some(Stat { link_target: Some(target), .. })) => {
            conflict!("{path} on {} is a link to {target}: name the program itself", machine.name())
        }
        Some(None) if wanted.capabilities.is_some() => fail!("{} has no program {path}", machine.name()),
        _ => {}
    }
    let look = getcap().observe().if_known()?;
    let old = look.map(|output| output.ok().map(|output| output.text())).transpose()?.unwrap_or_default();
    // "/usr/bin/ping cap_net_raw=ep", and nothing where it has none.
    let old = old.strip_prefix(path).map(|old| old.trim_start_matches(" =").trim()).filter(|old| !old.is_empty());
    let Some(capabilities) = &wanted.capabilities else {
        let Some(old) = old else { return Ok(()) };
        let change = setcap(&["-r"]).change(format!("take {old} from {path}"));
        change.undo(setcap(&[old])).guarded_by(getcap()).alters(&facet).run()?;
        return Ok(());
    };
    let is_so = setcap(&["-q", "-v", capabilities]).reads(&facet);
    let change = setcap(&[capabilities]).change(format!("give {path} {capabilities}"));
    change.done_when(is_so).undo(setcap(&[old.unwrap_or("-r")])).guarded_by(getcap()).alters(&facet).run()?;
    Ok(())
}
