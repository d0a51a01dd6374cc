//! Records of more than 128 KiB, which only `zfs send -L` keeps.
//!
//! OpenZFS refuses changes without large records on top of a snapshot that has some (`recv_check_large_blocks` in
//! module/zfs/dmu_recv.c). Before 2.0, it filled files with zeros instead, and also if `-L` was added between two transfers.

use runbook_sdk::prelude::*;

use crate::dataset::facets;

/// Prints the version of OpenZFS, and the state of a pool's feature `large_blocks`.
const FEATURES: &str = include_str!("../scripts/features.sh");

/// Prints the beginning of a snapshot's stream.
const HEADER: &str = include_str!("../scripts/header.sh");

/// `DMU_BACKUP_MAGIC` of include/sys/zfs_ioctl.h.
const MAGIC: u64 = 0x2_f5ba_cbac;

/// `DMU_BACKUP_FEATURE_LARGE_BLOCKS` within `drr_versioninfo`, whose features begin at bit 2.
const LARGE_BLOCKS: u64 = 1 << (19 + 2);

/// True if it's safe to send with `-L` to this dataset.
pub(crate) fn takes_large(machine: &Machine, dataset: &str) -> Result<bool> {
    let pool = dataset.split('/').next().unwrap_or(dataset);
    let features = machine.cmd(["sh", "-c", FEATURES, "features", pool]).privileged().reads(["version"]);
    Ok(is_safe(&features.observe()?.lines()))
}

fn is_safe(lines: &[String]) -> bool {
    let version = lines.iter().find_map(|line| line.strip_prefix("zfs-kmod-"));
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 2) && lines.iter().any(|line| line == "enabled" || line == "active")
}

/// True if a snapshot has large records. Its stream says so.
pub(crate) fn has_large(machine: &Machine, dataset: &str, snapshot: &str) -> Result<bool> {
    let name = format!("{dataset}@{snapshot}");
    let output = machine.cmd(["sh", "-c", HEADER, "header", &name]).privileged().reads(facets(dataset)).observe()?;
    announces_large(&output.text())
        .ok_or_else(|| Error::failed(format!("{name} on {} can't be sent: {}", machine.name(), output.stderr_text())))
}

/// Reads the first 24 bytes of a stream, in hexadecimal. They are in the byte order of the sender.
fn announces_large(header: &str) -> Option<bool> {
    let bytes: Vec<u8> =
        header.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<_>>()?;
    let word = |at: usize| <[u8; 8]>::try_from(bytes.get(at..at + 8)?).ok();
    let (magic, info) = (word(8)?, word(16)?);
    let read = [u64::from_le_bytes, u64::from_be_bytes].into_iter().find(|read| read(magic) == MAGIC)?;
    Some(read(info) & LARGE_BLOCKS != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_openzfs_2_gets_large_records() {
        let safe = |text: &str| is_safe(&text.lines().map(str::to_owned).collect::<Vec<_>>());
        assert!(safe("zfs-2.1.11-1\nzfs-kmod-2.1.11-1\nenabled") && safe("zfs-kmod-2.3.4-1\nactive"));
        assert!(!safe("zfs-2.1.5-1ubuntu6\nzfs-kmod-0.8.3-1ubuntu12\nactive"), "the kernel receives");
        assert!(!safe("zfs-kmod-2.2.7-1\ndisabled") && !safe(""));
    }

    #[test]
    fn a_stream_announces_large_records() {
        let little =
            |info: &str| announces_large(&format!(" 00 00 00 00 00 00 00 00 ac cb ba f5 02 00 00 00\n {info}"));
        assert_eq!(little("11 00 20 00 00 00 00 00"), Some(true));
        assert_eq!(little("11 00 08 00 00 00 00 00"), Some(false));
        assert_eq!(
            announces_large("00 00 00 00 00 00 00 00 00 00 00 02 f5 ba cb ac 00 00 00 00 00 20 00 11"),
            Some(true)
        );
        assert_eq!((little("11"), announces_large(""), announces_large(&"00 ".repeat(24))), (None, None, None));
    }
}
