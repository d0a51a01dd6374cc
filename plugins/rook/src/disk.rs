//! The facts about one disk or partition, and whether Ceph could use it.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use crate::capacity::{GIB, in_gib};

pub(crate) const CONTENTS: &str = include_str!("../scripts/contents.sh");
pub(crate) const DISK: &str = include_str!("../scripts/disk.sh");

/// The facet that a wipe alters.
pub(crate) const DISKS: &str = "disks";

/// Ceph takes no smaller disk. A very small partition without a file system may hold the boot loader.
const SMALLEST: u64 = 5 * GIB;

/// These programs open all disks, only to look at them.
const ONLOOKERS: [&str; 4] = ["systemd-udevd", "(udev-worker)", "multipathd", "smartd"];

/// Returns the command for one verb of `disk.sh`.
pub(crate) fn look<'a>(machine: &'a Machine, verb: &str, id: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", DISK, verb, id, CONTENTS]).privileged().reads([DISKS]).timeout(Period::minutes(2))
}

/// The lines of `disk.sh`: a key, a device and a value.
#[derive(Debug)]
struct DiskFacts(String);

impl DiskFacts {
    fn gather(machine: &Machine, verb: &str, id: &str) -> Result<Self> {
        let output = look(machine, verb, id).observe()?;
        let (facts, host) = (Self(output.text()), machine.name());
        ensure!(
            output.success() && facts.all("end").next().is_some(),
            "{host}: {id} can't be checked, so it isn't used: {}",
            output.stderr_text().lines().last().unwrap_or("the answer is incomplete")
        );
        Ok(facts)
    }

    fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let lines = self.0.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '));
        lines.map(|rest| rest.split_once(' ').unwrap_or((rest, "")))
    }
}

/// A block device, as `lsblk` lists it.
#[derive(Debug)]
struct Device {
    path: String,
    kind: String,
    size: u64,
    is_read_only: bool,
    parent: String,
}

impl Device {
    fn parse((path, rest): (&str, &str)) -> Option<Self> {
        let mut words = rest.split(' ');
        Some(Self {
            path: path.to_owned(),
            kind: words.next()?.to_owned(),
            size: words.next()?.parse().ok()?,
            is_read_only: words.next()? != "0",
            parent: words.next().unwrap_or_default().to_owned(),
        })
    }

    /// True for the mappings that a wipe closes.
    fn is_mapping(&self) -> bool {
        ["lvm", "crypt"].contains(&self.kind.as_str())
    }
}

/// A disk or partition, with all that is on it.
#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) id: String,
    own: Device,
    /// Its partitions, and whatever is built on it or on them.
    upper: Vec<Device>,
    facts: DiskFacts,
}

impl Disk {
    pub(crate) fn read(machine: &Machine, id: &str) -> Result<Self> {
        let facts = DiskFacts::gather(machine, "contents", id)?;
        let devices: Option<Vec<Device>> = facts.all("device").map(Device::parse).collect();
        let mut devices = devices.unwrap_or_default().into_iter();
        let own = devices.next().context(format!("{}: lsblk's answer for {id} can't be read", machine.name()))?;
        Ok(Self { id: id.to_owned(), own, upper: devices.collect(), facts })
    }

    pub(crate) fn size(&self) -> u64 {
        self.own.size
    }

    fn devices(&self) -> impl Iterator<Item = &Device> {
        [&self.own].into_iter().chain(&self.upper)
    }

    fn has_device(&self, path: &str) -> bool {
        self.devices().any(|device| device.path == path)
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.devices().any(|device| other.has_device(&device.path))
    }

    /// True if Rook would find this disk, or a part of it, under a name.
    pub(crate) fn answers_to(&self, name: &str) -> bool {
        name == self.id
            || self.has_device(name)
            || self.has_device(&format!("/dev/{name}"))
            || self.facts.all("alias").any(|(_, alias)| alias == name)
    }

    /// Returns its signatures, as TYPE,UUID,LABEL.
    pub(crate) fn signatures(&self) -> BTreeSet<&str> {
        self.facts.all("signature").map(|(_, signature)| signature).collect()
    }

    /// True if it has the label of this OSD.
    pub(crate) fn has_osd(&self, uuid: &str) -> bool {
        !uuid.is_empty() && self.signatures().contains(format!("ceph_bluestore,{uuid},").as_str())
    }

    pub(crate) fn has_partitions(&self) -> bool {
        self.upper.iter().any(|device| device.kind == "part")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.upper.is_empty() && self.signatures().is_empty()
    }

    pub(crate) fn has_only_ceph(&self) -> bool {
        self.upper.is_empty() && self.signatures().iter().all(|one| one.starts_with("ceph_bluestore,"))
    }

    /// True if it begins with zeros. Encrypted data may have no signature, but aren't blank.
    pub(crate) fn is_blank(&self) -> bool {
        self.facts.all("blank").next().is_some()
    }

    /// Says what is on it, for people.
    pub(crate) fn describe_contents(&self) -> String {
        let mut parts: Vec<String> = Vec::new();
        for device in self.devices() {
            let signatures = self.facts.all("signature").filter(|(path, _)| *path == device.path);
            let names: BTreeSet<String> = signatures.map(|(_, signature)| describe_signature(signature)).collect();
            let names = names.into_iter().collect::<Vec<_>>().join(" and ");
            parts.push(match (device.path == self.own.path, names.is_empty()) {
                (true, true) => continue,
                (true, false) => names,
                (false, true) => format!("{} ({})", device.path, in_gib(device.size)),
                (false, false) => format!("{} ({}) with {names}", device.path, in_gib(device.size)),
            });
        }
        parts.join(", ")
    }

    /// Returns why Ceph couldn't use it, even if it were empty.
    pub(crate) fn obstacle(&self, machine: &Machine) -> Result<Option<String>> {
        let kind = self.own.kind.as_str();
        // Rook's list is in pkg/clusterd/disk.go.
        Ok(if !["disk", "part", "lvm", "crypt", "mpath", "linear"].contains(&kind) {
            Some(format!("Rook takes no device of the type {kind}"))
        } else if self.own.size < SMALLEST {
            Some("it has less than 5 GiB".to_owned())
        } else if self.own.is_read_only {
            Some("it's read-only".to_owned())
        } else {
            self.user(&DiskFacts::gather(machine, "users", &self.id)?)
        })
    }

    fn user(&self, users: &DiskFacts) -> Option<String> {
        let own = |key: &'static str| users.all(key).find(|(path, _)| self.has_device(path));
        if let Some((path, place)) = own("mounted") {
            return Some(format!("{path} is mounted at {place}"));
        }
        if let Some(device) = self.upper.iter().find(|device| device.kind != "part" && !device.is_mapping()) {
            return Some(format!("it's a part of {} ({})", device.path, device.kind));
        }
        // A mapping claims the devices below it, even if nobody uses it.
        if let Some((path, error)) = users.all("claimed").find(|(path, _)| !self.is_below_mapping(path)) {
            return Some(format!("{path} is in use ({error})"));
        }
        if let Some((path, name)) = users.all("open").find(|(_, name)| !ONLOOKERS.contains(name)) {
            return Some(format!("{path} is in use by {name}"));
        }
        if let Some((path, place)) = own("fstab") {
            return Some(format!("/etc/fstab has {path} for {place}"));
        }
        let is_ours = |group: &str| users.all("group").any(|(path, other)| other == group && self.has_device(path));
        let elsewhere = users.all("group").find(|(path, group)| is_ours(group) && !self.has_device(path));
        elsewhere.map(|(path, group)| format!("it's in the volume group {group}, together with {path}"))
    }

    fn is_below_mapping(&self, path: &str) -> bool {
        let mut mappings = self.upper.iter().filter(|device| device.is_mapping());
        mappings.any(|mapping| path == self.own.path || path == mapping.parent)
    }
}

fn describe_signature(signature: &str) -> String {
    let mut fields = signature.splitn(3, ',');
    match (fields.next().unwrap_or_default(), fields.nth(1).unwrap_or_default()) {
        ("ceph_bluestore", _) => "data of Ceph".to_owned(),
        ("gpt" | "PMBR" | "dos", _) => "a partition table".to_owned(),
        (kind, "") => kind.to_owned(),
        (kind, label) => format!("{kind} \"{}\"", label.replace("\\x20", " ")),
    }
}
