//! Versions of Talos, and which ones of Kubernetes they run.
//!
//! The `semver` crate isn't used: it accepts neither the `v` of `v1.9.5` nor a minor version such as `1.9`, and
//! pre-releases are refused here, so three numbers are all there is to parse.

use runbook_sdk::prelude::*;

/// "v1.9.5" is (1, 9, 5).
pub(crate) type Version = (u32, u32, u32);
/// "1.9" is (1, 9).
pub(crate) type Minor = (u32, u32);

/// The oldest and the newest Kubernetes that a version of Talos runs, as its support matrix says.
const SUPPORTED: [(Minor, u32, u32); 16] = [
    ((0, 14), 21, 23),
    ((1, 0), 21, 23),
    ((1, 1), 22, 24),
    ((1, 2), 23, 25),
    ((1, 3), 24, 26),
    ((1, 4), 25, 27),
    ((1, 5), 26, 28),
    ((1, 6), 24, 29),
    ((1, 7), 25, 30),
    ((1, 8), 26, 31),
    ((1, 9), 27, 32),
    ((1, 10), 28, 33),
    ((1, 11), 29, 34),
    ((1, 12), 30, 35),
    ((1, 13), 31, 36),
    ((1, 14), 33, 37),
];

/// Versions of Talos from the oldest node's to the wanted one, each with the oldest and newest Kubernetes 1.x that it runs.
pub(crate) fn way(from: Minor, to: Minor) -> Result<&'static [(Minor, u32, u32)]> {
    let at = |minor: Minor| SUPPORTED.iter().position(|(known, ..)| *known == minor);
    let Some(last) = at(to) else {
        let (newest, ..) = SUPPORTED[SUPPORTED.len() - 1];
        fail!("Talos {}.{} isn't known here; {}.{} is the newest one that is", to.0, to.1, newest.0, newest.1);
    };
    let Some(first) = at(from) else { fail!("upgrades from Talos {}.{} aren't known here", from.0, from.1) };
    ensure!(
        first <= last,
        "a node has Talos {}.{}, which is newer than {}.{}: Talos isn't downgraded",
        from.0,
        from.1,
        to.0,
        to.1
    );
    Ok(&SUPPORTED[first..=last])
}

/// "v1.9.5" or "1.9.5"; one that isn't final is none.
pub(crate) fn version(text: &str) -> Option<Version> {
    let text = text.trim();
    let mut parts = text.trim_prefix('v').split('.').map(str::parse);
    let version = (parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?);
    parts.next().is_none().then_some(version)
}

/// "1.9", "v1.9" or "1.9.5".
pub(crate) fn minor(text: &str) -> Option<Minor> {
    let mut parts = text.trim_prefix('v').split('.').map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?))
}

pub(crate) fn said(version: Version) -> String {
    format!("v{}.{}.{}", version.0, version.1, version.2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_version_is_skipped() {
        let minors = |from, to| way(from, to).map(|way| way.iter().map(|(minor, ..)| *minor).collect::<Vec<_>>());
        assert_eq!(minors((0, 14), (1, 2)), Ok(vec![(0, 14), (1, 0), (1, 1), (1, 2)]));
        assert!(minors((1, 3), (1, 2)).is_err());
        assert!(minors((1, 3), (7, 0)).is_err());
        assert_eq!((version("v1.9.5"), version("v1.9.5-beta.0"), minor("1.9")), (Some((1, 9, 5)), None, Some((1, 9))));
    }
}
