//! `download`: a file that the machine itself fetches.

use runbook_sdk::prelude::*;

use crate::files::set_rights;
use crate::tree;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// URL of the file, with http:// or https://.
    #[input(pattern = "^https?://[^\\s]+$")]
    url: String,
    /// Where to save it. The folder must exist.
    path: TargetPath,
    /// Its SHA-256, or the URL of a list that has it, such as "https://…/SHA256SUMS". Any other file is refused, and a file that matches isn't
    /// downloaded again. By default, any file at `path` counts.
    #[input(pattern = "^([0-9a-fA-F]{64}|https?://[^\\s]+)$")]
    sha256: Option<String>,
    /// The same with SHA-512.
    #[input(pattern = "^([0-9a-fA-F]{128}|https?://[^\\s]+)$")]
    sha512: Option<String>,
    /// Compares the file with `url` in each run, and downloads it again if it differs.
    #[input(default = false)]
    follow: bool,
    /// Permissions, such as "0755".
    mode: Option<Mode>,
    /// Name or number of the owner.
    owner: Option<String>,
    /// Name or number of the group.
    group: Option<String>,
}

/// Fetches it beside its place, and keeps what was there.
pub(crate) const GET: &str = include_str!("../scripts/download.sh");

/// Undoes that.
pub(crate) const UNGET: &str = include_str!("../scripts/download-undo.sh");

/// Does the same, but keeps the file that is there.
const UNGET_ASIDE: &str = include_str!("../scripts/download-aside.sh");

/// Whether it is there.
pub(crate) const GOT: &str = include_str!("../scripts/downloaded.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { url, path, sha256, sha512, follow, mode, owner, group } = wanted;
    let machine = Machine::target("host")?;
    let (program, sum) = match (sha256, sha512) {
        (Some(sum), None) => ("sha256sum", sum),
        (None, Some(sum)) => ("sha512sum", sum),
        (None, None) => ("sha256sum", String::new()),
        (Some(_), Some(_)) => invalid!("give either `sha256` or `sha512`"),
    };
    if follow && !sum.is_empty() && !sum.starts_with("http") {
        invalid!("a file with this checksum never changes: leave `follow` out");
    }
    let sum = if sum.starts_with("http") { sum } else { sum.to_ascii_lowercase() };
    let newest = if follow { url.as_str() } else { "" };
    let facets = [format!("path:{path}"), format!("path:{path}.before"), format!("path:{path}.runbook-new")];
    let got = |words: [&str; 3]| {
        let cmd = machine.cmd(["sh", "-c", GOT, "got", &path, program]).args(words);
        cmd.privileged().reads([&facets[0]])
    };
    let get = machine.cmd(["sh", "-e", "-c", GET, "get", &path, &url, program, &sum]).privileged().follow();
    // Only one earlier file is kept. Where it's gone, an undo must not take this for a file that wasn't there.
    let found = got(["", "", ""]).observe().if_known()?.and_then(|output| output.code());
    if found == Some(3) {
        conflict!(
            "{path} on {} isn't a file: give the path of the file itself, not that of its folder",
            machine.name()
        );
    }
    let was = if found == Some(0) { "there" } else { "" };
    let known = if sum.starts_with("http") { "" } else { sum.as_str() };
    let unget = machine.cmd(["sh", "-e", "-c", UNGET, "unget", &path, was, program, known]).privileged();
    get.change(format!("fetch {url} to {path}"))
        .done_when(got([&sum, &url, newest]))
        .undo(unget)
        .guarded_by(tree::file_state(&machine, &path))
        .or_aside(machine.cmd(["sh", "-e", "-c", UNGET_ASIDE, "unget-aside", tree::ASIDE, &path, was]).privileged())
        .alters(&facets)
        .run()?;
    set_rights(&machine, &path, mode, owner, group)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn an_undo_never_removes_what_was_there_before() {
        let top = std::env::temp_dir().join(format!("runbook-download-{}", std::process::id()));
        fs::create_dir_all(&top).unwrap();
        let path = top.join("tool");
        // What is fetched is its own address.
        let run = |script: &str, words: &[&str]| {
            let script = format!("curl() {{ printf %s \"$6\" > \"$5\"; }}\n{script}");
            let mut cmd = Command::new("sh");
            cmd.args(["-e", "-c", &script, "x", path.to_str().unwrap()]).args(words);
            cmd.output().unwrap().status.success()
        };
        let get = |url: &str| run(GET, &[url, "sha256sum", ""]);
        let unget = |was: &str, sum: &str| run(UNGET, &[was, "sha256sum", sum]);
        let text = || fs::read_to_string(&path).unwrap_or_default();
        assert!(get("http://nas/1") && !unget("", &"0".repeat(64)));
        assert!(unget("", "") && !path.exists());
        fs::write(&path, "old").unwrap();
        assert!(get("http://nas/1") && get("http://nas/2"));
        assert_eq!(text(), "http://nas/2");
        assert!(unget("there", ""));
        assert_eq!(text(), "http://nas/1");
        assert!(!unget("there", ""), "`old` isn't kept any more");
        assert_eq!(text(), "http://nas/1");
        fs::remove_dir_all(top).unwrap();
    }
}
