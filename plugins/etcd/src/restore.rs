//! `restore`: the data folder of a member, made from a snapshot. Never under an etcd that runs.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The snapshot. Use the same file for each member.
    path: TargetPath,
    /// Name of this member, as in `members`.
    name: String,
    /// All members of the new cluster, with the addresses at which they reach each other, such as { n1 = "https://192.168.1.11:2380" }.
    members: BTreeMap<String, String>,
    /// Any word for this recovery. Use the same one for each member. With the same word, a snapshot is only restored once.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]*$")]
    token: String,
    /// etcd's data folder.
    #[input(default = "/var/lib/etcd")]
    data: TargetPath,
    /// Address of the etcd that must be stopped. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s/]+:[0-9]+/?$")]
    endpoint: Option<String>,
}

/// The earlier folder stays as `DATA.before`, and that of before an earlier restore as `DATA.before-SECONDS`. Each try needs a new folder.
/// On a disk of its own, the same is done to the folder `member` in it.
pub(crate) const RESTORE: &str = include_str!("../scripts/restore.sh");

/// Whether that was done.
pub(crate) const RESTORED: &str = include_str!("../scripts/restored.sh");

/// Undoes it.
pub(crate) const BACK: &str = include_str!("../scripts/restore-undo.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { path, name, members, token, data, endpoint } = &wanted;
    let Some(own) = members.get(name) else { invalid!("`members` has no {name}") };
    let (path, data): (&str, &str) = (path, data);
    let facets = [format!("path:{data}"), format!("path:{path}")];
    let is_done = || machine.cmd(["sh", "-c", RESTORED, "restored", path, data, token]).privileged().reads(&facets);
    if is_done().observe().if_known()?.is_some_and(|output| output.success()) {
        return Ok(());
    }
    let endpoint = endpoint.as_deref().unwrap_or("http://127.0.0.1:2379").trim_end_matches('/');
    let address = endpoint.rsplit('/').next().and_then(|address| address.rsplit_once(':'));
    let (host, port) = address.and_then(|(host, port)| Some((host, port.parse().ok()?))).unwrap_or(("127.0.0.1", 2379));
    let runs = machine.tcp(host, port, Period::seconds(5)).if_known()?.unwrap_or_default();
    if runs {
        conflict!(
            "etcd runs on {}: nothing is restored over a member that is alive. Stop it on all members first",
            machine.name()
        );
    }
    let all = members.iter().map(|(name, peer)| format!("{name}={peer}")).collect::<Vec<_>>().join(",");
    let restore = machine.cmd(["sh", "-e", "-c", RESTORE, "restore", path, data, token]);
    let restore = restore.args([
        format!("--name={name}"),
        format!("--initial-cluster={all}"),
        format!("--initial-advertise-peer-urls={own}"),
    ]);
    let restore = restore.privileged().follow().change(format!("restore {path} into {data}")).done_when(is_done());
    let back = machine.cmd(["sh", "-e", "-c", BACK, "back", data]).privileged();
    let database = machine.cmd(["sha256sum", &format!("{data}/member/snap/db")]).privileged();
    restore.undo(back).checked_by(database).alters([format!("path:{data}"), "etcd".to_owned()]).run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::*;

    /// A snapshot without content has nothing but the digest of that.
    const SNAPSHOT: [u8; 32] = [
        0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27, 0xae,
        0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
    ];

    /// Runs a script in a folder with the data of a member. The data that etcdutl makes have the token in them.
    fn sh(place: &Path, script: &str, words: &[&str]) {
        let script = format!("etcdutl() {{ mkdir -p \"$5/member\"; echo \"$7\" > \"$5/member/db\"; }}\n{script}");
        let output =
            Command::new("sh").args(["-e", "-c", &script, "sh"]).args(words).current_dir(place).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[test]
    fn nothing_that_was_there_is_lost() {
        let place = std::env::temp_dir().join(format!("runbook-etcd-{}", std::process::id()));
        std::fs::create_dir_all(place.join("etcd/member")).unwrap();
        std::fs::write(place.join("etcd/member/db"), "first\n").unwrap();
        std::fs::write(place.join("snapshot"), SNAPSHOT).unwrap();
        let restore = |token: &str| sh(&place, RESTORE, &["snapshot", "etcd", token]);
        let data = |folder: &str| std::fs::read_to_string(place.join(folder).join("member/db")).unwrap();

        restore("one");
        assert_eq!((data("etcd").as_str(), data("etcd.before").as_str()), ("one\n", "first\n"));
        sh(&place, RESTORED, &["snapshot", "etcd", "one"]);
        for _ in 0..2 {
            sh(&place, BACK, &["etcd"]);
            assert_eq!(data("etcd"), "first\n");
        }

        // The first snapshot was the wrong one.
        restore("two");
        restore("three");
        assert_eq!((data("etcd").as_str(), data("etcd.before").as_str()), ("three\n", "two\n"));
        let kept = std::fs::read_dir(&place).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let kept: Vec<String> = kept.filter(|name| name.starts_with("etcd.before-")).collect();
        assert_eq!(kept.iter().map(|name| data(name)).collect::<Vec<_>>(), ["first\n"]);
        std::fs::remove_dir_all(&place).unwrap();
    }

    #[test]
    fn a_snapshot_in_the_data_folder_is_restored_once() {
        let place = std::env::temp_dir().join(format!("runbook-etcd-inside-{}", std::process::id()));
        std::fs::create_dir_all(place.join("etcd/member")).unwrap();
        std::fs::write(place.join("etcd/snapshot"), SNAPSHOT).unwrap();
        let (snapshot, data) = (place.join("etcd/snapshot"), place.join("etcd"));
        let (snapshot, data) = (snapshot.to_str().unwrap(), data.to_str().unwrap());
        sh(&place, RESTORE, &[snapshot, data, "one"]);
        assert!(place.join("etcd.before/snapshot").exists(), "it moved away with the earlier data");
        sh(&place, RESTORED, &[snapshot, data, "one"]);
        sh(&place, &format!("! ({RESTORED}\n)"), &[snapshot, data, "two"]);
        // The same one in its old place.
        std::fs::write(snapshot, SNAPSHOT).unwrap();
        sh(&place, RESTORED, &[snapshot, data, "one"]);
        std::fs::remove_dir_all(&place).unwrap();
    }

    #[test]
    fn a_disk_of_its_own_stays_where_it_is() {
        let place = std::env::temp_dir().join(format!("runbook-etcd-disk-{}", std::process::id()));
        std::fs::create_dir_all(place.join("etcd/member")).unwrap();
        std::fs::write(place.join("etcd/member/db"), "first\n").unwrap();
        std::fs::write(place.join("snapshot"), SNAPSHOT).unwrap();
        let mounted = |script: &str| format!("mountpoint() {{ :; }}\n{script}");
        let data = |folder: &str| std::fs::read_to_string(place.join("etcd").join(folder).join("db")).unwrap();
        sh(&place, &mounted(RESTORE), &["snapshot", "etcd", "one"]);
        sh(&place, RESTORED, &["snapshot", "etcd", "one"]);
        assert_eq!((data("member").as_str(), data("member.before").as_str()), ("one\n", "first\n"));
        sh(&place, &mounted(BACK), &["etcd"]);
        assert_eq!(data("member"), "first\n");
        std::fs::remove_dir_all(&place).unwrap();
    }
}
