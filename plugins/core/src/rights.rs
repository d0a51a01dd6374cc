//! Mode and owner of all that is below a folder.

use runbook_sdk::prelude::*;

/// What all of it is to have.
pub(crate) struct Rights {
    pub(crate) folders: Option<Mode>,
    pub(crate) files: Option<Mode>,
    pub(crate) owner: Option<String>,
    pub(crate) group: Option<String>,
}

/// More than this are not noted one by one.
const MOST: usize = 20_000;

/// Lists what differs in one of them.
pub(crate) const LIST: &str = include_str!("../scripts/rights-list.sh");

/// Sets them. `$2` is `owner:group`.
pub(crate) const SET: &str = include_str!("../scripts/rights-set.sh");

/// Sets those of a list: owner, group, mode, path.
pub(crate) const BACK: &str = include_str!("../scripts/rights-back.sh");

/// Reads those of the paths in such a list.
const STATE: &str = include_str!("../scripts/rights-state.sh");

pub(crate) fn converge(machine: &Machine, path: &str, rights: &Rights) -> Result<()> {
    let mode = |mode: &Option<Mode>| mode.map(|mode| format!("{:o}", mode.bits())).unwrap_or_default();
    let (folders, files) = (mode(&rights.folders), mode(&rights.files));
    let (owner, group) = [&rights.owner, &rights.group].map(|name| name.as_deref().unwrap_or_default()).into();
    if [owner, group, &folders, &files].iter().all(|text| text.is_empty()) {
        invalid!("`recurse` needs `mode`, `file_mode`, `owner` or `group`");
    }
    let list = machine.cmd(["sh", "-c", LIST, "list", path, owner, group, &folders, &files]);
    let facet = [format!("path:{path}")];
    // A name that nobody has yet is an error of find's: in a plan, its user may be about to be added.
    let names = [owner, group].iter().any(|name| name.contains(|c: char| !c.is_ascii_digit()));
    let accounts = names.then_some(["path:/etc/passwd", "path:/etc/group"]);
    let look = list.privileged().reads(&facet).reads(accounts.into_iter().flatten()).observe().if_known()?;
    let differing = look.map(|output| output.ok().map(|output| output.lines())).transpose()?;
    if differing.as_ref().is_some_and(Vec::is_empty) {
        return Ok(());
    }
    let owner = if group.is_empty() { owner.to_owned() } else { format!("{owner}:{group}") };
    let set = machine.cmd(["sh", "-e", "-c", SET, "set", path, &owner, &folders, &files]).privileged();
    let count = differing.as_ref().map_or_else(String::new, |found| format!(" of {} files and folders", found.len()));
    let change = set.change(format!("set mode and owner{count} in {path}"));
    let is_whole = |line: &String| line.splitn(4, ' ').nth(3).is_some_and(|name| name.starts_with(path));
    let change = match differing.filter(|found| found.len() <= MOST && found.iter().all(is_whole)) {
        Some(found) => {
            let list = found.join("\n") + "\n";
            let state = machine.cmd(["sh", "-c", STATE, "rights", path]).stdin(list.clone()).privileged();
            change.undo(machine.cmd(["sh", "-e", "-c", BACK, "back", path]).stdin(list).privileged()).guarded_by(state)
        }
        None => change.undo_by_hand(format!("set the earlier modes and owners in {path} on {}", machine.name())),
    };
    change.alters(facet).run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_setgid_folder_behind_a_link_gets_its_mode_and_has_it_back() {
        let top = std::env::temp_dir().join(format!("runbook-rights-{}", std::process::id()));
        let (folder, link) = (top.join("a b"), top.join("link"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("file"), "x").unwrap();
        fs::set_permissions(folder.join("file"), Permissions::from_mode(0o644)).unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o2750)).unwrap();
        std::os::unix::fs::symlink(&folder, &link).unwrap();
        let run = |script: &str, words: &[&str], input: &str| {
            fs::write(top.join("input"), input).unwrap();
            let mut cmd = Command::new("sh");
            cmd.args(["-e", "-c", script, "x", link.to_str().unwrap()]).args(words);
            let output = cmd.stdin(fs::File::open(top.join("input")).unwrap()).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).unwrap()
        };
        let mode = || fs::metadata(&folder).unwrap().permissions().mode() & 0o7777;
        let list = || run(LIST, &["", "", "755", "600"], "");
        let differing = list();
        assert_eq!(differing.lines().count(), 2, "{differing}");
        run(SET, &["", "755", "600"], "");
        assert_eq!((mode(), list()), (0o755, String::new()));
        run(BACK, &[], &(differing + "0 0 644 /nobody/has/this\n"));
        assert_eq!(mode(), 0o2750);
        fs::remove_dir_all(top).unwrap();
    }
}
