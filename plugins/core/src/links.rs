//! Follows a symbolic link at a path that a step names. The plugin `system` has this file, too.

use runbook_sdk::prelude::*;

/// Makes a change at a path, or else where a link there leads. With the permission `PATH -> *`, the host refuses to replace a link.
pub(crate) fn through(machine: &Machine, path: &str, change: impl Fn(&str) -> Result<Verdict>) -> Result<Verdict> {
    match change(path) {
        Err(error) if error.kind() == Kind::Conflict => match follow(machine, path)? {
            real if real == path => Err(error),
            real => change(&real),
        },
        verdict => verdict,
    }
}

/// Returns the path that a link leads to, or `path` itself if it is no link.
///
/// The action needs the permissions `PATH -> *` and `readlink -f PATH`.
pub(crate) fn follow(machine: &Machine, path: &str) -> Result<String> {
    let files = machine.files();
    let link = files.stat(path).if_known()?.flatten();
    let Some((target, owner)) = link.and_then(|link| Some((link.link_target?, link.owner))) else {
        return Ok(path.to_owned());
    };
    let look = machine.cmd(["readlink", "-f", path]).privileged().reads([format!("path:{path}")]).observe()?;
    let (real, host) = (look.text(), machine.name());
    let found = if look.success() { files.stat(&real)? } else { None };
    let Some(found) = found else {
        conflict!("{path} on {host} is a link to {target}, which doesn't exist: correct or remove the link")
    };
    // Otherwise, any user could make root write to another user's file.
    if owner != "root" && owner != found.owner {
        conflict!(
            "{path} on {host} is a link of {owner} to {real}, which belongs to {}: name that path itself",
            found.owner
        );
    }
    Ok(real)
}
