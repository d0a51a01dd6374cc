//! The marks by which a PVC and its snapshots are recognised.

/// The folder of a host in which NAMESPACE/NAME has the copy of a PVC for a while.
pub const COPIES: &str = "/var/lib/runbook-claims";

/// The annotation that names the history which a PVC continues, after a restore or a migration. Without it, the origin
/// is the PVC's own UID.
pub const ORIGIN: &str = "runbook/origin";
/// The annotation with the snapshot that a PVC is being filled from.
pub const RESTORING: &str = "runbook/restoring";
/// The annotation with the snapshot that a PVC was filled from.
pub const RESTORED: &str = "runbook/restored";
/// The annotation with the time of that restore, in seconds since 1970.
pub const RESTORED_AT: &str = "runbook/restored-at";

/// The start of the snapshot tag that holds the origin.
pub const ORIGIN_TAG: &str = "origin:";
/// The tag of the snapshots of a PVC that was restored, and so hides no earlier data.
pub const RESTORED_TAG: &str = "restored";
/// The tag of a snapshot that may lack data. It doesn't take the place of the last good one.
pub const SUSPECT_TAG: &str = "runbook-suspect";
/// The tag of a snapshot that the user has declared right, even if its folder is empty.
pub const ACCEPTED_TAG: &str = "runbook-accepted";
/// The start of the tag that counts how often the Secrets of a PVC's app have changed.
pub const PASSWORDS_TAG: &str = "passwords:";

/// The most characters that the `key` of an item of `for_each` may have.
const LONGEST_KEY: usize = 64;

/// Shortens a name that is too long for a key. A hash of the whole name (FNV-1a) keeps similar names apart.
pub fn item_key(name: &str) -> String {
    if name.chars().count() <= LONGEST_KEY {
        return name.to_owned();
    }
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let suffix = format!("-{hash:08x}");
    name.chars().take(LONGEST_KEY - suffix.len()).chain(suffix.chars()).collect()
}
