//! A guest's configuration, and the volumes in it.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;
use serde_json::Map;

use crate::api::{is_on, text};

pub(crate) const GIB: u64 = 1 << 30;
/// The size of the cloud-init drive that a restore generates.
const CLOUD_INIT_BYTES: u64 = 4 << 20;
const DISK_KEYS: [&str; 6] = ["ide", "sata", "scsi", "virtio", "efidisk", "tpmstate"];

#[derive(Debug, Default)]
pub(crate) struct Config(BTreeMap<String, String>);

impl Config {
    /// Parses the output of `pvesm extractconfig`. Sections hold snapshots and pending changes, and are left out.
    pub(crate) fn parse(text: &str) -> Self {
        let lines = text.lines().take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
        let pairs = lines.filter_map(|line| line.split_once(':'));
        Self(pairs.map(|(key, value)| (key.to_owned(), value.trim().to_owned())).collect())
    }

    pub(crate) fn from_json(settings: &Map<String, Value>) -> Self {
        Self(settings.iter().map(|(key, value)| (key.clone(), text(value))).collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(is_on)
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = &str> {
        tags(self.get("tags").unwrap_or_default())
    }

    /// Formats a guest for people, as in "web (100)".
    pub(crate) fn label(&self, number: u32) -> String {
        match self.get("name").or_else(|| self.get("hostname")) {
            Some(name) => format!("{name} ({number})"),
            None => number.to_string(),
        }
    }

    /// Returns the drives that have an ISO image in them, each with that image as `STORAGE:iso/NAME`.
    pub(crate) fn images(&self) -> impl Iterator<Item = (&str, &str)> {
        let drives = self.0.iter().filter(|(key, _)| DISK_KEYS.contains(&key.trim_end_matches(char::is_numeric)));
        drives.filter_map(|(key, value)| {
            let image = value.split(',').map(|part| part.trim_start_matches("file=")).find(|it| it.contains(":iso/"));
            Some((key.as_str(), image?))
        })
    }

    /// Returns the bridges that its network cards are plugged into.
    pub(crate) fn bridges(&self) -> BTreeSet<&str> {
        let cards = self.0.iter().filter(|(key, _)| key.trim_end_matches(char::is_numeric) == "net");
        cards.flat_map(|(_, value)| value.split(',')).filter_map(|part| part.strip_prefix("bridge=")).collect()
    }

    /// Returns the disks and mount points, without CD-ROMs.
    pub(crate) fn volumes(&self) -> Vec<Volume> {
        self.0.iter().filter_map(|(key, value)| Volume::parse(key, value)).collect()
    }
}

pub(crate) fn tags(list: &str) -> impl Iterator<Item = &str> {
    list.split([';', ',', ' ']).filter(|tag| !tag.is_empty())
}

/// A disk of a virtual machine, or a mount point of a container.
#[derive(Debug, Clone)]
pub(crate) struct Volume {
    /// Such as "scsi0", "rootfs" or "mp0".
    pub(crate) key: String,
    /// `STORAGE:NAME`, or a path on the host.
    pub(crate) source: String,
    /// Its size. Zero means that it has no limit.
    pub(crate) bytes: Option<u64>,
    /// Its options as `KEY=VALUE`, without the source and the size.
    options: Vec<String>,
}

impl Volume {
    fn parse(key: &str, value: &str) -> Option<Self> {
        let stem = key.trim_end_matches(|c: char| c.is_ascii_digit());
        if key != "rootfs" && !(stem != key && (stem == "mp" || DISK_KEYS.contains(&stem))) {
            return None;
        }
        let mut volume = Self { key: key.to_owned(), source: String::new(), bytes: None, options: Vec::new() };
        for part in value.split(',').filter(|part| !part.is_empty()) {
            match part.split_once('=') {
                None => part.clone_into(&mut volume.source),
                Some(("file" | "volume", source)) => source.clone_into(&mut volume.source),
                Some(("size", size)) => volume.bytes = parse_size(size),
                Some(_) => volume.options.push(part.to_owned()),
            }
        }
        if volume.option("media") == Some("cdrom") {
            let name = volume.source.rsplit([':', '/']).next().unwrap_or_default();
            let is_cloud_init = !name.ends_with(".iso") && name.split('.').next()?.ends_with("cloudinit");
            return is_cloud_init.then_some(Self { bytes: Some(CLOUD_INIT_BYTES), ..volume });
        }
        Some(volume)
    }

    fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns its storage, or none for a folder or device of the host.
    pub(crate) fn storage(&self) -> Option<&str> {
        self.source.split_once(':').map(|(storage, _)| storage).filter(|storage| !storage.starts_with('/'))
    }

    pub(crate) fn is_mount_point(&self) -> bool {
        self.key.starts_with("mp")
    }

    /// True if vzdump saves its data. Disks are saved by default, and mount points only on request.
    pub(crate) fn is_in_backup(&self) -> bool {
        match self.is_mount_point() {
            true => self.storage().is_some() && self.option("backup").is_some_and(is_on),
            false => self.option("backup").is_none_or(is_on),
        }
    }

    /// Formats it as a setting, with another source.
    pub(crate) fn setting(&self, source: &str) -> String {
        [&[source.to_owned()], self.options.as_slice()].concat().join(",")
    }

    /// Formats it for people, as in "mp0 (/data, 2 TiB on tank)".
    pub(crate) fn label(&self) -> String {
        let place = match (self.storage(), self.bytes) {
            (Some(storage), Some(bytes @ 1..)) => format!("{} on {storage}", format_size(bytes)),
            (Some(storage), _) => format!("on {storage}"),
            (None, _) => format!("the host's {}", self.source),
        };
        let path = self.option("mp").map(|path| format!("{path}, ")).unwrap_or_default();
        format!("{} ({path}{place})", self.key)
    }
}

/// Parses a size such as "8G" or "1.5T". A plain number counts bytes.
fn parse_size(size: &str) -> Option<u64> {
    let units = [('K', 10), ('M', 20), ('G', 30), ('T', 40)];
    let with_unit = units.into_iter().find_map(|(unit, shift)| Some((size.strip_suffix(unit)?, shift)));
    let (number, shift) = with_unit.unwrap_or((size, 0));
    let number = number.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
    Some((number * (1u64 << shift) as f64) as u64)
}

pub(crate) fn format_size(bytes: u64) -> String {
    let (unit, shift) =
        [("TiB", 40), ("GiB", 30)].into_iter().find(|(_, shift)| bytes >> shift > 0).unwrap_or(("MiB", 20));
    format!("{} {unit}", (bytes as f64 / (1u64 << shift) as f64 * 10.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volumes(config: &str) -> Vec<(String, bool)> {
        Config::parse(config).volumes().iter().map(|volume| (volume.label(), volume.is_in_backup())).collect()
    }

    #[test]
    fn disks_are_saved_unless_they_opt_out() {
        let config = "#scsi5: a comment\nscsihw: virtio-scsi-pci\nide0: tank:vm-100-cloudinit,media=cdrom\n\
            ide1: local:iso/cloudinit.iso,media=cdrom\nide2: none,media=cdrom\nscsi0: file=tank:vm-100-disk-0,size=1.5T\n\
            scsi1: /dev/disk/by-path/pci-0000:00:17.0-ata-1,backup=no,size=1024K\nunused0: tank:vm-100-disk-3\n\
            virtio0: nas:100/vm-100-disk-1.qcow2,backup=0,size=512M\n[before]\nscsi7: tank:vm-100-disk-7,size=1G";
        let expected = [
            ("ide0 (4 MiB on tank)", true),
            ("scsi0 (1.5 TiB on tank)", true),
            ("scsi1 (the host's /dev/disk/by-path/pci-0000:00:17.0-ata-1)", false),
            ("virtio0 (512 MiB on nas)", false),
        ];
        assert_eq!(volumes(config), expected.map(|(label, is_saved)| (label.to_owned(), is_saved)));
    }

    #[test]
    fn mount_points_are_saved_only_if_they_opt_in() {
        let config = "rootfs: a:subvol-1-disk-0,size=0T\nmp0: a:subvol-1-disk-1,mp=/a,size=8G\n\
            mp1: b:subvol-1-disk-0,mp=/b,backup=1,size=8G\nmp2: /srv/films,mp=/films,backup=1";
        let expected = [
            ("mp0 (/a, 8 GiB on a)", false),
            ("mp1 (/b, 8 GiB on b)", true),
            ("mp2 (/films, the host's /srv/films)", false),
            ("rootfs (on a)", true),
        ];
        assert_eq!(volumes(config), expected.map(|(label, is_saved)| (label.to_owned(), is_saved)));
    }
}
