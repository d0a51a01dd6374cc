//! Works with paths and places as text. A place is an absolute path, or a Docker volume's name, which a path in the
//! volume may follow.

pub(crate) use runbook_backup_core::paths::{file_name, is_in, join};

/// The folder in which Docker usually has its volumes.
const VOLUMES: &str = "/var/lib/docker/volumes";

pub(crate) fn is_volume(place: &str) -> bool {
    !place.starts_with('/')
}

/// True if Docker accepts this as the name of a volume.
pub(crate) fn is_volume_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed)
}

/// Returns the usual folder of a volume.
pub(crate) fn volume_folder(name: &str) -> String {
    format!("{VOLUMES}/{name}/_data")
}

pub(crate) fn said(place: &str) -> String {
    if is_volume(place) { format!("volume {place}") } else { place.to_owned() }
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty()).unwrap_or("/")
}

/// Returns the rest of `path` behind `folder`, which is empty or begins with a slash.
pub(crate) fn below<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    if path == folder {
        return Some("");
    }
    path.strip_prefix(folder.trim_end_matches('/')).filter(|rest| rest.starts_with('/'))
}

pub(crate) fn overlap(one: &str, other: &str) -> bool {
    is_in(one, other) || is_in(other, one)
}

/// Appends a rest that [`below`] has returned.
pub(crate) fn append(folder: &str, rest: &str) -> String {
    if rest.is_empty() { folder.to_owned() } else { format!("{}{rest}", folder.trim_end_matches('/')) }
}

/// True if a path can be written into a runbook and passed to a script.
pub(crate) fn can_be_named(path: &str) -> bool {
    !path.chars().any(|c| c.is_control() || c == char::REPLACEMENT_CHARACTER)
}

/// True if each host has this path by itself, so that a container doesn't need it from a backup.
pub(crate) fn is_of_each_host(path: &str) -> bool {
    let folders = ["/dev", "/proc", "/sys", "/run", "/var/run", "/tmp", "/lib", "/usr", "/var/log", "/etc/ssl"];
    let files =
        ["localtime", "timezone", "hosts", "hostname", "resolv.conf", "passwd", "group", "os-release", "machine-id"];
    matches!(path, "/" | "/etc" | "/var/lib/docker" | VOLUMES | "/var/lib/docker/containers")
        || folders.iter().any(|folder| is_in(path, folder)) && !is_in(path, "/usr/local")
        || parent(path) == "/etc" && files.contains(&file_name(path))
}

/// True if a folder is the root of a host, or a part of that. `has` looks for a relative path in it.
pub(crate) fn is_root(has: impl Fn(&str) -> bool) -> bool {
    let is_stack = crate::stacks::FILES.into_iter().any(&has);
    has("etc/passwd") || !is_stack && ["home", "srv", "opt", "mnt", "root", "usr", "var/lib"].into_iter().any(&has)
}

/// Returns the path of a place, with volumes in their usual folder.
pub(crate) fn usual_path(place: &str) -> String {
    match place.split_once('/').unwrap_or((place, "")) {
        ("", _) => place.to_owned(),
        (volume, rest) => join(&volume_folder(volume), rest),
    }
}

/// The reverse of [`usual_path`].
pub(crate) fn place_at(path: &str) -> String {
    let in_volume = below(path, VOLUMES).and_then(|it| it.strip_prefix('/')?.split_once("/_data"));
    in_volume.map_or_else(|| path.to_owned(), |(volume, rest)| format!("{volume}{rest}"))
}

/// Returns the way from a folder to a path.
pub(crate) fn relative(path: &str, folder: &str) -> String {
    match below(path, folder) {
        Some(rest) => format!(".{rest}"),
        None if folder == "/" => path.to_owned(),
        None => format!("../{}", relative(path, parent(folder))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_holds_what_is_below_it_and_not_its_namesakes() {
        assert_eq!([below("/a/b", "/a"), below("/a", "/"), below("/", "/")], [Some("/b"), Some("/a"), Some("")]);
        assert_eq!([below("/ab", "/a"), below("db", "/"), below("db/x", "db")], [None, None, Some("/x")]);
        assert_eq!([join("/srv/app", "../x/./y/"), join("/srv", "/../etc")], ["/srv/x/y", "/etc"]);
    }
}
