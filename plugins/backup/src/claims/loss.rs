//! Judges whether a volume still has the data of a snapshot, by the fate of each saved file.

use std::ops::Add;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use super::history;
use super::record::{self, text};
use crate::repository::{self, Snapshot};
use crate::store::Store;

const COMPARE: &str = include_str!("../../scripts/claims-compare.sh");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Most of the saved files are there, unchanged or edited.
    Kept,
    /// Other files have taken their place. A reset looks like that, and so does an app like Redis.
    Rewritten,
    /// Most are gone, and the volume has shrunk to half or less.
    Lost,
}

#[derive(Default, Clone, Copy)]
struct Amount {
    files: u64,
    bytes: u64,
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { files: self.files.saturating_add(other.files), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

/// The fates of a snapshot's files. Logs and caches only count if it has nothing else.
#[derive(Default)]
pub(super) struct Comparison {
    kept: Amount,
    /// Made anew, zeroed, or cut to under half. Without birth times, that is each changed file.
    replaced: Amount,
    gone: Amount,
    /// All files of the volume today.
    live: Amount,
    largest_gone: Option<String>,
    largest_replaced: Option<String>,
}

impl Comparison {
    /// Compares a snapshot with `folder` on the store's host, which is the volume of the PVC `live`.
    pub(super) fn make(store: Store<'_>, snapshot: &Snapshot, live: &Value, folder: &str) -> Result<Self> {
        // A restore and a migration make all files anew.
        let filled = time::parse(text(live, "/metadata/creationTimestamp")).max(record::restored_at(live));
        let since = snapshot.seconds().max(filled.unwrap_or_default()).to_string();
        let saved = history::folder(snapshot).context("its snapshot has no folder")?;
        let compare = store.machine.cmd(["sh", "-c", COMPARE, "compare", &snapshot.id, saved, folder, &since]);
        let output =
            store.with_key(compare).privileged().reads(["elsewhere"]).timeout(Period::minutes(60)).observe()?;
        repository::check(&output, "can't be compared with its backup")?;
        Self::parse(&output.text()).context("can't be compared with its backup: the answer is unreadable")
    }

    fn parse(text: &str) -> Option<Self> {
        let (mut data, mut transient) = (Self::default(), Self::default());
        for line in text.lines() {
            let [kind, fate, files, bytes, example] = Vec::from_iter(line.splitn(5, ' '))[..] else { return None };
            let amount = Amount { files: files.parse().ok()?, bytes: bytes.parse().ok()? };
            let it = if kind == "data" { &mut data } else { &mut transient };
            match fate {
                "kept" => it.kept = amount,
                "live" => it.live = amount,
                "gone" => (it.gone, it.largest_gone) = (amount, Some(example.to_owned())),
                "replaced" => (it.replaced, it.largest_replaced) = (amount, Some(example.to_owned())),
                _ => return None,
            }
        }
        Some(if data.saved().bytes > 0 || transient.saved().files == 0 { data } else { transient })
    }

    fn saved(&self) -> Amount {
        self.kept + self.replaced + self.gone
    }

    pub(super) fn verdict(&self) -> Verdict {
        let (saved, missing) = (self.saved(), self.replaced + self.gone);
        if missing.files <= self.kept.files && missing.bytes < self.kept.bytes.max(1) {
            Verdict::Kept
        } else if self.live.files <= saved.files / 2 || saved.bytes > 0 && self.live.bytes <= saved.bytes / 2 {
            Verdict::Lost
        } else {
            Verdict::Rewritten
        }
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.live.bytes
    }

    /// True if the volume has lost more than a twentieth of its size.
    pub(super) fn has_shrunk(&self) -> bool {
        self.live.bytes < self.saved().bytes - self.saved().bytes / 20
    }

    /// True if each saved file is still there.
    pub(super) fn is_whole(&self) -> bool {
        (self.replaced + self.gone).files == 0
    }

    /// Names what is missing: "3 of 4 saved files are gone or made anew, such as db/main".
    pub(super) fn describe(&self) -> String {
        let example = self.largest_gone.as_ref().or(self.largest_replaced.as_ref());
        let (missing, saved) = ((self.replaced + self.gone).files, self.saved().files);
        format!("{missing} of {saved} saved files are gone or made anew, such as {:?}", example.map_or("", |it| it))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Prints the files of the current folder as `formatNode` of restic 0.18 does.
    const LIST: &str = r"TZ=UTC0 find . -type f -printf '%M %U %G %6s %TY-%Tm-%Td %.8TT /old one/%P\n'";

    fn verdict_after(change: &str) -> Option<Verdict> {
        let script = format!(
            "set -e; folder=$(mktemp -d); trap 'rm -r $folder' EXIT; cd $folder\n\
             seq 999 > 'my db'; seq 99 > settings; echo 1 > .id; seq 99999 > app.log; touch -d 2020-01-01 * .id\n\
             list=$({LIST}); restic() {{ echo \"$list\"; }}; since=$(date +%s); sleep 1.1\n\
             {change}\n\
             set +e -- ab12 '/old one' $folder $since\n{COMPARE}"
        );
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        output.status.success().then(|| Comparison::parse(&String::from_utf8_lossy(&output.stdout)).unwrap().verdict())
    }

    #[test]
    fn losses_are_told_from_ordinary_changes() {
        let cases = [
            (":", Some(Verdict::Kept)),
            ("seq 9 >> 'my db'; rm app.log settings; seq 50 > settings", Some(Verdict::Kept)),
            ("for f in *; do cp -p \"$f\" .new; mv .new \"$f\"; done", Some(Verdict::Kept)),
            ("rm *; seq 999 > 'my db'; seq 99 > settings", Some(Verdict::Rewritten)),
            ("rm *; echo factory | tee 'my db' > settings", Some(Verdict::Lost)),
            ("rm 'my db'", Some(Verdict::Lost)),
            (": > 'my db'", Some(Verdict::Lost)),
            ("shred --exact -n 0 -z 'my db'", Some(Verdict::Lost)),
            // The file system has no birth times.
            ("seq 9 >> 'my db'; find() { command find \"$@\" | sed 's/ [0-9]*/ 0/'; }", Some(Verdict::Rewritten)),
            ("restic() { echo \"$list\"; false; }", None),
        ];
        std::thread::scope(|scope| {
            for (change, verdict) in cases {
                scope.spawn(move || assert_eq!(verdict_after(change), verdict, "{change}"));
            }
        });
    }
}
