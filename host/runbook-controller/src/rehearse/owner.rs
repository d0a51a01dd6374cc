//! Rehearsals need root, usually through sudo. This gives the files that root created back to the user who called sudo.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::process::Command;

use crate::dirs;
use crate::error::ControllerError;

/// Returns the user and group that called sudo.
fn caller() -> Option<(u32, u32)> {
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    Some((id("SUDO_UID")?, id("SUDO_GID")?))
}

/// Gives a file that was just written to sudo's caller. A file that had another owner than root keeps it.
pub fn give_to_caller(file: &Path) -> Result<(), ControllerError> {
    let is_roots = file.metadata().is_ok_and(|found| found.uid() == 0);
    let Some((user, group)) = caller().filter(|_| is_roots) else { return Ok(()) };
    let given = chown(file, Some(user), Some(group));
    given.map_err(|error| ControllerError::internal(format!("{}: {error}", file.display())))
}

/// Gives the rehearsals' state and the plugin cache to sudo's caller. The machines' file systems stay root's.
pub fn give_folders_to_caller() -> Result<(), ControllerError> {
    let Some((user, group)) = caller() else { return Ok(()) };
    let (rehearsals, components) = (dirs::state()?.join("rehearsals"), dirs::plugin_cache()?);
    for folder in [&rehearsals, &components].into_iter().filter(|folder| folder.exists()) {
        let Some(made) = made_in_home(folder, user) else { continue };
        for above in made {
            let given = chown(above, Some(user), Some(group));
            given.map_err(|error| ControllerError::internal(format!("{}: {error}", above.display())))?;
        }
        // A failure here is reported by the next command that needs the files.
        let _ = Command::new("chown").arg("-R").arg(format!("{user}:{group}")).arg("--").arg(folder).status();
    }
    Ok(())
}

/// Returns the folder and its ancestors, up to the first one that the user owns. Returns `None` if the user owns none
/// of them, as when sudo has set `HOME` to root's.
fn made_in_home(folder: &Path, user: u32) -> Option<Vec<&Path>> {
    let is_theirs = |folder: &Path| folder.metadata().is_ok_and(|found| found.uid() == user);
    let made = folder.ancestors().position(is_theirs)?;
    Some(folder.ancestors().take(made).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_made_in_a_home_is_found_up_to_the_home() {
        let home = tempfile::tempdir().expect("a folder");
        let folder = home.path().join("a/b");
        std::fs::create_dir_all(&folder).expect("it is ours");
        let user = home.path().metadata().expect("it is there").uid();
        assert_eq!(made_in_home(&folder, user), Some(Vec::new()));
        assert_eq!(made_in_home(&folder, user + 12_345), None);
        if rustix::process::geteuid().is_root() {
            chown(home.path(), Some(54_321), None).expect("root may");
            let made = vec![folder.as_path(), folder.parent().expect("there is one")];
            assert_eq!(made_in_home(&folder, 54_321), Some(made));
        }
    }
}
