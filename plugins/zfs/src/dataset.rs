//! A dataset with its snapshots, as `zfs get` tells it.

use std::collections::BTreeMap;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

/// The properties that are read. For a snapshot, some of them are "-".
const PROPERTIES: &str = "type,guid,createtxg,creation,userrefs,origin,mounted,mountpoint,readonly,written,receive_resume_token,runbook:active";

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The name after the `@`.
    pub(crate) name: String,
    /// Identifies it in all copies, on any machine.
    pub(crate) guid: String,
    /// Seconds since 1970.
    pub(crate) created: u64,
    /// How many holds it has.
    pub(crate) holds: u64,
    /// Their order in this pool.
    txg: u64,
}

/// A file system or volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Dataset {
    pub(crate) name: String,
    /// The oldest first.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The snapshot that it's a clone of.
    pub(crate) origin: Option<String>,
    pub(crate) mounted: bool,
    pub(crate) mountpoint: String,
    pub(crate) readonly: bool,
    /// Bytes that were written since its newest snapshot.
    pub(crate) written: u64,
    /// Goes on with a transfer that broke off.
    pub(crate) token: Option<String>,
    /// Datasets right below it. Their data aren't its own.
    pub(crate) below: Vec<String>,
    /// True if it has the property of a standby site that has taken over.
    pub(crate) is_marked_active: bool,
}

/// Returns the facet that a look at a dataset reads, and that a change of it alters.
pub(crate) fn facets(dataset: &str) -> [String; 1] {
    [format!("zfs:{dataset}")]
}

/// Looks at a dataset. Returns none if it doesn't exist.
///
/// # Errors
///
/// Fails if it can't be read.
pub(crate) fn find(machine: &Machine, name: &str) -> Result<Option<Dataset>> {
    read(name, look(machine, name).observe()?)
}

/// Looks at several datasets in one round trip.
pub(crate) fn find_all(machine: &Machine, names: &[&str]) -> Result<Vec<Option<Dataset>>> {
    let outputs = machine.observe_all(names.iter().map(|name| look(machine, name)))?;
    names.iter().zip(outputs).map(|(name, output)| read(name, output)).collect()
}

fn look<'a>(machine: &'a Machine, name: &str) -> Cmd<'a> {
    let cmd = machine.cmd(["zfs", "get", "-Hp", "-d", "1", "-o", "name,property,value", PROPERTIES, name]);
    cmd.privileged().reads(facets(name))
}

fn read(name: &str, output: Output) -> Result<Option<Dataset>> {
    if output.code() == Some(1) && is_missing_dataset(&output.stderr_text()) {
        return Ok(None);
    }
    Ok(Some(parse(name, &output.ok()?.text())))
}

/// Looks at a dataset that has to be there.
///
/// # Errors
///
/// Fails if it doesn't exist.
pub(crate) fn existing(machine: &Machine, name: &str) -> Result<Dataset> {
    let found = find(machine, name)?;
    found.ok_or_else(|| Error::new(Kind::NotFound, format!("there is no dataset {name} on {}", machine.name())))
}

fn parse(dataset: &str, text: &str) -> Dataset {
    let mut all: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    for line in text.lines() {
        let mut fields = line.split('\t');
        if let (Some(name), Some(property), Some(value)) = (fields.next(), fields.next(), fields.next()) {
            all.entry(name).or_default().insert(property, value);
        }
    }
    let own = all.get(dataset).cloned().unwrap_or_default();
    let value = |name: &str| own.get(name).copied().filter(|value| !matches!(*value, "-" | "")).map(str::to_owned);
    let snapshots = all.iter().filter_map(|(name, values)| {
        let name = name.strip_prefix(dataset)?.strip_prefix('@')?;
        let number = |key: &str| values.get(key).and_then(|text| text.parse().ok()).unwrap_or_default();
        Some(Snapshot {
            name: name.to_owned(),
            guid: (*values.get("guid")?).to_owned(),
            created: number("creation"),
            holds: number("userrefs"),
            txg: number("createtxg"),
        })
    });
    let mut snapshots: Vec<Snapshot> = snapshots.collect();
    snapshots.sort_by_key(|snapshot| snapshot.txg);
    let is_below =
        |name: &str| name.strip_prefix(dataset).is_some_and(|rest| rest.starts_with('/') && !rest.contains(['@', '#']));
    Dataset {
        name: dataset.to_owned(),
        snapshots,
        origin: value("origin"),
        mounted: value("mounted").as_deref() == Some("yes"),
        mountpoint: value("mountpoint").unwrap_or_default(),
        readonly: value("readonly").as_deref() == Some("on"),
        written: value("written").and_then(|text| text.parse().ok()).unwrap_or_default(),
        token: value("receive_resume_token"),
        is_marked_active: value("runbook:active").is_some(),
        below: all.keys().filter(|name| is_below(name)).map(|name| (*name).to_owned()).collect(),
    }
}

/// True if `inner` is the dataset `outer`, or one below it.
pub(crate) fn is_within(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the dataset above one. A pool has none, and stands for itself.
pub(crate) fn parent(dataset: &str) -> &str {
    dataset.rsplit_once('/').map_or(dataset, |(parent, _)| parent)
}

impl Dataset {
    /// True if a standby site serves from it. The failback of release 0.2.0 doesn't remove the property, but ends with a
    /// snapshot `home-...`.
    pub(crate) fn is_active(&self) -> bool {
        let is_returned = self.written == 0 && self.snapshots.last().is_some_and(|last| last.name.starts_with("home-"));
        self.is_marked_active && !is_returned
    }

    /// Returns its snapshot with this GUID.
    pub(crate) fn by_guid(&self, guid: &str) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.guid == guid)
    }

    /// Datasets below it that nobody has copied to below this copy of it.
    pub(crate) fn left_out(&self, copy: &Self) -> Vec<&str> {
        let last = |name: &str| name.rsplit('/').next().map(str::to_owned);
        let is_copied = |name: &str| copy.below.iter().any(|other| last(other) == last(name));
        self.below.iter().map(String::as_str).filter(|name| !is_copied(name)).collect()
    }

    /// Its snapshot of this name, or its newest.
    ///
    /// # Errors
    ///
    /// Fails if there is none.
    pub(crate) fn snapshot(&self, name: Option<&str>, place: &str) -> Result<&Snapshot> {
        let found = match name {
            Some(name) => self.snapshots.iter().find(|snapshot| snapshot.name == name),
            None => self.snapshots.last(),
        };
        found.ok_or_else(|| {
            let what = name.map_or_else(|| "has no snapshot".to_owned(), |name| format!("has no snapshot {name}"));
            let newest =
                self.snapshots.last().map(|newest| format!("; its newest is {}", newest.name)).unwrap_or_default();
            Error::new(Kind::NotFound, format!("{} on {place} {what}{newest}", self.name))
        })
    }
}

/// The tag of the holds that transfers use by default.
pub(crate) const TAG: &str = "runbook";

/// Checks that a snapshot has a hold (`held`), or no longer has it (`free`).
const HELD: &str = include_str!("../scripts/held.sh");

fn is<'a>(machine: &'a Machine, word: &str, tag: &str, snapshot: &str) -> Cmd<'a> {
    let dataset = snapshot.split('@').next().unwrap_or_default();
    machine.cmd(["sh", "-c", HELD, word, tag, snapshot]).privileged().reads(facets(dataset))
}

/// True if a snapshot has a hold with this tag.
pub(crate) fn is_held(machine: &Machine, tag: &str, snapshot: &str) -> Result<bool> {
    Ok(is(machine, "held", tag, snapshot).observe()?.ok_if(&[0, 1])?.success())
}

fn hand<'a>(machine: &'a Machine, verb: &str, tag: &str, snapshot: &str) -> Cmd<'a> {
    machine.cmd(["zfs", verb, tag, snapshot]).privileged()
}

/// Holds a snapshot, so that nothing can destroy it.
///
/// # Errors
///
/// Fails if `zfs hold` does.
pub(crate) fn hold(machine: &Machine, tag: &str, snapshot: &str) -> Result<()> {
    let hold = hand(machine, "hold", tag, snapshot).change(format!("hold {snapshot}"));
    let hold = hold.done_when(is(machine, "held", tag, snapshot)).undo(hand(machine, "release", tag, snapshot));
    hold.checked_by(is(machine, "held", tag, snapshot))
        .alters(facets(snapshot.split('@').next().unwrap_or_default()))
        .run()?;
    Ok(())
}

/// Releases a hold, if the snapshot has it.
///
/// # Errors
///
/// Fails if `zfs release` does.
pub(crate) fn let_go(machine: &Machine, tag: &str, snapshot: &str) -> Result<()> {
    let release = hand(machine, "release", tag, snapshot).change(format!("let go of {snapshot}"));
    let release = release.done_when(is(machine, "free", tag, snapshot)).undo(hand(machine, "hold", tag, snapshot));
    release
        .checked_by(is(machine, "free", tag, snapshot))
        .alters(facets(snapshot.split('@').next().unwrap_or_default()))
        .run()?;
    Ok(())
}

/// True if `zfs get` says `dataset does not exist`. Its exit code is 1 for other failures, too.
fn is_missing_dataset(stderr: &str) -> bool {
    stderr.contains("does not exist")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn dataset(name: &str, snapshots: &[(&str, u64)]) -> Dataset {
        let of = |&(name, guid): &(&str, u64)| Snapshot {
            name: name.into(),
            guid: guid.to_string(),
            created: guid,
            holds: 0,
            txg: guid,
        };
        Dataset { name: name.into(), snapshots: snapshots.iter().map(of).collect(), ..Dataset::default() }
    }

    #[test]
    fn snapshots_are_read_in_their_order() {
        let text = "tank/a\ttype\tfilesystem\ntank/a\torigin\ttank/b@x\ntank/a\twritten\t12\ntank/a\tmounted\tyes\n\
                    tank/a@b\tguid\t7\ntank/a@b\tcreatetxg\t9\ntank/a@b\tuserrefs\t1\ntank/a@b\tcreation\t99\n\
                    tank/a@a\tguid\t8\ntank/a@a\tcreatetxg\t10\ntank/a/child\tguid\t5\ntank/a#mark\tguid\t6\n";
        let found = parse("tank/a", text);
        assert_eq!(found.snapshots.iter().map(|s| s.name.as_str()).collect::<Vec<_>>(), ["b", "a"]);
        assert_eq!(
            (found.origin.as_deref(), found.written, found.mounted, found.token.as_deref()),
            (Some("tank/b@x"), 12, true, None)
        );
        assert_eq!(found.snapshots[0].holds, 1);
        assert_eq!(found.below, ["tank/a/child"]);
        let copy = |below: &[&str]| Dataset {
            below: below.iter().map(|&name| name.to_owned()).collect(),
            ..Dataset::default()
        };
        assert_eq!(found.left_out(&copy(&["backup/a/other"])), ["tank/a/child"]);
        assert!(found.left_out(&copy(&["backup/a/child"])).is_empty());
        assert!(found.snapshot(Some("c"), "n1").unwrap_err().message().ends_with("has no snapshot c; its newest is a"));
    }
}
