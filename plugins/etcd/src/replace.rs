//! The changes of a restore: builds the new data on all members, and only then puts them in place.

use runbook_sdk::prelude::*;

use crate::facts::{IN_USE, inspect};
use crate::survey::{Chosen, Host};

const REPLACE: &str = include_str!("../scripts/replace.sh");

/// The settings that all members of the new cluster share.
pub(crate) struct Recipe<'a> {
    pub(crate) path: &'a str,
    pub(crate) chosen: &'a Chosen<'a>,
    pub(crate) token: &'a str,
    pub(crate) bump: u64,
    /// The value of `--initial-cluster`.
    pub(crate) members: String,
}

/// A host, with its name and peer address in the new cluster.
pub(crate) struct Place<'a> {
    pub(crate) host: &'a Host<'a>,
    pub(crate) name: &'a str,
    pub(crate) peer: &'a str,
}

impl Recipe<'_> {
    /// Returns the text that marks data as made by this restore.
    pub(crate) fn mark(&self) -> String {
        format!("{} {} {}", self.token, self.chosen.file.sha256, self.bump)
    }

    pub(crate) fn apply(&self, places: &[Place<'_>]) -> Result<()> {
        places.iter().try_for_each(|place| self.build(place))?;
        places.iter().try_for_each(|place| self.swap(place.host))
    }

    fn build(&self, place: &Place<'_>) -> Result<()> {
        let (host, Chosen { holder, file, content }) = (place.host, self.chosen);
        let work = work_folder(host);
        let alters = [format!("path:{work}"), "quorum:none".to_owned()];
        let clean = replace(host, "clean", &[]).change(format!("remove {work}"));
        clean.harmless().alters(&alters).at_step_end().run()?;

        let copy = if host.has(file) { None } else { Some(holder.machine.files().source(self.path)?) };
        let snapshot = if copy.is_some() { "-" } else { self.path };
        let words = [&work, snapshot, &file.sha256, &host.folder.owner, &self.mark(), host.tool()?];
        // The cluster's ID is made from its token. So members with different data can never form a cluster.
        let mut build = replace(host, "build", &words).args([
            format!("--initial-cluster-token={}", self.mark().replace(' ', "-")),
            format!("--initial-cluster={}", self.members),
            format!("--name={}", place.name),
            format!("--initial-advertise-peer-urls={}", place.peer),
        ]);
        if !content.has_checksum {
            build = build.arg("--skip-hash-check");
        }
        if self.bump > 0 {
            build = build.arg(format!("--bump-revision={}", self.bump)).arg("--mark-compacted");
        }
        let mut origin = self.path.to_owned();
        if let Some(copy) = &copy {
            build = build.stdin_from(copy);
            origin = format!("{origin} of {}", holder.name);
        }
        build.change(format!("build new data from {origin}")).harmless().alters(&alters).run()?;
        Ok(())
    }

    fn swap(&self, host: &Host<'_>) -> Result<()> {
        let (folder, mark) = (&host.folder, self.mark());
        let inside = folder.live.strip_prefix(&folder.path).unwrap_or_default();
        let new = format!("{}/data{inside}", work_folder(host));
        let keeping = if folder.has_member { format!(", keeping the old data as {}", folder.kept) } else { "".into() };
        let member = format!("{}/member", folder.path);
        replace(host, "swap", &[&folder.live, &folder.kept, &new])
            .change(format!("restore {} into {}{keeping}", self.path, folder.path))
            .done_when(inspect(host.machine, "marked", &[&folder.path, &mark]).reads([format!("path:{member}")]))
            .undo(replace(host, "back", &[&folder.live, &folder.kept, &mark]))
            .checked_by(host.machine.cmd(["sha256sum", &format!("{member}/snap/db")]).privileged())
            .alters([format!("path:{}", folder.path), format!("path:{}", folder.kept), "etcd".to_owned()])
            .run()?;
        Ok(())
    }
}

/// Returns the folder in which the new data are built. It's on the same file system as the old ones.
fn work_folder(host: &Host<'_>) -> String {
    format!("{}.runbook-new", host.folder.live)
}

fn replace<'a>(host: &Host<'a>, verb: &str, words: &[&str]) -> Cmd<'a> {
    let script = host.machine.cmd(["sh", "-e", "-c", REPLACE, verb, IN_USE, &host.folder.path]);
    script.args(words.iter().copied()).privileged()
}
