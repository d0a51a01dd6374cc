//! Judges paths of a host by their text, and writes restic's patterns for them.

use std::collections::BTreeSet;

/// Paths that each host has by itself, with everything below them.
const SYSTEM: [&str; 28] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/lib",
    "/lib64",
    "/proc",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/zoneinfo",
    "/var/lib/containerd",
    "/var/lib/dbus",
    "/var/log",
];

/// Folders of the system that may have a stack's data below them.
const SYSTEM_FOLDERS: [&str; 9] =
    ["/", "/etc", "/tmp", "/usr", "/usr/local", "/usr/share", "/usr/src", "/var", "/var/lib"];

/// True if `path` is `folder`, or below it.
pub fn is_in(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder.trim_end_matches('/')).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// True if `path` is below `folder`.
pub fn is_below(path: &str, folder: &str) -> bool {
    path != folder && is_in(path, folder)
}

/// Returns the place of `path` after the folder `from`, which contains it, has become `to`.
pub fn rebase(path: &str, from: &str, to: &str) -> String {
    join(to, path.trim_prefix(from).trim_start_matches('/'))
}

/// Resolves `path` against `folder`, and removes `.` and `..` from it.
pub fn join(folder: &str, path: &str) -> String {
    let start = if path.starts_with('/') { "" } else { folder };
    let mut parts: Vec<&str> = Vec::new();
    for part in start.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Returns the folder above a path.
pub fn parent(path: &str) -> String {
    join(path, "..")
}

/// Returns the last part of a path.
pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// True if the path can be passed to the scripts and read back from their lines.
pub fn is_usable(path: &str) -> bool {
    path.starts_with('/') && !path.contains(['\n', '\t', '\0', char::REPLACEMENT_CHARACTER])
}

/// True if each host has this by itself, such as its clock or Docker's socket. Desktops mount disks below /run/media.
pub fn is_system(path: &str) -> bool {
    let is_runtime = (is_in(path, "/run") || is_in(path, "/var/run")) && !is_in(path, "/run/media");
    is_runtime || SYSTEM_FOLDERS.contains(&path) || SYSTEM.iter().any(|own| is_in(path, own))
}

/// True if a folder is there for one stack, and isn't a home or the place of many things.
pub fn is_own(folder: &str) -> bool {
    let parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    !is_system(folder) && (parts.len() > 2 || parts.len() == 2 && parts[0] != "home")
}

/// Leaves out the paths that lie in others.
pub fn outermost<'p>(paths: impl IntoIterator<Item = &'p str>) -> Vec<&'p str> {
    let all: BTreeSet<&str> = paths.into_iter().collect();
    let is_nested = |path: &str| path.match_indices('/').any(|(at, _)| all.contains(&path[..at]));
    all.iter().copied().filter(|path| !is_nested(path)).collect()
}

/// Returns the pattern of restic and `find` that matches exactly this path.
pub fn literal(path: &str) -> String {
    let escaped = |c: char| "[]*?\\".contains(c).then_some('\\').into_iter().chain([c]);
    path.chars().flat_map(escaped).collect()
}

/// True if restic's `pattern`, with `*` and `**`, matches `path` or a folder above it.
pub fn matches(pattern: &str, path: &str) -> bool {
    fn name_matches(pattern: &str, name: &str) -> bool {
        let mut pieces = pattern.split('*');
        let Some(mut rest) = pieces.next().and_then(|first| name.strip_prefix(first)) else { return false };
        let Some(last) = pieces.next_back() else { return rest.is_empty() };
        for piece in pieces {
            let Some((_, after)) = rest.split_once(piece) else { return false };
            rest = after;
        }
        rest.ends_with(last)
    }
    fn parts_match(pattern: &[&str], path: &[&str]) -> bool {
        match pattern.split_first() {
            None => true,
            Some((&"**", rest)) => (0..=path.len()).any(|skipped| parts_match(rest, &path[skipped..])),
            Some((first, rest)) => {
                path.split_first().is_some_and(|(name, below)| name_matches(first, name) && parts_match(rest, below))
            }
        }
    }
    let anywhere = (!pattern.starts_with('/')).then_some("**");
    let pattern: Vec<&str> = anywhere.into_iter().chain(pattern.split('/').filter(|part| !part.is_empty())).collect();
    parts_match(&pattern, &path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>())
}

/// Something that stays out of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Skip {
    /// A file, or a folder with all that is in it.
    Entry(String),
    /// All that is in a folder. The folder itself is saved, with its owner.
    Contents(String),
}

impl Skip {
    /// Returns its file or folder.
    pub fn path(&self) -> &str {
        match self {
            Self::Entry(path) | Self::Contents(path) => path,
        }
    }

    /// True if it leaves this path out.
    pub fn covers(&self, path: &str) -> bool {
        match self {
            Self::Entry(skipped) => is_in(path, skipped),
            Self::Contents(folder) => is_below(path, folder),
        }
    }

    /// Returns its pattern for restic and `find`.
    pub fn pattern(&self) -> String {
        match self {
            Self::Entry(path) => literal(path),
            Self::Contents(folder) => format!("{}/*", literal(folder)),
        }
    }
}

/// Returns restic's patterns that leave out `skips`, except for the `wanted` paths in them.
///
/// The last pattern that matches decides, and restic never looks into a folder that it leaves out. So each folder on
/// the way to a wanted path is let in again, without its other entries.
pub fn exclusions(skips: &[Skip], wanted: &[&str]) -> Vec<String> {
    // Sorted by path, outer rules come first. For one path: leave it out, let it in, leave out its contents.
    let mut rules: BTreeSet<(String, u8, String)> = BTreeSet::new();
    for skip in skips.iter().filter(|skip| wanted.iter().any(|path| is_in(skip.path(), path))) {
        let order = if matches!(skip, Skip::Entry(_)) { 0 } else { 2 };
        rules.insert((skip.path().to_owned(), order, skip.pattern()));
        for path in wanted.iter().filter(|path| skip.covers(path)) {
            rules.insert(((*path).to_owned(), 1, format!("!{}", literal(path))));
            let mut folder = parent(path);
            while skip.covers(&folder) {
                if !wanted.iter().any(|other| skip.covers(other) && is_in(&folder, other)) {
                    rules.insert((folder.clone(), 1, format!("!{}", literal(&folder))));
                    rules.insert((folder.clone(), 2, Skip::Contents(folder.clone()).pattern()));
                }
                folder = parent(&folder);
            }
        }
    }
    rules.into_iter().map(|(_, _, pattern)| pattern).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_is_no_stack() {
        assert!(is_own("/srv/photos") && is_own("/home/ann/photos") && is_own("/usr/share/hassio"));
        assert!(!["/home/ann", "/srv", "/root", "/", "/var/lib", "/usr/local"].into_iter().any(is_own));
    }

    #[test]
    fn only_the_systems_own_paths_stay_out() {
        assert!(["/var/run/docker.sock", "/etc/localtime", "/", "/etc", "/lib/modules"].into_iter().all(is_system));
        assert!(!["/etc/letsencrypt", "/development", "/usr/share/hassio", "/run/media/a"].into_iter().any(is_system));
    }

    #[test]
    fn paths_are_joined_and_named_once() {
        assert_eq!(join("/srv/a", "../b/./c/"), "/srv/b/c");
        assert_eq!(
            [rebase("/a/b", "/a", "/x"), rebase("/a", "/a", "/x"), rebase("/a", "/", "/x")],
            ["/x/b", "/x", "/x/a"]
        );
        assert_eq!(outermost(["/srv/a", "/srv/a b", "/srv/a/b", "/srv/ab"]), ["/srv/a", "/srv/a b", "/srv/ab"]);
    }

    #[test]
    fn patterns_match_as_restics_do() {
        assert!(matches("*.tmp", "/a/b.tmp/c") && matches("/srv/*/cache", "/srv/a/cache/x"));
        assert!(matches("/srv/**/cache", "/srv/a/b/cache") && matches("a*b*c", "/x/a1b2c"));
        assert!(!matches("/srv/*/cache", "/srv/a") && !matches("*.tmp", "/a/tmp") && !matches("/cache*", "/a/cache"));
    }

    #[test]
    fn wanted_paths_are_let_in_again_level_by_level() {
        let skips = [Skip::Contents("/d/docker".into()), Skip::Entry("/d/docker/volumes/a/_data/x[1]".into())];
        let patterns = exclusions(&skips, &["/d", "/d/docker/volumes/a/_data"]);
        let volumes = "!/d/docker/volumes /d/docker/volumes/* !/d/docker/volumes/a /d/docker/volumes/a/*";
        let data = r"!/d/docker/volumes/a/_data /d/docker/volumes/a/_data/x\[1\]";
        assert_eq!(patterns.join(" "), format!("/d/docker/* {volumes} {data}"));
        assert_eq!(exclusions(&[Skip::Entry("/elsewhere".into())], &["/d"]), [""; 0]);
    }
}
