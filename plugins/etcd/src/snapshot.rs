//! `snapshot`: all data of a cluster in a file, checked, with a receipt.

use runbook_sdk::prelude::*;
use runbook_sdk::run;

use crate::cluster::Etcd;
use crate::facts::Facts;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// File for the snapshot. An existing one is replaced, unless the member has gone back behind it, was founded anew, or has lost most of its
    /// keys. Then the new one is saved as PATH.suspect, and the step fails. If etcdctl is only in etcd's container, choose a path that exists both there and on
    /// the host, such as "/var/lib/etcd/snapshot.db".
    path: TargetPath,
    /// Subject of the receipt, whose kind is "backup". By default, "HOST:/var/lib/etcd".
    subject: Option<String>,
    /// Address of etcd. By default, port 2379 on the host itself.
    #[input(pattern = "^https?://[^\\s]+$")]
    endpoint: Option<String>,
    /// Replaces the file even if the member has less than it. Give this for one run only.
    #[input(default = false)]
    accept: bool,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Saved {
    /// SHA-256 of the file, in lower-case hex.
    sha256: String,
    /// Size of the file in bytes.
    size: u64,
}

/// A snapshot ends with the digest of all before. `etcdctl snapshot status` does not look at it.
pub(crate) const WHOLE: &str = include_str!("../scripts/snapshot-whole.sh");

/// Kubernetes' events, which come and go.
const EVENTS: &str = "/registry/events/";

/// How much a member or a snapshot has.
#[derive(Debug, Clone, Default)]
struct Extent {
    /// It's 0 if nothing tells it.
    revision: u64,
    /// The number of keys without events. It's 0 for a snapshot that has no note.
    keys: u64,
    /// The answer of the verb `marks`: a UID, or checksums of the oldest keys.
    marks: Vec<String>,
}

impl Extent {
    fn of_member(etcd: &Etcd<'_>) -> Result<std::result::Result<Self, String>> {
        let (all, events) = (etcd.range("", "s")?, etcd.range(EVENTS, "s")?);
        let (all, events) = match all.and_then(|all| Ok((all, events?))) {
            Ok(both) => both,
            Err(why) => return Ok(Err(why)),
        };
        let marks = etcd.ctl("marks", &[]).observe()?.ok()?.lines();
        Ok(Ok(Self { revision: all.header.revision, keys: all.count.saturating_sub(events.count), marks }))
    }

    /// Reads the answer of the verb `describe`. Returns none if there is no file.
    fn of_file(facts: &Facts) -> Option<Self> {
        let revision =
            facts.all("status").find_map(|line| serde_json::from_str::<Value>(line).ok()?["revision"].as_u64());
        let mut words = facts.get("noted").unwrap_or_default().split_whitespace();
        let [noted, keys] = [(); 2].map(|()| words.next().and_then(|word| word.parse().ok()).unwrap_or_default());
        let marks = words.map(str::to_owned).collect();
        facts.has("exists").then(|| Self { revision: revision.filter(|it| *it > 0).unwrap_or(noted), keys, marks })
    }

    fn falls_short_of(&self, saved: &Self) -> Option<String> {
        if saved.revision == 0 {
            return Some("can't be compared with the last snapshot, which is damaged or needs etcdutl".to_owned());
        }
        if self.revision < saved.revision {
            let (now, then) = (self.revision, saved.revision);
            return Some(format!(
                "is at revision {now}, and the last snapshot at {then}: it was emptied, or is outdated"
            ));
        }
        // One or two keys may all be made anew in ordinary use.
        let is_known = saved.marks.len() > 2 || saved.marks.iter().any(|mark| mark.contains('-'));
        if is_known && !saved.marks.iter().any(|mark| self.marks.contains(mark)) {
            return Some("has another cluster than the last snapshot: it was founded anew".to_owned());
        }
        let (now, then) = (self.keys, saved.keys);
        (now.saturating_mul(2) < then).then(|| format!("has {now} keys, and the last snapshot {then}"))
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let etcd = Etcd { machine: &machine, endpoint: wanted.endpoint.as_deref() };
    let path = &*wanted.path;
    let now = Extent::of_member(&etcd).if_known()?;
    let saved = etcd.ctl("describe", &[path]).reads([format!("path:{path}")]).observe().if_known()?;
    let saved = saved.map(|output| output.ok().map(|it| Extent::of_file(&Facts(it.text())))).transpose()?.flatten();
    let fault = now.as_ref().zip(saved).filter(|_| !wanted.accept).and_then(|(now, saved)| match now {
        Ok(now) => now.falls_short_of(&saved),
        Err(why) => Some(format!("doesn't say how many keys it has ({why})")),
    });
    let target = if fault.is_some() { format!("{path}.suspect") } else { path.to_owned() };
    let note = now.and_then(std::result::Result::ok).unwrap_or_default();
    let note = format!("{} {} {}", note.revision, note.keys, note.marks.join(" "));
    let save = etcd.ctl("save", &[&target, note.trim_end()]).follow();
    let save = save.change(format!("save a snapshot to {target}")).harmless().repeats();
    save.alters([format!("path:{target}"), "quorum:none".to_owned()]).run()?;
    if let Some(fault) = fault {
        fail!(
            "etcd on {} {fault}. So {path} stays, and the new snapshot is {target}. If the member is right, run once with \
             `accept = true`",
            machine.name()
        );
    }
    if let Err(why) = etcd.range("", "l")? {
        warn!(
            "etcd on {} has no quorum, so other members may have newer keys than this snapshot: {why}",
            machine.name()
        );
    }
    let whole = machine.cmd(["sh", "-c", WHOLE, "whole", path]).privileged().reads([format!("path:{path}")]);
    ensure!(whole.observe()?.success(), "{path} on {} is damaged: its digest is another one", machine.name());
    let file = machine.files().source(path)?;
    let made = machine.cmd(["stat", "-L", "-c", "%Y", path]).privileged().observe()?.ok()?.text();
    let subject = wanted.subject.unwrap_or_else(|| format!("{}:/var/lib/etcd", machine.name()));
    run::receipt_of("backup", &subject, &file, &made, "by the time of the snapshot")?;
    Ok(Saved { sha256: file.sha256(), size: file.size() })
}
